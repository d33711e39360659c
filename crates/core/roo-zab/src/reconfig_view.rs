//! The queries that a leader makes before it proposes a reconfiguration: which servers are members,
//! which change is due, and whether the new ensemble would have a quorum. The *active* ensemble is
//! the list of servers that defines the quorums now.

use roo_proto::ensemble::Ensemble;
use roo_proto::ids::ServerId;

use crate::leader::member_changes::{MemberChange, MemberStep};
use crate::zab::Zab;

impl Zab {
    /// The id of this server.
    #[must_use]
    pub const fn me(&self) -> ServerId {
        self.server.me()
    }

    /// The active ensemble.
    #[must_use]
    pub fn ensemble(&self) -> &Ensemble {
        &self.server.membership.active
    }

    /// The active ensemble according to this server's own files. Unlike [`Self::ensemble`], it is
    /// never one that is known only from other servers' election messages.
    #[must_use]
    pub fn recorded_ensemble(&self) -> &Ensemble {
        self.server.membership.persisted()
    }

    /// The last proposed ensemble, or the active one if no reconfiguration is in progress.
    #[must_use]
    pub fn last_seen_ensemble(&self) -> &Ensemble {
        self.server.membership.latest()
    }

    /// The ensemble that this leader must propose because enough servers have it in their zoo.cfg:
    /// a quorum of the active ensemble, and a synchronised quorum of the new one. The caller sets
    /// the version.
    #[must_use]
    pub fn desired_ensemble(&self) -> Option<Ensemble> {
        self.leader()?.desired_ensemble(&self.server)
    }

    /// The next step of an operator's change of the members, which must leave `min_voters` voters.
    #[must_use]
    pub fn plan_member_change(&self, change: &MemberChange, min_voters: usize) -> MemberStep {
        let Some(leader) = self.leader() else {
            // A leader that has removed itself confirms that, because the operator may have no
            // rights on its successor's machine.
            let members = &self.recorded_ensemble().members;
            let me = self.server.me();
            let is_done = change.remove == Some(me)
                && !members.contains_key(&me)
                && change
                    .add
                    .as_ref()
                    .is_none_or(|(id, line)| members.get(id) == Some(line));
            return if is_done {
                MemberStep::Done
            } else {
                MemberStep::NotLeader
            };
        };
        leader
            .plan_member_change(change, min_voters, &self.server)
            .unwrap_or_else(MemberStep::Refuse)
    }

    /// Whether this server leads and would have a quorum of `ensemble` with its synchronised
    /// followers, not counting those that are about to leave. Without such a quorum, a
    /// reconfiguration could block all commits. Java: `Leader.isQuorumSynced`.
    #[must_use]
    pub fn is_quorum_synced(&self, ensemble: &Ensemble) -> bool {
        self.leader()
            .is_some_and(|leader| leader.is_quorum_synced(ensemble, &self.server))
    }
}
