//! Damage that servers have found in their data.

use roo_server::admin::status::ServerStatus;
use roo_server::admin::survey::{DamageReport, damage_reports};

use super::{Finding, error, warning};

/// What the server with this name reports.
pub(super) fn findings(name: &str, status: &ServerStatus) -> Vec<Finding> {
    let reports = status.health.iter().flat_map(|it| damage_reports(name, it));
    let finding = |(report, problem)| match report {
        DamageReport::Recovering => error(
            problem,
            "until it has recovered, the ensemble tolerates fewer further failures, or doesn't serve",
            "keep the other servers running: it repairs itself as soon as it has a leader",
        ),
        DamageReport::Repaired => warning(
            problem,
            "a disk that has damaged data once may do it again",
            "unless somebody has changed the files, check the disk, for example with dmesg and \
             smartctl",
        ),
        DamageReport::Forced => warning(
            problem,
            "acknowledged writes may have been lost",
            "check the data of your applications; `roo backup diff` compares it with a backup",
        ),
        DamageReport::FailingDisk => error(
            problem,
            "each repair costs redundancy for a while, and after too many, the server stops",
            "replace the disk, or check the machine's memory; on an empty directory, a member of \
             an ensemble copies everything from the others",
        ),
        DamageReport::DigestMismatch => error(
            problem,
            "clients may read wrong data, and a follower that differs from its leader accepts no \
             new ones",
            "start the servers that are down, so that a majority decides; otherwise find out which \
             data is wrong, and replace it",
        ),
        DamageReport::LostCommits => error(
            problem,
            "clients were told that these writes had succeeded",
            "`roo restore` brings them back from the directory that the server's log names",
        ),
    };
    reports.map(finding).collect()
}
