//! Followers that commit before their leader, because both have a record on disk.

use std::string::String;

use roo_proto::ids::ServerId;
use roo_proto::recovery::Recovering;

use super::failures::ensemble_of;
use super::harness::{World, config, ensemble};
use super::slow_links::has_closed_a_link;
use crate::message::{NO_VOTE, PeerKind};
use crate::status::Phase;

#[test]
fn a_follower_commits_what_it_and_the_leader_have_on_disk() {
    for is_leader_slow in [true, false] {
        let (mut world, [leader, a, b]) = ensemble_of();
        world.held_acks.extend([a, b]);
        world
            .held_disks
            .insert(if is_leader_slow { leader } else { a });
        let zxid = world.propose(leader, "second").unwrap();
        world.settle();
        assert!(world.node(a).state_zxid < zxid);
        world.held_disks.clear();
        world.settle();
        assert_eq!(world.node(a).state_zxid, zxid);
        assert!(world.node(leader).state_zxid < zxid);
        assert_eq!(world.zab(leader).read_index(), zxid);

        // The acknowledgement is lost, and the follower must not be told to truncate.
        world.break_links(leader, a);
        world.held_acks.remove(&a);
        world.log.clear();
        world.advance(300);
        assert_eq!(world.node(leader).state_zxid, zxid);
        assert!(!has_closed_a_link(&world));
    }
}

#[test]
fn a_follower_waits_for_the_leaders_commit_if_the_two_are_no_quorum() {
    let (mut world, [leader, others @ ..]) = ensemble_of::<5>();
    world.held_acks.extend(others);
    let zxid = world.propose(leader, "second").unwrap();
    world.settle();
    assert!(others.iter().all(|id| world.node(*id).state_zxid < zxid));
}

/// What happens to a follower between its commit and its next link.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Interruption {
    BrokenLink,
    Restart,
    /// The start applies the whole log, and doesn't know that it's committed.
    RestartWithoutMark,
    LostRecord,
}

/// Lets a follower commit a record whose acknowledgement never reaches the leader, and interrupts it.
/// The other follower's disk hangs.
fn check_rejoin(kind: PeerKind, interruption: Interruption, is_changing: bool) {
    let case = (kind, interruption, is_changing);
    let (mut world, [leader, a, b]) = ensemble_of();
    let before = world.node(a).disk.history.clone();
    world.held_acks.insert(a);
    world.held_disks.insert(b);
    let zxid = world.propose(leader, "second").unwrap();
    world.settle();
    assert_eq!(world.node(a).state_zxid, zxid);
    if is_changing {
        // The new ensemble's quorum needs the server whose disk hangs.
        let next = ensemble(zxid.next().0, &[leader.0, b.0], &[]);
        world.propose_at(leader, zxid.next(), "r", Some(next));
    }

    world.learner_kind = kind;
    world.break_links(leader, a);
    world.held_acks.clear();
    if interruption != Interruption::BrokenLink {
        world.crash(a, 0);
        let disk = &mut world.nodes.get_mut(&a).unwrap().disk;
        if interruption == Interruption::RestartWithoutMark {
            disk.snapshot = zxid;
        } else if interruption == Interruption::LostRecord {
            (disk.history, disk.recovering) = (before.clone(), Some(Recovering::EMPTY));
        }
        world.start(a);
    }
    let mut has_left = false;
    loop {
        let is_following = world.zab(a).status().phase == Phase::Following;
        if has_left && is_following {
            break;
        }
        has_left |= !is_following;
        match world.choices().first() {
            Some(choice) => world.choose(*choice),
            None => world.advance(1),
        }
        let has_record = world.node(a).disk.history.len() > before.len();
        assert!(
            has_record || interruption == Interruption::LostRecord,
            "{case:?}"
        );
    }
    assert_eq!(world.leader(), Some(leader), "{case:?}");
    assert_eq!(world.node(leader).state_zxid, zxid, "{case:?}");
    assert_eq!(world.node(a).state_zxid, zxid, "{case:?}");
    let is_snapshot = |line: &String| line.contains("SNAP");
    assert!(
        !world
            .log
            .iter()
            .rev()
            .take_while(|it| !it.contains("DURABLE"))
            .any(is_snapshot),
        "{case:?}"
    );
}

fn check_rejoins(kind: PeerKind, is_changing: bool) {
    for interruption in [
        Interruption::BrokenLink,
        Interruption::Restart,
        Interruption::RestartWithoutMark,
        Interruption::LostRecord,
    ] {
        check_rejoin(kind, interruption, is_changing);
    }
}

#[test]
fn a_follower_that_returns_keeps_its_commit() {
    check_rejoins(PeerKind::RooKeeper, false);
}

#[test]
fn a_follower_that_returns_with_apaches_packets_keeps_its_commit() {
    check_rejoins(PeerKind::Apache, false);
}

#[test]
fn a_follower_keeps_its_commit_if_a_proposed_ensemble_needs_another_quorum() {
    check_rejoins(PeerKind::RooKeeper, true);
    check_rejoins(PeerKind::Apache, true);
}

#[test]
fn a_follower_waits_for_the_leaders_commit_if_there_are_observers() {
    let mut world = World::started(config(NO_VOTE), &[1, 2, 3], &[4]);
    let leader = world.leader().unwrap();
    world.held_acks.extend([1, 2, 3].map(ServerId));
    let zxid = world.propose(leader, "first").unwrap();
    world.settle();
    assert!(world.nodes.values().all(|it| it.state_zxid < zxid));
}

#[test]
fn a_follower_that_has_applied_an_uncommitted_record_does_not_serve_it() {
    let (mut world, [leader, a, others @ ..]) = ensemble_of::<5>();
    let committed = world.node(leader).state_zxid;
    world.held_disks.extend(others);
    let zxid = world.propose(leader, "second").unwrap();
    world.settle();
    world.crash(a, 0);
    // This makes the next start apply the record.
    world.nodes.get_mut(&a).unwrap().disk.snapshot = zxid;
    world.start(a);
    assert_eq!(world.node(a).state_zxid, zxid);
    world.advance(300);
    assert_eq!(world.zab(a).status().phase, Phase::Following);
    assert_eq!(world.node(a).state_zxid, committed);

    world.held_disks.clear();
    world.settle();
    assert_eq!(world.node(a).state_zxid, zxid);
}
