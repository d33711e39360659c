//! A learner whose link is slower than the writers.

use super::*;

const SECOND: ConnId = ConnId(2);

/// A learner with a client whose timeout is 8 s.
fn learner() -> Server {
    let mut learner = Server::started(config(), ServerId(1), None);
    learner.rejoins(1, PeerKind::RooKeeper, &[]);
    learner.resume(Zxid::ZERO);
    learner
}

impl Server {
    /// Runs with a working link, on which the leader's first transaction doesn't arrive.
    fn lags(&mut self, ms: u64) {
        self.lacks(1, ms);
    }

    fn lacks(&mut self, counter: u32, ms: u64) {
        self.run(ms, |this| {
            let link = this.link;
            this.zab(roo_zab::Event::Receiving { link, bytes: 1 });
            this.receive(Message::Ping {
                round: 1,
                zxid: Zxid::new(1, counter),
                witnessed: WitnessedZxids::new(),
                timeout_ms: None,
                lacks_quorum: false,
            });
            this.hear_leader(ToLearner::Renewed { at: this.now });
        });
    }

    /// Whether a handshake is accepted without the leader's answer.
    fn accepts(&mut self, conn: ConnId, session: SessionId) -> bool {
        self.clients.connected.clear();
        self.handle(connecting(conn, session));
        self.clients.connected == [session]
    }
}

fn stale_learner() -> Server {
    let mut learner = learner();
    learner.lags(26_000);
    assert!(!learner.replica.is_stale() && learner.clients.closed.is_empty());
    learner.lags(2000);
    assert!(learner.replica.is_stale());
    assert_eq!(learner.clients.closed, [(CONN, CloseReason::NotServing)]);
    learner.clients.closed.clear();
    learner
}

#[test]
fn a_client_that_comes_back_keeps_its_connection_until_the_learner_has_caught_up() {
    let mut learner = stale_learner();
    assert!(learner.accepts(SECOND, SESSION));
    learner.lags(60_000);
    assert_eq!(learner.clients.closed, []);
    learner.commit(1, 1, &refusal());
    learner.lags(1000);
    assert!(!learner.replica.is_stale());
    assert_eq!(learner.clients.closed, [(SECOND, CloseReason::NotServing)]);

    assert!(!learner.accepts(ConnId(3), SESSION));
    // The first answer belongs to the handshake that didn't wait for it.
    learner.hear_leader(revalidated(Zxid::ZERO));
    assert_eq!(learner.clients.connected, []);
    learner.hear_leader(revalidated(Zxid::ZERO));
    assert_eq!(learner.clients.connected, [SESSION]);
}

#[test]
fn a_stale_learner_refuses_sessions_that_may_have_ended_and_those_of_others() {
    type Prepare = fn(&mut Server);
    let cases: [(SessionId, Prepare); 5] = [
        (SessionId(0), |_| {}),
        (SessionId(SESSION.0 + 1), |_| {}),
        (SESSION, |learner| learner.lags(4000)),
        (SESSION, |learner| learner.run(2800, |_| {})),
        (SESSION, |learner| {
            learner.hear_leader(ToLearner::SessionEnded { session: SESSION });
            learner.lags(500);
        }),
    ];
    for (session, prepare) in cases {
        let mut learner = stale_learner();
        prepare(&mut learner);
        assert!(!learner.accepts(SECOND, session));
        assert_eq!(learner.clients.closed, [(SECOND, CloseReason::NotServing)]);
    }
}

#[test]
fn a_learner_that_always_lags_a_little_serves_again() {
    let mut learner = stale_learner();
    for counter in 1..=10 {
        assert!(learner.replica.is_stale() || counter > 7);
        learner.lacks(counter + 1, 4000);
        learner.commit(counter, counter.cast_signed(), &refusal());
    }
    assert!(!learner.replica.is_stale());
}

#[test]
fn data_goes_on_ageing_when_the_link_breaks() {
    let mut learner = learner();
    learner.lags(26_000);
    learner.loses_link();
    learner.run(2000, |_| {});
    assert_eq!(learner.clients.closed, [(CONN, CloseReason::NotServing)]);
}
