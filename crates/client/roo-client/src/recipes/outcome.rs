//! Operations for the recipes that tolerate lost connections. To find out whether a write whose
//! reply was lost took effect, they send an extra write that changes nothing (a write barrier), and
//! then read in the same session.
//!
//! The extra write makes the answer reliable. If the lost write reached the leader before the
//! session moved to another server, it is ordered before the extra write. Otherwise it never takes
//! effect, because the leader rejects requests from a connection that the session has left. And a
//! server replies to a write only after it has applied everything ordered before it. A read alone
//! might be served by a server that hasn't applied the lost write yet. `sync` isn't enough: on some
//! servers it waits for everything proposed, on others only for what was committed.

use futures_util::StreamExt;
use futures_util::future::{Either, select};

use crate::Acl;
use crate::error::none_if_missing;
use crate::{
    Children, Client, CreateOptions, Error, ErrorKind, Node, NodeKind, OneshotWatch, Result,
    SessionEvents, Stat, Version, WatchEnd, Zxid,
};

use super::names::{child, uuid};

/// Whether the connection was lost during the call, so that its outcome may be unknown.
pub(super) fn is_connection_loss(error: &Error) -> bool {
    matches!(error.kind(), ErrorKind::ConnectionLoss)
}

pub(super) fn has_kind(error: &Error, kind: &ErrorKind) -> bool {
    error.kind() == kind
}

/// Retries a call for as long as it fails with a connection loss. Only for idempotent calls.
pub(super) async fn retry_on_disconnect<T, C>(call: impl Fn() -> C) -> Result<T>
where
    C: Future<Output = Result<T>>,
{
    loop {
        match call().await {
            Err(error) if is_connection_loss(&error) => {}
            other => return other,
        }
    }
}

/// Waits until this session sees every change that was confirmed to any client before.
pub(super) async fn sync_with_leader(client: &Client, path: &str) -> Result<()> {
    retry_on_disconnect(|| client.sync(path)).await
}

/// Waits until all earlier writes of this session have taken effect, or never will. A read then
/// shows their outcome.
pub(super) async fn write_barrier(client: &Client, path: &str) -> Result<()> {
    // No node has this name, so the delete fails. The leader still orders it after earlier writes.
    let name = format!("_c_{}-fence", uuid(client.unique()));
    let fence = child(path, &name);
    loop {
        match client.delete(&fence, Version::Any).await {
            Ok(()) => return Ok(()),
            Err(error) if is_connection_loss(&error) => {}
            Err(error) if error.session_lost() || has_kind(&error, &ErrorKind::TimedOut) => {
                return Err(error);
            }
            Err(_) => return Ok(()),
        }
    }
}

/// Returns the node at `path` if this session owns it.
pub(super) async fn stat_if_owned(client: &Client, path: &str) -> Result<Option<Stat>> {
    let stat = client.exists(path).await?;
    Ok(stat.filter(|stat| stat.ephemeral_owner == client.session_id().0))
}

/// Like [`stat_if_owned`], but first waits for a [`write_barrier`].
pub(super) async fn owned_after_barrier(client: &Client, path: &str) -> Result<Option<Stat>> {
    write_barrier(client, path).await?;
    stat_if_owned(client, path).await
}

/// Creates a recipe's directory. It's a container, so that the servers delete it when it's no
/// longer used.
pub(super) async fn ensure_directory(client: &Client, path: &str, acl: &[Acl]) -> Result<()> {
    let options = CreateOptions::new(NodeKind::Container, acl.to_vec());
    ensure_node(client, path, b"", options).await
}

/// Creates a node, with persistent ancestors that have its ACL, unless it exists.
pub(super) async fn ensure_node(
    client: &Client,
    path: &str,
    data: &[u8],
    options: impl Into<CreateOptions>,
) -> Result<()> {
    let options = options.into();
    loop {
        match client.create(path, data, options.clone()).await {
            Ok(_) => return Ok(()),
            Err(error) if has_kind(&error, &ErrorKind::NodeExists) => return Ok(()),
            Err(error) if has_kind(&error, &ErrorKind::NoNode) => {
                Box::pin(client.create_parents_with_acl(path, &options.acl)).await?
            }
            Err(error) if is_connection_loss(&error) => {}
            Err(error) => return Err(error),
        }
    }
}

/// A created node: its name, and the zxid that created it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct CreatedNode {
    pub(super) name: String,
    pub(super) zxid: Zxid,
}

/// Creates the ephemeral node `dir/prefix<sequence>` exactly once, regardless of lost connections.
/// `prefix` must be unique.
pub(super) async fn create_sequential(
    client: &Client,
    dir: &str,
    prefix: &str,
    data: &[u8],
    acl: &[Acl],
) -> Result<CreatedNode> {
    loop {
        let options = CreateOptions::new(NodeKind::EphemeralSequential, acl.to_vec());
        match client.create(&child(dir, prefix), data, options).await {
            Ok(created) => {
                return Ok(CreatedNode {
                    name: last_component(&created.path).to_owned(),
                    zxid: Zxid(created.stat.czxid),
                });
            }
            Err(error) if has_kind(&error, &ErrorKind::NoNode) => {
                ensure_directory(client, dir, acl).await?
            }
            Err(error) if is_connection_loss(&error) => {
                if let Some(node) = find_own_node(client, dir, prefix).await? {
                    return Ok(node);
                }
            }
            Err(error) => return Err(error),
        }
    }
}

/// Creates the ephemeral node `dir/name`, whose name must be unique, and returns the zxid that
/// created it.
pub(super) async fn create_ephemeral(
    client: &Client,
    dir: &str,
    name: &str,
    data: &[u8],
    acl: &[Acl],
) -> Result<Zxid> {
    let path = child(dir, name);
    loop {
        let options = CreateOptions::new(NodeKind::Ephemeral, acl.to_vec());
        match client.create(&path, data, options).await {
            Ok(created) => return Ok(Zxid(created.stat.czxid)),
            Err(error) if has_kind(&error, &ErrorKind::NoNode) => {
                ensure_directory(client, dir, acl).await?
            }
            Err(error)
                if is_connection_loss(&error) || has_kind(&error, &ErrorKind::NodeExists) =>
            {
                if let Some(stat) = owned_after_barrier(client, &path).await? {
                    return Ok(Zxid(stat.czxid));
                }
            }
            Err(error) => return Err(error),
        }
    }
}

/// Finds this session's node in `dir` whose name starts with `prefix`, after all earlier writes
/// have taken effect or never will.
pub(super) async fn find_own_node(
    client: &Client,
    dir: &str,
    prefix: &str,
) -> Result<Option<CreatedNode>> {
    write_barrier(client, dir).await?;
    let Some(Children { names, .. }) = none_if_missing(client.children(dir).await)? else {
        return Ok(None);
    };
    for name in names.into_iter().filter(|name| name.starts_with(prefix)) {
        if let Some(stat) = stat_if_owned(client, &child(dir, &name)).await? {
            let zxid = Zxid(stat.czxid);
            return Ok(Some(CreatedNode { name, zxid }));
        }
    }
    Ok(None)
}

/// Deletes `path`, which may already be gone. Only for names that are never reused.
pub(super) async fn delete(client: &Client, path: &str) -> Result<()> {
    let deleted = retry_on_disconnect(|| client.delete(path, Version::Any)).await;
    none_if_missing(deleted).map(drop)
}

/// Deletes the node at `path` if it was created at `czxid`, but no later node of the same name.
pub(super) async fn delete_if_created_at(client: &Client, path: &str, czxid: Zxid) -> Result<()> {
    loop {
        match client.exists(path).await? {
            Some(stat) if stat.czxid == czxid.0 => {}
            _ => return Ok(()),
        }
        match client.delete(path, Version::Any).await {
            Err(error) if has_kind(&error, &ErrorKind::NoNode) => return Ok(()),
            Err(error) if is_connection_loss(&error) => write_barrier(client, path).await?,
            other => return other,
        }
    }
}

/// Waits until a watch fires, or until it ends and the caller has to read again.
pub(super) async fn await_watch(watch: OneshotWatch, path: &str) -> Result<()> {
    watch
        .await
        .map_or_else(|end| fail_if_session_ended(end, path), |_| Ok(()))
}

/// Like [`await_watch`], for whichever of two watches fires first.
pub(super) async fn await_either_watch(
    one: OneshotWatch,
    other: OneshotWatch,
    path: &str,
) -> Result<()> {
    let (first, _) = select(one, other).await.factor_first();
    first.map_or_else(|end| fail_if_session_ended(end, path), |_| Ok(()))
}

/// Like [`await_watch`], but also returns after a reconnect. The servers may have been restored
/// from a backup meanwhile, and a watch doesn't fire for a change that was undone.
pub(super) async fn await_watch_or_reconnect(
    watch: &mut OneshotWatch,
    states: &mut SessionEvents,
    path: &str,
) -> Result<()> {
    let fired = loop {
        match select(&mut *watch, StreamExt::next(states)).await {
            Either::Left((fired, _)) => break fired,
            Either::Right((Some(state), _)) if state.is_connected() => return Ok(()),
            Either::Right((Some(_), _)) => {}
            Either::Right((None, watch)) => break watch.await,
        }
    };
    fired.map_or_else(|end| fail_if_session_ended(end, path), |_| Ok(()))
}

/// Identifies the last write to a node by its zxid and its time: zxids repeat after a restore.
pub(super) const fn last_write(node: &Node) -> (i64, i64) {
    (node.stat.mzxid, node.stat.mtime)
}

/// Converts the end of a watch to an error if the session has ended. Otherwise the caller has to
/// read again.
pub(super) fn fail_if_session_ended(end: WatchEnd, path: &str) -> Result<()> {
    match end {
        WatchEnd::Removed | WatchEnd::Lagged => Ok(()),
        end => Err(Error::from(end).at(path)),
    }
}

/// An error for a node whose data doesn't belong to the recipe.
pub(super) fn bad_data(path: &str, problem: &str) -> Error {
    Error::new(ErrorKind::BadArguments(problem.to_owned()), "read").at(path)
}

/// The part of `path` after its last slash.
pub(super) fn last_component(path: &str) -> &str {
    path.rsplit('/').next().unwrap_or(path)
}
