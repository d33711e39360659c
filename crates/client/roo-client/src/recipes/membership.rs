//! A recipe for group membership: processes join a group, and list or watch its members.

use bytes::Bytes;

use crate::Acl;
use crate::error::none_if_missing;
use crate::{
    Client, CreateOptions, ErrorKind, NodeKind, OneshotWatch, Result, SessionId, Version, Zxid,
    acls,
};

use super::names::child;
use super::outcome::{
    await_watch, await_watch_or_reconnect, delete_if_created_at, ensure_directory, has_kind,
    is_connection_loss, owned_after_barrier, retry_on_disconnect, stat_if_owned, write_barrier,
};
use super::wait_queue::{Lost, await_loss};

/// A group whose members are listed as long as their sessions live. Curator: `GroupMember`.
///
/// # Guarantees
/// - A member is listed from the time [`Group::join`] returns until it leaves or its session ends.
/// - Two living sessions can't be members with the same id.
/// - After several changes, [`Group::changed`] returns at least once after the last one.
///
/// # When things go wrong
/// - *Disconnected*, *process paused*: a member stays listed as long as its session lives. So a
///   listed member may have been dead for up to its session timeout.
/// - *Session lost*: the membership ends, and [`Membership::lost`] returns. Join again with a new
///   client.
/// - *Outcome unknown*: after a reconnect, `join` checks which session owns the node.
///
/// # Nodes
/// An ephemeral node `<id>` below the path, with the member's data.
///
/// ```no_run
/// # async fn example(client: roo_client::Client) -> roo_client::Result<()> {
/// use roo_client::recipes::Group;
/// let group = Group::new(&client, "/services/search");
/// let membership = group.join("host-1", "10.0.0.1:8080").await?;
/// for member in group.members().await? {
///     println!("{} at {:?}", member.id, member.data);
/// }
/// membership.leave().await
/// # }
/// ```
#[derive(Clone, Debug)]
pub struct Group {
    client: Client,
    path: String,
    acl: Vec<Acl>,
}

/// A member of a group.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Member {
    /// The member's id.
    pub id: String,
    /// The data that the member has published.
    pub data: Bytes,
    /// The zxid at which the member joined.
    pub joined: Zxid,
    /// The member's session.
    pub session: SessionId,
}

impl Group {
    /// Creates a handle for the group at `path`, without contacting the server.
    #[must_use]
    pub fn new(client: &Client, path: &str) -> Self {
        Self {
            client: client.clone(),
            path: path.to_owned(),
            acl: acls::open(),
        }
    }

    /// Joins the group with an id, which must not contain slashes.
    ///
    /// # Errors
    /// [`ErrorKind::NodeExists`] if another session has this id, possibly a previous run of this
    /// process; see [`Group::join_when_free`]. Also if the session is lost.
    pub async fn join(&self, id: &str, data: impl AsRef<[u8]>) -> Result<Membership> {
        let path = child(&self.path, id);
        let mut membership = Membership {
            client: self.client.clone(),
            path: path.clone(),
            joined: Zxid::ZERO,
            is_member: true,
        };
        let mut may_have_created = false;
        loop {
            let options = CreateOptions::new(NodeKind::Ephemeral, self.acl.clone());
            match self.client.create(&path, data.as_ref(), options).await {
                Ok(created) => {
                    membership.joined = Zxid(created.stat.czxid);
                    return Ok(membership);
                }
                Err(error) if has_kind(&error, &ErrorKind::NodeExists) => {
                    if may_have_created
                        && let Some(stat) = stat_if_owned(&self.client, &path).await?
                    {
                        membership.joined = Zxid(stat.czxid);
                        return Ok(membership);
                    }
                    membership.is_member = false;
                    return Err(error);
                }
                Err(error) if has_kind(&error, &ErrorKind::NoNode) => {
                    ensure_directory(&self.client, &self.path, &self.acl).await?;
                }
                Err(error) if is_connection_loss(&error) => {
                    write_barrier(&self.client, &path).await?;
                    may_have_created = true;
                }
                Err(error) => return Err(error),
            }
        }
    }

    /// Waits until no other session has the id, then joins.
    ///
    /// # Errors
    /// If the session is lost.
    pub async fn join_when_free(&self, id: &str, data: impl AsRef<[u8]>) -> Result<Membership> {
        let path = child(&self.path, id);
        loop {
            match self.join(id, data.as_ref()).await {
                Err(error) if has_kind(&error, &ErrorKind::NodeExists) => {}
                other => return other,
            }
            let (existing, watch) = self.client.exists_and_watch(&path).await?;
            if existing.is_some() {
                await_watch(watch, &path).await?;
            }
        }
    }

    /// Lists the members by id. The list may be slightly outdated.
    ///
    /// # Errors
    /// Like `children` and `get`.
    pub async fn members(&self) -> Result<Vec<Member>> {
        let children = none_if_missing(self.client.children(&self.path).await)?;
        let names = children.map_or_else(Vec::new, |children| children.names);
        self.read_members(names).await
    }

    /// Lists the members, and sets a watch that fires when a member joins or leaves.
    ///
    /// # Errors
    /// Like `children` and `get`.
    pub async fn members_and_watch(&self) -> Result<(Vec<Member>, OneshotWatch)> {
        loop {
            match self.client.children_and_watch(&self.path).await {
                Ok((children, watch)) => {
                    return Ok((self.read_members(children.names).await?, watch));
                }
                Err(error) if has_kind(&error, &ErrorKind::NoNode) => {
                    ensure_directory(&self.client, &self.path, &self.acl).await?;
                }
                Err(error) => return Err(error),
            }
        }
    }

    /// Waits until the members differ from `previous` in their ids or times of joining, and lists
    /// them.
    ///
    /// # Errors
    /// If the session is lost; otherwise like `children` and `get`.
    pub async fn changed(&self, previous: &[Member]) -> Result<Vec<Member>> {
        let key = |member: &Member| (member.id.clone(), member.joined);
        let mut before: Vec<_> = previous.iter().map(key).collect();
        before.sort_unstable();
        loop {
            let mut states = self.client.session_events();
            let (members, mut watch) = self.members_and_watch().await?;
            let current: Vec<_> = members.iter().map(key).collect();
            if current != before {
                return Ok(members);
            }
            await_watch_or_reconnect(&mut watch, &mut states, &self.path).await?;
        }
    }

    async fn read_members(&self, mut names: Vec<String>) -> Result<Vec<Member>> {
        names.sort_unstable();
        let mut members = Vec::with_capacity(names.len());
        for id in names {
            if let Some(node) = none_if_missing(self.client.get(&child(&self.path, &id)).await)? {
                members.push(Member {
                    id,
                    data: node.data,
                    joined: Zxid(node.stat.czxid),
                    session: SessionId(node.stat.ephemeral_owner),
                });
            }
        }
        Ok(members)
    }
}

/// This process's membership. Dropping it leaves the group in the background; [`Membership::leave`]
/// waits until that is done.
#[derive(Debug)]
#[must_use = "dropping it leaves the group"]
pub struct Membership {
    client: Client,
    path: String,
    /// The zxid that created the node; zero until `join` has learnt it.
    joined: Zxid,
    /// Whether this session may own the node, so that dropping has to delete it.
    is_member: bool,
}

impl Membership {
    /// The zxid at which this member joined.
    #[must_use]
    pub const fn joined(&self) -> Zxid {
        self.joined
    }

    /// Replaces the member's published data.
    ///
    /// # Errors
    /// Like `set`.
    pub async fn set_data(&self, data: impl AsRef<[u8]>) -> Result<()> {
        let data = data.as_ref();
        let set = || self.client.set(&self.path, data, Version::Any);
        retry_on_disconnect(set).await.map(drop)
    }

    /// Waits until the membership is lost, and returns the reason.
    pub async fn lost(&self) -> Lost {
        await_loss(&self.client, &self.path, self.joined).await
    }

    /// Leaves the group, and waits until the servers have confirmed it.
    ///
    /// # Errors
    /// If the session is lost, and the membership with it; otherwise like `delete`.
    pub async fn leave(mut self) -> Result<()> {
        delete_if_created_at(&self.client, &self.path, self.joined).await?;
        self.is_member = false;
        Ok(())
    }
}

impl Drop for Membership {
    fn drop(&mut self) {
        if !self.is_member {
            return;
        }
        // Only delete the node that this session created. Another session may have had the id all
        // along, or may take it before a delete is retried.
        let (client, path, joined) = (self.client.clone(), self.path.clone(), self.joined);
        self.client.background(async move {
            let joined = match joined {
                Zxid::ZERO => match owned_after_barrier(&client, &path).await {
                    Ok(Some(stat)) => Zxid(stat.czxid),
                    _ => return,
                },
                joined => joined,
            };
            let _ = delete_if_created_at(&client, &path, joined).await;
        });
    }
}
