//! Compares what the servers of an ensemble know: nodes, sessions, owners of ephemeral nodes, and
//! digests.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use roo_testkit::cluster::{Cluster, Member};
use roo_testkit::servers::four_letter_word;
use roo_testkit::wait::Wait;
use roo_testkit::wire::{self, Client, ConnectRequest, Decoder, Encoder, Reply, Stat, op};

use super::identities::USER;
use super::logs;
use crate::digests;

/// How long servers may take to apply the last transactions.
const APPLY_TIMEOUT: Duration = Duration::from_secs(20);

/// Its times are those at which the server was started.
const CONFIG: &str = "/zookeeper/config";

/// Nodes that are read at once.
const BATCH: usize = 100;

/// Differences that are shown.
const SHOWN: usize = 6;

/// What a server knows: text by path or session.
pub(crate) type ServerState = BTreeMap<String, String>;

/// Waits until all servers know the same, and returns the number of nodes.
pub(super) fn await_equal(cluster: &Cluster) -> Result<usize> {
    let nodes = await_same(cluster, "nodes", walk)?;
    // Each walk opens and closes a session, which a slow server may still list. So the sessions are
    // compared afterwards, without further walks.
    await_same(cluster, "sessions", |server| {
        Ok(sessions(&four_letter_word(server, "dump")?))
    })?;
    let members = cluster.members.iter();
    let exact = members.filter(|member| !logs::may_have_applied_twice(member));
    digests::agree(&exact.map(Member::address).collect::<Vec<_>>(), 0)?;
    Ok(nodes.first().map_or(0, |(_, nodes)| nodes.len()))
}

/// Waits until `ask` returns the same for all servers.
fn await_same(
    cluster: &Cluster,
    what: &str,
    ask: impl Fn(SocketAddr) -> Result<ServerState>,
) -> Result<Vec<(u16, ServerState)>> {
    Wait::at_most(APPLY_TIMEOUT).poll(&format!("all servers have the same {what}"), || {
        let known = known_by_all(cluster, &ask)?;
        Ok(difference(&known).map_or(Ok(known), Err))
    })
}

fn known_by_all(
    cluster: &Cluster,
    ask: impl Fn(SocketAddr) -> Result<ServerState>,
) -> Result<Vec<(u16, ServerState)>> {
    let members = cluster.members.iter();
    members
        .map(|member| {
            let known = ask(member.address()).with_context(|| format!("server {}", member.id))?;
            Ok((member.id, known))
        })
        .collect()
}

/// The first differences between the first server and another.
pub(crate) fn difference(known: &[(u16, ServerState)]) -> Option<String> {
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
pub(crate) fn walk(server: SocketAddr) -> Result<ServerState> {
    let mut client = Client::connect(server, &ConnectRequest::default())?;
    let user = Encoder::new().int(0).text("digest").text(USER);
    client.call(-4, op::AUTH, &user.0)?;
    client.call(1, op::SYNC, &Encoder::new().text("/").0)?;
    let mut nodes = ServerState::new();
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
            let mut r = Decoder(&children.body);
            for _ in 0..r.int()? {
                paths.push(format!("{}/{}", path.trim_end_matches('/'), r.text()?));
            }
        }
    }
    client.call(5, op::CLOSE_SESSION, &[])?;
    Ok(nodes)
}

/// A node's data, stat and ACL as text.
fn node(path: &str, data: &Reply, acl: &Reply) -> Result<String> {
    if data.error != 0 || acl.error != 0 {
        bail!("{path} cannot be read: {}, {}", data.error, acl.error);
    }
    let mut r = Decoder(&data.body);
    let content = match r.buffer()? {
        None => "null".to_owned(),
        Some(bytes) => format!("\"{}\"", bytes.escape_ascii()),
    };
    let stat = format!("{:x?}", Stat::read(&mut r)?);
    let mut r = Decoder(&acl.body);
    let entries = (0..r.int()?)
        .map(|_| Ok(format!("{}:{}:{}", r.int()?, r.text()?, r.text()?)))
        .collect::<Result<Vec<String>>>()?;
    let stat = if path == CONFIG { "" } else { &stat };
    Ok(format!("{content} {entries:?} {stat}"))
}

/// The sessions in the answer to `dump`, and the ephemeral nodes of each. The leader lists sessions
/// in another form than the learners, and without timeouts.
fn sessions(dump: &str) -> ServerState {
    let (tracker, rest) = dump
        .split_once("ephemeral nodes dump:")
        .unwrap_or((dump, ""));
    let (ephemerals, _) = rest.split_once("Connections dump:").unwrap_or((rest, ""));
    let ids = tracker
        .split_whitespace()
        .filter(|word| word.starts_with("0x"));
    let mut known: ServerState = ids.map(|id| (id.to_owned(), String::new())).collect();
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
        let known = |text: &str| ServerState::from([("/a".to_owned(), text.to_owned())]);
        let same = [(1, known("x")), (2, known("x"))];
        assert_eq!(difference(&same), None);
        let text = difference(&[(1, known("x")), (2, known("x")), (3, known("y"))]);
        let expected =
            "the servers differ:\n  /a\n    on server 1: Some(\"x\")\n    on server 3: Some(\"y\")";
        assert_eq!(text.as_deref(), Some(expected));
    }
}
