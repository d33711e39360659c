//! What a server has learned from the other servers' notifications (their votes) during a leader
//! election. Each vote belongs to a numbered *round* (Java: `electionEpoch`).
//!
//! A server is *looking* while it has no leader, and *recovering* while it may have lost data. A
//! *position* is a server's current epoch and last zxid.

use alloc::collections::BTreeMap;
use alloc::sync::Arc;

use roo_proto::ensemble::Ensemble;
use roo_proto::ids::ServerId;
use roo_proto::recovery::Position;

use crate::message::{PeerState, Vote};

/// The votes and ensembles received since this server last started a round itself, by sender.
///
/// If the server merely moves to another server's later round, only `round_votes` is cleared.
#[derive(Clone, Debug, Default)]
pub(super) struct Tally {
    /// The other voters' votes. All are from the current round: an earlier vote may have been
    /// withdrawn, and must not complete a quorum. Java: `recvset`.
    pub(super) round_votes: BTreeMap<ServerId, Ballot>,
    /// The votes of servers that follow or lead, from any round. They let this server join an
    /// established leader. Java: `outofelection`.
    pub(super) out_of_election: BTreeMap<ServerId, Ballot>,
    /// The active ensemble of each server that claims to lead. Unused with `reconfigEnabled`.
    pub(super) leader_ensembles: BTreeMap<ServerId, Arc<Ensemble>>,
    /// The ensemble that each known server has announced. This server may adopt one on which a
    /// quorum agrees. Unused with `reconfigEnabled`.
    pub(super) announced_ensembles: BTreeMap<ServerId, Arc<Ensemble>>,
    /// The latest vote of each looking voter, from any round. A recovering server only votes once
    /// every other voter has an entry here or in `former_voters`.
    pub(super) latest_votes: BTreeMap<ServerId, LatestVote>,
    /// The highest known position of each looking server that votes in this server's persisted
    /// ensemble, but not in the one adopted from a notification. Disjoint from `latest_votes`.
    pub(super) former_voters: BTreeMap<ServerId, Position>,
    /// The ensemble version of each looking voter of the pending list; see `pending_list.rs`.
    pub(super) listed_voters: BTreeMap<ServerId, i64>,
}

impl Tally {
    /// Checks the invariants, while server `me` is looking in `round`.
    pub(super) fn check(&self, me: ServerId, round: u64) {
        for (from, ballot) in &self.round_votes {
            assert_ne!(*from, me, "own vote among the received ones");
            assert_eq!(ballot.round, round, "a vote from another round");
        }
        for ballot in self.out_of_election.values() {
            let has_leader = matches!(ballot.state, PeerState::Following | PeerState::Leading);
            assert!(has_leader, "{ballot:?} neither follows nor leads");
        }
        for id in self.former_voters.keys() {
            assert!(
                !self.latest_votes.contains_key(id),
                "{id:?} is both a voter and a former voter"
            );
        }
    }
}

/// The latest vote of a looking voter.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct LatestVote {
    pub(super) vote: Vote,
    /// Set if the voter is recovering: the highest position that it's known to have reached.
    pub(super) highest_known_position: Option<Position>,
    /// Whether the voter has adopted an epoch, or votes for a server that has. Its vote alone doesn't
    /// show that, because it may abstain.
    pub(super) has_history: bool,
    /// The voter's ensemble, which may differ from this server's.
    pub(super) ensemble: Arc<Ensemble>,
}

/// A vote that another server sent, with the sender's round and state.
#[derive(Clone, Copy, Debug)]
pub(super) struct Ballot {
    pub(super) vote: Vote,
    pub(super) round: u64,
    pub(super) state: PeerState,
}

impl Ballot {
    /// Whether both votes are for the same leader. While either server is looking, the whole vote
    /// and the round must match. Two servers that have a leader may have voted before and after the
    /// election, so their zxids and rounds can differ.
    pub(super) fn agrees(&self, other: &Self) -> bool {
        if self.state == PeerState::Looking || other.state == PeerState::Looking {
            self.vote == other.vote && self.round == other.round
        } else {
            self.vote.leader == other.vote.leader && self.vote.peer_epoch == other.vote.peer_epoch
        }
    }
}
