//! Checks for `roo migrate verify` that no server lags, and that all report the same numbers of
//! sessions and ephemeral nodes. Clients keep writing meanwhile, so the servers are sampled
//! repeatedly.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use roo_status::health::{Finding, ServerReport, error, note};
use roo_status::probe::{ProbedStatus, parse_srvr};
use roo_units::message;
use tokio::time::sleep;

use super::server_stats::ServerStats;
use crate::servers::FourLetterClient;

/// How long a server may take to apply what another one had applied before.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(10);
/// How long to wait for the servers' counts of sessions and ephemeral nodes to agree.
const COUNT_TIMEOUT: Duration = Duration::from_secs(5);
/// The fewest samples that may show a disagreement, however long each takes.
const MIN_SAMPLES: usize = 10;
/// The time between two queries of a server.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Reports the servers that don't reach the ensemble's newest zxid within `CATCH_UP_TIMEOUT`.
pub(super) async fn find_lagging(
    four_letter: &FourLetterClient,
    servers: &[ServerReport],
) -> Vec<Finding> {
    let probed = servers.iter().filter_map(ServerReport::probed);
    let target = newest(probed.filter_map(ProbedStatus::zxid));
    let lagging = servers.iter().filter_map(|report| {
        let is_lagging = report.probed()?.zxid().is_none_or(|zxid| zxid < target);
        is_lagging.then_some((report, report.address.as_deref()?))
    });
    let waits = lagging.map(|(report, address)| async move {
        let began = Instant::now();
        loop {
            let answer = four_letter.ask(address, "srvr").await;
            let reached = answer.and_then(|answer| parse_srvr(&answer));
            let reached = reached.ok().and_then(|status| status.zxid);
            let reached = reached.map_or(0, |zxid| zxid.0.cast_unsigned());
            if reached >= target {
                return None;
            }
            if began.elapsed() >= CATCH_UP_TIMEOUT {
                return Some(error(
                    message!(
                        "migrate.behind",
                        "server {server} is still at {reached}, {seconds} s after another one had \
                         reached {target}",
                        server = report.name,
                        reached = format!("{reached:#x}"),
                        seconds = CATCH_UP_TIMEOUT.as_secs(),
                        target = format!("{target:#x}")
                    ),
                    "its clients see old data, and it can't replace another server",
                    "wait until it has caught up; if it doesn't, its log says why",
                ));
            }
            sleep(POLL_INTERVAL).await;
        }
    });
    join_all(waits).await.into_iter().flatten().collect()
}

/// The highest zxid of a real transaction. Zxids whose counter (the low 32 bits) is 0 are ignored:
/// a new leader starts its epoch with one, and its learners may never report it.
fn newest(zxids: impl Iterator<Item = u64>) -> u64 {
    let real = zxids.filter(|zxid| zxid & u64::from(u32::MAX) != 0);
    real.max().unwrap_or(0)
}

/// Polls all servers until their counts of sessions and ephemeral nodes agree, or `COUNT_TIMEOUT`
/// passes. Returns the latest statistics, and findings for the remaining differences.
pub(super) async fn compare_counts(
    four_letter: &FourLetterClient,
    servers: &[ServerReport],
) -> (Vec<ServerStats>, Vec<Finding>) {
    let began = Instant::now();
    let (mut samples, mut count) = (CountSamples::default(), 0);
    loop {
        count += 1;
        let stats = ServerStats::fetch_all(four_letter, servers).await;
        samples.add(&stats);
        let mut findings = samples.findings();
        if findings.is_empty() || (count >= MIN_SAMPLES && began.elapsed() >= COUNT_TIMEOUT) {
            findings.extend(missing_counts_note(&stats));
            return (stats, findings);
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Returns a note that names the servers which don't report their number of sessions.
fn missing_counts_note(stats: &[ServerStats]) -> Option<Finding> {
    let without_count = stats.iter().filter(|server| server.sessions.is_none());
    let names: Vec<&str> = without_count.map(|server| server.name.as_str()).collect();
    let servers = (!names.is_empty()).then(|| roo_units::server_list(&names))?;
    Some(note(
        message!(
            "migrate.sessions_not_counted",
            "the sessions on {servers} weren't counted",
            servers
        ),
        "a missing session would go unnoticed",
        "allow the word mntr in 4lw.commands.whitelist",
    ))
}

/// The minimum and maximum sampled value of a counter, by server name.
type Ranges = BTreeMap<String, (u64, u64)>;

/// The range of values that each server has reported over several polls.
#[derive(Debug, Default)]
struct CountSamples {
    sessions: Ranges,
    ephemerals: Ranges,
    digest_mismatches: Ranges,
}

impl CountSamples {
    fn add(&mut self, stats: &[ServerStats]) {
        for server in stats {
            let counts = [
                (&mut self.sessions, server.sessions),
                (&mut self.ephemerals, server.ephemerals),
                (&mut self.digest_mismatches, server.digest_mismatches),
            ];
            for (ranges, count) in counts {
                let Some(count) = count else { continue };
                let range = ranges.entry(server.name.clone()).or_insert((count, count));
                *range = (range.0.min(count), range.1.max(count));
            }
        }
    }

    fn findings(&self) -> Vec<Finding> {
        let counts = [
            ("sessions", &self.sessions),
            ("ephemeral nodes", &self.ephemerals),
        ];
        let mut findings = Vec::new();
        for (what, ranges) in counts {
            // Counts fluctuate as clients come and go, so servers agree if their ranges overlap.
            let lowest_max = ranges.values().map(|(_, high)| high).min();
            let highest_min = ranges.values().map(|(low, _)| low).max();
            if lowest_max >= highest_min {
                continue;
            }
            let counted = ranges.iter();
            let counted: Vec<String> = counted
                .map(|(name, (_, count))| format!("{count} on server {name}"))
                .collect();
            findings.push(error(
                message!(
                    "migrate.different_counts",
                    "the servers count different {what}: {counts}",
                    what,
                    counts = counted.join(", ")
                ),
                "locks and registrations of clients may be lost when the leader changes",
                "don't replace another server; roll back the last step, and report this with \
                 `roo doctor --bundle`",
            ));
        }
        let mismatching = self
            .digest_mismatches
            .iter()
            .filter(|(_, (_, count))| *count > 0);
        findings.extend(mismatching.map(|(name, (_, count))| {
            error(
                message!(
                    "migrate.digest_mismatch",
                    "the tree of server {server} had a different digest from the log, {count} \
                     times",
                    server = name,
                    count
                ),
                "its data differs from the other servers'",
                "restart it with an empty data directory that contains only myid, while all other \
                 servers are running",
            )
        }));
        findings
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::problems;
    use super::*;

    fn counted(name: &str, sessions: u64, ephemerals: u64) -> ServerStats {
        ServerStats {
            name: name.into(),
            sessions: Some(sessions),
            ephemerals: Some(ephemerals),
            digest_mismatches: Some(0),
            ..ServerStats::default()
        }
    }

    #[test]
    fn counts_may_change_but_not_differ() {
        let mut seen = CountSamples::default();
        seen.add(&[
            counted("1", 7, 2),
            counted("2", 8, 2),
            ServerStats::default(),
        ]);
        let found = "the servers count different sessions: 7 on server 1, 8 on server 2";
        assert_eq!(problems(&seen.findings()), [found]);
        // Server 1 was only late.
        seen.add(&[counted("1", 9, 2), counted("2", 9, 2)]);
        assert_eq!(problems(&seen.findings()), [""; 0]);
    }

    #[test]
    fn servers_that_do_not_count_are_named() {
        let silent = ServerStats {
            name: "2".into(),
            ..ServerStats::default()
        };
        let found = missing_counts_note(&[counted("1", 1, 1), silent]).unwrap();
        assert_eq!(
            found.problem.text,
            "the sessions on server 2 weren't counted"
        );
        let silent = ["1", "2", "3"].map(|name| ServerStats {
            name: name.into(),
            ..ServerStats::default()
        });
        let found = missing_counts_note(&silent).unwrap();
        assert!(
            found.problem.text.contains("on servers 1, 2 and 3"),
            "{found:?}"
        );
        assert_eq!(missing_counts_note(&[counted("1", 1, 1)]), None);
    }

    #[test]
    fn mismatches_are_reported() {
        let mut seen = CountSamples::default();
        seen.add(&[ServerStats {
            digest_mismatches: Some(3),
            ..counted("2", 1, 1)
        }]);
        let found = seen.findings();
        assert!(problems(&found)[0].contains("server 2 had a different digest"));
    }

    #[test]
    fn the_first_number_of_an_epoch_is_no_transaction() {
        let zxids = [0x1_0000_0005, 0x2_0000_0000];
        assert_eq!(newest(zxids.into_iter()), 0x1_0000_0005);
        assert_eq!(newest([0x2_0000_0000].into_iter()), 0);
    }
}
