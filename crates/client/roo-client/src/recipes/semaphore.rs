//! A recipe for a distributed semaphore, which limits how many processes use a resource at a time.
//! A *lease* is one held permit; it lasts until it's released or its session ends.

use crate::error::none_if_missing;
use crate::{
    Children, Client, CreateOptions, Error, ErrorKind, NodeKind, OneshotWatch, Result, Version,
    Zxid,
};

use super::inspect::{LEASES, LOCKS};
use super::lock::{Lock, LockGuard};
use super::names::{KAZOO_LOCK, LEASE, Layout, child, parse_name};
use super::outcome::{
    await_either_watch, await_watch, bad_data, ensure_directory, ensure_node, has_kind,
    is_connection_loss, retry_on_disconnect,
};
use super::wait_queue::{ContenderOptions, Lost, Ticket, WaitQueue};

/// Limits the number of concurrent holders. Curator: `InterProcessSemaphoreV2`. kazoo: `Semaphore`.
///
/// # Guarantees
/// - Living sessions never hold more leases than there are permits. For this, all participants must
///   use the same number of permits: pass the same number everywhere, or keep it in a node.
/// - Leases are granted in the order of the requests.
/// - When the number in the node is reduced, nobody is forced to return a lease. The holders of the
///   newest excess leases are asked to, see [`Lease::asked_to_release`], and no new lease is granted
///   until enough have been returned.
///
/// The behaviour on failures is that of [`super::Lock`]: a lease ends with its session, and while a
/// paused process still believes it has a lease, there may be one holder too many. The token of a
/// lease is the zxid that created its node. As there are several holders, comparing tokens doesn't
/// tell which leases are still valid, but [`Lease::fence`] protects changes in ZooKeeper.
///
/// # Nodes
/// `leases/_c_<uuid>-lease-<sequence>` below the path, and `locks/` for the contenders that wait
/// for a lease. The number of permits may be in a node of 4 bytes, in the format of Curator's
/// `SharedCount`. With [`Layout::Kazoo`]: `<uuid>` below the path, whose own data is the number of
/// permits in decimal, and the lock next to it at `<path>-__lock__`.
///
/// ```no_run
/// # async fn export() {}
/// # async fn example(client: roo_client::Client) -> roo_client::Result<()> {
/// use roo_client::recipes::Semaphore;
/// let semaphore = Semaphore::new(&client, "/limits/export", 3);
/// let lease = semaphore.acquire().await?;
/// lease.while_held(export()).await?;
/// lease.release().await
/// # }
/// ```
#[derive(Clone, Debug)]
pub struct Semaphore {
    path: String,
    permits: Permits,
    lock: Lock,
    leases: WaitQueue,
}

#[derive(Clone, Debug)]
enum Permits {
    Fixed(u32),
    /// The path of the node that stores the number of permits.
    Shared(String),
}

impl Semaphore {
    /// Creates a handle for the semaphore at `path`. All participants must pass the same number of
    /// permits.
    #[must_use]
    pub fn new(client: &Client, path: &str, permits: u32) -> Self {
        Self::with_options(client, path, permits, ContenderOptions::default())
    }

    /// Like [`Semaphore::new`], with custom node names, identifier and ACL.
    #[must_use]
    pub fn with_options(
        client: &Client,
        path: &str,
        permits: u32,
        options: ContenderOptions,
    ) -> Self {
        Self::build(client, path, Permits::Fixed(permits), options)
    }

    /// Creates a handle for the semaphore at `path`, which reads the number of permits from the
    /// node `count_path`; see [`Semaphore::set_permits`]. There are no permits while that node
    /// doesn't exist.
    #[must_use]
    pub fn shared(client: &Client, path: &str, count_path: &str) -> Self {
        let permits = Permits::Shared(count_path.to_owned());
        Self::build(client, path, permits, ContenderOptions::default())
    }

    fn build(client: &Client, path: &str, permits: Permits, options: ContenderOptions) -> Self {
        let (leases, locks) = match options.layout {
            Layout::Curator => (child(path, LEASES), child(path, LOCKS)),
            Layout::Kazoo => (path.to_owned(), format!("{path}-{KAZOO_LOCK}")),
        };
        Self {
            path: path.to_owned(),
            permits,
            lock: Lock::with_options(client, &locks, options.clone()),
            leases: WaitQueue::new(client, &leases, options, LEASE),
        }
    }

    /// Sets the number of permits in a node for [`Semaphore::shared`].
    ///
    /// # Errors
    /// Like `set` and `create`.
    pub async fn set_permits(client: &Client, count_path: &str, permits: u32) -> Result<()> {
        let permits = i32::try_from(permits)
            .map_err(|_| bad_data(count_path, "a semaphore can have at most 2^31 - 1 permits"))?;
        let data = permits.to_be_bytes();
        loop {
            let set = retry_on_disconnect(|| client.set(count_path, data, Version::Any)).await;
            if none_if_missing(set)?.is_some() {
                return Ok(());
            }
            ensure_node(client, count_path, &data, NodeKind::Persistent).await?;
        }
    }

    /// Waits for a lease. To stop waiting, drop the future.
    ///
    /// # Errors
    /// Like [`Lock::acquire`]; also if the node with the number of permits is invalid or, with
    /// [`Layout::Kazoo`], has another number.
    pub async fn acquire(&self) -> Result<Lease> {
        let lock = self.lock.acquire().await?;
        self.check_kazoo_permits().await?;
        loop {
            let mut ticket = self.create_lease_node().await?;
            if self.await_permit(&ticket).await? {
                lock.release().await?;
                return self.lease(ticket).await;
            }
            ticket.mark_deleted();
        }
    }

    /// Acquires a lease if one is free and nobody is waiting.
    ///
    /// # Errors
    /// Like [`Semaphore::acquire`].
    pub async fn try_acquire(&self) -> Result<Option<Lease>> {
        let Some(lock) = self.lock.try_acquire().await? else {
            return Ok(None);
        };
        self.check_kazoo_permits().await?;
        let ticket = self.create_lease_node().await?;
        let (permits, _) = self.permits().await?;
        let (children, _) = self.list_leases().await?;
        let lease = if has_enough_permits(&children, ticket.name(), permits) == Some(true) {
            Some(self.lease(ticket).await?)
        } else {
            ticket.leave().await?;
            None
        };
        lock.release().await?;
        Ok(lease)
    }

    /// The number of leases held, not counting contenders that are still waiting.
    ///
    /// # Errors
    /// Like `children`.
    pub async fn held(&self) -> Result<usize> {
        let (permits, _) = self.permits().await?;
        let (children, _) = self.list_leases().await?;
        let permits = usize::try_from(permits).unwrap_or(usize::MAX);
        Ok(children.names.len().min(permits))
    }

    async fn lease(&self, ticket: Ticket) -> Result<Lease> {
        Ok(Lease {
            guard: LockGuard::confirm(ticket).await?,
            semaphore: self.clone(),
        })
    }

    async fn create_lease_node(&self) -> Result<Ticket> {
        match self.leases.options.layout {
            Layout::Curator => self.leases.join().await,
            Layout::Kazoo => self.leases.join_unordered().await,
        }
    }

    /// Waits until there are enough permits for all leases. Returns `false` if our own node is
    /// gone.
    async fn await_permit(&self, ticket: &Ticket) -> Result<bool> {
        loop {
            let (permits, count_watch) = self.permits().await?;
            let (children, watch) = self.list_leases().await?;
            match has_enough_permits(&children, ticket.name(), permits) {
                None => return Ok(false),
                Some(true) => return Ok(true),
                Some(false) => await_watches(watch, count_watch, &self.path).await?,
            }
        }
    }

    async fn list_leases(&self) -> Result<(Children, OneshotWatch)> {
        loop {
            let leases = &self.leases;
            match leases.client.children_and_watch(&leases.directory).await {
                Err(error) if has_kind(&error, &ErrorKind::NoNode) => {
                    ensure_directory(&leases.client, &leases.directory, &leases.options.acl)
                        .await?;
                }
                other => return other,
            }
        }
    }

    /// Returns the number of permits, and a watch on their node if the number can change.
    async fn permits(&self) -> Result<(u32, Option<OneshotWatch>)> {
        let path = match &self.permits {
            Permits::Fixed(permits) => return Ok((*permits, None)),
            Permits::Shared(path) => path,
        };
        let client = &self.leases.client;
        loop {
            let Some((node, watch)) = none_if_missing(client.get_and_watch(path).await)? else {
                match client.exists_and_watch(path).await? {
                    (None, watch) => return Ok((0, Some(watch))),
                    (Some(_), _) => continue,
                }
            };
            let number = <[u8; 4]>::try_from(&node.data[..]).ok();
            let number = number
                .map(i32::from_be_bytes)
                .and_then(|n| u32::try_from(n).ok());
            let permits = number.ok_or_else(|| {
                bad_data(
                    path,
                    "not a number of permits: expected 4 bytes, not negative",
                )
            })?;
            return Ok((permits, Some(watch)));
        }
    }

    /// With kazoo's layout, the semaphore's node stores the number of permits. Writes our number if
    /// the node is empty, and otherwise fails unless the numbers match.
    async fn check_kazoo_permits(&self) -> Result<()> {
        let Permits::Fixed(permits) = &self.permits else {
            return Ok(());
        };
        if self.leases.options.layout == Layout::Curator {
            return Ok(());
        }
        let client = &self.leases.client;
        let text = permits.to_string();
        loop {
            match client.get(&self.path).await {
                Ok(node) if node.data.is_empty() => {
                    let version = Version::Exactly(node.stat.version);
                    match client.set(&self.path, &text, version).await {
                        Ok(_) => return Ok(()),
                        Err(error)
                            if is_connection_loss(&error)
                                || has_kind(&error, &ErrorKind::BadVersion) => {}
                        Err(error) => return Err(error),
                    }
                }
                Ok(node) if node.data == text => return Ok(()),
                Ok(node) => {
                    let stored = String::from_utf8_lossy(&node.data).into_owned();
                    let problem = format!(
                        "the semaphore has {stored} permits on the server, but {permits} were given"
                    );
                    return Err(bad_data(&self.path, &problem));
                }
                Err(error) if has_kind(&error, &ErrorKind::NoNode) => {
                    self.create_kazoo_node().await?
                }
                Err(error) => return Err(error),
            }
        }
    }

    /// Creates the semaphore's node for kazoo's layout. It is persistent, since it stores the
    /// number of permits.
    async fn create_kazoo_node(&self) -> Result<()> {
        let acl = self.leases.options.acl.clone();
        let options = CreateOptions::new(NodeKind::Persistent, acl);
        ensure_node(&self.leases.client, &self.path, b"", options).await
    }
}

/// Whether there are enough permits for all leases; `None` if our own lease isn't listed.
fn has_enough_permits(children: &Children, own_name: &str, permits: u32) -> Option<bool> {
    let is_present = children.names.iter().any(|name| name == own_name);
    let permits = usize::try_from(permits).unwrap_or(usize::MAX);
    is_present.then_some(children.names.len() <= permits)
}

/// Waits until one of the watches fires.
async fn await_watches(watch: OneshotWatch, other: Option<OneshotWatch>, path: &str) -> Result<()> {
    match other {
        None => await_watch(watch, path).await,
        Some(other) => await_either_watch(watch, other, path).await,
    }
}

/// A held lease. Dropping it returns the lease in the background; [`Lease::release`] waits until
/// it is returned.
#[derive(Debug)]
#[must_use = "dropping a lease releases it"]
pub struct Lease {
    guard: LockGuard,
    semaphore: Semaphore,
}

impl Lease {
    /// The zxid that created the lease's node.
    #[must_use]
    pub fn fencing_token(&self) -> Zxid {
        self.guard.fencing_token()
    }

    /// The path of the lease's node.
    #[must_use]
    pub fn path(&self) -> String {
        self.guard.path()
    }

    /// Adds a check to `multi`, so that it only takes effect while the lease is held.
    pub fn fence(&self, multi: crate::Multi) -> crate::Multi {
        self.guard.fence(multi)
    }

    /// Syncs with the ensemble, and checks whether the lease is still held.
    ///
    /// # Errors
    /// Like `sync` and `exists`.
    pub async fn is_held(&self) -> Result<bool> {
        self.guard.is_held().await
    }

    /// Runs `work` while the lease is surely held, and returns its result.
    ///
    /// # Errors
    /// Like [`LockGuard::while_held`].
    pub async fn while_held<T>(&self, work: impl Future<Output = T>) -> Result<T, Lost> {
        self.guard.while_held(work).await
    }

    /// The lease of the session that holds this permit.
    pub const fn session_lease(&self) -> &crate::SessionLease {
        self.guard.session_lease()
    }

    /// Waits until the lease is lost or in doubt, like [`LockGuard::lost`].
    pub async fn lost(&self) -> Lost {
        self.guard.lost().await
    }

    /// Waits until the number of permits has been reduced and this lease is one of the newest
    /// excess ones. With a fixed number of permits, this never returns.
    ///
    /// # Errors
    /// If the session or the lease is lost.
    pub async fn asked_to_release(&self) -> Result<()> {
        let name = self.guard.ticket.name();
        if matches!(self.semaphore.permits, Permits::Fixed(_)) {
            return std::future::pending().await;
        }
        let own_sequence = parse_name(name).map_or(0, |parsed| parsed.sequence);
        loop {
            let (permits, count_watch) = self.semaphore.permits().await?;
            let (children, watch) = self.semaphore.list_leases().await?;
            if !children.names.iter().any(|other| other == name) {
                return Err(Error::new(ErrorKind::NoNode, "lease").at(&self.path()));
            }
            let older = children.names.iter().filter_map(|other| parse_name(other));
            let older = older.filter(|other| other.sequence.wrapping_sub(own_sequence) < 0);
            if older.count() >= usize::try_from(permits).unwrap_or(usize::MAX) {
                return Ok(());
            }
            await_watches(watch, count_watch, &self.semaphore.path).await?;
        }
    }

    /// Returns the lease, and waits until the servers have confirmed it.
    ///
    /// # Errors
    /// Like [`LockGuard::release`].
    pub async fn release(self) -> Result<()> {
        self.guard.release().await
    }
}
