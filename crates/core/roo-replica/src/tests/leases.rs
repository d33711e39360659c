//! How long leases last, and when a leader ends the sessions of its learners' clients.

use super::process_pause::lives;
use super::*;
use crate::lease::Lease;

impl Server {
    fn hear_request(&mut self, cxid: i32, op: i32, body: Vec<u8>) {
        self.hear_learner(ToLeader::Request(ForwardedRequest {
            session: SESSION,
            is_global: true,
            cxid,
            op,
            body: body.into(),
            ids: [].into(),
        }));
    }
}

/// A leader whose follower has a client with a timeout of 8 s.
fn with_remote_client() -> Server {
    let mut leader = Server::leading(config());
    leader.hear_request(0, op_code::CREATE_SESSION, 8000_i32.to_be_bytes().to_vec());
    leader
}

#[test]
fn a_forwarded_write_extends_its_session_without_a_report() {
    let mut leader = with_remote_client();
    leader.run(3000, |leader| leader.ack(1));
    leader.hear_request(1, op_code::DELETE, delete());
    leader.run(8000, |leader| leader.ack(2));
    assert!(lives(&leader, SESSION));
    leader.run(1000, |leader| leader.ack(2));
    assert!(!lives(&leader, SESSION));
}

/// The follower answers all pings, and asks for a lease.
fn renews(leader: &mut Server) {
    leader.receive(Message::Pong { round: u64::MAX });
    renews_blindly(leader);
}

/// The follower asks for a lease, but no ping has reached it.
fn renews_blindly(leader: &mut Server) {
    leader.ack(1);
    leader.hear_learner(ToLeader::Renew { at: Time(0) });
}

#[test]
fn a_session_lasts_for_its_timeout_after_its_server_has_stopped_reporting() {
    let mut leader = with_remote_client();
    leader.run(3000, renews);
    leader.run(7999, |leader| {
        leader.receive(Message::Pong { round: u64::MAX })
    });
    assert!(lives(&leader, SESSION));
    leader.run(1, |leader| leader.ack(1));
    assert!(!lives(&leader, SESSION));
}

#[test]
fn a_lease_does_not_extend_a_session_whose_client_is_known_to_be_silent() {
    let mut leader = with_remote_client();
    leader.run(9000, renews);
    assert!(!lives(&leader, SESSION));
}

#[test]
fn late_reports_extend_a_session_by_at_most_half_its_timeout() {
    let mut leader = with_remote_client();
    leader.run(12_000, renews_blindly);
    assert!(lives(&leader, SESSION));
    leader.run(1000, renews_blindly);
    assert!(!lives(&leader, SESSION));
}

#[test]
fn a_lease_serves_for_a_third_and_keeps_connections_for_two_thirds() {
    let lease = Lease {
        since: Time(0),
        max_ms: 10_000,
    };
    assert!(lease.covers(6000, Time(1999), Time(3999)));
    assert!(!lease.covers(6000, Time(2000), Time(2000)));
    assert!(!lease.covers(6000, Time(1999), Time(4000)));
    let closes = [0, 3500, 9000].map(|resumed| lease.closes_at(6000, Time(resumed)).0);
    assert_eq!(closes, [4000, 4500, 5000]);
}

#[test]
fn a_leader_reports_the_end_of_a_session_and_repeats_that_if_it_seems_active() {
    let mut leader = with_remote_client();
    let ended = PeerMessage::ToLearner(ToLearner::SessionEnded { session: SESSION });
    leader.run(9000, renews);
    leader.ack(2);
    assert!(core::mem::take(&mut leader.sent).contains(&ended));
    leader.hear_learner(ToLeader::Touched {
        sessions: vec![(SESSION, 8000)],
    });
    assert_eq!(leader.sent, [ended]);
}

#[test]
fn a_session_does_not_expire_while_its_handshake_waits_for_a_slow_quorum() {
    let mut leader = with_remote_client();
    (1..=4).for_each(|cxid| leader.hear_request(cxid, op_code::DELETE, delete()));
    leader.handle(connecting(CONN, SESSION));
    for counter in 1..=4 {
        leader.ack(counter);
        leader.run(3000, |leader| {
            leader.receive(Message::Pong { round: u64::MAX })
        });
    }
    assert!(lives(&leader, SESSION));
}

#[test]
fn requests_for_leases_keep_a_leader_whose_pings_are_delayed() {
    let mut leader = with_remote_client();
    leader.run(1000, renews);
    leader.run(6000, renews_blindly);
    assert_eq!(leader.replica.role(), Role::Leading { epoch: 1 });
}

#[test]
fn a_lower_limit_for_timeouts_only_applies_to_new_sessions() {
    let mut leader = with_remote_client();
    leader.ack(1);
    leader.replica.server.config.max_session_timeout_ms = 3000;
    leader.handle(connecting(CONN, SESSION));
    leader.handle(connecting(ConnId(2), SessionId(0)));
    leader.ack(3);
    let timeouts = leader.clients.connected.iter();
    let timeouts = timeouts.map(|session| leader.state.sessions()[session]);
    assert_eq!(Vec::from_iter(timeouts), [8000, 3000]);
}
