//! Leaders with many pending requests.

use super::*;
use roo_zab::RecoveryStatus;

/// A leader with one client. The first transaction creates the client's session.
pub(super) fn with_client(config: Config) -> (Server, SessionId) {
    let mut leader = Server::leading(config);
    leader.handle(connecting(CONN, SessionId(0)));
    leader.ack(1);
    let session = leader.clients.connected[0];
    (leader, session)
}

/// A request to remove a server from the ensemble.
fn leave(server: &str) -> Vec<u8> {
    let mut body = Vec::new();
    jute::put_i32(&mut body, -1);
    jute::put_string(&mut body, server);
    jute::put_i32(&mut body, -1);
    jute::put_i64(&mut body, -1);
    body
}

/// Connects server 1, which has no history, and returns its link.
pub(super) fn comes(leader: &mut Server, observer: bool) -> LinkId {
    comes_on(leader, LinkId(3), observer)
}

fn comes_on(leader: &mut Server, link: LinkId, observer: bool) -> LinkId {
    let peer = ServerId(1);
    leader.zab(roo_zab::Event::LinkAccepted { link, peer });
    leader.link = link;
    leader.receive(Message::FollowerInfo {
        accepted_epoch: 0,
        config_version: 0,
        observer,
        recovery_status: RecoveryStatus::Intact,
        kind: PeerKind::RooKeeper,
        priority: 1,
        is_resuming: false,
        configured: None,
    });
    leader.receive(Message::AckEpoch {
        current_epoch: Some(0),
        last_zxid: Zxid::ZERO,
    });
    link
}

#[test]
fn a_write_committed_together_with_an_earlier_reconfiguration_is_applied_once() {
    let mut config = config();
    config.prepare.reconfig_enabled = true;
    let (mut leader, session) = with_client(config);
    leader.request_in(session, 1, op_code::RECONFIG, leave("1"));
    leader.request_in(session, 2, op_code::CREATE, create("/a-", 2));
    // One acknowledgement covers both.
    leader.ack(3);
    assert_eq!(
        leader.clients.replies,
        [(1, Zxid::new(1, 2)), (2, Zxid::new(1, 3))]
    );
    assert_eq!(leader.replica.outstanding(), 0);
    leader.request_in(session, 3, op_code::CREATE, create("/b", 0));
    leader.ack(4);
    assert_eq!(leader.clients.replies.last(), Some(&(3, Zxid::new(1, 4))));
    assert_eq!(leader.clients.replies.len(), 3);
    let config = leader.state.tree.find("/zookeeper/config").unwrap();
    let text = leader.state.tree.data(config).unwrap();
    assert!(!text.windows(8).any(|at| at == b"server.1"));
}

#[test]
fn snapshots_for_learners_wait_until_all_commits_are_applied() {
    let (mut leader, session) = with_client(quorum_reads());
    // The read waits for a quorum, and the committed write waits for the read.
    leader.request_in(session, 1, op_code::SYNC, root());
    leader.request_in(session, 2, op_code::CREATE, create("/a", 0));
    leader.ack(2);
    assert_eq!(leader.state.last_zxid(), Zxid::new(1, 1));
    let follower = leader.link;
    let link = comes(&mut leader, false);
    assert_eq!(leader.snapshots, []);
    let pings = leader.sent.iter().filter_map(|message| {
        if let PeerMessage::Zab(Message::Ping { round, .. }) = message {
            Some(*round)
        } else {
            None
        }
    });
    let round = pings.max().unwrap();
    leader.link = follower;
    leader.receive(Message::Pong { round });
    assert_eq!(leader.snapshots, [(link, Zxid::new(1, 2))]);
}

#[test]
fn an_ensemble_that_needs_observers_for_a_quorum_is_refused() {
    let mut config = config();
    config.prepare.reconfig_enabled = true;
    let (mut leader, session) = with_client(config);
    let follower = leader.link;
    comes(&mut leader, true);
    leader.ack(0);
    // Server 1 is an observer. It would have to reconnect as a voter before it can acknowledge
    // anything, but it would never learn that it's a voter.
    leader.request_in(session, 1, op_code::RECONFIG, leave("2"));
    leader.link = follower;
    leader.ack(2);
    assert_eq!(leader.clients.replies, [(1, Zxid::new(1, 2))]);
}

/// A leader whose ensemble's configurations no longer list server 1.
fn with_shorter_lists(config: Config) -> Server {
    let mut listed = Ensemble::clone(&ensemble());
    listed.members.remove(&ServerId(1));
    let mut leader = Server::leading_with(config, Some(Arc::new(listed)));
    leader.handle(Event::DeadlineReached);
    leader
}

#[test]
fn a_leader_short_of_memory_activates_the_configured_ensemble() {
    let mut config = config();
    config.prepare.max_tree_bytes = 0;
    let mut leader = with_shorter_lists(config);
    assert_eq!(leader.replica.ensemble_change_error(), None);
    leader.ack(1);
    let active = leader.replica.zab().unwrap().ensemble();
    assert!(!active.members.contains_key(&ServerId(1)));
}

#[test]
fn a_leader_says_why_it_cannot_propose_the_listed_ensemble() {
    let mut config = config();
    config.prepare.max_txn_bytes = 10;
    let leader = with_shorter_lists(config);
    let refused = leader.replica.ensemble_change_error();
    assert_eq!(refused, Some(ErrorCode::BAD_ARGUMENTS));
}

#[test]
fn a_leaders_read_does_not_wait_for_a_later_write() {
    let (mut leader, session) = with_client(quorum_reads());
    leader.request_in(session, 1, op_code::EXISTS, exists());
    leader.request_in(session, 2, op_code::CREATE, create("/a", 0));
    leader.request_in(session, 3, op_code::EXISTS, exists());
    leader.ack(2);
    assert_eq!(leader.clients.reads, []);
    // Answer both ping rounds before the shell applies anything.
    let link = leader.link;
    let mut sent = core::mem::take(&mut leader.sent);
    for _ in 0..2 {
        let asked = sent.drain(..).filter_map(|message| {
            let PeerMessage::Zab(Message::Ping { round, .. }) = message else {
                return None;
            };
            Some(round)
        });
        let round = asked.last().unwrap();
        let message = Message::Pong { round };
        let mut effects = Vec::new();
        let (now, state) = (leader.now, &leader.state);
        let event = Event::Zab(roo_zab::Event::Received { link, message });
        leader
            .replica
            .handle(now, WallTime(1_000), state, event, &mut effects);
        sent.extend(effects.into_iter().filter_map(|effect| {
            let Effect::Send { message, .. } = effect else {
                return None;
            };
            Some(message)
        }));
    }
    leader.execute(Vec::new());
    assert_eq!(leader.clients.reads, [1, 3]);
    assert_eq!(leader.clients.replies, [(2, Zxid::new(1, 2))]);
}

fn revalidate(session: SessionId) -> ToLeader {
    ToLeader::Revalidate {
        session,
        timeout_ms: 8000,
    }
}

fn request(session: SessionId, cxid: i32, path: &str) -> ToLeader {
    ToLeader::Request(ForwardedRequest {
        session,
        is_global: true,
        cxid,
        op: op_code::CREATE,
        body: create(path, 0).into(),
        ids: [].into(),
    })
}

#[test]
fn learners_may_forward_only_operations_of_clients() {
    let (mut leader, session) = with_client(config());
    leader.request_in(session, 1, op_code::CREATE, create("/a", 0));
    leader.ack(2);
    // The client moves to a follower.
    leader.hear_learner(revalidate(session));
    let mut body = Vec::new();
    jute::put_string(&mut body, "/a");
    for op in [op_code::DELETE_CONTAINER, op_code::ERROR, op_code::CHECK] {
        leader.hear_learner(ToLeader::Request(ForwardedRequest {
            session,
            is_global: true,
            cxid: 2,
            op,
            body: body.clone().into(),
            ids: [].into(),
        }));
    }
    leader.ack(5);
    assert_eq!(leader.state.last_zxid(), Zxid::new(1, 5));
    assert!(leader.state.tree.find("/a").is_some());
}

#[test]
fn requests_from_a_moved_sessions_earlier_server_are_not_executed() {
    let (mut leader, session) = with_client(config());
    // The client has moved from the follower to this server, and is now disconnected.
    leader.handle(Event::Disconnected {
        conn: CONN,
        session,
    });
    leader.hear_learner(request(session, 9, "/late"));
    leader.ack(2);
    assert_eq!(leader.state.last_zxid(), Zxid::new(1, 2));
    assert!(leader.state.tree.find("/late").is_none());
    // After this leader has confirmed the session, the follower owns it again.
    leader.hear_learner(revalidate(session));
    leader.hear_learner(request(session, 10, "/again"));
    leader.ack(4);
    assert!(leader.state.tree.find("/again").is_some());
}

#[test]
fn a_learner_that_exceeds_its_request_limit_is_disconnected() {
    let (mut leader, session) = with_client(Config {
        learner_request_bytes: 1000,
        ..config()
    });
    let follower = leader.link;
    let observer = comes(&mut leader, true);
    // The learner can't send requests before it is synchronised.
    leader.hear_learner(ToLeader::Sync);
    assert_eq!(leader.replica.outstanding(), 0);
    leader.ack(0);
    leader.cut.clear();
    for cxid in 1..=9 {
        leader.hear_learner(request(session, cxid, "/a"));
        leader.hear_learner(ToLeader::Sync);
    }
    let why = roo_zab::effect::CloseReason::TooManyRequests;
    assert_eq!(leader.cut, [(observer, why)]);
    assert_eq!(leader.replica.outstanding(), 3);
    assert_eq!(leader.replica.role(), Role::Leading { epoch: 1 });
    // Reconnecting doesn't help as long as nothing has been answered.
    let observer = comes_on(&mut leader, LinkId(5), true);
    leader.ack(0);
    leader.hear_learner(request(session, 10, "/a"));
    assert_eq!(leader.cut.last(), Some(&(observer, why)));
    leader.link = follower;
    leader.ack(3);
    assert_eq!(leader.replica.outstanding(), 0);
    let observer = comes_on(&mut leader, LinkId(7), true);
    leader.ack(0);
    leader.hear_learner(request(session, 11, "/a"));
    assert_ne!(leader.cut.last(), Some(&(observer, why)));
    assert_eq!(leader.replica.outstanding(), 1);
}

#[test]
fn a_leader_that_steps_down_expires_no_sessions() {
    let (mut leader, session) = with_client(config());
    let link = leader.link;
    leader.zab(roo_zab::Event::LinkClosed { link });
    assert_eq!(leader.replica.role(), Role::Looking);
    leader.sent.clear();
    leader.hear_learner(revalidate(session));
    assert_eq!(leader.sent, []);
}

#[test]
fn commits_are_applied_even_after_a_read_that_is_never_served() {
    let (mut leader, session) = with_client(quorum_reads());
    // No quorum confirms the read index, but the write after the read is committed anyway.
    leader.request_in(session, 1, op_code::SYNC, root());
    leader.request_in(session, 2, op_code::CREATE, create("/a", 0));
    leader.ack(2);
    assert_eq!(leader.state.last_zxid(), Zxid::new(1, 1));
    let link = leader.link;
    leader.zab(roo_zab::Event::LinkClosed { link });
    assert_eq!(leader.replica.role(), Role::Looking);
    assert_eq!(leader.state.last_zxid(), Zxid::new(1, 2));
    assert!(leader.state.tree.find("/a").is_some());
}

#[test]
fn requests_in_a_row_are_one_batch_but_a_reconfiguration_is_alone() {
    let mut config = config();
    config.prepare.reconfig_enabled = true;
    let (mut leader, session) = with_client(config);
    let mut effects = Vec::new();
    for xid in 1..=5 {
        let (op, body) = if xid == 3 {
            (op_code::RECONFIG, leave("1"))
        } else {
            (op_code::DELETE, delete())
        };
        let request = OrderedRequest {
            conn: CONN,
            session,
            xid,
            op,
            body: body.into(),
            ids: [acl::Id::new("super", "")].into(),
            arrived: Time(10),
        };
        leader.replica.handle_in_batch(
            leader.now,
            WallTime(1_000),
            &leader.state,
            Event::Requested(request),
            &mut effects,
        );
    }
    leader.replica.end_batch(&leader.state, &mut effects);
    let logged = effects.iter().filter_map(|it| {
        if let Effect::Append(batch) = it {
            Some(batch.count())
        } else {
            None
        }
    });
    assert_eq!(Vec::from_iter(logged), [2, 1, 2]);
    leader.execute(effects);
    // An acknowledgement may end within a batch.
    for counter in [2, 6] {
        leader.ack(counter);
        assert_eq!(leader.state.last_zxid().counter(), counter);
    }
}
