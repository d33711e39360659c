//! Mirrors continue when an ensemble loses its leader.

use super::{files, save};
use crate::support::ensemble::Ensemble;
use crate::support::{Background, command};

#[test]
fn files_reach_all_hosts_while_the_leader_is_killed() {
    let dir = tempfile::tempdir().unwrap();
    let servers = dir.path().join("servers");
    let ensemble = Ensemble::start(&servers);
    let hosts = ensemble.hosts.as_str();
    let one = dir.path().join("one");
    save(&one, "a", "1");
    let follow = |words: &[&str]| {
        let words = [&["mirror"], words, &["--follow"]].concat();
        let follower = Background::start(command(hosts, dir.path(), &words));
        follower.await_out("in sync");
        follower
    };
    let _push = follow(&["push", "one", "/app"]);
    let pulls = [
        follow(&["pull", "/app", "two"]),
        follow(&["pull", "/app", "three"]),
    ];
    let leader = ensemble.leader();
    assert_eq!(ensemble.roo(&["kill", &leader]).code, Some(0));
    save(&one, "a", "22");
    for pull in &pulls {
        pull.await_out("change  a  2 bytes");
    }
    for name in ["two", "three"] {
        assert_eq!(files(&dir.path().join(name)), files(&one));
    }
}
