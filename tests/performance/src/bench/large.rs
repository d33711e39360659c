//! `large` and `large-catch-up`: the largest trees that the machine holds, up to 100,000,000 znodes.
//! They take many minutes and most of the disk, so they only run if they are named.

use std::fs;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use roo_testkit::process::Process;
use roo_testkit::servers::{metric_of, pause, status_of};
use roo_testkit::wait::Wait;

use super::figures::{Figures, Spread};
use super::goals::{
    LONGEST_READ, LONGEST_WRITE, MEMORY_GROWTH, SNAPSHOTS_SENT, START_CPU_GROWTH, START_GROWTH,
};
use super::load::Background;
use super::servers::{Kind, Server};
use super::table::number;
use super::{Run, load, snapshot};
use prober::Prober;

mod prober;
mod tree;

pub(super) const SINGLE: &str = "large";
pub(super) const CATCH_UP: &str = "large-catch-up";

const ZNODES: u32 = 100_000_000;
/// The size that larger trees are compared with.
const BASE_ZNODES: u32 = 10_000_000;
/// The tree grows by one part in this many while pauses are measured. The tables of its index grow one
/// after the other, so that shows the longest pause at this size.
const GROWTH: u32 = 20;
/// The peak of memory for a znode during a start, and the size of one in a snapshot or a log.
const MEMORY_BYTES: u64 = 150;
const DISK_BYTES: u64 = 240;
/// Memory and disk space for the system, the load and its logs.
const RESERVED_BYTES: u64 = 4 << 30;
/// The default would keep two fifths of the memory from znodes.
const NO_MEMORY_LIMIT: &str = "memoryLimitBytes=1000000000000";
/// The scrubber would keep the old snapshot open, so that removing it would free no space.
const NO_SCRUBBER: &str = "scrub.intervalMs=0";
const LONG: Wait = Wait::at_most(Duration::from_secs(1800)).every_ms(200);

/// What a start from a snapshot takes for each znode.
struct Start {
    seconds: f64,
    cpu_seconds: f64,
    bytes: f64,
}

/// The number of znodes for which this many copies fit into the memory and on the disk.
fn size(run: &Run<'_>, in_memory: f64, on_disk: f64) -> Result<u32> {
    let memory = roo_os::memory::available().context("the size of the memory is unknown")?;
    let disk = rustix::fs::statvfs(&run.args.out)?;
    let fitting = |bytes: u64, each: u64| (bytes.saturating_sub(RESERVED_BYTES) / each) as f64;
    let by_memory = fitting(memory, MEMORY_BYTES) / in_memory;
    let by_disk = fitting(disk.f_bavail * disk.f_frsize, DISK_BYTES) / on_disk;
    let sizes = (1..=100).map(|percent| run.scaled(ZNODES) / 100 * percent);
    let largest = sizes
        .rev()
        .find(|it| f64::from(*it) <= by_memory.min(by_disk));
    largest.context("there is too little memory or disk space")
}

/// Compares starts, and then measures pauses while the tree grows and a snapshot is written.
pub(super) fn single(run: &Run<'_>, kind: Kind, figures: &mut Figures) -> Result<()> {
    let mut server = Server::start(run.args, kind, 1, &[])?;
    let growth = 1.0 / f64::from(GROWTH);
    let znodes = size(run, 1.0 + growth, 2.0 + 2.0 * growth)?;
    let empty = server.resident_bytes()?;
    let base = starts(&mut server, run.scaled(BASE_ZNODES), 3, empty, figures)?;
    let large = starts(&mut server, znodes, 1, empty, figures)?;
    figures.add(SINGLE, kind, MEMORY_GROWTH, large.bytes / base.bytes);
    figures.add(SINGLE, kind, START_GROWTH, large.seconds / base.seconds);
    figures.add(
        SINGLE,
        kind,
        START_CPU_GROWTH,
        large.cpu_seconds / base.cpu_seconds,
    );
    let mut prober = Prober::start(&server.cluster.addresses(), "growth")?;
    let (more, tables) = (
        znodes / GROWTH,
        "--value-size 46 --tables --root /clickhous2",
    );
    load::run(
        run.args,
        &server,
        &format!("fill -c 50 -d 10 -n {more} {tables}"),
    )?;
    prober.begin("a snapshot at full speed");
    finish_snapshot(run, &server)?;
    prober.begin("the removal of the old snapshot");
    fs::remove_file(server.files_dir().join(tree::FILE))?;
    pause(Duration::from_secs(5));
    record_pauses(prober, SINGLE, figures)?;
    clear(&mut server)
}

/// Starts the server from a snapshot that isn't in the page cache, and returns the medians.
fn starts(
    server: &mut Server,
    znodes: u32,
    count: usize,
    empty: f64,
    figures: &mut Figures,
) -> Result<Start> {
    seed(server, znodes)?;
    let mut results = [const { Vec::new() }; 3];
    for _ in 0..count {
        server.cluster.kill_all()?;
        roo_os::disk::drop_cache(&fs::File::open(server.files_dir().join(tree::FILE))?);
        let took = server.restart_all(&[NO_MEMORY_LIMIT, NO_SCRUBBER, snapshot::SNAP_COUNT])?;
        let status = status_of(server.cluster[0].running()?.pid())?;
        results[0].push(took.as_secs_f64());
        results[1].push(status.cpu_time.as_secs_f64());
        results[2].push(status.resident_bytes as f64 - empty);
    }
    require_znodes(server, 0, znodes)?;
    let [seconds, cpu_seconds, bytes] =
        results.map(|all| Spread::of(&all).map_or(0.0, |it| it.median));
    let znodes = f64::from(znodes);
    figures.note(format!(
        "{SINGLE}: {} znodes start in {seconds:.1} s with {cpu_seconds:.1} s of CPU time, and take {:.1} bytes each.",
        number(znodes),
        bytes / znodes
    ));
    Ok(Start {
        seconds: seconds / znodes,
        cpu_seconds: cpu_seconds / znodes,
        bytes: bytes / znodes,
    })
}

fn require_znodes(server: &Server, index: usize, least: u32) -> Result<()> {
    let count: Option<u32> = metric_of(server.cluster[index].address(), "znode_count");
    ensure!(
        count >= Some(least),
        "the server has {count:?} znodes instead of {least}"
    );
    Ok(())
}

/// Kills the servers and deletes their data.
fn clear(server: &mut Server) -> Result<()> {
    server.cluster.kill_all()?;
    server
        .cluster
        .members
        .iter()
        .try_for_each(|member| member.wipe())
}

/// Replaces the data of all servers by one snapshot, which they share.
fn seed(server: &mut Server, znodes: u32) -> Result<()> {
    clear(server)?;
    let first = server.files_dir().join(tree::FILE);
    for member in &server.cluster.members {
        let dir = member.data_dir().join("version-2");
        fs::create_dir_all(&dir)?;
        if first.exists() {
            fs::hard_link(&first, dir.join(tree::FILE))?;
        } else {
            tree::write(&first, znodes)?;
        }
    }
    Ok(())
}

/// Waits for a new snapshot. The server writes it without pauses while a backup waits for the next.
fn finish_snapshot(run: &Run<'_>, server: &Server) -> Result<()> {
    let mut backup = Command::new(&run.args.roo);
    backup.args(["backup", "save", "-s", &server.address()]);
    backup.arg(server.cluster[0].data_dir().join("backup"));
    let _backup = Process::spawn(backup.stdout(Stdio::null()))?;
    let has_new = |dir: &Path| {
        let is_new = |name: &String| name.starts_with("snapshot.") && name != tree::FILE;
        Ok(snapshot::sizes(dir)?.keys().any(is_new))
    };
    LONG.until("a snapshot is written", || has_new(&server.files_dir()))
}

/// Empties one of three servers, which must catch up while clients of the others write.
pub(super) fn catch_up(run: &Run<'_>, kind: Kind, figures: &mut Figures) -> Result<()> {
    let mut server = Server::start(run.args, kind, 3, &[])?;
    // Besides the two files, the others may begin snapshots.
    let znodes = size(run, 3.0, 3.0)?;
    seed(&mut server, znodes)?;
    server.restart_all(&[NO_MEMORY_LIMIT])?;
    let leader = server.cluster.await_mode("leader")?;
    let emptied = (leader + 1) % 3;
    server.cluster[emptied].kill()?;
    server.cluster[emptied].wipe()?;
    let mut others = server.cluster.addresses();
    others.remove(emptied);
    let at_leader = server.cluster[leader].address();
    let sent = || metric_of::<f64>(at_leader, "snap_count").context("no zk_snap_count");
    let sent_before = sent()?;
    let sets = [
        "write", "-c", "50", "-d", "10", "--rate", "5000", "-t", "3600",
    ];
    let mut load = Background::start_at(run.args, &server, &others, &sets)?;
    let prober = Prober::start(&others, "the catch-up")?;
    let began = Instant::now();
    server.restart(emptied)?;
    let seconds = began.elapsed().as_secs_f64();
    ensure!(!load.is_over()?, "the load has ended early");
    require_znodes(&server, emptied, znodes)?;
    figures.note(format!(
        "{CATCH_UP}: with {} znodes and 5,000 sets a second, an emptied follower serves after {seconds:.1} s.",
        number(f64::from(znodes))
    ));
    figures.add(CATCH_UP, kind, SNAPSHOTS_SENT, sent()? - sent_before);
    record_pauses(prober, CATCH_UP, figures)?;
    drop(load);
    clear(&mut server)
}

fn record_pauses(prober: Prober, row: &'static str, figures: &mut Figures) -> Result<()> {
    let phases = prober.finish()?;
    let longest = |ms: fn(&prober::Phase) -> f64| phases.iter().map(ms).fold(0.0, f64::max);
    figures.add(row, Kind::Roo, LONGEST_READ, longest(|it| it.read.ms));
    figures.add(row, Kind::Roo, LONGEST_WRITE, longest(|it| it.write.ms));
    for phase in phases {
        figures.note(format!("{row}: {phase}."));
    }
    Ok(())
}
