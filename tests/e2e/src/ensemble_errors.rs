//! `e2e ensemble-errors`: tests typical mistakes in setting up an ensemble. The misconfigured
//! server must log a clear message and, where serving would be unsafe, refuse to start. The other
//! servers must keep serving without losing acknowledged writes.

mod outsiders;

use std::fs;
use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::process::Command;
use std::time::Duration;

use anyhow::{Result, bail, ensure};
use clap::Args;
use roo_testkit::servers::{free_port, output_of};
use roo_testkit::session::Session;
use serde_json::Value;

use crate::scenario::{AllowedErrors, Ensemble, Scenario, run_jobs, step};

/// Arguments of `e2e ensemble-errors`.
#[derive(Args, Debug)]
pub(crate) struct ErrorsArgs {
    /// Test only errors whose name contains this text
    #[arg(long)]
    only: Option<String>,
}

/// A name, and a script that gets the correct server list.
type Case = (&'static str, fn(&mut Ensemble, &[String]) -> Result<()>);

const CASES: &[Case] = &[
    ("wrong-myid", wrong_my_id),
    ("one-id-twice", one_id_twice),
    ("copied-directory", copied_directory),
    ("other-lists", other_lists),
    ("not-in-the-list", not_in_the_list),
    ("replaced-host", replaced_host),
    ("other-ensemble", other_ensemble),
    ("garbage", garbage),
    ("epochs", epochs),
    ("epochs-ahead", epochs_ahead),
    ("no-quorum", no_quorum),
    ("first-start", first_start),
    ("hidden-host", hidden_host),
    ("port-taken", port_taken),
    ("no-address-yet", no_address_yet),
    ("silent-connections", outsiders::silent_connections),
    ("outsider-with-a-secret", outsiders::outsider_with_a_secret),
    (
        "outsider-without-a-secret",
        outsiders::outsider_without_a_secret,
    ),
];

/// Tests every mistake with a new ensemble.
pub(crate) fn run(arguments: &ErrorsArgs) -> Result<()> {
    let only = arguments.only.as_deref().unwrap_or_default();
    let chosen: Vec<_> = CASES.iter().filter(|it| it.0.contains(only)).collect();
    let lines = ["tickTime=500", "initLimit=10", "syncLimit=5"];
    let scenario = Scenario::new()
        .settings(&lines)
        .allow(AllowedErrors::AllButPanics)
        .stopped();
    run_jobs(&chosen, 1, |(name, case)| {
        step(name, || {
            scenario.run(&format!("ensemble-errors-{name}"), |ensemble| {
                ensemble.excused = vec![WRONG];
                let list = ensemble.cluster.full_lines();
                case(ensemble, &list)?;
                // The correct servers must serve now, not only after a while.
                GOOD.iter().try_for_each(|it| ensemble.try_write(*it))
            })
        })
    })
}

/// The indices of servers 1 and 2, which are set up correctly, and of the misconfigured server 3.
const GOOD: [usize; 2] = [0, 1];
const WRONG: usize = 2;

/// A server list without one server.
fn without(list: &[String], server: &str) -> Vec<String> {
    Vec::from_iter(list.iter().filter(|it| !it.starts_with(server)).cloned())
}

/// Starts a correct server.
fn start(ensemble: &mut Ensemble, server: usize, list: &[String], extra: &[&str]) -> Result<()> {
    ensemble.cluster[server].list = list.to_vec();
    ensemble.cluster[server].launch(extra)
}

/// Starts the misconfigured server, with `my_id` as its id.
fn start_wrong(ensemble: &mut Ensemble, my_id: u16, list: &[String], extra: &[&str]) -> Result<()> {
    ensemble.cluster[WRONG].list = list.to_vec();
    ensemble.cluster[WRONG].launch_as(my_id, extra)
}

/// Starts servers 1 and 2, and writes through them. Server 2 leads.
fn serve(ensemble: &mut Ensemble, list: &[String], extra: &[&str]) -> Result<()> {
    GOOD.iter()
        .try_for_each(|it| start(ensemble, *it, list, extra))?;
    ensemble.write_at(&GOOD)
}

/// Restarts servers 1 and 2, one after the other, with another server list.
fn relist(ensemble: &mut Ensemble, list: &[String]) -> Result<()> {
    GOOD.into_iter().try_for_each(|server| {
        ensemble.cluster[server].stop()?;
        start(ensemble, server, list, &[])?;
        ensemble.write_at(&[server])
    })
}

/// Waits until the misconfigured server has logged a line with all of `texts`, and ended with this code.
fn refused(ensemble: &mut Ensemble, texts: &[&str], code: i32) -> Result<()> {
    ensemble.await_log(WRONG, texts)?;
    let status = ensemble.cluster[WRONG].server()?.await_end()?;
    ensure!(status.code() == Some(code), "{status} instead of {code}");
    ensemble.cluster[WRONG].kill()
}

fn wrong_my_id(ensemble: &mut Ensemble, list: &[String]) -> Result<()> {
    serve(ensemble, list, &[])?;
    start_wrong(ensemble, 7, list, &[])?;
    refused(ensemble, &["myid", "7", "1, 2, 3"], 1)?;
    start_wrong(ensemble, 3, list, &["id=2"])?;
    refused(ensemble, &["myid", "id=2"], 2)?;
    // Use the id of a server on another host, whose address isn't local.
    let mut elsewhere = without(list, "server.1");
    elsewhere.push("server.1=192.0.2.1:2888:3888".into());
    start_wrong(ensemble, 1, &elsewhere, &[])?;
    ensemble.await_log(
        WRONG,
        &["192.0.2.1", "check first whether this is server 1"],
    )?;
    ensemble.cluster[WRONG].kill()?;
    let dir = ensemble.cluster[WRONG].data_dir().to_owned();
    fs::remove_dir_all(&dir)?;
    fs::create_dir_all(&dir)?;
    fs::write(dir.join("version-2"), "")?;
    start_wrong(ensemble, 3, list, &[])?;
    refused(ensemble, &["version-2"], 3)
}

/// Whether the answer to `peer` says that the server and this one can't connect.
fn refuses(id: i64) -> impl Fn(&str) -> bool {
    move |response| {
        let status: Value = serde_json::from_str(response).unwrap_or_default();
        let peers = status["ensemble"]["peers"].as_array();
        let mut peers = peers.into_iter().flatten();
        peers.any(|peer| peer["id"] == id && peer["refusal"].is_object())
    }
}

/// Server 3 claims to be server 1, and lists server 1 at another address than the others do.
fn one_id_twice(ensemble: &mut Ensemble, list: &[String]) -> Result<()> {
    serve(ensemble, list, &[])?;
    let [one, two, three] = list else {
        bail!("three servers");
    };
    let list = [
        three.replace("server.3", "server.1"),
        two.clone(),
        one.replace("server.1", "server.3"),
    ];
    start_wrong(ensemble, 1, &list, &[])?;
    ensemble.await_log(WRONG, &["claims to be server 1, like this server"])?;
    ensemble.await_log(1, &["two servers claim to be server 1"])?;
    ensemble.cluster[1]
        .server()?
        .await_response("peer", refuses(1))?;
    ensemble.try_write(0)?;
    // The warning must disappear when the mistake is corrected.
    ensemble.cluster[WRONG].kill()?;
    let server = ensemble.cluster[1].server()?;
    server.await_response("peer", |response| !refuses(1)(response))
}

/// The data directory is a copy of another server's, including `myid`; the server list is correct.
fn copied_directory(ensemble: &mut Ensemble, list: &[String]) -> Result<()> {
    serve(ensemble, list, &[])?;
    let from = ensemble.cluster[1].data_dir().to_owned();
    let to = ensemble.cluster[WRONG].data_dir().to_owned();
    output_of(Command::new("cp").arg("-rT").args([&from, &to]))?;
    // The operator doesn't correct `myid`. On this machine, the ports of server 2 are in use.
    let port = format!("clientPort={}", ensemble.cluster[1].address().port());
    start_wrong(ensemble, 2, list, &[&port])?;
    refused(ensemble, &["cannot listen", "another"], 1)?;
    // With the correct `myid`, the copy is the same as an old backup.
    start_wrong(ensemble, 3, list, &[])?;
    ensemble.excused.clear();
    Ok(())
}

/// Server 3 lists only the leader, server 2, and itself. It must join the existing ensemble and log
/// that its list differs.
fn other_lists(ensemble: &mut Ensemble, list: &[String]) -> Result<()> {
    serve(ensemble, list, &[])?;
    let shorter = without(list, "server.1");
    start_wrong(ensemble, 3, &shorter, &[])?;
    ensemble.write_at(&[WRONG])?;
    ensemble.await_log(
        WRONG,
        &[
            "differs from the current configuration",
            "server.2, server.3",
        ],
    )?;
    ensemble.excused.clear();
    Ok(())
}

/// Servers 1 and 2 don't list server 3. It must wait until they do.
fn not_in_the_list(ensemble: &mut Ensemble, list: &[String]) -> Result<()> {
    let shorter = without(list, "server.3");
    serve(ensemble, &shorter, &[])?;
    start_wrong(ensemble, 3, list, &[])?;
    ensemble.await_log(WRONG, &["this server waits, and gets no data"])?;
    ensemble.await_log(
        WRONG,
        &[
            "isn't a member of the ensemble: add it",
            "server.1, server.2, server.3",
        ],
    )?;
    let server = ensemble.cluster[WRONG].server()?;
    server.await_word("peer", r#""voters" : 2,"#)?;
    let configured = r#""configured" : "server.1, server.2, server.3""#;
    server.await_word("peer", configured)
}

/// Server 3 moves to another host after the server list has changed once. The other servers and the
/// clients must learn its new address.
fn replaced_host(ensemble: &mut Ensemble, list: &[String]) -> Result<()> {
    let shorter = without(list, "server.3");
    serve(ensemble, &shorter, &[])?;
    let mut list = list.to_vec();
    start_wrong(ensemble, 3, &list, &[])?;
    relist(ensemble, &list)?;
    for server in ensemble.servers() {
        ensemble.cluster[server]
            .server()?
            .await_word("peer", &list[2])?;
    }
    let old = format!(":{}:", ensemble.cluster[WRONG].peers().port());
    let new = format!(":{}:", free_port()?);
    list[2] = list[2].replace(&old, &new);
    ensemble.cluster[WRONG].stop()?;
    fs::remove_dir_all(ensemble.cluster[WRONG].data_dir())?;
    start_wrong(ensemble, 3, &list, &[])?;
    ensemble.write_at(&[WRONG])?;
    relist(ensemble, &list)?;
    for server in ensemble.servers() {
        let line = format!("{}\\n", list[2]);
        let agrees = |response: &str| {
            response.contains(&line) && response.contains(r#""configured" : null"#)
        };
        ensemble.cluster[server]
            .server()?
            .await_response("peer", agrees)?;
    }
    Ok(())
}

fn other_ensemble(ensemble: &mut Ensemble, list: &[String]) -> Result<()> {
    serve(ensemble, list, &["ensemble.name=orders"])?;
    start_wrong(ensemble, 3, list, &["ensemble.name=payments"])?;
    ensemble.await_log(WRONG, &["belongs to another ensemble", "server 1"])?;
    ensemble.await_log(0, &["belongs to another ensemble", "server 3"])?;
    ensure!(
        ensemble.cluster[WRONG].mode().is_none(),
        "a stranger serves"
    );
    let stranger = ensemble.cluster[WRONG].server()?;
    stranger.await_response("peer", refuses(1))?;
    stranger.await_response("peer", refuses(2))
}

fn garbage(ensemble: &mut Ensemble, list: &[String]) -> Result<()> {
    serve(ensemble, list, &[])?;
    let peers = ensemble.cluster[0].peers();
    let texts: [&[u8]; 5] = [
        b"GET / HTTP/1.1\r\nHost: x\r\n\r\n",
        b"ruok",
        &[0xFF; 70_000],
        // A handshake of Apache's election protocol: version, server id, address.
        b"\xFF\xFF\xFF\xFF\xFF\xFF\x00\x00\x00\x00\x00\x00\x00\x00\x00\x03\x00\x00\x00\x0elocalhost:3888",
        b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\xFF\xFF\xFF\xFF\xFF\xFF\xFF\xFF\xFF",
    ];
    for text in texts {
        let mut stream = TcpStream::connect(peers)?;
        stream.set_read_timeout(Some(Duration::from_secs(20)))?;
        // The server may have closed the connection already.
        let _ = stream.write_all(text);
        let _ = stream.read_to_end(&mut Vec::new());
    }
    ensemble.await_log(0, &["does not speak RooKeeper's peer protocol"])?;
    Ok(())
}

/// A member with invalid epoch files says so, and recovers.
fn epochs(ensemble: &mut Ensemble, list: &[String]) -> Result<()> {
    serve(ensemble, list, &[])?;
    let dir = ensemble.cluster[WRONG].data_dir().join("version-2");
    for (accepted, current, texts) in [
        ("one", "0", ["acceptedEpoch", "\"one\""]),
        ("-1", "0", ["acceptedEpoch", "\"-1\""]),
        ("1", "99999999999", ["currentEpoch", "99999999999"]),
        ("1", "", ["currentEpoch", "\"\""]),
        ("1", "2", ["acceptedEpoch", "currentEpoch says 2"]),
    ] {
        fs::create_dir_all(&dir)?;
        fs::write(dir.join("acceptedEpoch"), accepted)?;
        fs::write(dir.join("currentEpoch"), current)?;
        start_wrong(ensemble, 3, list, &[])?;
        ensemble.await_log(WRONG, &texts)?;
        ensemble.check_service(&[WRONG])?;
        ensemble.cluster[WRONG].kill()?;
        ensemble.cluster[WRONG].wipe()?;
    }
    Ok(())
}

/// A server has accepted a much later epoch. The leader must step down, and the next one must start
/// a later epoch.
fn epochs_ahead(ensemble: &mut Ensemble, list: &[String]) -> Result<()> {
    serve(ensemble, list, &[])?;
    let dir = ensemble.cluster[WRONG].data_dir().join("version-2");
    fs::create_dir_all(&dir)?;
    fs::write(dir.join("acceptedEpoch"), "1000")?;
    fs::write(dir.join("currentEpoch"), "0")?;
    start_wrong(ensemble, 3, list, &[])?;
    for server in ensemble.servers() {
        let server = ensemble.cluster[server].server()?;
        server.await_word("peer", r#""epoch" : 1001"#)?;
        server.await_word("srvr", "Mode: ")?;
    }
    ensemble.excused.clear();
    Ok(())
}

fn no_quorum(ensemble: &mut Ensemble, list: &[String]) -> Result<()> {
    start(ensemble, 0, list, &[])?;
    ensemble.await_log(
        0,
        &["no leader", "1 of 3", "2 are needed; start servers 2 and 3"],
    )?;
    let response = ensemble.cluster[0].server()?.word("srvr")?;
    ensure!(
        response.starts_with("This ZooKeeper instance is not currently serving requests\n"),
        "{response}"
    );
    ensure!(
        Session::open(ensemble.cluster[0].address()).is_err(),
        "a server alone gives out sessions"
    );
    start(ensemble, 1, list, &[])?;
    ensemble.write_at(&GOOD)
}

/// Two of three new servers must wait for the third, which may have data, and log this.
fn first_start(ensemble: &mut Ensemble, list: &[String]) -> Result<()> {
    for server in ensemble.servers() {
        // No file `initialize`.
        fs::create_dir_all(ensemble.cluster[server].data_dir())?;
    }
    for server in GOOD {
        start(ensemble, server, list, &[])?;
    }
    for server in GOOD {
        ensemble.await_log(
            server,
            &["the first start needs all 3 voting servers; start server 3"],
        )?;
    }
    start_wrong(ensemble, 3, list, &[])?;
    ensemble.write_at(&GOOD)
}

/// The server's name resolves only to the loopback address, as in Debian's /etc/hosts.
fn hidden_host(ensemble: &mut Ensemble, list: &[String]) -> Result<()> {
    serve(ensemble, list, &[])?;
    let line = |at: usize, host: &str| list[at].replacen("127.0.0.1", host, 1);
    let list = [
        line(0, "127.0.0.1"),
        line(1, "zk-2.does-not-exist.invalid"),
        line(2, "localhost"),
    ];
    start_wrong(ensemble, 3, &list, &[])?;
    ensemble.await_log(
        WRONG,
        &["servers on other hosts cannot reach this one", "localhost"],
    )?;
    Ok(())
}

/// The server's name isn't in DNS yet, as in a Kubernetes `StatefulSet`. The server must wait, log
/// this, answer probes, and stop when asked.
fn no_address_yet(ensemble: &mut Ensemble, list: &[String]) -> Result<()> {
    serve(ensemble, list, &[])?;
    let port = ensemble.cluster[WRONG].peers().port();
    let mut list = without(list, "server.3");
    let client = ensemble.cluster[WRONG].address();
    list.push(format!(
        "server.3=zk-2.does-not-exist.invalid:{port};{client}"
    ));
    start_wrong(ensemble, 3, &list, &[])?;
    ensemble.await_log(
        WRONG,
        &["zk-2.does-not-exist.invalid", "trying again each second"],
    )?;
    let server = ensemble.cluster[WRONG].server()?;
    server.await_word("ruok", "imok")?;
    server.await_word("srvr", "not currently serving requests")?;
    ensemble.cluster[WRONG].stop()
}

fn port_taken(ensemble: &mut Ensemble, list: &[String]) -> Result<()> {
    serve(ensemble, list, &[])?;
    let peers = ensemble.cluster[WRONG].peers();
    let taken = TcpListener::bind(peers)?;
    start_wrong(ensemble, 3, list, &["electionPortBindRetry=1"])?;
    let port = peers.port().to_string();
    refused(ensemble, &["cannot listen for other servers", &port], 14)?;
    drop(taken);
    let clients = ensemble.cluster[WRONG].address();
    let _taken = TcpListener::bind(clients)?;
    start_wrong(ensemble, 3, list, &[])?;
    let port = clients.port().to_string();
    refused(ensemble, &["cannot listen", &port], 1)
}
