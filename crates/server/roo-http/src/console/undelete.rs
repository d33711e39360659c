//! Restores a deleted node from the logs, with the descendants that were deleted along with it.

use std::collections::{BTreeMap, HashSet};

use roo_backup::moment::Moment;
use roo_history::deletion::RecursiveDelete;
use roo_proto::acl::PERM_READ;
use roo_proto::ids::Zxid;
use roo_server::access::Principal;
use roo_server::storage::load_settings;
use roo_state::access::permits;
use serde::Serialize;

use super::changes::{CONSOLE_RESTORED_BYTES, too_much_data};
use super::history::ChangeKind;
use super::trash::{entry, entry_size, parent};
use super::{Console, ConsoleError};

/// How many nodes came back, and how many didn't.
#[derive(Clone, Copy, Debug, Serialize)]
pub(crate) struct Undeleted {
    pub restored: usize,
    /// Nodes that were ephemeral, or that the user couldn't read.
    pub skipped: usize,
    /// See [`RecursiveDelete::earlier`].
    pub earlier: usize,
}

impl Console {
    /// Restores the subtree whose top node the transaction `zxid` has deleted.
    ///
    /// # Errors
    /// If the logs don't reach back that far, or the user may not create the nodes.
    pub(crate) async fn undelete(
        &self,
        principal: &Principal,
        top: &str,
        zxid: Zxid,
    ) -> Result<Undeleted, ConsoleError> {
        let (exists, _) = self.owner(principal, top)?;
        if exists {
            return Err(ConsoleError::Exists);
        }
        self.require_parent(top)?;
        let deletion = self.find_deletion(top, zxid).ok_or(ConsoleError::NoNode)?;
        let (mut replay, _guard) = self.replay_to(Moment::Zxid(deletion.before())).await?;
        let rules = load_settings(&self.config).rules;
        let (mut deleted, mut bytes) = (BTreeMap::new(), 0);
        let read = deletion.nodes(&self.own_history(), &mut replay, &mut |node| {
            bytes += entry_size(node);
            if bytes <= CONSOLE_RESTORED_BYTES {
                deleted.insert(
                    node.path.to_owned(),
                    entry(node, &rules).map(|(_, entry)| entry),
                );
            }
        });
        drop(replay);
        read.map_err(|error| {
            tracing::warn!(%error, "the console can't read the logs");
            ConsoleError::NoFiles
        })?;
        if bytes > CONSOLE_RESTORED_BYTES {
            return Err(too_much_data());
        }
        if !matches!(deleted.get(top), Some(Some(_))) {
            let text = "An ephemeral node can't be restored: it belongs to its session.";
            return Err(ConsoleError::Invalid(text.into()));
        }
        let total = deleted.len();
        let (mut nodes, mut readable) = (Vec::new(), HashSet::from([parent(top).to_owned()]));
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
            earlier: deletion.earlier(),
        })
    }

    /// `None` unless the latest logs say that this transaction has deleted the node.
    fn find_deletion<'p>(&self, top: &'p str, zxid: Zxid) -> Option<RecursiveDelete<'p>> {
        let mut logs = self.latest_logs();
        logs.retain(|log| log.zxid <= zxid);
        let mut last = None;
        self.changes_in(logs.first()?, &mut |header, write| {
            let what = ChangeKind::from(write.operation);
            if (header.zxid, write.path, what) == (zxid, top, ChangeKind::Deleted) {
                last = Some(*header);
            }
        });
        let mut deletion = RecursiveDelete::ending_with(last?, top);
        for log in logs.iter().rev() {
            self.changes_in(log, &mut |header, write| deletion.observe(header, &write));
        }
        Some(deletion)
    }
}
