//! Health rules for the data corruption and disk problems that a server reports about itself.

use roo_proto::recovery::Cause;
use roo_units::message::Message;
use roo_units::{DAY_MS, duration, message};

use super::Server;
use crate::health::finding::{Finding, error, warning};
use crate::probe::election_blocker;
use crate::recovery::{HealthStatus, explain};
use crate::status::ServerStatus;

/// How long after its discovery damage is still reported.
const REPORT_WINDOW_MS: u64 = DAY_MS;

pub(super) fn stalled_disk(Server { name, status, .. }: &Server<'_>) -> Option<Finding> {
    let time = duration(status.health.as_ref()?.stalled_ms?);
    Some(error(
        message!(
            "stalled_disk",
            "server {server} has a stalled disk: it hasn't been able to log writes for {time}",
            server = name,
            time
        ),
        message!(
            "stalled_disk.why",
            "the server can't acknowledge writes, so it counts as failed"
        ),
        message!(
            "stalled_disk.advice",
            "check the disk, for example with dmesg and iostat, and what else uses it; the server \
             resumes automatically when the disk responds"
        ),
    ))
}

pub(super) fn recovering(server: &Server<'_>) -> Option<Finding> {
    let health = server
        .status
        .health
        .as_ref()
        .filter(|it| it.is_repairing())?;
    let (name, cause) = (server.name, health.cause());
    let why = match health.findings.last() {
        Some(last) if cause.is_some_and(Cause::is_fault) => {
            let (ago, what) = (duration(last.ago_ms), with_old_files(&last.what, health));
            message!(
                "cause.found_damage",
                "it found damage {ago} ago: {what}",
                ago,
                what
            )
        }
        _ => cause.map_or_else(|| message!("see_log", "see its log"), explain),
    };
    let problem = message!(
        "recovering",
        "server {server} is recovering, and doesn't count towards a quorum: {cause}",
        server = name,
        cause = why
    );
    Some(match election_blocker(server.view.statuses()) {
        Some(_) => error(
            problem,
            message!(
                "recovering.blocked_why",
                "it can't repair itself while the ensemble has no leader"
            ),
            message!(
                "recovering.blocked_advice",
                "follow the advice for the servers that have no leader"
            ),
        ),
        None => error(
            problem,
            message!(
                "recovering.why",
                "until it has recovered, the ensemble tolerates fewer failures"
            ),
            message!(
                "recovering.advice",
                "keep the other servers running: it repairs itself as soon as it has a leader"
            ),
        ),
    })
}

pub(super) fn recent_damage(Server { name, status, .. }: &Server<'_>) -> Option<Finding> {
    let health = status.health.as_ref().filter(|it| !it.is_repairing())?;
    let last = health
        .findings
        .last()
        .filter(|it| it.ago_ms < REPORT_WINDOW_MS)?;
    let is_forced = health.forced_ago_ms.is_some_and(|ago| ago <= last.ago_ms);
    let (ago, what) = (duration(last.ago_ms), with_old_files(&last.what, health));
    Some(warning(
        match is_forced || health.recovering.is_some() {
            true => message!(
                "damage",
                "server {server} found damage {ago} ago: {what}",
                server = name,
                ago,
                what
            ),
            false => message!(
                "damage.repaired",
                "server {server} found damage {ago} ago, and has repaired it: {what}",
                server = name,
                ago,
                what
            ),
        },
        message!(
            "damage.why",
            "a disk that has damaged data once may do it again"
        ),
        message!(
            "damage.advice",
            "unless the files were changed by hand, check the disk, for example with dmesg and \
             smartctl"
        ),
    ))
}

fn with_old_files(what: &str, health: &HealthStatus) -> Message {
    match health.old_files.as_slice() {
        [] => what.into(),
        dirs => message!(
            "damage.old_files",
            "{what}; its old files are in {dirs}",
            what,
            dirs = dirs.join(" and ")
        ),
    }
}

pub(super) fn forced_recovery(Server { name, status, .. }: &Server<'_>) -> Option<Finding> {
    let ago_ms = status.health.as_ref()?.forced_ago_ms;
    let ago = duration(ago_ms.filter(|ago| *ago < REPORT_WINDOW_MS)?);
    Some(warning(
        message!(
            "forced_recovery",
            "server {server} was forced to continue with its remaining data {ago} ago, by `roo \
             recover`",
            server = name,
            ago
        ),
        message!(
            "lost_writes.possible_why",
            "acknowledged writes may have been lost"
        ),
        message!(
            "forced_recovery.advice",
            "check the data of your applications; `roo backup diff` compares it with a backup"
        ),
    ))
}

pub(super) fn failing_disk(Server { name, status, .. }: &Server<'_>) -> Option<Finding> {
    let health = status.health.as_ref().filter(|it| it.is_failing)?;
    let recent = health
        .findings
        .iter()
        .filter(|it| it.ago_ms < REPORT_WINDOW_MS);
    let count = recent.count();
    let problem = message!(
        "failing_disk",
        "server {server} has a failing disk: it has found damage {count} times within a day",
        server = name,
        count
    );
    Some(match status.ensemble {
        None => error(
            problem,
            message!(
                "failing_disk.standalone_why",
                "a standalone server has no other copy of its data"
            ),
            message!(
                "failing_disk.standalone_advice",
                "take a backup now; then move the data directory to another disk, or check the \
                 machine's memory"
            ),
        ),
        Some(_) => error(
            problem,
            message!(
                "failing_disk.why",
                "each repair reduces fault tolerance for a while, and after too many, the server \
                 stops"
            ),
            message!(
                "failing_disk.advice",
                "replace the disk, or check the machine's memory; on an empty directory, a member \
                 of an ensemble copies everything from the others"
            ),
        ),
    })
}

pub(super) fn lost_commits(Server { name, status, .. }: &Server<'_>) -> Option<Finding> {
    let health = status
        .health
        .as_ref()
        .filter(|it| !it.lost_files.is_empty())?;
    let dirs = health.lost_files.join(" and ");
    Some(error(
        message!(
            "lost_writes",
            "server {server} had acknowledged writes that the ensemble has lost; it keeps them in \
             {dirs}",
            server = name,
            dirs
        ),
        message!(
            "lost_writes.why",
            "clients were told that these writes had succeeded"
        ),
        message!(
            "lost_writes.advice",
            "list them with `roo log lost --data-dir DIR`, recover them with `roo restore`, and \
             then move that directory away"
        ),
    ))
}

pub(super) fn digest_mismatch(Server { name, status, .. }: &Server<'_>) -> Option<Finding> {
    status.health.as_ref().filter(|it| it.has_digest_mismatch)?;
    Some(error(
        message!(
            "digest_mismatch",
            "server {server} has a digest mismatch: its data differs from another server's, and no \
             majority has decided which is right",
            server = name
        ),
        message!(
            "digest_mismatch.why",
            "clients may read wrong data, and a follower that differs from its leader accepts no \
             new clients"
        ),
        message!(
            "digest_mismatch.advice",
            "start the servers that are down, so that a majority decides; otherwise find out which \
             data is wrong, and replace it"
        ),
    ))
}

/// Whether a log line is already quoted in the server's damage reports, and needn't be shown again.
pub(super) fn is_quoted(status: &ServerStatus, line: &str) -> bool {
    let damage = status.health.iter().flat_map(|health| &health.findings);
    // A damage report joins several log lines with "; " and shortens their paths, so look for each
    // part as a substring.
    let mut quotes = damage.flat_map(|damage| damage.what.split("; "));
    quotes.any(|quote| !quote.is_empty() && line.contains(quote))
}
