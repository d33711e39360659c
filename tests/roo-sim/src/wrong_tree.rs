//! A tree that differs from the others', although its server's files have valid checksums. Only the
//! comparison of digests can find that.
//!
//! The fault changes the data of `/zookeeper`, which the digest covers and no client reads, so all
//! checks of the clients' replies still apply.

use roo_proto::path;
use roo_proto::txn::{Txn, TxnHeader};
use roo_state::state::State;

use crate::invariants::is_quorum;
use crate::process::Process;
use crate::run::{end_if_waiting_for_operator, liveness_timeout_ms};
use crate::world::World;

/// How often the leader is restarted while digests differ.
const MAX_RESTARTS: usize = 3;

fn is_wrong(state: &State) -> bool {
    let data = state.tree.find(path::ZOOKEEPER);
    let data = data.and_then(|node| state.tree.data(node));
    data.is_some_and(|data| !data.is_empty())
}

fn has_wrong_tree(process: &mut Process) -> bool {
    process.full_server().is_some_and(|it| is_wrong(&it.state))
}

impl World {
    /// Changes a server's tree, unless the servers that were always right would then be no quorum.
    pub(crate) fn change_tree(&mut self) {
        let server = self.victim();
        if !self.is_right_without(server) {
            return;
        }
        let data = self.rng.next_u64().to_be_bytes().to_vec();
        let Some(full_server) = self.servers[server].full_server() else {
            return;
        };
        let state = &mut full_server.state;
        let header = TxnHeader {
            client_id: 0,
            cxid: 0,
            zxid: state.last_zxid(),
            time: 0,
        };
        let txn = Txn::SetData {
            path: path::ZOOKEEPER.into(),
            data: Some(data.into()),
            version: 0,
        };
        state.apply(&header, txn, &mut Vec::new());
        self.servers[server].health.had_wrong_tree = true;
        self.counts.reach("wrong tree");
    }

    fn is_right_without(&self, server: usize) -> bool {
        is_quorum(self.invariants.durability.active(), |id| {
            let other = self.position(id).filter(|at| *at != server);
            other.is_some_and(|at| !self.servers[at].health.had_wrong_tree)
        })
    }

    /// Notices that a server has got a wrong tree from a leader that wasn't outvoted yet.
    pub(crate) fn note_wrong_tree(&mut self, server: usize) {
        let process = &mut self.servers[server];
        if self.options.wrong_trees > 0 && !process.health.had_wrong_tree && has_wrong_tree(process)
        {
            process.health.had_wrong_tree = true;
            self.counts.reach("wrong tree passed on");
            self.is_beyond_model |= !self.is_right_without(server);
        }
    }

    /// Whether a leader has sent snapshots, and reports a mismatch.
    fn is_undecided(&mut self, leader: usize) -> bool {
        let leader = self.servers[leader].full_server();
        leader.is_some_and(|it| it.has_sent_snapshot && it.replica.has_digest_mismatch())
    }

    /// After the storm, every wrong tree must be replaced. A leader may only report the mismatch if
    /// it has sent snapshots, whose digests don't count; a restart makes it forget them.
    pub(crate) fn await_right_trees(&mut self) {
        if self.options.wrong_trees == 0 {
            return;
        }
        for restarts in 0..=MAX_RESTARTS {
            // A tree that is wrong while nothing is written waits for a regular check.
            let end =
                self.now + (liveness_timeout_ms(&self.options) + 40 * self.options.tick_ms) * 1000;
            // Remember the last undecided leader, because the wait may end during an election.
            let mut leader = None;
            while self.now < end && !self.has_ended() {
                if !self.servers.iter_mut().any(has_wrong_tree) {
                    return;
                }
                self.run_until(self.now + 20_000);
                if let Some(current) = self.leader().filter(|it| leader != Some(*it)) {
                    leader = self.is_undecided(current).then_some(current);
                }
            }
            let Some(leader) = leader.filter(|_| restarts < MAX_RESTARTS && !self.has_ended())
            else {
                break;
            };
            self.counts.reach("undecided digests");
            self.crash(leader);
            self.start(leader);
        }
        end_if_waiting_for_operator(self, &[]);
        self.break_rule("digests", "a server keeps a wrong tree".to_owned());
    }
}

#[cfg(test)]
mod tests {
    use crate::run::tests::run_seeds;

    #[test]
    fn wrong_trees_are_replaced_and_no_others() {
        let counts = run_seeds(20, |options| {
            *options = options.clone().plain();
            (options.clients, options.wrong_trees) = (2, 2_000);
        });
        assert!(counts.reached["divergence"] > 20, "{counts:?}");
    }
}
