//! Learners that receive the leader's answers in a different order than they sent the requests.

use super::*;

const SECOND: ConnId = ConnId(2);

#[test]
fn requests_from_before_a_session_was_resumed_block_nothing() {
    let mut learner = Server::following(config());
    learner.resume(Zxid::ZERO);
    learner.request_delete(1);
    // The client reconnects immediately. The leader has proposed its request, but not committed it.
    learner.handle(Event::Disconnected {
        conn: CONN,
        session: SESSION,
    });
    learner.handle(connecting(SECOND, SESSION));
    learner.hear_leader(revalidated(Zxid::new(1, 1)));
    learner.commit(1, 1, &refusal());
    assert_eq!(learner.replica.outstanding(), 0);
}

#[test]
fn a_commit_that_overtakes_the_answer_to_a_sync_serves_the_sync_first() {
    let mut learner = Server::following(config());
    learner.resume(Zxid::ZERO);
    learner.request(1, op_code::SYNC, root());
    learner.request_delete(2);
    learner.request(3, op_code::SYNC, root());
    learner.commit(1, 2, &refusal());
    assert_eq!(learner.clients.reads, [1]);
    assert_eq!(learner.clients.replies, [(2, Zxid::new(1, 1))]);
    // This is the answer to the first `sync`.
    learner.hear_leader(ToLearner::SyncDone);
    assert_eq!(learner.clients.reads, [1]);
    learner.hear_leader(ToLearner::SyncDone);
    assert_eq!(learner.clients.reads, [1, 3]);
}

#[test]
fn a_sync_shows_the_commits_that_arrive_in_the_same_batch() {
    let mut learner = Server::following(config());
    learner.resume(Zxid::ZERO);
    learner.request(1, op_code::SYNC, root());
    learner.request(2, op_code::EXISTS, exists());
    let zxid = learner.hear_proposal(1, 7, &refusal(), None);
    let (link, message) = (learner.link, Message::Commit { zxid });
    learner.handle_together([
        Event::Zab(roo_zab::Event::Received { link, message }),
        Event::FromLeader {
            link,
            message: ToLearner::SyncDone,
        },
    ]);
    assert_eq!(learner.clients.reads, [1, 2]);
    assert_eq!(learner.clients.seen, [zxid, zxid]);
}

#[test]
fn a_commit_that_overtakes_a_read_index_serves_the_read_first() {
    let mut learner = Server::following(quorum_reads());
    learner.resume(Zxid::ZERO);
    learner.request(1, op_code::EXISTS, exists());
    learner.request_delete(2);
    learner.commit(1, 2, &refusal());
    assert_eq!(learner.clients.reads, [1]);
    assert_eq!(learner.clients.replies, [(2, Zxid::new(1, 1))]);
    let zxid = Zxid::new(1, 1);
    learner.hear_leader(ToLearner::ReadIndexed { id: 1, zxid });
    assert_eq!(learner.replica.outstanding(), 0);
}

#[test]
fn of_two_simultaneous_connections_of_a_session_the_later_one_stays() {
    let mut learner = Server::following(config());
    learner.handle(connecting(CONN, SESSION));
    learner.handle(connecting(SECOND, SESSION));
    learner.hear_leader(revalidated(Zxid::ZERO));
    learner.hear_leader(revalidated(Zxid::ZERO));
    assert_eq!(learner.clients.connected, [SESSION, SESSION]);
    assert_eq!(learner.clients.closed, [(CONN, CloseReason::SessionMoved)]);
}

#[test]
fn a_state_being_replaced_is_not_read() {
    let mut server = Server::started(
        Config {
            read_only_after_ms: Some(2000),
            ..config()
        },
        ServerId(1),
        None,
    );
    server.now = Time(3000);
    server.handle(Event::DeadlineReached);
    assert_eq!(server.replica.role(), Role::ReadOnly);
    server.finds_its_leader();
    let zxid = Zxid::new(1, 1);
    server.receive(Message::Snap { zxid });
    assert_eq!(server.clients.roles, [Role::ReadOnly, Role::Looking]);
    // The installation takes a long time.
    server.now = Time(9000);
    server.handle(Event::DeadlineReached);
    assert_eq!(server.replica.role(), Role::Looking);
    let link = server.link;
    server.zab(roo_zab::Event::SnapshotFailed { link });
    server.handle(Event::DeadlineReached);
    assert_eq!(server.replica.role(), Role::ReadOnly);
}

#[test]
fn the_end_of_an_expired_session_answers_no_request_with_xid_0() {
    let mut learner = Server::following(config());
    learner.resume(Zxid::ZERO);
    learner.request_delete(0);
    // The leader has ended the session before receiving the request.
    learner.commit(1, 0, &Txn::CloseSession { paths: None });
    assert_eq!(learner.clients.replies, []);
    let closed = [(CONN, CloseReason::SessionExpired)];
    assert_eq!(learner.clients.closed, closed);
    learner.commit(2, 0, &Txn::Error(ErrorCode::SESSION_EXPIRED));
    assert_eq!(learner.replica.outstanding(), 0);
}

#[test]
fn a_client_whose_xids_start_at_0_learns_that_its_session_has_ended() {
    let mut learner = Server::following(config());
    learner.resume(Zxid::ZERO);
    learner.request(0, op_code::CLOSE_SESSION, Vec::new());
    learner.commit(1, 0, &Txn::CloseSession { paths: None });
    assert_eq!(learner.clients.replies, [(0, Zxid::new(1, 1))]);
}

/// The types of the messages that need an answer from the leader.
fn requests(learner: &Server) -> Vec<&'static str> {
    let name = |message: &PeerMessage| {
        let PeerMessage::ToLeader(question) = message else {
            return None;
        };
        match question {
            ToLeader::Request(_) => Some("request"),
            ToLeader::Sync => Some("sync"),
            ToLeader::Revalidate { .. } => Some("revalidate"),
            ToLeader::Touched { .. }
            | ToLeader::Renew { .. }
            | ToLeader::ReadIndex { .. }
            | ToLeader::Digest { .. }
            | ToLeader::WatchesEnded { .. }
            | ToLeader::DigestMismatch => None,
        }
    };
    learner.sent.iter().filter_map(name).collect()
}

#[test]
fn requests_beyond_the_leaders_limit_are_queued_in_order() {
    let mut learner = Server::following(Config {
        // Half of this is enough for two of these requests.
        learner_request_bytes: 1200,
        ..config()
    });
    learner.resume(Zxid::ZERO);
    learner.sent.clear();
    for xid in 1..=3 {
        learner.request_delete(xid);
    }
    learner.request(4, op_code::SYNC, root());
    // The leader must not confirm the session before it has received the session's earlier
    // requests.
    learner.handle(connecting(SECOND, SESSION));
    assert_eq!(requests(&learner), ["request"; 2]);
    learner.commit(1, 1, &refusal());
    assert_eq!(requests(&learner), ["request"; 3]);
    learner.commit(2, 2, &refusal());
    assert_eq!(requests(&learner)[3..], ["sync"]);
    learner.commit(3, 3, &refusal());
    assert_eq!(requests(&learner)[3..], ["sync", "revalidate"]);
    learner.hear_leader(ToLearner::SyncDone);
    assert_eq!(learner.replica.outstanding(), 0);
    learner.request_delete(5);
    assert_eq!(requests(&learner).len(), 5);
    learner.hear_leader(revalidated(Zxid::new(1, 3)));
    learner.handle(Event::Disconnected {
        conn: SECOND,
        session: SESSION,
    });
}

#[test]
fn a_request_larger_than_the_limit_is_sent_alone() {
    let mut learner = Server::following(Config {
        learner_request_bytes: 10,
        ..config()
    });
    learner.resume(Zxid::ZERO);
    learner.sent.clear();
    learner.request_delete(1);
    learner.request_delete(2);
    assert_eq!(requests(&learner), ["request"]);
    learner.commit(1, 1, &refusal());
    assert_eq!(requests(&learner), ["request"; 2]);
}

#[test]
fn digests_are_compared_once_a_learner_is_up_to_date() {
    let wrong = Some(TxnDigest {
        version: txn::DIGEST_VERSION,
        tree_digest: 1,
    });
    let mut learner = Server::started(config(), ServerId(1), None);
    learner.finds_its_leader();
    let upto = Zxid::new(1, 1);
    learner.receive(Message::Diff { upto });
    learner.commit_with(1, 1, &refusal(), wrong);
    learner.receive(Message::NewLeader {
        epoch: 1,
        ensemble: ensemble(),
    });
    learner.receive(Message::UpToDate);
    assert_eq!(learner.state.last_zxid(), upto);
    assert_eq!(learner.clients.mismatches, []);
    learner.commit_with(2, 2, &refusal(), wrong);
    assert_eq!(learner.clients.mismatches, [Zxid::new(1, 2)]);
}
