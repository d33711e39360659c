//! Every error that a reconfiguration can return, in the order in which the server checks for them.

use std::path::Path;

use anyhow::{Context, Result, ensure};
use roo_testkit::cluster::{Cluster, Member, Role};
use roo_testkit::servers::{Kind, Server};
use roo_testkit::session::{Change, Session};
use roo_testkit::wire::code::{
    BAD_ARGUMENTS, BAD_VERSION, MARSHALLING_ERROR, NEW_CONFIG_NO_QUORUM, NO_AUTH, OK,
    RECONFIG_DISABLED, RECONFIG_IN_PROGRESS, UNIMPLEMENTED,
};
use roo_testkit::wire::op;

use super::{LINES, SUPER};

/// A reconfiguration and the expected error code.
struct Case<'a> {
    what: &'static str,
    caller: Caller,
    change: Change<'a>,
    error: i32,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Caller {
    Anonymous,
    Super,
}

/// Sends all of them.
pub(super) fn ask_for_all(kind: Kind, dir: &Path) -> Result<()> {
    let mut requests = alone(kind, dir)?;
    requests += disabled(kind, dir)?;
    let builder = Cluster::builder(&dir.join("refusals")).servers(kind, 3);
    let mut cluster = builder.settings(LINES).start()?;
    requests += refused_by_members(&cluster)?;
    requests += in_progress(&cluster)?;
    cluster.check_logs()?;
    println!("ok {requests} refused or empty changes were answered as they should be");
    Ok(())
}

fn ask(session: &mut Session, case: &Case<'_>) -> Result<()> {
    let what = case.what;
    session.expect(what, op::RECONFIG, &case.change.body(), case.error)?;
    // The connection must still be open.
    session.get("/").with_context(|| format!("behind {what}"))?;
    Ok(())
}

/// A single server that isn't part of an ensemble.
fn alone(kind: Kind, dir: &Path) -> Result<usize> {
    let tell = |what: &'static str, error| Case {
        what,
        caller: Caller::Super,
        change: Change::leaving("7"),
        error,
    };
    let off = tell("a lone server, reconfiguration off", RECONFIG_DISABLED);
    let on = tell("a lone server, reconfiguration on", UNIMPLEMENTED);
    let runs = [("off", SUPER, off), ("on", "reconfigEnabled=true", on)];
    let requests = runs.len();
    for (name, line, case) in runs {
        let server = Server::start(kind, &dir.join(name), &[line])?;
        ask(&mut Session::open(server.address)?, &case)?;
        server.stop()?;
    }
    Ok(requests)
}

/// An ensemble with reconfigurations disabled.
fn disabled(kind: Kind, dir: &Path) -> Result<usize> {
    let builder = Cluster::builder(&dir.join("disabled")).servers(kind, 3);
    let cluster = builder.settings(&[SUPER]).start()?;
    let case = Case {
        what: "an ensemble, reconfiguration off",
        caller: Caller::Super,
        change: Change::leaving("3"),
        error: RECONFIG_DISABLED,
    };
    for address in cluster.addresses() {
        let mut session = Session::open(address)?;
        session.auth("digest", "super:test")?;
        ask(&mut session, &case)?;
    }
    Ok(cluster.size())
}

/// Sends each refused change to each member.
pub(crate) fn refused_by_members(cluster: &Cluster) -> Result<usize> {
    let count = cluster.size();
    let itself = cluster[2].full_line(Role::Participant);
    let members = cluster.members.iter();
    let observers = joined(members.map(|member| member.full_line(Role::Observer)));
    let everyone = joined((1..=count).map(|id| id.to_string()));
    // No servers run at these addresses.
    let absent = (count + 1..=2 * count + 1)
        .map(|id| format!("server.{id}=127.0.0.1:{id}:1{id}:participant;127.0.0.1:2{id}"));
    let absent = joined(absent);
    let too_old = Change {
        version: Some(0x77),
        ..Change::joining(&itself)
    };
    let by_super = |what, change, error| Case {
        what,
        caller: Caller::Super,
        change,
        error,
    };
    let by_anybody = |what, change, error| Case {
        caller: Caller::Anonymous,
        ..by_super(what, change, error)
    };
    let (add, remove) = (Change::joining, Change::leaving);
    let no_port = "server.90=127.0.0.1:4:14:participant";
    let cases = [
        by_anybody("another version, by anybody", too_old, BAD_VERSION),
        by_super("another version", too_old, BAD_VERSION),
        by_super("a server without a number", add("nonsense"), BAD_ARGUMENTS),
        by_super(
            "a server without a client port",
            add(no_port),
            BAD_ARGUMENTS,
        ),
        by_super("a word for a number", remove("x"), MARSHALLING_ERROR),
        by_super("too few voters left", remove(&everyone), BAD_ARGUMENTS),
        by_super(
            "observers only",
            Change::members(&observers),
            MARSHALLING_ERROR,
        ),
        by_super(
            "a quorum that is not there",
            add(&absent),
            NEW_CONFIG_NO_QUORUM,
        ),
        by_anybody("the same by anybody", add(&absent), NEW_CONFIG_NO_QUORUM),
        by_anybody("no permission", add(&itself), NO_AUTH),
        by_super("nothing at all", Change::NOTHING, OK),
    ];
    for address in cluster.addresses() {
        for case in &cases {
            let mut session = Session::open(address)?;
            if case.caller == Caller::Super {
                session.auth("digest", "super:test")?;
            }
            ask(&mut session, case)?;
        }
    }
    Ok(cases.len() * cluster.size())
}

fn joined(parts: impl Iterator<Item = String>) -> String {
    parts.collect::<Vec<_>>().join(",")
}

/// Two reconfigurations at once: the first cannot be committed, because the followers are stopped.
fn in_progress(cluster: &Cluster) -> Result<usize> {
    let leader = cluster.await_leader()?;
    let mut session = Session::open(cluster.addresses()[leader])?;
    session.auth("digest", "super:test")?;
    let followers = || cluster.running().filter(|it| it.id != cluster[leader].id);
    followers().try_for_each(Member::freeze)?;
    let line = cluster[2].full_line(Role::Participant);
    for xid in [1, 2] {
        session.send(xid, op::RECONFIG, &Change::joining(&line).body())?;
    }
    followers().try_for_each(Member::thaw)?;
    for (xid, error) in [(1, OK), (2, RECONFIG_IN_PROGRESS)] {
        let reply = session.receive(xid)?;
        ensure!(
            reply.error == error,
            "the one of two changes with xid {xid}: {}, not {error}",
            reply.error
        );
    }
    Ok(2)
}
