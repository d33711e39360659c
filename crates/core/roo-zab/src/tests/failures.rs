//! Failures that close no connection, partial connectivity, and transfers of the leadership.

use roo_proto::ids::ServerId;

use super::harness::{Choice, World, config, notified, zxids};
use crate::Event;
use crate::message::{NO_VOTE, PeerState};
use crate::status::Phase;

pub(super) const TIMEOUT_MS: u64 = 500;

/// Servers with the default timing that have committed a write, and the leader followed by the others.
pub(super) fn ensemble_of<const N: usize>() -> (World, [ServerId; N]) {
    let mut config = config(NO_VOTE);
    (config.tick_ms, config.finalize_wait_ms) = (2_000, 50);
    (config.heartbeat_ms, config.heartbeat_timeout_ms) = (100, TIMEOUT_MS);
    World::after_first_write(config, 1_000)
}

#[test]
fn a_follower_that_keeps_acknowledging_may_lag_by_more_than_the_sync_limit() {
    let (mut world, [leader, slow, _]) = ensemble_of();
    world.held_disks.insert(slow);
    for _ in 0..10 {
        world.propose(leader, "large");
    }
    for _ in 0..10 {
        world.advance(world.config.sync_timeout_ms() / 4);
        world.choose(Choice::Storage(slow));
        assert_eq!(world.zab(leader).status().synced_followers, 2);
    }
}

#[test]
fn the_only_server_that_all_can_reach_leads_and_fetches_what_it_lacks() {
    let (mut world, ids @ [leader, hub, ..]) = ensemble_of::<5>();
    world.cut.insert((leader, hub));
    let acknowledged = world.propose(leader, "second").unwrap();
    world.settle();
    world.crash(leader, 0);
    world.lose_sent(leader);
    world.cut.clear();
    for (from, to) in ids.into_iter().flat_map(|from| ids.map(|to| (from, to))) {
        world
            .cut
            .extend((from != hub && to != hub).then_some((from, to)));
    }
    assert!(world.zab(hub).status().last_proposed < acknowledged);
    world.advance(3_000);
    assert_eq!(world.leader(), Some(hub));
    assert!(zxids(&world.node(hub).state).contains(&acknowledged));
}

#[test]
fn a_former_leader_is_needed_until_its_successor_has_a_quorum_without_it() {
    let (mut world, [leader, successor, slow]) = ensemble_of();
    let before = world.epoch();
    world.held_disks.insert(slow);
    world.transfer(leader, successor);
    world.advance(300);
    assert_eq!(world.zab(leader).status().phase, Phase::Following);
    assert!(!world.zab(leader).is_dispensable());
    world.held_disks.clear();
    world.advance(100);
    assert!(world.zab(leader).is_dispensable());
    world.crash(leader, 0);
    world.advance(2 * TIMEOUT_MS);
    assert_eq!(world.epoch(), before + 1);
}

#[test]
fn a_successor_may_be_unreachable_for_a_tick_unless_it_is_known_to_run_rookeeper() {
    for is_apache in [true, false] {
        let (mut world, [leader, successor, follower]) = ensemble_of();
        if is_apache {
            let without_report = notified(successor.0, PeerState::Following, 1, leader.0, 0);
            world.handle(follower, without_report);
        }
        world
            .cut
            .extend([(follower, successor), (successor, follower)]);
        world.handle(follower, Event::Unreachable { peer: successor });
        world.transfer(leader, successor);
        let dialled = |world: &World| world.zab(follower).status().leader;
        world.advance(world.config.tick_ms - 100);
        assert_eq!(dialled(&world), is_apache.then_some(successor));
        world.advance(200);
        assert_eq!(dialled(&world), None);
    }
}

#[test]
fn a_transfer_waits_for_its_target_and_is_dropped_if_that_hangs() {
    for has_frozen in [true, false] {
        let (mut world, [leader, target, _]) = ensemble_of();
        let before = world.epoch();
        if has_frozen {
            world.cut.insert((target, leader));
        } else {
            world.held_disks.insert(target);
        }
        world.propose(leader, "second");
        world.transfer(leader, target);
        world.advance(2 * TIMEOUT_MS);
        world.cut.clear();
        world.held_disks.clear();
        world.advance(2 * TIMEOUT_MS);
        assert_eq!((world.leader(), world.epoch()), (Some(leader), before));
        world.transfer(leader, target);
        world.settle();
        assert_eq!(world.leader(), Some(target));
        // An epoch without records is no sign of a hanging disk.
        world.advance(20 * TIMEOUT_MS);
        assert_eq!(world.epoch(), before + 1);
    }
}

#[test]
fn a_leader_commits_only_so_much_ahead_of_its_disk() {
    let (mut world, [leader, ..]) = ensemble_of::<3>();
    world.held_disks.insert(leader);
    let record = "x".repeat(8 << 20);
    for _ in 0..10 {
        world.propose(leader, &record);
        world.settle();
    }
    let status = world.zab(leader).status();
    assert_eq!(status.committed.0 - status.durable.0, 7);
}

#[test]
fn a_candidate_whose_disk_hangs_gives_way() {
    let (mut world, [leader, .., favourite]) = ensemble_of::<5>();
    world.held_disks.insert(favourite);
    world.crash(leader, 0);
    world.advance(4 * TIMEOUT_MS);
    assert!(world.leader().is_some());
}

#[test]
fn a_leader_does_not_hand_over_to_a_preferred_server_that_it_cannot_reach() {
    let (mut world, [leader, preferred, _]) = ensemble_of();
    world.crash(preferred, 0);
    world.config.priority = 2;
    world.start(preferred);
    world.advance(1_000);
    world.handle(leader, Event::Unreachable { peer: preferred });
    world.advance(2 * world.config.sync_timeout_ms());
    assert_eq!(world.leader(), Some(leader));
}

#[test]
fn snapshots_for_an_observer_do_not_keep_a_leader_without_a_quorum() {
    let mut config = config(NO_VOTE);
    config.force_snapshot_sync = true;
    let mut world = World::started(config, &[1, 2, 3], &[4]);
    let [one, two, three, observer] = [1, 2, 3, 4].map(ServerId);
    world.held_acks.extend([one, two]);
    world.crash(three, 0);
    world.advance(500);
    let epochs = |world: &World| [one, two].map(|id| world.zab(id).status().epoch);
    let before = epochs(&world);
    for _ in 0..30 {
        world.crash(observer, 0);
        world.start(observer);
        world.advance(100);
    }
    assert!(epochs(&world) > before);
}

#[test]
fn a_leader_waits_for_a_slow_snapshot_only_while_a_quorum_is_connected() {
    let mut config = config(NO_VOTE);
    config.force_snapshot_sync = true;
    let mut world = World::started(config, &[1, 2, 3, 4, 5], &[]);
    let [slow, fast, leader, four, five] = [1, 2, 3, 4, 5].map(ServerId);
    world.crash(four, 0);
    world.crash(five, 0);
    let phase = |world: &World, id| world.zab(id).status().phase;
    while phase(&world, slow) != Phase::AwaitSnapshot {
        if let Some(choice) = world.choices().first() {
            world.choose(*choice);
        } else {
            let (at, id) = world.next_deadline().unwrap();
            world.now = world.now.max(at);
            world.handle(id, Event::DeadlineReached);
        }
    }
    world.held_disks.insert(slow);
    world.advance(5_000);
    assert_eq!(phase(&world, leader), Phase::AwaitSyncQuorum);
    assert_eq!(phase(&world, fast), Phase::AwaitUpToDate);
    world.crash(fast, 0);
    world.advance(2_000);
    assert_eq!(phase(&world, leader), Phase::AwaitVotes);
}

#[test]
fn the_leadership_moves_to_the_highest_priority() {
    let (mut world, [leader, preferred, _]) = ensemble_of();
    world.crash(preferred, 0);
    world.config.priority = 2;
    world.start(preferred);
    world.advance(world.config.sync_timeout_ms() - 1_000);
    assert_eq!(world.leader(), Some(leader));
    world.advance(2_000);
    assert_eq!(world.leader(), Some(preferred));
}

#[test]
fn a_higher_priority_waits_while_a_quorum_needs_apaches_servers() {
    let (mut world, [leader, preferred, a, b, c]) = ensemble_of();
    let reconnect = |world: &mut World, kind, ids: &[ServerId]| {
        world.learner_kind = kind;
        for id in ids {
            world.break_links(leader, *id);
            world.advance(1_000);
        }
    };
    reconnect(&mut world, crate::PeerKind::Apache, &[a, b, c]);
    world.crash(preferred, 0);
    (world.config.priority, world.learner_kind) = (2, crate::PeerKind::RooKeeper);
    world.start(preferred);
    world.advance(2 * world.config.sync_timeout_ms());
    assert_eq!(world.leader(), Some(leader));
    reconnect(&mut world, crate::PeerKind::RooKeeper, &[a]);
    assert_eq!(world.leader(), Some(preferred));
}

#[test]
fn a_server_with_priority_0_hands_over_at_once() {
    let (mut world, [leader, reluctant, _]) = ensemble_of();
    world.crash(reluctant, 0);
    world.config.priority = 0;
    world.start(reluctant);
    world.advance(1_000);
    world.transfer(leader, reluctant);
    world.settle();
    assert_eq!(world.leader(), Some(reluctant));
    world.advance(2 * TIMEOUT_MS);
    assert!(world.leader().is_some_and(|id| id != reluctant));
}
