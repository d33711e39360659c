//! How a server that is recovering votes. See "C: one state for every doubt" in
//! docs/internals/protocol.md.

use alloc::collections::BTreeSet;

use roo_proto::ids::ServerId;
use roo_proto::recovery::Position;

use super::{Ballot, Election, own_vote};
use crate::message::{Notification, PeerState, Vote};
use crate::quorum::weight;
use crate::rebreak::Bug;
use crate::server::Server;

/// How long a forced server waits for voters that it can't reach, in ticks. They may be restarting,
/// because the operator has forced them, too.
const RESTART_TICKS: u64 = 2;

impl Election {
    /// Records how far the sender's history goes. Returns whether that has changed.
    pub(super) fn note_history(
        &mut self,
        from: ServerId,
        notification: &Notification,
        server: &Server,
    ) -> bool {
        let membership = &server.membership;
        let before = (self.heard.remove(&from), self.former_voters.remove(&from));
        if notification.state != PeerState::Looking && !server.rebreak.has(Bug::HastyBlank) {
            return false;
        }
        if membership.is_voter(from) {
            let said = (notification.vote, notification.had);
            self.heard.insert(from, said);
            return before.0 != Some(said);
        }
        // A server that knows a later ensemble may be a voter again.
        let is_former = weight(membership.written(), from) > 0
            && notification.ensemble.version <= membership.current.version;
        // It doesn't vote for itself, so only its report shows its position.
        let Some(report) = notification.report.filter(|_| is_former) else {
            return false;
        };
        let position = report.position.max(notification.had.unwrap_or_default());
        self.former_voters.insert(from, position);
        before.1 != Some(position)
    }

    /// The voters from which this server has no notification in this election. Those in its own files
    /// always count: if it has lost the version of its ensemble, one from a vote may be older.
    pub(crate) fn missing_voters(&self, server: &Server) -> impl Iterator<Item = ServerId> {
        let written = server.membership.written();
        let decides = |id: &ServerId| *id != server.me() && weight(written, *id) > 0;
        let mut others: BTreeSet<ServerId> = written.voters().filter(decides).collect();
        others.extend(server.membership.deciding_others());
        others.retain(|id| !self.heard.contains_key(id) && !self.former_voters.contains_key(id));
        others.into_iter()
    }

    /// The voters that are recovering, and how far they had come.
    pub(crate) fn recovering_voters(&self) -> impl Iterator<Item = (ServerId, Position)> {
        let heard = self.heard.iter();
        heard.filter_map(|(id, (_, had))| Some((*id, (*had)?)))
    }

    /// Whether this server may cast a vote. One that is recovering waits for all other voters,
    /// because any of them may have what it has lost, and only supports a history that lacks nothing
    /// that a voter has or had. If a quorum elects a leader in the meantime, it follows that leader.
    /// Once an operator has accepted the loss on any voter, only what they still have counts.
    ///
    /// Our leaders don't count on such a server, but Apache's do, so its vote must be right.
    pub(super) fn may_cast(&self, vote: Vote, server: &Server) -> bool {
        if server.log.is_forced && !(has_waited(server) && is_best(vote, server)) {
            return false;
        }
        let Some(recovering) = server.recovering() else {
            return true;
        };
        let is_loss_accepted = server.connectivity.forced_voters().next().is_some();
        let had = self
            .recovering_voters()
            .chain([(server.me(), recovering.had)]);
        let votes = self
            .heard
            .values()
            .map(|(vote, _)| (vote.leader, vote.position()));
        let mut known = votes
            .chain(had.filter(|_| !is_loss_accepted))
            .chain(server.connectivity.positions())
            .chain(is_loss_accepted.then(|| (server.me(), server.log.position())));
        let is_later =
            |(id, position)| server.membership.may_lead(id) && position > vote.position();
        self.missing_voters(server).next().is_none()
            && self.former_voters.values().all(|at| *at <= vote.position())
            && (!known.any(is_later) || server.rebreak.has(Bug::HastyBlank))
            && (vote.leader != server.me()
                || (vote == own_vote(server) && self.is_last_resort(server)))
    }

    /// Whether this recovering server may lead: its history needn't be replaced, and the intact
    /// voters aren't a quorum. Apache's servers don't say if they are empty.
    fn is_last_resort(&self, server: &Server) -> bool {
        let is_intact = |id| {
            let heard = self.heard.get(&id);
            heard.is_some_and(|(vote, had)| had.is_none() && vote.peer_epoch > 0)
                && server
                    .connectivity
                    .forced_voters()
                    .all(|forced| forced != id)
        };
        !server.log.needs_snapshot() && !server.membership.has_quorum(is_intact)
    }

    /// Whether others have elected this server, although it's recovering and hasn't voted for itself.
    pub(super) fn is_unwanted(&self, ballot: Ballot, server: &Server) -> bool {
        ballot.vote.leader == server.me()
            && ballot.round >= self.round
            && server.recovering().is_some()
            && self.proposal.leader != server.me()
    }
}

/// Whether no voter that takes part has a later history than this candidate. Its vote needn't show
/// that, because a recovering voter may be withholding it.
pub(super) fn is_best(vote: Vote, server: &Server) -> bool {
    let counts = |id| server.membership.may_lead(id) && server.connectivity.is_present(id);
    let own = server
        .membership
        .may_lead(server.me())
        .then(|| server.log.position());
    let others = server
        .connectivity
        .positions()
        .filter_map(|(id, position)| counts(id).then_some(position));
    others
        .chain(own)
        .all(|position| position <= vote.position())
}

/// Whether every other voter has reported its position since this server started, or has had time to.
fn has_waited(server: &Server) -> bool {
    let running_ms = server.now.millis_since(server.started);
    server.membership.deciding_others().all(|id| {
        let ticks = if server.connectivity.is_unreachable(id) {
            RESTART_TICKS
        } else {
            server.config.init_limit
        };
        server.connectivity.is_present(id) || running_ms >= server.ticks_ms(ticks)
    })
}
