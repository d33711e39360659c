//! A leader's duties besides ordering transactions.

use std::vec::Vec;

use roo_proto::ids::{ServerId, Time, Zxid};

use super::harness::{World, config, ensemble, notified, recovered, started};
use crate::effect::LinkEffect;
use crate::message::{LinkId, NO_VOTE, PeerState};
use crate::{Effect, Event, Role};

fn world(voters: &[i64]) -> World {
    World::started(config(NO_VOTE), voters, &[])
}

#[test]
fn servers_without_data_agree_on_an_epoch_after_that_of_their_ensemble() {
    let mut world = World::new(config(NO_VOTE));
    let kept = ensemble(Zxid::new(6, 13).0, &[1, 2, 3], &[]);
    for id in [1, 2, 3].map(ServerId) {
        world.add(id, &kept);
        world.start(id);
    }
    world.advance(500);
    let leader = world.leader().expect("a leader");
    assert_eq!(learners(&world, leader).len(), 2);
    let zxid = world.propose(leader, "x").expect("it serves");
    assert_eq!(zxid, Zxid::new(7, 1));
}

#[test]
fn a_sole_voter_knows_that_it_leads() {
    let mut world = world(&[1]);
    world.handle(ServerId(1), Event::ConfirmLeadership);
    assert_eq!(world.node(ServerId(1)).confirmed, 1);
}

#[test]
fn a_read_index_request_is_answered_by_a_later_round() {
    let mut world = world(&[1, 2, 3]);
    let leader = world.leader().unwrap();
    world.handle(leader, Event::ConfirmLeadership);
    world.handle(leader, Event::ConfirmLeadership);
    world.handle(leader, Event::ConfirmLeadership);
    assert_eq!(world.node(leader).confirmed, 0, "nobody has answered yet");
    world.settle();
    assert_eq!(world.node(leader).confirmed, 3);
}

/// The leader's links to synchronised learners.
fn learners(world: &World, leader: ServerId) -> Vec<(LinkId, ServerId)> {
    let links = (0..100).map(LinkId);
    let learner = |link| Some((link, world.zab(leader).learner(link)?));
    links.filter_map(learner).collect()
}

#[test]
fn a_follower_confirms_a_leader_with_which_it_is_a_quorum() {
    let mut world = world(&[1, 2, 3]);
    let leader = world.leader().unwrap();
    let found = learners(&world, leader);
    assert_eq!(found.len(), 2);
    for (link, follower) in &found {
        assert!(world.zab(leader).is_confirmed_by(*link));
        assert!(world.zab(*follower).leader_link().is_some());
        assert!(!world.zab(*follower).is_confirmed_by(*link));
    }
    let (link, follower) = found[0];
    world.break_links(leader, follower);
    world.settle();
    assert!(!world.zab(leader).is_confirmed_by(link), "it is gone");
}

#[test]
fn one_follower_of_four_and_an_observer_confirm_nothing() {
    let five = world(&[1, 2, 3, 4, 5]);
    let leader = five.leader().unwrap();
    let found = learners(&five, leader);
    assert_eq!(found.len(), 4);
    let confirms = |link| five.zab(leader).is_confirmed_by(link);
    assert!(!found.iter().any(|(link, _)| confirms(*link)));
    let world = World::started(config(NO_VOTE), &[1, 2, 3], &[4]);
    let leader = world.leader().unwrap();
    for (link, learner) in learners(&world, leader) {
        let is_voter = learner != ServerId(4);
        assert_eq!(world.zab(leader).is_confirmed_by(link), is_voter);
    }
}

#[test]
fn a_leader_without_followers_answers_nothing_and_steps_down() {
    let mut world = world(&[1, 2, 3]);
    let leader = world.leader().unwrap();
    let others: Vec<_> = world
        .running()
        .into_iter()
        .filter(|id| *id != leader)
        .collect();
    for id in others {
        world.cut.insert((id, leader));
    }
    world.handle(leader, Event::ConfirmLeadership);
    world.advance(400);
    assert_eq!(world.node(leader).confirmed, 0);
    assert!(matches!(world.node(leader).role, Role::Leading { .. }));
    world.advance(600);
    assert_eq!(world.node(leader).confirmed, 0);
    assert_eq!(world.node(leader).role, Role::Looking);
}

#[test]
fn when_the_counter_is_exhausted_a_new_epoch_begins() {
    let mut world = world(&[1]);
    let id = ServerId(1);
    world.pretend(id, Zxid::new(1, u32::MAX - 1));
    assert_eq!(world.zab(id).next_zxid(), Some(Zxid::new(1, u32::MAX)));
    world.propose(id, "the last one").unwrap();
    assert_eq!(world.zab(id).next_zxid(), None);
    world.settle();
    assert_eq!(world.zab(id).next_zxid(), Some(Zxid::new(2, 1)));
    assert_eq!(world.node(id).role, Role::Leading { epoch: 2 });
}

/// Three voters whose epochs have few zxids.
fn short_epochs(last_counter: u32, observers: &[i64]) -> World {
    let mut config = config(NO_VOTE);
    config.last_counter = last_counter;
    World::started(config, &[1, 2, 3], observers)
}

fn closed_links(world: &World) -> usize {
    let closes = |line: &&std::string::String| line.contains("closes a link");
    world.log.iter().filter(closes).count()
}

#[test]
fn new_epochs_begin_on_the_same_links() {
    let mut world = short_epochs(64, &[4]);
    let leader = world.leader().unwrap();
    let first = world.zab(leader).status().epoch;
    let before = closed_links(&world);
    for nth in 0..400 {
        world.propose(leader, &std::format!("{nth}")).unwrap();
        // The learners' answers arrive in the middle of the next writes.
        let steps = if nth % 8 == 7 { 1_000 } else { nth % 7 };
        for _ in 0..steps {
            let Some(choice) = world.choices().first().copied() else {
                break;
            };
            world.choose(choice);
        }
    }
    world.settle();
    assert_eq!(closed_links(&world), before);
    assert_eq!(world.agreed.len(), 400);
    let epoch = world.zab(leader).status().epoch;
    assert!(epoch >= first + 6, "{epoch}");
    for id in world.running() {
        assert_eq!(world.node(id).state.len(), 400);
        let disk = &world.node(id).disk;
        assert_eq!((disk.accepted, disk.current), (epoch, epoch));
    }
}

#[test]
fn a_new_epoch_waits_for_slow_followers_until_few_zxids_are_left() {
    let mut world = short_epochs(64, &[]);
    let leader = world.leader().unwrap();
    let first = world.zab(leader).status().epoch;
    let slow = world.running().into_iter().find(|id| *id != leader);
    let slow = slow.unwrap();
    let before = closed_links(&world);
    let write = |world: &mut World, count: usize| {
        for _ in 0..count {
            world.propose(leader, "x").unwrap();
            world.settle();
        }
    };
    world.held_disks.insert(slow);
    write(&mut world, 55);
    assert_eq!(world.zab(leader).status().epoch, first);
    world.held_disks.clear();
    world.settle();
    assert_eq!(world.zab(leader).status().epoch, first + 1);
    assert_eq!(closed_links(&world), before);

    world.held_disks.insert(slow);
    write(&mut world, 64);
    assert_eq!(world.zab(leader).status().epoch, first + 2);
    assert!(closed_links(&world) > before);
    world.held_disks.clear();
    world.advance(500);
    assert_eq!(world.node(slow).disk.current, first + 2);
    assert_eq!(world.node(slow).state.len(), 119);
}

#[test]
fn the_ensemble_does_not_change_while_a_new_epoch_is_prepared() {
    let mut world = short_epochs(64, &[]);
    let leader = world.leader().unwrap();
    let slow = world.running().into_iter().find(|id| *id != leader);
    world.held_disks.insert(slow.unwrap());
    for _ in 0..55 {
        world.propose(leader, "x").unwrap();
        world.settle();
    }
    let alone = ensemble(0, &[leader.0], &[]);
    assert!(!world.zab(leader).is_in_step(&alone));
    world.held_disks.clear();
    world.settle();
    assert!(world.zab(leader).is_in_step(&alone));
}

#[test]
fn without_followers_that_can_change_epochs_the_leader_gives_up_at_the_end() {
    let mut world = short_epochs(16, &[]);
    let leader = world.leader().unwrap();
    let first = world.zab(leader).status().epoch;
    world.are_learners_old = true;
    world.break_links(leader, ServerId(1));
    world.advance(200);
    for _ in 0..16 {
        let leader = world.leader().unwrap();
        assert_eq!(world.zab(leader).status().epoch, first);
        world.propose(leader, "x").unwrap();
        world.settle();
    }
    world.advance(500);
    let leader = world.leader().unwrap();
    assert_eq!(world.zab(leader).status().epoch, first + 1);
    // Nothing has been proposed in this epoch, so it isn't exhausted although the last zxid is.
    world.break_links(leader, ServerId(1));
    world.advance(500);
    assert_eq!(world.zab(leader).status().epoch, first + 1);
}

#[test]
fn a_server_that_was_removed_can_be_added_again_at_once() {
    let mut config = config(NO_VOTE);
    config.reconfig_enabled = true;
    let mut world = World::started(config, &[1, 2], &[]);
    let leader = world.leader().unwrap();
    let other = if leader.0 == 1 { 2 } else { 1 };
    let mut change = |voters: &[i64], observers: &[i64]| {
        let zxid = world.zab(leader).next_zxid().unwrap();
        let next = ensemble(zxid.0, voters, observers);
        assert!(world.zab(leader).is_in_step(&next), "{voters:?}");
        world.propose_at(leader, zxid, "reconfig", Some(next));
        world.advance(1_000);
        assert_eq!(world.leader(), Some(leader));
    };
    change(&[leader.0], &[]);
    change(&[leader.0, other], &[]);
    change(&[leader.0], &[other]);
    change(&[leader.0], &[]);
    change(&[leader.0, other], &[]);
}

#[test]
fn a_server_that_promised_a_later_epoch_observes_until_it_gets_a_vote() {
    let mut config = config(NO_VOTE);
    config.reconfig_enabled = true;
    let mut world = World::started(config, &[1, 2, 3], &[]);
    let leader = world.leader().unwrap();
    let late = ServerId(4);
    world.add(late, &ensemble(0, &[1, 2, 3], &[]));
    let promised = world.zab(leader).status().epoch + 2;
    world.nodes.get_mut(&late).unwrap().disk.accepted = promised;
    world.start(late);
    world.propose(leader, "a").unwrap();
    world.advance(2_000);
    assert_eq!(world.leader(), Some(leader), "it doesn't disturb anyone");
    assert!(matches!(
        world.node(late).role,
        Role::Learning { observer: true, .. }
    ));
    assert_eq!(world.node(late).state.len(), 1);

    let zxid = world.zab(leader).next_zxid().unwrap();
    let next = ensemble(zxid.0, &[1, 2, 3, 4], &[]);
    world.propose_at(leader, zxid, "reconfig", Some(next));
    world.advance(5_000);
    let leader = world.leader().unwrap();
    assert_eq!(world.zab(leader).status().epoch, promised + 1);
    assert!(matches!(
        world.node(late).role,
        Role::Leading { .. }
            | Role::Learning {
                observer: false,
                ..
            }
    ));
}

/// Three voters, and server 4, which follows their leader without a vote. Returns the leader, too.
fn with_newcomer(last_counter: u32) -> (World, ServerId) {
    let mut config = config(NO_VOTE);
    (config.reconfig_enabled, config.last_counter) = (true, last_counter);
    let mut world = World::started(config, &[1, 2, 3], &[]);
    world.add(ServerId(4), &ensemble(0, &[1, 2, 3], &[]));
    world.start(ServerId(4));
    world.advance(2_000);
    let leader = world.leader().unwrap();
    (world, leader)
}

#[test]
fn a_server_that_observes_because_it_accepted_the_next_epoch_follows_when_that_begins() {
    let (mut world, leader) = with_newcomer(64);
    let observes = |world: &World| match world.node(ServerId(4)).role {
        Role::Learning { observer, .. } => Some(observer),
        Role::Looking | Role::Leading { .. } => None,
    };
    let slow = world.running().into_iter().find(|id| *id != leader);
    world.held_disks.insert(slow.unwrap());
    for _ in 0..55 {
        world.propose(leader, "x").unwrap();
        world.settle();
    }
    world.crash(ServerId(4), usize::MAX);
    world.start(ServerId(4));
    world.advance(250);
    assert_eq!(observes(&world), Some(true));
    world.held_disks.clear();
    world.advance(2_000);
    assert_eq!(observes(&world), Some(false));
}

#[test]
fn a_server_that_only_votes_in_a_proposed_ensemble_is_not_made_the_leader() {
    let (mut world, leader) = with_newcomer(u32::MAX);
    world.held_disks.extend([1, 2, 3].map(ServerId));
    let zxid = world.zab(leader).next_zxid().unwrap();
    let next = ensemble(zxid.0, &[1, 2, 3, 4], &[]);
    world.propose_at(leader, zxid, "reconfig", Some(next));
    world.handle(leader, Event::TransferLeadership { to: ServerId(4) });
    assert!(matches!(world.zab(leader).role(), Role::Leading { .. }));
}

#[test]
fn a_leader_that_is_deserted_again_lets_the_others_finish_their_round() {
    let (mut zab, _) = started(config(ServerId(1)), recovered(ensemble(0, &[1, 2], &[])));
    // The last round in which server 1 has asked for votes.
    let mut round = 1;
    let mut handle = |ms, event| {
        let mut effects = Vec::new();
        zab.handle(Time(ms), event, &mut effects);
        for effect in effects {
            if let Effect::Link(LinkEffect::Notify { notification, .. }) = effect {
                round = notification.round.max(round);
            }
        }
        round
    };
    let mut elect_and_desert = |round| {
        handle(1, notified(2, PeerState::Looking, round, 1, 9));
        handle(1, notified(2, PeerState::Looking, round, 3, 10))
    };
    assert_eq!(elect_and_desert(1), 2);
    assert_eq!(elect_and_desert(2), 2);
    // Twice `finalize_wait_ms`.
    assert_eq!(handle(400, Event::DeadlineReached), 2);
    assert_eq!(handle(401, Event::DeadlineReached), 3);
}
