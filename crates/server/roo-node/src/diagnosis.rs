//! Derives the advice of `roo status` and the log from the state of an election.

use std::collections::BTreeSet;

use roo_proto::ensemble::Ensemble;
use roo_proto::ids::ServerId;
use roo_status::waiting::{Voters, Waiting};
use roo_zab::status::{Phase, Status};

/// Describes what the election is waiting for, if recovering voters are the reason why there is no
/// leader. The election still counts voters that took part and have stopped since, so the caller names
/// those that are `unreachable`.
pub fn election_wait_reason(
    me: ServerId,
    ensemble: &Ensemble,
    zab: &Status,
    unreachable: impl Iterator<Item = ServerId>,
) -> Option<Waiting> {
    let mut missing = BTreeSet::from_iter(unreachable);
    missing.extend(&zab.missing_voters);
    missing.retain(|id| ensemble.is_voter(*id));
    let own = zab.recovering.map(|it| (me, it.highest_known_position));
    let voters = Voters {
        missing,
        recovering: zab.recovering_voters.iter().copied().chain(own).collect(),
        candidate_position: ensemble
            .is_voter(zab.vote.leader)
            .then(|| zab.vote.position()),
    };
    Waiting::diagnose(ensemble, voters).filter(|_| zab.phase == Phase::AwaitVotes)
}
