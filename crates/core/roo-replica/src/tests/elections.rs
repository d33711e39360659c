//! Clients that stay connected while the leader changes, and the lease that limits this.

use super::leader::with_client;
use super::*;

/// `syncLimit`, which is less than two thirds of the session's timeout.
const LEASE_MS: u64 = 5000;

impl Server {
    /// Follows server 3 in an epoch. `missed` are the session's transactions that it gets on the way.
    pub(super) fn rejoins(&mut self, epoch: u32, kind: PeerKind, missed: &[(u32, i32, Txn)]) {
        self.finds_leader_of(epoch, kind);
        let upto = self.state.last_zxid();
        self.receive(Message::Diff { upto });
        for (counter, cxid, txn) in missed {
            self.commit(*counter, *cxid, txn);
        }
        let ensemble = ensemble();
        self.receive(Message::NewLeader { epoch, ensemble });
        self.sent.clear();
        self.receive(Message::UpToDate);
    }

    pub(super) fn loses_link(&mut self) {
        let link = self.link;
        self.zab(roo_zab::Event::LinkClosed { link });
    }

    /// The cxids of the writes that it has sent.
    fn forwarded(&self) -> Vec<i32> {
        let cxid = |message: &PeerMessage| {
            let PeerMessage::ToLeader(ToLeader::Request(request)) = message else {
                return None;
            };
            Some(request.cxid)
        };
        self.sent.iter().filter_map(cxid).collect()
    }
}

/// A follower whose client has sent writes with these xids when the link breaks.
fn interrupted(xids: &[i32]) -> Server {
    let mut learner = Server::started(config(), ServerId(1), None);
    learner.rejoins(1, PeerKind::RooKeeper, &[]);
    learner.resume(Zxid::ZERO);
    learner.commit(1, 9, &refusal());
    xids.iter().for_each(|xid| learner.request_delete(*xid));
    learner.loses_link();
    learner.clients.releases = 0;
    learner
}

#[test]
fn writes_in_the_new_history_are_answered_and_the_others_sent_again() {
    // The client's xids needn't be unique.
    let mut learner = interrupted(&[5, 5, 6]);
    learner.request_delete(7);
    learner.rejoins(2, PeerKind::RooKeeper, &[(2, 5, refusal())]);
    assert_eq!(learner.clients.replies, [(5, Zxid::new(1, 2))]);
    assert_eq!(learner.forwarded(), [5, 6, 7]);
    assert_eq!(
        (learner.clients.releases, &learner.clients.closed[..]),
        (0, &[][..])
    );
}

#[test]
fn the_same_leader_first_commits_what_it_has_from_the_earlier_link() {
    let mut learner = interrupted(&[5, 6]);
    learner.rejoins(1, PeerKind::RooKeeper, &[]);
    assert_eq!(learner.forwarded(), []);
    learner.commit(2, 5, &refusal());
    learner.hear_leader(ToLearner::SyncDone);
    assert_eq!(learner.clients.replies, [(5, Zxid::new(1, 2))]);
    assert_eq!(learner.forwarded(), [6]);
}

#[test]
fn writes_of_a_session_that_has_moved_are_not_sent_again() {
    let mut learner = interrupted(&[5]);
    learner.rejoins(
        2,
        PeerKind::RooKeeper,
        &[(2, 0, Txn::CreateSession { timeout_ms: 8000 })],
    );
    assert_eq!(learner.forwarded(), []);
    assert_eq!(learner.clients.closed[0], (CONN, CloseReason::SessionMoved));
}

/// Without a global session, the ephemeral node would never be deleted.
#[test]
fn a_refusal_to_move_a_local_session_is_not_taken_for_its_upgrade() {
    let upgrading = || Config {
        local_sessions: LocalSessions::Upgrading,
        ..config()
    };
    let mut learner = Server::started(upgrading(), ServerId(1), None);
    learner.rejoins(1, PeerKind::RooKeeper, &[]);
    learner.handle(connecting(CONN, SessionId(0)));
    let session = learner.clients.connected[0];
    learner.request_in(session, 1, op_code::CREATE, create("/e", 1));

    // The client's earlier attempt to resume the session elsewhere reaches the leader first.
    let mut leader = Server::leading(upgrading());
    let timeout_ms = 8000;
    leader.hear_learner(ToLeader::Revalidate {
        session,
        timeout_ms,
    });
    let refusal = leader.sent.iter().find_map(|message| {
        let PeerMessage::Zab(proposal @ Message::Proposal(_)) = message else {
            return None;
        };
        Some(proposal.clone())
    });
    learner.receive(refusal.unwrap());
    let zxid = Zxid::new(1, 1);
    learner.receive(Message::Commit { zxid });

    learner.loses_link();
    learner.rejoins(2, PeerKind::RooKeeper, &[]);
    assert_eq!(learner.forwarded(), [0, 1]);
}

#[test]
fn an_apache_leader_or_a_snapshot_closes_all_connections() {
    let mut learner = interrupted(&[5]);
    learner.rejoins(2, PeerKind::Apache, &[]);
    assert_eq!((learner.clients.releases, learner.forwarded()), (1, vec![]));

    let mut learner = interrupted(&[5]);
    learner.finds_leader_of(2, PeerKind::RooKeeper);
    let zxid = Zxid::new(2, 0);
    learner.receive(Message::Snap { zxid });
    assert_eq!(
        (learner.clients.releases, learner.replica.outstanding()),
        (1, 0)
    );
}

#[test]
fn without_a_leader_a_connection_is_closed_when_the_lease_ends() {
    let mut learner = interrupted(&[]);
    learner.run(LEASE_MS - 1, |_| {});
    assert_eq!(learner.clients.closed, []);
    learner.run(1, |_| {});
    assert_eq!(learner.clients.closed, [(CONN, CloseReason::LeaseLapsed)]);
}

#[test]
fn a_follower_keeps_its_clients_only_while_the_leader_renews_its_lease() {
    let mut learner = interrupted(&[]);
    learner.rejoins(1, PeerKind::RooKeeper, &[]);
    let ping = |learner: &mut Server| learner.ping(1);
    learner.run(3 * LEASE_MS, |learner| {
        ping(learner);
        let at = learner.now;
        learner.hear_leader(ToLearner::Renewed { at });
    });
    assert_eq!(learner.clients.closed, []);
    // While the leader is alive, only the session's timeout limits the lease, and `syncLimit` doesn't.
    learner.run(LEASE_MS, ping);
    assert_eq!(learner.clients.closed, []);
    learner.run(8000 * 2 / 3 - LEASE_MS, ping);
    assert!(learner.replica.role().is_serving());
    assert_eq!(learner.clients.closed, [(CONN, CloseReason::LeaseLapsed)]);
}

#[test]
fn after_a_pause_requests_wait_and_connections_close_only_without_a_renewal() {
    for is_renewed in [true, false] {
        let mut learner = interrupted(&[]);
        learner.rejoins(1, PeerKind::RooKeeper, &[]);
        learner.now.0 += LEASE_MS + 200;
        let at = learner.now;
        learner.run(1000, |learner| learner.ping(1));
        if is_renewed {
            learner.hear_leader(ToLearner::Renewed { at });
        }
        assert_eq!(learner.clients.closed, []);
        let lease = learner.replica.lease();
        assert_eq!(lease.covers(8000, at, learner.now), is_renewed);
        learner.run(400, |learner| learner.ping(1));
        assert_eq!(learner.clients.closed.is_empty(), is_renewed);
    }
}

#[test]
fn after_a_slow_renewal_sync_limit_counts_from_its_arrival_and_the_timeout_from_its_request() {
    for (delay_ms, lasts_ms) in [(200, 200 + LEASE_MS), (2000, 8000 * 2 / 3)] {
        let mut learner = interrupted(&[]);
        learner.rejoins(1, PeerKind::RooKeeper, &[]);
        let (at, ping) = (learner.now, |learner: &mut Server| learner.ping(1));
        learner.run(delay_ms, ping);
        learner.hear_leader(ToLearner::Renewed { at });
        learner.loses_link();
        learner.run(lasts_ms - delay_ms - 1, |_| {});
        assert_eq!(learner.clients.closed, []);
        learner.run(1, |_| {});
        assert_eq!(learner.clients.closed, [(CONN, CloseReason::LeaseLapsed)]);
    }
}

#[test]
fn a_new_leader_does_not_shorten_a_lease() {
    let mut learner = interrupted(&[]);
    learner.rejoins(1, PeerKind::RooKeeper, &[]);
    let at = learner.now;
    learner.run(200, |learner| learner.ping(1));
    learner.hear_leader(ToLearner::Renewed { at });
    let lease = learner.replica.lease();
    learner.loses_link();
    learner.rejoins(2, PeerKind::RooKeeper, &[]);
    assert_eq!(learner.replica.lease(), lease);
}

#[test]
fn a_renewal_that_overtakes_the_end_of_a_session_closes_its_connection() {
    for is_closing in [false, true] {
        let mut learner = interrupted(&[]);
        learner.rejoins(1, PeerKind::RooKeeper, &[]);
        if is_closing {
            learner.request(1, op_code::CLOSE_SESSION, Vec::new());
        }
        learner.hear_leader(ToLearner::SessionEnded { session: SESSION });
        assert_eq!(learner.clients.closed, []);
        learner.hear_leader(ToLearner::Renewed { at: learner.now });
        // A client that closes its session waits for the reply.
        let expected = (!is_closing).then_some((CONN, CloseReason::SessionExpired));
        assert_eq!(learner.clients.closed, expected.as_slice());
    }
}

#[test]
fn a_late_renewal_does_not_revive_a_lease() {
    let mut learner = interrupted(&[]);
    learner.rejoins(1, PeerKind::RooKeeper, &[]);
    let at = Time(learner.now.0 + LEASE_MS / 2);
    learner.now.0 += 8000 * 5 / 6;
    learner.hear_leader(ToLearner::Renewed { at });
    assert_eq!(learner.clients.closed, [(CONN, CloseReason::LeaseLapsed)]);
}

#[test]
fn a_follower_reports_a_client_that_waits_in_its_handshake() {
    let mut learner = Server::started(config(), ServerId(1), None);
    learner.rejoins(1, PeerKind::RooKeeper, &[]);
    learner.handle(connecting(CONN, SESSION));
    learner.run(1000, |learner| learner.ping(1));
    let sessions = vec![(SESSION, 8000)];
    assert!(
        learner
            .sent
            .contains(&PeerMessage::ToLeader(ToLeader::Touched { sessions }))
    );
}

#[test]
fn a_leader_says_that_a_session_has_ended_only_with_a_quorum() {
    let mut leader = Server::leading(config());
    leader.handle(connecting(CONN, SESSION));
    assert_eq!(leader.clients.connected, []);
    leader.ack(1);
    assert_eq!(leader.clients.connected, [SessionId(0)]);
}

#[test]
fn a_sync_at_a_leader_waits_for_a_quorum() {
    let (mut leader, session) = with_client(config());
    leader.request_in(session, 1, op_code::SYNC, root());
    assert_eq!(leader.clients.reads, []);
    leader.receive(Message::Pong { round: u64::MAX });
    assert_eq!(leader.clients.reads, [1]);
}

#[test]
fn a_delayed_handshake_fails_if_its_session_has_ended_or_the_lease_has_lapsed() {
    for (has_ended, delay_ms, connects) in [
        (false, 1000, true),
        (true, 1000, false),
        (false, 8000 * 2 / 3, false),
    ] {
        let mut learner = Server::started(config(), ServerId(1), None);
        learner.rejoins(1, PeerKind::RooKeeper, &[]);
        learner.handle(connecting(CONN, SESSION));
        learner.run(delay_ms, |learner| learner.ping(1));
        if has_ended {
            learner.hear_leader(ToLearner::SessionEnded { session: SESSION });
        }
        learner.hear_leader(ToLearner::Renewed { at: learner.now });
        learner.hear_leader(revalidated(Zxid::ZERO));
        assert_eq!(learner.clients.connected == [SESSION], connects);
    }
}

#[test]
fn a_client_that_dies_in_its_handshake_does_not_keep_its_session_for_the_whole_backlog() {
    let mut learner = Server::started(config(), ServerId(1), None);
    learner.rejoins(1, PeerKind::RooKeeper, &[]);
    learner.handle(connecting(CONN, SESSION));
    let renew = |learner: &mut Server| {
        learner.ping(1);
        learner.hear_leader(ToLearner::Renewed { at: learner.now });
    };
    learner.run(4500, renew);
    learner.sent.clear();
    learner.run(4000, renew);
    let is_report = |it| matches!(it, &PeerMessage::ToLeader(ToLeader::Touched { .. }));
    assert!(!learner.sent.iter().any(is_report));
    learner.hear_leader(revalidated(Zxid::ZERO));
    assert_eq!(learner.clients.closed, [(CONN, CloseReason::NotServing)]);
}

#[test]
fn a_follower_reports_its_clients_and_asks_for_a_lease_even_if_no_ping_arrives() {
    let mut learner = interrupted(&[]);
    learner.rejoins(1, PeerKind::RooKeeper, &[]);
    learner.sent.clear();
    let (session, at) = (SESSION, learner.now);
    learner.handle(Event::Touched { session, at });
    learner.run(500, |_| {});
    let (sessions, at) = (vec![(SESSION, 8000)], learner.now);
    let expected = [ToLeader::Touched { sessions }, ToLeader::Renew { at }];
    assert_eq!(learner.sent, expected.map(PeerMessage::ToLeader));
}
