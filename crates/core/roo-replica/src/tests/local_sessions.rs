//! Local sessions, which only one server knows.

use super::*;

/// Connects a client, which gets a local session.
fn with_client(mut server: Server) -> (Server, SessionId) {
    server.handle(connecting(CONN, SessionId(0)));
    server.sent.clear();
    let session = server.clients.connected[0];
    (server, session)
}

fn locally() -> Config {
    Config {
        local_sessions: LocalSessions::On,
        ..config()
    }
}

#[test]
fn a_local_session_of_the_leader_is_unknown_elsewhere() {
    let (mut leader, session) = with_client(Server::leading(locally()));
    leader.hear_learner(ToLeader::Revalidate {
        session,
        timeout_ms: 8000,
    });
    let zxid = Zxid::new(1, 1);
    leader.receive(Message::Ack { zxid });
    assert!(matches!(
        leader.sent.last(),
        Some(PeerMessage::ToLearner(ToLearner::Revalidated {
            valid: false,
            ..
        }))
    ));
    // The client stays connected.
    leader.request_in(session, 1, op_code::DELETE, delete());
    assert_eq!(leader.clients.closed, []);
}

#[test]
fn an_error_after_a_write_is_answered_after_the_write() {
    let (mut leader, session) = with_client(Server::leading(locally()));
    leader.request_in(session, 1, op_code::DELETE, delete());
    leader.request_in(session, 2, op_code::CLOSE_SESSION, Vec::new());
    assert_eq!(leader.clients.replies, []);
    let zxid = Zxid::new(1, 1);
    leader.receive(Message::Ack { zxid });
    assert_eq!(leader.clients.replies, [(1, zxid), (2, zxid)]);
    assert_eq!(leader.clients.closed, [(CONN, CloseReason::SessionClosed)]);
}

/// Forwards a request of `SESSION` to the leader. Returns the error that is logged for it, if any.
fn forward(leader: &mut Server, is_global: bool, op: i32, body: Vec<u8>) -> Option<ErrorCode> {
    forward_in(leader, SESSION, is_global, op, body)
}

fn forward_in(
    leader: &mut Server,
    session: SessionId,
    is_global: bool,
    op: i32,
    body: Vec<u8>,
) -> Option<ErrorCode> {
    leader.hear_learner(ToLeader::Request(ForwardedRequest {
        session,
        is_global,
        cxid: 0,
        op,
        body: body.into(),
        ids: [].into(),
    }));
    let zxid = leader.replica.zab().unwrap().status().last_proposed;
    leader.receive(Message::Ack { zxid });
    let mut records = leader.sent.iter().filter_map(|message| {
        if let PeerMessage::Zab(Message::Proposal(batch)) = message {
            batch.proposals().last()
        } else {
            None
        }
    });
    let record = records.find(|proposal| proposal.zxid == zxid).unwrap();
    let (_, txn, _) = txn::decode_record(&record.txn).unwrap();
    let Txn::Error(code) = txn else { return None };
    Some(code)
}

#[test]
fn an_ended_session_is_not_taken_for_a_local_one() {
    let mut leader = Server::leading(locally());
    let timeout = 8000_i32.to_be_bytes().to_vec();
    forward(&mut leader, false, op_code::CREATE_SESSION, timeout);
    forward(&mut leader, false, op_code::CLOSE_SESSION, Vec::new());
    // This request was in transit when the session ended.
    let late = forward(&mut leader, false, op_code::CREATE, create("/a", 0));
    assert_eq!(late, Some(ErrorCode::SESSION_EXPIRED));
}

/// The session may have ended before this leader's election, or before many others.
#[test]
fn an_unknown_session_only_writes_if_it_may_be_local() {
    let mut leader = Server::leading(locally());
    let global = forward(&mut leader, true, op_code::CREATE, create("/a", 0));
    assert_eq!(global, Some(ErrorCode::SESSION_EXPIRED));
    let local = forward(&mut leader, false, op_code::CREATE, create("/a", 0));
    assert_eq!(local, None);
}

/// Apache ZooKeeper and RooKeeper 0.5 never say that a session is global.
#[test]
fn a_session_that_the_leader_created_is_not_a_learners_local_one() {
    let mut leader = Server::leading(locally());
    // Server 1 may be an observer, whose requests an Apache follower forwards.
    for (creator, error) in [(LEADER.0, Some(ErrorCode::SESSION_EXPIRED)), (1, None)] {
        let session = SessionKeys::new(creator, [7; 32]).next_id();
        let body = create("/a", 0);
        let logged = forward_in(&mut leader, session, false, op_code::CREATE, body);
        assert_eq!(logged, error);
    }
}
