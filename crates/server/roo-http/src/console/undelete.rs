//! Lets the console restore a deleted node from the transaction logs, together with the descendants
//! that were removed by the same recursive delete.

use std::collections::{BTreeMap, HashSet};

use roo_backup::moment::Moment;
use roo_history::deletion::RecursiveDelete;
use roo_proto::acl::PERM_READ;
use roo_proto::ids::Zxid;
use roo_proto::path::is_under;
use roo_server::access::Principal;
use roo_server::storage::load_settings;
use roo_state::access::permits;
use serde::Serialize;

use super::changes::{MAX_RESTORED_BYTES, too_much_data};
use super::history::ChangeKind;
use super::trash::{entry_size, parent, restorable_entry};
use super::visibility::ProtectedDeletions;
use super::{Console, ConsoleError};

/// The numbers of nodes that were and weren't restored.
#[derive(Clone, Copy, Debug, Serialize)]
pub(crate) struct Undeleted {
    pub restored: usize,
    /// Nodes that were ephemeral, or that the user couldn't read.
    pub skipped: usize,
    /// See [`RecursiveDelete::earlier_deletions`].
    pub earlier: usize,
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
        self.require_parent(root)?;
        let protected = ProtectedDeletions::read(self, principal, |it| is_under(root, it));
        if protected.any_since(zxid) || zxid < protected.last_switch {
            return Err(ConsoleError::NoPermission);
        }
        let deletion = self.find_deletion(root, zxid).ok_or(ConsoleError::NoNode)?;
        let (mut replay, _guard) = self.replay_to(Moment::Zxid(deletion.zxid_before())).await?;
        let rules = load_settings(&self.config).rules;
        let (mut deleted, mut bytes) = (BTreeMap::new(), 0);
        let read = deletion.nodes(&self.local_history(), &mut replay, &mut |node| {
            bytes += entry_size(node);
            if bytes <= MAX_RESTORED_BYTES {
                deleted.insert(
                    node.path.to_owned(),
                    restorable_entry(node, &rules).map(|(_, entry)| entry),
                );
            }
        });
        drop(replay);
        read.map_err(|error| {
            tracing::warn!(%error, "the console can't read the logs");
            ConsoleError::DataDirUnreadable
        })?;
        if bytes > MAX_RESTORED_BYTES {
            return Err(too_much_data());
        }
        if !matches!(deleted.get(root), Some(Some(_))) {
            let text = "An ephemeral node can't be restored: it belongs to its session.";
            return Err(ConsoleError::Invalid(text.into()));
        }
        let total = deleted.len();
        let (mut nodes, mut readable) = (Vec::new(), HashSet::from([parent(root).to_owned()]));
        // In sorted order, parents come before their children.
        for (path, entry) in deleted {
            if let Some(entry) = entry
                && readable.contains(parent(&path))
                && (self.config.skip_acl || permits(&entry.acl, PERM_READ, &principal.ids))
            {
                readable.insert(path.clone());
                nodes.push((path, entry));
            }
        }
        if nodes.is_empty() {
            return Err(ConsoleError::NoPermission);
        }
        Ok(Undeleted {
            skipped: total - nodes.len(),
            restored: self.restore(principal, nodes).await?,
            earlier: deletion.earlier_deletions(),
        })
    }

    /// Reconstructs the recursive delete that ended with the transaction `zxid`. `None` unless the
    /// recent logs show that this transaction deleted `root`.
    fn find_deletion<'p>(&self, root: &'p str, zxid: Zxid) -> Option<RecursiveDelete<'p>> {
        let mut logs = self.latest_logs();
        logs.retain(|log| log.zxid <= zxid);
        let mut root_deletion = None;
        self.scan_log(logs.first()?, &mut |header, write| {
            let kind = ChangeKind::from(write.operation);
            if (header.zxid, write.path, kind) == (zxid, root, ChangeKind::Deleted) {
                root_deletion = Some(*header);
            }
        });
        let mut deletion = RecursiveDelete::ending_with(root_deletion?, root);
        for log in logs.iter().rev() {
            self.scan_log(log, &mut |header, write| deletion.observe(header, &write));
        }
        Some(deletion)
    }
}
