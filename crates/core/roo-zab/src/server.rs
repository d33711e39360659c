//! The state that all roles share.

use alloc::vec::Vec;
use core::time::Duration;

use roo_proto::ids::{ServerId, Time, Zxid};
use roo_proto::recovery::{Cause, Recovering, WitnessedZxids};

use crate::config::Config;
use crate::connectivity::Connectivity;
use crate::durable::Log;
use crate::effect::{Effect, FileEffect, Role};
use crate::membership::Membership;
use crate::message::{LinkId, Proposal, Standing, Vote};
use crate::rebreak::{Bug, Rebreak};
use crate::sync_time::SyncTime;

/// The highest epoch that a leader may start. Zxids and epoch files use signed numbers.
pub(crate) const MAX_EPOCH: u32 = i32::MAX.unsigned_abs() - 1;
/// How far a learner's accepted epoch may be ahead of the leader's. Each failed election raises an
/// honest server's accepted epoch by one. The limit prevents a false claim from using up all
/// epochs.
pub(crate) const MAX_EPOCH_LEAD: u32 = 1 << 20;
/// How many epochs a forced recovery leaves out.
const FORCED_EPOCHS: u32 = 1_000;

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
    /// When this server started.
    pub(crate) started: Time,
    /// See [`crate::RecoveredState::witnessed`].
    pub(crate) witnessed: WitnessedZxids,
    /// The commit mark in the last [`FileEffect::RecordProgress`], and when that was.
    pub(crate) recorded: (Zxid, Time),
    /// The role in the last [`Effect::RoleChanged`].
    pub(crate) role: Role,
    pub(crate) rebreak: Rebreak,
    /// The id of the last link that this server dialled.
    pub(crate) last_link: u64,
    /// The epoch of the recovered ensemble. It's later than the accepted one if the data was deleted,
    /// but not the file with the ensemble. A forced recovery raises it.
    pub(crate) recovered_epoch: u32,
    /// The highest accepted epoch that a voter claimed while this server led an older epoch.
    pub(crate) claimed_epoch: u32,
    /// Whether a candidate has withdrawn, as one with a slow disk does, since this server last served.
    pub(crate) has_seen_withdrawal: bool,
    /// The epoch in which this process last served as a learner.
    pub(crate) followed_epoch: Option<u32>,
    pub(crate) sync_time: SyncTime,
    pub(crate) connectivity: Connectivity,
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
    /// Set while this server may lack records that it has acknowledged, or promises that it has made.
    pub(crate) fn recovering(&self) -> Option<Recovering> {
        self.log
            .recovering
            .filter(|_| !self.rebreak.has(Bug::BlankVotes))
    }

    /// What this server tells a leader about itself. A candidate collects promises for `initLimit`,
    /// by a clock that may run half as fast as this one.
    pub(crate) fn standing(&self) -> Standing {
        let expired_ms = self.ticks_ms(self.config.init_limit).saturating_mul(2);
        match self.recovering() {
            None => Standing::Intact,
            Some(_) if self.now.millis_since(self.started) < expired_ms => {
                Standing::MayHavePromised
            }
            Some(_) => Standing::Recovering,
        }
    }

    /// Writes down the commit mark and what the voters are known to have, if that has changed.
    /// Pings for reads can be very frequent, so the mark alone is written at intervals.
    pub(crate) fn record_progress(
        &mut self,
        witnessed: &WitnessedZxids,
        effects: &mut Vec<Effect>,
    ) {
        let mut has_changed = false;
        for (voter, zxid) in witnessed {
            // The first zxid of an epoch isn't a record.
            if zxid.counter() > 0 && *voter != self.me() && self.membership.is_voter(*voter) {
                has_changed |= self.witnessed.insert(*voter, *zxid) != Some(*zxid);
            }
        }
        let commit_mark = self.log.commit_mark;
        let (mark, at) = self.recorded;
        let is_due = self.now.millis_since(at) >= self.config.tick_ms / 4;
        if has_changed || (is_due && mark != commit_mark) {
            self.witnessed
                .retain(|voter, _| self.membership.is_voter(*voter));
            self.recorded = (commit_mark, self.now);
            let witnessed = self.witnessed.clone();
            effects.push(Effect::File(FileEffect::RecordProgress {
                commit_mark,
                witnessed,
            }));
        }
    }

    /// Whether this server has a history of its own, or has adopted a leader's.
    pub(crate) fn has_history(&self) -> bool {
        let log = &self.log;
        let is_partial = log.recovering.is_some_and(|it| it.cause == Cause::Empty);
        let has_own = log.last() > Zxid::ZERO && !is_partial;
        log.current_epoch > 0 || has_own
    }

    /// The latest epoch that this server has accepted, or from which it has an ensemble.
    pub(crate) fn latest_epoch(&self) -> u32 {
        self.log.accepted_epoch.max(self.recovered_epoch)
    }

    /// Makes the next epoch much later than `epoch`. After a forced recovery, absent servers may
    /// know epochs that nobody else remembers, and using one again would give two records one zxid.
    pub(crate) fn skip_epochs_after(&mut self, epoch: u32) {
        self.recovered_epoch = self
            .recovered_epoch
            .max(epoch.saturating_add(FORCED_EPOCHS));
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

    /// Decides whether this server is cut off.
    pub(crate) fn update_connectivity(&mut self) {
        self.connectivity
            .update(self.now, &self.membership, &self.config);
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
            if role != Role::Looking {
                self.connectivity.reset();
                self.has_seen_withdrawal = false;
            }
            effects.push(Effect::RoleChanged { role });
        }
    }

    /// Forgets a proposed ensemble whose record isn't in the log. A recovering server keeps it until
    /// it adopts an epoch: it may have lost the record, and the ensemble may be in force elsewhere.
    pub(crate) fn forget_unlogged_ensemble(&mut self, effects: &mut Vec<Effect>) {
        if self.log.recovering.is_none() {
            self.membership.forget_beyond(self.log.last(), effects);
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
