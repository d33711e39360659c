//! `e2e ensemble-errors`: tests typical mistakes in setting up an ensemble. The misconfigured
//! server must log a clear message and, where serving would be unsafe, refuse to start. The other
//! servers must keep serving without losing acknowledged writes.

mod outsiders;

use std::fs;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Result, bail, ensure};
use clap::Args;
use roo_testkit::cluster::{Cluster, Member};
use roo_testkit::servers::{Server, free_port, output_of, root};
use roo_testkit::session::Session;
use serde_json::Value;

use crate::scenario::{run_jobs, step};

/// Arguments of `e2e ensemble-errors`.
#[derive(Args, Debug)]
pub(crate) struct ErrorsArgs {
    /// Test only errors whose name contains this text
    #[arg(long)]
    only: Option<String>,
}

type Case = (&'static str, fn(&mut Fixture) -> Result<()>);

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
    run_jobs(&chosen, 1, |(name, case)| {
        step(name, || {
            let mut fixture = Fixture::new(&root().join("target/e2e/ensemble-errors").join(name))?;
            case(&mut fixture)?;
            fixture.check()
        })
    })
}

const SERVERS: u16 = 3;
const GOOD: [u16; 2] = [1, 2];
const WRONG: u16 = 3;

const LINES: &[&str] = &["tickTime=500", "initLimit=10", "syncLimit=5"];

/// Three servers: 1 and 2 are set up correctly, 3 is the misconfigured one.
struct Fixture {
    cluster: Cluster,
    written: usize,
}

impl Fixture {
    fn new(work: &Path) -> Result<Self> {
        Ok(Self {
            cluster: Cluster::builder(work).settings(LINES).prepare()?,
            written: 0,
        })
    }

    /// The correct server list.
    fn list(&self) -> Vec<String> {
        self.cluster.full_lines()
    }

    /// The correct server list without one server.
    fn list_without(&self, server: &str) -> Vec<String> {
        let mut list = self.list();
        list.retain(|line| !line.starts_with(server));
        list
    }

    /// Starts a server in the directory of `id`, with `my_id` as its id.
    fn start(&mut self, id: u16, my_id: u16, list: &[String], extra: &[&str]) -> Result<()> {
        self.member(id).list = list.to_vec();
        self.member(id).launch_as(my_id, extra)
    }

    fn member(&mut self, id: u16) -> &mut Member {
        &mut self.cluster[usize::from(id - 1)]
    }

    fn server(&mut self, id: u16) -> Result<&mut Server> {
        self.member(id).server()
    }

    fn address(&self, id: u16) -> SocketAddr {
        self.cluster[usize::from(id - 1)].address()
    }

    /// Starts servers 1 and 2 and writes a node. Server 2 leads.
    fn serve(&mut self) -> Result<()> {
        self.serve_with(&self.list(), &[])
    }

    fn serve_with(&mut self, list: &[String], extra: &[&str]) -> Result<()> {
        for id in GOOD {
            self.start(id, id, list, extra)?;
        }
        for id in GOOD {
            self.await_service(id)?;
        }
        self.write()
    }

    /// Restarts servers 1 and 2, one after the other, with another server list.
    fn relist(&mut self, list: &[String]) -> Result<()> {
        for id in GOOD {
            self.member(id).stop()?;
            self.start(id, id, list, &[])?;
            self.await_service(id)?;
        }
        Ok(())
    }

    /// Waits until a server serves clients.
    fn await_service(&mut self, id: u16) -> Result<()> {
        self.server(id)?.await_word("srvr", "Mode: ")
    }

    /// Starts the misconfigured server.
    fn start_misconfigured(&mut self, my_id: u16, list: &[String], extra: &[&str]) -> Result<()> {
        self.start(WRONG, my_id, list, extra)
    }

    /// Waits until a server has logged a line that contains all of `texts`.
    fn await_log(&mut self, id: u16, texts: &[&str]) -> Result<()> {
        let line = self.server(id)?.await_line(texts)?;
        println!("     {}", message(&line));
        Ok(())
    }

    /// Waits until the misconfigured server has logged such a line and ended with this exit code.
    fn refused(&mut self, texts: &[&str], code: i32) -> Result<()> {
        self.await_log(WRONG, texts)?;
        let status = self.server(WRONG)?.await_end()?;
        ensure!(status.code() == Some(code), "{status} instead of {code}");
        self.member(WRONG).kill()
    }

    /// Creates a node; `check` verifies that it isn't lost.
    fn write(&mut self) -> Result<()> {
        let path = format!("/n{}", self.written);
        Session::open(self.address(1))?.create(&path, b"")?;
        self.written += 1;
        Ok(())
    }

    /// Checks that the correct servers accept writes and have lost none.
    fn check(&mut self) -> Result<()> {
        self.write()?;
        GOOD.into_iter().try_for_each(|id| self.check_nodes(id))
    }

    /// Checks that a server has all written nodes after a sync.
    fn check_nodes(&self, id: u16) -> Result<()> {
        let mut session = Session::open(self.address(id))?;
        session.sync()?;
        for path in (0..self.written).map(|number| format!("/n{number}")) {
            ensure!(session.exists(&path)?, "server {id} has lost {path}");
        }
        Ok(())
    }
}

/// A log line without its time.
fn message(line: &str) -> String {
    let rest = line.split_once(" WARN ").or(line.split_once(" INFO "));
    rest.map_or(line, |(_, text)| text).to_owned()
}

fn wrong_my_id(fixture: &mut Fixture) -> Result<()> {
    fixture.serve()?;
    let list = fixture.list();
    fixture.start_misconfigured(7, &list, &[])?;
    fixture.refused(&["myid", "7", "1, 2, 3"], 1)?;
    fixture.start_misconfigured(3, &list, &["id=2"])?;
    fixture.refused(&["myid", "id=2"], 2)?;
    // Use the id of a server on another host, whose address isn't local.
    let mut elsewhere = fixture.list_without("server.1");
    elsewhere.push("server.1=192.0.2.1:2888:3888".into());
    fixture.start_misconfigured(1, &elsewhere, &[])?;
    fixture.await_log(
        WRONG,
        &["192.0.2.1", "check first whether this is server 1"],
    )?;
    fixture.member(WRONG).kill()?;
    let dir = fixture.member(WRONG).data_dir().to_owned();
    fs::remove_dir_all(&dir)?;
    fs::create_dir_all(&dir)?;
    fs::write(dir.join("version-2"), "")?;
    fixture.start_misconfigured(3, &list, &[])?;
    fixture.refused(&["version-2"], 3)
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
fn one_id_twice(fixture: &mut Fixture) -> Result<()> {
    fixture.serve()?;
    let [one, two, three] = &fixture.list()[..] else {
        bail!("three servers");
    };
    let list = [
        three.replace("server.3", "server.1"),
        two.clone(),
        one.replace("server.1", "server.3"),
    ];
    fixture.start_misconfigured(1, &list, &[])?;
    fixture.await_log(WRONG, &["claims to be server 1, like this server"])?;
    fixture.await_log(2, &["two servers claim to be server 1"])?;
    fixture.server(2)?.await_response("peer", refuses(1))?;
    fixture.write()?;
    // The warning must disappear when the mistake is corrected.
    fixture.member(WRONG).kill()?;
    let server = fixture.server(2)?;
    server.await_response("peer", |response| !refuses(1)(response))
}

/// The data directory is a copy of another server's, including `myid`; the server list is correct.
fn copied_directory(fixture: &mut Fixture) -> Result<()> {
    fixture.serve()?;
    let list = fixture.list();
    let from = fixture.member(2).data_dir().to_owned();
    let to = fixture.member(WRONG).data_dir().to_owned();
    output_of(Command::new("cp").arg("-rT").args([&from, &to]))?;
    // The operator doesn't correct `myid`. On this machine, the ports of server 2 are in use.
    let port = format!("clientPort={}", fixture.address(2).port());
    fixture.start_misconfigured(2, &list, &[&port])?;
    fixture.refused(&["cannot listen", "another"], 1)?;
    // With the correct `myid`, the copy is the same as an old backup.
    fixture.start_misconfigured(3, &list, &[])?;
    fixture.await_service(WRONG)?;
    fixture.write()?;
    fixture.check_nodes(WRONG)
}

/// Server 3 lists only the leader, server 2, and itself. It must join the existing ensemble and log
/// that its list differs.
fn other_lists(fixture: &mut Fixture) -> Result<()> {
    fixture.serve()?;
    let shorter = fixture.list_without("server.1");
    fixture.start_misconfigured(3, &shorter, &[])?;
    fixture.await_service(WRONG)?;
    fixture.await_log(
        WRONG,
        &[
            "differs from the current configuration",
            "server.2, server.3",
        ],
    )?;
    fixture.write()?;
    fixture.check_nodes(WRONG)
}

/// Servers 1 and 2 don't list server 3. It must wait until they do.
fn not_in_the_list(fixture: &mut Fixture) -> Result<()> {
    let shorter = fixture.list_without("server.3");
    fixture.serve_with(&shorter, &[])?;
    let list = fixture.list();
    fixture.start_misconfigured(3, &list, &[])?;
    fixture.await_log(WRONG, &["this server waits, and gets no data"])?;
    fixture.await_log(
        WRONG,
        &[
            "isn't a member of the ensemble: add it",
            "server.1, server.2, server.3",
        ],
    )?;
    let server = fixture.server(WRONG)?;
    server.await_word("peer", r#""voters" : 2,"#)?;
    let configured = r#""configured" : "server.1, server.2, server.3""#;
    server.await_word("peer", configured)
}

/// Server 3 moves to another host after the server list has changed once. The other servers and the
/// clients must learn its new address.
fn replaced_host(fixture: &mut Fixture) -> Result<()> {
    let shorter = fixture.list_without("server.3");
    fixture.serve_with(&shorter, &[])?;
    let mut list = fixture.list();
    fixture.start_misconfigured(3, &list, &[])?;
    fixture.relist(&list)?;
    for id in 1..=SERVERS {
        fixture.server(id)?.await_word("peer", &list[2])?;
    }
    let old = format!(":{}:", fixture.member(WRONG).peers().port());
    let new = format!(":{}:", free_port()?);
    list[2] = list[2].replace(&old, &new);
    fixture.member(WRONG).stop()?;
    fs::remove_dir_all(fixture.member(WRONG).data_dir())?;
    fixture.start_misconfigured(3, &list, &[])?;
    fixture.await_service(WRONG)?;
    fixture.relist(&list)?;
    for id in 1..=SERVERS {
        let line = format!("{}\\n", list[2]);
        let agrees = |response: &str| {
            response.contains(&line) && response.contains(r#""configured" : null"#)
        };
        fixture.server(id)?.await_response("peer", agrees)?;
    }
    Ok(())
}

fn other_ensemble(fixture: &mut Fixture) -> Result<()> {
    let list = fixture.list();
    fixture.serve_with(&list, &["ensemble.name=orders"])?;
    fixture.start_misconfigured(3, &list, &["ensemble.name=payments"])?;
    fixture.await_log(WRONG, &["belongs to another ensemble", "server 1"])?;
    fixture.await_log(1, &["belongs to another ensemble", "server 3"])?;
    ensure!(fixture.member(WRONG).mode().is_none(), "a stranger serves");
    let stranger = fixture.server(WRONG)?;
    stranger.await_response("peer", refuses(1))?;
    stranger.await_response("peer", refuses(2))
}

fn garbage(fixture: &mut Fixture) -> Result<()> {
    fixture.serve()?;
    let peers = fixture.member(1).peers();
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
    fixture.await_log(1, &["does not speak RooKeeper's peer protocol"])
}

/// A member with invalid epoch files says so, and recovers.
fn epochs(fixture: &mut Fixture) -> Result<()> {
    fixture.serve()?;
    let list = fixture.list();
    let dir = fixture.member(WRONG).data_dir().join("version-2");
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
        fixture.start_misconfigured(3, &list, &[])?;
        fixture.await_log(WRONG, &texts)?;
        fixture.await_service(WRONG)?;
        fixture.check_nodes(WRONG)?;
        fixture.member(WRONG).kill()?;
        fixture.member(WRONG).wipe()?;
    }
    Ok(())
}

/// A server has accepted a much later epoch. The leader must step down, and the next one must start
/// a later epoch.
fn epochs_ahead(fixture: &mut Fixture) -> Result<()> {
    fixture.serve()?;
    let list = fixture.list();
    let dir = fixture.member(WRONG).data_dir().join("version-2");
    fs::create_dir_all(&dir)?;
    fs::write(dir.join("acceptedEpoch"), "1000")?;
    fs::write(dir.join("currentEpoch"), "0")?;
    fixture.start_misconfigured(3, &list, &[])?;
    for id in 1..=SERVERS {
        let server = fixture.server(id)?;
        server.await_word("peer", r#""epoch" : 1001"#)?;
        server.await_word("srvr", "Mode: ")?;
    }
    fixture.write()?;
    fixture.check_nodes(WRONG)
}

fn no_quorum(fixture: &mut Fixture) -> Result<()> {
    let list = fixture.list();
    fixture.start(1, 1, &list, &[])?;
    fixture.await_log(
        1,
        &["no leader", "1 of 3", "2 are needed; start servers 2 and 3"],
    )?;
    let response = fixture.server(1)?.word("srvr")?;
    ensure!(
        response.starts_with("This ZooKeeper instance is not currently serving requests\n"),
        "{response}"
    );
    ensure!(
        Session::open(fixture.address(1)).is_err(),
        "a server alone gives out sessions"
    );
    fixture.start(2, 2, &list, &[])?;
    for id in GOOD {
        fixture.await_service(id)?;
    }
    fixture.write()
}

/// Two of three new servers must wait for the third, which may have data, and log this.
fn first_start(fixture: &mut Fixture) -> Result<()> {
    let list = fixture.list();
    for id in 1..=SERVERS {
        // No file `initialize`.
        fs::create_dir_all(fixture.member(id).data_dir())?;
    }
    for id in GOOD {
        fixture.start(id, id, &list, &[])?;
    }
    for id in GOOD {
        fixture.await_log(
            id,
            &["the first start needs all 3 voting servers; start server 3"],
        )?;
    }
    fixture.start_misconfigured(3, &list, &[])?;
    fixture.await_service(1)?;
    fixture.await_service(2)
}

/// The server's name resolves only to the loopback address, as in Debian's /etc/hosts.
fn hidden_host(fixture: &mut Fixture) -> Result<()> {
    fixture.serve()?;
    let list = fixture.list();
    let line = |at: usize, host: &str| list[at].replacen("127.0.0.1", host, 1);
    let list = [
        line(0, "127.0.0.1"),
        line(1, "zk-2.does-not-exist.invalid"),
        line(2, "localhost"),
    ];
    fixture.start_misconfigured(3, &list, &[])?;
    fixture.await_log(
        WRONG,
        &["servers on other hosts cannot reach this one", "localhost"],
    )
}

/// The server's name isn't in DNS yet, as in a Kubernetes `StatefulSet`. The server must wait, log
/// this, answer probes, and stop when asked.
fn no_address_yet(fixture: &mut Fixture) -> Result<()> {
    fixture.serve()?;
    let port = fixture.member(WRONG).peers().port();
    let mut list = fixture.list_without("server.3");
    let client = fixture.address(WRONG);
    list.push(format!(
        "server.3=zk-2.does-not-exist.invalid:{port};{client}"
    ));
    fixture.start_misconfigured(3, &list, &[])?;
    fixture.await_log(
        WRONG,
        &["zk-2.does-not-exist.invalid", "trying again each second"],
    )?;
    let server = fixture.server(WRONG)?;
    server.await_word("ruok", "imok")?;
    server.await_word("srvr", "not currently serving requests")?;
    fixture.member(WRONG).stop()
}

fn port_taken(fixture: &mut Fixture) -> Result<()> {
    fixture.serve()?;
    let list = fixture.list();
    let peers = fixture.member(WRONG).peers();
    let taken = TcpListener::bind(peers)?;
    fixture.start_misconfigured(3, &list, &["electionPortBindRetry=1"])?;
    let port = peers.port().to_string();
    fixture.refused(&["cannot listen for other servers", &port], 14)?;
    drop(taken);
    let clients = fixture.address(WRONG);
    let _taken = TcpListener::bind(clients)?;
    fixture.start_misconfigured(3, &list, &[])?;
    let port = clients.port().to_string();
    fixture.refused(&["cannot listen", &port], 1)
}
