//! Servers that follow the protocol never have to reject what another one sends. An unexpected
//! packet or a gap between two proposals is a bug in one of the two, even if the ensemble recovers
//! from it. Violations are the "bad states", "bad proposals" and "bad commits" of the
//! specifications.

use roo_zab::effect::CloseReason;

/// Whether a link may be closed for this reason.
pub fn check(why: CloseReason) -> Result<(), String> {
    match why {
        CloseReason::UnexpectedPacket | CloseReason::Gap | CloseReason::LostCommits => {
            Err(format!("a link is closed because of {why:?}"))
        }
        // If a learner's links keep breaking, it repeats its requests on each new one while the
        // leader still owes it the replies for the old ones. That happens here because the leader
        // has very little room for requests.
        CloseReason::TooManyRequests
        | CloseReason::NotLeading
        | CloseReason::RoleChanged
        | CloseReason::Silent
        | CloseReason::SlowAck
        | CloseReason::LearnerAhead
        | CloseReason::ConfigAhead
        | CloseReason::StaleEpoch
        | CloseReason::EpochAhead
        | CloseReason::Replaced
        | CloseReason::StillConnected
        | CloseReason::Unproven(_)
        | CloseReason::LogUnavailable
        | CloseReason::NeedsSnapshot
        | CloseReason::SteppingDown(_)
        | CloseReason::Reconfigured => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fires_only_on_gaps_and_unexpected_packets() {
        assert!(check(CloseReason::Gap).is_err());
        assert!(check(CloseReason::UnexpectedPacket).is_err());
        assert!(check(CloseReason::TooManyRequests).is_ok());
        assert!(check(CloseReason::Silent).is_ok());
        assert!(check(CloseReason::NotLeading).is_ok());
    }
}
