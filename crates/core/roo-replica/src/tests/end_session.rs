//! Sessions that an operator ends.

use core::sync::atomic::{AtomicUsize, Ordering};

use roo_proto::txn::CreateTxn;
use roo_state::progress::Progress;

use super::leader::with_client;
use super::*;

const OPERATOR: ConnId = ConnId(9);

fn end(session: SessionId) -> Event {
    let (conn, xid) = (OPERATOR, 4);
    Event::SessionEnded { session, conn, xid }
}

#[test]
fn the_operator_is_answered_when_the_session_has_ended() {
    let (mut leader, session) = with_client(config());
    leader.handle(end(session));
    assert_eq!(leader.clients.replies, []);
    // A second request waits for the first.
    leader.handle(end(session));
    leader.ack(2);
    assert!(leader.state.sessions().is_empty());
    assert_eq!(leader.clients.replies, [(4, Zxid::new(1, 2)); 2]);
    let closed = [(CONN, CloseReason::SessionExpired)];
    assert_eq!(leader.clients.closed, closed);
    assert_eq!(leader.replica.outstanding(), 0);
}

#[test]
fn a_learner_asks_its_leader_to_end_any_session() {
    let mut learner = Server::following(config());
    learner.resume(Zxid::ZERO);
    learner.handle(end(SESSION));
    let Some(PeerMessage::ToLeader(ToLeader::Request(request))) = learner.sent.last() else {
        panic!("not sent: {:?}", learner.sent);
    };
    let sent = (request.session, request.cxid, request.op);
    assert_eq!(sent, (SESSION, 0, op_code::CLOSE_SESSION));
    learner.commit(1, 0, &Txn::CloseSession { paths: None });
    assert_eq!(learner.clients.replies, [(4, Zxid::new(1, 1))]);
    let closed = [(CONN, CloseReason::SessionExpired)];
    assert_eq!(learner.clients.closed, closed);
    assert_eq!(learner.replica.outstanding(), 0);
}

#[test]
fn a_leader_ends_the_session_of_another_servers_client() {
    let (mut leader, session) = with_client(config());
    leader.hear_learner(ToLeader::Request(ForwardedRequest {
        session,
        is_global: true,
        cxid: 0,
        op: op_code::CLOSE_SESSION,
        body: Bytes::new(),
        ids: [].into(),
    }));
    leader.ack(2);
    assert!(leader.state.sessions().is_empty());
}

#[test]
fn a_large_session_ends_in_slices_between_which_pings_are_answered() {
    let mut learner = Server::following(config());
    let calls = Arc::new(AtomicUsize::new(0));
    let counter = Arc::clone(&calls);
    learner.replica.set_progress(Progress::new(move || {
        _ = counter.fetch_add(1, Ordering::SeqCst)
    }));
    let create = |number| Txn::Create {
        op: op_code::CREATE,
        node: CreateTxn {
            path: alloc::format!("/{number}"),
            data: None,
            acl: [].into(),
            parent_cversion: number,
        },
        ephemeral: true,
    };
    learner.commit(1, 1, &Txn::Multi((1..5000).map(create).collect()));
    assert!(
        calls.load(Ordering::SeqCst) > 0,
        "the multi shows no progress"
    );

    learner.clients.pause_after = Some(1);
    let paths = Some((1..1000).map(|it| alloc::format!("/{it}")).collect());
    learner.commit(2, 0, &Txn::CloseSession { paths });
    learner.commit(3, 2, &Txn::Error(ErrorCode::NO_NODE));
    learner.ping(7);
    assert!(matches!(
        learner.sent.last(),
        Some(PeerMessage::Zab(Message::Pong { round: 7 }))
    ));
    assert!(learner.state.is_mid_transaction());
    assert_eq!(learner.state.last_zxid(), Zxid::new(1, 1));

    // A new role only begins between two transactions.
    learner.zab(roo_zab::Event::LinkClosed { link: learner.link });
    assert!(!learner.state.is_mid_transaction());
    assert_eq!(
        (learner.state.last_zxid(), learner.state.ephemeral_count()),
        (Zxid::new(1, 3), 0)
    );
}
