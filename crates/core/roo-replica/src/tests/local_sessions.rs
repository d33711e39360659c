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

#[test]
fn an_ended_session_is_not_taken_for_a_local_one() {
    let mut leader = Server::leading(locally());
    let mut asks = |cxid: i32, op: i32, body: Vec<u8>| {
        leader.hear_learner(ToLeader::Request(ForwardedRequest {
            session: SESSION,
            cxid,
            op,
            body: body.into(),
            ids: [].into(),
        }));
        let zxid = leader.replica.zab().unwrap().status().last_proposed;
        leader.receive(Message::Ack { zxid });
        zxid
    };
    let timeout = 8000_i32.to_be_bytes().to_vec();
    asks(0, op_code::CREATE_SESSION, timeout);
    asks(0, op_code::CLOSE_SESSION, Vec::new());
    // This request was in transit when the session ended.
    let late = asks(3, op_code::DELETE, delete());
    let mut records = leader.sent.iter().filter_map(|message| {
        if let PeerMessage::Zab(Message::Proposal(batch)) = message {
            batch.proposals().last()
        } else {
            None
        }
    });
    let record = records.find(|proposal| proposal.zxid == late).unwrap();
    let (_, txn, _) = txn::decode_record(&record.txn).unwrap();
    assert_eq!(txn, Txn::Error(ErrorCode::SESSION_EXPIRED));
}
