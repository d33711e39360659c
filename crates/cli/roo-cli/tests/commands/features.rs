//! A build without an optional feature refuses whatever needs it, and says how to get it.

#![cfg(not(all(feature = "cloud", feature = "dns-srv", feature = "otlp")))]

use crate::support::Output;
use crate::support::process::roo;

/// Runs `roo` in an empty directory, and checks that it refuses `subject` and leaves no files.
fn assert_needs(feature: &str, subject: &str, code: i32, line: &str, variables: &[(&str, &str)]) {
    let dir = tempfile::tempdir().unwrap();
    let mut command = roo();
    command.args(line.split(' ')).current_dir(dir.path());
    let output = Output::of(command.envs(variables.iter().copied()));
    output.refused(code, &format!("{subject} needs the feature {feature},"));
    let advice = format!("`cargo build --release --features {feature}`");
    output.refused(code, &advice);
    assert!(!output.err.contains("secret"), "{output:?}");
    assert_eq!(dir.path().read_dir().unwrap().count(), 0, "{line}");
}

#[cfg(not(feature = "cloud"))]
#[test]
fn a_server_with_backups_in_object_storage_needs_cloud() {
    let subject = "backup.url: this value";
    for url in ["s3://bucket/zk", "gs://bucket", "az://container"] {
        let line = format!("server -Dbackup.url={url}");
        assert_needs("cloud", subject, 2, &line, &[]);
        let variables = [("ROO_BACKUP_URL", url)];
        assert_needs("cloud", subject, 2, "server --check", &variables);
    }
}

#[cfg(not(feature = "cloud"))]
#[test]
fn commands_for_backups_in_object_storage_need_cloud() {
    for line in [
        "backup save s3://bucket/zk -s 127.0.0.1:1",
        "backup check s3://bucket/zk",
        "restore s3://bucket/zk /app --dry-run -s 127.0.0.1:1",
        "restore s3://bucket/zk --new-ensemble new",
    ] {
        assert_needs("cloud", "s3://bucket/zk", 1, line, &[]);
    }
}

#[cfg(not(feature = "otlp"))]
#[test]
fn a_server_with_traces_needs_otlp() {
    let (subject, url) = (
        "traces.endpoint: this value",
        "http://ann:secret@127.0.0.1:1",
    );
    let line = format!("server -Dtraces.endpoint={url}");
    assert_needs("otlp", subject, 2, &line, &[]);
    let variables = [("ROO_TRACES_ENDPOINT", url)];
    assert_needs("otlp", subject, 2, "server --check", &variables);
}

#[cfg(not(feature = "dns-srv"))]
#[test]
fn srv_records_need_dns_srv() {
    let hosts = "dns-srv://_zk._tcp.test";
    for command in ["ls /", "status", "doctor", "backup save ./"] {
        assert_needs("dns-srv", hosts, 2, &format!("-s {hosts} {command}"), &[]);
    }
    let subject = format!("ROO_SERVERS={hosts}");
    assert_needs("dns-srv", &subject, 2, "ls /", &[("ROO_SERVERS", hosts)]);
}
