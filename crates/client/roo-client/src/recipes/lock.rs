//! A recipe for a distributed lock that is granted in order of arrival. Each holder gets a *fencing
//! token*, a number that is greater than the previous holder's, so that other systems can reject
//! requests from a process that has lost the lock.

use crate::{Client, Multi, Result, Zxid};

use super::names::LOCK;
use super::wait_queue::{Contender, ContenderOptions, Lost, Ticket, WaitFor, WaitQueue};

/// A lock with one holder at a time. The other contenders wait in order of arrival. Curator:
/// `InterProcessMutex` (but not reentrant). kazoo: `Lock`.
///
/// # Guarantees
/// - The servers let only one session hold the lock at a time, and release it when that session
///   ends.
/// - Waiting is fair, and each release wakes only one contender.
/// - Each holder's [`LockGuard::fencing_token`] is greater than the previous holder's.
/// - No stale nodes are left behind, even if a call is dropped or its reply is lost.
///
/// # What a distributed lock can't guarantee
/// A holder can't always know in time that it has lost the lock. If its process is paused for
/// longer than the session timeout (by a long garbage collection, or because the machine is
/// suspended), it later continues where it was, while another process holds the lock. If a resource
/// must never be used by two holders, use the token:
///
/// - An external resource should remember the highest token it has seen, and reject requests with a
///   lower one.
/// - A change in ZooKeeper goes into a [`Multi`] with [`LockGuard::fence`]. It then only takes
///   effect while the lock is held.
///
/// # When things go wrong
/// - *Disconnected*: the lock is held as long as the session lives. If you can't use tokens, stop
///   working when [`LockGuard::in_doubt`] returns, and continue only after [`LockGuard::is_held`]
///   returns `true`.
/// - *Session lost*: [`LockGuard::lost`] returns, and `acquire` fails with
///   [`crate::Error::session_lost`].
/// - *Process paused*: the lock may pass to another process. When the paused process continues, the
///   client notices how much time has passed and reports the session as expired. Until then, only
///   the token protects the resource.
/// - *Outcome unknown*: after a reconnect, `acquire` finds its node by a unique part of the name,
///   and `release` is repeated.
///
/// # Nodes
/// Ephemeral nodes below the path: `_c_<uuid>-lock-<sequence>`, or `<uuid>__lock__<sequence>` with
/// [`super::Layout::Kazoo`]. This lock recognises contenders in both layouts, but Curator can't
/// order kazoo's names. So if a Java process takes part, everyone has to use
/// [`super::Layout::Curator`]. For kazoo's `Lock`, set `_NODE_NAME = "-lock-"` and
/// `_EXCLUDE_NAMES = ["-lock-"]`.
///
/// ```no_run
/// # async fn example(client: roo_client::Client) -> roo_client::Result<()> {
/// use roo_client::recipes::Lock;
/// use roo_client::{Multi, Version};
///
/// let lock = Lock::new(&client, "/locks/ledger");
/// let guard = lock.acquire().await?;
/// // The write only takes effect if the lock is still held.
/// let change = guard.fence(Multi::new().set("/ledger", "42", Version::Any));
/// client.multi(change).await?;
/// guard.release().await
/// # }
/// ```
#[derive(Clone, Debug)]
pub struct Lock(WaitQueue);

impl Lock {
    /// Creates a handle for the lock at `path`, without contacting the server.
    #[must_use]
    pub fn new(client: &Client, path: &str) -> Self {
        Self::with_options(client, path, ContenderOptions::default())
    }

    /// Like [`Lock::new`], with custom node names, identifier and ACL.
    #[must_use]
    pub fn with_options(client: &Client, path: &str, options: ContenderOptions) -> Self {
        Self(WaitQueue::new(client, path, options, LOCK))
    }

    /// Waits for the lock. To stop waiting, drop the future.
    ///
    /// # Errors
    /// If the session is lost, if a call takes longer than `Options::with_request_timeout`, or if the
    /// server rejects a request, for example because of missing permissions or an invalid path.
    pub async fn acquire(&self) -> Result<LockGuard> {
        self.0.acquire(WaitFor::Everybody).await.map(LockGuard)
    }

    /// Acquires the lock if it is free.
    ///
    /// # Errors
    /// Like [`Lock::acquire`].
    pub async fn try_acquire(&self) -> Result<Option<LockGuard>> {
        let ticket = self.0.try_acquire(WaitFor::Everybody).await?;
        Ok(ticket.map(LockGuard))
    }

    /// Lists the holder and the waiting contenders, in order.
    ///
    /// # Errors
    /// Like `children` and `get`.
    pub async fn contenders(&self) -> Result<Vec<Contender>> {
        self.0.contenders().await
    }

    /// Asks a holder to release the lock; see [`LockGuard::asked_to_release`]. The holder may
    /// ignore it. Curator: `Revoker`.
    ///
    /// # Errors
    /// Like `set`.
    pub async fn ask_to_release(&self, holder: &Contender) -> Result<()> {
        self.0.request_release(holder).await
    }
}

/// A held lock. Dropping it releases the lock in the background; [`LockGuard::release`] waits until
/// it is released.
#[derive(Debug)]
#[must_use = "dropping a guard releases the lock"]
pub struct LockGuard(pub(super) Ticket);

impl LockGuard {
    /// The fencing token: the zxid that created the holder's node. It is greater than the tokens of
    /// all previous holders.
    #[must_use]
    pub fn fencing_token(&self) -> Zxid {
        self.0.token()
    }

    /// The path of the holder's node.
    #[must_use]
    pub fn path(&self) -> String {
        self.0.path()
    }

    /// Adds a check to `multi`, so that it only takes effect while this guard holds the lock.
    /// Otherwise the multi fails with [`crate::ErrorKind::NoNode`] and changes nothing.
    pub fn fence(&self, multi: Multi) -> Multi {
        self.0.fence(multi)
    }

    /// Syncs with the ensemble, and checks whether the lock is still held. The lock may be lost
    /// right afterwards.
    ///
    /// # Errors
    /// Like `sync` and `exists`.
    pub async fn is_held(&self) -> Result<bool> {
        self.0.is_held().await
    }

    /// Waits until the lock is lost, and returns the reason.
    pub async fn lost(&self) -> Lost {
        self.0.lost().await
    }

    /// Waits until the connection is lost. From then on, the lock may be lost without this process
    /// noticing.
    pub async fn in_doubt(&self) {
        self.0.await_disconnect().await;
    }

    /// Waits until someone asks for the lock with [`Lock::ask_to_release`] or Curator's `Revoker`.
    ///
    /// # Errors
    /// If the lock or the session is lost.
    pub async fn asked_to_release(&self) -> Result<()> {
        self.0.await_release_request().await
    }

    /// Releases the lock, and waits until the servers have confirmed it.
    ///
    /// # Errors
    /// If the session is lost, and the lock with it, or if a call takes longer than
    /// `Options::with_request_timeout`. In the latter case, the lock is released in the background.
    pub async fn release(self) -> Result<()> {
        self.0.leave().await
    }
}
