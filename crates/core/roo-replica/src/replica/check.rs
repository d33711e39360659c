//! Asserts the replica's invariants, which are documented at the fields that they constrain.
//!
//! Debug builds run the checks after every event and every commit, so they must take constant time.
//! A failure is a bug in this server: no input from a peer or a client may cause one.

use super::Replica;
use super::roles::RoleState;
use crate::lease::Lease;
use crate::server::InFlight;

impl Replica {
    /// Checks the invariants.
    pub(super) fn check(&self) {
        let server = &self.server;
        assert!(server.zab_effects.is_empty(), "unexecuted Zab effects");
        assert!(
            !server.is_batching && server.batch.count() == 0,
            "unfinished batch"
        );
        if server.zab.is_none() {
            assert!(self.ready.is_empty(), "commit work without Zab");
            assert!(self.snapshots.is_empty(), "snapshot transfer without Zab");
            assert_eq!(server.lease, Lease::UNLIMITED, "lease without Zab");
        }
        self.check_role();
        self.check_in_flight();
        server.sessions.check();
        server.snapshotting.check();
        server.digests.check();
    }

    fn check_role(&self) {
        let has_zab = self.server.zab.is_some();
        match &self.role_state {
            RoleState::Standalone(proposer) => {
                assert!(!has_zab, "standalone with Zab");
                proposer.check();
            }
            RoleState::Leading(leader) => {
                assert!(has_zab, "leader without Zab");
                leader.check();
                let rounds = &self.server.rounds;
                let open_rounds = rounds.requested.checked_sub(rounds.answered);
                assert!(matches!(open_rounds, Some(0 | 1)), "rounds out of order");
            }
            RoleState::Learning(_) => assert!(has_zab, "learner without Zab"),
            RoleState::Looking { .. } | RoleState::ReadOnly => {}
        }
    }

    /// Checks only the oldest and the newest pending request, because the queue can be long.
    fn check_in_flight(&self) {
        let (queue, role) = (&self.server.in_flight, &self.role_state);
        let proposed = role.proposer().map(|proposer| proposer.proposed);
        for entry in queue.front().into_iter().chain(queue.back()) {
            let fits_role = match entry {
                InFlight::Txn { header, .. } => proposed.is_some_and(|last| header.zxid <= last),
                InFlight::Forwarded { .. } => {
                    matches!(role, RoleState::Learning(_) | RoleState::Looking { .. })
                }
                InFlight::Sync(_) => matches!(role, RoleState::Learning(_)),
                InFlight::LearnerSync { .. } => matches!(role, RoleState::Leading(_)),
                InFlight::Held(_) | InFlight::Read { .. } | InFlight::StatusReply { .. } => true,
            };
            assert!(fits_role, "pending request left over from another role");
        }
        if let Some(InFlight::Txn { header, .. }) = queue.back() {
            assert_eq!(Some(header.zxid), proposed, "last proposal isn't queued");
        }
    }
}
