//! All kinds of writes, watches, identities and sessions, through each server. The expected results
//! are those of Apache ZooKeeper.

use std::collections::BTreeSet;

use anyhow::{Context, Result, ensure};
use roo_testkit::wire::code::{BAD_VERSION, NO_NODE, NODE_EXISTS, OK, SESSION_MOVED};
use roo_testkit::wire::{self, Client, ConnectRequest, Decoder, Encoder, Reply, op};

use super::identities;
use crate::scenario::Ensemble;
use crate::scenario::step;

const CHECK_VERSION: i32 = 13;

const RUNTIME_INCONSISTENCY: i32 = -2;
const NO_CHILDREN_FOR_EPHEMERALS: i32 = -108;
const NOT_EMPTY: i32 = -111;

/// `CreateMode` flags.
const SEQUENTIAL: i32 = 2;
const CONTAINER: i32 = 4;
const WITH_TTL: i32 = 5;

/// Watch events.
const CREATED: i32 = 1;
const DELETED: i32 = 2;
const DATA_CHANGED: i32 = 3;
const CHILDREN_CHANGED: i32 = 4;

const HOUR_MS: i64 = 3_600_000;

/// A request: its name, operation, body and the expected error.
type Step = (&'static str, i32, Vec<u8>, i32);

pub(super) fn scenario(ensemble: &mut Ensemble) -> Result<()> {
    for server in ensemble.servers() {
        let name = ensemble.name(server);
        let top = format!("/operations-{server}");
        type Check = fn(&Ensemble, usize, &str) -> Result<()>;
        let checks: [(&str, &str, Check); 6] = [
            ("writes through", "", write_everything),
            ("identities through", "/protected", identities::check),
            ("watches of writes through", "/watched", watch),
            (
                "a session moves to all others from",
                "/moving",
                move_session,
            ),
            ("a session expires on", "/expiring", expire),
            ("the leader cleans up after", "", clean_up),
        ];
        for (what, below, check) in checks {
            let path = format!("{top}{below}");
            step(&format!("{what} {name}"), || check(ensemble, server, &path))?;
        }
    }
    Ok(())
}

/// Sends all kinds of writes, with and without success.
pub(super) fn write_everything(ensemble: &Ensemble, server: usize, top: &str) -> Result<()> {
    let mut session = ensemble.open(server)?;
    for (what, op, body, error) in writes(top) {
        session.expect(what, op, &body, error)?;
    }
    let path = |name: &str| format!("{top}/{name}");
    let ok = wire::multi(&[
        (op::CREATE, wire::create(&path("m"), b"", 0)),
        (op::SET_DATA, wire::set(&path("m"), b"in one transaction")),
        (op::DELETE, wire::delete(&path("gone"))),
    ]);
    session.expect("multi", op::MULTI, &ok, OK)?;
    let failing = wire::multi(&[
        (op::CREATE, wire::create(&path("never"), b"", 0)),
        (CHECK_VERSION, Encoder::new().text(&path("m")).int(9).0),
        (op::CREATE, wire::create(&path("never either"), b"", 0)),
    ]);
    let errors = errors_of(&session.call(op::MULTI, &failing)?)?;
    ensure!(
        errors == [OK, BAD_VERSION, RUNTIME_INCONSISTENCY],
        "a failing multi is answered with {errors:?}"
    );
    session.sync()?;
    let found: BTreeSet<String> = session.children(top)?.into_iter().collect();
    let expected = ["c", "e", "m", "n", "s-0000000003", "s-0000000004", "t"];
    ensure!(
        found.iter().eq(expected.iter()),
        "the children are {found:?}"
    );
    session.close()
}

fn writes(top: &str) -> Vec<Step> {
    let path = |name: &str| format!("{top}/{name}");
    let create = |name: &str, flags| wire::create(&path(name), b"data", flags);
    let set = |name: &str, version| {
        let out = Encoder::new().text(&path(name)).text("changed");
        out.int(version).0
    };
    let with_ttl = Encoder(create("t", WITH_TTL)).long(HOUR_MS).0;
    let acl = Encoder::new().text(&path("n")).open_acl().int(-1).0;
    vec![
        ("create", op::CREATE, wire::create(top, b"", 0), OK),
        ("create2", op::CREATE2, create("n", 0), OK),
        ("create", op::CREATE, create("gone", 0), OK),
        ("create -e", op::CREATE, create("e", wire::EPHEMERAL), OK),
        ("create -s", op::CREATE, create("s-", SEQUENTIAL), OK),
        ("create -s", op::CREATE2, create("s-", SEQUENTIAL), OK),
        (
            "create -c",
            op::CREATE_CONTAINER,
            create("c", CONTAINER),
            OK,
        ),
        ("create -c child", op::CREATE, create("c/child", 0), OK),
        ("create -t", op::CREATE_TTL, with_ttl, OK),
        ("create again", op::CREATE, create("n", 0), NODE_EXISTS),
        (
            "create without parent",
            op::CREATE,
            create("x/y", 0),
            NO_NODE,
        ),
        (
            "create below an ephemeral node",
            op::CREATE,
            create("e/x", 0),
            NO_CHILDREN_FOR_EPHEMERALS,
        ),
        ("setData", op::SET_DATA, set("n", 0), OK),
        (
            "setData of an old version",
            op::SET_DATA,
            set("n", 0),
            BAD_VERSION,
        ),
        ("setData of nothing", op::SET_DATA, set("x", -1), NO_NODE),
        ("setACL", op::SET_ACL, acl, OK),
        ("delete a parent", op::DELETE, wire::delete(top), NOT_EMPTY),
        (
            "delete nothing",
            op::DELETE,
            wire::delete(&path("x")),
            NO_NODE,
        ),
    ]
}

/// The error of each part of a failed multi.
fn errors_of(reply: &Reply) -> Result<Vec<i32>> {
    let mut r = Decoder(&reply.body);
    let mut errors = Vec::new();
    loop {
        let (op, is_end, _) = (r.int()?, r.flag()?, r.int()?);
        if is_end {
            return Ok(errors);
        }
        ensure!(op == -1, "part {} of the multi has succeeded", errors.len());
        errors.push(r.int()?);
    }
}

/// Sets watches on the next server and checks the events of writes through this one.
fn watch(ensemble: &Ensemble, server: usize, top: &str) -> Result<()> {
    let (old, new) = (format!("{top}/old"), format!("{top}/new"));
    let mut writer = ensemble.open(server)?;
    writer.create(top, b"")?;
    writer.create(&old, b"")?;
    ensemble.await_node(&old, true)?;
    let next = (server + 1) % ensemble.servers().len();
    let mut watcher =
        Client::connect(ensemble.cluster[next].address(), &ConnectRequest::default())?;
    for (op, path, error) in [
        (op::GET_DATA, &old, OK),
        (op::EXISTS, &new, NO_NODE),
        (op::GET_CHILDREN, &top.to_owned(), OK),
    ] {
        let reply = watcher.call(1, op, &wire::read_and_watch(path))?;
        ensure!(reply.error == error, "{path} cannot be watched: {reply:?}");
    }
    writer.set(&old, b"changed")?;
    writer.create(&new, b"")?;
    let expected = [
        (DATA_CHANGED, old.as_str()),
        (CREATED, &new),
        (CHILDREN_CHANGED, top),
    ];
    for expected in expected {
        expect_event(&mut watcher, expected)?;
    }
    watcher.call(1, op::GET_DATA, &wire::read_and_watch(&old))?;
    writer.expect("delete", op::DELETE, &wire::delete(&old), OK)?;
    expect_event(&mut watcher, (DELETED, &old))?;
    watcher.call(1, op::CLOSE_SESSION, &[])?;
    writer.close()
}

fn expect_event(watcher: &mut Client, expected: (i32, &str)) -> Result<()> {
    let frame = watcher.receive()?.context("the watcher is disconnected")?;
    let event = Reply::read(&frame)?;
    let mut r = Decoder(&event.body);
    let (kind, _state, path) = (r.int()?, r.int()?, r.text()?);
    ensure!(
        (event.xid, kind, path.as_str()) == (-1, expected.0, expected.1),
        "the event is {kind} of {path} instead of {expected:?}"
    );
    Ok(())
}

/// Moves a session from server to server. Its ephemeral node must stay, and requests over older
/// connections must fail.
fn move_session(ensemble: &Ensemble, from: usize, path: &str) -> Result<()> {
    let mut client = Client::connect(ensemble.cluster[from].address(), &ConnectRequest::default())?;
    let created = client.call(1, op::CREATE, &wire::create(path, b"", wire::EPHEMERAL))?;
    ensure!(created.error == OK, "create {path}: {}", created.error);
    let set = wire::set(path, b"moved");
    let count = ensemble.servers().len();
    for to in (from + 1..from + count).map(|to| to % count) {
        let name = ensemble.name(to);
        let mut wrong = client.resumption();
        wrong.password = vec![7; 16];
        let thief = Client::connect(ensemble.cluster[to].address(), &wrong)?;
        ensure!(thief.session == 0, "{name} accepts a wrong password");
        let moved = Client::connect(ensemble.cluster[to].address(), &client.resumption())?;
        ensure!(
            moved.session == client.session,
            "{name} rejects the session"
        );
        let mut old = std::mem::replace(&mut client, moved);
        let reply = client.call(2, op::SET_DATA, &set)?;
        ensure!(reply.error == OK, "setData on {name}: {}", reply.error);
        // The old server may have closed the connection already.
        if let Ok(reply) = old.call(3, op::SET_DATA, &set) {
            ensure!(
                reply.error == SESSION_MOVED,
                "setData over the old connection: {}",
                reply.error
            );
        }
    }
    ensemble.await_node(path, true)?;
    client.call(4, op::CLOSE_SESSION, &[])?;
    ensemble.await_node(path, false)?;
    refused_everywhere(ensemble, &client)
}

fn refused_everywhere(ensemble: &Ensemble, client: &Client) -> Result<()> {
    for server in ensemble.servers() {
        let again = Client::connect(ensemble.cluster[server].address(), &client.resumption())?;
        ensure!(
            again.session == 0,
            "{} accepts a session that has ended",
            ensemble.name(server)
        );
    }
    Ok(())
}

/// Lets a session expire.
fn expire(ensemble: &Ensemble, server: usize, path: &str) -> Result<()> {
    let shortest = ConnectRequest {
        timeout: 1,
        ..ConnectRequest::default()
    };
    let mut client = Client::connect(ensemble.cluster[server].address(), &shortest)?;
    let created = client.call(1, op::CREATE, &wire::create(path, b"", wire::EPHEMERAL))?;
    ensure!(created.error == OK, "create {path}: {}", created.error);
    client.hang_up();
    ensemble.await_node(path, false)?;
    refused_everywhere(ensemble, &client)
}

/// Leaves a container without children and a TTL node that has expired; the leader must delete
/// them.
fn clean_up(ensemble: &Ensemble, server: usize, top: &str) -> Result<()> {
    let (container, expired) = (format!("{top}/c"), format!("{top}/short"));
    let mut session = ensemble.open(server)?;
    let child = wire::delete(&format!("{container}/child"));
    session.expect("delete", op::DELETE, &child, OK)?;
    let with_ttl = Encoder(wire::create(&expired, b"", WITH_TTL)).long(1).0;
    session.expect("create -t", op::CREATE_TTL, &with_ttl, OK)?;
    ensemble.await_node(&container, false)?;
    ensemble.await_node(&expired, false)?;
    session.close()
}
