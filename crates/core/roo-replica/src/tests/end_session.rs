//! Sessions that an operator ends.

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
        cxid: 0,
        op: op_code::CLOSE_SESSION,
        body: Bytes::new(),
        ids: [].into(),
    }));
    leader.ack(2);
    assert!(leader.state.sessions().is_empty());
}
