//! A recipe that keeps a consistent copy of a subtree in memory, such as an application's
//! configuration. It uses the *change feed*, RooKeeper's stream of every change in a subtree, if
//! the server has one, and otherwise watches.

mod tree;

use std::fmt;
use std::sync::{Arc, Mutex, PoisonError};

use futures_util::stream::{self, BoxStream, StreamExt};

use crate::subtree::{Follower, Size};
use crate::{Client, ErrorKind, Result};

use super::outcome::{bad_data, has_kind};

pub use tree::{Change, ChangeKind, Tree};

/// Size limits of a cache.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CacheLimits {
    pub(crate) max_nodes: usize,
    pub(crate) max_bytes: usize,
}

impl CacheLimits {
    /// Maximum number of nodes. Default 100 000.
    #[must_use]
    pub fn with_max_nodes(mut self, max_nodes: usize) -> Self {
        self.max_nodes = max_nodes;
        self
    }

    /// Maximum total size of the data in bytes. Default 256 MiB.
    #[must_use]
    pub fn with_max_bytes(mut self, max_bytes: usize) -> Self {
        self.max_bytes = max_bytes;
        self
    }
}

impl Default for CacheLimits {
    fn default() -> Self {
        Self {
            max_nodes: 100_000,
            max_bytes: 256 << 20,
        }
    }
}

/// Keeps a copy of a subtree in memory. Curator: `CuratorCache`, `TreeCache`.
///
/// # Guarantees
/// - Each [`Tree`] is the whole subtree at one moment, [`Tree::as_of`]. If a multi changes several
///   nodes, the tree has all of its changes or none.
/// - Trees are returned in order, and the latest change always appears in a tree eventually.
/// - Changes in quick succession may be combined.
///
/// # Limits
/// The cache is only updated while [`ConfigCache::changed`] is awaited. Without a
/// [change feed](crate::feed), there is no new tree as long as the subtree changes faster than the
/// cache can read the changes. Servers before 3.6 aren't supported, as they have no recursive
/// watches. `Stat::aversion` may be outdated, because a change of an ACL causes no new tree.
///
/// # When things go wrong
/// - *Disconnected*: the last tree stays available, but may be outdated. After the reconnect, the
///   cache gets what it has missed from the change feed. If it can't, it reads the whole subtree
///   again.
/// - *Backup restored*: the cache reads the whole subtree again, unless the restore has ended its
///   session.
/// - *Session lost*: [`ConfigCache::changed`] fails. The last tree stays available.
/// - *Process paused*: no effect, unless the session expires during the pause.
/// - *Outcome unknown*: can't happen, as the cache only reads.
///
/// ```no_run
/// # async fn example(client: roo_client::Client) -> roo_client::Result<()> {
/// use roo_client::recipes::ConfigCache;
/// let mut cache = ConfigCache::open(&client, "/config").await?;
/// println!("{:?}", cache.tree().data("/config/limit"));
/// loop {
///     for change in cache.changed().await? {
///         println!("{:?} {}", change.kind, change.path);
///     }
/// }
/// # }
/// ```
pub struct ConfigCache {
    /// The stream owns the update that is under way, so a cancelled call doesn't restart it. The
    /// mutex is never locked; it only makes the cache `Sync`.
    trees: Mutex<BoxStream<'static, Result<Tree>>>,
    tree: Arc<Tree>,
}

impl fmt::Debug for ConfigCache {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut fields = formatter.debug_struct("ConfigCache");
        fields.field("tree", &self.tree).finish_non_exhaustive()
    }
}

/// Produces one tree after another.
struct Updater {
    path: String,
    limits: CacheLimits,
    follower: Follower,
    /// Whether the last update has succeeded, so that the next one must wait for a change.
    is_current: bool,
}

impl Updater {
    async fn next_tree(&mut self) -> Result<Tree> {
        if self.is_current {
            self.follower.wait().await?;
        }
        self.is_current = false;
        let check = |size| self.limits.check(&self.path, size);
        let as_of = loop {
            match self.follower.update(check).await {
                Err(error) if has_kind(&error, &ErrorKind::TooManyChanges) => {}
                updated => break updated?,
            }
        };
        self.is_current = true;
        Ok(Tree::new(&self.path, as_of, self.follower.nodes().clone()))
    }
}

impl ConfigCache {
    /// Reads the subtree at `path`, which doesn't have to exist.
    ///
    /// # Errors
    /// [`Unimplemented`](crate::ErrorKind::Unimplemented) from servers before 3.6. Also if the
    /// session is lost, if the subtree exceeds the cache's limits, or without permission to read a
    /// node.
    pub async fn open(client: &Client, path: &str) -> Result<Self> {
        Self::open_with_limits(client, path, CacheLimits::default()).await
    }

    /// Like [`ConfigCache::open`], with custom limits.
    ///
    /// # Errors
    /// Like [`ConfigCache::open`].
    pub async fn open_with_limits(
        client: &Client,
        path: &str,
        limits: CacheLimits,
    ) -> Result<Self> {
        let updater = Updater {
            path: path.to_owned(),
            limits,
            follower: Follower::start(client, path, |_, _| false).await?,
            is_current: false,
        };
        let trees = stream::unfold(updater, |mut updater| async move {
            Some((updater.next_tree().await, updater))
        });
        let mut cache = Self {
            trees: Mutex::new(trees.boxed()),
            tree: Arc::default(),
        };
        cache.update().await?;
        Ok(cache)
    }

    /// Returns the last tree. It never changes; call this again after [`ConfigCache::changed`].
    #[must_use]
    pub fn tree(&self) -> Arc<Tree> {
        Arc::clone(&self.tree)
    }

    /// Waits until the subtree has changed, updates [`ConfigCache::tree`], and returns the
    /// differences. This method is cancel-safe: the next call continues an update that has begun.
    ///
    /// # Errors
    /// Like [`ConfigCache::open`]. Unless the session is lost, you can call this again.
    pub async fn changed(&mut self) -> Result<Vec<Change>> {
        loop {
            let changes = self.update().await?;
            if !changes.is_empty() {
                return Ok(changes);
            }
        }
    }

    /// Replaces the tree by the next one, and returns the differences.
    async fn update(&mut self) -> Result<Vec<Change>> {
        let trees = self.trees.get_mut().unwrap_or_else(PoisonError::into_inner);
        let tree = trees.next().await.expect("the stream never ends")?;
        let changes = tree.changes_since(&self.tree);
        self.tree = Arc::new(tree);
        Ok(changes)
    }
}

impl CacheLimits {
    fn check(self, path: &str, size: Size) -> Result<()> {
        if size.nodes > self.max_nodes || size.data_bytes > self.max_bytes {
            let problem = format!(
                "the tree is larger than the cache's limits of {} nodes and {} bytes",
                self.max_nodes, self.max_bytes
            );
            return Err(bad_data(path, &problem));
        }
        Ok(())
    }
}
