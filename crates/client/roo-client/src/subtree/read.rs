//! Reads subtrees with many concurrent requests.

use std::collections::{BTreeMap, VecDeque};
use std::future::ready;

use futures_core::Stream;
use futures_util::future::{join, join3};
use futures_util::stream::{self, FuturesOrdered, StreamExt as _, TryStreamExt as _};
use roo_proto::path;
use roo_proto::stat::Stat;

use super::search::depth;
use super::{Entry, Subtree};
use crate::client::Client;
use crate::error::{ErrorKind, Result, none_if_missing};
use crate::types::{Children, Node, NodeKind};

/// How many nodes are read concurrently.
const CONCURRENT_READS: usize = 128;

/// Reads `root` and the nodes below it level by level, `concurrency` at a time. `visit` gets the
/// result of each `read`, and returns the names of the children to read.
pub(super) async fn walk<F: Future>(
    root: &str,
    concurrency: usize,
    read: impl Fn(String) -> F,
    mut visit: impl FnMut(&str, F::Output) -> Result<Vec<String>>,
) -> Result<()> {
    let mut unread = VecDeque::from([root.to_owned()]);
    let mut in_flight = FuturesOrdered::new();
    loop {
        while in_flight.len() < concurrency.max(1) {
            let Some(path) = unread.pop_front() else {
                break;
            };
            in_flight.push_back(join(ready(path.clone()), read(path)));
        }
        let Some((parent, output)) = in_flight.next().await else {
            return Ok(());
        };
        let names = visit(&parent, output)?;
        unread.extend(names.iter().map(|name| path::join(&parent, name)));
    }
}

/// Streams `root` and the nodes below it to `visit`, reading up to `concurrency` nodes at a time.
/// `visit` gets the path, content and child names of each node that still exists, and returns the
/// names of the children to descend into.
///
/// # Errors
/// The first error of `visit`; `NoAuth` without permission to read a node.
pub async fn read_nodes(
    client: &Client,
    root: &str,
    concurrency: usize,
    mut visit: impl FnMut(&str, Node, Vec<String>) -> Result<Vec<String>>,
) -> Result<()> {
    let read =
        |path: String| async move { join(client.get(&path), client.all_children(&path)).await };
    walk(
        root,
        concurrency,
        read,
        |path, (node, children)| match none_if_missing(node)?.zip(none_if_missing(children)?) {
            Some((node, children)) => visit(path, node, children.names),
            None => Ok(Vec::new()),
        },
    )
    .await
}

/// Reads `root` and everything below it into memory. The result is empty if `root` doesn't exist.
///
/// # Errors
/// `NoAuth` without permission to read a node.
pub async fn read(client: &Client, root: &str) -> Result<Subtree> {
    let listing = Listing::read(client, root, usize::MAX).await;
    let paths = none_if_missing(listing.paths())?.unwrap_or_default();
    entries(client, &paths).try_collect().await
}

/// Reads these nodes in order, and skips those that don't exist. The stream only reads a few nodes
/// ahead, so it suits trees that are too large for memory.
pub fn entries<'a>(
    client: &'a Client,
    paths: &'a [&'a str],
) -> impl Stream<Item = Result<(String, Entry)>> + Unpin + 'a {
    let reads = stream::iter(paths).map(move |path| async move {
        let entry = read_entry(client, path).await?;
        Ok(entry.map(|entry| ((*path).to_owned(), entry)))
    });
    let reads = reads.buffered(CONCURRENT_READS);
    reads.filter_map(|entry: Result<_>| ready(entry.transpose()))
}

/// Reads one node with its ACL; `None` if it doesn't exist.
///
/// # Errors
/// `NoAuth` without permission to read it.
pub async fn read_entry(client: &Client, path: &str) -> Result<Option<Entry>> {
    let (node, acl, kind) = join3(client.get(path), client.acl(path), client.node_kind(path)).await;
    let Some((node, (acl, _), kind)) =
        none_if_missing(node.and_then(|node| Ok((node, acl?, kind?))))?
    else {
        return Ok(None);
    };
    let owner = node.stat.ephemeral_owner;
    Ok(Some(Entry {
        data: (!node.no_data).then_some(node.data),
        acl,
        kind: (owner != 0).then(|| NodeKind::of_owner(owner)).or(kind),
        stat: node.stat,
    }))
}

/// The names and metadata of the nodes in a subtree, without their data. It keeps the error for
/// each node that couldn't be listed.
#[derive(Debug)]
pub struct Listing {
    root: String,
    /// `None` for a node that was deleted meanwhile or is skipped.
    nodes: BTreeMap<String, Result<Option<Children>>>,
}

impl Listing {
    /// Lists `root` and its descendants, down to `levels` levels below it.
    pub async fn read(client: &Client, root: &str, levels: usize) -> Self {
        let children = |path: String| async move { client.all_children(&path).await };
        Self::read_with(root, levels, children).await
    }

    /// Like [`Listing::read`], with a function that lists a node, for example to watch it as well.
    pub async fn read_with<F>(root: &str, levels: usize, children: impl Fn(String) -> F) -> Self
    where
        F: Future<Output = Result<Children>>,
    {
        let mut nodes = BTreeMap::new();
        let last_level = depth(root).saturating_add(levels);
        let visit = |path: &str, listed: Result<Children>| {
            let mut node = match path == root {
                true => listed.map(Some),
                false => none_if_missing(listed),
            };
            let mut names = Vec::new();
            if let Ok(Some(children)) = &mut node {
                if depth(path) >= last_level {
                    children.names = Vec::new();
                }
                children.names.sort_unstable();
                names.clone_from(&children.names);
            }
            nodes.insert(path.to_owned(), node);
            Ok(names)
        };
        // `visit` keeps the errors, so this can't fail.
        let _ = walk(root, CONCURRENT_READS, children, visit).await;
        let root = root.to_owned();
        Self { root, nodes }
    }

    /// The sorted names of a node's children. Empty for nodes at the depth limit.
    ///
    /// # Errors
    /// If the node couldn't be listed; `NoNode` only for the root.
    pub fn names(&self, path: &str) -> Result<&[String]> {
        match self.nodes.get(path) {
            Some(Ok(Some(children))) => Ok(&children.names),
            Some(Err(error)) => Err(error.clone()),
            _ => Ok(&[]),
        }
    }

    /// A node's metadata, unless it was deleted meanwhile or couldn't be listed.
    #[must_use]
    pub fn stat(&self, path: &str) -> Option<&Stat> {
        Some(&self.nodes.get(path)?.as_ref().ok()?.as_ref()?.stat)
    }

    /// All paths, depth first: each node is followed by its children in the order of their names.
    ///
    /// # Errors
    /// The first error of [`Listing::names`].
    pub fn paths(&self) -> Result<Vec<&str>> {
        let mut paths = Vec::with_capacity(self.nodes.len());
        let mut pending = vec![self.root.as_str()];
        while let Some(parent) = pending.pop() {
            paths.push(parent);
            // Use the map's keys, because the joined paths are temporary.
            let names = self.names(parent)?.iter().rev();
            let keys = names.filter_map(|name| self.nodes.get_key_value(&path::join(parent, name)));
            pending.extend(keys.map(|(key, _)| key.as_str()));
        }
        Ok(paths)
    }

    /// Forgets the errors of the nodes that the session may not read, and returns their paths.
    ///
    /// # Errors
    /// Any other error, and any error of the root.
    pub fn skip_unreadable(&mut self) -> Result<Vec<String>> {
        self.names(&self.root)?;
        let mut skipped = Vec::new();
        for (path, node) in &mut self.nodes {
            let Err(error) = node else { continue };
            if *error.kind() != ErrorKind::NoAuth {
                return Err(error.clone());
            }
            skipped.push(path.clone());
            *node = Ok(None);
        }
        Ok(skipped)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_listing_has_parents_first_and_ends_at_its_last_level() {
        let children = |path: String| {
            let names = match path.as_str() {
                "/" => vec!["b".into(), "a-b".into(), "a".into()],
                "/a" => vec!["x".into()],
                _ => Vec::new(),
            };
            let stat = Stat::default();
            ready(Ok(Children { names, stat }))
        };
        let all = Listing::read_with("/", usize::MAX, children).await;
        assert_eq!(all.paths().unwrap(), ["/", "/a", "/a/x", "/a-b", "/b"]);
        let top = Listing::read_with("/", 1, children).await;
        assert_eq!(top.paths().unwrap(), ["/", "/a", "/a-b", "/b"]);
        assert_eq!(["/", "/a", "/a/b"].map(depth), [0, 1, 2]);
    }
}
