//! A lock for many readers or one writer.

use crate::{Client, Result};

use super::lock::LockGuard;
use super::names::{READ, WRITE};
use super::wait_queue::{Contender, ContenderOptions, WaitFor, WaitQueue};

/// A lock held by any number of readers or by one writer. Readers and writers wait in the same
/// queue, so neither can starve. Curator: `InterProcessReadWriteLock` (but not reentrant). kazoo:
/// `ReadLock`, `WriteLock`.
///
/// The guarantees, their limits and the behaviour on failures are those of [`super::Lock`]. Each
/// writer's fencing token is greater than the previous writer's, and a reader's token lies between
/// those of the writers before and after it. A resource should reject a writer whose token is lower
/// than the highest token seen so far, and a reader whose token is lower than the highest writer's.
///
/// # Nodes
/// `_c_<uuid>-__READ__<sequence>` and `_c_<uuid>-__WRIT__<sequence>`; with [`super::Layout::Kazoo`]
/// `<uuid>__rlock__<sequence>` and `<uuid>__lock__<sequence>`.
///
/// ```no_run
/// # async fn update_catalogue() {}
/// # async fn example(client: roo_client::Client) -> roo_client::Result<()> {
/// use roo_client::recipes::RwLock;
/// let lock = RwLock::new(&client, "/locks/catalogue");
/// let reader = lock.read().await?;
/// reader.release().await?;
/// let writer = lock.write().await?;
/// writer.while_held(update_catalogue()).await?;
/// writer.release().await
/// # }
/// ```
#[derive(Clone, Debug)]
pub struct RwLock {
    readers: WaitQueue,
    writers: WaitQueue,
}

impl RwLock {
    /// Creates a handle for the lock at `path`, without contacting the server.
    #[must_use]
    pub fn new(client: &Client, path: &str) -> Self {
        Self::with_options(client, path, ContenderOptions::default())
    }

    /// Like [`RwLock::new`], with custom node names, identifier and ACL.
    #[must_use]
    pub fn with_options(client: &Client, path: &str, options: ContenderOptions) -> Self {
        let wait_queue = |marker| WaitQueue::new(client, path, options.clone(), marker);
        Self {
            readers: wait_queue(READ),
            writers: wait_queue(WRITE),
        }
    }

    /// Acquires the lock for reading: waits until there is no earlier writer.
    ///
    /// # Errors
    /// Like [`super::Lock::acquire`].
    pub async fn read(&self) -> Result<LockGuard> {
        LockGuard::acquire(&self.readers, WaitFor::Exclusive).await
    }

    /// Acquires the lock for writing: waits until there is no earlier reader or writer.
    ///
    /// # Errors
    /// Like [`super::Lock::acquire`].
    pub async fn write(&self) -> Result<LockGuard> {
        LockGuard::acquire(&self.writers, WaitFor::Everybody).await
    }

    /// Acquires the lock for reading if no writer holds it or waits for it.
    ///
    /// # Errors
    /// Like [`super::Lock::acquire`].
    pub async fn try_read(&self) -> Result<Option<LockGuard>> {
        LockGuard::try_acquire(&self.readers, WaitFor::Exclusive).await
    }

    /// Acquires the lock for writing if nobody holds it or waits for it.
    ///
    /// # Errors
    /// Like [`super::Lock::acquire`].
    pub async fn try_write(&self) -> Result<Option<LockGuard>> {
        LockGuard::try_acquire(&self.writers, WaitFor::Everybody).await
    }

    /// Lists the holders and the waiting contenders, both readers and writers, in order.
    ///
    /// # Errors
    /// Like `children` and `get`.
    pub async fn contenders(&self) -> Result<Vec<Contender>> {
        self.writers.contenders().await
    }
}
