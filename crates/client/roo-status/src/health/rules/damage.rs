//! Health rules for the data corruption and disk problems that a server reports about itself.

use roo_proto::recovery::Cause;
use roo_units::{DAY_MS, duration};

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
        format!("server {name} has a stalled disk: it hasn't been able to log writes for {time}"),
        "the server can't acknowledge writes, so it counts as failed",
        "check the disk, for example with dmesg and iostat, and what else uses it; the server \
         resumes automatically when the disk responds",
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
            let (ago, files) = (duration(last.ago_ms), old_files(health));
            format!("it found damage {ago} ago: {}{files}", last.what)
        }
        _ => cause.map_or("see its log", explain).to_owned(),
    };
    let problem = format!("server {name} is recovering, and doesn't count towards a quorum: {why}");
    Some(match election_blocker(server.view.statuses()) {
        Some(_) => error(
            problem,
            "it can't repair itself while the ensemble has no leader",
            "follow the advice for the servers that have no leader",
        ),
        None => error(
            problem,
            "until it has recovered, the ensemble tolerates fewer failures",
            "keep the other servers running: it repairs itself as soon as it has a leader",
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
    let outcome = match is_forced || health.recovering.is_some() {
        true => "",
        false => ", and has repaired it",
    };
    let (ago, what, files) = (duration(last.ago_ms), &last.what, old_files(health));
    Some(warning(
        format!("server {name} found damage {ago} ago{outcome}: {what}{files}"),
        "a disk that has damaged data once may do it again",
        "unless the files were changed by hand, check the disk, for example with dmesg and \
         smartctl",
    ))
}

fn old_files(health: &HealthStatus) -> String {
    match health.old_files.as_slice() {
        [] => String::new(),
        dirs => format!("; its old files are in {}", dirs.join(" and ")),
    }
}

pub(super) fn forced_recovery(Server { name, status, .. }: &Server<'_>) -> Option<Finding> {
    let ago_ms = status.health.as_ref()?.forced_ago_ms;
    let ago = duration(ago_ms.filter(|ago| *ago < REPORT_WINDOW_MS)?);
    Some(warning(
        format!(
            "server {name} was forced to continue with its remaining data {ago} ago, by `roo \
                 recover`"
        ),
        "acknowledged writes may have been lost",
        "check the data of your applications; `roo backup diff` compares it with a backup",
    ))
}

pub(super) fn failing_disk(Server { name, status, .. }: &Server<'_>) -> Option<Finding> {
    let health = status.health.as_ref().filter(|it| it.is_failing)?;
    let recent = health
        .findings
        .iter()
        .filter(|it| it.ago_ms < REPORT_WINDOW_MS);
    let count = recent.count();
    let problem =
        format!("server {name} has a failing disk: it has found damage {count} times within a day");
    Some(match status.ensemble {
        None => error(
            problem,
            "a standalone server has no other copy of its data",
            "take a backup now; then move the data directory to another disk, or check the \
             machine's memory",
        ),
        Some(_) => error(
            problem,
            "each repair reduces fault tolerance for a while, and after too many, the server stops",
            "replace the disk, or check the machine's memory; on an empty directory, a member of \
             an ensemble copies everything from the others",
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
        format!(
            "server {name} had acknowledged writes that the ensemble has lost; it keeps them in \
             {dirs}"
        ),
        "clients were told that these writes had succeeded",
        "list them with `roo log lost --data-dir DIR`, recover them with `roo restore`, and then move that directory away",
    ))
}

pub(super) fn digest_mismatch(Server { name, status, .. }: &Server<'_>) -> Option<Finding> {
    status.health.as_ref().filter(|it| it.has_digest_mismatch)?;
    Some(error(
        format!(
            "server {name} has a digest mismatch: its data differs from another server's, and no \
             majority has decided which is right"
        ),
        "clients may read wrong data, and a follower that differs from its leader accepts no new \
         clients",
        "start the servers that are down, so that a majority decides; otherwise find out which \
         data is wrong, and replace it",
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
