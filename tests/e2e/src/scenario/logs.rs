//! Looks for complaints in the servers' logs.

use roo_testkit::cluster::Member;

/// The errors that the servers of a scenario may log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum AllowedErrors {
    None,
    /// Those that Apache's servers log after other servers or connections have ended.
    AfterFaults,
    /// The scenario gives the servers reasons to complain.
    AllButPanics,
}

/// What Apache's servers say below an error about a connection whose other end has gone.
const LOSSES: &[&str] = &[
    "java.io.EOFException",
    "java.net.SocketException",
    "java.net.SocketTimeoutException",
    "java.net.ConnectException",
    // A server that loses its leader closes its connections, even while it answers a four-letter word.
    "java.nio.channels.AsynchronousCloseException",
    "java.nio.channels.ClosedChannelException",
    // The election port closes for a moment when the ensemble changes.
    "java.util.concurrent.RejectedExecutionException",
    // ZOOKEEPER-4409, in releases before 3.9.3.
    "java.lang.NullPointerException: Cannot invoke \"java.net.Socket.isClosed()\"",
];

/// What Apache's servers say when they load transactions that they have logged twice, because they
/// lost their leader while they caught up. Their digests of these transactions are wrong.
const APPLIED_TWICE: &str = "(next log) for type";

/// Apache's snapshots already contain some of the transactions that arrive during their transfer.
const FUZZY_SNAPSHOT: &str = "First digest mismatch on txn";

/// Errors that Apache's servers also log without others among them, after faults.
const USUAL: &[&str] = &[
    // The learner has led, and has transactions that the next leader lacks.
    "Unhandled scenario for peer sid",
    // The old leader has proposed more than the server that a reconfiguration makes the leader.
    "Follower is ahead of the leader",
    FUZZY_SNAPSHOT,
    APPLIED_TWICE,
    // The server was killed while it wrote to its log.
    "Last transaction was partial",
];

/// Lines of a complaint that are shown.
const SHOWN: usize = 4;

/// Whether a server may have applied transactions that its tree already contained. Both kinds of
/// server then record digests that match no other server's.
pub(super) fn may_have_applied_twice(member: &Member) -> bool {
    let log = member.output();
    let signs = [APPLIED_TWICE, FUZZY_SNAPSHOT, "snapshot is installed"];
    signs.iter().any(|sign| log.contains(sign))
}

/// The errors in a log that aren't `allowed`.
pub(super) fn unexpected(log: &str, allowed: AllowedErrors) -> Vec<String> {
    let [losses, mut others] = errors(log);
    match allowed {
        AllowedErrors::None => others.extend(losses),
        AllowedErrors::AfterFaults => {
            others.retain(|it| !USUAL.iter().any(|usual| it.contains(usual)))
        }
        AllowedErrors::AllButPanics => others.retain(|it| it.contains("panicked")),
    }
    others
}

/// The errors about lost connections, and all others.
fn errors(log: &str) -> [Vec<String>; 2] {
    let lines: Vec<&str> = log.lines().collect();
    let is_error = |line: &str| line.contains("ERROR") || line.contains("panicked");
    // Apache's servers report a failed login twice, and only the first line has the cause.
    let is_repetition = |at: usize| {
        let is_failed_login = |line: &&str| line.contains("Failed to authenticate using SASL");
        lines[at].contains("Exception handling connection")
            && lines[..at].iter().any(is_failed_login)
    };
    let found = (0..lines.len()).filter(|at| is_error(lines[*at]) && !is_repetition(*at));
    let (losses, others): (Vec<&[&str]>, Vec<&[&str]>) = found
        .map(|at| &lines[at..lines.len().min(at + SHOWN)])
        .partition(|text| {
            let cause = text.get(1).copied().unwrap_or_default();
            LOSSES.iter().any(|loss| cause.starts_with(loss))
        });
    let joined = |found: Vec<&[&str]>| found.iter().map(|text| text.join("\n  ")).collect();
    [joined(losses), joined(others)]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lost_connections_are_told_from_other_errors() {
        let log = "WARN  X - y\n\
                   ERROR LearnerHandler - Unexpected exception in LearnerHandler: \n\
                   java.io.EOFException: null\n\tat a\n\tat b\n\
                   ERROR Learner - First packet should have been NEWLEADER\n";
        let [losses, others] = errors(log);
        assert_eq!(losses.len(), 1);
        assert!(losses[0].ends_with("java.io.EOFException: null\n  \tat a\n  \tat b"));
        assert_eq!(
            others,
            ["ERROR Learner - First packet should have been NEWLEADER"]
        );
    }
}
