//! A recipe for a distributed first-in, first-out queue, whose items survive the crash of a
//! consumer.

mod item;
mod layout;

use bytes::Bytes;
use tokio::sync::Mutex;

use crate::Acl;
use crate::error::none_if_missing;
use crate::{
    Client, CreateOptions, ErrorKind, Multi, NodeKind, OneshotWatch, Result, Version, acls,
};

use super::names::{child, uuid};
use super::outcome::{
    await_either_watch, bad_data, ensure_node, has_kind, is_connection_loss, sync_with_leader,
    write_barrier,
};
use super::receipts::{Outcome, Receipts};

pub use item::Item;
pub use layout::QueueLayout;

/// A first-in, first-out queue. Curator: `DistributedQueue`, `SimpleDistributedQueue`. kazoo:
/// `Queue`, `LockingQueue`.
///
/// # Guarantees
/// - *[`Queue::put`]*: after a successful call, the item is in the queue exactly once, and stays
///   there until it is consumed. If the call fails, [`crate::Error::outcome_unknown`] says whether
///   the item may be in the queue.
/// - *[`Queue::take`], at least once*: one session at a time locks an item. Only [`Item::done`]
///   removes it, together with its lock. If the session ends first, or the [`Item`] is dropped,
///   another consumer gets the item. So an item may be processed twice, but never by two living
///   sessions at once. With [`Item::fence`], its changes in ZooKeeper are made exactly once.
/// - *[`Queue::pop`], at most once*: the item is removed first, and then returned to one caller. It
///   is lost if the caller crashes before it has processed the item, or if the session is lost
///   before the reply arrives.
/// - You can use both at the same time: locked items aren't popped.
///
/// Items are handed out in the order in which they were put. They may be finished in a different
/// order.
///
/// # When things go wrong
/// - *Disconnected*: calls wait for the next connection. A taken item stays locked as long as the
///   session lives.
/// - *Session lost*: taken items return to the queue, and [`Item::lost`] returns.
/// - *Process paused*: after a pause longer than the session timeout, a consumer continues with an
///   item that another consumer may have by now; see [`Item::fence`] and [`Item::token`].
/// - *Outcome unknown*: putting and popping also update a receipt node in the same transaction,
///   which shows after a reconnect whether they took effect. For locking and finishing, the queue
///   checks who holds the lock.
///
/// # Limits
/// Taking an item reads the names of all items. So the queue is suitable for thousands of items,
/// not millions.
///
/// # Nodes
/// See [`QueueLayout`]. The items' locks are below `<path>-locks`, or `<path>/taken` for kazoo's
/// `LockingQueue`. Receipts are below `<path>-receipts`.
///
/// ```no_run
/// # async fn example(client: roo_client::Client) -> roo_client::Result<()> {
/// use roo_client::recipes::Queue;
/// let queue = Queue::new(&client, "/jobs");
/// queue.put("resize 17.png").await?;
/// let item = queue.take().await?;
/// println!("{:?}", item.data());
/// item.done().await
/// # }
/// ```
#[derive(Debug)]
pub struct Queue {
    client: Client,
    layout: QueueLayout,
    items_path: String,
    locks_path: String,
    acl: Vec<Acl>,
    receipts: Mutex<Receipts>,
}

/// The result of trying to lock an item.
enum LockAttempt {
    Locked(Item),
    /// Another consumer has the item.
    Taken,
    /// The item is no longer in the queue.
    Removed,
}

/// kazoo's default priority.
const DEFAULT_PRIORITY: u16 = 100;
/// kazoo's lowest priority.
const LOWEST_PRIORITY: u16 = 999;

impl Queue {
    /// Creates a handle for the queue at `path`, in the layout of Curator's
    /// `SimpleDistributedQueue`. It doesn't contact the server.
    #[must_use]
    pub fn new(client: &Client, path: &str) -> Self {
        Self::with_layout(client, path, QueueLayout::default())
    }

    /// Like [`Queue::new`], with another layout.
    #[must_use]
    pub fn with_layout(client: &Client, path: &str, layout: QueueLayout) -> Self {
        let acl = acls::open();
        let receipts = Receipts::of_session(client, format!("{path}-receipts"), acl.clone());
        Self {
            client: client.clone(),
            layout,
            items_path: layout.items_path(path),
            locks_path: layout.locks_path(path),
            acl,
            receipts: Mutex::new(receipts),
        }
    }

    /// Keeps the items' locks in another directory, like Curator's `lockPath`.
    #[must_use]
    pub fn with_locks_at(mut self, locks: &str) -> Self {
        locks.clone_into(&mut self.locks_path);
        self
    }

    /// Appends an item.
    ///
    /// # Errors
    /// If the session is lost or a call times out; see [`crate::Error::outcome_unknown`]. Otherwise
    /// like `create`.
    pub async fn put(&self, data: impl AsRef<[u8]>) -> Result<()> {
        self.put_all(&[data]).await
    }

    /// Appends several items atomically.
    ///
    /// # Errors
    /// Like [`Queue::put`].
    pub async fn put_all<T: AsRef<[u8]>>(&self, items: &[T]) -> Result<()> {
        self.put_with_priority(items, DEFAULT_PRIORITY).await
    }

    /// Adds several items atomically, after items with a lower number and before items with a
    /// higher one. Only kazoo's layouts support priorities, from 0 to 999; the others ignore them.
    ///
    /// # Errors
    /// Like [`Queue::put`].
    pub async fn put_with_priority<T: AsRef<[u8]>>(
        &self,
        items: &[T],
        priority: u16,
    ) -> Result<()> {
        if priority > LOWEST_PRIORITY {
            return Err(bad_data(
                &self.items_path,
                "the priority must be at most 999",
            ));
        }
        let path = child(&self.items_path, &self.layout.prefix(priority));
        let mut multi = Multi::new();
        for item in items {
            let options = CreateOptions::new(NodeKind::PersistentSequential, self.acl.clone());
            multi = multi.create(&path, self.layout.encode(item.as_ref()), options);
        }
        if multi.is_empty() {
            return Ok(());
        }
        let mut receipts = self.receipts.lock().await;
        let change = receipts.next_change_name();
        loop {
            match receipts.apply_once(&change, &multi, "put").await? {
                Outcome::Done | Outcome::AlreadyDone(_) => return Ok(()),
                Outcome::Refused(error) if has_kind(&error, &ErrorKind::NoNode) => {
                    self.create_directory(&self.items_path).await?;
                }
                Outcome::Refused(error) => return Err(error),
            }
        }
    }

    /// Waits for an item and locks it.
    ///
    /// # Errors
    /// If the session is lost; otherwise like `children`, `create` and `get`.
    pub async fn take(&self) -> Result<Item> {
        loop {
            let (locked, items_watch, locks_watch) = self.lock_first().await?;
            if let Some(item) = locked {
                return Ok(item);
            }
            await_either_watch(items_watch, locks_watch, &self.items_path).await?;
        }
    }

    /// Locks the first free item, if there is one.
    ///
    /// # Errors
    /// Like [`Queue::take`].
    pub async fn try_take(&self) -> Result<Option<Item>> {
        sync_with_leader(&self.client, &self.items_path).await?;
        Ok(self.lock_first().await?.0)
    }

    /// Locks the first free item, if there is one. Also returns watches for new items and released
    /// locks.
    async fn lock_first(&self) -> Result<(Option<Item>, OneshotWatch, OneshotWatch)> {
        'relist: loop {
            let (names, items_watch, locks_watch) = self.list_unlocked().await?;
            for name in &names {
                match self.lock(name).await? {
                    LockAttempt::Locked(item) => return Ok((Some(item), items_watch, locks_watch)),
                    LockAttempt::Taken => {}
                    // The list is stale. Fetch it again, since trying each removed item would cost
                    // three calls.
                    LockAttempt::Removed => continue 'relist,
                }
            }
            return Ok((None, items_watch, locks_watch));
        }
    }

    /// Waits for an item, removes it, and returns its content.
    ///
    /// # Errors
    /// Like [`Queue::take`]. If [`crate::Error::outcome_unknown`] is true, an item may be lost.
    pub async fn pop(&self) -> Result<Vec<Bytes>> {
        loop {
            let (names, items_watch, locks_watch) = self.list_unlocked().await?;
            for name in &names {
                if let Some(data) = self.remove(name).await? {
                    return Ok(data);
                }
            }
            await_either_watch(items_watch, locks_watch, &self.items_path).await?;
        }
    }

    /// The number of items, including taken ones.
    ///
    /// # Errors
    /// Like `exists`.
    pub async fn len(&self) -> Result<usize> {
        let stat = self.client.exists(&self.items_path).await?;
        Ok(stat.map_or(0, |stat| usize::try_from(stat.num_children).unwrap_or(0)))
    }

    /// Whether the queue is empty.
    ///
    /// # Errors
    /// Like `exists`.
    pub async fn is_empty(&self) -> Result<bool> {
        Ok(self.len().await? == 0)
    }

    /// Lists the free items in order. Also returns watches for new items and released locks.
    async fn list_unlocked(&self) -> Result<(Vec<String>, OneshotWatch, OneshotWatch)> {
        let (mut names, items_watch) = self.list_and_watch(&self.items_path).await?;
        let (taken, locks_watch) = self.list_and_watch(&self.locks_path).await?;
        let taken: std::collections::HashSet<String> = taken.into_iter().collect();
        names.retain(|name| self.layout.is_item(name) && !taken.contains(name));
        self.layout.sort(&mut names);
        Ok((names, items_watch, locks_watch))
    }

    async fn list_and_watch(&self, path: &str) -> Result<(Vec<String>, OneshotWatch)> {
        loop {
            match self.client.children_and_watch(path).await {
                Ok((children, watch)) => return Ok((children.names, watch)),
                Err(error) if has_kind(&error, &ErrorKind::NoNode) => {
                    self.create_directory(path).await?
                }
                Err(error) => return Err(error),
            }
        }
    }

    /// Creates a persistent directory of the queue.
    async fn create_directory(&self, path: &str) -> Result<()> {
        let options = CreateOptions::new(NodeKind::Persistent, self.acl.clone());
        ensure_node(&self.client, path, b"", options).await
    }

    /// Tries to lock an item.
    async fn lock(&self, name: &str) -> Result<LockAttempt> {
        let token = uuid(self.client.unique());
        let path = child(&self.locks_path, name);
        let mut item = Item::new(
            &self.client,
            child(&self.items_path, name),
            path.clone(),
            token.clone(),
        );
        loop {
            let options = CreateOptions::new(NodeKind::Ephemeral, self.acl.clone());
            match self.client.create(&path, &token, options).await {
                Ok(created) => {
                    item.set_lock_zxid(created.stat.czxid);
                    break;
                }
                Err(error) if has_kind(&error, &ErrorKind::NodeExists) => {
                    item.skip_unlock();
                    return Ok(LockAttempt::Taken);
                }
                Err(error) if has_kind(&error, &ErrorKind::NoNode) => {
                    self.create_directory(&self.locks_path).await?
                }
                Err(error) if is_connection_loss(&error) => {
                    if let Some(zxid) = self.lock_zxid_if_ours(&path, &token).await? {
                        item.set_lock_zxid(zxid);
                        break;
                    }
                }
                Err(error) => return Err(error),
            }
        }
        let Some(node) = none_if_missing(self.client.get(item.path()).await)? else {
            item.put_back().await?;
            return Ok(LockAttempt::Removed);
        };
        item.set_items(self.layout.decode(item.path(), &node.data)?);
        Ok(LockAttempt::Locked(item))
    }

    /// After a lost reply, checks whether our create succeeded: returns the zxid that created the
    /// lock if the lock's data is `token`.
    async fn lock_zxid_if_ours(&self, path: &str, token: &str) -> Result<Option<i64>> {
        write_barrier(&self.client, path).await?;
        let node = none_if_missing(self.client.get(path).await)?;
        Ok(node.and_then(|node| (node.data == token).then_some(node.stat.czxid)))
    }

    /// Removes an item, unless another consumer has removed or locked it.
    async fn remove(&self, name: &str) -> Result<Option<Vec<Bytes>>> {
        let path = child(&self.items_path, name);
        let lock = child(&self.locks_path, name);
        let Some(node) = none_if_missing(self.client.get(&path).await)? else {
            return Ok(None);
        };
        let data = self.layout.decode(&path, &node.data)?;
        let multi = Multi::new()
            .create(&lock, b"", NodeKind::Ephemeral)
            .delete(&path, node.stat.version)
            .delete(&lock, Version::Any);
        let mut receipts = self.receipts.lock().await;
        let change = receipts.next_change_name();
        match receipts.apply_once(&change, &multi, "pop").await? {
            Outcome::Done | Outcome::AlreadyDone(_) => Ok(Some(data)),
            Outcome::Refused(error) => match error.kind() {
                ErrorKind::NodeExists | ErrorKind::NoNode | ErrorKind::BadVersion => Ok(None),
                _ => Err(error),
            },
        }
    }
}
