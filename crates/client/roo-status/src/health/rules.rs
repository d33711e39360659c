//! The health rules. To add one, give it a name in [`Rule`] and a row in `RULES`. `roo status`,
//! `roo doctor`, `roo migrate` and the console then show what it finds.
//!
//! When a finding concerns one server, begin its `problem` text with `server NAME`, and keep
//! server-specific values out of its `advice`. Then [`group`](super::group()) can merge the
//! findings that several servers have in common. They become one sentence if the name is followed
//! by a colon or by `can't`.
//!
//! The rules for a server's resources are in this file. The others are in `availability`, `damage`,
//! `consistency` and `timelines`.

mod availability;
mod consistency;
mod damage;
mod timelines;

use std::collections::BTreeSet;

use roo_units::{HOUR_MS, count, duration, size};

use super::finding::{Finding, Severity, error, finding, note, warning};
use super::{NoDetails, ServerReport, View};
use crate::responses::Diagnosis;
use crate::status::{Disk, Peer, Role, ServerStatus, TreeMemory};
pub use consistency::{DifferingSettings, by_value, differing_settings, server_names};

/// Free space below both of these limits is an error, because any other program could use it up.
const DISK_ERROR_PERCENT: u64 = 10;
const DISK_ERROR_BYTES: u64 = 1 << 30;
const DISK_WARNING_PERCENT: u64 = 20;
/// It's an error if the znodes use more than this percentage of their memory limit. If that limit
/// is low, the remaining memory is already too small for a large write, which is then refused.
const MEMORY_ERROR_PERCENT: u64 = 98;
/// Syncs that take longer than this slow down every write.
const SLOW_SYNC_MS: f64 = 50.0;
/// From about this lag on, clients time out while they connect.
const LAG_WARNING_MS: u64 = 3_000;
/// A failing backup is a warning at first, and an error after this time.
const BACKUP_ERROR_MS: u64 = 600_000;
/// The number of log lines that a finding quotes.
const QUOTED_LINES: usize = 3;
const AFTER_EXPIRATION: &str = "new TLS connections that depend on it fail once it has expired";

/// The cause of a [`Finding`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rule {
    WaitingForVoters,
    Unreachable,
    UnknownAddress,
    DiskFull,
    NotServing,
    NotMember,
    PeerRefused,
    PeerUnreachable,
    StalledDisk,
    Recovering,
    RecentDamage,
    ForcedRecovery,
    FailingDisk,
    LostCommits,
    RivalLeader,
    OtherHistory,
    NewTimeline,
    ApacheMembers,
    DigestMismatch,
    SplitEnsemble,
    WrongId,
    ConfiguredServers,
    DiskSpace,
    Memory,
    SequenceNumbers,
    SlowSyncs,
    ReplicationLag,
    Certificate,
    Trust,
    Backup,
    OpenFiles,
    LoggedErrors,
    Versions,
    Clocks,
    Settings,
    Exposure,
    SessionPasswords,
    NoDetails,
}

/// What a rule is applied to.
pub(super) enum Check {
    /// All servers together.
    Ensemble(fn(&View<'_>) -> Vec<Finding>),
    /// Each server that has reported its status.
    Server(fn(&Server<'_>) -> Option<Finding>),
    /// Each peer connection of each server that has reported its status.
    Peer(fn(&Server<'_>, &Peer) -> Option<Finding>),
}

/// All health rules. Findings of the same severity are shown in this order.
pub(super) const RULES: &[(Rule, Check)] = &[
    (
        Rule::WaitingForVoters,
        Check::Ensemble(availability::waiting_for_voters),
    ),
    (
        Rule::Unreachable,
        Check::Ensemble(availability::unreachable),
    ),
    (
        Rule::UnknownAddress,
        Check::Ensemble(availability::no_address),
    ),
    (Rule::DiskFull, Check::Server(availability::disk_full)),
    (Rule::NotServing, Check::Server(availability::not_serving)),
    (Rule::NotMember, Check::Ensemble(availability::joining)),
    (Rule::NotMember, Check::Server(availability::not_member)),
    (Rule::PeerRefused, Check::Peer(availability::peer_refused)),
    (
        Rule::PeerUnreachable,
        Check::Peer(availability::peer_unreachable),
    ),
    (Rule::StalledDisk, Check::Server(damage::stalled_disk)),
    (Rule::Recovering, Check::Server(damage::recovering)),
    (Rule::RecentDamage, Check::Server(damage::recent_damage)),
    (Rule::ForcedRecovery, Check::Server(damage::forced_recovery)),
    (Rule::FailingDisk, Check::Server(damage::failing_disk)),
    (Rule::LostCommits, Check::Server(damage::lost_commits)),
    (
        Rule::LostCommits,
        Check::Server(timelines::unchecked_servers),
    ),
    (Rule::RivalLeader, Check::Server(timelines::rival_leader)),
    (Rule::OtherHistory, Check::Peer(timelines::other_history)),
    (Rule::NewTimeline, Check::Ensemble(timelines::new_timeline)),
    (
        Rule::ApacheMembers,
        Check::Ensemble(timelines::apache_members),
    ),
    (Rule::DigestMismatch, Check::Server(damage::digest_mismatch)),
    (
        Rule::SplitEnsemble,
        Check::Ensemble(consistency::split_ensemble),
    ),
    (Rule::WrongId, Check::Server(consistency::wrong_id)),
    (Rule::WrongId, Check::Server(consistency::duplicate_id)),
    (
        Rule::ConfiguredServers,
        Check::Server(consistency::configured_ensemble_differs),
    ),
    (
        Rule::ConfiguredServers,
        Check::Ensemble(consistency::outdated_lists),
    ),
    (Rule::SlowSyncs, Check::Server(slow_syncs)),
    (Rule::ReplicationLag, Check::Server(replication_lag)),
    (Rule::DiskSpace, Check::Server(log_disk)),
    (Rule::DiskSpace, Check::Server(snapshot_disk)),
    (Rule::Memory, Check::Server(memory)),
    (Rule::SequenceNumbers, Check::Ensemble(sequence_numbers)),
    (Rule::Certificate, Check::Ensemble(server_expirations)),
    (Rule::Certificate, Check::Ensemble(ensemble_expirations)),
    (Rule::Trust, Check::Ensemble(trust_advice)),
    (Rule::Backup, Check::Server(backup)),
    (Rule::OpenFiles, Check::Server(open_files)),
    (Rule::LoggedErrors, Check::Server(logged_errors)),
    (Rule::Versions, Check::Ensemble(consistency::versions)),
    (Rule::Clocks, Check::Ensemble(consistency::clocks)),
    (Rule::Settings, Check::Ensemble(consistency::unknown_keys)),
    (Rule::Settings, Check::Ensemble(consistency::settings)),
    (Rule::Exposure, Check::Server(exposure)),
    (Rule::SessionPasswords, Check::Ensemble(session_passwords)),
    (Rule::NoDetails, Check::Ensemble(no_details)),
];

/// A server that has reported its status.
pub(super) struct Server<'a> {
    pub(super) name: &'a str,
    status: &'a ServerStatus,
    report: &'a ServerReport,
    view: &'a View<'a>,
}

impl Server<'_> {
    fn peers(&self) -> impl Iterator<Item = &Peer> {
        self.status.ensemble.iter().flat_map(|it| &it.peers)
    }
}

impl View<'_> {
    fn responding(&self) -> impl Iterator<Item = Server<'_>> + Clone {
        self.servers.iter().filter_map(|report| {
            Some(Server {
                name: &report.name,
                status: &report.probed()?.status,
                report,
                view: self,
            })
        })
    }

    fn diagnoses(&self) -> impl Iterator<Item = &Diagnosis> {
        self.servers
            .iter()
            .filter_map(|it| Some(&it.details()?.diagnosis))
    }

    fn statuses(&self) -> impl Iterator<Item = &ServerStatus> + Clone {
        self.responding().map(|server| server.status)
    }
}

/// Applies the rules. The worst findings come first.
pub(super) fn apply(rules: &[(Rule, Check)], view: &View<'_>) -> Vec<Finding> {
    let mut findings = Vec::new();
    for (rule, check) in rules {
        let mut add = |server: Option<&str>, finding: Finding| {
            findings.push(Finding {
                rule: Some(*rule),
                server: server.map(str::to_owned).or(finding.server),
                ..finding
            });
        };
        if let Check::Ensemble(check) = check {
            check(view).into_iter().for_each(|it| add(None, it));
        }
        for server in view.responding() {
            let add_for_server = |finding| add(Some(server.name), finding);
            match check {
                Check::Ensemble(_) => {}
                Check::Server(check) => check(&server).into_iter().for_each(add_for_server),
                Check::Peer(check) => server
                    .peers()
                    .filter_map(|it| check(&server, it))
                    .for_each(add_for_server),
            }
        }
    }
    findings.sort_by_key(|finding| finding.severity);
    findings
}

fn log_disk(server: &Server<'_>) -> Option<Finding> {
    disk_space(server, "log", server.status.log_disk?)
}

fn snapshot_disk(server: &Server<'_>) -> Option<Finding> {
    let is_separate = |disk: &Disk| Some(*disk) != server.status.log_disk;
    let disk = server.status.snapshot_disk.filter(is_separate)?;
    disk_space(server, "snapshot", disk)
}

fn disk_space(server: &Server<'_>, files: &str, disk: Disk) -> Option<Finding> {
    let percent = disk.free_bytes.saturating_mul(100) / disk.total_bytes.max(1);
    let is_error = disk.free_bytes < DISK_ERROR_BYTES && percent < DISK_ERROR_PERCENT;
    if availability::disk_full(server).is_some() {
        return None;
    }
    let (name, free) = (server.name, size(disk.free_bytes));
    let (problem, consequence) = match disk.shortage_bytes {
        0 if percent >= DISK_WARNING_PERCENT => return None,
        0 => (
            format!(
                "server {name}: the {files} disk should have {} free ({DISK_WARNING_PERCENT} %), but has only {free}",
                size(disk.total_bytes.saturating_mul(DISK_WARNING_PERCENT) / 100)
            ),
            "a server can't accept writes once its disk is full",
        ),
        bytes => (
            format!(
                "server {name}: the {files} disk needs {} of free space, but has only {free}",
                size(disk.free_bytes.saturating_add(bytes))
            ),
            "the server will keep fewer snapshots and logs, or stop if it is not allowed to remove any",
        ),
    };
    Some(finding(
        Severity::error_if(is_error),
        problem,
        consequence,
        "free up space or enlarge the disk; autopurge.snapRetainCount limits old snapshots",
    ))
}

fn memory(Server { name, status, .. }: &Server<'_>) -> Option<Finding> {
    let TreeMemory {
        used_bytes,
        limit_bytes,
        advised_limit_bytes,
    } = status.tree_memory.filter(TreeMemory::is_almost_full)?;
    let mib = advised_limit_bytes.div_ceil(1 << 20);
    let (used, limit) = (size(used_bytes), size(limit_bytes));
    Some(finding(
        Severity::error_if(used_bytes > limit_bytes / 100 * MEMORY_ERROR_PERCENT),
        format!(
            "server {name}: znodes use {used} of the {limit} allowed; for more room, set memoryLimitBytes={mib}M"
        ),
        "at the limit, writes that add nodes or data are refused",
        "delete nodes (roo du shows the largest subtrees), or raise memoryLimitBytes",
    ))
}

/// Only a warning, because the servers are healthy, and the node may have no sequential children.
fn sequence_numbers(view: &View<'_>) -> Vec<Finding> {
    let used = view.statuses().filter_map(|it| it.longest_sequence).max();
    Vec::from_iter(used.map(|used| warning(
        format!("a node has used {} % of its sequence numbers", (u64::from(used) * 100) >> 31),
        "beyond 100 %, a lock below that node can have two holders, and a queue loses its order",
        "find the node with `roo events`; stop the applications that use it, delete it, and start them again",
    )))
}

fn slow_syncs(
    Server {
        name,
        status,
        report,
        ..
    }: &Server<'_>,
) -> Option<Finding> {
    let ms = status
        .syncs?
        .p99_ms
        .filter(|ms| *ms > SLOW_SYNC_MS && !report.is_stalled())?;
    let problem = match status.slow_sync_ms {
        Some(ms) => format!("server {name}: disk syncs take {ms} ms"),
        None => format!("server {name}: the slowest 1 % of disk syncs take {ms} ms or more"),
    };
    Some(finding(
        Severity::error_if(status.slow_sync_ms.is_some()),
        problem,
        "every write waits for a sync on a majority of the servers",
        "put dataLogDir on a fast disk that nothing else uses",
    ))
}

fn replication_lag(Server { name, status, .. }: &Server<'_>) -> Option<Finding> {
    let ensemble = status.ensemble.as_ref()?;
    let ms = ensemble.lag_ms;
    (ms >= LAG_WARNING_MS).then(|| finding(
Severity::error_if(ensemble.not_ready_reason.is_some()),
format!("server {name} is {} behind the leader", duration(ms)),
"its reads are that stale, and its clients' writes and new connections wait that long",
"wait until the burst of writes has passed; if the lag keeps growing, write less, or give this server a faster link or disk",
))
}

fn server_expirations(view: &View<'_>) -> Vec<Finding> {
    let mut findings = Vec::new();
    for Server { name, status, .. } in view.responding() {
        let due = status.expirations.iter().filter(|it| it.is_due());
        findings.extend(due.map(|it| Finding {
            server: Some(name.into()),
            ..finding(
                Severity::error_if(it.is_urgent()),
                format!("server {name}: {it}"),
                AFTER_EXPIRATION,
                &it.remedy,
            )
        }));
    }
    findings
}

/// Reports client certificates and CAs that expire soon. These are only warnings, because a
/// client's certificate doesn't degrade the ensemble.
fn ensemble_expirations(view: &View<'_>) -> Vec<Finding> {
    let mut all = Vec::from_iter(view.diagnoses().flat_map(|it| &it.expirations));
    all.sort_by_key(|it| it.left_ms);
    let mut seen = BTreeSet::new();
    all.into_iter()
        .filter(|it| seen.insert(&it.what))
        .map(|it| warning(it.to_string(), AFTER_EXPIRATION, &it.remedy))
        .collect()
}

fn trust_advice(view: &View<'_>) -> Vec<Finding> {
    let consequence =
        "leaked credentials can let an attacker in, and lost or expired ones can lock you out";
    let mut seen = BTreeSet::new();
    view.diagnoses()
        .flat_map(|it| &it.trust_advice)
        .filter(|it| seen.insert(&it.problem))
        .map(|it| match it.is_warning {
            true => warning(&it.problem, consequence, &it.remedy),
            false => note(&it.problem, consequence, &it.remedy),
        })
        .collect()
}

fn backup(server: &Server<'_>) -> Option<Finding> {
    let backup = server.status.backup?;
    // Check the age too, because a hanging backup store never reports a failure.
    let is_old = backup.age_ms > BACKUP_ERROR_MS;
    let broken_ms = backup.failing_ms.or(is_old.then_some(backup.age_ms))?;
    let why = match server.report.details() {
        Some(details) => details.diagnosis.backup_failure.as_deref(),
        None => Some("see its log or run roo doctor"),
    };
    Some(finding(
        Severity::error_if(broken_ms >= BACKUP_ERROR_MS),
        format!(
            "server {}: the continuous backup has been failing for {}: {}",
            server.name,
            duration(broken_ms),
            why.unwrap_or("see its log")
        ),
        "if the ensemble's data is lost or deleted now, the latest changes can't be restored",
        "fix the backup storage, or correct backup.url or the credentials",
    ))
}

fn open_files(Server { name, report, .. }: &Server<'_>) -> Option<Finding> {
    let diagnosis = &report.details()?.diagnosis;
    let (open, max) = (diagnosis.open_files, diagnosis.max_open_files);
    (open.saturating_mul(10) > max.saturating_mul(8)).then(|| {
        error(
            format!("server {name} has {open} open files; the limit is {max}"),
            "each connection needs a file descriptor; at the limit, new clients are refused",
            "raise the limit (LimitNOFILE in the systemd unit, or ulimit -n)",
        )
    })
}

fn logged_errors(server: &Server<'_>) -> Option<Finding> {
    let diagnosis = &server.report.details()?.diagnosis;
    let since_ms = diagnosis.clock_ms.saturating_sub_unsigned(HOUR_MS);
    let errors: Vec<&str> = (diagnosis.problems.iter())
        .filter(|line| line.level == "ERROR" && line.at_ms > since_ms)
        .map(|line| line.text.as_str())
        .filter(|line| !damage::is_quoted(server.status, line))
        .collect();
    let mut distinct = errors.clone();
    distinct.dedup();
    let latest = distinct.rchunks(QUOTED_LINES).next()?.join("; ");
    let (name, errors) = (server.name, count(errors.len(), "error"));
    Some(warning(
        format!("server {name} has logged {errors} in the last hour; the latest: {latest}"),
        "an operation has failed on the server",
        "follow the advice in each message; see the log for earlier errors",
    ))
}

fn exposure(server: &Server<'_>) -> Option<Finding> {
    let diagnosis = &server.report.details()?.diagnosis;
    let (name, open) = (server.name, diagnosis.exposures.join("; "));
    let remedy = diagnosis.exposure_remedy.as_deref();
    (!open.is_empty()).then(|| {
        warning(
            format!("server {name}: open to unauthorized access: {open}"),
            "only ACLs and firewalls protect the data",
            remedy.unwrap_or("change these settings, and restart the server"),
        )
    })
}

/// Suggests secret session passwords. It's only a note, because a rollback to Apache ZooKeeper
/// needs passwords that are derived from the session id.
fn session_passwords(view: &View<'_>) -> Vec<Finding> {
    let affected = view.responding().filter(|server| {
        let details = server.report.details();
        details.is_some_and(|it| it.diagnosis.has_open_session_passwords)
    });
    let remedy = match affected.clone().next().map(|server| server.status.role) {
        None => return Vec::new(),
        Some(Role::Standalone) => "set secretSessionPasswords=true and restart the server",
        Some(_) => {
            "run RooKeeper on all members, and remove secretSessionPasswords=false if it's set"
        }
    };
    let names = server_names(affected.map(|server| server.name));
    vec![note(
        format!("session passwords on {names} can be derived from the session ids"),
        "a client that can read an ephemeral node can take over the session of its owner",
        format!(
            "unless you need to be able to roll back to Apache ZooKeeper, {remedy}. Existing \
                 sessions are kept"
        ),
    )]
}

/// Says what couldn't be checked, once for each reason.
fn no_details(view: &View<'_>) -> Vec<Finding> {
    let details = view.servers.iter().filter_map(|it| it.details.as_ref());
    let reasons: BTreeSet<_> = details.filter_map(|it| it.as_ref().err()).collect();
    let explain = |reason: &NoDetails| {
        let (reason, advice) = match reason {
            NoDetails::NoLeader => (
                "a server without a leader doesn't accept sessions",
                "solve the other problems first, and run this again once the ensemble has a leader",
            ),
            NoDetails::StalledDisk => ("a disk is stalled", "run this again once it responds"),
            NoDetails::Refused(why) => (&**why, "follow the advice above, and run this again"),
        };
        note(
            format!("clocks, settings, open files and errors weren't checked: {reason}"),
            "there may be problems that this report doesn't show",
            advice,
        )
    };
    reasons.into_iter().map(explain).collect()
}

#[cfg(test)]
mod tests;
