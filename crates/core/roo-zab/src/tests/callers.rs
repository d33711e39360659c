//! Which learners without credentials get the data.

use std::boxed::Box;
use std::sync::Arc;
use std::vec::Vec;

use roo_proto::ensemble::Ensemble;
use roo_proto::ids::{ServerId, Time, Zxid};

use super::harness::{World, config, ensemble, follower_info};
use crate::effect::{CloseReason, LinkEffect};
use crate::message::{LinkId, NO_VOTE, PeerKind};
use crate::{Effect, Event, Message, Zab};

const NEW: ServerId = ServerId(4);
const LINK: LinkId = LinkId(9_001);

/// The leader of three servers, apart from its world.
struct Leader {
    zab: Zab,
    now: Time,
    /// The follower that is down.
    absent: ServerId,
    effects: Vec<Effect>,
}

impl Leader {
    fn new(reconfig_enabled: bool) -> Self {
        let mut config = config(NO_VOTE);
        config.reconfig_enabled = reconfig_enabled;
        let (mut world, [leader, _, absent]) = World::after_first_write(config, 100);
        world.crash(absent, usize::MAX);
        world.advance(100);
        Self {
            zab: world.zab(leader).clone(),
            now: world.now,
            absent,
            effects: Vec::new(),
        }
    }

    fn handle(&mut self, event: Event) {
        self.zab.handle(self.now, event, &mut self.effects);
    }

    /// Connects without credentials, and answers the leader's question about the addresses.
    fn claim(&mut self, link: LinkId, peer: ServerId, message: Message, is_vouched: bool) {
        self.handle(Event::LinkClaimed { link, peer });
        self.handle(Event::Received { link, message });
        let asks = |it: &Effect| matches!(it, Effect::Link(LinkEffect::Verify { link: at, .. }) if *at == link);
        if self.effects.iter().any(asks) {
            self.handle(Event::LinkVerified { link, is_vouched });
        }
    }

    /// Lets a heartbeat pass, accepts the epoch on [`LINK`], and returns whether the leader sends data.
    fn follows(&mut self) -> bool {
        self.heartbeat();
        let message = Message::AckEpoch {
            current_epoch: Some(0),
            last_zxid: Zxid::ZERO,
        };
        self.handle(Event::Received {
            link: LINK,
            message,
        });
        self.zab.status().links.iter().any(|it| it.link == LINK)
    }

    fn heartbeat(&mut self) {
        self.now = self.zab.next_deadline().unwrap();
        self.handle(Event::DeadlineReached);
    }

    fn sent(&self) -> Vec<&Message> {
        let sent = self.effects.iter().filter_map(|it| {
            let Effect::Send { link, message } = it else {
                return None;
            };
            (*link == LINK).then_some(message)
        });
        sent.collect()
    }

    fn has_sent_away(&self) -> bool {
        self.effects.iter().any(|it| {
            matches!(
                it,
                Effect::Link(LinkEffect::Close {
                    link: LINK,
                    why: CloseReason::Unproven(_)
                })
            )
        })
    }
}

fn info(list: Option<Arc<Ensemble>>, software: PeerKind) -> Message {
    let mut message = follower_info(0);
    if let Message::FollowerInfo {
        configured, kind, ..
    } = &mut message
    {
        (*configured, *kind) = (list, software);
    }
    message
}

fn four() -> Arc<Ensemble> {
    ensemble(0, &[1, 2, 3, 4], &[])
}

#[test]
fn an_unproven_caller_only_learns_who_leads() {
    for is_member in [false, true] {
        let mut leader = Leader::new(false);
        let peer = if is_member { leader.absent } else { NEW };
        // Neither its own list nor a later epoch counts.
        let mut message = info(Some(four()), PeerKind::Apache);
        if let Message::FollowerInfo { accepted_epoch, .. } = &mut message {
            *accepted_epoch = 99;
        }
        leader.claim(LINK, peer, message, !is_member);
        assert!(!leader.follows());
        leader.heartbeat();
        assert!(matches!(leader.sent()[..], [Message::LeaderInfo { .. }]));
        assert!(leader.has_sent_away() && leader.zab.next_zxid().is_some());
    }
}

#[test]
fn a_member_follows_if_its_address_vouches_for_it() {
    let mut leader = Leader::new(false);
    leader.claim(LINK, leader.absent, follower_info(0), true);
    assert!(leader.follows());
}

#[test]
fn the_list_of_a_proven_member_admits_a_new_server_for_as_long_as_that_member_follows() {
    for is_vouched in [true, false] {
        let (mut leader, member) = (Leader::new(false), LinkId(9_003));
        leader.claim(
            member,
            leader.absent,
            info(Some(four()), PeerKind::RooKeeper),
            is_vouched,
        );
        leader.claim(LINK, NEW, follower_info(0), true);
        assert_eq!(leader.follows(), is_vouched);
        leader.handle(Event::LinkClosed { link: member });
        leader.heartbeat();
        assert!(leader.has_sent_away());
    }
}

#[test]
fn a_waiting_command_lists_its_server() {
    let mut leader = Leader::new(false);
    let line = Box::new(four().members[&NEW].clone());
    leader.handle(Event::MemberExpected { id: NEW, line });
    leader.claim(LINK, NEW, follower_info(0), true);
    assert!(leader.follows());
}

#[test]
fn anybody_follows_with_reconfig_enabled() {
    let mut leader = Leader::new(true);
    leader.claim(LINK, NEW, follower_info(0), false);
    assert!(leader.follows());
}

#[test]
fn anybody_follows_while_a_member_runs_apache() {
    let (mut leader, member) = (Leader::new(false), LinkId(9_003));
    leader.claim(member, leader.absent, info(None, PeerKind::Apache), true);
    leader.claim(LINK, NEW, follower_info(0), false);
    assert!(leader.follows());
    leader.handle(Event::LinkClosed { link: member });
    leader.heartbeat();
    assert!(leader.has_sent_away());
}
