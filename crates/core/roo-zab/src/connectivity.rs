//! Which servers this one can connect to, and whether a quorum can connect to it. Elections use
//! that to find a leader that a quorum can follow; see "D: elect a server that can be reached" in
//! docs/internals/protocol.md.
//!
//! Each of our election notifications carries a [`Report`], which says whether its sender can
//! connect to the receiver. A server is *cut off* if no quorum has reported that for a timeout.
//! Without this, a server with the latest history behind a one-way partition would win every
//! election, and never get a follower.
//!
//! A *position* is a server's current epoch and last zxid.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;

use roo_proto::ids::{ServerId, Time};
use roo_proto::recovery::Position;

use crate::config::Config;
use crate::effect::{Effect, LinkEffect};
use crate::membership::Membership;
use crate::message::Report;

#[derive(Clone, Debug, Default)]
pub(crate) struct Connectivity {
    /// The servers to which no connection has succeeded since the last failure.
    unreachable: BTreeSet<ServerId>,
    /// How long the last two connections to each server took to open, in ms.
    connect_ms: BTreeMap<ServerId, [u64; 2]>,
    /// What the last leader added to the link's timeout for its round trips, in ms. The connections
    /// above may be much older.
    pub(crate) link_delay_ms: u64,
    /// How many dials to a leader have timed out since this server last served.
    failed_dials: u32,
    /// The voters whose notifications carry reports, which means that they run RooKeeper.
    reporting: BTreeSet<ServerId>,
    /// The voters that have sent a notification since this server last served, with their last
    /// reports and when those arrived.
    reports: BTreeMap<ServerId, (Option<Report>, Time)>,
    /// When the current election began; `None` between elections.
    election_started_at: Option<Time>,
    /// The voters that would have sent a report by now, if their processes and disks worked.
    silent: BTreeSet<ServerId>,
    /// When this server counts as cut off, unless a quorum reaches it by then.
    cut_off_at: Option<Time>,
    /// Whether no quorum can connect to this server, so that it shouldn't be elected.
    is_cut_off: bool,
}

impl Connectivity {
    pub(crate) fn on_reachable(&mut self, peer: ServerId, connect_ms: u64) {
        self.unreachable.remove(&peer);
        let samples = self.connect_ms.entry(peer).or_insert([connect_ms; 2]);
        *samples = [samples[1], connect_ms];
    }

    pub(crate) fn on_unreachable(&mut self, peer: ServerId) {
        if self.unreachable.insert(peer) {
            self.reports.remove(&peer);
        }
    }

    /// Treats a peer as unreachable until a new connection to it succeeds. Keeps its report, or
    /// [`Self::on_report`] would treat the peer as new and clear `is_cut_off`.
    pub(crate) fn mark_unreachable_and_redial(
        &mut self,
        peer: ServerId,
        effects: &mut Vec<Effect>,
    ) {
        self.unreachable.insert(peer);
        effects.push(Effect::Link(LinkEffect::Redial { peer }));
    }

    /// Notes the notification of a voter or an Apache server, in any role.
    pub(crate) fn on_notified(&mut self, from: ServerId, has_report: bool) {
        if has_report {
            self.reporting.insert(from);
        } else {
            // An Apache server never gives up its candidacy, so refusing to vote for it could block
            // the election. Its notification counts as evidence that it's reachable.
            self.reporting.remove(&from);
            self.unreachable.remove(&from);
        }
    }

    /// Stops the timers, because the election has ended. The reports and `is_cut_off` are kept: if
    /// the winner fails, the next election must not choose an unreachable server again.
    pub(crate) fn on_elected(&mut self) {
        self.silent.clear();
        (self.election_started_at, self.cut_off_at) = (None, None);
    }

    /// Forgets the reports from earlier elections, because this server has a working leader.
    pub(crate) fn reset(&mut self) {
        self.reports.clear();
        (self.is_cut_off, self.failed_dials) = (false, 0);
    }

    /// Notes that this server steps down because no quorum answers it.
    pub(crate) const fn on_lost_quorum(&mut self) {
        self.is_cut_off = true;
    }

    /// Notes a voter's report during an election.
    pub(crate) fn on_report(&mut self, from: ServerId, report: Option<Report>, now: Time) {
        self.silent.remove(&from);
        if self.reports.insert(from, (report, now)).is_none() {
            // A server that has just appeared needs time to connect.
            (self.cut_off_at, self.is_cut_off) = (None, false);
        }
    }

    /// Decides which voters are silent, and whether this server is cut off: no quorum has reached
    /// it for a timeout.
    pub(crate) fn update(&mut self, now: Time, membership: &Membership, config: &Config) {
        let election_started_at = *self.election_started_at.get_or_insert(now);
        let is_silent = |id: &ServerId| {
            let last = self
                .reports
                .get(id)
                .map_or(election_started_at, |(_, at)| election_started_at.max(*at));
            membership.is_voter(*id) && now.millis_since(last) >= self.timeout_ms(*id, config)
        };
        self.silent = self.reporting.iter().copied().filter(is_silent).collect();

        let reaches_me = |id| match self.reports.get(&id) {
            _ if id == membership.me => true,
            Some((report, at)) => report.is_none_or(|it| {
                it.reaches_receiver && now.millis_since(*at) < self.timeout_ms(id, config)
            }),
            None => false,
        };
        if membership.has_quorum(reaches_me) {
            (self.cut_off_at, self.is_cut_off) = (None, false);
        } else if !self.is_cut_off {
            let voters = membership.other_voters().into_iter();
            let timeouts = voters.map(|id| self.timeout_ms(id, config));
            let at = Time(now.0.saturating_add(timeouts.max().unwrap_or(0)));
            self.is_cut_off = *self.cut_off_at.get_or_insert(at) <= now;
        }
    }

    /// When [`Self::update`] must be called.
    pub(crate) fn next_deadline(&self) -> Option<Time> {
        self.cut_off_at.filter(|_| !self.is_cut_off)
    }

    /// How long a new connection to a peer may take, in ms. One slow connection proves little: the
    /// peer may have been paused.
    pub(crate) fn timeout_ms(&self, peer: ServerId, config: &Config) -> u64 {
        let samples = self.connect_ms.get(&peer);
        let connect_ms = samples.map_or(0, |[older, newer]| *older.min(newer));
        config.timeout_for_delay_ms(connect_ms)
    }

    /// How long a link to a leader may take to open, in ms. It doubles with each failure, up to
    /// `syncLimit`.
    pub(crate) fn dial_timeout_ms(&self, peer: ServerId, config: &Config) -> u64 {
        let factor = 2_u64.saturating_pow(self.failed_dials);
        let least_ms = config.timeout_for_delay_ms(self.link_delay_ms);
        let first_ms = self.timeout_ms(peer, config).max(least_ms);
        let doubled_ms = first_ms.saturating_mul(factor);
        doubled_ms.min(config.sync_timeout_ms()).max(first_ms)
    }

    /// Notes that a link hasn't opened in time. The network may have changed, so the times of earlier
    /// connections no longer count.
    pub(crate) fn on_dial_timed_out(&mut self, peer: ServerId) {
        self.failed_dials = self.failed_dials.saturating_add(1);
        self.connect_ms.remove(&peer);
    }

    /// The longest time between two notifications, in ms. Reports count only while they are recent.
    pub(crate) fn max_interval_ms(&self, config: &Config) -> u64 {
        if self.reporting.is_empty() {
            config.max_notification_ms
        } else {
            config
                .max_notification_ms
                .min(config.heartbeat_timeout_ms / 2)
        }
    }

    /// Whether a peer sends reports with its votes. Apache's servers don't.
    pub(crate) fn sends_reports(&self, peer: ServerId) -> bool {
        self.reporting.contains(&peer)
    }

    pub(crate) fn is_unreachable(&self, peer: ServerId) -> bool {
        self.unreachable.contains(&peer)
    }

    /// Whether a peer is unreachable and has no stored notification, so that it's pointless to wait
    /// for its vote.
    pub(crate) fn is_absent(&self, peer: ServerId) -> bool {
        self.is_unreachable(peer) && !self.reports.contains_key(&peer)
    }

    pub(crate) const fn is_cut_off(&self) -> bool {
        self.is_cut_off
    }

    /// Whether a peer is a usable candidate: it's reachable, not silent, and not cut off.
    pub(crate) fn is_eligible(&self, peer: ServerId) -> bool {
        let report = self.reports.get(&peer).and_then(|(report, _)| *report);
        !self.is_unreachable(peer)
            && !self.silent.contains(&peer)
            && report.is_none_or(|it| !it.is_cut_off)
    }

    /// The positions that voters have reported since this server last served.
    pub(crate) fn positions(&self) -> impl Iterator<Item = (ServerId, Position)> {
        let reports = self.reports.iter();
        reports.filter_map(|(id, (report, _))| Some((*id, report.as_ref()?.position)))
    }

    /// Whether a voter has sent a notification since this server last served, and hasn't become
    /// both unreachable and silent since.
    pub(crate) fn is_present(&self, peer: ServerId) -> bool {
        let is_gone = self.is_unreachable(peer) && self.silent.contains(&peer);
        self.reports.contains_key(&peer) && !is_gone
    }

    /// The voters on which an operator has forced the end of a recovery, with `roo recover`.
    pub(crate) fn forced_voters(&self) -> impl Iterator<Item = ServerId> {
        let reports = self.reports.iter();
        reports.filter_map(|(id, (report, _))| report.as_ref()?.is_forced.then_some(*id))
    }
}
