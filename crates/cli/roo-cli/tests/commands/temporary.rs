//! `--temporary`: how servers for tests start and end, and the commands that inject faults.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::thread;

use roo_proto::op_code::CHECK;
use roo_testkit::process::Process;
use roo_testkit::servers::{fetch, four_letter_word, free_port};
use roo_testkit::session::Session;
use roo_testkit::wait::await_true;
use roo_testkit::wire::{self, Client, ConnectRequest, EPHEMERAL, Encoder, code, op};
use serde_json::{Value, json};

use crate::support::process::{roo, signal};
use crate::support::{Background, Output, args};

struct Temporary {
    process: Background,
    ready: Value,
}

impl Temporary {
    fn start(line: &str) -> Self {
        let mut command = roo();
        command.args(args(line));
        Self::of(command)
    }

    fn of(command: Command) -> Self {
        let process = Background::start(command);
        let ready = serde_json::from_str(&process.line()).unwrap();
        Self { process, ready }
    }

    /// A shell that runs a script, in which `$0` is `roo`.
    fn in_shell(script: &str) -> Self {
        let mut shell = Command::new("sh");
        shell.args(["-c", script, env!("CARGO_BIN_EXE_roo")]);
        Self::of(shell)
    }

    fn address(&self, id: u64) -> SocketAddr {
        let server = &self.ready["servers"][usize::try_from(id).unwrap() - 1];
        assert_eq!(server["id"], id);
        server["address"].as_str().unwrap().parse().unwrap()
    }

    fn session(&self, id: u64) -> Session {
        Session::open(self.address(id)).unwrap()
    }

    fn dir(&self) -> PathBuf {
        self.ready["dir"].as_str().unwrap().into()
    }

    fn send(&self, line: &str) -> Value {
        writeln!(self.process.stdin.as_ref().unwrap(), "{line}").unwrap();
        serde_json::from_str(&self.process.line()).unwrap()
    }

    fn ok(&self, command: &Value) -> Value {
        let response = self.send(&command.to_string());
        assert_eq!(response["ok"], true, "{command}: {response}");
        response
    }

    fn refuses(&self, line: &str, why: &str) {
        let response = self.send(line);
        assert_eq!(response["ok"], false, "{line}: {response}");
        let error = response["error"].as_str().unwrap();
        assert!(error.contains(why), "{line}: {error}");
    }

    /// Waits for the end of all processes, which share stderr, and checks that nothing is left.
    fn assert_ends(self) -> Output {
        let dir = self.dir();
        let output = self.process.ended();
        assert!(!dir.exists(), "{output:?}");
        output
    }
}

fn with_ephemeral(mut session: Session, path: &str) -> Session {
    let body = wire::create(path, b"", EPHEMERAL);
    session.call_ok(path, op::CREATE, &body).unwrap();
    session
}

#[test]
fn a_temporary_server_has_settings_for_tests_whatever_the_environment_says() {
    let mut command = roo();
    command.args(args("server --temporary --admin-port 0"));
    command.env("ROO_TICK_TIME", "x").env("ROO_SKIP_ACL", "yes");
    command.env("JVMFLAGS", "-Dzookeeper.maxCnxns=x");
    let server = Temporary::of(command);
    let address = server.address(1);
    assert!(address.ip().is_loopback());
    assert_eq!(server.ready["connect"], address.to_string());
    for timeout in [200, 120_000] {
        let handshake = ConnectRequest {
            timeout,
            ..ConnectRequest::default()
        };
        let client = Client::connect(address, &handshake).unwrap();
        assert_eq!(client.timeout, timeout);
    }
    let mut session = server.session(1);
    let large = vec![7; 500_000];
    session.create("/large", &large).unwrap();
    assert_eq!(session.get("/large").unwrap(), large);
    let ttl = [wire::create("/ttl", b"", 5), 1_i64.to_be_bytes().into()].concat();
    session.call_ok("TTL", op::CREATE_TTL, &ttl).unwrap();
    await_true("/ttl expires", || !session.exists("/ttl").unwrap());

    let mut nc = TcpStream::connect(address).unwrap();
    nc.write_all(b"isro\n").unwrap();
    nc.shutdown(Shutdown::Write).unwrap();
    let mut reply = [0; 2];
    nc.read_exact(&mut reply).unwrap();
    assert_eq!(&reply, b"rw");
    let url = server.ready["servers"][0]["admin_url"].as_str().unwrap();
    let admin = url.strip_prefix("http://").unwrap().parse().unwrap();
    assert!(fetch(admin, "/commands/ruok").unwrap().contains("ruok"));

    server.ok(&json!({"command": "shutdown"}));
    let output = server.assert_ends();
    assert_eq!((output.code, output.out.as_str()), (Some(0), ""));
}

#[test]
#[cfg(target_os = "linux")]
fn a_temporary_server_never_syncs() {
    let dir = tempfile::tempdir().unwrap();
    let mut command = roo();
    command.args(args("server --temporary"));
    let library = roo_testkit::disk::failing_library(dir.path()).unwrap();
    command.env("LD_PRELOAD", library);
    command.env("FAULT", "sync").env("FAULT_FROM", dir.path());
    let server = Temporary::of(command);
    server.session(1).create("/a", b"").unwrap();
    server.ok(&json!({"command": "restart"}));
    assert!(server.session(1).exists("/a").unwrap());
    server.ok(&json!({"command": "shutdown"}));
    // The machine's disk may be nearly full.
    let log = server.assert_ends().err;
    assert!(
        log.lines().all(|it| it.contains(" % of the disk of ")),
        "{log}"
    );
}

#[test]
fn a_temporary_server_that_cannot_start_says_why_and_leaves_nothing() {
    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = taken.local_addr().unwrap().port();
    let in_use = format!("server --temporary --client-port {port}");
    for (line, code, why) in [
        ("server --temporary -DtickTime=x", 2, "tickTime"),
        ("ensemble up --temporary -DtickTime=x", 2, "tickTime"),
        ("server --temporary -DclientPort=1", 2, "use --client-port"),
        (
            "ensemble up --temporary -DquorumListenOnAllIPs=true",
            2,
            "only on 127.0.0.1",
        ),
        ("server --temporary zoo.cfg", 2, "cannot be used with"),
        ("ensemble up --temporary --dir x", 2, "omit --dir"),
        ("ensemble up 0 --temporary", 2, "at least one server"),
        ("ensemble up --temporary --peer-port 65535", 1, "65535"),
        (&in_use, 1, "cannot listen"),
    ] {
        let dir = tempfile::tempdir().unwrap();
        let output = Output::of(roo().args(args(line)).env("TMPDIR", dir.path()));
        output.assert_code(code).assert_err(why);
        assert_eq!(output.out, "");
        assert_eq!(dir.path().read_dir().unwrap().count(), 0, "{line}");
    }
}

#[test]
#[cfg(target_os = "linux")]
fn a_temporary_server_names_tmpdir_if_it_is_not_text() {
    use std::os::unix::ffi::OsStrExt;

    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join(std::ffi::OsStr::from_bytes(b"\xff"));
    std::fs::create_dir(&path).unwrap();
    let output = Output::of(roo().args(args("server --temporary")).env("TMPDIR", &path));
    output.assert_code(1).assert_err("UTF-8; set TMPDIR");
    assert_eq!(path.read_dir().unwrap().count(), 0);
}

#[test]
#[cfg(target_os = "linux")]
fn further_ports_of_a_temporary_server_are_on_loopback() {
    let dir = tempfile::tempdir().unwrap();
    for line in ["cert ca", "cert server localhost"] {
        Output::of(roo().args(args(line)).current_dir(dir.path())).assert_code(0);
    }
    let [secure, metrics] = [free_port().unwrap(), free_port().unwrap()];
    let mut command = roo();
    command.current_dir(dir.path()).args(args(&format!(
        "server --temporary -Dzookeeper.secureClientPort={secure} \
         -Dssl.keyStore.location=server-localhost.pem -Dssl.trustStore.location=ca.pem \
         -DmetricsProvider.httpPort={metrics} -DmetricsProvider.className=\
         org.apache.zookeeper.metrics.prometheus.PrometheusMetricsProvider"
    )));
    let _server = Temporary::of(command);
    for port in [secure, metrics] {
        let is_open = |host| TcpStream::connect((host, port)).is_ok();
        await_true("the port is open", || is_open("127.0.0.1"));
        assert!(!is_open("127.0.0.2"), "{port}");
    }
}

#[test]
fn a_temporary_server_ends_with_a_pipe_or_with_invalid_commands() {
    for script in [
        r#": | "$0" server --temporary"#,
        r#""$0" server --temporary < /etc/passwd"#,
    ] {
        Temporary::in_shell(script).assert_ends().assert_code(0);
    }
}

#[test]
fn a_temporary_server_serves_and_stops_while_nobody_reads_its_output() {
    let mut command = roo();
    command.args(args("server --temporary"));
    command.stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut process = Process::spawn(&mut command).unwrap();
    let mut lines = BufReader::new(process.stdout.take().unwrap()).lines();
    let ready: Value = serde_json::from_str(&lines.next().unwrap().unwrap()).unwrap();
    // The responses are several times as much as a pipe holds.
    let input = process.stdin.as_mut().unwrap();
    input.write_all(&[b'\n'; 4000]).unwrap();
    assert!(lines.next().unwrap().unwrap().contains("invalid command"));

    let address = ready["connect"].as_str().unwrap().parse().unwrap();
    assert_eq!(four_letter_word(address, "ruok").unwrap(), "imok");
    signal(process.id(), "TERM");
    await_true("it ends", || process.try_wait().unwrap().is_some());
    assert!(process.wait().unwrap().success());
}

#[test]
fn a_temporary_server_starts_again_after_another_program_has_killed_it() {
    let server = Temporary::start("server --temporary");
    server.session(1).create("/a", b"").unwrap();
    let data = server.dir().join("1").into_os_string();
    let is_server = |pid: &u32| roo_os::process::arguments(*pid).contains(&data);
    let child = roo_os::process::all().into_iter().find(is_server);
    signal(child.unwrap(), "KILL");
    // The second command finds it running.
    for _ in 0..2 {
        server.ok(&json!({"command": "start"}));
        assert!(server.session(1).exists("/a").unwrap());
    }
}

#[test]
fn temporary_servers_leave_nothing_after_any_signal() {
    for name in ["TERM", "INT", "HUP", "KILL"] {
        let server = Temporary::start("server --temporary");
        assert!(server.dir().is_dir());
        server.process.signal(name);
        let code = server.assert_ends().code;
        assert_eq!(code, (name != "KILL").then_some(0));
    }
}

#[test]
fn temporary_servers_end_with_their_parent_but_not_with_an_empty_input() {
    let server = Temporary::in_shell(r#""$0" ensemble up --temporary < /dev/null & wait"#);
    server.session(3).create("/a", b"").unwrap();
    signal(server.process.id(), "KILL");
    server.assert_ends();
}

#[test]
fn a_temporary_server_outlives_the_thread_that_started_it_but_not_its_commands() {
    let start = thread::spawn(|| Temporary::start("server --temporary"));
    let mut server = start.join().unwrap();
    assert_eq!(server.ready["servers"][0]["admin_url"], Value::Null);
    assert_eq!(server.ok(&json!({"command": "status"}))["leader"], 1);
    server.process.stdin = None;
    server.assert_ends().assert_code(0);
}

#[test]
fn invalid_commands_for_a_temporary_server_are_refused() {
    let server = Temporary::start("server --temporary");
    for (line, why) in [
        ("", "invalid command"),
        (&"x".repeat(10_000), "longer than"),
        (r#"{"command":"explode"}"#, "expire_session"),
        (r#"{"command":"kill_leader","server":1}"#, "unknown field"),
        (r#"{"command":"kill","server":2}"#, "no server 2"),
        (r#"{"command":"lose_reply","path":"a"}"#, "start with /"),
        (r#"{"command":"lose_reply","session":"12"}"#, "with 0x"),
        (r#"{"command":"lose_reply","session":12345}"#, "exist"),
        (r#"{"command":"expire_session","session":-1}"#, "exist"),
        (r#"{"command":"drop_connection","session":1}"#, "connected"),
    ] {
        server.refuses(line, why);
    }
    server.session(1).create("/a", b"").unwrap();
}

#[test]
fn a_temporary_server_drops_connections_and_expires_sessions() {
    let server = Temporary::start("server --temporary");
    let mut chosen = with_ephemeral(server.session(1), "/chosen");
    let mut other = with_ephemeral(server.session(1), "/other");

    let dropped = server.ok(&json!({"command": "drop_connection", "session": chosen.id()}));
    assert_eq!(dropped["connections"], 1);
    assert!(chosen.exists("/").is_err());
    chosen.resume(server.address(1)).unwrap();
    assert!(other.exists("/chosen").unwrap());

    let id = format!("{:#x}", chosen.id());
    server.ok(&json!({"command": "expire_session", "session": id}));
    assert!(!other.exists("/chosen").unwrap());
    assert!(chosen.exists("/").is_err());
    let refused = chosen.resume(server.address(1)).unwrap_err();
    assert!(refused.to_string().contains("gives no session"));

    server.ok(&json!({"command": "drop_connection"}));
    assert!(other.exists("/").is_err());
    let expired = server.ok(&json!({"command": "expire_session"}));
    assert_eq!(expired["sessions"], 1);
    assert!(!server.session(1).exists("/other").unwrap());
}

#[test]
fn a_temporary_server_loses_the_reply_to_the_chosen_write_only() {
    let server = Temporary::start("server --temporary");
    let (mut chosen, mut other) = (server.session(1), server.session(1));
    server.ok(&json!({"command": "lose_reply", "session": chosen.id()}));
    other.create("/a", b"").unwrap();
    assert!(chosen.exists("/a").unwrap());
    assert!(chosen.set("/a", b"lost").is_err());
    assert_eq!(other.get("/a").unwrap(), b"lost");
    chosen.resume(server.address(1)).unwrap();
    chosen.set("/a", b"").unwrap();

    server.ok(&json!({"command": "lose_reply", "path": "/b/"}));
    let multi = wire::multi(&[(op::CREATE, wire::create("/b/c", b"", 0))]);
    chosen.call(op::MULTI, &multi).unwrap();
    let orphan = chosen.try_create("/b/c", b"").unwrap();
    assert_eq!(orphan.error, code::NO_NODE);
    chosen.create("/b", b"").unwrap();
    assert!(chosen.call(op::MULTI, &multi).is_err());
    assert!(other.exists("/b/c").unwrap());
    assert_eq!(server.ok(&json!({"command": "status"}))["lost_replies"], 2);

    server.ok(&json!({"command": "lose_reply", "path": "/b/"}));
    let check = |path| (CHECK, Encoder::new().text(path).int(-1).0);
    let create = |path| (op::CREATE, wire::create(path, b"", 0));
    for spared in [vec![check("/b/c")], vec![check("/b/c"), create("/d")]] {
        other
            .call_ok("multi", op::MULTI, &wire::multi(&spared))
            .unwrap();
    }
    let checked = wire::multi(&[check("/a"), check("/d"), create("/b/e")]);
    assert!(other.call(op::MULTI, &checked).is_err());
    assert!(server.session(1).exists("/b/e").unwrap());
}

#[test]
fn a_temporary_server_restarts_with_its_port_data_and_sessions() {
    let port = free_port().unwrap();
    let server = Temporary::start(&format!("server --temporary --client-port {port}"));
    let address = server.address(1);
    assert_eq!(address.port(), port);
    let mut session = with_ephemeral(server.session(1), "/a");
    for command in ["kill", "stop", "kill_leader"] {
        server.ok(&json!({"command": command}));
        assert!(Session::open(address).is_err());
        server.ok(&json!({"command": "start"}));
        session.resume(address).unwrap();
        assert!(session.exists("/a").unwrap());
    }
    server.ok(&json!({"command": "restart"}));
    assert!(session.exists("/a").is_err());
    session.resume(address).unwrap();
}

#[test]
fn a_temporary_ensemble_serves_again_when_a_command_returns() {
    let ensemble = Temporary::start("ensemble up --temporary -Dzookeeper.maxSessionTimeout=543210");
    let conf = four_letter_word(ensemble.address(3), "conf").unwrap();
    assert!(conf.contains("maxSessionTimeout=543210"), "{conf}");
    let status = || ensemble.ok(&json!({"command": "status"}));
    let first = status()["leader"].as_u64().unwrap();
    let session = with_ephemeral(ensemble.session(first), "/a");
    // Clients must not learn of the addresses behind the proxy.
    let config = ensemble.session(1).get("/zookeeper/config").unwrap();
    assert!(!config.contains(&b';'), "{}", config.escape_ascii());

    let killed = ensemble.ok(&json!({"command": "kill_leader"}));
    assert_eq!(killed["server"], first);
    let others = Vec::from_iter((1..=3).filter(|id| *id != first));
    assert_eq!(status()["running"], json!(others));
    let mut readers = Vec::from_iter(others.iter().map(|id| ensemble.session(*id)));
    assert!(readers.iter_mut().all(|it| it.exists("/a").unwrap()));
    ensemble.ok(&json!({"command": "expire_session", "session": session.id()}));
    assert!(readers.iter_mut().all(|it| !it.exists("/a").unwrap()));

    ensemble.ok(&json!({"command": "stop", "server": others[0]}));
    assert_eq!(status()["leader"], Value::Null);
    ensemble.refuses(r#"{"command":"kill_leader"}"#, "no leader");
    ensemble.refuses(r#"{"command":"start"}"#, "needs a server");
    ensemble.ok(&json!({"command": "start", "server": first}));
    ensemble.session(first).create("/b", b"").unwrap();

    ensemble.process.signal("KILL");
    ensemble.assert_ends();
}

#[test]
fn a_frozen_or_partitioned_leader_is_replaced_and_returns() {
    let ensemble =
        Temporary::start("ensemble up --temporary -Dpeer.heartbeatTimeoutMs=2000 -DsyncLimit=30");
    let leader = || {
        ensemble.ok(&json!({"command": "status"}))["leader"]
            .as_u64()
            .unwrap()
    };
    for fault in ["freeze", "partition"] {
        let (old, path) = (leader(), format!("/{fault}"));
        ensemble.ok(&json!({"command": fault, "server": old}));
        assert_ne!(leader(), old);
        ensemble.session(leader()).create(&path, b"").unwrap();
        ensemble.ok(&json!({"command": "resume", "server": old}));
        assert!(ensemble.session(old).exists(&path).unwrap());
    }
}

#[test]
fn a_misspelt_setting_is_an_error() {
    Output::of(roo().args(["server", "--temporary", "-DsnapCuont=5"]))
        .assert_code(2)
        .assert_err("snapCount");
}
