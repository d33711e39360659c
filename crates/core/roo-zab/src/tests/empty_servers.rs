//! Servers without a history: whom they vote for, and what a leader expects of them.

use std::vec::Vec;

use roo_proto::ids::{ServerId, Time, Zxid};
use roo_proto::lineage::Branch;
use roo_proto::recovery::{Cause, Recovering};

use super::harness::{World, config, ensemble, follower_info, notified, recovered, started};
use crate::effect::{CloseReason, FileEffect, LinkEffect};
use crate::epoch::EpochKind;
use crate::message::{LinkId, NO_VOTE, PeerKind, PeerState};
use crate::{ConfiguredEnsemble, Effect, Event, Message, RecoveredState, Zab};

fn handle(zab: &mut Zab, events: impl IntoIterator<Item = Event>) -> Vec<Effect> {
    let mut effects = Vec::new();
    for event in events {
        zab.handle(Time(1), event, &mut effects);
    }
    effects
}

fn opened_link(effects: Vec<Effect>) -> Option<LinkId> {
    effects.into_iter().find_map(|effect| {
        let Effect::Link(LinkEffect::Open { link, .. }) = effect else {
            return None;
        };
        Some(link)
    })
}

/// Server 1, which has lost its disk.
fn emptied() -> Zab {
    let recovered = RecoveredState {
        accepted_epoch: 0,
        current_epoch: 0,
        applied: Zxid::ZERO,
        recovering: Some(Recovering::EMPTY),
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
fn an_empty_server_waits_for_the_vote_of_a_server_that_still_leads() {
    let mut zab = emptied();
    let behind = notified(2, PeerState::Looking, 1, 2, 3);
    // A leader's notification has the zxid that it had when it was elected.
    let leader = notified(3, PeerState::Leading, 1, 3, 1);
    assert_eq!(candidates(&handle(&mut zab, [behind, leader])), []);
    let former_leader = notified(3, PeerState::Looking, 2, 3, 9);
    assert_eq!(candidates(&handle(&mut zab, [former_leader])), [3]);
}

#[test]
fn an_empty_server_never_votes_for_a_history_that_it_knows_to_be_behind() {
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
fn elected_by_an_apache_server(listed: Option<ConfiguredEnsemble>) -> (Zab, LinkId, Vec<Effect>) {
    let recovered = RecoveredState {
        configured: listed,
        ..recovered(ensemble(0, &[1, 2, 3], &[]))
    };
    let (mut zab, _) = started(config(ServerId(3)), recovered);
    let (link, peer, mut message) = (LinkId(1), ServerId(1), follower_info(1));
    if let Message::FollowerInfo { kind, .. } = &mut message {
        *kind = PeerKind::Apache;
    }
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
fn apache_servers_that_never_had_the_whole_history_get_it_if_all_voters_take_part() {
    let (mut zab, first, _) = elected_by_an_apache_server(None);
    let (link, peer, message) = (LinkId(3), ServerId(2), follower_info(1));
    let promise = |link| Event::Received {
        link,
        message: Message::AckEpoch {
            current_epoch: Some(0),
            last_zxid: Zxid::ZERO,
        },
    };
    let events = [
        promise(first),
        Event::LinkAccepted { link, peer },
        Event::Received { link, message },
        promise(link),
        Event::EpochDurable {
            which: EpochKind::Current,
            epoch: 2,
        },
    ];
    let effects = handle(&mut zab, events);
    let is_snapshot = |effect: &&Effect| matches!(effect, Effect::SendSnapshot { .. });
    assert_eq!(effects.iter().filter(is_snapshot).count(), 2);
}

#[test]
fn a_learner_gets_the_first_ensemble_before_any_data() {
    let first = ensemble(0, &[1, 2, 3], &[]);
    let (_, _, effects) = elected_by_an_apache_server(Some(ConfiguredEnsemble {
        ensemble: first.clone(),
        has_served: true,
    }));
    let expected = Message::LeaderInfo {
        epoch: 2,
        active: Some(first),
        proposed: None,
        kind: PeerKind::RooKeeper,
    };
    let tells =
        |effect: &Effect| matches!(effect, Effect::Send { message, .. } if *message == expected);
    assert!(effects.iter().any(tells), "{effects:?}");
}

/// Server 1, whose state ends at 2.1, can't truncate it to 1.6 for the leader of epoch 3,
/// and has reconnected. Returns the new link, and the effects of this LEADERINFO on it.
fn after_a_failed_truncation(later_epoch: u32) -> (Zab, LinkId, Vec<Effect>) {
    let recovered = RecoveredState {
        applied: Zxid::new(2, 1),
        ..recovered(ensemble(0, &[1, 2, 3], &[]))
    };
    let (mut zab, _) = started(config(ServerId(1)), recovered);
    let invitation = |link, epoch| {
        let (which, active) = (EpochKind::Accepted, None);
        let message = Message::LeaderInfo {
            epoch,
            active,
            proposed: None,
            kind: PeerKind::RooKeeper,
        };
        [
            Event::LinkOpened { link },
            Event::Received { link, message },
            Event::EpochDurable { which, epoch },
        ]
    };
    let (link, to) = (LinkId(2), Zxid::new(1, 6));
    let message = Message::Trunc { to };
    let votes = [
        notified(3, PeerState::Leading, 1, 3, 6),
        notified(2, PeerState::Following, 1, 3, 6),
    ];
    handle(&mut zab, votes.into_iter().chain(invitation(link, 3)));
    let events = [Event::Received { link, message }];
    let link = opened_link(handle(&mut zab, events)).expect("it reconnects");
    let events = invitation(link, later_epoch).into_iter();
    let effects = handle(&mut zab, events.take(if later_epoch > 3 { 3 } else { 2 }));
    (zab, link, effects)
}

#[test]
fn a_server_that_cannot_cut_its_log_asks_for_a_snapshot_unless_its_history_counts() {
    let reported = |epoch| {
        let (.., effects) = after_a_failed_truncation(epoch);
        effects.into_iter().find_map(|effect| {
            let Effect::Send { message, .. } = effect else {
                return None;
            };
            let Message::AckEpoch {
                current_epoch,
                last_zxid,
            } = message
            else {
                return None;
            };
            Some((current_epoch.is_some(), last_zxid))
        })
    };
    assert_eq!(reported(3), Some((false, Zxid::ZERO)));
    assert_eq!(reported(4), Some((true, Zxid::new(2, 1))));
}

#[test]
fn a_server_that_has_asked_for_a_snapshot_accepts_nothing_else() {
    let (mut zab, link, _) = after_a_failed_truncation(3);
    let message = Message::Diff {
        upto: Zxid::new(1, 6),
    };
    let effects = handle(&mut zab, [Event::Received { link, message }]);
    let closes = |effect: &Effect| matches!(effect, Effect::Link(LinkEffect::Close { .. }));
    assert!(effects.iter().any(closes));
}

#[test]
fn a_commit_mark_at_the_beginning_of_an_epoch_proves_no_loss() {
    for (commit_mark, expected) in [
        (Zxid::new(2, 0), CloseReason::NeedsSnapshot),
        (Zxid::new(2, 1), CloseReason::LostCommits),
    ] {
        let recovered = RecoveredState {
            accepted_epoch: 2,
            applied: Zxid::new(2, 1),
            commit_mark,
            ..recovered(ensemble(0, &[1, 2, 3], &[]))
        };
        let (mut zab, _) = started(config(ServerId(1)), recovered);
        let (link, to, active) = (LinkId(2), Zxid::new(1, 6), None);
        let received = |message| Event::Received { link, message };
        let events = [
            notified(3, PeerState::Leading, 1, 3, 6),
            notified(2, PeerState::Following, 1, 3, 6),
            Event::LinkOpened { link },
            received(Message::LeaderInfo {
                epoch: 2,
                active,
                proposed: None,
                kind: PeerKind::RooKeeper,
            }),
            received(Message::Trunc { to }),
        ];
        let closes = |effect: &Effect| matches!(effect, Effect::Link(LinkEffect::Close { why, .. }) if *why == expected);
        assert!(handle(&mut zab, events).iter().any(closes), "{expected}");
    }
}

#[test]
fn a_commit_of_an_epochs_beginning_lets_a_later_leader_truncate_the_whole_epoch() {
    let (voters, to) = (ensemble(0, &[1, 2, 3], &[]), Zxid::new(1, 3));
    let uncommitted = crate::Proposal {
        zxid: Zxid::new(2, 1),
        txn: "uncommitted".into(),
        ensemble: None,
    };
    let recovered = RecoveredState {
        accepted_epoch: 2,
        current_epoch: 2,
        unapplied: Vec::from([uncommitted]),
        ..recovered(voters.clone())
    };
    let (mut zab, _) = started(config(ServerId(1)), recovered);
    let join = |zab: &mut Zab, epoch| {
        let votes = [
            notified(3, PeerState::Leading, 1, 3, 3),
            notified(2, PeerState::Following, 1, 3, 3),
        ];
        let link = opened_link(handle(zab, votes)).expect("it connects");
        let message = Message::LeaderInfo {
            epoch,
            active: None,
            proposed: None,
            kind: PeerKind::RooKeeper,
        };
        let received = Event::Received { link, message };
        handle(zab, [Event::LinkOpened { link }, received]);
        link
    };
    let link = join(&mut zab, 2);
    let (epoch, upto, ensemble) = (2, Zxid::new(2, 0), voters);
    let messages = [
        Message::Diff { upto },
        Message::NewLeader { epoch, ensemble },
        Message::UpToDate,
    ];
    let events = messages.map(|message| Event::Received { link, message });
    handle(&mut zab, events);
    handle(&mut zab, [Event::LinkClosed { link }]);

    let (link, message) = (join(&mut zab, 3), Message::Trunc { to });
    let (which, epoch) = (EpochKind::Accepted, 3);
    let durable = Event::EpochDurable { which, epoch };
    let effects = handle(&mut zab, [durable, Event::Received { link, message }]);
    let last = effects.into_iter().find_map(|effect| {
        let Effect::File(FileEffect::Truncate { after }) = effect else {
            return None;
        };
        Some(after)
    });
    let last = last.expect("it truncates");
    handle(&mut zab, [Event::Truncated { last }]);
    assert_eq!(zab.status().last_proposed, to);
}

/// The leader may fail meanwhile, and this server may then be elected.
#[test]
fn a_learner_that_waits_while_the_cluster_id_may_change_must_repeat_its_handshake() {
    let installed = Event::SnapshotInstalled {
        link: LinkId(2),
        zxid: Zxid::ZERO,
        proposed: None,
    };
    let (which, epoch) = (EpochKind::Current, 1);
    for adoption in [installed, Event::EpochDurable { which, epoch }] {
        let (early, peer) = (LinkId(1), ServerId(2));
        let events = [Event::LinkAccepted { link: early, peer }, adoption];
        let closes = |effect: &Effect| matches!(effect, Effect::Link(LinkEffect::Close { link, .. }) if *link == early);
        assert!(handle(&mut emptied(), events).iter().any(closes));
    }
}

#[test]
fn a_snapshot_that_is_behind_the_history_begins_a_recovery() {
    for (zxid, expected) in [
        (Zxid::new(1, 5), Some(Cause::OldSnapshot)),
        (Zxid::new(3, 1), None),
    ] {
        let (mut zab, link, _) = after_a_failed_truncation(3);
        let message = Message::Snap { zxid };
        handle(
            &mut zab,
            [
                Event::Received { link, message },
                Event::SnapshotInstalled {
                    link,
                    zxid,
                    proposed: None,
                },
            ],
        );
        assert_eq!(zab.status().last_proposed, zxid);
        assert_eq!(zab.recovering().map(|it| it.cause), expected);
    }
}

#[test]
fn a_first_start_ends_although_the_only_server_with_an_epoch_has_become_an_observer() {
    let mut world = World::new(config(ServerId(0)));
    world.lists = true;
    let (first, second) = (ensemble(0, &[1, 2, 3], &[]), ensemble(0, &[1, 2], &[3]));
    for id in [1, 2, 3].map(ServerId) {
        world.add(id, &second);
        let node = world.nodes.get_mut(&id).unwrap();
        node.is_new = false;
        node.disk.accepted = 1;
        node.disk.current = u32::from(id == ServerId(3));
        node.disk.next = Some(first.clone());
    }
    for id in [1, 2, 3].map(ServerId) {
        world.start(id);
    }
    world.advance(60_000);
    assert!(world.leader().is_some());
}

#[test]
fn a_first_start_ends_although_the_lists_have_changed_before_all_have_activated_the_ensemble() {
    let lists: [(&[i64], &[i64]); 3] = [(&[1, 3], &[2]), (&[1, 2, 3], &[]), (&[3], &[1, 2])];
    let mut stuck = Vec::new();
    for first in [[1, 2], [2, 3]] {
        for (voters, observers) in lists {
            for activated in [0, 1, 2, 3] {
                let mut world = World::new(config(ServerId(0)));
                world.lists = true;
                for id in [1, 2, 3].map(ServerId) {
                    world.add(id, &ensemble(0, voters, observers));
                    let node = world.nodes.get_mut(&id).unwrap();
                    (node.is_new, node.disk.accepted, node.disk.current) = (false, 1, 1);
                    if id.0 == activated {
                        node.disk.ensemble = ensemble(0, &first, &[]);
                        node.disk.has_served = true;
                    } else {
                        node.disk.next = Some(ensemble(0, &first, &[]));
                    }
                }
                for id in [1, 2, 3].map(ServerId) {
                    world.start(id);
                }
                world.advance(10_000);
                stuck.extend(
                    world
                        .leader()
                        .is_none()
                        .then_some((first, voters, activated)),
                );
            }
        }
    }
    assert!(stuck.is_empty(), "{stuck:?}");
}

#[test]
fn a_learner_records_a_proposed_ensemble_before_a_snapshot_that_includes_it() {
    let proposed = ensemble(Zxid::new(1, 20).0, &[1, 2], &[]);
    for (counter, is_included) in [(19, false), (20, true)] {
        let (mut zab, _) = started(config(ServerId(1)), recovered(ensemble(0, &[1, 2, 3], &[])));
        let (link, which, epoch, zxid) = (LinkId(2), EpochKind::Accepted, 2, Zxid::new(1, counter));
        let message = Message::LeaderInfo {
            epoch,
            active: None,
            proposed: Some(proposed.clone()),
            kind: PeerKind::RooKeeper,
        };
        let discovery = [
            notified(3, PeerState::Leading, 1, 3, 20),
            notified(2, PeerState::Following, 1, 3, 20),
            Event::LinkOpened { link },
            Event::Received { link, message },
            Event::EpochDurable { which, epoch },
        ];
        handle(&mut zab, discovery);
        let message = Message::Snap { zxid };
        let effects = handle(&mut zab, [Event::Received { link, message }]);
        assert!(matches!(
            effects.last(),
            Some(Effect::InstallSnapshot { .. })
        ));
        let is_recorded = matches!(
            effects[0],
            Effect::File(FileEffect::PersistNextEnsemble { .. })
        );
        assert_eq!(is_recorded, is_included);
        handle(&mut zab, [Event::SnapshotFailed { link }]);
        assert_eq!(zab.last_seen_ensemble().version, 0);
    }
}

#[test]
fn a_quorum_that_needs_a_voter_with_initialize_begins_a_timeline() {
    let mut world = World::new(config(NO_VOTE));
    let [kept, absent, empty] = [1, 2, 3].map(ServerId);
    for id in [kept, absent, empty] {
        world.add(id, &ensemble(0, &[1, 2, 3], &[]));
    }
    world.start(kept);
    world.start(absent);
    world.advance(5_000);
    world.propose(absent, "first").expect("it leads");
    world.advance(100);
    world.crash(absent, 0);
    world.start(empty);
    world.advance(30_000);
    let start = world.zab(kept).status().last_branch.unwrap();
    assert_eq!(start.branch, Some(Branch::EmptyVoter));
}

#[test]
fn a_learner_counts_an_ensemble_that_only_the_snapshot_has_revealed() {
    let (mut zab, link, _) = after_a_failed_truncation(3);
    let zxid = Zxid::new(3, 1);
    let (message, proposed) = (
        Message::Snap { zxid },
        Some(ensemble(zxid.0, &[3, 4, 5], &[])),
    );
    handle(
        &mut zab,
        [
            Event::Received { link, message },
            Event::SnapshotInstalled {
                link,
                zxid,
                proposed,
            },
            Event::LinkClosed { link },
        ],
    );
    assert_eq!(zab.last_seen_ensemble().version, zxid.0);
    assert_eq!(
        zab.recovering().map(|it| it.cause),
        Some(Cause::OldSnapshot)
    );
}

#[test]
fn only_the_current_links_handshake_makes_a_history_unrelated() {
    let cases = [(1, 2, false), (2, 2, false), (2, 4, true), (3, 4, false)];
    for (position, reported, is_unrelated) in cases {
        let (mut zab, _) = started(config(ServerId(1)), recovered(ensemble(0, &[1, 2, 3], &[])));
        handle(
            &mut zab,
            [
                notified(3, PeerState::Leading, 1, 3, 6),
                notified(2, PeerState::Following, 1, 3, 6),
            ],
        );
        let (link, which, epoch) = (LinkId(4), EpochKind::Accepted, 3);
        let message = Message::LeaderInfo {
            epoch,
            active: None,
            proposed: None,
            kind: PeerKind::RooKeeper,
        };
        let mut events = Vec::from([
            Event::LinkClosed { link: LinkId(2) },
            Event::DeadlineReached,
            Event::LinkOpened { link },
            Event::Received { link, message },
            Event::EpochDurable { which, epoch },
        ]);
        let link = LinkId(reported);
        events.insert(position, Event::UnrelatedHistory { link });
        let (mut now, mut effects) = (Time(1), Vec::new());
        for event in events {
            if matches!(event, Event::DeadlineReached) {
                now = zab.next_deadline().unwrap();
            }
            zab.handle(now, event, &mut effects);
        }
        let Some(Effect::Send {
            message: Message::AckEpoch { last_zxid, .. },
            ..
        }) = effects.last()
        else {
            panic!("{effects:?}");
        };
        assert_eq!(
            *last_zxid == Zxid::ZERO,
            is_unrelated,
            "{position} {link:?}"
        );
    }
}

/// The candidate would continue the history under another cluster id, and two ids could be settled.
#[test]
fn a_candidate_cannot_fetch_an_unrelated_history_even_if_it_is_empty() {
    for is_unrelated in [false, true] {
        let recovered = RecoveredState {
            applied: Zxid::ZERO,
            ..recovered(ensemble(0, &[1, 2, 3], &[]))
        };
        let (mut zab, _) = started(config(ServerId(1)), recovered);
        let (link, which, epoch) = (LinkId(2), EpochKind::Accepted, 3);
        let received = |message| Event::Received { link, message };
        let mut events = Vec::from([
            notified(3, PeerState::Leading, 1, 3, 0),
            notified(2, PeerState::Following, 1, 3, 0),
        ]);
        events.extend(is_unrelated.then_some(Event::UnrelatedHistory { link }));
        events.extend([
            Event::LinkOpened { link },
            received(Message::LeaderInfo {
                epoch,
                active: None,
                proposed: None,
                kind: PeerKind::RooKeeper,
            }),
            Event::EpochDurable { which, epoch },
            received(Message::Fetch { after: Zxid::ZERO }),
        ]);
        let is_refusal = |effect: &Effect| {
            matches!(
                effect,
                Effect::Link(LinkEffect::Close {
                    why: CloseReason::LearnerAhead,
                    ..
                })
            )
        };
        let effects = handle(&mut zab, events);
        assert_eq!(effects.iter().any(is_refusal), is_unrelated, "{effects:?}");
    }
}
