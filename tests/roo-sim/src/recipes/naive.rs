//! Recipes with common mistakes. Each breaks a promise that the ledger checks, which shows that its
//! checks work.

use std::collections::BTreeMap;

use roo_client::{Client, ErrorKind, Node, NodeKind, OneshotWatch, Result, Version};

use super::barriers::{GATE, GROUP};
use super::followers::TreeView;
use super::ledger::{Claim, ClaimKind};
use super::workload::{UserProcess, ensure};

/// A deliberate mistake.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mistake {
    /// An external resource accepts writes without checking the fencing token.
    Unfenced,
    /// A contender doesn't check whether it's first in line for a lock.
    LockTwice,
    /// An addition is repeated if its reply is lost.
    CountAgain,
    /// An item is put again if the reply is lost.
    PutAgain,
    /// An item is forgotten if the reply to its removal is lost.
    PopAgain,
    /// Users count one permit too many.
    MorePermits,
    /// Nodes that belong together are read one by one.
    ReadSingly,
    /// A node is watched only after it has been read.
    WatchLate,
    /// An id is read and then set, without a version check.
    DrawSingly,
    /// A server that may be behind is asked whether the gate is closed.
    PassUnsynced,
    /// A double barrier counts users that arrive, but not those that give up.
    CountArrivals,
    /// Users leave a double barrier without waiting for the others.
    LeaveAtOnce,
    /// A member's node outlives its session.
    StayForGood,
}

/// All mistakes, and the rule that each breaks.
pub const ALL: &[(Mistake, &str)] = &[
    (Mistake::Unfenced, "fencing order"),
    (Mistake::LockTwice, "mutual exclusion"),
    (Mistake::CountAgain, "exact counts"),
    (Mistake::PutAgain, "queue"),
    (Mistake::PopAgain, "queue"),
    (Mistake::MorePermits, "permits"),
    (Mistake::ReadSingly, "whole trees"),
    (Mistake::WatchLate, "last change"),
    (Mistake::DrawSingly, "ids"),
    (Mistake::PassUnsynced, "barrier"),
    (Mistake::CountArrivals, "double barrier"),
    (Mistake::LeaveAtOnce, "double barrier"),
    (Mistake::StayForGood, "group"),
];

/// Joins the line for a lock, and claims to hold it without checking whose turn it is.
pub(super) async fn lock(life: &UserProcess) -> Result<()> {
    ensure(life, "/lock", b"").await?;
    let kind = NodeKind::EphemeralSequential;
    let made = life.client.create("/lock/x-lock-", "", kind).await?;
    let claim = Claim {
        what: ClaimKind::Lock,
        node: made.path.clone(),
        token: made.zxid,
    };
    life.shared.ledger().claim(claim.clone());
    life.runtime.nap(20_000).await;
    life.shared.ledger().give_up(&claim);
    life.client.delete(&made.path, Version::Any).await
}

/// Adds 1 with a version check, but repeats the addition if the connection breaks.
pub(super) async fn add(life: &UserProcess) -> Result<i64> {
    ensure(life, "/count", &0_i64.to_be_bytes()).await?;
    loop {
        let node = life.client.get("/count").await?;
        let data = <[u8; 8]>::try_from(&node.data[..]).unwrap_or_default();
        let sum = i64::from_be_bytes(data) + 1;
        let version = node.stat.version;
        match life.client.set("/count", sum.to_be_bytes(), version).await {
            Ok(_) => return Ok(sum),
            Err(error)
                if matches!(
                    error.kind(),
                    ErrorKind::ConnectionLoss | ErrorKind::BadVersion
                ) => {}
            Err(error) => return Err(error),
        }
    }
}

/// Puts an item, and repeats that if the connection breaks.
pub(super) async fn put(life: &UserProcess, item: &str) -> Result<()> {
    loop {
        let kind = NodeKind::PersistentSequential;
        match life.client.create("/q/qn-", item, kind).await {
            Err(error) if *error.kind() == ErrorKind::ConnectionLoss => {}
            other => return other.map(|_| ()),
        }
    }
}

/// Removes the first item, or the next one if the connection breaks.
pub(super) async fn pop(life: &UserProcess) -> Result<()> {
    let mut names = life.client.children("/q").await?.names;
    names.sort_unstable();
    for name in names {
        let path = format!("/q/{name}");
        let Ok(node) = life.client.get(&path).await else {
            continue;
        };
        if life.client.delete(&path, Version::Any).await.is_ok() {
            let item = String::from_utf8_lossy(&node.data).into_owned();
            life.shared.ledger().was_removed(item, true);
            break;
        }
    }
    Ok(())
}

/// Reads nodes one after the other, and claims that they all existed like this at the end.
pub(super) async fn read_singly(life: &UserProcess, paths: &[&str]) -> Result<TreeView> {
    let mut nodes = BTreeMap::new();
    for path in paths {
        if let Some(node) = there(life.client.get(path).await)? {
            nodes.insert((*path).to_owned(), node.data.to_vec());
        }
    }
    Ok(TreeView {
        as_of: life.client.last_zxid(),
        nodes,
    })
}

fn there<T>(found: Result<T>) -> Result<Option<T>> {
    match found {
        Ok(found) => Ok(Some(found)),
        Err(error) if *error.kind() == ErrorKind::NoNode => Ok(None),
        Err(error) => Err(error),
    }
}

/// Follows a node, but watches it only after reading it.
#[derive(Debug)]
pub(super) struct LateWatcher {
    client: Client,
    watch: Option<OneshotWatch>,
}

impl LateWatcher {
    pub(super) fn new(client: &Client) -> Self {
        Self {
            client: client.clone(),
            watch: None,
        }
    }

    pub(super) async fn next(&mut self, path: &str) -> Result<Option<Node>> {
        if let Some(watch) = &mut self.watch {
            // The watch has fired or is lost; either way the node is read again.
            let _ = watch.await;
            self.watch = None;
        }
        let node = there(self.client.get(path).await)?;
        let (_, watch) = self.client.exists_and_watch(path).await?;
        self.watch = Some(watch);
        Ok(node)
    }
}

/// Draws an id without checking whether another user has drawn it.
pub(super) async fn draw(life: &UserProcess) -> Result<i64> {
    ensure(life, "/single", b"0").await?;
    let node = life.client.get("/single").await?;
    let text = String::from_utf8_lossy(&node.data).into_owned();
    let id: i64 = text.parse().unwrap_or(0) + 1;
    let data = id.to_string();
    life.client.set("/single", data, Version::Any).await?;
    Ok(id)
}

/// Passes a gate if this server doesn't know that it's closed.
pub(super) async fn pass(life: &UserProcess) -> Result<()> {
    while life.client.exists(GATE).await?.is_some() {
        life.runtime.nap(10_000).await;
    }
    Ok(())
}

/// Counts arrivals, but doesn't subtract the first user, which gives up. Returns whether the user
/// may enter.
pub(super) async fn arrive(life: &UserProcess, directory: &str) -> Result<bool> {
    ensure(life, directory, b"").await?;
    let kind = NodeKind::EphemeralSequential;
    let made = life
        .client
        .create(&format!("{directory}/"), "", kind)
        .await?;
    let is_first = made.path.ends_with("0000000000");
    if is_first {
        life.runtime.nap(100_000).await;
        life.client.delete(&made.path, Version::Any).await?;
    }
    Ok(!is_first)
}

/// Joins the group with a node that outlives the session.
pub(super) async fn join(life: &UserProcess, id: &str) -> Result<()> {
    ensure(life, GROUP, b"").await?;
    ensure(life, &format!("{GROUP}/{id}"), b"").await
}

/// Leaves the group.
pub(super) async fn part(life: &UserProcess, id: &str) -> Result<()> {
    life.client
        .delete(&format!("{GROUP}/{id}"), Version::Any)
        .await
}
