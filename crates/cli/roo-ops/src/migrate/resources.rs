//! Estimates, for `roo migrate check`, the memory and disk space that RooKeeper needs for an
//! ensemble's data.

use roo_config::ServerConfig;
use roo_status::health::{EnsembleHealth, Finding, error, note};
use roo_store::disk::{Disk, OsDisk};
use roo_units::size;

use super::server_stats::ServerStats;

/// The memory overhead of a node, in addition to its path and data.
const NODE_BYTES: u64 = 100;
/// The memory that a server without data uses.
const SERVER_BYTES: u64 = 32 << 20;
/// The disk space for one transaction log file.
const LOG_BYTES: u64 = 64 << 20;

/// The memory and free disk space that one server needs, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct ResourceNeeds {
    memory: u64,
    disk: u64,
}

/// Returns a note with the estimated needs, and an error for each disk with too little free space.
pub(super) fn findings(
    status: &EnsembleHealth,
    stats: &[ServerStats],
    config: Option<&ServerConfig>,
) -> Vec<Finding> {
    let Some(needs) = estimate_needs(stats) else {
        return vec![note(
            "the size of the data is unknown",
            "each server needs enough memory for all of it",
            "allow the words mntr and conf in 4lw.commands.whitelist, or compare the size of the \
             newest snapshot with the memory",
        )];
    };
    let ResourceNeeds { memory, disk } = needs;
    let mut findings = vec![note(
        format!(
            "each server needs about {} of memory and {} of free disk space",
            size(memory),
            size(disk)
        ),
        "all data is in memory, and a server that catches up may keep a second copy on the disk",
        "compare this with the limits of the machines or containers",
    )];
    let mut disks: Vec<(String, u64)> = Vec::new();
    for report in &status.servers {
        let server = report.probed().map(|probed| &probed.status);
        let free = server.and_then(|server| server.snapshot_disk.or(server.log_disk));
        disks.extend(free.map(|disk| (format!("server {}", report.name), disk.free_bytes)));
    }
    if let Some(dir) = config.map(|config| &config.data_dir) {
        // The directory may be on another machine.
        if let Ok(Some(space)) = OsDisk.space(dir) {
            disks.push((dir.display().to_string(), space.free));
        }
    }
    let full = disks.into_iter().filter(|(_, free)| *free < disk);
    findings.extend(full.map(|(location, free)| {
        error(
            format!("{location}: only {} are free on the disk", size(free)),
            "a server can't accept writes once its disk is full",
            "free some space, or enlarge the disk",
        )
    }));
    findings
}

fn estimate_needs(stats: &[ServerStats]) -> Option<ResourceNeeds> {
    let largest = |field: fn(&ServerStats) -> Option<u64>| stats.iter().filter_map(field).max();
    let data = largest(|stats| stats.data_bytes)?;
    let nodes = largest(|stats| stats.nodes)?;
    let tree = data.saturating_add(nodes.saturating_mul(NODE_BYTES));
    let files = largest(|stats| stats.file_bytes).unwrap_or(0);
    Some(ResourceNeeds {
        // The tree may use 3/4 of the server's memory limit, and that limit is 4/5 of the available
        // memory. So the memory must be 5/3 of the tree's size.
        memory: SERVER_BYTES.saturating_add(tree.saturating_mul(5) / 3),
        disk: LOG_BYTES.saturating_add(files.max(tree.saturating_mul(4))),
    })
}

#[cfg(test)]
mod tests {
    use super::super::tests::{apaches, problems, status};
    use super::*;

    fn facts(data_bytes: u64) -> ServerStats {
        ServerStats {
            data_bytes: Some(data_bytes),
            nodes: Some(1_000_000),
            file_bytes: Some(300 << 20),
            ..ServerStats::default()
        }
    }

    #[test]
    fn needs_grow_with_the_data() {
        let needs = estimate_needs(&[ServerStats::default(), facts(120_000_000)]).unwrap();
        assert_eq!(size(needs.memory), "381.7 MiB");
        assert_eq!(size(needs.disk), "903.2 MiB");
    }

    #[test]
    fn a_disk_that_is_too_small_is_an_error() {
        let found = findings(&status(apaches()), &[facts(u64::MAX / 8)], None);
        assert_eq!(found.len(), 1);
        let mut servers = apaches();
        let server = servers[0].result.as_mut().unwrap();
        server.status.log_disk = Some(roo_status::status::Disk {
            free_bytes: 5 << 20,
            shortage_bytes: 0,
            total_bytes: 1 << 30,
        });
        let found = findings(&status(servers), &[facts(1)], None);
        let found = problems(&found);
        assert_eq!(found[1], "server 1: only 5.0 MiB are free on the disk");
    }

    #[test]
    fn unknown_sizes_are_admitted() {
        let found = findings(&status(apaches()), &[ServerStats::default()], None);
        assert_eq!(problems(&found), ["the size of the data is unknown"]);
    }
}
