//! Servers whose process was suspended for a while, for example to migrate their VM. They couldn't
//! receive anything, so clients and other servers must not count as silent.

use super::leader::with_client;
use super::*;

const TIMEOUT_MS: u64 = 8000;

impl Server {
    /// Suspends the server. Its deadlines are due before it reads any waiting messages.
    fn stand_still(&mut self, ms: u64) {
        self.now.0 += ms;
        self.handle(Event::DeadlineReached);
    }
}

pub(super) fn lives(server: &Server, session: SessionId) -> bool {
    let found = server.replica.sessions().find(session);
    found.is_some_and(|tracked| !tracked.closing)
}

#[test]
fn a_leader_waits_for_clients_and_followers_after_a_suspension() {
    let (mut leader, session) = with_client(config());
    leader.run(2000, |leader| leader.ack(1));
    leader.stand_still(4000);
    assert!(lives(&leader, session));
    assert_eq!(leader.replica.role(), Role::Leading { epoch: 1 });
    // The client was active shortly before the suspension, so it still has most of its timeout
    // left.
    leader.run(TIMEOUT_MS - 3000, |leader| leader.ack(1));
    assert!(lives(&leader, session));
    leader.run(5000, |leader| leader.ack(1));
    assert!(!lives(&leader, session));
}

#[test]
fn a_leader_steps_down_after_a_suspension_long_enough_for_an_election() {
    let (mut leader, _) = with_client(config());
    leader.run(2000, |leader| leader.ack(1));
    leader.stand_still(12_000);
    assert_eq!(leader.replica.role(), Role::Looking);
}

#[test]
fn silent_clients_expire_on_a_repeatedly_suspended_server() {
    let (mut leader, session) = with_client(config());
    let begun = leader.now;
    while lives(&leader, session) {
        leader.ack(1);
        leader.stand_still(1500);
        assert!(leader.now.millis_since(begun) < 10 * TIMEOUT_MS);
    }
}

/// Sends a ping from the leader, and returns the active sessions that the follower reports.
fn spoken_for(learner: &mut Server, round: u64) -> Vec<(SessionId, i32)> {
    learner.sent.clear();
    learner.ping(round);
    match learner.sent.first() {
        Some(PeerMessage::ToLeader(ToLeader::Touched { sessions })) => sessions.clone(),
        _ => Vec::new(),
    }
}

#[test]
fn a_follower_renews_its_clients_sessions_after_a_suspension() {
    let mut learner = Server::following(config());
    learner.resume(Zxid::ZERO);
    spoken_for(&mut learner, 1);
    learner.stand_still(12_000);
    assert!(matches!(learner.replica.role(), Role::Learning { .. }));
    assert_eq!(spoken_for(&mut learner, 2), [(SESSION, 8000)]);
}

#[test]
fn a_follower_renews_a_silent_clients_session_after_one_suspension_only() {
    let mut learner = Server::following(config());
    learner.resume(Zxid::ZERO);
    learner.stand_still(1500);
    assert_eq!(spoken_for(&mut learner, 1), [(SESSION, 8000)]);
    learner.stand_still(1500);
    assert_eq!(spoken_for(&mut learner, 2), []);
    let (session, at) = (SESSION, learner.now);
    learner.handle(Event::Touched { session, at });
    assert_eq!(spoken_for(&mut learner, 3), [(SESSION, 8000)]);
    learner.stand_still(1500);
    assert_eq!(spoken_for(&mut learner, 4), [(SESSION, 8000)]);
}
