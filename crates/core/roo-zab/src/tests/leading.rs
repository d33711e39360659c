//! A leader's duties besides ordering transactions.

use std::vec::Vec;

use roo_proto::ids::{ServerId, Time, Zxid};

use super::harness::{World, config, ensemble, follower_info, notified, recovered, started, zxids};
use crate::effect::{CloseReason, LinkEffect};
use crate::message::{LinkId, NO_VOTE, PeerState};
use crate::{Effect, Event, Proposal, Role};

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

#[test]
fn an_ensemble_begins_the_next_epoch_when_its_zxids_run_out() {
    let mut config = config(NO_VOTE);
    config.last_counter = 16;
    let mut world = World::started(config, &[1, 2, 3], &[4]);
    let first = world.zab(world.leader().unwrap()).status().epoch;
    for _ in 0..48 {
        world.propose(world.leader().unwrap(), "x").unwrap();
        world.settle();
    }
    assert_eq!(world.agreed.len(), 48);
    let leader = world.leader().unwrap();
    // Nothing has been proposed in this epoch, so it isn't exhausted although the last zxid is.
    world.break_links(leader, ServerId(1));
    world.advance(500);
    assert_eq!(world.zab(leader).status().epoch, first + 3);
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
        assert!(world.zab(leader).is_quorum_synced(&next), "{voters:?}");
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

#[test]
fn a_change_that_needs_a_server_that_only_observes_is_committed_in_the_next_epoch() {
    // Server 4 is an observer, or it's no member and has promised a later epoch.
    for (observers, epochs_ahead) in [(&[4][..], 0), (&[], 2)] {
        let mut config = config(NO_VOTE);
        config.reconfig_enabled = true;
        let mut world = World::started(config, &[1, 2, 3], observers);
        let (leader, newcomer) = (world.leader().unwrap(), ServerId(4));
        if observers.is_empty() {
            let promised = world.epoch() + epochs_ahead;
            world.add(newcomer, &ensemble(0, &[1, 2, 3], &[]));
            world.nodes.get_mut(&newcomer).unwrap().disk.accepted = promised;
            world.start(newcomer);
        }
        world.advance(2_000);
        let lost = ServerId(leader.0 % 3 + 1);
        world.held_disks.insert(lost);
        let zxid = world.zab(leader).next_zxid().unwrap();
        let next = ensemble(zxid.0, &[1, 2, 3, 4], &[]);
        world.propose_at(leader, zxid, "reconfig", Some(next));
        world.crash(lost, 0);
        world.advance(5_000);
        let written = world.propose(world.leader().unwrap(), "a").unwrap();
        world.settle();
        assert_eq!(zxids(&world.node(newcomer).state), [zxid, written]);
    }
}

/// Three voters, and server 4, which follows their leader without a vote. Returns the leader, too.
fn with_newcomer() -> (World, ServerId) {
    let mut config = config(NO_VOTE);
    config.reconfig_enabled = true;
    let mut world = World::started(config, &[1, 2, 3], &[]);
    world.add(ServerId(4), &ensemble(0, &[1, 2, 3], &[]));
    world.start(ServerId(4));
    world.advance(2_000);
    let leader = world.leader().unwrap();
    (world, leader)
}

#[test]
fn a_server_that_only_votes_in_a_proposed_ensemble_is_not_made_the_leader() {
    let (mut world, leader) = with_newcomer();
    world.held_disks.extend([1, 2, 3].map(ServerId));
    let zxid = world.zab(leader).next_zxid().unwrap();
    let next = ensemble(zxid.0, &[1, 2, 3, 4], &[]);
    world.propose_at(leader, zxid, "reconfig", Some(next));
    world.transfer(leader, ServerId(4));
    world.settle();
    assert!(matches!(world.zab(leader).role(), Role::Leading { .. }));
}

#[test]
fn a_learner_reconnects_if_its_snapshot_could_hide_a_new_ensemble() {
    let (world, leader) = with_newcomer();
    let (mut zab, mut effects) = (world.zab(leader).clone(), Vec::new());
    let (link, peer, message) = (LinkId(999), ServerId(5), follower_info(0));
    let zxid = zab.next_zxid().unwrap();
    let proposal = Proposal {
        zxid,
        txn: "reconfig".into(),
        ensemble: Some(ensemble(zxid.0, &[1, 2, 3, 4], &[])),
    };
    for event in [
        Event::LinkAccepted { link, peer },
        Event::Received { link, message },
        Event::Propose {
            batch: proposal.into(),
        },
    ] {
        zab.handle(zab.server.now, event, &mut effects);
    }
    assert!(effects.iter().any(|effect| matches!(
        effect,
        Effect::Link(LinkEffect::Close {
            link: LinkId(999),
            why: CloseReason::Reconfigured
        })
    )));
}

#[test]
fn a_leader_that_is_deserted_lets_the_others_finish_their_round() {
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
    handle(1, notified(2, PeerState::Looking, 1, 1, 9));
    // Server 2 knows another voter, so server 1 only leads after `finalize_wait_ms`.
    handle(201, Event::DeadlineReached);
    assert_eq!(handle(201, notified(2, PeerState::Looking, 1, 3, 10)), 1);
    // Twice `finalize_wait_ms`.
    assert_eq!(handle(600, Event::DeadlineReached), 1);
    assert_eq!(handle(601, Event::DeadlineReached), 2);
}

#[test]
fn two_leaders_report_each_other_although_only_one_knows_the_other() {
    let mut world = World::new(config(NO_VOTE));
    let (alone, other) = (ServerId(1), ServerId(3));
    world.cut = [2, 3].map(|id| (alone, ServerId(id))).into();
    for (id, voters) in [(1, &[1][..]), (2, &[1, 2, 3]), (3, &[1, 2, 3])] {
        // With different epochs, the harness allows two leaders.
        let version = Zxid::new(if id == 1 { 5 } else { 0 }, 0);
        world.add(ServerId(id), &ensemble(version.0, voters, &[]));
        world.start(ServerId(id));
    }
    let timeout_ms = world.config.sync_timeout_ms();
    world.advance(timeout_ms);
    world.cut.clear();
    world.handle(
        other,
        Event::Reachable {
            peer: alone,
            connect_ms: 0,
        },
    );
    world.advance(2 * timeout_ms);
    assert_eq!(world.zab(alone).status().rival_leaders, [other]);
    assert_eq!(world.zab(other).status().rival_leaders, [alone]);
    world.crash(alone, 0);
    world.advance(timeout_ms);
    assert_eq!(world.zab(other).status().rival_leaders, []);
}

#[test]
fn a_late_claim_from_a_former_leader_is_no_rival() {
    let (mut world, [leader, former, _]) = World::after_first_write(config(NO_VOTE), 100);
    for _ in 0..2 {
        world.handle(
            leader,
            notified(former.0, PeerState::Leading, 1, NO_VOTE.0, 1),
        );
        assert_eq!(world.zab(leader).status().rival_leaders, []);
        world.advance(2 * world.config.sync_timeout_ms());
    }
}
