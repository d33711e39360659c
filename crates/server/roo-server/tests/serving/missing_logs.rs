//! First starts on the snapshots of Apache's server, without its logs.

use std::fs;
use std::path::Path;

use roo_config::ServerConfig;
use roo_server::server::{RunningServer, check_data};
use roo_testkit::servers::free_ports;

use crate::ensemble::{configured, member_dir};

const MISSING: &str = "Apache's server left snapshots";

/// The directory of server 1, with a snapshot from an ensemble.
fn left_by_a_member() -> tempfile::TempDir {
    let dir = member_dir(1);
    let files = dir.path().join("data/version-2");
    fs::create_dir(&files).unwrap();
    let golden = Path::new(env!("CARGO_MANIFEST_DIR")).join("testdata/golden/plain/version-2");
    fs::copy(golden.join("snapshot.52"), files.join("snapshot.52")).unwrap();
    for epoch in ["acceptedEpoch", "currentEpoch"] {
        fs::write(files.join(epoch), "0").unwrap();
    }
    dir
}

fn refusal(config: &ServerConfig) -> String {
    let started = RunningServer::start(config.clone());
    started.err().unwrap().to_string()
}

#[test]
fn voters_refuse_at_every_start() {
    let ports = free_ports(4).unwrap();
    let servers = format!(
        "server.1=127.0.0.1:{};127.0.0.1:{}\nserver.2=127.0.0.1:{}\nserver.3=127.0.0.1:{}",
        ports[1], ports[0], ports[2], ports[3]
    );
    let dir = left_by_a_member();
    let dynamic = dir.path().join("zoo.cfg.dynamic.100000000");
    fs::write(&dynamic, &servers).unwrap();
    let reconfigured = format!(
        "reconfigEnabled=true\ndynamicConfigFile={}",
        dynamic.display()
    );
    for lines in [&reconfigured, &servers] {
        let config = configured(dir.path(), lines);
        for _ in 0..2 {
            let error = refusal(&config);
            assert!(error.contains(MISSING), "{error}");
        }
        let error = check_data(config).unwrap_err().to_string();
        assert!(error.contains(MISSING), "{error}");
    }
    // The lock file alone marks a directory as ours, which may rightly have no log.
    fs::write(dir.path().join("data/roo.lock"), "").unwrap();
    check_data(configured(dir.path(), &servers)).unwrap();
}

#[test]
fn standalone_servers_and_observers_start() {
    let dir = left_by_a_member();
    let observer = "server.1=a:1:2:observer\nserver.2=b:1\nserver.3=c:1";
    for lines in ["clientPort=1", observer] {
        let data = check_data(configured(dir.path(), lines)).unwrap();
        assert_eq!(data.last.0, 0x52, "{lines}");
    }
}
