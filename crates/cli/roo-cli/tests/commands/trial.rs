//! `roo observe --record` and `roo migrate trial`. A script named `java` starts RooKeeper in the place
//! of Apache's server, with other settings where a test needs a difference. `e2e trial` uses Apache's.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::Command;

use roo_testkit::session::Session;
use roo_testkit::text::assert_contains;
use roo_testkit::wait::{await_some, await_true};
use roo_testkit::wire::{self, EPHEMERAL, Encoder, code, op};
use serde_json::{Value, json};

use crate::interface::assert_fields;
use crate::support::process::{Server, cluster, roo, signal};
use crate::support::{Background, Fixture, Output, contents, file_names};

const PASSWORD: &str = "ann:open-sesame";
const OWN: &[wire::AclEntry<'_>] = &[(31, "auth", PASSWORD)];
const TTL_NODES: &str = "extendedTypesEnabled=true";
const SEQUENTIAL: i32 = 2;

/// A trial of `source`, in which the other server has these options.
fn trial(dir: &Path, source: &Path, options: &str) -> Command {
    let (java, roo_path) = (dir.join("jdk/bin/java"), env!("CARGO_BIN_EXE_roo"));
    // A shell writes it, because a child of another thread would inherit the open file and make it busy.
    let script = format!(
        "#!/bin/sh\necho $$ >>{}/pids\nexec {roo_path} server zoo.cfg -DsecretSessionPasswords=false {options}\n",
        dir.display()
    );
    let write = r#"mkdir -p "${1%/*}" && printf %s "$2" >"$1" && chmod +x "$1""#;
    let mut shell = Command::new("sh");
    Output::of(shell.args(["-c", write, "sh"]).arg(&java).arg(script)).assert_code(0);
    fs::write(dir.join("zookeeper.jar"), "").unwrap();
    let _ = fs::remove_dir_all(dir.join("trial-report"));
    let mut command = roo();
    command
        .args(["migrate", "trial", "--apache", "."])
        .arg(source);
    command.env("JAVA_HOME", dir.join("jdk")).current_dir(dir);
    command
}

fn compare(mut trial: Command, code: i32) -> Value {
    let output = Output::of(trial.args(["--json", "--no-measure"]));
    serde_json::from_str(&output.assert_code(code).out).unwrap()
}

fn create(session: &mut Session, path: &str, flags: i32) {
    let body = wire::create_with_acl(path, b"top secret", OWN, flags);
    session.call_ok("a create", op::CREATE, &body).unwrap();
}

/// Records a client at an observer, another one at a member, and a stranger at the observer.
fn record(dir: &Path) {
    let secret = dir.join("secret");
    fs::write(&secret, "0123456789abcdef".repeat(4)).unwrap();
    let secret = format!("peer.secretFile={}", secret.display());
    let cluster = cluster(&dir.join("ensemble"), 3, &[&secret, TTL_NODES]);
    let mut early = Session::open(cluster[0].address()).unwrap();
    early.auth("digest", PASSWORD).unwrap();
    create(&mut early, "/team", 0);
    create(&mut early, "/team/owner", EPHEMERAL);
    early.create("/open", b"").unwrap();
    let ttl = Encoder::new()
        .text("/lease")
        .buffer(None)
        .open_acl()
        .int(5)
        .long(1 << 39);
    early.call_ok("a TTL node", op::CREATE_TTL, &ttl.0).unwrap();

    let mut command = roo();
    command.args([
        "observe",
        &cluster[0].address().to_string(),
        "--client-port",
        "0",
    ]);
    command.args(["--data-dir", "observer", "--record", "recording"]);
    command
        .args([format!("-D{secret}"), format!("-D{TTL_NODES}")])
        .current_dir(dir);
    let observer = Server::start(command);
    observer.await_log("recording in recording");

    let (mut ann, mut stranger) = (observer.session(), observer.session());
    // As after a reconnection. The node hasn't changed, so there is no event.
    let watches = Encoder::new()
        .long(early.last_zxid())
        .int(1)
        .text("/open")
        .int(0)
        .int(0);
    ann.call_ok("setWatches", op::SET_WATCHES, &watches.0)
        .unwrap();
    ann.auth("digest", PASSWORD).unwrap();
    for path in ["/team", "/team/owner"] {
        ann.call_ok("a watch", op::GET_DATA, &wire::read_and_watch(path))
            .unwrap();
    }
    create(&mut ann, "/team/job-", SEQUENTIAL);
    stranger
        .expect(
            "a read",
            op::GET_DATA,
            &wire::read_and_watch("/team"),
            code::NO_AUTH,
        )
        .unwrap();
    create(&mut early, "/team/job-", SEQUENTIAL);
    early.set("/team", b"changed").unwrap();
    early.close().unwrap();
    ann.sync().unwrap();
    assert_eq!(ann.get("/team/job-0000000002").unwrap(), b"top secret");
    observer.stop().assert_code(0);
}

#[test]
fn a_recording_is_private_and_shows_each_difference_with_its_request() {
    let temp = tempfile::tempdir().unwrap();
    let (dir, recording) = (temp.path(), Path::new("recording"));
    record(dir);

    fs::write(dir.join("password"), "open-sesame").unwrap();
    let hash = Output::of(
        roo()
            .args(["digest", "ann", "--password-file"])
            .arg(dir.join("password")),
    );
    let hash = hash.assert_code(0).out.trim().rsplit(':').next().unwrap();
    let mode = |path: &Path| path.metadata().unwrap().permissions().mode() & 0o777;
    assert_eq!(mode(&dir.join(recording)), 0o700);
    for (file, bytes) in contents(&dir.join(recording)) {
        let text = String::from_utf8_lossy(&bytes);
        for secret in ["open-sesame", "ann:", hash, "127.0.0.1"] {
            assert!(!text.contains(secret), "{file:?} has {secret}");
        }
    }

    let report = compare(trial(dir, recording, ""), 0);
    let (coverage, comparison) = (&report["coverage"], &report["comparison"]);
    assert_eq!(coverage["identities"], json!({ "digest": 1 }), "{report:#}");
    assert_eq!(coverage["node_kinds"]["sequential"], 2);
    assert_eq!(coverage["observed_writes"], 1);
    // The replay has had production's outcome: one refusal, and both watches have fired.
    assert_eq!(comparison["errors"], json!({ "NO_AUTH": 1 }), "{report:#}");
    assert_eq!(comparison["events"], 2);
    assert_eq!(comparison["strayed_writes"], 0);

    let report = compare(trial(dir, recording, "-DskipACL=yes"), 6);
    let examples = &report["comparison"]["differences"]["examples"];
    let (first, second) = (&examples[0], &examples[1]);
    // The stranger's watch only exists on the other server.
    assert_contains(second["apache"].to_string(), "type 3 state 3 path /team");
    assert_eq!(second["rookeeper"].as_array().unwrap().len(), 1);
    assert_contains(
        first["request"].as_str().unwrap(),
        "GetData { path: \"/team\"",
    );
    assert_contains(first["rookeeper"].to_string(), "err -102");
    let page = fs::read_to_string(dir.join("trial-report/report.md")).unwrap();
    assert_contains(&page, "**No-go: ");
    assert!(!page.contains("top secret"), "{page}");
    assert_eq!(file_names(&dir.join("trial-report")), ["report.md"]);

    // Without TTL nodes, the other server deletes one that no request reads.
    let report = compare(trial(dir, recording, "-DextendedTypesEnabled=false"), 6);
    let first = &report["comparison"]["differences"]["examples"][0];
    assert_eq!(first["session"], Value::Null, "{first:#}");
    assert_contains(first["rookeeper"].to_string(), "lease");

    for name in file_names(&dir.join(recording)) {
        let file = dir.join(recording).join(name);
        let whole = fs::read(&file).unwrap();
        fs::write(&file, &whole[..100]).unwrap();
        Output::of(&mut trial(dir, recording, "")).refused(1, "copy or record it again");
        fs::write(&file, whole).unwrap();
    }
}

/// A stopped server whose logs have some writes.
fn stopped_server() -> Fixture {
    let mut server = Fixture::new("");
    let mut session = server.session();
    session.auth("digest", PASSWORD).unwrap();
    create(&mut session, "/team", 0);
    for (name, data) in [
        ("", ""),
        ("/zookeeper_limits", "count=-1,bytes=-1=;countHardLimit=5"),
        ("/zookeeper_stats", "count=0,bytes=0"),
    ] {
        session
            .create(&format!("/zookeeper/quota/team{name}"), data.as_bytes())
            .unwrap();
    }
    for _ in 0..20 {
        create(&mut session, "/team/job-", SEQUENTIAL | EPHEMERAL);
        session.set("/team", b"changed").unwrap();
    }
    session.close().unwrap();
    server.stop();
    server
}

#[test]
fn a_data_directory_gives_the_writes_and_stays_as_it_is() {
    let (server, temp) = (stopped_server(), tempfile::tempdir().unwrap());
    let (dir, data) = (temp.path(), server.path().join("data"));
    let before = contents(server.path());
    let backup = dir.join("backup");
    let lines = format!(
        "server.1=production.invalid:2888:3888\ndataDir={}\nbackup.url={}\nsnapCount=777\n",
        data.display(),
        backup.display()
    );
    fs::write(dir.join("zoo.cfg"), lines).unwrap();
    let mut command = trial(dir, &data, "");
    command
        .args(["--config", "zoo.cfg"])
        .env("ROO_BACKUP_URL", &backup);
    let report = compare(command, 0);
    assert_contains(
        report["summary"].as_str().unwrap(),
        "Go for writes: RooKeeper answered 45 requests",
    );
    assert_fields("migrate trial", &report.to_string());
    assert_eq!(report["comparison"]["errors"], json!({}));
    assert_eq!(report["settings"], json!({ "snapCount": "777" }));
    assert!(contents(server.path()) == before && !backup.exists());

    let mut command = trial(dir, &data, "");
    let output = Output::of(command.args(["--json", "--step", "100ms"]));
    let report: Value = serde_json::from_str(&output.out).expect(&output.err);
    // How far the servers get depends on the machine.
    for kind in report["measurements"].as_array().unwrap() {
        let steps = kind["steps"].as_array().unwrap();
        assert_eq!(steps[0]["pace"], 1);
        assert_eq!(steps.last().unwrap()["has_kept_up"], false);
        for step in steps.iter().filter(|it| it["has_kept_up"] == true) {
            assert_ne!(step["requests"], 0, "{kind:#}");
        }
    }
    assert_eq!(report["measurements"][1]["servers"], "rookeeper");
    let plot = fs::read_to_string(dir.join("trial-report/latency.svg")).unwrap();
    assert_contains(&plot, "RooKeeper p99");
}

#[test]
fn agreement_is_no_go_ahead_if_the_replay_or_the_settings_are_wrong() {
    let (server, temp) = (stopped_server(), tempfile::tempdir().unwrap());
    let with_settings = |lines: &str| {
        fs::write(temp.path().join("zoo.cfg"), lines).unwrap();
        let mut command = trial(temp.path(), &server.path().join("data"), "");
        command.args(["--config", "zoo.cfg"]);
        command
    };
    let plugin = Output::of(&mut with_settings("authProvider.1=com.example.Ldap"));
    plugin.refused(2, "RooKeeper wouldn't start");

    // Production had no such setting, so the writes beyond the quota have succeeded there.
    let report = compare(with_settings("enforceQuota=true"), 3);
    let first = report["comparison"]["first_strayed_write"]
        .as_str()
        .unwrap();
    assert_contains(
        first,
        "create /team/job-, 10 bytes, flags 3: QUOTA_EXCEEDED",
    );
}

#[test]
#[cfg_attr(
    not(target_os = "linux"),
    ignore = "needs a signal at the parent's death"
)]
fn an_interrupted_trial_leaves_no_process() {
    let server = stopped_server();
    for name in ["TERM", "KILL"] {
        let temp = tempfile::tempdir().unwrap();
        let mut command = trial(temp.path(), &server.path().join("data"), "");
        command.args(["--step", "1h"]);
        let running = Background::start(command);
        // One server compares, and three are measured.
        let pids = await_some("the servers", || {
            let text = fs::read_to_string(temp.path().join("pids")).ok()?;
            let pids = Vec::from_iter(text.lines().map(|it| it.parse::<u32>().unwrap()));
            (pids.len() == 4).then_some(pids)
        });
        signal(running.id(), name);
        let output = running.ended();
        for pid in pids {
            await_true("the server ends", || {
                roo_os::process::arguments(pid).is_empty()
            });
        }
        if name == "TERM" {
            output.assert_code(130);
            assert!(!temp.path().join("trial-report").exists());
        }
    }
}
