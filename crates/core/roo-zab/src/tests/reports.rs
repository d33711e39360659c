//! What a server concludes from the reports in notifications.

use std::vec::Vec;

use roo_proto::ids::{ServerId, Time, Zxid};
use roo_proto::recovery::{Cause, Position, Recovering};

use super::harness::{config, ensemble, notified, recovered, started};
use crate::effect::LinkEffect;
use crate::message::{PeerState, Report};
use crate::{Effect, Event, Notification, RecoveredState, Zab};

/// The notification of a looking server whose history ends at `counter`, like its candidate's.
fn vote(round: u64, leader: i64, counter: u32, reaches_receiver: bool) -> Notification {
    let Event::Notified { notification, .. } =
        notified(0, PeerState::Looking, round, leader, counter)
    else {
        panic!("not a notification");
    };
    let report = Report {
        suspicion: None,
        failed_epoch: 0,
        position: Position::of(Zxid::new(1, counter)),
        reaches_receiver,
        is_cut_off: false,
        is_forced: false,
    };
    Notification {
        report: Some(report),
        ..notification
    }
}

/// Handles an event, and returns the notifications that the server sends.
fn handle(zab: &mut Zab, now: u64, event: Event) -> Vec<Notification> {
    let mut effects = Vec::new();
    zab.handle(Time(now), event, &mut effects);
    let sent = effects.into_iter().filter_map(|effect| {
        let Effect::Link(LinkEffect::Notify { notification, .. }) = effect else {
            return None;
        };
        Some(notification)
    });
    sent.collect()
}

fn receive(zab: &mut Zab, now: u64, from: i64, notification: Notification) -> Vec<Notification> {
    let from = ServerId(from);
    handle(zab, now, Event::Notified { from, notification })
}

#[test]
fn a_server_stays_cut_off_if_the_winner_of_the_election_does_not_lead() {
    let voters = ensemble(0, &[1, 2, 3, 4, 5], &[]);
    let (mut zab, _) = started(config(ServerId(4)), recovered(voters));
    // Only server 3 can connect to this one.
    let vote_for_3 =
        |zab: &mut Zab, now, from, round| receive(zab, now, from, vote(round, 3, 3, from == 3));
    for now in [0, 400, 800] {
        for from in [1, 2, 3] {
            vote_for_3(&mut zab, now, from, 1);
        }
    }
    handle(&mut zab, 1_000, Event::DeadlineReached);
    assert_eq!(zab.status().leader, Some(ServerId(3)));

    let sent = [3, 1, 2].map(|from| vote_for_3(&mut zab, 1_001, from, 2));
    let reports = sent.iter().flatten().filter_map(|sent| sent.report);
    let are_cut_off: Vec<bool> = reports.map(|report| report.is_cut_off).collect();
    assert_eq!(zab.state(), PeerState::Looking);
    assert!(are_cut_off.contains(&true) && !are_cut_off.contains(&false));
}

#[test]
fn a_server_that_is_cut_off_only_follows_a_leader_that_it_can_reach() {
    let voters = ensemble(0, &[1, 2, 3, 4, 5], &[]);
    let (mut zab, _) = started(config(ServerId(1)), recovered(voters.clone()));
    let leading = Notification {
        state: PeerState::Leading,
        ensemble: voters,
        ..vote(1, 5, 3, true)
    };
    let (peer, connect_ms) = (ServerId(5), 1);
    handle(&mut zab, 0, Event::Unreachable { peer });
    for now in [0, 400, 800] {
        receive(&mut zab, now, 5, leading.clone());
    }
    assert_eq!(zab.status().leader, None);
    handle(&mut zab, 801, Event::Reachable { peer, connect_ms });
    receive(&mut zab, 802, 5, leading);
    assert_eq!(zab.status().leader, Some(peer));
}

#[test]
fn a_candidate_that_gave_up_while_it_was_dialled_gets_no_vote_until_it_is_reached() {
    let voters = ensemble(0, &[1, 2, 3], &[]);
    let (mut zab, mut effects) = started(config(ServerId(1)), recovered(voters));
    for from in [2, 3] {
        receive(&mut zab, 0, from, vote(1, 3, 3, true));
    }
    assert_eq!(zab.status().leader, Some(ServerId(3)));

    let (peer, notification) = (ServerId(3), vote(2, 3, 3, true));
    let gives_up = Event::Notified {
        from: peer,
        notification,
    };
    zab.handle(Time(499), gives_up, &mut effects);
    let is_redial = |effect: &Effect| matches!(effect, Effect::Link(LinkEffect::Redial { peer: to }) if *to == peer);
    assert!(effects.iter().any(is_redial), "{effects:?}");
    assert_eq!(zab.status().vote.leader, ServerId(1));
    let connect_ms = 1;
    handle(&mut zab, 500, Event::Reachable { peer, connect_ms });
    assert_eq!(zab.status().vote.leader, peer);
}

#[test]
fn a_removed_server_may_return_as_an_apache_server() {
    let voters = ensemble(0, &[1, 2, 3], &[]);
    let (mut zab, mut effects) = started(config(ServerId(1)), recovered(voters));
    receive(&mut zab, 0, 3, vote(1, 1, 3, true));
    assert!(zab.server.connectivity.sends_reports(ServerId(3)));
    let without_3 = ensemble(Zxid::new(1, 3).0, &[1, 2], &[]);
    zab.server.membership.activate(&without_3, &mut effects);
    handle(&mut zab, 1, notified(3, PeerState::Looking, 1, 3, 0));
    assert!(!zab.server.connectivity.sends_reports(ServerId(3)));
}

/// The vote of a server after the change that made server 3 an observer.
fn after_change(counter: u32) -> Notification {
    Notification {
        ensemble: ensemble(Zxid::new(1, 4).0, &[1, 2], &[3]),
        ..vote(2, 2, counter, true)
    }
}

/// A recovering server that has missed that change, and has received the vote of server 2. The ensemble in
/// its files has `version`.
fn recovering_before_change(version: Zxid) -> Zab {
    let (cause, highest_known_position) = (Cause::OldSnapshot, Position::of(Zxid::new(1, 3)));
    let recovering = RecoveredState {
        recovering: Some(Recovering {
            cause,
            highest_known_position,
        }),
        ..recovered(ensemble(version.0, &[1, 2, 3], &[]))
    };
    let mut config = config(ServerId(1));
    config.reconfig_enabled = true;
    let (mut zab, _) = started(config, recovering);
    for now in [0, 1] {
        receive(&mut zab, now, 2, after_change(5));
    }
    zab
}

#[test]
fn a_recovering_server_votes_once_a_former_voter_has_shown_that_it_is_not_ahead() {
    for (former_counter, votes) in [(5, true), (6, false)] {
        let mut zab = recovering_before_change(Zxid::ZERO);
        assert_eq!(zab.status().missing_voters, [ServerId(3)]);
        receive(&mut zab, 2, 3, after_change(former_counter));
        receive(&mut zab, 3, 2, after_change(5));
        assert_eq!(zab.status().leader, votes.then_some(ServerId(2)));
    }
}

#[test]
fn a_recovering_server_does_not_wait_for_the_voters_of_a_provably_older_ensemble() {
    let zab = recovering_before_change(Zxid::new(1, 1));
    assert_eq!(zab.status().leader, Some(ServerId(2)));
}

#[test]
fn a_deserted_candidate_does_not_wait_for_a_server_that_is_down() {
    let voters = ensemble(0, &[1, 2, 3], &[]);
    let (mut zab, _) = started(config(ServerId(3)), recovered(voters));
    handle(&mut zab, 0, Event::Unreachable { peer: ServerId(1) });
    let own = Notification {
        vote: zab.status().vote,
        ..vote(1, 3, 0, true)
    };
    receive(&mut zab, 0, 2, own);
    assert_eq!(zab.state(), PeerState::Leading);

    // Server 2 couldn't connect. The candidate's initLimit ends at 1,000 ms.
    receive(&mut zab, 100, 2, vote(2, 2, 0, false));
    handle(&mut zab, 900, Event::DeadlineReached);
    assert_eq!(zab.state(), PeerState::Looking);
}

#[test]
fn a_report_limits_the_time_to_connect_even_if_it_arrives_after_the_election() {
    let voters = ensemble(0, &[1, 2, 3], &[]);
    let (mut zab, _) = started(config(ServerId(1)), recovered(voters));
    receive(&mut zab, 0, 2, vote(1, 3, 3, true));
    handle(&mut zab, 200, Event::DeadlineReached);
    assert_eq!(zab.status().leader, Some(ServerId(3)));

    // This server's initLimit ends at 1,200 ms.
    receive(&mut zab, 201, 3, vote(1, 3, 3, true));
    handle(&mut zab, 1_100, Event::DeadlineReached);
    assert_eq!(zab.state(), PeerState::Looking);
}
