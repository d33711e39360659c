//! The final checks: all servers have the same tree, and it matches the acknowledged writes.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use anyhow::{Context as _, Result, ensure};
use roo_testkit::cluster::Cluster;
use roo_testkit::random::Random;
use roo_testkit::session::Session;
use roo_testkit::wire;

use super::ledger::Node;
use super::workers::{Context, EPHEMERAL_ROOT, TIMEOUT_MS, data_of};
use crate::digests;

/// Excluded from the comparison, since it contains the addresses of each server's proxies. Only
/// the superuser can read the tokens below it.
const CONFIG_NODE: &str = "/zookeeper/config";

/// Reads all nodes of one server with their stats.
pub(super) fn read_tree(server: SocketAddr, random: Random) -> Result<BTreeMap<String, Node>> {
    let mut session = Session::reconnecting(vec![server], TIMEOUT_MS, random);
    session.sync()?;
    let mut tree = BTreeMap::new();
    let mut paths = vec!["/".to_owned()];
    while let Some(path) = paths.pop() {
        if path == CONFIG_NODE {
            continue;
        }
        let (data, stat) = data_of(&mut session, &wire::read(&path)).context(path.clone())?;
        for name in session.children(&path)? {
            let slash = if path == "/" { "" } else { "/" };
            paths.push(format!("{path}{slash}{name}"));
        }
        let found = Node {
            data,
            version: stat.version,
            mzxid: stat.mzxid,
            stat: Some(stat),
        };
        tree.insert(path, found);
    }
    session.close()?;
    Ok(tree)
}

/// Checks every server of a complete ensemble after the last write. Returns the number of nodes per
/// server.
pub(super) fn verify(cluster: &Cluster, context: &Context, random: &mut Random) -> Result<usize> {
    let mut first: Option<BTreeMap<String, Node>> = None;
    for server in 0..cluster.size() {
        let name = format!("server {}", server + 1);
        let tree = read_tree(cluster[server].address(), random.branch()).context(name.clone())?;

        context.ledger.verify(&tree).context(name.clone())?;
        context.recipes.verify(&tree).context(name.clone())?;
        let left = tree.keys().find(|path| {
            path.strip_prefix(EPHEMERAL_ROOT)
                .is_some_and(|rest| !rest.is_empty())
        });
        ensure!(left.is_none(), "{name}: {left:?} has outlived its session");
        match &first {
            None => first = Some(tree),
            Some(first) => same(first, &tree).context(name)?,
        }
    }
    digests::agree(&cluster.addresses(), 0)?;
    Ok(first.map_or(0, |tree| tree.len()))
}

fn same(one: &BTreeMap<String, Node>, other: &BTreeMap<String, Node>) -> Result<()> {
    for (path, found) in one {
        let theirs = other.get(path);
        ensure!(
            theirs == Some(found),
            "{path} is {found:?} on server 1 and {theirs:?} here"
        );
    }
    let more = other.keys().find(|path| !one.contains_key(*path));
    ensure!(more.is_none(), "{more:?} is not on server 1");
    Ok(())
}
