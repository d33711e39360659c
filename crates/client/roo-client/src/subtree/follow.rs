//! Keeps a consistent copy of a subtree in memory, with any server.
//!
//! Changes from the feed are applied as they are. After the events of a watch, the nodes are read again,
//! together in one request. A server sends the event of a change before any reply that shows it. So if no
//! other node has had an event by then, the copy is the state at that reply, even if the nodes in the
//! request never stop changing.

use std::collections::BTreeSet;

use roo_proto::error_code::ErrorCode;
use roo_proto::ids::Zxid;
use roo_proto::path;

use super::image::{Image, Nodes, Size, WINDOW};
use super::monitor::{Monitor, Update};
use crate::client::Client;
use crate::error::{Error, ErrorKind, Result, found};
use crate::event::{EventKind, WatchEvent};
use crate::multi::{MultiRead, ReadResult};

/// How often to read nodes again that have changed during the last read.
const ROUNDS_MAX: usize = 1000;

/// Operations in a multiRead: the default limit of RooKeeper and Apache ZooKeeper.
const READ_OPS_MAX: usize = 1000;

/// Maximum total length of the paths in a request.
const REQUEST_BYTES_MAX: usize = 512 << 10;

/// Maximum size of the data in a reply, estimated from the last read.
const REPLY_BYTES_MAX: usize = 16 << 20;

/// A copy of a subtree, which [`Follower::update`] brings to the state at one zxid. It only reads the
/// whole subtree again if its [`Monitor`] has missed changes.
#[derive(Debug)]
pub struct Follower {
    client: Client,
    monitor: Monitor,
    image: Image,
    is_listed: bool,
    /// Nodes that must be read again.
    stale: BTreeSet<String>,
    /// Nodes of the last request that have had an event since. It may be that of a later change.
    later: BTreeSet<String>,
}

impl Follower {
    /// Starts to follow `root`, which doesn't have to exist. `skip` gets the parent and the name of
    /// nodes, and says whether to leave one out, with everything below it.
    ///
    /// # Errors
    /// Like [`Monitor::start`].
    pub async fn start(
        client: &Client,
        root: &str,
        skip: impl Fn(&str, &str) -> bool + Send + Sync + 'static,
    ) -> Result<Self> {
        Ok(Self {
            client: client.clone(),
            monitor: Monitor::start(client, root).await?,
            image: Image::new(root, Box::new(skip)),
            is_listed: false,
            stale: BTreeSet::new(),
            later: BTreeSet::new(),
        })
    }

    /// The nodes. They're only consistent if the last [`Follower::update`] has succeeded.
    #[must_use]
    pub const fn nodes(&self) -> &Nodes {
        &self.image.nodes
    }

    /// The paths of the topmost nodes that are left out.
    #[must_use]
    pub const fn skipped(&self) -> &BTreeSet<String> {
        &self.image.skipped
    }

    /// Waits until the subtree may have changed since the last update. This method is cancel-safe.
    ///
    /// # Errors
    /// If the session is lost.
    pub async fn wait(&mut self) -> Result<()> {
        match self.later.is_empty() {
            true => self.monitor.wait().await,
            false => Ok(()),
        }
    }

    /// Brings the copy to a state that includes everything this session has seen, and returns its zxid.
    /// Calls `check` whenever the copy has grown. This method is cancel-safe.
    ///
    /// # Errors
    /// The first error of `check`; `NoAuth` without permission to read a node;
    /// [`ErrorKind::TooManyChanges`]; if the session is lost.
    pub async fn update(&mut self, mut check: impl FnMut(Size) -> Result<()>) -> Result<Zxid> {
        let updated = self.catch_up(&mut check).await;
        if updated.is_err() {
            // Otherwise `wait` would return at once, although nothing new has happened.
            self.stale.append(&mut self.later);
        }
        updated
    }

    async fn catch_up(&mut self, check: &mut impl FnMut(Size) -> Result<()>) -> Result<Zxid> {
        self.stale.append(&mut self.later);
        let mut seen = self.client.last_reply_zxid();
        // The nodes of the last request, and the zxid of its reply.
        let (mut together, mut read_at) = (BTreeSet::new(), Zxid::ZERO);
        let mut rounds = 0;
        while rounds < ROUNDS_MAX {
            // Get this before the events: then none up to this zxid is missing.
            let complete = self.client.last_reply_zxid();
            match self.monitor.read().await? {
                Update::Missed => self.is_listed = false,
                _ if !self.is_listed => {}
                // The node may be readable again, or gone. If not, the listing fails.
                Update::Transactions(all) => self.is_listed = self.image.apply(all).is_ok(),
                Update::Events(events) => self.note(events, &together),
            }
            if !self.is_listed {
                together.clear();
                self.stale.clear();
                self.later.clear();
                self.image.list(&self.client, WINDOW, check).await?;
                (self.is_listed, seen) = (true, self.client.last_reply_zxid());
                rounds += 1;
                continue;
            }
            check(self.image.size).inspect_err(|_| self.is_listed = false)?;
            match self.monitor.feed() {
                Some(feed) if feed.has_reached(seen) => return Ok(feed.position()),
                Some(_) => {}
                None if self.stale.is_empty() && self.later.is_empty() => return Ok(complete),
                None if self.stale.is_empty() => return Ok(read_at),
                None => {
                    self.stale.append(&mut self.later);
                    together = next_request(&self.stale, &together, &self.image.nodes);
                    match self.read_again(&together).await {
                        // The size of new nodes is unknown, so the reply may exceed a limit of the
                        // server or the client. A listing reads one node at a time.
                        Err(error) if error.kind().code() == ErrorCode::BAD_ARGUMENTS => {
                            self.is_listed = false;
                        }
                        read => read_at = read?,
                    }
                    rounds += 1;
                }
            }
        }
        Err(Error::new(ErrorKind::TooManyChanges, "read").at(&self.image.root))
    }

    fn note(&mut self, events: Vec<WatchEvent>, together: &BTreeSet<String>) {
        for event in events {
            let parent = path::split(&event.path).map(|(parent, _)| parent);
            // Its metadata counts the children.
            let parent = parent.filter(|parent| {
                event.kind != EventKind::DataChanged && self.image.nodes.contains_key(*parent)
            });
            let is_admitted = self.image.admit(event.kind, &event.path);
            let node = is_admitted.then_some(event.path.as_str());
            for path in node.into_iter().chain(parent) {
                match together.contains(path) {
                    true => self.later.insert(path.to_owned()),
                    false => self.stale.insert(path.to_owned()),
                };
            }
        }
    }

    /// Reads nodes in one request, and returns the zxid of their state.
    async fn read_again(&mut self, paths: &BTreeSet<String>) -> Result<Zxid> {
        let request = paths
            .iter()
            .fold(MultiRead::new(), |all, path| all.get(path));
        let (results, zxid) = self.client.multi_read_with_zxid(request).await?;
        for (path, result) in paths.iter().zip(results) {
            match found(result)? {
                Some(ReadResult::Node(node)) => self.image.put(path.clone(), Some(node)),
                _ => self.image.put(path.clone(), None),
            }
            self.stale.remove(path);
        }
        Ok(zxid)
    }
}

/// The nodes for the next request: the stale ones, and those of the last request, as far as they fit.
fn next_request(
    stale: &BTreeSet<String>,
    last: &BTreeSet<String>,
    nodes: &Nodes,
) -> BTreeSet<String> {
    let (mut request_bytes, mut reply_bytes) = (0, 0);
    let candidates = stale.iter().chain(last.difference(stale));
    let fitting = candidates.take(READ_OPS_MAX).take_while(|path| {
        let is_first = request_bytes == 0;
        // Leaves room for a chroot.
        request_bytes += path.len() + 256;
        reply_bytes += nodes.get(*path).map_or(0, |node| node.data.len());
        is_first || request_bytes <= REQUEST_BYTES_MAX && reply_bytes <= REPLY_BYTES_MAX
    });
    fitting.cloned().collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Node, Stat};

    fn set<const N: usize>(paths: [&str; N]) -> BTreeSet<String> {
        paths.map(str::to_owned).into()
    }

    #[test]
    fn nodes_that_keep_changing_are_read_together() {
        let request = next_request(&set(["/b"]), &set(["/a"]), &Nodes::new());
        assert_eq!(request, set(["/a", "/b"]));
    }

    #[test]
    fn no_request_exceeds_the_limits_of_servers() {
        let many = (0..1001).map(|number| format!("/{number}")).collect();
        assert_eq!(next_request(&many, &set([]), &Nodes::new()).len(), 1000);
        let node = Node {
            data: vec![0; REPLY_BYTES_MAX + 1].into(),
            stat: Stat::default(),
            no_data: false,
        };
        let nodes = Nodes::from([("/a".to_owned(), node)]);
        let request = next_request(&set(["/a", "/b"]), &set([]), &nodes);
        assert_eq!(request, set(["/a"]));
    }
}
