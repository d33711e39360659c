//! Formats the one-line summary of an ensemble's health for `roo status` and the web console.

use std::collections::BTreeSet;

use roo_units::{count, server_list};

use super::{EnsembleHealth, Rule, ServerReport, Severity, Verdict, server_names};
use crate::probe::{election_blocker, has_no_data, is_first_start, is_recovering_voter};
use crate::status::Role;

/// The verdict and the fault tolerance in one sentence, such as `Healthy: can tolerate 1 failure.`,
/// followed by the details.
#[must_use]
pub fn verdict(status: &EnsembleHealth) -> String {
    let state = match status.verdict {
        Verdict::Unknown => return format!("Unknown: {}", explain_unknown(status)),
        Verdict::NotServing => return format!("Not serving: {}", explain_not_serving(status)),
        Verdict::Healthy => "Healthy",
        Verdict::Degraded => "Degraded",
    };
    let problem = main_problem(status);
    if status.is_standalone() {
        return match problem {
            Some(problem) => format!("{state}: {problem}."),
            None => format!("{state}: standalone server, no fault tolerance."),
        };
    }
    let tolerance = match status.tolerated_failures {
        Some(0) if status.in_sync == Some(status.voters) => "can't tolerate any failure".to_owned(),
        Some(0) => "can't tolerate another failure".to_owned(),
        Some(failures) => format!("can tolerate {}", count(failures, "failure")),
        None => "fault tolerance is unknown".to_owned(),
    };
    let details = match (&status.leader, status.in_sync) {
        (Some(leader), Some(in_sync)) => {
            let in_sync = voter_count_phrase(in_sync, status);
            format!("Server {leader} is the leader; {in_sync} in sync.")
        }
        (Some(leader), None) => {
            format!("Server {leader} is the leader, but isn't reachable from here.")
        }
        (None, _) => "The leader isn't reachable from here.".to_owned(),
    };
    match problem {
        Some(problem) => format!("{state}: {problem}; {tolerance}. {details}"),
        None => format!("{state}: {tolerance}. {details}"),
    }
}

/// The first error in a few words, or else the voters that aren't in sync.
fn main_problem(status: &EnsembleHealth) -> Option<String> {
    let errors = || {
        status
            .findings
            .iter()
            .filter(|it| it.severity == Severity::Error)
    };
    let Some(rule) = errors().find_map(|it| it.rule) else {
        let synced = status.synced()?;
        let behind = status
            .ensemble
            .as_ref()?
            .voters()
            .find(|id| !synced.contains(id))?;
        return Some(format!("server {} isn't in sync", behind.0));
    };
    let names = BTreeSet::from_iter(
        errors()
            .filter(|it| it.rule == Some(rule))
            .filter_map(|it| it.server.as_deref()),
    );
    let servers = match names.len() {
        0 => "some servers".to_owned(),
        _ => server_names(names),
    };
    Some(format!("{} {servers}", title(rule)))
}

/// The words in front of the affected servers.
const fn title(rule: Rule) -> &'static str {
    match rule {
        Rule::Unreachable | Rule::UnknownAddress | Rule::NoDetails => "no response from",
        Rule::WaitingForVoters | Rule::NotServing => "no leader for",
        Rule::DiskFull => "full disk on",
        Rule::DiskSpace => "low disk space on",
        Rule::StalledDisk => "stalled disk on",
        Rule::SlowSyncs => "slow disk on",
        Rule::ReplicationLag => "stale data on",
        Rule::FailingDisk => "failing disk on",
        Rule::Memory => "low memory on",
        Rule::SequenceNumbers => "few sequence numbers left on",
        Rule::OpenFiles => "too many open files on",
        Rule::PeerRefused | Rule::PeerUnreachable => "failed peer connections on",
        Rule::Recovering | Rule::RecentDamage | Rule::ForcedRecovery => "damaged data on",
        Rule::LostCommits => "lost writes on",
        Rule::RivalLeader | Rule::SplitEnsemble => "conflicting leaders or server lists on",
        Rule::OtherHistory | Rule::NewTimeline | Rule::DigestMismatch => "different data on",
        Rule::Certificate => "expiring certificate on",
        Rule::Backup => "failing backup on",
        Rule::Clocks => "wrong clock on",
        Rule::LoggedErrors => "errors on",
        Rule::NotMember
        | Rule::ApacheMembers
        | Rule::WrongId
        | Rule::ConfiguredServers
        | Rule::Versions
        | Rule::Settings
        | Rule::Exposure
        | Rule::Trust
        | Rule::SessionPasswords => "wrong configuration on",
    }
}

/// Formats a phrase such as `1 of 3 voters is` or `2 of 3 voters are`.
fn voter_count_phrase(number: usize, status: &EnsembleHealth) -> String {
    let verb = if number == 1 { "is" } else { "are" };
    format!("{number} of {} {verb}", count(status.voters, "voter"))
}

fn explain_unknown(status: &EnsembleHealth) -> String {
    let probed = status.servers.iter().filter(|report| report.result.is_ok());
    match (probed.count(), status.unreachable.as_slice()) {
        (0, _) => "no server is reachable.".to_owned(),
        (_, []) => "this server has no leader. It doesn't list the other servers; name them with \
                    --server."
            .to_owned(),
        (_, unreachable) => format!(
            "no reachable server has a leader. There may still be a quorum on {}.",
            server_list(unreachable)
        ),
    }
}

fn explain_not_serving(status: &EnsembleHealth) -> String {
    let EnsembleHealth {
        voters,
        majority: needed,
        ..
    } = status;
    let responding = status.servers.iter().filter(|it| it.result.is_ok());
    if status.is_standalone() {
        let is_stalled = status.servers.iter().any(ServerReport::is_stalled);
        let state = if is_stalled { "stalled" } else { "full" };
        return format!("can't accept writes. This server is standalone, and its disk is {state}.");
    }
    if responding.clone().next().is_none() {
        return "no server is running.".to_owned();
    }
    if let (Some(leader), Some(in_sync)) = (&status.leader, status.in_sync) {
        return format!(
            "no quorum. Server {leader} is the leader, but only {} in sync; a quorum needs \
             {needed}.",
            voter_count_phrase(in_sync, status)
        );
    }
    let (full, ready): (Vec<_>, Vec<_>) = responding
        .filter(|report| status.is_voter(report))
        .partition(|report| report.is_disk_full());
    let ready_voters = voter_count_phrase(ready.len(), status);
    if ready.len() < *needed && !full.is_empty() {
        let full: Vec<String> = full.iter().map(|report| report.name.clone()).collect();
        return format!(
            "no leader. {ready_voters} able to vote; a quorum needs {needed}. The disk is full on \
             {}.",
            server_list(&full)
        );
    }
    let has_read_only = status
        .servers
        .iter()
        .any(|report| report.role() == Some(Role::ReadOnly));
    let read_only_note = if has_read_only {
        " Clients that accept read-only servers can still read."
    } else {
        ""
    };
    let statuses = status.servers.iter().filter_map(ServerReport::probed);
    let statuses = statuses.map(|probed| &probed.status);
    let mut recovering = statuses
        .clone()
        .filter(|status| is_recovering_voter(status));
    let count = recovering.clone().count();
    let has_recovering = count > 0;
    let requirement = if has_recovering && is_first_start(statuses.clone()) {
        "; the first start needs all of them".to_owned()
    } else if election_blocker(statuses).is_some_and(|waiting| waiting.missing.is_empty()) {
        ", but changes are missing".to_owned()
    } else if has_recovering && needed < voters {
        let (state, data) = match (recovering.all(has_no_data), count) {
            (true, 1) => ("has no data", "data"),
            (true, _) => ("have no data", "data"),
            (false, 1) => ("is recovering", "intact data"),
            (false, _) => ("are recovering", "intact data"),
        };
        format!(
            ", and {count} of them {state}. An election needs {needed} voters with {data}, or all \
             {voters}"
        )
    } else {
        format!("; a quorum needs {needed}")
    };
    format!("no leader. {ready_voters} reachable{requirement}.{read_only_note}")
}
