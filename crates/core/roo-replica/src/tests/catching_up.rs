//! A learner that has many committed transactions to apply.

use super::*;

/// A learner that applies two transactions at a time, and has just been told to apply `count`.
fn behind(count: u32) -> Server {
    let mut learner = Server::started(config(), ServerId(1), None);
    learner.clients.pause_after = Some(2);
    learner.finds_its_leader();
    learner.receive(Message::Diff { upto: Zxid::ZERO });
    (1..=count).for_each(|counter| learner.commit(counter, 0, &refusal()));
    learner.receive(Message::NewLeader {
        epoch: 1,
        ensemble: ensemble(),
    });
    learner.receive(Message::UpToDate);
    learner
}

#[test]
fn a_learner_answers_pings_while_it_applies_its_backlog_and_serves_afterwards() {
    let mut learner = behind(7);
    learner.ping(1);
    let pong = PeerMessage::Zab(Message::Pong { round: 1 });
    assert_eq!(learner.sent.last(), Some(&pong));
    assert_eq!(learner.state.last_zxid(), Zxid::new(1, 4));
    assert_eq!(learner.replica.role(), Role::Looking);

    while learner.replica.can_commit() {
        learner.execute(Vec::new());
    }
    assert_eq!(learner.state.last_zxid(), Zxid::new(1, 7));
    assert!(matches!(learner.replica.role(), Role::Learning { .. }));
}

#[test]
fn the_backlog_shrinks_even_if_more_arrives_than_is_applied_between_pauses() {
    let mut learner = behind(100);
    let mut backlog = || {
        let last = learner.replica.zab().unwrap().status().delivered.counter();
        let link = learner.link;
        let mut effects = Vec::new();
        for counter in last + 1..=last + 10 {
            let proposal = proposal(counter, 0, &refusal(), None);
            let zxid = proposal.zxid;
            for message in [Message::Proposal(proposal.into()), Message::Commit { zxid }] {
                let event = Event::Zab(roo_zab::Event::Received { link, message });
                let (now, state) = (learner.now, &learner.state);
                (learner.replica).handle(now, WallTime(1_000), state, event, &mut effects);
            }
        }
        // Without the reports of the disk, which would lead to more commits.
        learner.execute(Vec::new());
        last + 10 - learner.state.last_zxid().counter()
    };
    let (first, second) = (backlog(), backlog());
    assert!(
        0 < second && second < first && first < 98,
        "{first}, {second}"
    );
}

#[test]
fn a_learner_that_loses_its_leader_applies_its_whole_backlog() {
    let mut learner = behind(100);
    let link = learner.link;
    learner.zab(roo_zab::Event::LinkClosed { link });
    assert_eq!(learner.state.last_zxid(), Zxid::new(1, 100));
    assert_eq!(learner.replica.role(), Role::Looking);
}
