//! Barriers: one that a process opens for all others, and one that opens when all members have
//! arrived.

use crate::error::none_if_missing;
use crate::{Client, ErrorKind, NodeKind, Result, Zxid, acls};

use super::names::{Layout, child, hex, uuid};
use super::outcome::{
    await_watch, create_ephemeral, delete, delete_if_created_at, ensure_node, has_kind,
    retry_on_disconnect, sync_with_leader,
};

/// A barrier that blocks while its node exists. Curator: `DistributedBarrier`. kazoo: `Barrier`.
///
/// # Guarantees
/// [`Barrier::wait`] returns only if the node was absent at some moment after the call, whichever
/// server the client uses. So a call made after [`Barrier::close`] has returned finds the barrier
/// closed. A waiting process may miss that the barrier was open if it is closed again immediately.
///
/// The barrier isn't tied to a session: lost connections, expired sessions and paused processes
/// don't change it. If the connection is lost, `close` retries. `open` retries too, unless the
/// barrier has been closed again in the meantime.
#[derive(Clone, Debug)]
pub struct Barrier {
    client: Client,
    path: String,
}

impl Barrier {
    /// Creates a handle for the barrier at `path`, without contacting the server.
    #[must_use]
    pub fn new(client: &Client, path: &str) -> Self {
        Self {
            client: client.clone(),
            path: path.to_owned(),
        }
    }

    /// Closes the barrier, if it isn't closed already.
    ///
    /// # Errors
    /// Like `create`.
    pub async fn close(&self) -> Result<()> {
        ensure_node(&self.client, &self.path, b"", NodeKind::Persistent).await
    }

    /// Opens the barrier, if it isn't open already.
    ///
    /// # Errors
    /// Like `delete`.
    pub async fn open(&self) -> Result<()> {
        sync_with_leader(&self.client, &self.path).await?;
        match self.client.exists(&self.path).await? {
            Some(stat) => delete_if_created_at(&self.client, &self.path, Zxid(stat.czxid)).await,
            None => Ok(()),
        }
    }

    /// Whether the barrier is closed.
    ///
    /// # Errors
    /// Like `exists`.
    pub async fn is_closed(&self) -> Result<bool> {
        Ok(self.client.exists(&self.path).await?.is_some())
    }

    /// Waits until the barrier is open.
    ///
    /// # Errors
    /// If the session is lost; otherwise like `sync` and `exists`.
    pub async fn wait(&self) -> Result<()> {
        // The connected server may not know yet that the barrier was closed.
        sync_with_leader(&self.client, &self.path).await?;
        loop {
            let (stat, watch) = self.client.exists_and_watch(&self.path).await?;
            if stat.is_none() {
                return Ok(());
            }
            await_watch(watch, &self.path).await?;
        }
    }
}

/// Lets members start when enough have arrived, and finish when all have left. Curator:
/// `DistributedDoubleBarrier`. kazoo: `DoubleBarrier`.
///
/// # Guarantees
/// - [`DoubleBarrier::enter`] returns only after the given number of members were present together,
///   or if the work has already started.
/// - [`Entered::leave`] returns only after every other member has left or lost its session.
///
/// # Limits
/// Use a path for one piece of work at a time. Members that arrive after the start are let in
/// immediately. The next piece of work can start after all members have left.
///
/// # When things go wrong
/// - *Disconnected*: the member stays as long as its session lives.
/// - *Session lost*: the member counts as gone, both for entering and for leaving, and its calls
///   fail.
/// - *Process paused*: a pause longer than the session timeout loses the session.
/// - *Outcome unknown*: each step is repeated, which is safe because every member has a unique
///   name.
///
/// # Nodes
/// Below the path, an ephemeral node `<uuid>` for each member, and `ready`.
#[derive(Clone, Debug)]
pub struct DoubleBarrier {
    client: Client,
    path: String,
    members: usize,
    layout: Layout,
}

/// The node that says that enough members have arrived.
const READY: &str = "ready";

impl DoubleBarrier {
    /// Creates a handle for the barrier at `path`, without contacting the server. It opens for
    /// `members` members, at least one.
    #[must_use]
    pub fn new(client: &Client, path: &str, members: usize) -> Self {
        Self::with_layout(client, path, members, Layout::default())
    }

    /// Like [`DoubleBarrier::new`], but `layout` chooses between Curator's and kazoo's node names.
    /// Members with different layouts can share a barrier.
    #[must_use]
    pub fn with_layout(client: &Client, path: &str, members: usize, layout: Layout) -> Self {
        Self {
            client: client.clone(),
            path: path.to_owned(),
            members: members.max(1),
            layout,
        }
    }

    /// Waits until enough members have arrived. To give up, drop the future.
    ///
    /// # Errors
    /// If the session is lost; otherwise like `create` and `children`.
    pub async fn enter(&self) -> Result<Entered> {
        let ready = child(&self.path, READY);
        let mut member = self.new_member();
        member.create().await?;
        loop {
            let (stat, watch) = self.client.exists_and_watch(&ready).await?;
            if stat.is_some() {
                break;
            }
            let names = self.client.children(&self.path).await?.names;
            if !names.contains(&member.name) {
                member.create().await?;
                continue;
            }
            if names.iter().filter(|name| *name != READY).count() >= self.members {
                self.create_ready_node(&ready).await?;
                break;
            }
            await_watch(watch, &ready).await?;
        }
        Ok(Entered(member))
    }

    /// Lets all members in.
    async fn create_ready_node(&self, ready: &str) -> Result<()> {
        match retry_on_disconnect(|| self.client.create(ready, b"", NodeKind::Persistent)).await {
            Err(error) if has_kind(&error, &ErrorKind::NodeExists) => Ok(()),
            created => created.map(drop),
        }
    }

    fn new_member(&self) -> Member {
        let unique = self.client.unique();
        let name = match self.layout {
            Layout::Curator => uuid(unique),
            Layout::Kazoo => hex(unique),
        };
        Member {
            client: self.client.clone(),
            directory: self.path.clone(),
            name,
            may_exist: false,
            token: Zxid::ZERO,
        }
    }
}

/// A member's node.
#[derive(Debug)]
struct Member {
    client: Client,
    directory: String,
    name: String,
    /// Whether the node may exist on the server, and has to be deleted on drop.
    may_exist: bool,
    token: Zxid,
}

impl Member {
    fn path(&self) -> String {
        child(&self.directory, &self.name)
    }

    async fn create(&mut self) -> Result<()> {
        self.may_exist = true;
        let (client, acl) = (&self.client, acls::open());
        self.token = create_ephemeral(client, &self.directory, &self.name, b"", &acl).await?;
        Ok(())
    }

    async fn delete(&mut self) -> Result<()> {
        delete(&self.client, &self.path()).await?;
        self.may_exist = false;
        Ok(())
    }
}

impl Drop for Member {
    fn drop(&mut self) {
        if self.may_exist {
            self.client.delete_detached(&self.path());
        }
    }
}

/// A member that has entered. Dropping it leaves the barrier without waiting for the others.
#[derive(Debug)]
#[must_use = "dropping it leaves the barrier"]
pub struct Entered(Member);

impl Entered {
    /// The zxid that created this member's node.
    #[must_use]
    pub const fn token(&self) -> Zxid {
        self.0.token
    }

    /// Leaves, and waits until all members have left. The first member by name waits for the last
    /// one, and all others wait for the first, so that each departure wakes few members.
    ///
    /// # Errors
    /// If the session is lost; otherwise like `children` and `delete`.
    pub async fn leave(mut self) -> Result<()> {
        let client = self.0.client.clone();
        let directory = self.0.directory.clone();
        let ready = child(&directory, READY);
        loop {
            let children = none_if_missing(client.children(&directory).await)?;
            let mut names = children.map_or_else(Vec::new, |children| children.names);
            names.retain(|name| name != READY);
            names.sort_unstable();
            let is_first = names.first() == Some(&self.0.name);
            let awaited = match is_first {
                true => names[1..].last(),
                false => names.first(),
            };
            // A lagging server may not list the newest members. Trust an empty list only after our
            // own delete, since that write brings the server up to date.
            if awaited.is_none() && !self.0.may_exist {
                break;
            }
            let leaves_last = is_first && awaited.is_some();
            if self.0.may_exist && !leaves_last {
                self.0.delete().await?;
            }
            let Some(awaited) = awaited else { continue };
            let awaited = child(&directory, awaited);
            let (stat, watch) = client.exists_and_watch(&awaited).await?;
            if stat.is_some() {
                await_watch(watch, &awaited).await?;
            }
        }
        delete(&client, &ready).await
    }
}
