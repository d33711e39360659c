//! Tests of the lease. The session's timeout is 30 s, so a ping and a renewal are due every 3.75 s.

use fastrand::Rng;
use roo_proto::op_code;

use super::super::lease::LeaseStage;
use super::*;

impl Script {
    /// A session whose first renewal has been answered at once.
    fn leased() -> Self {
        let mut script = Self::new(options());
        script.resolved(&[1, 2, 3]).opened().accept(0x51, 30_000);
        script.tell(Event::LeaseNeeded).renewed(ErrorCode::OK);
        script.said();
        script
    }

    fn is_renewing(&self) -> bool {
        let is_renewal = |sent: &Sent| matches!(sent.kind, sent::RequestKind::Renewal);
        self.session.sent.front().is_some_and(is_renewal)
    }

    /// Answers the renewal, with this result of its check.
    fn renewed(&mut self, result: ErrorCode) -> &mut Self {
        assert!(self.is_renewing());
        let mut frame = Vec::new();
        let xid = self.session.sent[0].xid;
        reply::header_only(&mut frame, xid, Zxid(1), ErrorCode::OK);
        let (op, details) = match result {
            ErrorCode::OK => (op_code::CHECK, &[][..]),
            _ => (op_code::ERROR, &result.0.to_be_bytes()[..]),
        };
        let (op, result, end) = (op.to_be_bytes(), result.0.to_be_bytes(), [0xff; 4]);
        frame.extend([&op, &[0][..], &result, details, &end, &[1], &end].concat());
        self.packet(&frame)
    }

    fn pong(&mut self) -> &mut Self {
        self.ok(reply::XID_PING, 1)
    }

    fn stage(&self) -> LeaseStage {
        self.session.status().lease.stage
    }

    fn left_ms(&self) -> u64 {
        self.session.status().lease.deadline.millis_since(self.now)
    }
}

#[test]
fn the_lease_runs_from_the_handshake_and_then_from_the_ping_before_the_last_two() {
    let mut script = Script::leased();
    let mut left = vec![script.left_ms()];
    for _ in 0..4 {
        assert_eq!(script.wait(), 3750);
        assert_eq!(script.stage(), LeaseStage::Due);
        left.push(script.pong().renewed(ErrorCode::OK).left_ms());
        assert_eq!(script.stage(), LeaseStage::Renewed);
    }
    assert_eq!(left, [28_500, 24_750, 21_000, 21_000, 21_000]);
}

#[test]
fn a_server_that_only_answers_reads_and_pings_is_left_and_the_lease_ends() {
    let mut script = Script::leased();
    script.read(1).ok(2, 1).pass(3750).pong().said();
    script.pass(3749);
    assert_eq!(script.session.status().state, SessionState::Connected);
    script.pass(1);
    assert_eq!(script.session.status().state, SessionState::Disconnected);
    assert_eq!(script.pass(20_999).stage(), LeaseStage::Due);
    assert_eq!(script.pass(1).stage(), LeaseStage::Expired);
}

#[test]
fn a_holder_soon_gives_up_a_server_that_does_not_answer_its_handshake() {
    let mut script = Script::leased();
    script
        .broke("reset")
        .pass(100)
        .resolved(&[1, 2, 3])
        .opened();
    assert_eq!(script.wait(), 2000);
    script.opened().pass(10).accept(0x51, 30_000);
    assert_eq!(script.renewed(ErrorCode::OK).left_ms(), 28_490);
}

#[test]
fn a_resumed_session_gets_a_lease_like_a_new_one() {
    let credentials = Some(Credentials {
        session: SessionId(0x51),
        password: [4; 16],
    });
    let mut script = Script::new(Options {
        credentials,
        ..options()
    });
    script.resolved(&[1]).opened().accept(0x51, 30_000);
    script.tell(Event::LeaseNeeded).renewed(ErrorCode::OK);
    assert_eq!(script.left_ms(), Script::leased().left_ms());
}

#[test]
fn the_lease_follows_the_shortest_timeout_that_a_server_has_granted() {
    let mut script = Script::leased();
    script.broke("reset").reopened().accept(0x51, 6000);
    assert_eq!(script.left_ms(), 5700);
    // After an election, Apache's leader gives a session the timeout that it began with.
    script.broke("reset").reopened().accept(0x51, 30_000);
    assert_eq!(script.renewed(ErrorCode::OK).left_ms(), 5700);
    assert_eq!(script.wait(), 750);
}

#[test]
fn only_a_check_that_the_leader_has_made_renews_the_lease() {
    for (result, stage) in [
        (ErrorCode::NO_AUTH, LeaseStage::Renewed),
        (ErrorCode::NO_NODE, LeaseStage::Renewed),
        (ErrorCode::SESSION_EXPIRED, LeaseStage::Due),
        (ErrorCode::SESSION_MOVED, LeaseStage::Due),
        (ErrorCode::THROTTLED_OP, LeaseStage::Due),
    ] {
        let mut script = Script::leased();
        assert_eq!(script.pass(3750).pong().renewed(result).stage(), stage);
        assert_eq!(script.pass(1000).is_renewing(), stage == LeaseStage::Due);
    }
}

#[test]
fn a_server_that_keeps_refusing_renewals_is_left_in_time() {
    let mut script = Script::leased();
    script.pass(3750).pong();
    while script.session.status().state == SessionState::Connected {
        assert!(script.left_ms() > 19_000);
        if script.is_renewing() {
            script.renewed(ErrorCode::SYSTEM_ERROR);
        }
        script.wait();
    }
}

#[test]
fn a_slow_write_that_has_made_a_holder_move_gets_more_time_when_it_is_repeated() {
    let mut script = Script::leased();
    script.write(1).pass(3750).pong().pass(3750);
    script.reopened().accept(0x51, 30_000);
    script.renewed(ErrorCode::OK).write(2);
    script.pass(3750).pong().pass(3750).pong().pass(1000);
    assert_eq!(script.session.status().state, SessionState::Connected);
}

#[test]
fn a_renewal_behind_requests_that_complete_is_not_given_up() {
    let mut script = Script::leased();
    script.write(1).write(2).write(3).pass(3750).pong();
    for xid in 2..=4 {
        script.pass(3000).ok(xid, 1);
    }
    assert_eq!(script.renewed(ErrorCode::OK).stage(), LeaseStage::Renewed);
}

#[test]
fn a_holder_moves_only_once_if_all_servers_are_slow() {
    let mut script = Script::leased();
    script.pass(3750).pong().pass(3750);
    script.reopened().accept(0x51, 30_000).said();
    for _ in 0..10 {
        while !script.is_renewing() {
            script.wait();
        }
        script.pong().pass(5000).pong().renewed(ErrorCode::OK);
    }
    assert!(!script.said().contains(&"close".to_owned()));
    assert!(script.left_ms() > 10_000);
}

#[test]
fn a_session_without_holders_writes_nothing_and_a_closed_one_has_no_lease() {
    let mut script = Script::leased();
    script.tell(Event::LeaseDropped).pass(3750).pong();
    assert!(!script.is_renewing());
    assert!(script.tell(Event::LeaseNeeded).is_renewing());
    script.renewed(ErrorCode::OK).close(1);
    assert_eq!(script.stage(), LeaseStage::Expired);
}

/// The model of Apache ZooKeeper: its leader only extends the session when a follower reports it,
/// which happens every half tick. The follower may be cut off right after any reply.
#[test]
fn the_lease_ends_before_apache_s_leader_can_expire_the_session() {
    for seed in 0..300 {
        let mut rng = Rng::with_seed(seed);
        let mut script = Script::connected(options());
        let report_interval = rng.u64(1..=7500);
        let mut next_report = script.now.0 + rng.u64(..report_interval);
        let (mut extended_at, mut is_active, mut is_held) = (script.now.0, false, false);
        for _ in 0..3000 {
            script.pass(rng.u64(..100));
            while next_report <= script.now.0 {
                extended_at = if is_active { next_report } else { extended_at };
                (next_report, is_active) = (next_report + report_interval, false);
            }
            for _ in script.said().iter().filter(|it| it.ends_with("ping")) {
                is_active = true;
                script.pong();
            }
            if script.is_renewing() {
                is_active = true;
                script.renewed(ErrorCode::OK);
                assert!(script.left_ms() > 10_000, "seed {seed}");
            }
            if rng.u8(..200) == 0 {
                is_held = !is_held;
                script
                    .tell([Event::LeaseDropped, Event::LeaseNeeded][usize::from(is_held)].clone());
            }
            let deadline = script.session.status().lease.deadline;
            assert!(deadline.0 <= extended_at + 28_500, "seed {seed}");
        }
    }
}
