//! Lets the console and `roo undo` restore a deleted node from the transaction logs, together with the descendants
//! that were removed by the same recursive delete.

use std::collections::{BTreeMap, HashMap};
use std::time::Duration;

use bytes::Bytes;
use roo_client::NodeKind;
use roo_client::subtree::{self, Atomicity, Change, Entry};
use roo_history::changes::Operation;
use roo_history::deletion::{DeletedNode, RecursiveDelete};
use roo_history::error::HistoryError;
use roo_history::history::History;
use roo_history::replay::Replay;
use roo_proto::acl::{Acl, PERM_READ};
use roo_proto::ids::{SessionId, Zxid};
use roo_proto::path::is_under;
use roo_proto::txn::TxnHeader;
use roo_server::access::Principal;
use roo_server::storage::load_settings;
use roo_state::access::permits;
use roo_state::rules::Rules;
use roo_state::tree::{NodeKind as StoredKind, kind_of};
use roo_status::responses::Undo;
use roo_store::error::StoreError;
use serde::Serialize;

use super::changes::acl_or_open;
use super::history::ChangeKind;
use super::tree::{self, parent};
use super::visibility::{ProtectedDeletions, may_discover};
use super::{Console, ConsoleError};

/// The maximum bytes of data and ACLs in one restore.
const MAX_RESTORED_BYTES: usize = 64 * 1024 * 1024;

/// Nodes by their paths, each after its parent.
type Nodes = Vec<(String, Entry)>;

/// The numbers of nodes that were and weren't restored.
#[derive(Clone, Copy, Debug, Serialize)]
pub(crate) struct Undeleted {
    pub restored: usize,
    /// Nodes that were ephemeral, or that the user couldn't read.
    pub skipped: usize,
    /// See [`RecursiveDelete::earlier_deletions`].
    pub earlier: usize,
}

/// What undoing a recursive delete would restore.
struct Plan {
    nodes: Nodes,
    skipped: usize,
    earlier: usize,
    /// The last transaction of the delete.
    last: TxnHeader,
}

impl Console {
    /// Restores the subtree at `root`. `zxid` is the transaction that deleted `root` itself.
    ///
    /// # Errors
    /// If the logs don't reach back that far, or the user may not create the nodes.
    pub(crate) async fn undelete(
        &self,
        principal: &Principal,
        root: &str,
        zxid: Zxid,
    ) -> Result<Undeleted, ConsoleError> {
        let (exists, _) = self.existence_and_owner(principal, root)?;
        if exists {
            return Err(ConsoleError::Exists);
        }
        let plan = self.plan_undelete(principal, root, zxid).await?;
        Ok(Undeleted {
            skipped: plan.skipped,
            earlier: plan.earlier,
            restored: self.restore(principal, plan.nodes).await?,
        })
    }

    /// Describes the latest recursive delete that has hit `path`. With the `confirmed` zxid from such a
    /// description, restores the nodes that are still missing.
    pub(super) async fn undo_deletion(
        &self,
        principal: &Principal,
        path: &str,
        confirmed: Option<Zxid>,
    ) -> Result<Undo, ConsoleError> {
        const LISTED_PATHS: usize = 20;
        let exists = |path: &str| self.shared.state.read().tree.find(path).is_some();
        let mut ancestors = path.match_indices('/').skip(1).map(|(at, _)| &path[..at]);
        let root = ancestors.find(|it| !exists(it)).unwrap_or(path);
        self.existence_and_owner(principal, root)?;
        let zxid = confirmed.or_else(|| self.latest_deletion(root)).ok_or_else(|| ConsoleError::Invalid(format!("this server's latest logs have no deletion at or below {root:.200}; `roo restore` can read older logs and backups")))?;
        let mut plan = self.plan_undelete(principal, root, zxid).await?;
        let (total, session) = (plan.nodes.len(), plan.last.client_id);
        plan.nodes.retain(|(path, _)| !exists(path));
        let client = self
            .look_up_sessions(vec![session])
            .await
            .remove(&session)
            .unwrap_or_default();
        let mut undo = Undo {
            path: root.to_owned(),
            zxid: zxid.to_string(),
            deleted_at: plan.last.time,
            session: SessionId(session).to_string(),
            address: client.address,
            user: client.user,
            nodes: plan.nodes.len(),
            first_paths: plan
                .nodes
                .iter()
                .take(LISTED_PATHS)
                .map(|(path, _)| format!("{path:.1000}"))
                .collect(),
            existing: total - plan.nodes.len(),
            skipped: plan.skipped,
            earlier: plan.earlier,
            is_restored: confirmed.is_some(),
        };
        if undo.is_restored {
            undo.nodes = self.restore(principal, plan.nodes).await?;
        }
        Ok(undo)
    }

    /// The last deletion at or below `root`. A recursive delete may have stopped before it reached `root`.
    fn latest_deletion(&self, root: &str) -> Option<Zxid> {
        let mut latest = None;
        for log in self.latest_logs() {
            self.scan_log(&log, &mut |header, write| {
                let is_root =
                    write.path == root && ChangeKind::from(write.operation) == ChangeKind::Deleted;
                if is_root || (write.operation == Operation::Delete && is_under(write.path, root)) {
                    latest = latest.max(Some(header.zxid));
                }
            });
            if latest.is_some() {
                break;
            }
        }
        latest
    }

    /// Reads the nodes at and below `root` that the recursive delete ending with `zxid` has removed.
    async fn plan_undelete(
        &self,
        principal: &Principal,
        root: &str,
        zxid: Zxid,
    ) -> Result<Plan, ConsoleError> {
        self.require_parent(root)?;
        let protected = ProtectedDeletions::read(self, principal, |it| is_under(root, it));
        if protected.any_since(zxid) || zxid < protected.last_switch {
            return Err(ConsoleError::NoPermission);
        }
        let deletion = self.find_deletion(root, zxid).ok_or(ConsoleError::NoNode)?;
        let _guard = self.replay_lock.lock().await;
        let mut replay = self.replay_to(deletion.zxid_before())?;
        let rules = load_settings(&self.config).rules;
        let (mut deleted, mut bytes) = (BTreeMap::new(), 0);
        let read = deletion.nodes(&self.local_history(), &mut replay, &mut |node| {
            bytes += entry_size(node);
            if bytes <= MAX_RESTORED_BYTES {
                deleted.insert(node.path.to_owned(), restorable_entry(node, &rules));
            }
        });
        drop(replay);
        read.map_err(|error| unreadable_logs(&error))?;
        if bytes > MAX_RESTORED_BYTES {
            let text =
                "This is too much data: restore a smaller part of the tree, or use roo restore.";
            return Err(ConsoleError::Invalid(text.into()));
        }
        if deleted.values().all(Option::is_none) {
            let text = "An ephemeral node can't be restored: it belongs to its session. For an earlier delete, name one of its nodes.";
            return Err(ConsoleError::Invalid(text.into()));
        }
        let total = deleted.len();
        let nodes = self.readable_nodes(principal, root, deleted);
        if nodes.is_empty() {
            return Err(ConsoleError::NoPermission);
        }
        Ok(Plan {
            skipped: total - nodes.len(),
            nodes,
            earlier: deletion.earlier_deletions(),
            last: deletion.last(),
        })
    }

    /// The deleted nodes that the user could read, together with their ancestors.
    fn readable_nodes(
        &self,
        principal: &Principal,
        root: &str,
        deleted: BTreeMap<String, Option<Entry>>,
    ) -> Nodes {
        let (mut nodes, mut readable) = (Vec::new(), HashMap::new());
        // In sorted order, parents come before their children.
        for (path, entry) in deleted {
            let is_parent_readable = readable.get(parent(&path)).copied().unwrap_or_else(|| {
                let state = self.shared.state.read();
                path == root
                    || (tree::find(&state, principal, parent(&path)).is_ok()
                        && may_discover(&state, principal, root, parent(&path)))
            });
            let entry = entry.filter(|it| {
                is_parent_readable
                    && (self.config.skip_acl || permits(&it.acl, PERM_READ, &principal.ids))
            });
            readable.insert(path.clone(), entry.is_some());
            nodes.extend(entry.map(|it| (path, it)));
        }
        nodes
    }

    /// Reconstructs the recursive delete that ended with the transaction `zxid`. `None` unless the
    /// recent logs show that this transaction deleted a node at or below `root`.
    fn find_deletion<'p>(&self, root: &'p str, zxid: Zxid) -> Option<RecursiveDelete<'p>> {
        let mut logs = self.latest_logs();
        logs.retain(|log| log.zxid <= zxid);
        let mut root_deletion = None;
        self.scan_log(logs.first()?, &mut |header, write| {
            let kind = ChangeKind::from(write.operation);
            if (header.zxid, kind) == (zxid, ChangeKind::Deleted) && is_under(write.path, root) {
                root_deletion = Some(*header);
            }
        });
        let mut deletion = RecursiveDelete::ending_with(root_deletion?, root);
        for log in logs.iter().rev() {
            self.scan_log(log, &mut |header, write| deletion.observe(header, &write));
        }
        Some(deletion)
    }

    /// This server's snapshots and logs.
    pub(super) fn local_history(&self) -> History {
        let (snapshots, logs) = (&self.dir.snapshots, &self.dir.logs);
        History::open(&self.disk, snapshots, logs, load_settings(&self.config))
    }

    /// Rebuilds the state at `zxid`. The caller must hold `replay_lock` while the state is in memory.
    fn replay_to(&self, zxid: Zxid) -> Result<Replay, ConsoleError> {
        let tree_bytes = self.shared.state.read().tree.memory();
        if self.shared.memory.remaining_bytes(tree_bytes) < tree_bytes {
            let text = "The server has too little memory for this. Use roo restore.";
            return Err(ConsoleError::Invalid(text.into()));
        }
        let replay = self.local_history().state_from(zxid, zxid);
        replay.map_err(|error| match error {
            HistoryError::Store(error) => unreadable_logs(&error),
            _ => {
                let text = "The server's snapshots and logs don't go back that far. Use roo restore with a backup.";
                ConsoleError::Invalid(text.into())
            }
        })
    }

    /// Recreates those of `nodes` that don't exist, and returns how many were created.
    async fn restore(&self, principal: &Principal, nodes: Nodes) -> Result<usize, ConsoleError> {
        let client = self.session(principal).await?;
        let creations = nodes.into_iter().filter_map(|(path, mut entry)| {
            let is_missing = self.shared.state.read().tree.find(&path).is_none();
            entry.acl = acl_or_open(entry.acl);
            Some((path, entry.into_create().filter(|_| is_missing)?))
        });
        let creations: Vec<_> = creations.collect();
        let written =
            subtree::write(&client, &creations, Atomicity::split(usize::MAX), |_| {}).await;
        let total = creations.len();
        match written {
            Ok(()) => {
                let advances = self.plan_sequences(&creations);
                let written =
                    subtree::write(&client, &advances, Atomicity::split(usize::MAX), |_| {}).await;
                written.map(|()| total).map_err(|it| ConsoleError::Failed(format!("The nodes were restored, but new sequential nodes may collide with them: {}.", it.error.reason())))
            }
            Err(partial) if partial.done == 0 => Err(partial.error.into()),
            Err(partial) => Err(ConsoleError::Failed(format!(
                "Only {} of {total} nodes were restored: {}.",
                partial.done,
                partial.error.reason()
            ))),
        }
    }

    /// Raises the counters of parents, so that new sequential nodes come after the restored ones.
    fn plan_sequences(&self, restored: &[(String, Change)]) -> Vec<(String, Change)> {
        const DIGITS: usize = 10;
        // Each step is a create and a delete. Larger numbers are mostly timestamps.
        let mut steps_left: u32 = 1_000_000;
        let mut highest = BTreeMap::new();
        for (path, _) in restored {
            let digits = path.get(path.len().saturating_sub(DIGITS)..);
            if let Some(number) = digits
                .and_then(|it| it.parse::<u32>().ok())
                .filter(|it| *it < steps_left)
            {
                let entry = highest.entry(parent(path)).or_default();
                *entry = number.max(*entry);
            }
        }
        let advances = highest.into_iter().filter_map(|(path, number)| {
            let state = self.shared.state.read();
            let next =
                roo_client::internals::next_sequence(&state.tree.stat(state.tree.find(path)?));
            let count = u32::try_from(i64::from(number) - next).ok()? + 1;
            steps_left = steps_left.checked_sub(count)?;
            let child = roo_client::internals::COUNTER_CHILD.to_owned();
            Some((path.to_owned(), Change::AdvanceSequence { child, count }))
        });
        advances.collect()
    }

    fn require_parent(&self, path: &str) -> Result<(), ConsoleError> {
        if self.shared.state.read().tree.find(parent(path)).is_none() {
            let text = "The parent of this node was deleted, too. Restore the parent.";
            return Err(ConsoleError::Invalid(text.into()));
        }
        Ok(())
    }
}

fn unreadable_logs(error: &StoreError) -> ConsoleError {
    tracing::warn!(%error, "the console can't read the logs");
    ConsoleError::DataDirUnreadable
}

/// The content needed to recreate a node. `None` if it's ephemeral, and so can't be recreated for
/// its session.
fn restorable_entry(node: &DeletedNode<'_>, rules: &Rules) -> Option<Entry> {
    let kind = match kind_of(node.owner, rules) {
        StoredKind::Ephemeral(_) => return None,
        StoredKind::Persistent => NodeKind::Persistent,
        StoredKind::Container => NodeKind::Container,
        StoredKind::Ttl(ms) => NodeKind::PersistentTtl(Duration::from_millis(ms.unsigned_abs())),
    };
    Some(Entry {
        data: node.data.map(Bytes::copy_from_slice),
        acl: node.acl.to_vec(),
        kind: Some(kind),
        ..Entry::default()
    })
}

/// The bytes that a node takes in a [`Plan`]. Nodes in the tree share their ACLs, but each entry has
/// its own copy.
fn entry_size(node: &DeletedNode<'_>) -> usize {
    let acl_size = |acl: &Acl| size_of::<Acl>() + acl.id.scheme.len() + acl.id.id.len();
    let acl_bytes: usize = node.acl.iter().map(acl_size).sum();
    size_of::<Entry>() + node.path.len() + node.data.map_or(0, <[u8]>::len) + acl_bytes
}
