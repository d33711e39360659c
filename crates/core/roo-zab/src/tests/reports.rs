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
        position: Position::of(Zxid::new(1, counter)),
        reaches_receiver,
        is_cut_off: false,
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
fn a_recovering_server_votes_once_a_former_voter_has_shown_that_it_is_not_ahead() {
    for (former_counter, votes) in [(5, true), (6, false)] {
        let (cause, had) = (Cause::OldSnapshot, Position::of(Zxid::new(1, 3)));
        let recovering = RecoveredState {
            recovering: Some(Recovering { cause, had }),
            ..recovered(ensemble(Zxid::new(1, 1).0, &[1, 2, 3], &[]))
        };
        let mut config = config(ServerId(1));
        config.reconfig_enabled = true;
        let (mut zab, _) = started(config, recovering);
        // This server has missed the change that made server 3 an observer.
        let after_change = |counter| Notification {
            ensemble: ensemble(Zxid::new(1, 4).0, &[1, 2], &[3]),
            ..vote(2, 2, counter, true)
        };
        for now in [0, 1] {
            receive(&mut zab, now, 2, after_change(5));
        }
        assert_eq!(zab.status().missing_voters, [ServerId(3)]);
        receive(&mut zab, 2, 3, after_change(former_counter));
        receive(&mut zab, 3, 2, after_change(5));
        assert_eq!(zab.status().leader, votes.then_some(ServerId(2)));
    }
}
