//! Tests that a server starts from a copy of a running server's files, in whatever order and at
//! whatever speed they were copied, and while the original still exists.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use fastrand::Rng;
use roo_proto::ids::{ServerId, Zxid};
use roo_proto::recovery::Cause;

use crate::disk::simulated::SimDisk;
use crate::disk::{Disk, SECTOR};
use crate::error::StoreError;
use crate::purge::{self, Exemptions};
use crate::testing::faults::content;
use crate::testing::server::{MEMBER, ROOT, STANDALONE, Server, ZxidLoader, settings};

fn start(disk: &SimDisk, member: Option<ServerId>, roots: [&str; 2]) -> Result<Server, StoreError> {
    let mut settings = settings(member);
    settings.log.preallocate = 4096;
    Server::open(
        &(Arc::new(disk.clone()) as _),
        settings,
        ZxidLoader::default(),
        false,
        roots,
    )
}

/// A server, and a program that copies its files to `/copy`.
struct Run {
    disk: SimDisk,
    server: Server,
    next: Zxid,
    random: Rng,
    /// The copy stalls before one in this many of its steps.
    pace: u32,
    has_purged: bool,
}

impl Run {
    fn serve(&mut self) -> Result<(), StoreError> {
        let (last, server) = (self.server.store.last(), &mut self.server);
        match self.random.u32(..40) {
            0..3 => server.store.roll()?,
            3..6 => drop(server.snapshot(last)?),
            6 => {
                self.has_purged |= !purge::purge(&self.disk, &server.dir, 3, Exemptions::default())?
                    .files
                    .is_empty()
            }
            7 if self.next.epoch() > 0 => {
                self.next = Zxid::new(self.next.epoch() + 1, 1);
                server.adopt(self.next.epoch())?;
            }
            8..12 => server.store.record_progress(last, [].into())?,
            _ => {
                server.append(self.next, self.random.usize(..700));
                self.next = self.next.next();
                server.store.sync()?;
            }
        }
        Ok(())
    }

    fn stall(&mut self) {
        if self.random.u32(..self.pace) == 0 {
            (0..self.random.u32(..12)).for_each(|_| self.serve().unwrap());
        }
    }

    /// Lists a directory when it gets there, as `cp`, `rsync` and `tar` do.
    fn copy(&mut self, mut pending: Vec<PathBuf>) {
        while !pending.is_empty() {
            let path = pending.swap_remove(self.random.usize(..pending.len()));
            let target = Path::new("/copy").join(path.strip_prefix("/").unwrap());
            self.stall();
            if let Some(bytes) = self.read(&path) {
                self.disk.replace(&target, Some(&bytes));
            } else if let Ok(entries) = self.disk.list(&path) {
                self.disk.create_dir_all(&target).unwrap();
                pending.extend(entries.iter().map(|it| path.join(&it.name)));
            }
        }
    }

    /// Reads a file to its end like `cp`, or to its first size like `tar`.
    fn read(&mut self, path: &Path) -> Option<Vec<u8>> {
        let size = content(&self.disk, path)?.len();
        let limit = if self.random.bool() { size } else { usize::MAX };
        let (file, mut bytes) = (
            self.disk.open(path, crate::disk::OpenMode::Read).ok()?,
            Vec::new(),
        );
        loop {
            let mut chunk = vec![0; (SECTOR << self.random.u32(..4)).min(limit - bytes.len())];
            match crate::disk::read_full_at(file.as_ref(), bytes.len() as u64, &mut chunk).unwrap()
            {
                0 => return Some(bytes),
                count => bytes.extend(&chunk[..count]),
            }
            self.stall();
        }
    }
}

fn check(seed: u64, [original, restored]: [Option<ServerId>; 2], logs: &str) {
    let (disk, mut random) = (SimDisk::new(), Rng::with_seed(seed));
    let mut server = start(&disk, original, [ROOT, logs]).unwrap();
    let next = Zxid::new(original.is_some().into(), 1);
    server.adopt(next.epoch()).unwrap();
    server.write(&[next]).unwrap();
    let next = next.next();
    let pace = random.u32(1..8);
    let mut run = Run {
        disk: disk.clone(),
        server,
        next,
        random,
        pace,
        has_purged: false,
    };
    (0..seed % 60).for_each(|_| run.serve().unwrap());
    let acknowledged = run.server.history.len();
    run.has_purged = false;
    let mut roots = vec![ROOT.into(), logs.into()];
    roots.dedup();
    run.copy(roots);
    for attempt in 0..2 {
        let case =
            format!("seed {seed}, {original:?} as {restored:?}, logs in {logs}, start {attempt}");
        let copy = start(&disk, restored, ["/copy/d", &format!("/copy{logs}")]);
        // If a purge has removed files before they were copied, the start must notice that.
        if run.has_purged
            && !copy
                .as_ref()
                .is_ok_and(|it| it.cause() < Some(Cause::Damage))
        {
            return;
        }
        let copy = copy.expect(&case);
        assert!(
            run.server.history.starts_with(&copy.history),
            "{case}: a hole"
        );
        assert!(
            run.has_purged || copy.history.len() >= acknowledged,
            "{case}: too short"
        );
        let reasons = &copy.opened.recovery_reasons;
        assert_eq!(
            copy.cause(),
            restored.and(Some(Cause::Copy)),
            "{case}: {reasons:?}"
        );
        let awaited = copy
            .opened
            .recovering
            .map(|it| it.highest_known_position.zxid);
        assert!(
            awaited <= Some(copy.store.last()),
            "{case}: an ensemble of copies would wait"
        );
    }
}

#[test]
fn any_copy_of_a_running_server_starts_with_a_prefix_of_its_history() {
    for seed in 0..200 {
        for roles in [[MEMBER; 2], [STANDALONE; 2], [MEMBER, STANDALONE]] {
            check(seed, roles, ROOT);
            check(seed, roles, "/l");
        }
    }
}
