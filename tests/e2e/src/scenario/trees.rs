//! Compares what the servers of an ensemble know: nodes, sessions, and owners of ephemeral nodes.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;
use std::net::SocketAddr;

use anyhow::{Context, Result, bail, ensure};
use roo_testkit::cluster::Member;
use roo_testkit::servers::four_letter_word;
use roo_testkit::wire::{self, Client, ConnectRequest, Decoder, Encoder, Reply, Stat, op};

use super::SETTLE_WAIT;

/// Name and password of the user who reads the nodes.
pub(crate) const USER: &str = "e2e:secret";

/// Its times are those at which the server was started, and only a superuser can read its children.
pub(super) const CONFIG: &str = "/zookeeper/config";

/// Nodes that are read at once.
const BATCH: usize = 100;

/// Differences that are shown.
const SHOWN: usize = 6;

/// A server's nodes, by their paths.
pub(crate) type Tree = BTreeMap<String, Node>;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Node {
    /// With escapes for other bytes than printable ASCII.
    pub(crate) data: String,
    pub(crate) version: i32,
    pub(crate) mzxid: i64,
    /// The ACL and the whole stat, and whether the data is null.
    pub(crate) details: String,
}

/// Waits until the servers have the same sessions, and the same nodes among those that are compared.
/// Returns these nodes.
pub(super) fn await_equal(servers: &[&Member], is_compared: impl Fn(&str) -> bool) -> Result<Tree> {
    let nodes = await_same(servers, "nodes", |server| {
        let mut tree = walk(server)?;
        tree.retain(|path, _| is_compared(path));
        Ok(tree)
    })?;
    // Each walk opens and closes a session, which a slow server may still list. So the sessions are
    // compared afterwards, without further walks.
    await_same(servers, "sessions", |server| {
        let dump = four_letter_word(server, "dump")?;
        ensure!(dump.starts_with("SessionTracker dump:"), "{dump}");
        Ok(sessions(&dump))
    })?;
    Ok(nodes)
}

/// Waits until `ask` returns the same for all servers, and returns that.
fn await_same<T: Debug + PartialEq>(
    servers: &[&Member],
    what: &str,
    ask: impl Fn(SocketAddr) -> Result<BTreeMap<String, T>>,
) -> Result<BTreeMap<String, T>> {
    let ask = |it: &&Member| {
        Ok((
            it.id,
            ask(it.address()).context(format!("server {}", it.id))?,
        ))
    };
    // A node can disappear during a walk, because its session expires.
    SETTLE_WAIT.until_ok(&format!("all servers have the same {what}"), || {
        let mut known = servers.iter().map(ask).collect::<Result<Vec<_>>>()?;
        match difference(&known) {
            Some(difference) => bail!(difference),
            None => Ok(known.swap_remove(0).1),
        }
    })
}

/// The first differences between the first server and another.
pub(crate) fn difference<T: Debug + PartialEq>(
    known: &[(u16, BTreeMap<String, T>)],
) -> Option<String> {
    let ((first, expected), others) = known.split_first()?;
    let (id, found) = others.iter().find(|(_, found)| found != expected)?;
    let all: BTreeSet<&String> = expected.keys().chain(found.keys()).collect();
    let lines: Vec<String> = all
        .into_iter()
        .filter(|key| expected.get(*key) != found.get(*key))
        .take(SHOWN)
        .map(|key| {
            let (one, other) = (expected.get(key), found.get(key));
            format!("  {key}\n    on server {first}: {one:?}\n    on server {id}: {other:?}")
        })
        .collect();
    Some(format!("the servers differ:\n{}", lines.join("\n")))
}

/// Reads all nodes of a server.
pub(crate) fn walk(server: SocketAddr) -> Result<Tree> {
    let mut client = Client::connect(server, &ConnectRequest::default())?;
    let user = Encoder::new().int(0).text("digest").text(USER);
    client.call(-4, op::AUTH, &user.0)?;
    client.call(1, op::SYNC, &Encoder::new().text("/").0)?;
    let mut nodes = Tree::new();
    let mut paths = vec!["/".to_owned()];
    while !paths.is_empty() {
        let batch = paths.split_off(paths.len().saturating_sub(BATCH));
        for path in &batch {
            client.send(2, op::GET_DATA, &wire::read(path))?;
            client.send(3, op::GET_ACL, &Encoder::new().text(path).0)?;
            client.send(4, op::GET_CHILDREN, &wire::read(path))?;
        }
        for path in batch {
            let [data, acl, children] = [
                client.reply_to(2)?,
                client.reply_to(3)?,
                client.reply_to(4)?,
            ];
            nodes.insert(path.clone(), node(&path, &data, &acl)?);
            if path == CONFIG {
                continue;
            }
            let mut r = Decoder(&children.body);
            for _ in 0..r.int()? {
                paths.push(format!("{}/{}", path.trim_end_matches('/'), r.text()?));
            }
        }
    }
    client.call(5, op::CLOSE_SESSION, &[])?;
    Ok(nodes)
}

fn node(path: &str, data: &Reply, acl: &Reply) -> Result<Node> {
    if data.error != 0 || acl.error != 0 {
        bail!("{path} cannot be read: {}, {}", data.error, acl.error);
    }
    let mut r = Decoder(&data.body);
    let content = r.buffer()?;
    let stat = (path != CONFIG).then_some(Stat::read(&mut r)?);
    let mut r = Decoder(&acl.body);
    let entries = (0..r.int()?)
        .map(|_| Ok(format!("{}:{}:{}", r.int()?, r.text()?, r.text()?)))
        .collect::<Result<Vec<String>>>()?;
    Ok(Node {
        data: content.unwrap_or_default().escape_ascii().to_string(),
        version: stat.map_or(0, |it| it.version),
        mzxid: stat.map_or(0, |it| it.mzxid),
        details: format!("{entries:?} {stat:x?}, null: {}", content.is_none()),
    })
}

/// The sessions in the answer to `dump`, and the ephemeral nodes of each. The leader lists sessions
/// in another form than the learners, and without timeouts.
fn sessions(dump: &str) -> BTreeMap<String, String> {
    let (tracker, rest) = dump
        .split_once("ephemeral nodes dump:")
        .unwrap_or((dump, ""));
    let (ephemerals, _) = rest.split_once("Connections dump:").unwrap_or((rest, ""));
    let ids = tracker
        .split_whitespace()
        .filter(|word| word.starts_with("0x"));
    let mut known: BTreeMap<_, _> = ids.map(|id| (id.to_owned(), String::new())).collect();
    let mut owner = String::new();
    let mut paths: BTreeMap<String, BTreeSet<&str>> = BTreeMap::new();
    for line in ephemerals.lines() {
        if let Some(path) = line.strip_prefix('\t') {
            paths.entry(owner.clone()).or_default().insert(path);
        } else if line.starts_with("0x") {
            owner = line.trim_end_matches(':').to_owned();
        }
    }
    for (owner, paths) in paths {
        known.insert(owner, format!("{paths:?}"));
    }
    known
}

#[cfg(test)]
mod tests {
    use super::*;

    const EPHEMERALS: &str = "ephemeral nodes dump:\nSessions with Ephemerals (1):\n0xa1:\n\t/b\n\t/a\n\
                              Connections dump:\nConnections Sets (1)/(1):\n1 expire at x:\n\tip: /127.0.0.1:1 sessionId: 0xc3\n";

    #[test]
    fn the_leader_and_a_learner_list_the_same_sessions() {
        let leader = "SessionTracker dump:\nSession Sets (3)/(2):\n\
                      7 expire at Thu:\n\t0xa1\n9 expire at Thu:\n\t0xb2\n";
        let learner = "SessionTracker dump:\nGlobal Sessions(2):\n0xa1\t30000ms\n0xb2\t10000ms\n";
        let known = sessions(&format!("{leader}{EPHEMERALS}"));
        assert_eq!(known, sessions(&format!("{learner}{EPHEMERALS}")));
        let expected = [("0xa1", r#"{"/a", "/b"}"#), ("0xb2", "")];
        assert_eq!(
            known,
            expected.map(|(id, paths)| (id.into(), paths.into())).into()
        );
    }

    #[test]
    fn a_difference_names_both_servers() {
        let known = |text: &str| BTreeMap::from([("/a".to_owned(), text.to_owned())]);
        let same = [(1, known("x")), (2, known("x"))];
        assert_eq!(difference(&same), None);
        let text = difference(&[(1, known("x")), (2, known("x")), (3, known("y"))]);
        let expected =
            "the servers differ:\n  /a\n    on server 1: Some(\"x\")\n    on server 3: Some(\"y\")";
        assert_eq!(text.as_deref(), Some(expected));
    }
}
