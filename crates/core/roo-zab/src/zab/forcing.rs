//! One server's part in a [forced recovery](crate::forced_recovery): no leader can be elected, and
//! an operator has run `roo recover` to continue with the remaining data.
//!
//! A coordinating server first asks each server for a *summary* of its data (the *survey*), and
//! then sends each an *order* that says how to continue. This file produces the summary and
//! executes the order. A *recovering* server is one that may have lost data, and so counts towards
//! no quorum.

use alloc::vec::Vec;

use roo_proto::ensemble::Ensemble;

use super::{RoleState, Zab};
use crate::effect::{Effect, FileEffect};
use crate::forced_recovery::{Order, Summary};
use crate::injected_bugs::Bug;

impl Zab {
    /// What this server has. Only the caller knows whether it writes a log.
    #[must_use]
    pub fn summary(&self, keeps_log: bool) -> Summary {
        let (log, membership) = (&self.server.log, &self.server.membership);
        let list = membership
            .configured
            .as_ref()
            .or(membership.pending_list.as_ref());
        let list = list.map(|it| membership.active.corrected(it).into_owned());
        let lists = [&*membership.active].into_iter().chain(&list);
        Summary {
            leader: self.status().leader,
            position: log.position(),
            latest_epoch: self.server.latest_epoch(),
            recovering: log.recovering,
            ensemble: Ensemble::clone(membership.persisted()),
            proposed: membership
                .persisted_proposed()
                .map(|it| Ensemble::clone(it)),
            contacts: lists.flat_map(|it| it.members.clone()).collect(),
            list,
            keeps_log,
        }
    }

    pub(super) fn on_force_recovery(&mut self, order: &Order, effects: &mut Vec<Effect>) {
        // A server that has found a leader since the survey gets everything from that leader.
        if !matches!(self.role_state, RoleState::Looking) {
            return;
        }
        let server = &mut self.server;
        server.epoch_floor = server.epoch_floor.max(order.epoch_floor);
        if let Some(ensemble) = &order.ensemble {
            server.membership.activate(ensemble, effects);
        }
        if order.trusted.contains(&server.me()) {
            (server.log.recovering, server.log.is_forced) = (None, true);
            if !server.injected_bugs.has(Bug::ForgottenBestHistory) {
                server.forced_position = order.position;
            }
            // Forget what the other voters have acknowledged. They would take it as proof that they
            // have lost data, and start recovering again.
            server.witnessed.clear();
            effects.push(Effect::File(FileEffect::ForceRecovery));
            server.forget_unlogged_ensemble(effects);
        }
        let elected = self.election.start(server, effects);
        self.on_elected(elected, effects);
    }
}
