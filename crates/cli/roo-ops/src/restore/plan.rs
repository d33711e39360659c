//! Plans the changes that restore a subtree, by comparing the backup with the running ensemble (the
//! live tree). This module does no I/O.

use std::collections::BTreeSet;

use roo_backup::object::Digest;
use roo_client::subtree::{Change, ChangedParts, Difference, EntryRef, Source, diff};
use roo_client::{Bytes, Stat};
use roo_command::terminal;
use roo_proto::path::{QUOTA, QUOTA_LIMITS, ZOOKEEPER, is_under, split};

use crate::backup::nodes::{change_text, kind_text, node_text};
use crate::files::text::{self, data_preview};

/// What may be overwritten.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Rules {
    /// Overwrite nodes even if they were changed after the backup.
    pub(super) overwrite: bool,
    /// Delete nodes that the backup doesn't have.
    pub(super) delete: bool,
}

/// The changes to make, in order, and what is left alone.
#[derive(Debug, Default)]
pub(super) struct Plan {
    pub(super) changes: Vec<(String, Change)>,
    /// The quotas to set after `changes`, as (path, limits in their stored text format).
    pub(super) quotas: Vec<(String, String)>,
    /// A line of output for each planned change.
    pub(super) lines: Vec<String>,
    /// A line of output for each difference that won't be restored.
    pub(super) notes: Vec<String>,
    /// The number of ephemeral nodes in the backup, which aren't restored.
    pub(super) skipped_ephemerals: usize,
}

/// Plans the restore of the subtree at `top`, including any of its ancestors that are missing.
pub(super) fn compare(backup: &dyn Source, live: &dyn Source, top: &str, rules: Rules) -> Plan {
    let mut plan = Plan::default();
    plan.raise_counters(backup, live, top);
    let mut ancestors: Vec<&str> = parents(top).collect();
    ancestors.reverse();
    for parent in ancestors {
        if let (Some(node), None) = (backup.entry(parent), live.entry(parent)) {
            plan.create(parent, &node);
        }
    }
    let differences = diff(live, backup, top);
    // Ephemeral nodes belong to running clients, so the nodes above them can't be deleted.
    let in_use: BTreeSet<&str> = differences
        .iter()
        .filter(|difference| difference.before.is_some_and(|live| live.is_ephemeral()))
        .flat_map(|difference| parents(&difference.path))
        .collect();
    for Difference {
        path,
        before,
        after,
    } in &differences
    {
        match (before, after) {
            _ if is_under(path, ZOOKEEPER) => {}
            (None, Some(_)) if is_below_ephemeral(live, path) => plan.notes.push(format!(
                "skip    {}  below an ephemeral node of a running client",
                text::path(path)
            )),
            (None, Some(node)) => plan.create(path, node),
            (Some(live), Some(node)) => plan.change(path, live, node, rules),
            (Some(_), None) if in_use.contains(path.as_ref()) => plan.notes.push(format!(
                "keep    {}  not in the backup, but clients have ephemeral nodes below it",
                text::path(path)
            )),
            (Some(live), None) => plan.plan_extra_node(path, live, rules),
            (None, None) => {}
        }
    }
    plan.plan_quotas(backup, live, top, rules);
    // Deletions go first, in reverse order so that children are deleted before their parents.
    let is_deletion = |(_, change): &mut (String, Change)| matches!(change, Change::Delete { .. });
    let mut deletions: Vec<_> = plan.changes.extract_if(.., is_deletion).collect();
    deletions.reverse();
    deletions.append(&mut plan.changes);
    plan.changes = deletions;
    plan
}

/// The ancestors of `path`, nearest first, without the root.
pub(super) fn parents(path: &str) -> impl Iterator<Item = &str> {
    let pairs = std::iter::successors(split(path), |(parent, _)| split(parent));
    pairs
        .map(|(parent, _)| parent)
        .take_while(|parent| *parent != "/")
}

/// Whether a node can't be created because a node above it is ephemeral now.
fn is_below_ephemeral(live: &dyn Source, path: &str) -> bool {
    let nearest = parents(path).find_map(|parent| live.entry(parent));
    nearest.is_some_and(|parent| parent.is_ephemeral())
}

/// Whether the differing data or ACL of a live node may be newer than the backup's.
///
/// Times come from the clocks of different leaders, and zxids can only be compared within an
/// ensemble and those restored from it (ADR 0030). Neither is reliable alone, so the node counts as
/// newer if either says so.
fn is_newer(live: &Stat, backup: &Stat, data_differs: bool, acl_differs: bool) -> bool {
    // The ACL version of a recreated node restarts at 0, so it can't be compared.
    let was_recreated = live.czxid != backup.czxid;
    (data_differs && (live.mzxid > backup.mzxid || live.mtime > backup.mtime))
        || (acl_differs && (was_recreated || live.aversion > backup.aversion))
}

impl Plan {
    fn push_change(&mut self, path: &str, change: Change) {
        self.changes.push((path.to_owned(), change));
    }

    fn create(&mut self, path: &str, node: &EntryRef<'_>) {
        let Some(create) = node.to_entry().into_restore() else {
            self.skipped_ephemerals += 1;
            return;
        };
        let line = format!("create  {}  {}", text::path(path), node_text(node));
        self.lines.push(line);
        self.push_change(path, create);
    }

    fn change(&mut self, path: &str, live: &EntryRef<'_>, node: &EntryRef<'_>, rules: Rules) {
        let parts = ChangedParts::between(live, node);
        let name = text::path(path);
        if parts.kind {
            let text = format!("keep    {name}  {} in the ensemble", kind_text(live));
            self.notes.push(text);
        }
        if live.is_ephemeral() || node.is_ephemeral() {
            return;
        }
        // Setting data can't restore the difference between null and empty data.
        let data = live.data.unwrap_or_default() != node.data.unwrap_or_default();
        if !data && !parts.acl {
            return;
        }
        let text = change_text(live, node);
        if !rules.overwrite && is_newer(&live.stat, &node.stat, data, parts.acl) {
            let when = if live.stat.mtime > node.stat.mtime {
                format!(
                    "changed after the backup, at {}",
                    terminal::utc(live.stat.mtime)
                )
            } else {
                "may have changed after the backup".to_owned()
            };
            self.notes
                .push(format!("keep    {name}  {when}; --overwrite:{text}"));
            return;
        }
        self.lines.push(format!("change  {name} {text}"));
        if data {
            let data = Bytes::copy_from_slice(node.data.unwrap_or_default());
            self.push_change(path, Change::overwrite(data, &node.stat, &live.stat));
        }
        if parts.acl {
            let (acl, version) = (node.acl.to_vec(), live.stat.aversion.into());
            self.push_change(path, Change::SetAcl { acl, version });
        }
    }

    /// Handles a live node that isn't in the backup: deletes it if `rules` allow that.
    fn plan_extra_node(&mut self, path: &str, live: &EntryRef<'_>, rules: Rules) {
        let name = text::path(path);
        if live.is_ephemeral() {
            // It belongs to a client that is running now.
            return;
        }
        if !rules.delete {
            self.notes.push(format!(
                "keep    {name}  not in the backup, created at {}; --delete deletes it",
                terminal::utc(live.stat.ctime)
            ));
            return;
        }
        self.lines
            .push(format!("delete  {name}  {}", data_preview(live.data)));
        let version = live.stat.version.into();
        self.push_change(path, Change::Delete { version });
    }

    /// Raises the versions and sequence counters of the nodes that exist, for example because an
    /// application has created them again. Otherwise, it would get numbers that it has already
    /// used.
    fn raise_counters(&mut self, backup: &dyn Source, live: &dyn Source, top: &str) {
        for path in backup.paths(top) {
            let (Some(node), Some(current)) = (backup.entry(&path), live.entry(&path)) else {
                continue;
            };
            if node.is_ephemeral() || current.is_ephemeral() || is_under(&path, ZOOKEEPER) {
                continue;
            }
            for change in Change::catch_up(node, current.data, &current.stat) {
                let what = match change {
                    Change::RaiseSequence { .. } => "sequence counter",
                    _ => "version",
                };
                self.lines
                    .push(format!("raise   {}  its {what}", text::path(&path)));
                self.push_change(&path, change);
            }
        }
    }

    fn plan_quotas(&mut self, backup: &dyn Source, live: &dyn Source, top: &str, rules: Rules) {
        let quota_root = if top == "/" {
            QUOTA.to_owned()
        } else {
            format!("{QUOTA}{top}")
        };
        for limits in backup.paths(&quota_root) {
            let node = limits
                .strip_prefix(QUOTA)
                .and_then(|path| path.strip_suffix(QUOTA_LIMITS)?.strip_suffix('/'));
            let (Some(path), Some(wanted)) = (node, backup.entry(&limits)) else {
                continue;
            };
            let current = live.entry(&limits);
            if current.is_some_and(|current| current.data == wanted.data) {
                continue;
            }
            let text = String::from_utf8_lossy(wanted.data.unwrap_or_default()).into_owned();
            let name = text::path(path);
            if current.is_some() && !rules.overwrite {
                self.notes.push(format!(
                    "keep    {name}  another quota; --overwrite: {}",
                    text::path(&text)
                ));
                continue;
            }
            self.lines
                .push(format!("quota   {name}  {}", text::path(&text)));
            self.quotas.push((path.to_owned(), text));
        }
    }

    /// A short hash of the planned changes, which `--apply=PLAN` compares with that of the dry run.
    pub(super) fn id(&self) -> String {
        let digest = Digest::of(format!("{:?}", (&self.changes, &self.quotas)).as_bytes());
        digest.to_string().chars().take(8).collect()
    }
}

#[cfg(test)]
mod tests;
