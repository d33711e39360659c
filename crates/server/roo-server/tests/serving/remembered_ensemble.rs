//! Ensemble members whose configuration was replaced, and which ensemble takes precedence.

use std::fs;
use std::path::Path;

use roo_config::parse::Settings;
use roo_persistence::membership::load_membership;
use roo_proto::ensemble::Ensemble;
use roo_proto::ids::ServerId;
use roo_server::server::RunningServer;
use roo_server::storage::persistence_config;
use roo_store::disk::OsDisk;
use roo_store::metadata::ensemble_file::RememberedEnsembles;
use roo_store::metadata::meta_file;
use roo_testkit::servers::{await_mode, free_ports};
use roo_testkit::text::assert_contains;

use crate::ensemble::{configured, member_dir};

/// The ensemble in force when a server starts with these lines.
fn active(dir: &Path, lines: &str) -> Ensemble {
    let mut member = persistence_config(&configured(dir, lines)).member.unwrap();
    let mut remembered = meta_file::read_ensembles(&OsDisk, &dir.join("data"));
    load_membership(&mut member, &mut remembered);
    meta_file::write_sample(&OsDisk, &dir.join("data"), remembered).unwrap();
    member.ensemble
}

fn remember(dir: &Path, text: &str) {
    let known = RememberedEnsembles {
        active: Some(Ensemble::parse(text).unwrap()),
        ..RememberedEnsembles::default()
    };
    meta_file::write_sample(&OsDisk, &dir.join("data"), known).unwrap();
}

#[test]
fn a_restored_list_does_not_replace_the_active_ensemble() {
    let dir = member_dir(1);
    let ports = free_ports(4).unwrap();
    let peer = |id: usize| format!("server.{id}=127.0.0.1:{}", ports[id]);
    let alone = format!(
        "{};127.0.0.1:{}\nstandaloneEnabled=false",
        peer(1),
        ports[0]
    );
    let three = format!("{alone}\n{}\n{}", peer(2), peer(3));
    let lines = format!("{alone}\nreconfigEnabled=true");
    let node = RunningServer::start(configured(dir.path(), &lines)).unwrap();
    await_mode(([127, 0, 0, 1], ports[0]).into(), "leader");
    node.stop();
    for enabled in [true, false] {
        let lines = format!("{three}\nreconfigEnabled={enabled}");
        assert_eq!(active(dir.path(), &lines).members.len(), 1);
    }
}

const THREE: &str = "server.1=a:1\nserver.2=b:1\nserver.3=c:1";
const FIVE: &str = "server.1=a:1\nserver.2=b:1\nserver.3=c:1\nserver.4=d:1\nserver.5=e:1";

#[test]
fn the_newer_of_the_configured_and_the_remembered_ensemble_counts() {
    let dir = member_dir(1);
    let dir = dir.path();
    let restored = format!("{THREE}\nreconfigEnabled=true");
    remember(dir, &format!("{FIVE}\nversion=100000005"));
    assert_eq!(active(dir, &restored).members.len(), 5);
    let moved = active(dir, &restored.replace("c:1", "new:1"));
    assert_eq!(moved.members[&ServerId(3)].addresses[0].host, "new");

    // In between, another server program used the directory. The ensemble that it put in force is
    // remembered, too.
    let dynamic = dir.join("zoo.cfg.dynamic.100000007");
    fs::write(
        &dynamic,
        "server.1=a:1\nserver.2=b:1\nserver.3=c:1\nserver.4=d:1",
    )
    .unwrap();
    let newer = format!(
        "reconfigEnabled=true\ndynamicConfigFile={}",
        dynamic.display()
    );
    assert_eq!(active(dir, &newer).members.len(), 4);
    assert_eq!(active(dir, &restored).version, 0x1_0000_0007);
}

#[test]
fn a_member_that_has_lost_both_copies_of_its_membership_does_not_lead_alone() {
    let (dir, ports) = (member_dir(1), free_ports(2).unwrap());
    let alone = format!(
        "server.1=127.0.0.1:{};127.0.0.1:{}\nstandaloneEnabled=false",
        ports[1], ports[0]
    );
    let start = || RunningServer::start(configured(dir.path(), &alone));
    start().unwrap().stop();
    for file in ["data/roo.meta", "data/version-2/roo.state"] {
        fs::remove_file(dir.path().join(file)).unwrap();
    }
    assert_contains(
        start().err().unwrap().to_string(),
        "has no record of its ensemble",
    );
}

#[test]
fn a_server_missing_from_the_new_list_stays_until_the_list_takes_effect() {
    let dir = member_dir(5);
    remember(dir.path(), FIVE);
    assert_eq!(active(dir.path(), THREE).members.len(), 5);
    remember(dir.path(), &format!("{THREE}\nversion=100000005"));
    let mut settings = Settings::default();
    settings.read_file(&dir.path().join("zoo.cfg")).unwrap();
    let refused = settings.config().unwrap_err().to_string();
    assert_contains(&refused, "server 5 isn't one of 1, 2, 3");
}
