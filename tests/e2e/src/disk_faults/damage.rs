//! Causes the fault of a cell in the data directory of a server that isn't running.

use std::ffi::OsString;
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use roo_testkit::cluster::Member;
use roo_testkit::disk::{Damage, HEADER, copy_dir, files_by_zxid, used_length};

use super::cell::{Cell, Fault, File};

/// A moment at which a data directory is copied.
#[derive(Clone, Copy, Debug)]
pub(super) enum Age {
    /// In the previous epoch, while the older log was written.
    PreviousEpoch,
    /// In the last epoch, before its last writes.
    Recent,
}

impl Age {
    /// The place of the copy.
    pub(super) fn copy_of(self, data_dir: &Path) -> PathBuf {
        data_dir.with_extension(match self {
            Self::PreviousEpoch => "previous-epoch",
            Self::Recent => "recent",
        })
    }
}

/// A fault that has been caused.
pub(super) struct InjectedFault {
    /// The environment of every later start of the server.
    pub(super) environment: Vec<(&'static str, OsString)>,
    /// The preloaded library simulates its fault while this file exists.
    switch: PathBuf,
    /// The library creates this file when a write fails.
    met: PathBuf,
}

impl InjectedFault {
    pub(super) fn has_failed_a_write(&self) -> bool {
        self.met.exists()
    }

    /// Ends the fault of a full disk.
    pub(super) fn free_space(&self) -> Result<()> {
        Ok(fs::remove_file(&self.switch)?)
    }
}

pub(super) fn inject(cell: Cell, member: &Member, library: &Path) -> Result<InjectedFault> {
    let data_dir = member.data_dir();
    let path = path_of(cell.file, data_dir)?;
    let (switch, met) = (
        data_dir.with_extension("fault"),
        data_dir.with_extension("met"),
    );
    let preload = |fault: &str| {
        vec![
            ("LD_PRELOAD", library.into()),
            ("FAULT", fault.into()),
            ("FAULT_FROM", switch.clone().into()),
            ("FAULT_MET", met.clone().into()),
        ]
    };
    let mut environment = Vec::new();
    match cell.fault {
        Fault::FlippedBit => Damage::FlippedBit(used(&path)? / 2).apply(&path)?,
        Fault::ZeroedBlock => Damage::ZeroedBlock(used(&path)? - 1).apply(&path)?,
        Fault::CutShort if matches!(cell.file, File::NewestLog | File::OlderLog) => {
            Damage::Cut(last_record(&fs::read(&path)?)).apply(&path)?;
        }
        Fault::CutShort => Damage::Cut(used(&path)? / 2).apply(&path)?,
        Fault::Removed if cell.file == File::Directory => member.wipe()?,
        Fault::Removed => fs::remove_file(&path)?,
        Fault::OldCopy => restore(cell.file, data_dir, &path)?,
        Fault::ReadError => {
            // The link also keeps a new file from getting the same inode.
            fs::hard_link(&path, &switch)?;
            environment = preload("read");
        }
        Fault::FullDisk => {
            fs::write(&switch, "")?;
            environment = preload("full");
            // These are also part of the names of new and temporary files.
            let part = match cell.file {
                File::NewestLog => "version-2/log.".into(),
                File::NewestSnapshot => "snapshot.".into(),
                _ => path.into(),
            };
            environment.push(("FAULT_PATH", part));
        }
    }
    Ok(InjectedFault {
        environment,
        switch,
        met,
    })
}

fn path_of(file: File, data_dir: &Path) -> Result<PathBuf> {
    match file {
        File::NewestLog => from_the_end(data_dir, "log", 0),
        File::OlderLog => from_the_end(data_dir, "log", 1),
        File::NewestSnapshot => from_the_end(data_dir, "snapshot", 0),
        File::OlderSnapshot => from_the_end(data_dir, "snapshot", 1),
        File::AcceptedEpoch | File::CurrentEpoch | File::State => {
            Ok(data_dir.join("version-2").join(file.name()))
        }
        File::MyId | File::Meta => Ok(data_dir.join(file.name())),
        // With the slash, it's no prefix of the server's output file.
        File::Directory => Ok(data_dir.join("")),
    }
}

fn from_the_end(data_dir: &Path, kind: &str, index: usize) -> Result<PathBuf> {
    let file = files_by_zxid(data_dir, kind)?.into_iter().nth_back(index);
    file.with_context(|| format!("{} has too few {kind}s", data_dir.display()))
}

fn used(path: &Path) -> Result<usize> {
    let content = fs::read(path).with_context(|| format!("read {}", path.display()))?;
    let length = used_length(&content);
    ensure!(length > 0, "{} is empty", path.display());
    Ok(length)
}

/// The offset of a log's last record. A record is a checksum, a length, the payload and one byte.
fn last_record(log: &[u8]) -> usize {
    let (mut last, mut next) = (HEADER, HEADER);
    while let Some(length) = log.get(next + 8..).and_then(<[u8]>::first_chunk)
        && *length != [0; 4]
    {
        last = next;
        next += 13 + u32::from_be_bytes(*length) as usize;
    }
    last
}

/// Brings back older content. A single file keeps its inode, as if the disk had lost writes.
fn restore(file: File, data_dir: &Path, path: &Path) -> Result<()> {
    let in_copy = |age: Age| anyhow::Ok(age.copy_of(data_dir).join(path.strip_prefix(data_dir)?));
    let old = match file {
        File::Directory => return copy_dir(&Age::Recent.copy_of(data_dir), data_dir),
        File::NewestLog => in_copy(Age::Recent)?,
        // A snapshot never changes, so it gets the content of the one before it.
        File::NewestSnapshot => from_the_end(data_dir, "snapshot", 1)?,
        File::OlderSnapshot => from_the_end(data_dir, "snapshot", 2)?,
        _ => in_copy(Age::PreviousEpoch)?,
    };
    let content = fs::read(&old).with_context(|| format!("read {}", old.display()))?;
    ensure!(content != fs::read(path)?, "{} isn't old", old.display());
    Ok(fs::write(path, content)?)
}
