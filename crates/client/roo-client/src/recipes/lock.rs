//! A recipe for a distributed lock that is granted in order of arrival. Each holder gets a *fencing
//! token*, a number that is greater than the previous holder's, so that other systems can reject
//! requests from a process that has lost the lock.

use std::pin::pin;

use futures_util::future::{Either, select};

use crate::{Client, Multi, Result, SessionLease, SessionState, Zxid};

use super::names::LOCK;
use super::outcome::await_watch;
use super::wait_queue::{
    Contender, ContenderOptions, Lost, Ticket, WaitFor, WaitQueue, await_loss, watch_node,
};

/// A lock with one holder at a time. The other contenders wait in order of arrival. Curator:
/// `InterProcessMutex` (but not reentrant). kazoo: `Lock`.
///
/// # Guarantees
/// - The servers let only one session hold the lock at a time, and release it when that session
///   ends.
/// - [`LockGuard::while_held`] stops the holder's work before its session can expire, even if the
///   holder is cut off together with its server.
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
/// - *Disconnected*, or the server has no quorum: the holder moves to another server, and its work
///   goes on. If that takes more than about half of the session timeout, the work is stopped with
///   [`Lost::InDoubt`].
/// - *Session lost*: the work is stopped, and `acquire` fails with [`crate::Error::session_lost`].
/// - *Process paused*: the lock may pass to another process. When the paused process continues, the
///   work runs on until it next waits for something. Until then, only the token protects the
///   resource.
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
/// # async fn export_ledger() {}
/// # async fn example(client: roo_client::Client) -> roo_client::Result<()> {
/// use roo_client::recipes::Lock;
/// use roo_client::{Multi, Version};
///
/// let lock = Lock::new(&client, "/locks/ledger");
/// let guard = lock.acquire().await?;
/// // The write only takes effect if the lock is still held.
/// let change = guard.fence(Multi::new().set("/ledger", "42", Version::Any));
/// client.multi(change).await?;
/// // Other work is stopped before the lock can pass to another process.
/// guard.while_held(export_ledger()).await?;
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

    /// Waits for the lock, and until a quorum has confirmed the session. To stop waiting, drop the
    /// future.
    ///
    /// # Errors
    /// If the session is lost, if a call takes longer than `Options::with_request_timeout`, or if the
    /// server rejects a request, for example because of missing permissions or an invalid path.
    pub async fn acquire(&self) -> Result<LockGuard> {
        LockGuard::acquire(&self.0, WaitFor::Everybody).await
    }

    /// Acquires the lock if it is free.
    ///
    /// # Errors
    /// Like [`Lock::acquire`].
    pub async fn try_acquire(&self) -> Result<Option<LockGuard>> {
        LockGuard::try_acquire(&self.0, WaitFor::Everybody).await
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
pub struct LockGuard {
    pub(super) ticket: Ticket,
    lease: SessionLease,
}

impl LockGuard {
    pub(super) async fn acquire(queue: &WaitQueue, wait_for: WaitFor) -> Result<Self> {
        Self::confirm(queue.acquire(wait_for).await?).await
    }

    pub(super) async fn try_acquire(queue: &WaitQueue, wait_for: WaitFor) -> Result<Option<Self>> {
        match queue.try_acquire(wait_for).await? {
            Some(ticket) => Self::confirm(ticket).await.map(Some),
            None => Ok(None),
        }
    }

    /// Waits until a quorum has confirmed the session of a ticket whose turn has come. The server
    /// that said so may be cut off, and not know that the session has expired.
    pub(super) async fn confirm(ticket: Ticket) -> Result<Self> {
        let lease = ticket.client.session_lease();
        lease.confirmed().await?;
        Ok(Self { ticket, lease })
    }

    /// Runs `work` while the lock is surely held, and returns its result. If the lock is
    /// [in doubt](Lost::InDoubt) when this is called, it first waits until a quorum has confirmed
    /// the session.
    ///
    /// # Errors
    /// If [`LockGuard::lost`] would return before `work` has finished. `work` is then dropped where
    /// it waits, so it must not block its thread, or leave tasks and processes running. If it needs
    /// time to stop, let it follow the deadline of [`LockGuard::session_lease`].
    pub async fn while_held<T>(&self, work: impl Future<Output = T>) -> Result<T, Lost> {
        let (client, path, token) = (&self.ticket.client, self.path(), self.fencing_token());
        if !self.lease.is_valid() {
            self.lease.confirmed().await.map_err(Lost::of)?;
        }
        let watch = watch_node(client, &path, token).await?;
        let gone = async {
            match await_watch(watch, &path).await {
                Ok(()) => await_loss(client, &path, token).await,
                Err(error) => Lost::of(error),
            }
        };
        // `select` polls in this order, so `work` never continues after the lease has ended.
        match select(pin!(self.gone_or_in_doubt(gone)), pin!(work)).await {
            Either::Left((lost, _)) => Err(lost),
            Either::Right((value, _)) => Ok(value),
        }
    }

    /// The lease of the session that holds the lock.
    pub const fn session_lease(&self) -> &SessionLease {
        &self.lease
    }

    /// The fencing token: the zxid that created the holder's node. It is greater than the tokens of
    /// all previous holders.
    #[must_use]
    pub fn fencing_token(&self) -> Zxid {
        self.ticket.token()
    }

    /// The path of the holder's node.
    #[must_use]
    pub fn path(&self) -> String {
        self.ticket.path()
    }

    /// Adds a check to `multi`, so that it only takes effect while this guard holds the lock.
    /// Otherwise the multi fails with [`crate::ErrorKind::NoNode`] and changes nothing.
    pub fn fence(&self, multi: Multi) -> Multi {
        self.ticket.fence(multi)
    }

    /// Syncs with the ensemble, and checks whether the lock is still held. The lock may be lost
    /// right afterwards.
    ///
    /// # Errors
    /// Like `sync` and `exists`.
    pub async fn is_held(&self) -> Result<bool> {
        self.ticket.is_held().await
    }

    /// Waits until the lock is lost or [in doubt](Lost::InDoubt), and returns the reason. This
    /// happens before the session can expire.
    pub async fn lost(&self) -> Lost {
        let path = self.path();
        let gone = await_loss(&self.ticket.client, &path, self.fencing_token());
        self.gone_or_in_doubt(gone).await
    }

    async fn gone_or_in_doubt(&self, gone: impl Future<Output = Lost>) -> Lost {
        match select(pin!(gone), pin!(self.lease.expired())).await {
            Either::Left((lost, _)) => lost,
            Either::Right(_) => match self.ticket.client.state() {
                SessionState::Closed => Lost::Closed,
                state if state.is_final() => Lost::Session,
                _ => Lost::InDoubt,
            },
        }
    }

    /// Waits until someone asks for the lock with [`Lock::ask_to_release`] or Curator's `Revoker`.
    ///
    /// # Errors
    /// If the lock or the session is lost.
    pub async fn asked_to_release(&self) -> Result<()> {
        self.ticket.await_release_request().await
    }

    /// Releases the lock, and waits until the servers have confirmed it.
    ///
    /// # Errors
    /// If the session is lost, and the lock with it, or if a call takes longer than
    /// `Options::with_request_timeout`. In the latter case, the lock is released in the background.
    pub async fn release(self) -> Result<()> {
        self.ticket.leave().await
    }
}
