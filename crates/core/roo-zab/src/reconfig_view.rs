//! The information that a leader needs before it proposes another ensemble.

use roo_proto::ensemble::Ensemble;

use crate::zab::Zab;

impl Zab {
    /// The ensemble in force.
    #[must_use]
    pub fn ensemble(&self) -> &Ensemble {
        &self.server.membership.current
    }

    /// The ensemble in force according to this server's own files. Unlike [`Self::ensemble`], it is
    /// never one that is known only from votes.
    #[must_use]
    pub fn recorded_ensemble(&self) -> &Ensemble {
        self.server.membership.written()
    }

    /// The last proposed ensemble, or the one in force if no reconfiguration is in progress.
    #[must_use]
    pub fn last_seen_ensemble(&self) -> &Ensemble {
        self.server.membership.latest()
    }

    /// The ensemble that this leader must propose because enough servers list it in their
    /// configurations: a quorum of the ensemble in force and a quorum of the new one, which is also
    /// synchronised. The caller sets the version.
    #[must_use]
    pub fn demanded_ensemble(&self) -> Option<Ensemble> {
        self.leader()?.demanded(&self.server)
    }

    /// Whether this server leads and would have a quorum of `ensemble` with its synchronised
    /// followers, not counting those that are about to leave. Without such a quorum, a
    /// reconfiguration could block all commits. Java: `Leader.isQuorumSynced`.
    #[must_use]
    pub fn is_in_step(&self, ensemble: &Ensemble) -> bool {
        self.leader()
            .is_some_and(|leader| leader.is_quorum_synced(ensemble, &self.server))
    }
}
