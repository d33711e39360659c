//! Comparisons of digests. The test plays the other servers, and gives them any digest.

use super::leader::{comes, with_client};
use super::*;
use crate::digests::CHECK_INTERVAL_TICKS;
use crate::peer_message::Verdict::{self, Confirmed, Disputed, Diverged};

/// The leader's links to servers 1 and 2.
const ONE: LinkId = LinkId(3);
const TWO: LinkId = LinkId(1);
const START: Zxid = Zxid::new(1, 0);
const OTHER: u64 = 1;

impl Server {
    /// A leader with both followers.
    fn leading_all() -> Self {
        let mut leader = Self::leading(config());
        leader.is_joined();
        leader
    }

    fn is_joined(&mut self) {
        comes(self, false);
        self.receive(Message::Ack { zxid: START });
        self.link = TWO;
    }

    /// A follower whose leader compares digests. `history` is what it gets before NEWLEADER.
    fn compared(history: impl FnOnce(&mut Self)) -> Self {
        let mut this = Self::started(config(), ServerId(1), None);
        this.finds_its_leader();
        this.receive(Message::Diff { upto: Zxid::ZERO });
        history(&mut this);
        this.receive(Message::NewLeader {
            epoch: 1,
            ensemble: ensemble(),
        });
        let last = this.replica.zab().unwrap().status().last_proposed;
        let zxid = last.max(START);
        this.hear_leader(ToLearner::DigestRequest { zxid });
        this.receive(Message::UpToDate);
        this
    }

    fn hear_digest(&mut self, link: LinkId, zxid: Zxid, digest: u64) {
        let digest = Some(digest);
        let message = ToLeader::Digest { zxid, digest };
        self.handle(Event::FromLearner { link, message });
    }

    fn hear_verdict(&mut self, counter: u32, verdict: Verdict) {
        let zxid = Zxid::new(1, counter);
        self.hear_leader(ToLearner::DigestVerdict { zxid, verdict });
    }

    /// Receives a record that doesn't change the tree.
    fn commit_digest(&mut self, counter: u32, digest: u64) {
        let digest = TxnDigest {
            version: txn::DIGEST_VERSION,
            tree_digest: digest.cast_signed(),
        };
        self.commit_with(counter, 1, &refusal(), Some(digest));
    }

    /// Removes the sent messages that `pick` wants.
    fn take<T>(&mut self, pick: impl Fn(&PeerMessage) -> Option<T>) -> Vec<T> {
        let picked = self.sent.iter().filter_map(&pick).collect();
        self.sent.retain(|message| pick(message).is_none());
        picked
    }

    fn take_verdicts(&mut self) -> Vec<Verdict> {
        self.take(|message| {
            let PeerMessage::ToLearner(ToLearner::DigestVerdict { verdict, .. }) = message else {
                return None;
            };
            Some(*verdict)
        })
    }

    fn take_requests(&mut self) -> Vec<Zxid> {
        self.take(|message| {
            let PeerMessage::ToLearner(ToLearner::DigestRequest { zxid }) = message else {
                return None;
            };
            Some(*zxid)
        })
    }

    fn take_reports(&mut self) -> Vec<ToLeader> {
        self.take(|message| {
            let PeerMessage::ToLeader(message) = message else {
                return None;
            };
            let is_report = matches!(message, ToLeader::Digest { .. } | ToLeader::DigestMismatch);
            is_report.then(|| message.clone())
        })
    }

    fn accepts_clients(&mut self) -> bool {
        let conn = ConnId(9);
        self.clients.closed.clear();
        self.handle(connecting(conn, SessionId(0)));
        self.clients.closed.is_empty()
    }

    fn has_diverged(&self) -> bool {
        let recovering = self.replica.zab().unwrap().recovering();
        recovering.is_some_and(|it| it.cause == roo_proto::recovery::Cause::Divergence)
    }

    /// Lets a tick pass, in which the learner stays connected.
    fn tick(&mut self) {
        for _ in 0..4 {
            self.now.0 += 250;
            self.receive(Message::Pong { round: 0 });
            self.handle(Event::DeadlineReached);
        }
    }
}

#[test]
fn a_leader_asks_before_a_learner_serves_and_names_the_start_of_its_epoch() {
    let leader = Server::leading(config());
    let request = PeerMessage::ToLearner(ToLearner::DigestRequest { zxid: START });
    let up_to_date = PeerMessage::Zab(Message::UpToDate);
    let expected = [request, up_to_date];
    assert!(leader.sent.windows(2).any(|pair| pair == expected));
}

#[test]
fn a_leader_asks_regularly_and_once_per_tick_after_mismatches() {
    let mut leader = Server::leading(config());
    let last = [START];
    leader.take_requests();
    for _ in 0..3 {
        leader.hear_learner(ToLeader::DigestMismatch);
    }
    assert_eq!(leader.take_requests(), last);
    leader.tick();
    assert_eq!(leader.take_requests(), last);
    for _ in 1..CHECK_INTERVAL_TICKS.get() as u64 {
        leader.tick();
    }
    assert_eq!(leader.take_requests(), []);
    leader.tick();
    assert_eq!(leader.take_requests(), last);
}

#[test]
fn a_late_answer_is_judged() {
    let mut leader = Server::leading_all();
    let own = leader.state.digest();
    leader.hear_digest(TWO, START, own);
    assert_eq!(leader.take_verdicts(), [Confirmed]);
    assert!(leader.accepts_clients());
    leader.ack(1);
    leader.hear_learner(ToLeader::DigestMismatch);
    leader.hear_digest(ONE, START, OTHER);
    assert_eq!(leader.take_verdicts(), [Diverged]);
    assert!(!leader.has_diverged());
}

#[test]
fn two_servers_that_disagree_only_report_it_until_a_third_decides() {
    let mut leader = Server::leading(config());
    leader.hear_digest(TWO, START, OTHER);
    assert_eq!(leader.take_verdicts(), [Disputed]);
    assert!(leader.replica.has_digest_mismatch() && !leader.has_diverged());
    leader.is_joined();
    leader.hear_digest(ONE, START, OTHER);
    assert_eq!(leader.take_verdicts(), [Confirmed, Confirmed]);
    assert!(leader.has_diverged());
    assert_eq!(leader.replica.role(), Role::Looking);
}

#[test]
fn a_leader_compares_the_digest_that_it_had_at_the_named_zxid() {
    let (mut leader, session) = with_client(config());
    leader.request_in(session, 1, op_code::CREATE, create("/a", 0));
    leader.hear_learner(ToLeader::DigestMismatch);
    leader.request_in(session, 2, op_code::CREATE, create("/b", 0));
    let zxid = Zxid::new(1, 2);
    assert_eq!(leader.take_requests().last(), Some(&zxid));
    let digests = leader.take(|message| {
        let PeerMessage::Zab(Message::Proposal(batch)) = message else {
            return None;
        };
        txn::decode_record(batch.records().last()?.1).unwrap().2
    });
    leader.ack(3);
    leader.hear_digest(TWO, zxid, digests[1].tree_digest.cast_unsigned());
    assert_eq!(leader.take_verdicts(), [Confirmed]);
}

#[test]
fn a_snapshot_from_the_leader_doesnt_help_it_to_outvote_another_server() {
    let (mut leader, _) = with_client(config());
    let (zxid, own) = (Zxid::new(1, 1), leader.state.digest());
    leader.is_joined();
    assert_eq!(leader.snapshots, [(ONE, zxid)]);
    leader.hear_digest(ONE, zxid, own);
    leader.hear_digest(TWO, zxid, OTHER);
    assert_eq!(leader.take_verdicts(), [Confirmed, Disputed]);
    // Once an independent quorum has confirmed the copy, it counts.
    leader.hear_digest(TWO, zxid, own);
    assert!(leader.accepts_clients());
    leader.ack(2);
    leader.hear_learner(ToLeader::DigestMismatch);
    leader.take_verdicts();
    leader.hear_digest(ONE, zxid.next(), own);
    leader.hear_digest(TWO, zxid.next(), OTHER);
    assert_eq!(leader.take_verdicts(), [Confirmed, Diverged]);
}

#[test]
fn beside_an_apache_server_nobody_is_repaired() {
    let mut leader = Server::leading_all();
    let (link, peer) = (LinkId(5), ServerId(4));
    leader.zab(roo_zab::Event::LinkAccepted { link, peer });
    leader.link = link;
    leader.receive(Message::FollowerInfo {
        accepted_epoch: 0,
        config_version: 0,
        observer: true,
        recovery_status: RecoveryStatus::Intact,
        configured: None,
        kind: PeerKind::Apache,
        priority: 1,
        is_resuming: false,
    });
    leader.receive(Message::AckEpoch {
        current_epoch: Some(0),
        last_zxid: Zxid::ZERO,
    });
    leader.take_requests();
    leader.receive(Message::Ack { zxid: START });
    assert_eq!(leader.take_requests().len(), 2, "of three learners");
    leader.hear_digest(ONE, START, OTHER);
    leader.hear_digest(TWO, START, OTHER);
    assert!(leader.replica.has_digest_mismatch() && !leader.has_diverged());
    leader.zab(roo_zab::Event::LinkClosed { link });
    leader.handle(Event::DeadlineReached);
    assert!(leader.has_diverged());
}

#[test]
fn servers_without_digests_neither_ask_nor_are_judged() {
    let mut leader = Server::leading_all();
    leader.hear_digest(ONE, START, leader.state.digest());
    let (zxid, digest) = (START, None);
    leader.hear_learner(ToLeader::Digest { zxid, digest });
    assert_eq!(leader.take_verdicts(), [Confirmed]);
    leader.state.rules.digest = false;
    leader.take_requests();
    leader.hear_learner(ToLeader::DigestMismatch);
    assert_eq!(leader.take_requests(), []);

    let mut learner = Server::compared(|learner| learner.state.rules.digest = false);
    learner.commit_digest(1, OTHER);
    assert_eq!(learner.take_reports(), [ToLeader::Digest { zxid, digest }]);
    assert!(learner.accepts_clients());
}

#[test]
fn a_leader_that_was_in_doubt_serves_once_a_quorum_agrees() {
    let mut leader = Server::leading(config());
    leader.replica.suspect_tree();
    assert!(!leader.accepts_clients());
    leader.hear_digest(TWO, START, leader.state.digest());
    assert!(leader.accepts_clients());
}

#[test]
fn a_learner_reports_its_digest_at_exactly_the_named_zxid() {
    let mut learner = Server::compared(|_| {});
    let digest = Some(learner.state.digest());
    let zxid = START;
    assert_eq!(learner.take_reports(), [ToLeader::Digest { zxid, digest }]);
    assert!(learner.accepts_clients());
    let zxid = learner.hear_proposal(1, 1, &refusal(), None);
    learner.hear_leader(ToLearner::DigestRequest { zxid });
    assert_eq!(learner.take_reports(), []);
    let change = Txn::SetData {
        path: "/".into(),
        data: None,
        version: 1,
    };
    let later = learner.hear_proposal(2, 2, &change, None);
    learner.receive(Message::Commit { zxid: later });
    assert_ne!(Some(learner.state.digest()), digest);
    assert_eq!(learner.take_reports(), [ToLeader::Digest { zxid, digest }]);
}

#[test]
fn a_learner_with_a_mismatch_refuses_new_clients_until_it_is_confirmed() {
    let mut learner = Server::compared(|_| {});
    learner.resume(Zxid::ZERO);
    learner.take_reports();
    learner.commit_digest(1, OTHER);
    learner.commit_digest(2, OTHER + 1);
    assert_eq!(learner.take_reports(), [ToLeader::DigestMismatch]);
    assert_eq!(learner.clients.closed, []);
    assert!(learner.replica.has_digest_mismatch() && !learner.accepts_clients());
    learner.hear_verdict(1, Confirmed);
    assert!(!learner.accepts_clients());
    learner.hear_verdict(2, Confirmed);
    // The leader's next record is wrong in the same way.
    learner.commit_digest(3, OTHER + 1);
    assert!(!learner.replica.has_digest_mismatch() && learner.accepts_clients());
}

#[test]
fn a_mismatch_in_the_history_counts_until_a_later_record_matches() {
    let mut learner = Server::compared(|learner| learner.commit_digest(1, OTHER));
    assert!(!learner.accepts_clients());
    learner.commit_digest(2, learner.state.digest());
    assert!(learner.accepts_clients());
    learner.hear_verdict(1, Disputed);
    learner.commit_digest(3, learner.state.digest());
    assert!(!learner.replica.has_digest_mismatch());
}

#[test]
fn a_client_whose_own_session_reveals_a_mismatch_is_refused() {
    let mut learner = Server::compared(|_| {});
    learner.handle(connecting(CONN, SESSION));
    learner.commit_digest(1, OTHER);
    learner.hear_leader(revalidated(Zxid::ZERO));
    assert_eq!(learner.clients.closed, [(CONN, CloseReason::NotServing)]);
}

#[test]
fn under_an_apache_leader_a_mismatch_is_only_reported() {
    let mut learner = Server::following(config());
    learner.commit_digest(1, OTHER);
    assert_eq!(learner.take_reports(), []);
    assert!(learner.replica.has_digest_mismatch() && learner.accepts_clients());
}

#[test]
fn a_learner_that_is_outvoted_stops_serving() {
    let mut learner = Server::compared(|_| {});
    let (link, verdict) = (LinkId(learner.link.0 + 2), Diverged);
    let zxid = START;
    let message = ToLearner::DigestVerdict { zxid, verdict };
    learner.handle(Event::FromLeader { link, message });
    assert!(!learner.has_diverged(), "only its leader may say so");
    learner.hear_leader(message);
    assert!(learner.has_diverged());
    assert_eq!(learner.replica.role(), Role::Looking);
}
