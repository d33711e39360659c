//! With which data directories a server starts, and its messages about the others.

use std::fs;
use std::path::Path;

use roo_testkit::text::assert_contains;

use crate::support::Output;
use crate::support::process::{Server, configure, configured, roo, server_command};

/// Runs a server until it ends by itself.
fn serve(dir: &Path, arguments: &[&str]) -> Output {
    let mut command = server_command(dir);
    Output::of(command.args(arguments))
}

/// The exit code and the single line of output of a server that must refuse to start. `--check`
/// must find the same problem.
pub(crate) fn refusal(dir: &Path) -> (Option<i32>, String) {
    let outcome = |arguments: &[&str]| {
        let Output { code, err, .. } = serve(dir, arguments);
        let line = err.lines().find(|line| line.starts_with("roo: "));
        (code, line.unwrap_or(&err).to_owned())
    };
    let checked = outcome(&["--check"]);
    let started = outcome(&[]);
    assert_eq!(checked, started);
    started
}

#[test]
fn the_data_of_a_running_server_can_be_checked() {
    let dir = configured("");
    let check = || serve(dir.path(), &["--check"]);
    check().assert_out("no data yet");
    assert!(!dir.path().join("data").exists(), "a check creates nothing");
    let server = Server::of(dir.path());
    let mut client = server.session();
    client.create("/a", b"").unwrap();
    check().assert_out("1 session at 0x2");
}

#[test]
fn a_check_names_the_upgrade_steps_that_apply() {
    let dir = configured("");
    let notes = |arguments: &[&str]| {
        let admin = ["--check", "-Dadmin.enableServer=true"];
        let output = serve(dir.path(), &[&admin, arguments].concat());
        output.assert_code(0);
        output.err
    };
    let server = Server::of(dir.path());
    assert_eq!(notes(&[]), "");
    let opened = notes(&["-Dadmin.serverAddress=0.0.0.0"]);
    assert_contains(&opened, "watches_by_path now need a login");
    assert_contains(&opened, "commands that show settings or clients");
    assert_contains(&opened, "restore now needs the admin token");
    let hosts = server.address.to_string();
    Output::of(roo().args(["-s", &hosts, "setAcl", "/", "ip:10.0.0.1:cdrwa"])).assert_code(0);
    assert_contains(notes(&[]), "watches_by_path now need a login");
    let words = "-D4lw.commands.whitelist=*";
    let adapted = notes(&[words, "-Dadmin.restore.enabled=false"]);
    assert_contains(&adapted, "the metrics no longer name");
    assert_eq!(adapted.lines().count(), 1, "{adapted}");
    let secret = Output::of(roo().args(["ensemble", "secret"])).out;
    let text = format!("# Managed by the platform team, do not edit\n{secret}");
    fs::write(dir.path().join("data/roo.secret"), text).unwrap();
    assert_contains(notes(&[]), "roo.secret is a comment");
}

pub(crate) fn assert_refused(dir: &Path, words: &[&str]) {
    let (code, line) = refusal(dir);
    assert_eq!(code, Some(3), "{line}");
    for word in words {
        assert!(line.contains(word), "{word:?} is not in {line}");
    }
}

fn assert_serves(dir: &Path) {
    let server = Server::of(dir);
    let mut client = server.session();
    assert_eq!(client.get("/").unwrap(), b"");
    assert_eq!(server.stop().code, Some(0));
}

#[test]
fn missing_directories_are_created_unless_forbidden() {
    let dir = tempfile::tempdir().unwrap();
    configure(dir.path(), "datadir.autocreate=false\n");
    let words = ["data/version-2", "does not exist", "datadir.autocreate"];
    assert_refused(dir.path(), &words);
    assert!(!dir.path().join("data").exists());
    fs::create_dir_all(dir.path().join("data/version-2")).unwrap();
    assert_serves(dir.path());
    // If the logs are in a separate directory, that must exist as well.
    let logs = dir.path().join("logs");
    let split = format!("datadir.autocreate=false\ndataLogDir={}\n", logs.display());
    configure(dir.path(), &split);
    assert_refused(dir.path(), &["logs/version-2", "does not exist"]);

    let dir = configured("");
    assert_serves(dir.path());
    assert!(dir.path().join("data/version-2/snapshot.0").exists());
}

#[test]
fn a_path_that_is_not_a_directory_is_refused_with_advice() {
    let dir = configured("");
    fs::write(dir.path().join("data"), "a file").unwrap();
    assert_refused(
        dir.path(),
        &[
            "data/version-2",
            "cannot use the directory",
            "correct dataDir",
        ],
    );
}

#[test]
fn empty_databases_are_created_only_where_expected() {
    let dir = tempfile::tempdir().unwrap();
    let logs = dir.path().join("logs");
    let keys = format!("db.autocreate=false\ndataLogDir={}\n", logs.display());
    configure(dir.path(), &keys);
    assert_refused(dir.path(), &["db.autocreate=false", "initialize"]);
    let snapshot = dir.path().join("data/version-2/snapshot.0");
    assert!(!snapshot.exists());
    for place in [dir.path().join("data"), logs] {
        let mark = place.join("initialize");
        fs::write(&mark, "").unwrap();
        assert_serves(dir.path());
        assert!(!mark.exists(), "it counts for one start");
        // Existing data needs no `initialize` file.
        assert_serves(dir.path());
        for data in ["data", "logs"] {
            fs::remove_dir_all(dir.path().join(data).join("version-2")).unwrap();
        }
        assert_refused(dir.path(), &["db.autocreate=false"]);
    }
}

#[test]
fn configurations_that_require_protection_never_start_an_open_server() {
    let dir = configured("authProvider.1=com.example.Tokens\n");
    let (code, line) = refusal(dir.path());
    assert_eq!(code, Some(2), "{line}");
    assert_contains(&line, "authProvider.1=com.example.Tokens: ");
    let accepted = "authProvider.1=com.example.Tokens\n\
                    insecure.ignoreSecurityKeys=authProvider.1\n";
    configure(dir.path(), accepted);
    assert_serves(dir.path());
}

#[test]
fn misspelled_keys_are_reported_before_the_errors_they_cause() {
    let dir = tempfile::tempdir().unwrap();
    fs::write(dir.path().join("zoo.cfg"), "clientPort=0\ndatadir=data\n").unwrap();
    let output = serve(dir.path(), &[]);
    output.assert_code(2);
    let hint = output.err.find("did you mean dataDir?");
    let error = output.err.find("dataDir: this key is missing");
    assert!(hint.is_some() && hint < error, "{output:?}");
}

#[test]
fn a_port_without_an_address_is_open_to_everybody_and_causes_a_warning() {
    for (line, is_open) in [
        ("server 0 data", true),
        ("server --client-port 0", true),
        ("server 0 data -DclientPortAddress=127.0.0.1", false),
        ("server 0 data -DclientPortAddress=0.0.0.0", true),
    ] {
        let dir = tempfile::tempdir().unwrap();
        let mut command = roo();
        command.args(line.split(' ')).current_dir(dir.path());
        let server = Server::start(command);
        assert_eq!(server.address.ip().is_unspecified(), is_open, "{line}");
        let log = server.stop().err;
        for part in [
            "open to unauthorized access: clientPort",
            "set clientPortAddress=127.0.0.1",
        ] {
            assert_eq!(log.contains(part), is_open, "{line}: {log}");
        }
    }
}
