//! What must hold at the end of every scenario.

use anyhow::{Context, Result, ensure};
use roo_testkit::session::Session;
use roo_testkit::wait::Wait;

use super::trees::{self, CONFIG, Tree};
use super::{Ensemble, digests, logs};

/// How an Apache server complains about gRPC. Our servers try it if something else accepts connections
/// for a server that isn't running, as proxies do.
const GRPC_REFUSED: &str = "Unreasonable length = 774901002";

/// What a server repeats at every start after several disk faults.
const FAILING_DISK: &str = "the disk is failing";

impl Ensemble {
    /// Checks that all members take writes, have lost none, and have the same nodes, sessions and
    /// digests, and that no server has logged an unexpected error. Returns the nodes.
    pub(crate) fn verify(&mut self) -> Result<Tree> {
        self.verify_after(Ok(()))
    }

    /// Like [`Self::verify`], but only checks the logs if the script has failed. An error there
    /// often explains the failure.
    pub(super) fn verify_after(&mut self, script: Result<()>) -> Result<Tree> {
        let tree = script.and_then(|()| self.check_data());
        match (tree, self.check_logs()) {
            (Err(error), Err(logged)) => Err(error).context(logged),
            (tree, logged) => logged.and(tree),
        }
    }

    fn has_proxies(&self) -> bool {
        self.cluster.proxies().next().is_some()
    }

    fn check_data(&mut self) -> Result<Tree> {
        self.cluster.check()?;
        let members = self.members();
        ensure!(!members.is_empty(), "no server is left to check");
        self.check_service(&members)?;
        self.check_digests(&members)?;
        let servers = Vec::from_iter(members.iter().map(|it| &self.cluster[*it]));
        // With proxies, each server has another list of servers.
        let tree = trees::await_equal(&servers, |path| path != CONFIG || !self.has_proxies())?;
        let (count, nodes) = (members.len(), tree.len());
        println!(
            "ok {count} servers have all writes, and the same {nodes} nodes, sessions and digests"
        );
        Ok(tree)
    }

    /// Checks that the members agree on the digests of new transactions, and on the earlier ones.
    /// Beside Apache's servers, those may be wrong if a server got a snapshot during writes.
    fn check_digests(&self, members: &[usize]) -> Result<()> {
        let mismatches = || {
            let count = |it: &usize| self.cluster[*it].metric("zk_digest_mismatches_count");
            Vec::from_iter(members.iter().map(count))
        };
        let before = mismatches();
        let record = || self.record_digest(self.open(members[0])?, "/digests");
        let since = Wait::DEFAULT.until_ok("the servers record a digest", record)?;
        digests::agree(&self.addresses(members), since)?;
        let after = mismatches();
        ensure!(before == after, "more wrong digests: {before:?}, {after:?}");
        let mut exact = members.to_vec();
        if self.cluster.is_mixed() {
            exact.retain(|it| !logs::may_have_applied_twice(&self.cluster[*it]));
        }
        digests::agree(&self.addresses(&exact), 0)
    }

    /// Creates a node and changes it until all servers have recorded another digest. Returns the zxid
    /// of the first change.
    pub(crate) fn record_digest(&self, mut session: Session, path: &str) -> Result<i64> {
        /// Java: `DataTree.DIGEST_LOG_INTERVAL`.
        const INTERVAL: i64 = 128;
        session.ensure_node(path)?;
        let first = session.set(path, b"")?;
        while session.set(path, b"")? / INTERVAL == first / INTERVAL {}
        let end = format!("{path}/end");
        session.ensure_node(&end)?;
        session.close()?;
        self.await_node(&end, true)?;
        Ok(first)
    }

    /// Checks that no server has logged an error that the scenario doesn't explain.
    pub(crate) fn check_logs(&self) -> Result<()> {
        let mut complaints = Vec::new();
        for server in self.servers() {
            let mut errors = logs::unexpected(&self.log_without_disk_faults(server), self.errors);
            errors.retain(|it| !(self.has_proxies() && it.contains(GRPC_REFUSED)));
            errors.retain(|it| !(self.disks[server].has_failed() && it.contains(FAILING_DISK)));
            let name = self.name(server);
            complaints.extend(errors.iter().map(|it| format!("{name}: {it}")));
        }
        let (count, text) = (complaints.len(), complaints.join("\n"));
        ensure!(count == 0, "{count} errors in the logs:\n{text}");
        Ok(())
    }
}
