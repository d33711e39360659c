//! Servers without a history: whom they vote for, and what a leader expects of them.

use std::vec::Vec;

use roo_proto::ids::{ServerId, Time, Zxid};

use super::harness::{config, ensemble, follower_info, notified, recovered, started};
use crate::effect::{FileEffect, LinkEffect};
use crate::event::EpochKind;
use crate::message::{LinkId, NO_VOTE, PeerState};
use crate::{Effect, Event, Listed, Message, Recovered, Zab};

fn handle(zab: &mut Zab, events: impl IntoIterator<Item = Event>) -> Vec<Effect> {
    let mut effects = Vec::new();
    for event in events {
        zab.handle(Time(1), event, &mut effects);
    }
    effects
}

/// Server 1, which has lost its disk.
fn emptied() -> Zab {
    let recovered = Recovered {
        accepted_epoch: 0,
        current_epoch: 0,
        last_zxid: Zxid::ZERO,
        ..recovered(ensemble(0, &[1, 2, 3], &[]))
    };
    started(config(ServerId(1)), recovered).0
}

/// The servers that the effects vote for.
fn candidates(effects: &[Effect]) -> Vec<i64> {
    let mut all = Vec::new();
    for effect in effects {
        if let Effect::Link(LinkEffect::Notify { notification, .. }) = effect
            && notification.vote.leader != NO_VOTE
        {
            all.push(notification.vote.leader.0);
        }
    }
    all.dedup();
    all
}

#[test]
fn a_blank_server_waits_for_the_vote_of_a_server_that_still_leads() {
    let mut zab = emptied();
    let behind = notified(2, PeerState::Looking, 1, 2, 3);
    // A leader's notification has the zxid that it had when it was elected.
    let leader = notified(3, PeerState::Leading, 1, 3, 1);
    assert_eq!(candidates(&handle(&mut zab, [behind, leader])), []);
    let former_leader = notified(3, PeerState::Looking, 2, 3, 9);
    assert_eq!(candidates(&handle(&mut zab, [former_leader])), [3]);
}

#[test]
fn a_blank_server_never_votes_for_a_history_that_it_knows_to_be_behind() {
    for round_of_latest in [1, 5] {
        let mut zab = emptied();
        let behind = notified(2, PeerState::Looking, 5, 2, 3);
        let latest = notified(3, PeerState::Looking, round_of_latest, 3, 9);
        let repeated = notified(3, PeerState::Looking, 5, 3, 9);
        let effects = handle(&mut zab, [behind, latest, repeated]);
        assert_eq!(candidates(&effects), [3], "round {round_of_latest}");
    }
}

/// Server 3 is elected with the vote of server 1, which connects after it has accepted epoch 1.
/// Returns the leader, the link, and the leader's effects up to LEADERINFO.
fn elected_by_an_apache_server(listed: Option<Listed>) -> (Zab, LinkId, Vec<Effect>) {
    let recovered = Recovered {
        listed,
        ..recovered(ensemble(0, &[1, 2, 3], &[]))
    };
    let (mut zab, _) = started(config(ServerId(3)), recovered);
    let (link, peer, message) = (LinkId(1), ServerId(1), follower_info(1));
    let events = [
        Event::Unreachable { peer: ServerId(2) },
        notified(1, PeerState::Looking, 1, 3, 3),
        Event::LinkAccepted { link, peer },
        Event::Received { link, message },
        Event::EpochDurable {
            which: EpochKind::Accepted,
            epoch: 2,
        },
    ];
    let effects = handle(&mut zab, events);
    (zab, link, effects)
}

#[test]
fn an_apache_server_that_never_had_the_whole_history_is_no_part_of_a_quorum() {
    let begins_epoch = |current_epoch| {
        let (mut zab, link, _) = elected_by_an_apache_server(None);
        let message = Message::AckEpoch {
            current_epoch: Some(current_epoch),
            last_zxid: Zxid::ZERO,
        };
        let effects = handle(&mut zab, [Event::Received { link, message }]);
        let adopts = |effect: &Effect| matches!(effect, Effect::File(FileEffect::PersistEpoch { which, .. }) if *which == EpochKind::Current);
        effects.iter().any(adopts)
    };
    assert!(begins_epoch(1));
    assert!(!begins_epoch(0));
}

#[test]
fn a_learner_gets_the_first_ensemble_before_any_data() {
    let first = ensemble(0, &[1, 2, 3], &[]);
    let (_, _, effects) = elected_by_an_apache_server(Some(Listed {
        ensemble: first.clone(),
        has_served: true,
    }));
    let expected = Message::LeaderInfo {
        epoch: 2,
        in_force: Some(first),
    };
    let tells =
        |effect: &Effect| matches!(effect, Effect::Send { message, .. } if *message == expected);
    assert!(effects.iter().any(tells), "{effects:?}");
}

#[test]
fn a_refilled_server_never_goes_back_before_the_snapshot_of_its_leaders_epoch() {
    let cuts_after = |last_zxid| {
        let recovered = Recovered {
            last_zxid,
            ..recovered(ensemble(0, &[1, 2, 3], &[]))
        };
        let (mut zab, _) = started(config(ServerId(1)), recovered);
        let link = LinkId(2);
        let received = |message| Event::Received { link, message };
        let (epoch, which, in_force) = (3, EpochKind::Accepted, None);
        let to = Zxid::new(1, 6);
        let events = [
            notified(3, PeerState::Leading, 1, 3, 6),
            notified(2, PeerState::Following, 1, 3, 6),
            Event::LinkOpened { link },
            received(Message::LeaderInfo { epoch, in_force }),
            Event::EpochDurable { which, epoch },
            received(Message::Trunc { to }),
        ];
        handle(&mut zab, events).into_iter().find_map(|effect| {
            let Effect::File(FileEffect::Truncate { after }) = effect else {
                return None;
            };
            Some(after)
        })
    };
    assert_eq!(cuts_after(Zxid::new(3, 1)), Some(Zxid::new(3, 0)));
    assert_eq!(cuts_after(Zxid::new(2, 1)), Some(Zxid::new(1, 6)));
}
