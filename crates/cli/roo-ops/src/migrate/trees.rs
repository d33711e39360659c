//! Checks for `roo migrate verify` that all servers have the same tree. Servers record the tree's
//! digest at every 128th transaction, and those are compared first. If the tree is small, or there
//! is no zxid for which all servers have a digest, the trees are compared node by node.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash, Hasher};

use futures_util::future::try_join_all;
use futures_util::{StreamExt, TryStreamExt, stream};
use roo_client::Client;
use roo_client::subtree::{self, Entry};
use roo_command::connect::ConnectArguments;
use roo_command::errors::{list_readable, node_failure};
use roo_command::failure::Failure;
use roo_command::terminal;
use roo_status::health::{Finding, ServerReport, error, warning};
use roo_units::message;
use roo_units::message::Message;

use super::server_stats::ServerStats;
use crate::administration::link::ServerLink;
use crate::backup::nodes::is_user_node;
use crate::servers::NamedServer;

/// A tree with more nodes than this is only read if digests can't be compared.
const FULL_READ_NODES_MAX: u64 = 50_000;
/// Reading this many nodes or more takes a while, so a progress message is printed.
const PROGRESS_NODES_MIN: u64 = 10_000;
/// The number of apparently differing nodes that are rechecked concurrently.
const RECHECK_CONCURRENCY: usize = 32;
/// The maximum number of differing paths that a finding names.
const EXAMPLE_PATHS_MAX: usize = 3;
/// A difference is real once this many rechecks have seen it while the node wasn't being written.
const CONFIRMATIONS: usize = 3;
/// The maximum number of rechecks of a node that keeps changing. After that, it counts as equal.
const RECHECKS_MAX: usize = 20;

/// The result of a comparison.
pub(super) struct TreeComparison {
    /// How equality was established, such as ": all 7 nodes are equal". It's appended to the
    /// message "All have the same data".
    pub(super) evidence: String,
    pub(super) findings: Vec<Finding>,
}

/// Compares the trees of all servers.
pub(super) async fn compare(
    connect: &ConnectArguments,
    servers: &[ServerReport],
    stats: &[ServerStats],
) -> TreeComparison {
    let common = latest_common_digests(stats);
    if let Some(finding) = common.as_ref().and_then(digest_mismatch) {
        return TreeComparison {
            evidence: String::new(),
            findings: vec![finding],
        };
    }
    let probed = servers.iter().filter_map(ServerReport::probed);
    let nodes = probed.filter_map(|probed| probed.status.nodes).max();
    let is_small = nodes.is_none_or(|nodes| nodes <= FULL_READ_NODES_MAX);
    let by_digest = common.map(|(zxid, _)| TreeComparison {
        evidence: format!(": their digests agree at {zxid:#x}"),
        findings: Vec::new(),
    });
    match by_digest {
        Some(compared) if !is_small => compared,
        by_digest => {
            if let Some(nodes) = nodes.filter(|nodes| *nodes >= PROGRESS_NODES_MIN) {
                let servers = servers.len();
                terminal::report_progress(format_args!(
                    "Comparing {nodes} nodes on {servers} servers"
                ));
            }
            let targets = servers.iter().filter_map(NamedServer::from_report);
            let result = compare_nodes(connect, targets.collect()).await;
            result.unwrap_or_else(|failure| fall_back_to_digests(by_digest, &failure))
        }
    }
}

/// The result if the nodes can't be read: the comparison of digests with a warning that it misses
/// the latest changes, or an error if there are no common digests either.
fn fall_back_to_digests(by_digest: Option<TreeComparison>, failure: &Failure) -> TreeComparison {
    let advice = "if nodes are protected, log in as a superuser, for example with \
                  ROO_AUTH=digest:super:PASSWORD";
    let Some(by_digest) = by_digest else {
        return TreeComparison {
            evidence: String::new(),
            findings: vec![error(
                message!(
                    "migrate.not_compared",
                    "the data can't be compared: {failure}",
                    failure
                ),
                "the servers may have different data",
                format!("{advice}; or allow the word hash in 4lw.commands.whitelist"),
            )],
        };
    };
    TreeComparison {
        findings: vec![warning(
            message!(
                "migrate.latest_not_compared",
                "the latest changes weren't compared: {failure}",
                failure
            ),
            "servers only keep a digest for every 128th transaction",
            advice,
        )],
        ..by_digest
    }
}

/// Maps each digest to the names of the servers that reported it.
type Digests<'f> = BTreeMap<&'f str, Vec<&'f str>>;

/// Returns the newest zxid for which all servers have a digest, and those digests.
fn latest_common_digests(stats: &[ServerStats]) -> Option<(u64, Digests<'_>)> {
    let (first, others) = stats.split_first()?;
    let mut zxids = first.digests.keys().rev();
    let zxid = zxids.find(|zxid| others.iter().all(|it| it.digests.contains_key(zxid)))?;
    let mut digests = Digests::new();
    for server in stats {
        let digest = server.digests.get(zxid)?;
        digests.entry(digest).or_default().push(&server.name);
    }
    Some((*zxid, digests))
}

fn digest_mismatch((zxid, digests): &(u64, Digests<'_>)) -> Option<Finding> {
    let groups: Vec<String> = digests.values().map(|names| names.join(", ")).collect();
    (groups.len() > 1).then(|| {
        divergence_error(message!(
            "migrate.different_digests",
            "the data of these servers differs at {zxid}: {groups}",
            zxid = format!("{zxid:#x}"),
            groups = groups.join(" | ")
        ))
    })
}

fn divergence_error(problem: Message) -> Finding {
    error(
        problem,
        "clients see different data depending on the server",
        "don't replace another server; roll back the last step, and restart the server that \
         differs with an empty data directory that contains only myid",
    )
}

/// Connects to all servers, and compares each one's nodes with those of the first.
async fn compare_nodes(
    connect: &ConnectArguments,
    targets: Vec<NamedServer>,
) -> Result<TreeComparison, Failure> {
    let mut links = Vec::new();
    for server in targets {
        links.push(ServerLink::open(connect, server).await?);
    }
    let compared = compare_all(&links).await;
    for link in links {
        link.close().await;
    }
    compared
}

async fn compare_all(links: &[ServerLink]) -> Result<TreeComparison, Failure> {
    let mut findings = Vec::new();
    let fingerprints =
        try_join_all(links.iter().map(|link| Fingerprints::of(&link.client))).await?;
    let mut trees = links.iter().zip(fingerprints);
    let Some((first, reference)) = trees.next() else {
        return Err(Failure::failed("no server answers"));
    };
    for (other, fingerprints) in trees {
        let paths = confirm_differences(
            &first.client,
            &other.client,
            reference.differing_paths(&fingerprints),
        )
        .await?;
        if !paths.is_empty() {
            findings.push(divergence_error(message!(
                "migrate.different_data",
                "servers {first} and {second} have different data, for example at {paths}",
                first = first.server.name,
                second = other.server.name,
                paths = paths.join(", ")
            )));
        }
    }
    if let Some(why) = reference.unreadable {
        findings.push(warning(
            message!(
                "migrate.partly_compared",
                "some data wasn't compared: {cause}",
                cause = why
            ),
            "it may differ between the servers",
            "log in as a superuser, for example with ROO_AUTH=digest:super:PASSWORD",
        ));
    }
    let how = match reference.nodes.len() {
        1 => ": the only node is equal".to_owned(),
        count => format!(": all {count} nodes are equal"),
    };
    Ok(TreeComparison {
        evidence: how,
        findings,
    })
}

/// A fingerprint of each node of a server.
struct Fingerprints {
    nodes: BTreeMap<String, u64>,
    /// The error that names the nodes which the session had no permission to read, if there are
    /// any.
    unreadable: Option<Failure>,
}

impl Fingerprints {
    async fn of(client: &Client) -> Result<Self, Failure> {
        client.sync("/").await?;
        let (tree, completeness) = list_readable(client, "/", usize::MAX).await?;
        let mut paths = tree.paths().map_err(node_failure)?;
        paths.retain(|path| tree.stat(path).is_some() && is_user_node(path));
        let nodes =
            subtree::entries(client, &paths).map_ok(|(path, node)| (path, fingerprint(&node)));
        let nodes = nodes.try_collect().await.map_err(node_failure)?;
        let unreadable = completeness.err();
        Ok(Self { nodes, unreadable })
    }

    /// The paths whose fingerprints differ between `self` and `other`, or that only one of them
    /// has.
    fn differing_paths(&self, other: &Self) -> BTreeSet<String> {
        let all = self.nodes.keys().chain(other.nodes.keys());
        let differing = all.filter(|path| self.nodes.get(*path) != other.nodes.get(*path));
        differing.cloned().collect()
    }
}

fn fingerprint(node: &Entry) -> u64 {
    let mut hasher = DefaultHasher::new();
    let stat = node.stat;
    node.data.hash(&mut hasher);
    node.acl.hash(&mut hasher);
    let zxids = [stat.czxid, stat.mzxid, stat.pzxid];
    let times = [stat.ctime, stat.mtime, stat.ephemeral_owner];
    let versions = [stat.version, stat.cversion, stat.aversion];
    (zxids, times, versions).hash(&mut hasher);
    hasher.finish()
}

/// Rechecks `paths`, and returns up to `EXAMPLE_PATHS_MAX` that really differ between two servers.
/// A node can also seem to differ because it was written while the trees were being read.
async fn confirm_differences(
    first: &Client,
    other: &Client,
    paths: BTreeSet<String>,
) -> Result<Vec<String>, Failure> {
    let checks = stream::iter(paths).map(|path| async move {
        let differs = differs_persistently(first, other, &path).await?;
        Ok::<_, Failure>((path, differs))
    });
    let mut checks = std::pin::pin!(checks.buffered(RECHECK_CONCURRENCY));
    let mut found = Vec::new();
    while let Some(check) = checks.next().await {
        let (path, differs) = check?;
        if differs {
            found.push(path);
        }
        if found.len() == EXAMPLE_PATHS_MAX {
            break;
        }
    }
    Ok(found)
}

/// Whether a node really differs between two servers. It's read on `first` before and after
/// `other`, to rule out a concurrent write as the cause.
async fn differs_persistently(first: &Client, other: &Client, path: &str) -> Result<bool, Failure> {
    let mut confirmations = 0;
    for _ in 0..RECHECKS_MAX {
        let before = current_fingerprint(first, path).await?;
        let theirs = current_fingerprint(other, path).await?;
        let after = current_fingerprint(first, path).await?;
        if theirs == before || theirs == after {
            return Ok(false);
        }
        if before == after {
            confirmations += 1;
        }
        if confirmations == CONFIRMATIONS {
            return Ok(true);
        }
    }
    Ok(false)
}

/// The fingerprint of a node as of now; `None` if it doesn't exist.
async fn current_fingerprint(client: &Client, path: &str) -> Result<Option<u64>, Failure> {
    client.sync(path).await?;
    let node = subtree::read_entry(client, path).await;
    Ok(node.map_err(node_failure)?.as_ref().map(fingerprint))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn server(name: &str, digests: &[(u64, &str)]) -> ServerStats {
        let digests = digests.iter();
        ServerStats {
            name: name.into(),
            digests: digests.map(|(zxid, it)| (*zxid, (*it).into())).collect(),
            ..ServerStats::default()
        }
    }

    #[test]
    fn the_newest_common_digest_counts() {
        let mut servers = vec![
            server("1", &[(0x80, "a"), (0x100, "b"), (0x180, "c")]),
            server("2", &[(0x100, "b")]),
            server("3", &[(0x80, "x"), (0x100, "b")]),
        ];
        let same = latest_common_digests(&servers).unwrap();
        assert_eq!((same.0, digest_mismatch(&same)), (0x100, None));
        servers[1] = server("2", &[(0x100, "z")]);
        let problem = digest_mismatch(&latest_common_digests(&servers).unwrap())
            .unwrap()
            .problem
            .text;
        assert_eq!(
            problem,
            "the data of these servers differs at 0x100: 1, 3 | 2"
        );
        servers.push(server("4", &[]));
        assert!(latest_common_digests(&servers).is_none());
    }
}
