//! Links that are slower than the writers.

use roo_proto::ids::{ServerId, Zxid};

use super::harness::{World, config, ensemble};
use crate::message::NO_VOTE;
use crate::status::Phase;

const VOTER: ServerId = ServerId(1);
const OBSERVER: ServerId = ServerId(4);
const COMMIT_LOG_BYTES: usize = 8_000;

/// Commits a record of 1,000 bytes every 10 ms, and returns the last zxid.
fn write(world: &mut World, count: usize) -> Zxid {
    let leader = world.leader().unwrap();
    for _ in 0..count {
        world.propose(leader, &"x".repeat(1_000));
        world.advance(10);
    }
    world.zab(leader).status().committed
}

/// Commits far more than fits into memory while only heartbeats reach `slow`. Also returns the leader.
fn with_backlog(slow: ServerId) -> (World, ServerId) {
    let mut config = config(NO_VOTE);
    (config.tick_ms, config.commit_log_bytes) = (2_000, COMMIT_LOG_BYTES);
    config.reconfig_enabled = true;
    let mut world = World::started(config, &[1, 2, 3], &[4]);
    let leader = world.leader().unwrap();
    write(&mut world, 1);
    world.held_data.insert(slow);
    world.log.clear();
    write(&mut world, 200);
    (world, leader)
}

pub(super) fn has_closed_a_link(world: &World) -> bool {
    world.log.iter().any(|it| it.contains("closes a link"))
}

#[test]
fn a_learner_behind_a_slow_link_keeps_serving_and_catches_up_from_the_log() {
    for slow in [VOTER, OBSERVER] {
        let (mut world, leader) = with_backlog(slow);
        assert!(world.packets_to(slow) <= 4);
        assert!(world.zab(leader).server.log.window.bytes() <= 2 * COMMIT_LOG_BYTES);
        assert!((1_900..=2_000).contains(&world.zab(slow).status().lag_ms));
        world.held_data.clear();
        let last = write(&mut world, 1);
        assert_eq!(world.node(slow).state_zxid, last);
        assert_eq!(world.zab(slow).status().lag_ms, 0);
        assert!(!has_closed_a_link(&world));
    }
}

#[test]
fn a_learner_that_is_behind_activates_each_ensemble_that_it_has_missed() {
    for slow in [VOTER, OBSERVER] {
        let (mut world, leader) = with_backlog(slow);
        for observers in [&[4, 5][..], &[4, 5, 6]] {
            let zxid = world.zab(leader).next_zxid().unwrap();
            world.propose_at(
                leader,
                zxid,
                "r",
                Some(ensemble(zxid.0, &[1, 2, 3], observers)),
            );
            write(&mut world, 30);
        }
        world.held_data.clear();
        world.settle();
        assert_eq!(world.zab(slow).ensemble().members.len(), 6);
        assert!(!has_closed_a_link(&world));
    }
}

#[test]
fn a_data_connection_without_progress_is_closed_after_the_sync_limit() {
    for slow in [VOTER, OBSERVER] {
        let (mut world, _) = with_backlog(slow);
        world.advance(world.config.sync_timeout_ms() - 2_200);
        assert!(!has_closed_a_link(&world));
        world.advance(400);
        assert!(has_closed_a_link(&world));
    }
}

#[test]
fn a_backlog_does_not_hide_that_the_leader_has_stopped() {
    let (mut world, leader) = with_backlog(OBSERVER);
    world.cut.insert((leader, OBSERVER));
    world.trickle(700, 1_000);
    assert_ne!(world.zab(OBSERVER).status().phase, Phase::Following);
}

#[test]
fn the_second_unanswered_ping_announces_a_congestion_even_after_a_slow_answer() {
    let (mut world, leader) = with_backlog(OBSERVER);
    world.cut.insert((VOTER, leader));
    world.advance(400);
    world.cut.clear();
    world.advance(100);

    world.cut.insert((VOTER, leader));
    world.trickle(200, 16);
    // TCP holds back all further pings.
    world.cut.insert((leader, VOTER));
    world.advance(2_000);
    assert_eq!(world.zab(VOTER).status().phase, Phase::Following);
}

/// Runs until the observer serves again. Returns the most bytes of records that it has had in memory.
fn rejoin(world: &mut World) -> usize {
    let (mut has_left, mut most) = (false, 0);
    world.held_data.clear();
    loop {
        let zab = world.zab(OBSERVER);
        most = most.max(zab.server.log.window.bytes());
        let is_following = zab.status().phase == Phase::Following;
        if is_following && has_left {
            return most;
        }
        has_left |= !is_following;
        world.choose(world.choices()[0]);
    }
}

#[test]
fn a_learner_whose_link_breaks_serves_again_before_it_catches_up() {
    let (mut world, leader) = with_backlog(OBSERVER);
    world.break_links(leader, OBSERVER);
    rejoin(&mut world);
    assert_eq!(world.node(OBSERVER).state.len(), 1);
    world.settle();
    assert_eq!(world.node(OBSERVER).state.len(), 201);
}

#[test]
fn a_restarted_learner_catches_up_first_without_keeping_everything_in_memory() {
    let (mut world, _) = with_backlog(OBSERVER);
    world.crash(OBSERVER, 0);
    world.start(OBSERVER);
    assert!(rejoin(&mut world) <= COMMIT_LOG_BYTES + 1_000);
    assert_eq!(world.node(OBSERVER).state.len(), 201);
}

#[test]
fn a_learner_gets_a_snapshot_if_the_log_no_longer_reaches_back() {
    let (mut world, leader) = with_backlog(OBSERVER);
    world.purge(leader);
    world.held_data.clear();
    world.advance(500);
    assert_eq!(world.node(OBSERVER).state.len(), 201);
}
