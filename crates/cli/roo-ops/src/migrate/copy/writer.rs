//! The writing side of `roo migrate copy`: compares the nodes of the source service (originals)
//! with those of the target (copies), and creates, updates or deletes copies until they match.

use std::collections::{BTreeSet, HashSet};
use std::fmt;
use std::hash::{BuildHasher, RandomState};

use futures_util::{StreamExt, TryStreamExt, stream};
use roo_client::internals::{Loss, Losses, RestoreSupport, depth, set_next_sequence, with_parents};
use roo_client::subtree::{self, Atomicity, Change, Entry, read_entry};
use roo_client::{Acl, Client, CreateOptions, Error, ErrorKind, NodeKind, Version};
use roo_command::errors::{node_failure, operation_failure};
use roo_command::failure::Failure;
use roo_command::{quotas, terminal};
use roo_proto::acl::PERM_ALL;
use roo_proto::path;
use roo_units::count;

use super::tree::{self, CopyPlan, Fingerprint};

/// The number of nodes that are copied concurrently.
const CONCURRENCY: usize = 128;

/// The chroots of the source and target sessions; empty if a session has none.
#[derive(Clone, Debug)]
pub(super) struct Chroots {
    pub(super) source: String,
    pub(super) target: String,
}

impl Chroots {
    /// If one chroot contains the other, returns the path of the inner one as the source session
    /// and as the target session would see it (empty for the session's own root).
    fn overlap(&self) -> Option<(&str, &str)> {
        let prefix_len =
            |outer: &str, inner: &str| path::is_under(inner, outer).then_some(outer.len());
        if let Some(len) = prefix_len(&self.source, &self.target) {
            return Some((self.target.get(len..)?, ""));
        }
        let len = prefix_len(&self.target, &self.source)?;
        Some(("", self.source.get(len..)?))
    }
}

/// The result of one pass that compares all nodes and copies those that differ.
#[derive(Debug)]
pub(super) struct Round {
    /// The number of persistent nodes in the source.
    nodes: usize,
    /// The number of ephemeral nodes in the source, which aren't copied.
    ephemerals: usize,
    /// Nodes that differed, and have been copied.
    pub(super) changed: usize,
    /// The number of nodes whose version or sequence counter can't be matched, and the first one's
    /// path.
    inexact: (usize, Option<String>),
}

impl Round {
    /// The result for `--json`.
    pub(super) fn to_json(&self) -> serde_json::Value {
        serde_json::json!({
            "nodes": self.nodes, "copied": self.changed, "inexact": self.inexact.0,
            "skipped_ephemerals": self.ephemerals,
        })
    }
}

impl fmt::Display for Round {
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
        match self.ephemerals {
            0 => Ok(()),
            1 => write!(f, "; 1 ephemeral node was left out"),
            count => write!(f, "; {count} ephemeral nodes were left out"),
        }
    }
}

pub(super) struct Copier {
    source: Client,
    target: Client,
    chroots: Chroots,
    /// What the target can restore.
    support: RestoreSupport,
    /// The warnings that have been printed.
    warnings: HashSet<String>,
    /// The paths that were in the source in the last round, or have changed there since. Other
    /// nodes of the target are only deleted with `--delete`.
    seen_in_source: HashSet<String>,
}

impl Copier {
    pub(super) async fn new(
        source: Client,
        target: Client,
        chroots: Chroots,
    ) -> Result<Self, Failure> {
        Ok(Self {
            support: RestoreSupport::probe(&target).await?,
            source,
            target,
            chroots,
            warnings: HashSet::new(),
            seen_in_source: HashSet::new(),
        })
    }

    /// Refuses to copy a tree into itself, which would never end. Host names can't reveal that, so
    /// this creates a probe node in the target and looks for it in the source.
    pub(super) async fn require_distinct_trees(&self) -> Result<(), Failure> {
        let Some((at_source, at_target)) = self.chroots.overlap() else {
            return Ok(());
        };
        let random = RandomState::new().hash_one(0);
        let [source_probe, target_probe] =
            [at_source, at_target].map(|top| format!("{top}/roo-migrate-copy-{random:016x}"));
        match self
            .target
            .create(&target_probe, b"", NodeKind::Ephemeral)
            .await
        {
            // The target doesn't have the source's chroot.
            Err(error) if *error.kind() == ErrorKind::NoNode => return Ok(()),
            created => created.map_err(|error| target_refused(&error, &target_probe))?,
        };
        self.source.sync("/").await?;
        let is_same = self.source.exists(&source_probe).await?.is_some();
        self.target.delete(&target_probe, Version::Any).await?;
        if is_same {
            let text = "the source and the target are the same tree, or one contains the other";
            return Err(Failure::usage(text));
        }
        Ok(())
    }

    /// Compares all nodes, and copies those that differ. Nodes that have disappeared from the
    /// source are deleted from the target. Any other extra node in the target is an error, unless
    /// `delete` allows deleting it.
    pub(super) async fn run_round(&mut self, delete: bool) -> Result<Round, Failure> {
        let originals = tree::read(&self.source, self.chroots.source.is_empty()).await;
        let originals = originals.map_err(|failure| prefix_side("source", &failure))?;
        let copies = tree::read(&self.target, self.chroots.target.is_empty()).await;
        let copies = copies.map_err(|failure| prefix_side("target", &failure))?;
        let has_original = |path: &str| originals.get(path).is_some_and(|it| !it.is_ephemeral);
        // Ephemeral nodes in the target belong to clients that have already moved there: keep them.
        let target_only = copies.iter().filter(|(_, copy)| !copy.is_ephemeral);
        let target_only = target_only
            .map(|(path, _)| path)
            .filter(|path| !has_original(path));
        let mut paths: BTreeSet<String> = target_only.cloned().collect();
        let mut unknown = paths
            .iter()
            .filter(|path| !self.seen_in_source.contains(*path));
        if let Some(first) = unknown.next().filter(|_| !delete) {
            return Err(Failure::failed(format!(
                "the target has nodes that the source doesn't have, for example {first}; copy to an \
                 empty target or chroot, or delete them with --delete"
            )));
        }
        let (mut ephemerals, mut inexact, mut losses) = (0, (0, None), Losses::default());
        for (path, original) in &originals {
            if original.is_ephemeral {
                ephemerals += 1;
                continue;
            }
            let change = CopyPlan::between(original, copies.get(path), self.support);
            if change.is_needed() {
                paths.insert(path.clone());
            }
            if let Some(loss) = change.loss {
                losses.add(loss, path);
                inexact.0 += 1;
                inexact.1.get_or_insert_with(|| path.clone());
            }
        }
        let nodes = originals.len() - ephemerals;
        self.seen_in_source = originals.into_keys().collect();
        if !paths.is_empty() {
            self.warn(losses).await?;
        }
        let quotas = quotas::read(&self.source, "/").await?;
        let quotas = quotas::without_nested(&self.target, quotas).await?;
        let changed = self.sync_nodes(paths).await?;
        quotas::write(&self.target, &quotas).await?;
        Ok(Round {
            nodes,
            ephemerals,
            changed,
            inexact,
        })
    }

    /// Says how the copies will differ, unless an earlier round has said so.
    async fn warn(&mut self, mut losses: Losses) -> Result<(), Failure> {
        losses.add(Loss::Times, "/");
        if !RestoreSupport::probe(&self.source).await?.has_extension {
            losses.add(Loss::Kind, "/");
        }
        let mut warnings = losses.warnings();
        warnings.retain(|it| self.warnings.insert(it.clone()));
        terminal::print_warnings(&warnings);
        Ok(())
    }

    /// Copies nodes that have changed in the source. Returns how many differed.
    pub(super) async fn copy_changed(&mut self, paths: BTreeSet<String>) -> Result<usize, Failure> {
        self.seen_in_source.extend(paths.iter().cloned());
        self.sync_nodes(paths).await
    }

    /// Makes the target's nodes at `paths` equal to the source's, parents first. Returns how many
    /// differed.
    async fn sync_nodes(&self, paths: BTreeSet<String>) -> Result<usize, Failure> {
        let mut parents: BTreeSet<String> =
            paths.iter().map(|it| path::parent(it).to_owned()).collect();
        let mut levels: Vec<Vec<String>> = Vec::new();
        for path in paths {
            let depth = depth(&path);
            if levels.len() <= depth {
                levels.resize_with(depth + 1, Vec::new);
            }
            levels[depth].push(path.clone());
            parents.insert(path);
        }
        let mut changed = 0;
        for level in levels {
            changed += self
                .for_each_concurrent(level, |path| self.copy(path))
                .await?;
        }
        // Sequence counters come last, because creating the children has advanced them.
        let parents = parents.into_iter().collect();
        self.for_each_concurrent(parents, |path| self.sync_sequence_counter(path))
            .await?;
        Ok(changed)
    }

    /// Runs `work` for each path concurrently, and counts how often it returns `true`.
    async fn for_each_concurrent<F>(
        &self,
        paths: Vec<String>,
        work: impl Fn(String) -> F,
    ) -> Result<usize, Failure>
    where
        F: Future<Output = Result<bool, Failure>>,
    {
        let results = stream::iter(paths).map(work).buffer_unordered(CONCURRENCY);
        results
            .try_fold(0, async |sum, changed| Ok(sum + usize::from(changed)))
            .await
    }

    /// Makes one target node equal to its source node. Returns whether it differed.
    async fn copy(&self, path: String) -> Result<bool, Failure> {
        let (original, copy) = futures_util::join!(
            read_entry(&self.source, &path),
            read_entry(&self.target, &path)
        );
        let original = original.map_err(|error| prefix_side("source", &node_failure(error)))?;
        let copy = copy.map_err(|error| target_refused(&error, &path))?;
        let is_persistent = |node: &Entry| node.stat.ephemeral_owner == 0;
        match (original.filter(is_persistent), copy) {
            (None, None) => Ok(false),
            // A client has already moved to the target.
            (None, Some(copy)) if !is_persistent(&copy) => Ok(false),
            (None, Some(_)) => self.delete(&path).await,
            (Some(_), Some(copy)) if !is_persistent(&copy) => Err(Failure::failed(format!(
                "{path} belongs to a session of the target, so it can't be copied; stop the clients \
                 that use it there"
            ))),
            (Some(original), copy) => self.write(&path, original, copy).await,
        }
    }

    async fn delete(&self, path: &str) -> Result<bool, Failure> {
        match self.target.delete_all(path).await {
            Err(error) if *error.kind() != ErrorKind::NoNode => Err(target_refused(&error, path)),
            _ => Ok(true),
        }
    }

    async fn write(
        &self,
        path: &str,
        mut original: Entry,
        copy: Option<Entry>,
    ) -> Result<bool, Failure> {
        tree::require_visible_acl(path, &original.acl)?;
        let wanted = Fingerprint::of(path, &original);
        let found = copy.as_ref().map(|copy| Fingerprint::of(path, copy));
        let plan = CopyPlan::between(&wanted, found.as_ref(), self.support);
        if plan.create && copy.is_some() {
            self.delete(path).await?;
        }
        let Some(copy) = copy.filter(|_| !plan.create) else {
            // The sequence counter is raised later, once the children have been copied.
            set_next_sequence(&mut original.stat, 0);
            return self.apply(path, original.into_restore()).await;
        };
        let data = original.data.unwrap_or_default();
        let set = plan
            .writes_data
            .then(|| Change::overwrite(data, &original.stat, &copy.stat));
        let (acl, version) = (original.acl, Version::Any);
        let set_acl = Change::SetAcl { acl, version };
        let set_acls = (0..plan.acl_writes).map(|_| set_acl.clone());
        self.apply(path, set.into_iter().chain(set_acls)).await
    }

    /// Changes one node of the target. Returns whether there were any changes.
    async fn apply(
        &self,
        path: &str,
        changes: impl IntoIterator<Item = Change>,
    ) -> Result<bool, Failure> {
        let changes: Vec<_> = changes
            .into_iter()
            .map(|it| (path.to_owned(), it))
            .collect();
        match subtree::write(&self.target, &changes, Atomicity::split(usize::MAX), |_| {}).await {
            // With NoNode, its parent has been deleted in the meantime.
            Err(partial) if *partial.error.kind() != ErrorKind::NoNode => {
                Err(target_refused(&partial.error, path))
            }
            _ => Ok(!changes.is_empty()),
        }
    }

    /// Raises the target node's counter for sequential names to the source's. Returns whether it was lower.
    async fn sync_sequence_counter(&self, path: String) -> Result<bool, Failure> {
        let (original, copy) =
            futures_util::join!(self.source.exists(&path), self.target.exists(&path));
        let both = original?.zip(copy?);
        let raise = both.and_then(|(original, copy)| Change::raise_sequence(&original, &copy));
        self.apply(&path, raise).await
    }

    /// Ends both sessions. If a server doesn't answer, they time out.
    pub(super) async fn close(self) {
        let _ = futures_util::join!(self.source.close(), self.target.close());
    }
}

/// Creates the target's chroot and its missing ancestors, with the ACL of the source's top node.
pub(super) async fn create_chroot(source: &Client, target: &Client) -> Result<(), Failure> {
    let found = target.exists("/").await;
    if found
        .map_err(|error| target_refused(&error, "/"))?
        .is_some()
    {
        return Ok(());
    }
    let top = source.acl("/").await;
    let (acl, _) = top.map_err(|error| prefix_side("source", &node_failure(error)))?;
    tree::require_visible_acl("/", &acl)?;
    let top = source.get("/").await;
    let top = top.map_err(|error| prefix_side("source", &node_failure(error)))?;
    // The chroot itself gets that ACL later, because the ACL may not allow the rest of its copy.
    let create = async |own: Acl| {
        let options = CreateOptions::new(NodeKind::Persistent, vec![own]);
        target.create("/", &top.data, options).await
    };
    let created = with_parents(target, "/", &acl, async {
        match create(Acl::new(PERM_ALL, "auth", "")).await {
            Err(error) if *error.kind() == ErrorKind::InvalidAcl => create(Acl::open()).await,
            created => created,
        }
    });
    let created = created.await.flatten();
    created.map(drop).map_err(|error| {
        let chroot = terminal::escape(target.chroot());
        let text = format!("the target: cannot create {chroot} or one of its ancestors: {error}");
        Failure::failed(text)
    })
}

/// Prefixes a failure's message with the side that caused it: "source" or "target".
fn prefix_side(side: &str, failure: &Failure) -> Failure {
    let text = format!("the {side}: {failure}");
    failure.clone().with_message(text)
}

fn target_refused(error: &Error, path: &str) -> Failure {
    prefix_side("target", &operation_failure(error, path))
}
