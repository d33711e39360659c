//! The state that outlives a role: the election, the leader and the learner all work on one
//! [`Server`], which holds the log, the membership, the settings and the current time.
//!
//! The *commit mark* is the highest zxid that this server knows to be committed. A *recovering*
//! server may have lost data, and counts towards no quorum; it's *forced* once an operator has
//! accepted the loss with `roo recover`.

use alloc::vec::Vec;
use core::time::Duration;

use roo_proto::ensemble::Ensemble;
use roo_proto::ids::{ServerId, Time, Zxid};
use roo_proto::recovery::{Cause, Position, Recovering, WitnessedZxids};

use crate::batch::Batch;
use crate::config::Config;
use crate::connectivity::Connectivity;
use crate::durable::Log;
use crate::effect::{Effect, FileEffect, Role};
use crate::epoch::FORCED_RECOVERY_EPOCH_GAP;
use crate::failure_detector::FailureDetector;
use crate::injected_bugs::{Bug, InjectedBugs};
use crate::membership::Membership;
use crate::message::{LinkId, RecoveryStatus, Report, Vote};
use crate::sync_time::SyncTime;

/// The highest election round. Java uses a signed number.
pub(crate) const MAX_ROUND: u64 = i64::MAX.unsigned_abs();

/// The state that all roles of one server share.
#[derive(Clone, Debug)]
pub(crate) struct Server {
    pub(crate) config: Config,
    /// The time of the event that is being handled.
    pub(crate) now: Time,
    pub(crate) membership: Membership,
    pub(crate) log: Log,
    /// The result of the last election. When the leader is established, the vote gets its epoch, so
    /// that servers that join later receive equal votes from everyone.
    pub(crate) vote: Vote,
    /// The election round in which `vote` won.
    pub(crate) vote_round: u64,
    /// See [`crate::RecoveredState::epoch_token`].
    pub(crate) epoch_token: u64,
    /// When this server started.
    pub(crate) started_at: Time,
    /// Whether there has been an [`crate::Event::Refused`] about a voter.
    pub(crate) has_refusal: bool,
    /// For each other voter, a committed zxid that it's known to have had on disk. Notifications
    /// repeat it to that voter, which can then detect that its disk was rolled back.
    pub(crate) witnessed: WitnessedZxids,
    /// The commit mark in the last [`FileEffect::RecordProgress`], and when that was.
    pub(crate) last_recorded_progress: (Zxid, Time),
    /// The role in the last [`Effect::RoleChanged`].
    pub(crate) role: Role,
    pub(crate) injected_bugs: InjectedBugs,
    /// The id of the last link that this server dialled.
    pub(crate) last_link: u64,
    /// A new epoch must be higher than this, whatever the accepted epoch is. It starts as the epoch
    /// of the persisted ensemble, which survives if the data is deleted. A forced recovery raises
    /// it.
    pub(crate) epoch_floor: u32,
    /// Where the history ends from which an operator has agreed to continue. While this server is
    /// forced, it votes for no candidate that is behind.
    pub(crate) forced_position: Position,
    /// The highest accepted epoch that a voter claimed while this server led an older epoch.
    pub(crate) claimed_epoch: u32,
    /// Whether a candidate has withdrawn, as one with a slow disk does, since this server last
    /// served.
    pub(crate) has_seen_withdrawal: bool,
    /// The last leadership transfer by this server. Only used for logging.
    pub(crate) last_handover: Option<crate::effect::Handover>,
    /// The epoch in which this process last served as a learner.
    pub(crate) followed_epoch: Option<u32>,
    /// Until when this server asks to resume; see [`crate::Message::FollowerInfo::is_resuming`].
    pub(crate) resumes_until: Time,
    pub(crate) sync_time: SyncTime,
    pub(crate) connectivity: Connectivity,
    pub(crate) detector: FailureDetector,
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
    pub(crate) fn then(self, next_step: impl FnOnce() -> Self) -> Self {
        if self == Self::Stay {
            next_step()
        } else {
            self
        }
    }
}

impl Server {
    pub(crate) const fn me(&self) -> ServerId {
        self.config.me
    }

    // Compat: C-102 in differences.md: Apache ZooKeeper has no such state: a server that has lost
    // data votes at once.
    /// Set while this server may lack records that it has acknowledged, or promises that it has
    /// made.
    pub(crate) fn recovering(&self) -> Option<Recovering> {
        self.log
            .recovering
            .filter(|_| !self.injected_bugs.has(Bug::VotesAfterDataLoss))
    }

    /// What this server tells a leader about its recovery.
    ///
    /// Before it lost data, it may have accepted another candidate's epoch. That candidate counts
    /// such a promise for `initLimit`, on a clock that may run half as fast as this server's. So
    /// the promise has only expired for certain after twice `initLimit`.
    pub(crate) fn recovery_status(&self) -> RecoveryStatus {
        let promise_lifetime_ms = self.ticks_ms(self.config.init_limit).saturating_mul(2);
        match self.recovering() {
            None => RecoveryStatus::Intact,
            Some(_) if self.now.millis_since(self.started_at) < promise_lifetime_ms => {
                RecoveryStatus::MayHavePromised
            }
            Some(_) => RecoveryStatus::Recovering,
        }
    }

    /// Persists the commit mark and the voters' zxids in `witnessed`, if they have changed. Pings
    /// for reads can be very frequent, so a change of the mark alone is written at most four times
    /// a tick.
    pub(crate) fn record_progress(
        &mut self,
        witnessed: &WitnessedZxids,
        effects: &mut Vec<Effect>,
    ) {
        let mut has_changed = false;
        for (voter, zxid) in witnessed {
            // A zxid with counter 0 isn't a record.
            if zxid.counter() > 0 && *voter != self.me() && self.membership.is_voter(*voter) {
                has_changed |= self.witnessed.insert(*voter, *zxid) != Some(*zxid);
            }
        }
        let commit_mark = self.log.commit_mark;
        let (mark, at) = self.last_recorded_progress;
        let is_due = self.now.millis_since(at) >= self.config.tick_ms / 4;
        if has_changed || (is_due && mark != commit_mark) {
            self.witnessed
                .retain(|voter, _| self.membership.is_voter(*voter));
            self.last_recorded_progress = (commit_mark, self.now);
            let witnessed = self.witnessed.clone();
            effects.push(Effect::File(FileEffect::RecordProgress {
                commit_mark,
                witnessed,
            }));
        }
    }

    /// Whether `ensemble`, which is active on another server, shows that this sole voter's files are
    /// old. No change can be committed without it, so it must have had the record.
    pub(crate) fn has_forgotten(&self, ensemble: &Ensemble) -> bool {
        self.membership.is_sole_voter()
            && !self.log.is_forced
            && ensemble.members.contains_key(&self.me())
            && ensemble.version > self.membership.latest().version
            && Position::of(Zxid(ensemble.version)) > self.log.position()
    }

    /// Whether this server has a history of its own, or has adopted a leader's.
    pub(crate) fn has_history(&self) -> bool {
        let log = &self.log;
        let is_partial = log.recovering.is_some_and(|it| it.cause == Cause::Empty);
        let has_own = log.last() > Zxid::ZERO && !is_partial;
        log.current_epoch > 0 || has_own
    }

    /// The highest epoch that a new leader must treat as used, according to this server.
    pub(crate) fn latest_epoch(&self) -> u32 {
        self.log.accepted_epoch.max(self.epoch_floor)
    }

    /// Makes the next epoch much later than `epoch`. After a forced recovery, absent servers may
    /// know epochs that nobody else remembers, and using one again would give two records one zxid.
    pub(crate) fn skip_epochs_after(&mut self, epoch: u32) {
        self.epoch_floor = self
            .epoch_floor
            .max(epoch.saturating_add(FORCED_RECOVERY_EPOCH_GAP));
    }

    /// The time `ticks` ticks from now.
    pub(crate) const fn in_ticks(&self, ticks: u64) -> Time {
        self.in_ms(self.ticks_ms(ticks))
    }

    /// Converts ticks to milliseconds.
    pub(crate) const fn ticks_ms(&self, ticks: u64) -> u64 {
        self.config.tick_ms.saturating_mul(ticks)
    }

    /// The time `ms` milliseconds from now.
    pub(crate) const fn in_ms(&self, ms: u64) -> Time {
        self.now.after(Duration::from_millis(ms))
    }

    /// Re-evaluates which voters are silent, and whether a quorum can connect to this server.
    pub(crate) fn update_connectivity(&mut self) {
        self.connectivity
            .update(self.now, &self.membership, &self.config);
    }

    /// What this server says about itself in a notification to `peer`.
    pub(crate) fn report_to(&self, peer: ServerId) -> Report {
        Report {
            position: self.log.position(),
            is_forced: self.log.is_forced,
            reaches_receiver: !self.connectivity.is_unreachable(peer),
            is_cut_off: self.connectivity.is_cut_off(),
            suspicion: self.detector.suspicion_for(peer),
            failed_epoch: self.detector.failed_epoch(self.now, &self.config),
        }
    }

    /// A new id for a link to dial. Dialled links have even ids, and accepted links have odd ones.
    pub(crate) const fn new_link(&mut self) -> LinkId {
        self.last_link += 2;
        LinkId(self.last_link)
    }

    /// Reports the role if it has changed.
    pub(crate) fn announce_role(&mut self, role: Role, effects: &mut Vec<Effect>) {
        if self.role != role {
            self.role = role;
            if role != Role::Looking {
                self.connectivity.reset();
                self.membership.pending_list = None;
                self.has_seen_withdrawal = false;
            }
            effects.push(Effect::RoleChanged { role });
        }
    }

    /// Forgets a proposed ensemble whose record isn't in the log. A recovering server keeps it
    /// until it adopts an epoch: it may have lost the record, and the ensemble may be active
    /// elsewhere.
    pub(crate) fn forget_unlogged_ensemble(&mut self, effects: &mut Vec<Effect>) {
        if self.log.recovering.is_none() {
            self.membership
                .forget_proposed_after(self.log.last(), effects);
        }
    }

    /// Appends a batch. An ensemble in it is written to its own file before the record can be
    /// durable.
    pub(crate) fn append(&mut self, batch: Batch, effects: &mut Vec<Effect>) {
        if let Some(ensemble) = batch.ensemble() {
            self.membership.propose(ensemble, effects);
        }
        self.log.append(batch, effects);
    }
}
