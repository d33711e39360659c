//! The state that all roles share.

use alloc::vec::Vec;
use core::time::Duration;

use roo_proto::ids::{ServerId, Time, Zxid};

use crate::config::Config;
use crate::durable::Log;
use crate::effect::{Effect, Role};
use crate::membership::Membership;
use crate::message::{LinkId, Proposal, Vote};
use crate::rebreak::{Bug, Rebreak};

/// The highest epoch that a leader may start. Zxids and epoch files use signed numbers.
pub(crate) const MAX_EPOCH: u32 = i32::MAX.unsigned_abs() - 1;
/// How far a learner's accepted epoch may be ahead of the leader's. Each failed election raises an
/// honest server's accepted epoch by one. The limit prevents a false claim from using up all
/// epochs.
pub(crate) const MAX_EPOCH_LEAD: u32 = 1 << 20;
/// The highest election round. Java uses a signed number.
pub(crate) const MAX_ROUND: u64 = i64::MAX.unsigned_abs();

/// The shared state; see the module.
#[derive(Clone, Debug)]
pub(crate) struct Server {
    pub(crate) config: Config,
    pub(crate) now: Time,
    pub(crate) membership: Membership,
    pub(crate) log: Log,
    /// The result of the last election, and its round. When the leader is established, the vote
    /// gets its epoch, so that servers that join later receive equal votes from everyone.
    pub(crate) vote: Vote,
    pub(crate) vote_round: u64,
    /// See [`crate::Recovered::is_new`].
    pub(crate) is_new: bool,
    /// The role in the last [`Effect::RoleChanged`].
    pub(crate) role: Role,
    pub(crate) rebreak: Rebreak,
    /// The id of the last link that this server dialled.
    pub(crate) last_link: u64,
    /// The epoch of the recovered ensemble. It's later than the accepted one if the data was deleted,
    /// but not the file with the ensemble.
    pub(crate) recovered_epoch: u32,
    /// The highest accepted epoch that a voter claimed while this server led an older epoch.
    pub(crate) claimed_epoch: u32,
    /// How often this server has stepped down because of such a claim.
    pub(crate) yielded: u32,
    /// How often this server has been elected and then deserted since it last served.
    pub(crate) desertions: u32,
}

/// What happens to the current role after an event.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[must_use]
pub(crate) enum NextRole {
    /// Keep the role.
    Stay,
    /// End the role and start an election.
    Look,
    /// End the role and join this leader without an election.
    Join(ServerId),
}

impl NextRole {
    /// Runs the next step unless the role has ended.
    pub(crate) fn then(self, what: impl FnOnce() -> Self) -> Self {
        if self == Self::Stay { what() } else { self }
    }
}

impl Server {
    pub(crate) const fn me(&self) -> ServerId {
        self.config.me
    }

    // Compat: C-102
    /// Whether this server has no history and may have lost one, along with its acknowledgements
    /// and accepted epochs. It must not vote until it has received notifications from all other
    /// voters, because one of them may have that history. A history from a leader doesn't count
    /// until it is complete, which is when this server adopts the leader's epoch.
    pub(crate) fn is_blank(&self) -> bool {
        !self.has_history() && !self.is_new && !self.rebreak.has(Bug::BlankVotes)
    }

    /// Whether this server has a history of its own, or has adopted a leader's.
    pub(crate) fn has_history(&self) -> bool {
        let log = &self.log;
        let has_own = log.accepted_epoch == 0 && log.last() > Zxid::ZERO;
        log.current_epoch > 0 || has_own
    }

    /// The latest epoch that this server has accepted, or from which it has an ensemble.
    pub(crate) fn latest_epoch(&self) -> u32 {
        self.log.accepted_epoch.max(self.recovered_epoch)
    }

    /// The time `ticks` ticks from now.
    pub(crate) const fn in_ticks(&self, ticks: u64) -> Time {
        self.in_ms(self.ticks_ms(ticks))
    }

    /// The length of some ticks in milliseconds.
    pub(crate) const fn ticks_ms(&self, ticks: u64) -> u64 {
        self.config.tick_ms.saturating_mul(ticks)
    }

    /// The time `ms` milliseconds from now.
    pub(crate) const fn in_ms(&self, ms: u64) -> Time {
        self.now.after(Duration::from_millis(ms))
    }

    /// A new id for a link to dial.
    pub(crate) const fn new_link(&mut self) -> LinkId {
        self.last_link += 2;
        LinkId(self.last_link)
    }

    /// Reports the role if it has changed.
    pub(crate) fn announce(&mut self, role: Role, effects: &mut Vec<Effect>) {
        if self.role != role {
            self.role = role;
            effects.push(Effect::RoleChanged { role });
        }
    }

    /// Appends a proposal. An ensemble in it is written to its own file before the record can be
    /// durable.
    pub(crate) fn append(&mut self, proposal: Proposal, effects: &mut Vec<Effect>) {
        if let Some(ensemble) = &proposal.ensemble {
            self.membership.propose(ensemble, effects);
        }
        self.log.append(proposal, effects);
    }
}
