//! The passes of `roo migrate copy`. A pass compares all nodes of both sides, or only those that have
//! changed in the source, and copies what differs.

use std::collections::{HashMap, HashSet};
use std::fmt;

use futures_util::TryStreamExt as _;
use roo_client::internals::{Loss, Losses, is_at_feed_limit};
use roo_client::subtree::{Found, Reader};
use roo_command::failure::{Exit, Failure};
use roo_command::output::Output;
use roo_command::progress::Progress;
use roo_command::quotas::Quotas;
use roo_command::terminal;
use roo_proto::path::parent;
use roo_units::count;

use super::changes::ChangeFeed;
use super::quotas::QuotaCopier;
use super::side::{Paths, Side};
use super::tree::{CopyPlan, Nodes, stamp};
use super::writer::Writes;

/// How often a pass over changed nodes is tried if connections are lost.
const ATTEMPTS_MAX: usize = 3;

pub(super) struct Copier {
    source: Side,
    target: Side,
    /// Reports the writes to the target, our own and those of clients that have moved too early.
    target_feed: Option<ChangeFeed>,
    /// The source's nodes as they were last compared. Their copies are at least as new.
    originals: Nodes,
    /// The copies whose counters have yet to be raised or checked.
    unsettled: Paths,
    /// The nodes that the next pass must compare, although the source may not report them.
    pending: Paths,
    /// The copies that somebody else has deleted, which the last pass brings back.
    deleted: Paths,
    /// The copies whose version or sequence counter can't be matched.
    inexact: Paths,
    quotas: QuotaCopier,
    /// Whether the source has had nodes whose changes its feed may leave out.
    pub(super) has_deep_nodes: bool,
}

impl Copier {
    pub(super) fn new(source: Side, target: Side, target_feed: Option<ChangeFeed>) -> Self {
        Self {
            source,
            target,
            target_feed,
            originals: Nodes::new(),
            unsettled: Paths::new(),
            pending: Paths::new(),
            deleted: Paths::new(),
            inexact: Paths::new(),
            quotas: QuotaCopier::default(),
            has_deep_nodes: false,
        }
    }

    /// The first pass: compares and copies everything. Returns how many nodes differed. An extra node in
    /// the target is an error, unless `delete` allows deleting it.
    pub(super) async fn copy_all(&mut self, delete: bool, out: &Output) -> Result<usize, Failure> {
        let progress = &Progress::new(out);
        self.source.sync().await?;
        self.target.sync().await?;
        let (originals, copies) = self.compare(None, progress).await?;
        if let Some(first) = extras(&originals, &copies).next().filter(|_| !delete) {
            return Err(Failure::failed(format!(
                "the target has nodes that the source doesn't have, for example {first}; copy to an \
                 empty target or chroot, or delete them with --delete"
            )));
        }
        progress.clear();
        self.warn(&originals, &copies);
        let missing = self.quotas.update(&self.source, &self.target).await?;
        let changed = self.reconcile(originals, copies, progress).await?;
        self.raise_counters(&|_| false, progress).await?;
        self.add_quotas(missing, progress).await?;
        self.check_target(false, progress).await?;
        Ok(changed)
    }

    /// Copies the nodes at `paths`, or else looks for those that have changed in the source. Returns how
    /// many differed.
    pub(super) async fn copy_changed(
        &mut self,
        paths: Option<Paths>,
        out: &Output,
    ) -> Result<usize, Failure> {
        let progress = &Progress::new(out);
        let paths = self.scope(paths, progress).await?;
        // The counter of a busy parent includes children that we haven't heard of. Creating those
        // after raising the counter would take it too far.
        let is_busy = |path: &str| paths.contains(path);
        let changed = self.copy_despite_losses(&paths, &is_busy, progress).await?;
        self.check_target(false, progress).await?;
        Ok(changed)
    }

    /// Whether [`Self::copy_changed`] has left nodes or counters for a later pass.
    pub(super) fn has_unsettled_nodes(&self) -> bool {
        !self.unsettled.is_empty() || !self.pending.is_empty()
    }

    /// Like [`Self::copy_changed`], but leaves nothing for later, and also compares the quotas.
    pub(super) async fn copy_rest(
        &mut self,
        paths: Option<Paths>,
        out: &Output,
    ) -> Result<usize, Failure> {
        let missing = self.quotas.update(&self.source, &self.target).await?;
        let progress = &Progress::new(out);
        self.check_target(true, progress).await?;
        let paths = self.scope(paths, progress).await?;
        let changed = self
            .copy_despite_losses(&paths, &|_| false, progress)
            .await?;
        self.add_quotas(missing, progress).await?;
        Ok(changed)
    }

    /// Checks the stats of the nodes that have changed in the target. Other clients may have written
    /// there, and the target deletes containers that only have ephemeral children in the source.
    ///
    /// Only a pass that `is_last` looks at a target without watches, and brings back deleted copies:
    /// those containers would be deleted again and again.
    async fn check_target(&mut self, is_last: bool, progress: &Progress) -> Result<(), Failure> {
        let feed = self.target_feed.as_ref();
        let Some(feed) = feed.filter(|it| is_last || !matches!(it, ChangeFeed::Polled)) else {
            return Ok(());
        };
        let paths = feed.catch_up().await?;
        progress.phase("checking the target", paths.as_ref().map(Paths::len));
        let mut unseen = match &paths {
            Some(paths) => HashSet::from_iter(paths.iter().map(String::as_str)),
            None => HashSet::<&str>::from_iter(self.originals.keys().map(String::as_str)),
        };
        let mut copies = (self.target).read(Reader::new(&self.target.client), paths.as_ref());
        while let Some(Found { path, entry, .. }) = copies.try_next().await? {
            progress.add(1);
            unseen.remove(&*path);
            match self.originals.get(&path).filter(|it| !it.is_ephemeral) {
                Some(original) if original.has_versions_of(&entry.stat) => {}
                Some(_) => drop(self.pending.insert(path)),
                None if entry.view().is_ephemeral() || self.target.is_system_node(&path) => {}
                None => {
                    return Err(Failure::failed(format!(
                        "another client has created {} in the target; stop all that write there, \
                         and run this command again with --delete",
                        terminal::escape(&path)
                    )));
                }
            }
        }
        let is_copied = |path: &&str| self.originals.get(*path).is_some_and(|it| !it.is_ephemeral);
        let missing = unseen.into_iter().filter(is_copied).map(str::to_owned);
        self.deleted.extend(missing);
        if is_last {
            self.pending.append(&mut self.deleted);
        }
        Ok(())
    }

    /// The nodes that a pass compares: the changed ones, and their parents, which count them.
    async fn scope(&self, reported: Option<Paths>, progress: &Progress) -> Result<Paths, Failure> {
        let mut paths = match reported {
            Some(paths) => paths,
            None => self.find_changes(progress).await?,
        };
        paths.extend(self.pending.iter().cloned());
        paths.retain(|path| !self.source.is_system_node(path));
        let parents = paths.iter().filter(|path| *path != "/");
        paths.extend(Paths::from_iter(parents.map(|it| parent(it).to_owned())));
        Ok(paths)
    }

    /// Finds the nodes that have changed in the source by their stats, without reading the target.
    async fn find_changes(&self, progress: &Progress) -> Result<Paths, Failure> {
        progress.phase("looking for changes", Some(self.originals.len()));
        self.source.sync().await?;
        let known = self.originals.iter().map(|(path, it)| (&**path, it.stamp));
        let mut unseen = HashMap::<&str, u64>::from_iter(known);
        let mut changed = Paths::new();
        let mut nodes = self.source.read(Reader::new(&self.source.client), None);
        while let Some(node) = nodes.try_next().await? {
            if unseen.remove(&*node.path) != Some(stamp(&node.entry.stat)) {
                changed.insert(node.path);
            }
            progress.add(1);
        }
        changed.extend(unseen.into_keys().map(str::to_owned));
        Ok(changed)
    }

    /// Copies the nodes at `paths`. If the outcome of a write is unknown, compares them again.
    async fn copy_despite_losses(
        &mut self,
        paths: &Paths,
        is_busy: &dyn Fn(&str) -> bool,
        progress: &Progress,
    ) -> Result<usize, Failure> {
        for _ in 1..ATTEMPTS_MAX {
            match self.copy_paths(paths, is_busy, progress).await {
                Err(failure) if failure.exit == Exit::Lost => self.target.sync().await?,
                result => return result,
            }
        }
        self.copy_paths(paths, is_busy, progress).await
    }

    async fn copy_paths(
        &mut self,
        paths: &Paths,
        is_busy: &dyn Fn(&str) -> bool,
        progress: &Progress,
    ) -> Result<usize, Failure> {
        let (originals, copies) = self.compare(Some(paths), progress).await?;
        for path in paths {
            self.originals.remove(path);
            self.inexact.remove(path);
        }
        let changed = self.reconcile(originals, copies, progress).await?;
        self.raise_counters(is_busy, progress).await?;
        Ok(changed)
    }

    /// Reads the originals and the copies at `paths`, or else all.
    async fn compare(
        &self,
        paths: Option<&Paths>,
        progress: &Progress,
    ) -> Result<(Nodes, Nodes), Failure> {
        let total = paths.map(Paths::len);
        progress.phase("reading the target", total);
        let copies = self.target.fingerprints(paths, |_| true, progress).await?;
        progress.phase("reading the source", total);
        let has_copy = |path: &str| copies.contains_key(path);
        let originals = self.source.fingerprints(paths, has_copy, progress).await?;
        Ok((originals, copies))
    }

    /// Says how the copies will differ from their originals, if anything will be written.
    fn warn(&self, originals: &Nodes, copies: &Nodes) {
        let (mut losses, mut is_needed) = (Losses::default(), false);
        for (path, original) in originals.iter().filter(|(_, it)| !it.is_ephemeral) {
            let plan = CopyPlan::between(original, copies.get(path), self.target.support);
            is_needed |= plan.writes_node() || plan.is_sequence_behind;
            plan.loss
                .into_iter()
                .for_each(|loss| losses.add(loss, path));
        }
        losses.add(Loss::Times, "/");
        if !self.source.support.has_extension {
            losses.add(Loss::Kind, "/");
        }
        if is_needed {
            terminal::print_warnings(&losses.warnings());
        }
    }

    /// Makes the copies equal to the originals, except for their sequence counters. Returns how many
    /// differed.
    async fn reconcile(
        &mut self,
        originals: Nodes,
        mut copies: Nodes,
        progress: &Progress,
    ) -> Result<usize, Failure> {
        let (mut writes, support) = (Writes::new(&self.target, progress), self.target.support);
        let extras = extras(&originals, &copies).cloned().collect();
        writes.delete(&extras, &mut copies).await?;
        let mut differing = Paths::new();
        for (path, original) in originals.iter().filter(|(_, it)| !it.is_ephemeral) {
            let copy = copies.get(path);
            if copy.is_some_and(|copy| copy.is_ephemeral) {
                return Err(Failure::failed(format!(
                    "{path} belongs to a session of the target, so it can't be copied; stop the \
                     clients that use it there"
                )));
            }
            let plan = CopyPlan::between(original, copy, support);
            if plan.writes_node() {
                differing.insert(path.clone());
            }
            if plan.loss.is_some() {
                self.inexact.insert(path.clone());
            }
            if plan.is_sequence_behind || plan.writes_node() && original.takes_steps(support) {
                self.unsettled.insert(path.clone());
            }
            self.has_deep_nodes |= is_at_feed_limit(self.source.client.chroot(), path);
        }
        self.originals.extend(originals);
        writes.copy(&self.source, &differing, &mut copies).await?;
        self.pending.clear();
        for path in differing.iter().filter(|path| !copies.contains_key(*path)) {
            // One of its ancestors has no copy.
            self.originals.remove(path);
            let mut path = path.as_str();
            while self.pending.insert(path.to_owned()) && path != "/" {
                path = parent(path);
            }
        }
        Ok(extras.len() + differing.len())
    }

    /// Settles the unsettled nodes, except for busy ones.
    async fn raise_counters(
        &mut self,
        is_busy: &dyn Fn(&str) -> bool,
        progress: &Progress,
    ) -> Result<(), Failure> {
        let quiet = Paths::from_iter(self.unsettled.iter().filter(|it| !is_busy(it)).cloned());
        let mut writes = Writes::new(&self.target, progress);
        let behind = writes.raise_counters(&quiet, &self.originals).await?;
        self.inexact.extend(behind);
        self.unsettled.retain(|path| is_busy(path));
        Ok(())
    }

    async fn add_quotas(
        &mut self,
        mut missing: Quotas,
        progress: &Progress,
    ) -> Result<(), Failure> {
        progress.clear();
        missing.retain(|path, _| self.originals.contains_key(path));
        self.quotas.add(&self.target, missing).await
    }

    /// The state after a pass in which `changed` nodes differed.
    pub(super) fn summary(&self, changed: usize) -> Summary {
        let ephemerals = self.originals.values().filter(|it| it.is_ephemeral).count();
        Summary {
            nodes: self.originals.len() - ephemerals,
            ephemerals,
            changed,
            quotas: self.quotas.copied,
            inexact: (self.inexact.len(), self.inexact.first().cloned()),
        }
    }

    /// Ends both sessions. If a server doesn't answer, they time out.
    pub(super) async fn close(&self) {
        let _ = futures_util::join!(self.source.client.close(), self.target.client.close());
    }
}

/// The copies that have no original. Ephemeral ones belong to clients that have already moved.
fn extras<'a>(originals: &Nodes, copies: &'a Nodes) -> impl Iterator<Item = &'a String> {
    let persistent = copies.iter().filter(|(_, copy)| !copy.is_ephemeral);
    let paths = persistent.map(|(path, _)| path);
    paths.filter(|path| originals.get(*path).is_none_or(|it| it.is_ephemeral))
}

/// The state after a pass.
#[derive(Debug)]
pub(super) struct Summary {
    /// The number of persistent nodes in the source.
    nodes: usize,
    /// The number of ephemeral nodes in the source, which aren't copied.
    ephemerals: usize,
    /// Nodes that differed, and have been copied.
    changed: usize,
    /// The number of quotas that have been copied so far.
    quotas: usize,
    /// The number of nodes whose version or sequence counter can't be matched, and the first one's
    /// path.
    inexact: (usize, Option<String>),
}

impl Summary {
    /// The result for `--json`.
    pub(super) fn to_json(&self) -> serde_json::Value {
        serde_json::json!({
            "nodes": self.nodes, "copied": self.changed, "inexact": self.inexact.0,
            "skipped_ephemerals": self.ephemerals, "copied_quotas": self.quotas,
        })
    }
}

impl fmt::Display for Summary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.changed {
            0 => write!(f, "All {} are equal", count(self.nodes, "node"))?,
            changed => write!(
                f,
                "Copied {} of {}",
                changed,
                count(self.nodes.max(changed), "node")
            )?,
        }
        if let (count, Some(first)) = &self.inexact {
            let first = terminal::escape(first);
            let what = "have another version or next sequence number, for example";
            write!(f, ", but {count} {what} {first}")?;
        }
        match self.quotas {
            0 => {}
            1 => write!(f, "; 1 quota was copied")?,
            count => write!(f, "; {count} quotas were copied")?,
        }
        match self.ephemerals {
            0 => Ok(()),
            1 => write!(f, "; 1 ephemeral node was left out"),
            count => write!(f, "; {count} ephemeral nodes were left out"),
        }
    }
}
