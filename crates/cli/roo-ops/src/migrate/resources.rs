//! Tells `roo migrate check` how much memory and disk space RooKeeper needs for an ensemble's data.

use roo_config::ServerConfig;
use roo_config::sizing::Sizing;
use roo_state::cost::TreeSize;
use roo_status::health::{Finding, error, note, warning};
use roo_store::data_dir::DataDir;
use roo_store::disk::{Disk, OsDisk};
use roo_store::space::{FileSizes, SnapshotPlan, Volumes};
use roo_units::message;
use roo_units::size;

use super::server_stats::ServerStats;

/// No server has a larger tree. Clamping what servers report keeps the arithmetic from overflowing.
const MAX_FIGURE: u64 = 1 << 48;

/// Returns a note with the advised sizes. With the configuration of a server on this machine, also
/// compares them with what that server has.
pub(super) fn findings(stats: &[ServerStats], config: Option<&ServerConfig>) -> Vec<Finding> {
    let Some(tree) = largest_tree(stats) else {
        return vec![note(
            message!("migrate.unknown_size", "the size of the data is unknown"),
            "each server needs enough memory for all of it",
            "allow the word mntr in 4lw.commands.whitelist, or compare the size of the \
             newest snapshot with the memory",
        )];
    };
    let sizing = config.map_or_else(
        || ServerConfig::default().sizing(tree),
        |it| it.sizing(tree),
    );
    let setting = format!(
        "memoryLimitBytes={}M",
        sizing.memory_limit.div_ceil(1 << 20)
    );
    let [memory, snapshots, logs] =
        [sizing.container, sizing.snapshot_space, sizing.log_space].map(|it| it >> 20);
    let mut findings = vec![note(
        message!(
            "migrate.sizes",
            "each server needs {memory} MiB of memory, {snapshots} MiB of disk space for \
             snapshots, and {logs} MiB for logs",
            memory,
            snapshots,
            logs
        ),
        "all data is in memory; these sizes leave room for half as much again",
        format!(
            "give each container that much; without a container, set {setting} or more, so that the server leaves memory for other programs"
        ),
    )];
    if let Some(config) = config.filter(|it| it.data_dir.exists()) {
        if config.memory.limit < sizing.memory_limit {
            findings.push(warning(
                message!(
                    "migrate.memory",
                    "znodes can use {limit} on this server, and take up to {needed}",
                    limit = size(config.max_tree_bytes()),
                    needed = size(tree.cost())
                ),
                "at the limit, writes that add nodes or data are refused",
                format!("set {setting}, if the machine has that much"),
            ));
        }
        findings.extend(disk_findings(&OsDisk, config, tree, sizing));
    }
    findings
}

fn largest_tree(stats: &[ServerStats]) -> Option<TreeSize> {
    let largest = |field: fn(&ServerStats) -> Option<u64>| {
        Some(stats.iter().filter_map(field).max()?.min(MAX_FIGURE))
    };
    Some(TreeSize {
        nodes: largest(|it| it.nodes)?,
        ephemerals: largest(|it| it.ephemerals).unwrap_or(0),
        bytes: largest(|it| it.data_bytes)?,
    })
}

fn disk_findings(
    disk: &dyn Disk,
    config: &ServerConfig,
    tree: TreeSize,
    sizing: Sizing,
) -> Vec<Finding> {
    let dir = DataDir::unlocked(&config.data_dir, &config.data_log_dir);
    let plan = SnapshotPlan {
        bytes: tree.snapshot_bytes(),
        compression: config.snapshot_compression,
        retain: 0,
    };
    // Without permission to read the directories, the operator has to compare the sizes.
    let Ok(files) = FileSizes::list(disk, &dir, None) else {
        return Vec::new();
    };
    let Volumes { snapshots, logs } = Volumes::measure(disk, &dir, &files, plan);
    let needs = if snapshots == logs {
        vec![(
            &config.data_dir,
            snapshots,
            sizing.snapshot_space.saturating_add(sizing.log_space),
        )]
    } else {
        vec![
            (&config.data_dir, snapshots, sizing.snapshot_space),
            (&config.data_log_dir, logs, sizing.log_space),
        ]
    };
    let is_purged = config.is_purge_configured && config.purge_interval_ms > 0;
    let findings = needs.into_iter().filter_map(|(dir, volume, needed)| {
        let usable = volume
            .free
            .saturating_add(if is_purged { volume.used() } else { 0 });
        let problem = message!(
            "migrate.disk_space",
            "the disk of {dir} has room for {usable} instead of {needed}",
            dir = dir.display(),
            usable = size(usable),
            needed = size(needed)
        );
        let advice = "free some space, or enlarge the disk";
        if !volume.fits_snapshot() {
            return Some(error(
                problem,
                "the free space isn't enough for a snapshot",
                advice,
            ));
        }
        (usable < needed).then(|| {
            warning(
                problem,
                "the server may have to take more snapshots, and keep fewer",
                advice,
            )
        })
    });
    findings.collect()
}

#[cfg(test)]
mod tests {
    use roo_status::health::Severity;
    use roo_store::disk::Space;
    use roo_store::disk::simulated::SimDisk;

    use super::super::tests::problems;
    use super::*;

    fn stats(data_bytes: u64) -> ServerStats {
        ServerStats {
            data_bytes: Some(data_bytes),
            nodes: Some(1_000_000),
            ..ServerStats::default()
        }
    }

    #[test]
    fn the_advice_is_for_the_largest_tree() {
        let found = findings(
            &[ServerStats::default(), stats(1), stats(120_000_000)],
            None,
        );
        assert_eq!(
            problems(&found),
            [
                "each server needs 640 MiB of memory, 1792 MiB of disk space for snapshots, and 1152 MiB for logs"
            ]
        );
        assert!(found[0].advice.text.contains("memoryLimitBytes=512M"));
        assert_eq!(findings(&[stats(u64::MAX)], None).len(), 1);
    }

    #[test]
    fn a_small_disk_only_blocks_the_migration_if_no_snapshot_fits() {
        let (disk, config) = (SimDisk::new(), ServerConfig::default());
        let dir = DataDir::unlocked(&config.data_dir, &config.data_log_dir);
        disk.create_dir_all(&dir.snapshots).unwrap();
        disk.create_dir_all(&dir.logs).unwrap();
        let tree = largest_tree(&[stats(120_000_000)]).unwrap();
        let severities = [100, 1000, 3000].map(|mib| {
            disk.set_space(Space {
                free: mib << 20,
                total: 1 << 40,
                device: 0,
            });
            disk_findings(&disk, &config, tree, config.sizing(tree))
                .pop()
                .map(|it| it.severity)
        });
        assert_eq!(
            severities,
            [Some(Severity::Error), Some(Severity::Warning), None]
        );
    }

    #[test]
    fn unknown_sizes_are_admitted() {
        let found = findings(&[ServerStats::default()], None);
        assert_eq!(problems(&found), ["the size of the data is unknown"]);
    }
}
