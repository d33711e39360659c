use std::fs;
use std::path::Path;

use roo_proto::settings::{BindAttempts, ReadMode};

use super::*;
use crate::ServerConfig;
use crate::parse::from_arguments;
use crate::parse::testing::{Outcome, from_variables};

/// A directory with a zoo.cfg, and myid of server 1.
struct TestDir {
    dir: tempfile::TempDir,
}

const LIMITS: &str = "initLimit=10\nsyncLimit=5\n";
const SERVERS: &str =
    "server.1=127.0.0.1:2888:3888;2182\nserver.2=b:2888:3888\nserver.3=c:2888:3888\n";

impl TestDir {
    fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join("myid"), "1\n").unwrap();
        Self { dir }
    }

    fn path(&self, name: &str) -> String {
        self.dir.path().join(name).display().to_string()
    }

    fn write(&self, name: &str, text: &str) {
        fs::write(self.dir.path().join(name), text).unwrap();
    }

    /// The configuration of a file with the data directory and these lines.
    fn parsed(&self, lines: &str) -> Outcome {
        let dir = self.dir.path().display();
        self.write("zoo.cfg", &format!("dataDir={dir}\n{lines}"));
        let mut settings = Settings::default();
        let read = settings.read_file(Path::new(&self.path("zoo.cfg")));
        let config = read.and_then(|()| settings.config());
        let short = |text: &str| text.replace(&format!("{dir}/"), "");
        let config = config.map_err(|mut error| {
            error.origin = short(&error.origin);
            error.problem = short(&error.problem);
            error
        });
        (config, settings.warnings.iter().map(|w| short(w)).collect())
    }

    fn ensemble(&self, lines: &str) -> EnsembleConfig {
        self.parsed(lines).0.unwrap().ensemble.unwrap()
    }

    fn error(&self, lines: &str) -> (String, u8) {
        let error = self.parsed(lines).0.unwrap_err();
        (error.to_string(), error.exit_code)
    }
}

fn named(lines: &str) -> String {
    format!("{SERVERS}{LIMITS}{lines}")
}

#[test]
fn an_ordinary_ensemble_is_parsed() {
    let dir = TestDir::new();
    let (config, warnings) = dir.parsed(&named("tickTime=2000\n"));
    assert!(warnings.is_empty(), "{warnings:?}");
    let config = config.unwrap();
    assert_eq!(config.client_address.unwrap().to_string(), "[::]:2182");
    let ensemble = config.ensemble.unwrap();
    assert_eq!(
        (ensemble.me, ensemble.init_limit, ensemble.sync_limit),
        (ServerId(1), 10, 5)
    );
    assert_eq!(
        (
            ensemble.heartbeat_interval_ms,
            ensemble.heartbeat_timeout_ms
        ),
        (100, 500)
    );
    assert_eq!(ensemble.handshake_timeout_ms, 10_000);
    assert_eq!(ensemble.election_port_bind_retry, BindAttempts::Auto);
    assert_eq!(ensemble.ensemble.to_text().lines().count(), 4);
    assert_eq!(ensemble.fewest_voters(), 2);
    let file = dir.path("zoo.cfg").into();
    let files = ConfigFiles {
        static_file: file,
        data_dir: dir.dir.path().into(),
        listen: Listen::OwnAddresses,
    };
    assert_eq!(ensemble.files, Some(files));
    assert!(ensemble.next_ensemble.is_none());
}

#[test]
fn every_key_reaches_its_field() {
    let lines = "quorumListenOnAllIPs=true\ncnxTimeout=1\n\
                 quorumCnxnTimeoutMs=2\nelectionPortBindRetry=0\n\
                 fastleader.minNotificationInterval=3\nfastleader.maxNotificationInterval=4\n\
                 leaderConnectDelayDuringRetryMs=5\nleaderServes=no\nsyncEnabled=false\n\
                 forceSnapshotSync=true\nsnapshotSizeFactor=-1\ncommitLogCount=900\n\
                 localSessionsEnabled=true\nlocalSessionsUpgradingEnabled=true\n\
                 readonlymode.enabled=true\nreadMode=quorum\nensemble.name=blue\n\
                 peer.heartbeatIntervalMs=10\npeer.heartbeatTimeoutMs=40\n\
                 standaloneEnabled=false\nelectionAlg=3\npeerType=participant\n";
    let e = TestDir::new().ensemble(&named(lines));
    assert!(e.quorum_listen_on_all_ips && e.force_snapshot_sync);
    assert!(!e.leader_serves && !e.sync_enabled && e.read_only_mode);
    assert_eq!((e.cnxn_timeout_ms, e.handshake_timeout_ms), (1, 2));
    assert_eq!(e.election_port_bind_retry, BindAttempts::Unlimited);
    assert_eq!(
        (
            e.min_notification_interval_ms,
            e.max_notification_interval_ms
        ),
        (3, 4)
    );
    assert_eq!(e.leader_connect_delay_during_retry_ms, 5);
    assert_eq!((e.snapshot_size_factor, e.commit_log_count), (-1.0, 900));
    assert!(e.local_sessions && e.local_sessions_upgrading);
    assert_eq!(
        (e.read_mode, e.name.as_deref()),
        (ReadMode::Quorum, Some("blue"))
    );
    assert_eq!((e.heartbeat_interval_ms, e.heartbeat_timeout_ms), (10, 40));
    assert_eq!(e.fewest_voters(), 1);
}

#[test]
fn a_server_that_lists_itself_as_0_0_0_0_listens_on_all_addresses() {
    let dir = TestDir::new();
    for own in ["0.0.0.0", "[::]"] {
        let lines = named("quorumListenOnAllIPs=false\n").replace("127.0.0.1", own);
        let ensemble = dir.ensemble(&lines);
        assert!(ensemble.quorum_listen_on_all_ips, "{own}");
        assert_eq!(ensemble.files.unwrap().listen, Listen::AllInterfaces);
    }
}

/// Checks that each of these cases is refused with a message that contains the text, and exit code
/// 2.
fn refused(cases: &[(String, &str)]) {
    let dir = TestDir::new();
    for (lines, expected) in cases {
        let (error, exit_code) = dir.error(lines);
        assert!(error.contains(expected), "{error}\n{expected}");
        assert_eq!(exit_code, 2, "{error}");
    }
}

#[test]
fn errors_in_keys_name_the_place_key_and_expected_value() {
    refused(&[
        (
            named("electionAlg=1"),
            "zoo.cfg:7: electionAlg=1: expected 3, the only election algorithm",
        ),
        (
            named("peerType=leader"),
            "zoo.cfg:7: peerType=leader: expected participant or observer",
        ),
        (
            named("readMode=fast"),
            "zoo.cfg:7: readMode=fast: expected local, leader or quorum",
        ),
        (
            named("fastleader.minNotificationInterval=90000"),
            "zoo.cfg:7: fastleader.minNotificationInterval=90000: expected at most fastleader.maxNotificationInterval, 60000",
        ),
        (
            named("peer.heartbeatTimeoutMs=40\npeer.heartbeatIntervalMs=21"),
            "zoo.cfg:8: peer.heartbeatIntervalMs=21: expected at most half of peer.heartbeatTimeoutMs (20)",
        ),
        (
            named("snapshotSizeFactor=NaN"),
            "zoo.cfg:7: snapshotSizeFactor=NaN: expected a share of the snapshot size from 0 to 1, or -1",
        ),
        (
            named("clientPort=2183"),
            "zoo.cfg:7: clientPort=2183: this server's server.N line has client port 2182: use the same, or remove this key",
        ),
        (
            named("initLimit=0"),
            "zoo.cfg:7: initLimit=0: expected a whole number from 1 to 2147483647",
        ),
    ]);
}

#[test]
fn errors_in_members_name_the_place_key_and_expected_value() {
    refused(&[
        (
            named("server.1=d:1:2"),
            "zoo.cfg:7: server.1=d:1:2: this key is set twice in the file; remove one of the lines",
        ),
        (
            named("server.01=d:1:2"),
            "server.1=127.0.0.1:2888:3888;2182: expected one line for each server",
        ),
        (
            named("server.4=d"),
            "zoo.cfg:7: server.4=d: expected host:peerPort:electionPort[:participant|observer][;[[host:]clientPort][;[host:]secureClientPort]], with | between several addresses and IPv6 addresses in brackets",
        ),
        (
            named("group.1=1:2"),
            "zoo.cfg:4: server.3: expected a group.G that names it",
        ),
        (
            format!("{SERVERS}initLimit=5"),
            "zoo.cfg: syncLimit: this key is missing; an ensemble needs it, as a number of ticks",
        ),
        (
            "standaloneEnabled=false".into(),
            "zoo.cfg:2: standaloneEnabled=false: this needs at least one server.N line with a participant",
        ),
        (
            "server.1=a:1:2\nserver.2=b:1:2:observer".into(),
            "zoo.cfg: observers need an ensemble to follow: list a second participant, or set standaloneEnabled=false",
        ),
        (
            named("peers=1=a:1"),
            "zoo.cfg:2: server.1=127.0.0.1:2888:3888;2182: use either server.N lines or peers, not both",
        ),
        (
            named("dynamicConfigFile=zoo.cfg.dynamic"),
            "zoo.cfg:2: server.1=127.0.0.1:2888:3888;2182: move this key to the file that dynamicConfigFile names",
        ),
    ]);
}

#[test]
fn myid_must_exist_and_be_a_known_number() {
    let dir = TestDir::new();
    fs::remove_file(dir.path("myid")).unwrap();
    let missing = "myid: this file is missing: write this server's ID to it \
                   (one of 1, 2, 3), or use --id";
    assert_eq!(dir.error(&named("")), (missing.into(), 2));
    dir.write("myid", "one\n");
    let nonsense = "myid: the first line is \"one\", expected this server's ID; write the N of \
                    this server's server.N line into it";
    assert_eq!(dir.error(&named("")), (nonsense.into(), 2));
    dir.write("myid", "4\n");
    let unknown = "myid: server 4 isn't one of 1, 2, 3: correct the ID, or add a server.4 line \
                   to the configuration of every server; if this server was removed, leave it \
                   stopped";
    assert_eq!(dir.error(&named("")), (unknown.into(), 1));
    fs::remove_file(dir.path("myid")).unwrap();
    fs::create_dir(dir.path("myid")).unwrap();
    let unreadable = "myid: cannot read this file: Is a directory (os error 21)";
    assert_eq!(dir.error(&named("")), (unreadable.into(), 2));
    fs::remove_dir(dir.path("myid")).unwrap();
    dir.write("myid", " 2 \nmore\n");
    assert_eq!(dir.ensemble(&named("")).me, ServerId(2));
}

#[test]
fn an_unlisted_server_may_join_a_dynamic_ensemble() {
    let dir = TestDir::new();
    dir.write("myid", "4");
    let (config, warnings) = dir.parsed(&named("reconfigEnabled=true\nclientPort=2185\n"));
    let config = config.unwrap();
    assert_eq!(config.client_address.unwrap().port(), 2185);
    let ensemble = config.ensemble.unwrap();
    assert_eq!((ensemble.me, ensemble.my_member()), (ServerId(4), None));
    let expected = "myid: server 4 isn't one of 1, 2, 3: it follows without a vote until a \
                    reconfiguration adds it";
    assert_eq!(warnings, [expected]);
}

#[test]
fn an_observer_needs_no_line() {
    let dir = TestDir::new();
    let guest = |lines: &str| {
        let (config, warnings) = dir.parsed(&named(&format!("peerType=observer\n{lines}")));
        (
            config.unwrap().ensemble.unwrap().is_unlisted_observer,
            warnings,
        )
    };
    dir.write("myid", "4");
    assert_eq!(guest("clientPort=2185"), (true, Vec::new()));
    assert!(!guest("server.4=d:1:2:observer").0);
    // A reconfiguration may give this one a vote.
    assert!(!guest("reconfigEnabled=true").0);
    // This one keeps its vote until the new list takes effect.
    let remembered =
        roo_store::metadata::ensemble_file::parse("[in force]\nserver.1=a:1:2\nserver.4=d:1:2");
    meta_file::write_sample(
        &roo_store::disk::OsDisk,
        dir.dir.path(),
        remembered.unwrap(),
    )
    .unwrap();
    assert!(!guest("").0);
}

#[test]
fn suspicious_ensembles_cause_warnings() {
    let dir = TestDir::new();
    let warnings = |lines: &str| dir.parsed(&named(lines)).1;
    let even = "4 voting servers tolerate no more failures than 3";
    assert_eq!(warnings("server.4=d:1:2"), [even]);
    let role = "zoo.cfg:7: peerType is ignored, because server.1 says otherwise";
    assert_eq!(warnings("peerType=observer"), [role]);
    let two = "server.1=a:1:2\nserver.2=b:1:2\n";
    let few = "only 2 voting servers: the ensemble stops when one fails; 3 tolerate one failure";
    assert_eq!(dir.parsed(&format!("{two}{LIMITS}")).1, [few]);
    let copied = "server.2 and server.5 have the same address, b:2888: correct one of the lines";
    assert_eq!(warnings("server.4=d:1:2\nserver.5=b:2888:9"), [copied]);
}

#[test]
fn one_participant_serves_alone_and_listens_where_its_line_says() {
    let dir = TestDir::new();
    fs::remove_file(dir.path("myid")).unwrap();
    let config = dir.parsed("server.1=a:1:2;127.0.0.1:2184\n").0.unwrap();
    assert!(config.ensemble.is_none());
    assert_eq!(config.client_address.unwrap().to_string(), "127.0.0.1:2184");
    dir.write("myid", "1");
    let grows = format!("server.1=a:1:2\nstandaloneEnabled=false\n{LIMITS}");
    assert_eq!(dir.ensemble(&grows).fewest_voters(), 1);
}

#[test]
fn a_dynamic_file_names_the_servers_and_the_next_one_those_proposed() {
    let dir = TestDir::new();
    let dynamic = dir.path("zoo.cfg.dynamic.100000002");
    dir.write("zoo.cfg.dynamic.100000002", SERVERS);
    let lines = format!("{LIMITS}dynamicConfigFile={dynamic}\n");
    let ensemble = dir.ensemble(&lines);
    assert_eq!(
        (ensemble.ensemble.version, ensemble.next_ensemble),
        (0x1_0000_0002, None)
    );

    for (version, newer) in [("100000002", false), ("100000003", true)] {
        dir.write(
            "zoo.cfg.dynamic.next",
            &format!("{SERVERS}version={version}"),
        );
        assert_eq!(dir.ensemble(&lines).next_ensemble.is_some(), newer);
    }
    dir.write("zoo.cfg.dynamic.next", "server.1");
    let (error, _) = dir.error(&lines);
    assert!(
        error.starts_with("zoo.cfg.dynamic.next:1: server.1=: expected"),
        "{error}"
    );
    fs::remove_file(dir.path("zoo.cfg.dynamic.next")).unwrap();

    let cases = [
        (
            "version=5",
            "zoo.cfg.dynamic.100000002:1: version=5: remove this key: the version is the end of the file's name",
        ),
        (
            "server.1=a:1:2\ntickTime=5",
            "zoo.cfg.dynamic.100000002:2: tickTime=5: expected server.N, group.G, weight.N or version as the key",
        ),
        (
            "server.1=\\uX",
            "zoo.cfg.dynamic.100000002:1: expected four hexadecimal digits after \\u",
        ),
    ];
    for (text, expected) in cases {
        dir.write("zoo.cfg.dynamic.100000002", text);
        assert_eq!(dir.error(&lines).0, expected);
    }
    let (error, _) = dir.error(&format!("{LIMITS}dynamicConfigFile=/nowhere/d"));
    let expected = "zoo.cfg:4: dynamicConfigFile=/nowhere/d: cannot read this file: ";
    assert!(error.starts_with(expected), "{error}");
}

#[test]
fn the_data_directory_may_have_a_newer_ensemble() {
    let dir = TestDir::new();
    let kept = |version: &str| format!("server.1=a:1:2;2190\nserver.2=b:1:2\nversion={version}");
    dir.write("roo.dynamic", &kept("100000002"));
    dir.write("roo.dynamic.next", &kept("100000003"));
    let (config, warnings) = dir.parsed(&named("clientPort=2182\n"));
    let config = config.unwrap();
    assert_eq!(config.client_address.unwrap().port(), 2190);
    let ensemble = config.ensemble.unwrap();
    assert_eq!(
        (ensemble.ensemble.version, ensemble.ensemble.members.len()),
        (0x1_0000_0002, 2)
    );
    assert!(ensemble.next_ensemble.is_some());
    assert!(warnings[0].starts_with("roo.dynamic: this file has the current configuration"));

    dir.write("zoo.cfg.dynamic.100000004", SERVERS);
    let dynamic = dir.path("zoo.cfg.dynamic.100000004");
    let newer = dir.ensemble(&format!("{LIMITS}dynamicConfigFile={dynamic}\n"));
    assert_eq!(
        (newer.ensemble.members.len(), newer.next_ensemble),
        (3, None)
    );
}

#[test]
fn a_key_does_not_silently_open_a_port_that_a_reconfiguration_closed() {
    let dir = TestDir::new();
    let opens_and_warns = |configured: &str, kept: &str| {
        let kept = format!("server.1=a:1:2{kept}\nserver.2=b:1:2\nversion=100000002");
        dir.write("roo.dynamic", &kept);
        let mut settings = Settings::default();
        let lines = named("clientPort=2182\n").replace(";2182", configured);
        dir.write("zoo.cfg", &lines);
        settings.read_file(Path::new(&dir.path("zoo.cfg"))).unwrap();
        let mut config = ServerConfig::read(&settings.values).unwrap();
        config.data_dir = dir.dir.path().into();
        settings.ensemble(&mut config).unwrap();
        let mut warnings = settings.warnings.iter();
        let warns = warnings.any(|it| it.contains("clientPort opens a port without TLS"));
        (settings.text("clientPort").is_some(), warns)
    };
    assert_eq!(opens_and_warns(";2182;2281", ";;2281"), (false, false));
    assert_eq!(opens_and_warns("", ";;2281"), (true, true));
    assert_eq!(opens_and_warns(";2182", ""), (true, false));
}

#[test]
fn the_version_follows_the_last_dot() {
    let cases = [
        ("zoo.cfg.dynamic.1f", 0x1f),
        ("zoo.cfg.dynamic", 0),
        ("/etc/zoo.d/members", 0),
        ("zoo.cfg.dynamic.next", 0),
    ];
    for (name, version) in cases {
        assert_eq!(version_of(Path::new(name)), version, "{name}");
    }
}

#[test]
fn an_ensemble_can_be_configured_by_arguments() {
    let peers = "peers=1=a:2888, server.2 = b:2888:3888:observer;2182,3=[::1]:2888,";
    let config = from_arguments(&["id=3", peers, "dataDir=/nowhere"]).unwrap();
    assert_eq!(config.client_address.unwrap().to_string(), "[::]:2181");
    let ensemble = config.ensemble.unwrap();
    assert_eq!(
        (ensemble.me, ensemble.init_limit, ensemble.sync_limit),
        (ServerId(3), 10, 5)
    );
    let text = "server.1=a:2888:participant\nserver.2=b:2888:3888:observer;0.0.0.0:2182\n\
                server.3=[0:0:0:0:0:0:0:1]:2888:participant\nversion=0";
    assert_eq!(ensemble.ensemble.to_text(), text);
    assert_eq!(ensemble.files, None);
    let port = from_arguments(&["id=2", peers, "dataDir=/nowhere"]).unwrap();
    assert_eq!(port.client_address.unwrap().to_string(), "[::]:2182");
}

#[test]
fn an_ensemble_can_be_configured_by_variables() {
    let mut settings = from_variables(&[
        ("ROO_ID", "2"),
        ("ROO_PEERS", "1=a:2888,2=b:2888,3=c:2888"),
        ("ROO_DATA_DIR", "/nowhere"),
    ]);
    assert_eq!(settings.config().unwrap().ensemble.unwrap().me, ServerId(2));
}

#[test]
fn contradictory_arguments_are_refused() {
    let dir = TestDir::new();
    let dir = format!("dataDir={}", dir.dir.path().display());
    let peers = "peers=1=a:2888,2=b:2888,3=c:2888";
    assert_eq!(
        from_arguments(&[peers, &dir]).unwrap().ensemble.unwrap().me,
        ServerId(1)
    );
    let error = |arguments: &[&str]| from_arguments(arguments).unwrap_err().to_string();
    let other = error(&["id=2", peers, &dir]);
    assert!(other.starts_with("-Did: id=2: "), "{other}");
    let nowhere = "dataDir=/nowhere";
    let cases = [
        (
            ["id=9", peers],
            "-Did: id=9: server 9 isn't one of 1, 2, 3: correct the ID, or add a server.9 line \
             to the configuration of every server; if this server was removed, leave it stopped",
        ),
        (
            ["id=1", "peers=a:2888"],
            "-Dpeers: peers=a:2888: expected ID=HOST:PORT for every server, separated by commas",
        ),
        (
            ["id=1", "peers=1=a:2888,2=b"],
            "-Dpeers: server.2=b: expected host:peerPort:electionPort[:participant|observer][;[[host:]clientPort][;[host:]secureClientPort]], with | between several addresses and IPv6 addresses in brackets",
        ),
        (
            ["reconfigEnabled=true", peers],
            "-Dpeers: peers=1=a:2888,2=b:2888,3=c:2888: reconfigEnabled needs a configuration file with server.N lines, because changes of the ensemble are written there",
        ),
    ];
    for (arguments, expected) in cases {
        assert_eq!(error(&[arguments[0], arguments[1], nowhere]), expected);
    }
}

#[test]
fn the_port_for_tls_in_the_line_needs_a_key_store_and_must_agree_with_the_keys() {
    let dir = TestDir::new();
    let error = |ports: &str, keys: &str| {
        let lines = named(keys).replace(";2182", ports);
        dir.error(&lines).0
    };
    for (ports, keys, expected) in [
        (";;2281", "", "ssl.keyStore.location"),
        (
            ";;2281",
            "secureClientPort=2282",
            "has secure client port 2281",
        ),
        (
            ";;127.0.0.1:2281",
            "secureClientPortAddress=127.0.0.2",
            "has secure client address 127.0.0.1",
        ),
        (";2281;2281", "", "clientPort is the same"),
    ] {
        let error = error(ports, keys);
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn containers_that_never_had_a_child_are_deleted_after_five_minutes() {
    let config = TestDir::new().parsed("").0.unwrap();
    assert_eq!(config.container_max_never_used_interval_ms, 5 * 60 * 1000);
}
