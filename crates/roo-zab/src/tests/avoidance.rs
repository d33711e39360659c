//! When a server votes again for a leader that it couldn't reach.

use std::vec::Vec;

use roo_proto::ids::{ServerId, Time};

use super::harness::{config, ensemble, notified, recovered, started};
use crate::message::PeerState::Looking;
use crate::{Event, Zab};

/// When server 1 gives up its first leader.
const GAVE_UP: Time = Time(1_000);

/// Server 1 of three, which couldn't reach server 3 and has its vote in the second round.
fn avoiding_server_3() -> Zab {
    let three = recovered(ensemble(0, &[1, 2, 3], &[]));
    let (mut zab, mut effects) = started(config(ServerId(1)), three);
    for from in [3, 2] {
        zab.handle(Time(0), notified(from, Looking, 1, 3, 3), &mut effects);
    }
    zab.handle(GAVE_UP, Event::DeadlineReached, &mut effects);
    zab.handle(GAVE_UP, notified(3, Looking, 2, 3, 3), &mut effects);
    assert_eq!(zab.status().vote.leader, ServerId(1));
    zab
}

#[test]
fn a_leader_is_no_longer_avoided_once_it_is_needed_for_a_quorum() {
    let leaves = Event::Unreachable { peer: ServerId(2) };
    let supports_it = notified(2, Looking, 2, 3, 3);
    for event in [leaves, supports_it] {
        let mut zab = avoiding_server_3();
        zab.handle(GAVE_UP, event, &mut Vec::new());
        assert_eq!(zab.status().leader, Some(ServerId(3)));
    }
}

#[test]
fn a_leader_is_only_avoided_for_four_attempts() {
    let mut zab = avoiding_server_3();
    let mut now = GAVE_UP;
    while zab.status().vote.leader != ServerId(3) && now < Time(60_000) {
        now = zab.next_deadline().unwrap();
        zab.handle(now, Event::DeadlineReached, &mut Vec::new());
    }
    assert_eq!(now.millis_since(GAVE_UP), 4 * 1_200);
}
