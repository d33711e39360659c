//! During discovery, a newly elected leader fetches the records that it lacks from a learner. That
//! is needed if no quorum can reach the server with the latest history, so that another one was
//! elected.
//!
//! As in Zab's paper, the leader continues the latest history among the quorum that has accepted
//! its epoch. It only appends: if its own history isn't a prefix of the learner's, or the records
//! are no longer in the learner's memory, the learner closes its link.

use alloc::vec::Vec;

use super::{Leader, LearnerLink, LearnerStep};
use crate::batch::Batch;
use crate::effect::{CloseReason, Effect};
use crate::history::follows;
use crate::injected_bugs::Bug;
use crate::message::{LinkId, Message, PeerKind, RecoveryStatus};
use crate::server::{NextRole, Server};

impl LearnerLink {
    /// Whether this learner's records can be fetched and trusted.
    pub(super) fn is_fetch_source(&self, server: &Server) -> bool {
        self.kind() == PeerKind::RooKeeper
            && self.recovery_status == RecoveryStatus::Intact
            && server.recovering().is_none()
    }
}

impl Leader {
    /// Asks the learner with the latest history for its records, if it's ahead. Returns whether
    /// this server's durable history is the latest one already.
    pub(super) fn fetch_if_behind(&mut self, server: &Server, effects: &mut Vec<Effect>) -> bool {
        let is_fetching = |it: &LearnerLink| matches!(it.step, LearnerStep::Fetching);
        // Fetched records must be durable before the epoch is adopted. Otherwise a crash would
        // leave this server with the latest epoch, but without that epoch's history.
        let is_appending =
            server.log.durable < server.log.last() && !server.injected_bugs.has(Bug::Zk4712);
        if self.learners.values().any(is_fetching) || is_appending {
            return false;
        }
        let own_epoch = self.history_epoch;
        let ahead = self.learners.iter_mut().filter(|(_, it)| {
            matches!(it.step, LearnerStep::Promised { counts: true })
                && it.is_fetch_source(server)
                && it.is_ahead(own_epoch, server)
        });
        let Some((link, latest)) = ahead.max_by_key(|(_, it)| (it.current_epoch, it.history.last))
        else {
            return true;
        };
        latest.step = LearnerStep::Fetching;
        server.log.send_lineage(*link, effects);
        let after = server.log.last();
        effects.push(Effect::Send {
            link: *link,
            message: Message::Fetch { after },
        });
        false
    }

    /// Appends a fetched record. A reconfiguration is rejected, because discovery has only
    /// consulted a quorum of the old ensemble, and could miss records that the new one has
    /// committed.
    pub(super) fn on_fetched(
        &mut self,
        link: LinkId,
        batch: Batch,
        server: &mut Server,
        effects: &mut Vec<Effect>,
    ) -> NextRole {
        let is_next =
            follows(server.log.last(), batch.first()) && batch.first().epoch() < self.epoch;
        if !is_next || batch.ensemble().is_some() {
            return self.drop_learner(link, CloseReason::LearnerAhead, server, effects);
        }
        server.append(batch, effects);
        NextRole::Stay
    }

    /// Handles the ACKEPOCH that ends a fetch. Discovery continues if this server now has all of
    /// the learner's records.
    pub(super) fn on_fetch_end(
        &mut self,
        link: LinkId,
        server: &mut Server,
        effects: &mut Vec<Effect>,
    ) -> NextRole {
        let is_complete = |it: &&mut LearnerLink| it.history.last <= server.log.last();
        let Some(learner) = self.learners.get_mut(&link).filter(is_complete) else {
            return self.drop_learner(link, CloseReason::LearnerAhead, server, effects);
        };
        learner.step = LearnerStep::Promised { counts: true };
        self.history_epoch = self.history_epoch.max(learner.current_epoch);
        self.try_finish_discovery(server, effects);
        NextRole::Stay
    }
}
