//! RooKeeper gets no more disk space and memory than Apache ZooKeeper has needed for the same work.

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, ensure};
use roo_testkit::disk::files_by_zxid;
use roo_testkit::session::Session;
use roo_testkit::wait::{Wait, wait_until};
use roo_testkit::wire::{self, op};

use super::Scenario;
use super::checks::check_log;
use super::directories::log_disk;
use super::operator::{ALL_WORDS, data_dir, run_roo, try_roo};
use super::overload::send_until_refused;
use crate::outages::trial::{Trial, pipeline};
use crate::outages::verdict::Usage;
use crate::small_disk::SmallDisk;

const FREQUENT_PURGES: &str = "autopurge.purgeInterval=1s";

/// The settings of a popular manifest for ClickHouse.
const CLICKHOUSE: &[&str] = &[
    "snapCount=3000000",
    "preAllocSize=131072",
    "autopurge.snapRetainCount=10",
    "autopurge.purgeInterval=1",
];

/// The most that RooKeeper's zeros and its small files add to Apache ZooKeeper's files.
const EXTRA_BYTES: u64 = 9 << 20;

const OURS_ALONE: Scenario = Scenario {
    servers: 1,
    ..Scenario::OURS
};

pub(super) const SCENARIOS: &[Scenario] = &[
    Scenario {
        name: "log-disk",
        description: "a tree of 40 MB, 1,000,000 writes of 100 B, and a separate disk for the log",
        script: |trial| same_disks(trial, Workload::new((40_000, 1000), (1_000_000, 100)), 2),
        settings: &[FREQUENT_PURGES],
        ..Scenario::DEFAULT
    },
    Scenario {
        name: "one-disk",
        description: "150,000 nodes of 100 B, and 600,000 such writes, on one disk",
        script: |trial| same_disks(trial, Workload::new((150_000, 100), (600_000, 100)), 1),
        settings: &[FREQUENT_PURGES],
        ..Scenario::STANDALONE
    },
    Scenario {
        name: "large-writes",
        description: "100 nodes of 500 KB, and 1,500 such writes, with a snapshot every 100 MB",
        script: |trial| same_disks(trial, Workload::new((100, 500_000), (1500, 500_000)), 2),
        settings: &[FREQUENT_PURGES, "snapSizeLimitInKb=100000"],
        ..Scenario::STANDALONE
    },
    Scenario {
        name: "many-snapshots",
        description: "a tree of 5 MB, and 100,000 writes, with `snapCount=5000` and ten retained snapshots",
        script: |trial| same_disks(trial, Workload::new((5000, 1000), (100_000, 100)), 1),
        settings: &[
            FREQUENT_PURGES,
            "snapCount=5000",
            "autopurge.snapRetainCount=10",
        ],
        ..Scenario::STANDALONE
    },
    Scenario {
        name: "counted-blocks",
        description: "30,000 single writes of 1 KB with a ClickHouse manifest's settings, on a large disk",
        script: counted_blocks,
        settings: CLICKHOUSE,
        ..Scenario::STANDALONE
    },
    Scenario {
        name: "tiny-disk",
        description: "the same settings, a tree of 4 MB, and 150 MB of writes, on a disk of 40 MB",
        script: tiny_disk,
        settings: CLICKHOUSE,
        ..OURS_ALONE
    },
    Scenario {
        name: "full-at-start",
        description: "another program fills the disk while the server is down",
        script: full_at_start,
        settings: &["snapCount=100", FREQUENT_PURGES],
        ..OURS_ALONE
    },
    Scenario {
        name: "advised",
        description: "600,000 nodes of 100 B grow by half, with the sizes that `roo migrate check` asks for",
        script: advised,
        settings: &[ALL_WORDS],
        ..OURS_ALONE
    },
    Scenario {
        name: "small-nodes",
        description: "nodes of 100 B in one folder fill a container of 256 MiB",
        script: |trial| same_memory(trial, 256, 100),
        ..Scenario::STANDALONE
    },
    Scenario {
        name: "medium-nodes",
        description: "nodes of 10 KB fill a container of 512 MiB",
        script: |trial| same_memory(trial, 512, 10_000),
        ..Scenario::STANDALONE
    },
    Scenario {
        name: "large-nodes",
        description: "nodes of 100 KB fill a container of 512 MiB",
        script: |trial| same_memory(trial, 512, 100_000),
        ..Scenario::STANDALONE
    },
];

/// Creates nodes, and then overwrites one node again and again.
#[derive(Clone, Copy)]
struct Workload {
    /// Their number, and the bytes of data in each.
    nodes: (usize, usize),
    writes: (usize, usize),
    /// How many writes are sent without waiting for a reply.
    window: usize,
}

impl Workload {
    const fn new(nodes: (usize, usize), writes: (usize, usize)) -> Self {
        Self {
            nodes,
            writes,
            window: 100,
        }
    }

    /// Records the most space that a server has taken, and checks the data after a crash of all servers.
    fn run(self, trial: &mut Trial) -> Result<Usage> {
        let (mut session, mut usage) = (trial.session(1)?, Usage::default());
        let created = create_nodes(&mut session, self.nodes)?;
        ensure!(created == self.nodes.0, "only {created} nodes were created");
        let sets = vec![wire::set("/tree", &vec![1; self.writes.1]); self.window];
        for done in (0..self.writes.0).step_by(self.window) {
            let codes = pipeline(&mut session, op::SET_DATA, &sets)
                .with_context(|| format!("the server stops after {done} writes"))?;
            ensure!(codes.iter().all(|it| *it == 0), "writes fail: {codes:?}");
            for id in trial.cluster.ids() {
                for (peak, dir) in usage.disk_bytes.iter_mut().zip(directories(trial, id)) {
                    *peak = allocated_bytes(&dir).max(*peak);
                }
            }
        }
        trial.cluster.servers.check()?;
        trial.cluster.servers.kill_all()?;
        trial.cluster.start_all()?;
        self.count_lost_writes(trial)?;
        trial.note(match usage.disk_bytes.map(|it| it / 1_000_000) {
            [all, 0] => format!("a peak of {all} MB on the disk"),
            [snapshots, logs] => {
                format!("peaks of {snapshots} MB of snapshots and {logs} MB of logs")
            }
        });
        trial.outcome.usage = Some(usage);
        Ok(usage)
    }

    fn count_lost_writes(self, trial: &mut Trial) -> Result<()> {
        for id in trial.cluster.ids() {
            let stat = trial
                .session(id)?
                .synced(|it| it.stat("/tree"))?
                .context("the tree is gone")?;
            let found = usize::try_from(stat.children + stat.version)?;
            trial.outcome.lost_writes += found.abs_diff(self.nodes.0 + self.writes.0);
        }
        Ok(())
    }
}

/// Creates up to `count` nodes with `bytes` of data below `/tree`, and returns how many were accepted.
fn create_nodes(session: &mut Session, (count, bytes): (usize, usize)) -> Result<usize> {
    session.ensure_node("/tree")?;
    let batch = (10_000 / bytes).max(1);
    let create = wire::create("/tree/queue-entry-", &vec![1; bytes], 2);
    // A multi saves time, but Apache ZooKeeper keeps one more copy of its data for a while.
    let (op, request) = match batch {
        1 => (op::CREATE, create),
        _ => (op::MULTI, wire::multi(&vec![(op::CREATE, create); batch])),
    };
    Ok(batch * send_until_refused(session, op, std::iter::repeat_n(request, count / batch)))
}

fn directories(trial: &Trial, id: u8) -> [PathBuf; 2] {
    [data_dir(trial, id), log_disk(trial, id)]
}

/// The space that the files below `dir` take. Those that are removed meanwhile count as empty.
fn allocated_bytes(dir: &Path) -> u64 {
    let entries = fs::read_dir(dir).into_iter().flatten().flatten();
    let size = |entry: fs::DirEntry| match entry.metadata() {
        Ok(it) if it.is_dir() => allocated_bytes(&entry.path()),
        file => file.map_or(0, |it| it.blocks() * 512),
    };
    entries.map(size).sum()
}

/// Starts new servers on disks of these sizes: one for `dataDir`, and optionally one for `dataLogDir`.
fn start_on_disks(trial: &mut Trial, sizes: &[u64], settings: &[&str]) -> Result<Vec<SmallDisk>> {
    trial.cluster.servers.kill_all()?;
    let mut disks = Vec::new();
    for id in trial.cluster.ids() {
        let dirs = directories(trial, id);
        for (dir, bytes) in dirs.iter().zip(sizes) {
            disks.push(SmallDisk::mount(dir, *bytes)?);
        }
        let logs = format!("dataLogDir={}", dirs[sizes.len() - 1].display());
        trial.cluster.member(id).create_data_dir()?;
        trial
            .cluster
            .member(id)
            .configure(&[settings, &[&logs]].concat())?;
    }
    trial.cluster.start_all()?;
    Ok(disks)
}

fn apaches_usage(trial: &Trial) -> Result<Usage> {
    trial
        .apaches_usage
        .context("run this scenario with Apache ZooKeeper first")
}

fn same_disks(trial: &mut Trial, workload: Workload, disks: usize) -> Result<()> {
    let sizes = if trial.is_ours() {
        apaches_usage(trial)?.disk_bytes
    } else {
        [2 << 30; 2]
    };
    let _disks = start_on_disks(trial, &sizes[..disks], &[])?;
    workload.run(trial)?;
    if trial.is_ours() {
        take_backup(trial)?;
    }
    Ok(())
}

fn take_backup(trial: &mut Trial) -> Result<()> {
    let file = data_dir(trial, 1).with_extension("backup");
    run_roo(trial, 1, "backup save", &[&file.display().to_string()]).map(drop)
}

/// Kubernetes evicts a pod by the blocks of its files, whatever the file system has free.
fn counted_blocks(trial: &mut Trial) -> Result<()> {
    let workload = Workload {
        window: 1,
        ..Workload::new((10, 1000), (30_000, 1000))
    };
    let [used, _] = workload.run(trial)?.disk_bytes;
    if trial.is_ours() {
        let [apaches, _] = apaches_usage(trial)?.disk_bytes;
        trial.require(
            used <= apaches + EXTRA_BYTES,
            "the files take too much space",
        );
    }
    Ok(())
}

fn tiny_disk(trial: &mut Trial) -> Result<()> {
    let _disk = start_on_disks(trial, &[40_000_000], &[])?;
    Workload {
        window: 1,
        ..Workload::new((400, 10_000), (15_000, 10_000))
    }
    .run(trial)?;
    let log = trial.cluster.member(1).output();
    let [warning, removal] = ["more free space", "would normally keep"].map(|it| log.find(it));
    trial.require(
        warning.is_some() && warning < removal,
        "no warning precedes the removal of snapshots",
    );
    wait_until("`roo status` reports the shortage", || {
        Ok(trial.status(&[1], &[])?.1.contains("disk needs"))
    })
}

fn full_at_start(trial: &mut Trial) -> Result<()> {
    let disks = start_on_disks(trial, &[200_000_000], &[])?;
    let workload = Workload::new((400, 10_000), (1000, 10_000));
    workload.run(trial)?;
    // A backup adds a snapshot, so that there are several however slowly the others were written.
    take_backup(trial)?;
    trial.session(1)?.close()?;
    wait_until("a purge", || {
        Ok(files_by_zxid(&data_dir(trial, 1), "snapshot")?.len() <= 3)
    })?;
    trial.cluster.servers.kill_all()?;
    disks[0].fill()?;
    trial.cluster.start(1)?;
    Wait::DEFAULT.until_ok("a write succeeds", || {
        Session::open(trial.address(1))?.set("/", b"")
    })?;
    check_log(trial, 1, &["would normally keep"]);
    workload.count_lost_writes(trial)
}

fn advised(trial: &mut Trial) -> Result<()> {
    create_nodes(&mut trial.session(1)?, (600_000, 100))?;
    let (_, advice) = try_roo(trial, 1, "migrate check --json", &[])?;
    let number_after = |text: &str| -> Result<u64> {
        let (_, rest) = advice
            .split_once(text)
            .with_context(|| format!("no {text:?} in {advice}"))?;
        Ok(rest
            .split(|it: char| !it.is_ascii_digit())
            .next()
            .unwrap_or_default()
            .parse()?)
    };
    let sizes = [
        number_after("of memory, ")? << 20,
        number_after("snapshots, and ")? << 20,
    ];
    let limit = format!("memoryLimitBytes={}M", number_after("memoryLimitBytes=")?);
    // A flood may outrun the snapshots, and so raise the alert, but it must cost no retained file.
    for (writes, message) in [
        ((3_000_000, 100), "more free space"),
        ((100_000, 10_000), "would normally keep"),
    ] {
        let _disks = start_on_disks(trial, &sizes, &[&limit])?;
        Workload::new((900_000, 100), writes).run(trial)?;
        let log = trial.cluster.member(1).output();
        trial.require(
            !log.contains(message),
            format!("a disk is too small for writes of {} B", writes.1),
        );
        check_peak(trial, number_after("each server needs ")?)?;
        trial.cluster.servers.kill_all()?;
    }
    Ok(())
}

/// Both servers get the same Java flags. Apache ZooKeeper takes nodes until it runs out of memory.
fn same_memory(trial: &mut Trial, container_mib: u64, bytes: usize) -> Result<()> {
    let flags = format!("-Xmx{}m -XX:+ExitOnOutOfMemoryError", container_mib / 4 * 3);
    trial
        .cluster
        .environment
        .insert(1, vec![("_JAVA_OPTIONS", flags.into())]);
    let _disk = start_on_disks(trial, &[4 << 30], &[])?;
    let most = usize::try_from(container_mib << 20)? / bytes;
    let nodes = create_nodes(&mut trial.session(1)?, (most, bytes))?;
    trial.note(format!(
        "{nodes} nodes with {} MB of data",
        nodes * bytes / 1_000_000
    ));
    trial.outcome.usage = Some(Usage {
        nodes,
        ..Usage::default()
    });
    if !trial.is_ours() {
        return Ok(());
    }
    trial.require(nodes >= apaches_usage(trial)?.nodes, "fewer nodes fit");
    take_backup(trial)?;
    use_full_server(trial, nodes)?;
    check_peak(trial, container_mib)?;
    trial.cluster.servers.kill_all()?;
    trial.cluster.start_all()?;
    check_peak(trial, container_mib)
}

/// Takes a lock as Curator does, and then lists the folder and begins to drain it.
fn use_full_server(trial: &Trial, nodes: usize) -> Result<()> {
    let mut session = trial.session(1)?;
    send_until_refused(
        &mut session,
        op::CREATE,
        std::iter::repeat_n(wire::create("/rest", b"", 2), 10_000),
    );
    session.call_ok(
        "create a container",
        roo_proto::op_code::CREATE_CONTAINER,
        &wire::create("/locks", b"", 4),
    )?;
    session.call_ok(
        "take a lock",
        op::CREATE,
        &wire::create("/locks/lock-", b"host", 3),
    )?;
    let names = session.children("/tree")?;
    ensure!(names.len() == nodes, "{} children are listed", names.len());
    for name in &names[..100] {
        let path = format!("/tree/{name}");
        session.get(&path)?;
        session.call_ok("delete a node", op::DELETE, &wire::delete(&path))?;
    }
    session.create("/new", b"").map(drop)
}

fn check_peak(trial: &mut Trial, container_mib: u64) -> Result<()> {
    let peak = trial.peak_memory(1)?;
    trial.require(
        peak * 1_000_000 <= container_mib << 20,
        format!("a peak of {peak} MB of memory"),
    );
    Ok(())
}
