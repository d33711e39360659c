//! Converts leader election messages (notifications) between Apache ZooKeeper's format and
//! `roo_zab`'s. It's used when both kinds of servers are in one ensemble. A *round* is the number
//! of an election (Java: `electionEpoch`).

use alloc::format;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;

use roo_proto::ensemble::Ensemble;
use roo_proto::ids::Zxid;
use roo_proto::quorum::election::{self, MAX_NOTIFICATION, ServerState};
use roo_zab::Notification;
use roo_zab::message::{NO_VOTE, PeerState, Vote};

/// The placeholder that observers send as their zxid and epoch.
const OBSERVER_PLACEHOLDER: i64 = i64::MIN;

/// The placeholder that an Apache server sends as its round and epoch if a reconfiguration named
/// its leader, without an election. The real epoch soon replaces it; the round keeps it until the
/// next election.
const NOT_ELECTED: i64 = -1;

/// Encodes a notification as a length-prefixed frame.
#[must_use]
pub fn encode(notification: &Notification) -> Vec<u8> {
    let Vote {
        peer_epoch,
        zxid,
        leader,
    } = notification.vote;
    let is_observer = leader == NO_VOTE && zxid.0 == OBSERVER_PLACEHOLDER;
    let mut message = election::Notification {
        state: match notification.state {
            PeerState::Looking => ServerState::Looking,
            PeerState::Following => ServerState::Following,
            PeerState::Leading => ServerState::Leading,
            PeerState::Observing => ServerState::Observing,
        },
        leader,
        zxid,
        round: i64::try_from(notification.round).unwrap_or(i64::MAX),
        peer_epoch: if is_observer {
            OBSERVER_PLACEHOLDER
        } else {
            i64::from(peer_epoch)
        },
        config: Some(notification.ensemble.to_text()),
    };
    let mut frame = Vec::new();
    message.encode_frame(&mut frame);
    if frame.len() > MAX_NOTIFICATION {
        // Apache's servers close the connection if a frame is too long. The ensemble is optional.
        message.config = None;
        frame.clear();
        message.encode_frame(&mut frame);
    }
    frame
}

/// Converts a received notification. If it contains no valid ensemble, `own_ensemble` supplies one.
///
/// # Errors
///
/// If the notification's round or epoch is out of range.
pub fn to_zab(
    message: election::Notification,
    own_ensemble: impl FnOnce() -> Arc<Ensemble>,
) -> Result<Notification, String> {
    let election::Notification {
        state,
        leader,
        zxid,
        round,
        peer_epoch,
        config,
    } = message;
    let valid_epoch = match (peer_epoch, leader) {
        (OBSERVER_PLACEHOLDER, NO_VOTE) | (NOT_ELECTED, _) => Some(0),
        _ => i32::try_from(peer_epoch)
            .ok()
            .and_then(|epoch| u32::try_from(epoch).ok()),
    };
    // Elections start at round 1, so round 0 can't be mistaken for a real one.
    let round = if round == NOT_ELECTED { 0 } else { round };
    let (Some(peer_epoch), Ok(round)) = (valid_epoch, u64::try_from(round)) else {
        return Err(format!("it has epoch {peer_epoch} and round {round}"));
    };
    let ensemble = config.and_then(|text| Ensemble::parse(&text).ok());
    Ok(Notification {
        highest_known_position: None,
        witnessed: Zxid::ZERO,
        report: None,
        vote: Vote {
            peer_epoch,
            zxid,
            leader,
        },
        round,
        state: match state {
            ServerState::Looking => PeerState::Looking,
            ServerState::Following => PeerState::Following,
            ServerState::Leading => PeerState::Leading,
            ServerState::Observing => PeerState::Observing,
        },
        ensemble: ensemble.map_or_else(own_ensemble, Arc::new),
    })
}

#[cfg(test)]
mod tests {
    use roo_proto::ids::{ServerId, Zxid};

    use super::*;

    fn received(round: i64, peer_epoch: i64) -> Result<(u64, u32), String> {
        let message = election::Notification {
            state: ServerState::Following,
            leader: ServerId(3),
            zxid: Zxid::new(3, 7),
            round,
            peer_epoch,
            config: None,
        };
        let own_ensemble = || Arc::new(Ensemble::default());
        let vote = to_zab(message, own_ensemble)?;
        Ok((vote.round, vote.vote.peer_epoch))
    }

    #[test]
    fn a_leader_can_be_known_without_an_election() {
        assert_eq!(received(5, 4), Ok((5, 4)));
        assert_eq!(received(-1, 4), Ok((0, 4)));
        assert_eq!(received(-1, -1), Ok((0, 0)));
        received(-2, 4).unwrap_err();
        received(5, -2).unwrap_err();
    }
}
