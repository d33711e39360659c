//! What an attacker can achieve by connecting to the server port and impersonating a server.

use std::sync::Arc;
use std::vec::Vec;

use roo_proto::ids::{ServerId, Time, Zxid};
use roo_proto::recovery::Recovering;

use super::harness::{World, config, ensemble, follower_info, recovered, started};
use crate::effect::{FileEffect, LinkEffect};
use crate::epoch::MAX_EPOCH;
use crate::message::{LinkId, NO_VOTE, PeerState, Vote};
use crate::{ConfiguredEnsemble, Effect, Event, Notification, RecoveredState, Zab};

fn world(voters: &[i64], running: &[i64]) -> (World, ServerId) {
    let mut world = World::new(config(NO_VOTE));
    let ensemble = ensemble(0, voters, &[]);
    for id in voters {
        world.add(ServerId(*id), &ensemble);
    }
    for id in running {
        world.start(ServerId(*id));
    }
    world.advance(500);
    let leader = world.leader().unwrap();
    (world, leader)
}

/// Connects to the leader as `peer` and claims an accepted epoch.
fn claim(world: &mut World, leader: ServerId, link: u64, peer: ServerId, accepted_epoch: u32) {
    let link = LinkId(link);
    world.handle(leader, Event::LinkAccepted { link, peer });
    let message = follower_info(accepted_epoch);
    world.handle(leader, Event::Received { link, message });
}

#[test]
fn an_impostor_does_not_replace_a_live_follower() {
    let (mut world, leader) = world(&[1, 2, 3], &[2, 3]);
    let before = world.epoch();
    let follower = ServerId(if leader.0 == 2 { 3 } else { 2 });
    for attempt in 0..10 {
        claim(&mut world, leader, 9_001 + 2 * attempt, follower, 0);
    }
    assert_eq!(world.leader(), Some(leader));
    world.advance(1_000);
    assert_eq!(world.epoch(), before, "nobody had to elect again");
}

#[test]
fn a_later_promise_ends_a_leader_only_if_the_voter_insists_and_then_once() {
    // syncLimit is 500 ms. A voter may not be able to retry as often as that.
    for interval_ms in [20, 600, 1_010] {
        let (mut world, leader) = world(&[1, 2, 3], &[2, 3]);
        let before = world.epoch();
        let promised = before + 7;
        claim(&mut world, leader, 9_001, ServerId(1), promised);
        assert_eq!(world.leader(), Some(leader), "one packet changes nothing");
        for attempt in 1..30 {
            world.advance(interval_ms);
            if world.leader() != Some(leader) {
                break;
            }
            claim(
                &mut world,
                leader,
                9_001 + 2 * attempt,
                ServerId(1),
                promised,
            );
        }
        world.advance(1_000);
        assert_eq!(world.epoch(), promised + 1, "the voter can join now");
    }
}

/// Server 2 of three, without the others.
fn server(accepted_epoch: u32, reconfig_enabled: bool) -> (Zab, Vec<Effect>) {
    let mut config = config(ServerId(2));
    config.reconfig_enabled = reconfig_enabled;
    let recovered = RecoveredState {
        accepted_epoch,
        ..recovered(ensemble(0, &[1, 2, 3], &[]))
    };
    started(config, recovered)
}

fn vote(leader: i64, ensemble: Arc<roo_proto::ensemble::Ensemble>) -> Notification {
    Notification {
        vote: Vote {
            peer_epoch: 1,
            zxid: Zxid::new(1, 3),
            leader: ServerId(leader),
        },
        round: 1,
        state: PeerState::Looking,
        ensemble,
        highest_known_position: None,
        witnessed: Zxid::ZERO,
        report: None,
    }
}

/// The epochs that server 2 writes as a leader if its only learner has accepted `claimed`.
fn epochs(own: u32, claimed: u32) -> Vec<u32> {
    let (mut zab, mut effects) = server(own, false);
    let (from, link) = (ServerId(1), LinkId(1));
    let notification = vote(2, ensemble(0, &[1, 2, 3], &[]));
    zab.handle(
        Time(1),
        Event::Notified { from, notification },
        &mut effects,
    );
    zab.handle(Time(500), Event::DeadlineReached, &mut effects);
    let accepted = Event::LinkAccepted { link, peer: from };
    zab.handle(Time(500), accepted, &mut effects);
    let message = follower_info(claimed);
    zab.handle(Time(500), Event::Received { link, message }, &mut effects);
    let written = effects.iter().filter_map(|effect| {
        let Effect::File(FileEffect::PersistEpoch { epoch, .. }) = effect else {
            return None;
        };
        Some(*epoch)
    });
    written.collect()
}

#[test]
fn no_claim_uses_up_the_epochs() {
    assert_eq!(epochs(1, 3), [4]);
    assert_eq!(epochs(1, u32::MAX), []);
    assert_eq!(epochs(1, MAX_EPOCH), []);
    assert_eq!(epochs(MAX_EPOCH - 1, 1), [MAX_EPOCH]);
    assert_eq!(epochs(MAX_EPOCH, 1), [], "epoch files hold no higher one");
}

#[test]
fn an_ensemble_that_a_vote_names_is_not_written_down_and_not_kept_for_long() {
    let (mut zab, mut effects) = server(1, true);
    effects.clear();
    let (from, notification) = (ServerId(3), vote(9, ensemble(77, &[9], &[])));
    zab.handle(
        Time(1),
        Event::Notified { from, notification },
        &mut effects,
    );
    let connects = |effects: &[Effect]| {
        let is_written = |effect: &Effect| {
            matches!(
                effect,
                Effect::File(FileEffect::Activate { .. } | FileEffect::PersistNextEnsemble { .. })
            )
        };
        assert!(!effects.iter().any(is_written), "{effects:?}");
        let versions = effects.iter().filter_map(|effect| {
            let Effect::Link(LinkEffect::Connect { ensemble }) = effect else {
                return None;
            };
            Some(ensemble.version)
        });
        versions.collect::<Vec<_>>()
    };
    assert_eq!(connects(&effects), [77]);
    while connects(&effects).len() < 2 {
        let at = zab.next_deadline().expect("it looks for a leader");
        assert!(at < Time(10_000), "{effects:?}");
        zab.handle(at, Event::DeadlineReached, &mut effects);
    }
    assert_eq!(connects(&effects), [77, 0], "nobody has confirmed it");
}

#[test]
fn an_ensemble_that_a_vote_names_is_led_only_with_its_record() {
    let begins = |version: Zxid| {
        let (mut zab, mut effects) = server(1, true);
        // Server 2 is the only voter.
        let (from, notification) = (ServerId(3), vote(9, ensemble(version.0, &[2], &[3])));
        let event = Event::Notified { from, notification };
        zab.handle(Time(1), event, &mut effects);
        effects
            .iter()
            .any(|effect| matches!(effect, Effect::File(FileEffect::PersistEpoch { .. })))
    };
    assert!(begins(Zxid::new(1, 3)));
    assert!(!begins(Zxid::new(1, 4)));
}

/// Server 2 of three, with a server list in its configuration.
fn listed_server(history: impl FnOnce(&mut RecoveredState)) -> (Zab, Vec<Effect>) {
    let mut config = config(ServerId(2));
    config.reconfig_enabled = false;
    let ensemble = ensemble(0, &[1, 2, 3], &[]);
    let mut recovered = recovered(Arc::clone(&ensemble));
    recovered.configured = Some(ConfiguredEnsemble {
        ensemble,
        has_served: true,
    });
    history(&mut recovered);
    started(config, recovered)
}

#[test]
fn a_leader_of_an_unknown_ensemble_is_not_followed() {
    let (mut zab, mut effects) = listed_server(|_| {});
    effects.clear();
    let from = ServerId(9);
    let mut notification = vote(9, ensemble(0, &[9], &[]));
    notification.state = PeerState::Leading;
    let event = Event::Notified { from, notification };
    zab.handle(Time(1), event, &mut effects);
    let is_contact = |effect: &Effect| {
        let Effect::Link(effect) = effect else {
            return false;
        };
        matches!(effect, LinkEffect::Connect { .. } | LinkEffect::Open { .. })
    };
    assert!(!effects.iter().any(is_contact), "{effects:?}");
}

#[test]
fn a_voter_with_an_incomplete_history_does_not_vote() {
    let votes = |recovering| {
        let (_, effects) = listed_server(|it| it.recovering = recovering);
        let vote = effects.into_iter().find_map(|effect| {
            let Effect::Link(LinkEffect::Notify { notification, .. }) = effect else {
                return None;
            };
            Some(notification.vote.leader)
        });
        vote.expect("it asks the others")
    };
    assert_eq!(votes(None), ServerId(2));
    assert_eq!(votes(Some(Recovering::EMPTY)), NO_VOTE);
}
