//! When a leader ends the sessions of its learners' clients.

use super::standstill::lives;
use super::*;

impl Server {
    fn hear_request(&mut self, cxid: i32, op: i32, body: Vec<u8>) {
        self.hear_learner(ToLeader::Request(ForwardedRequest {
            session: SESSION,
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
