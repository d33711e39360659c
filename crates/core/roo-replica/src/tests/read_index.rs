//! Read-index requests from I/O threads.

use super::leader::comes;
use super::*;

fn asked(thread: usize, number: u64) -> Event {
    Event::ReadIndexRequested(ReadIndexRequest { thread, number })
}

fn requests(server: &Server) -> usize {
    let is_question =
        |m: &&PeerMessage| matches!(m, PeerMessage::ToLeader(ToLeader::ReadIndex { .. }));
    server.sent.iter().filter(is_question).count()
}

/// The read indexes that the leader has sent to its learner.
fn answers(leader: &Server) -> Vec<(u64, Zxid)> {
    let mut found = Vec::new();
    for message in &leader.sent {
        if let PeerMessage::ToLearner(ToLearner::ReadIndexed { id, zxid }) = message {
            found.push((*id, *zxid));
        }
    }
    found
}

fn last_ping(leader: &Server) -> Option<u64> {
    let mut last = None;
    for message in &leader.sent {
        if let PeerMessage::Zab(Message::Ping { round, .. }) = message {
            last = Some(*round);
        }
    }
    last
}

#[test]
fn a_threads_request_waits_for_the_read_index_and_for_the_state() {
    let mut learner = Server::following(quorum_reads());
    learner.resume(Zxid::ZERO);
    learner.handle(asked(0, 7));
    // Requests that arrive while one is open share the next one, also with reads in the queue.
    learner.handle(asked(1, 3));
    learner.request(1, op_code::EXISTS, exists());
    assert_eq!(requests(&learner), 1);
    let zxid = Zxid::new(1, 1);
    learner.hear_leader(ToLearner::ReadIndexed { id: 1, zxid });
    assert_eq!((requests(&learner), &learner.shown[..]), (2, &[][..]));
    learner.commit(1, 9, &refusal());
    assert_eq!(learner.shown, [(0, 7)]);
    learner.hear_leader(ToLearner::ReadIndexed { id: 2, zxid });
    assert_eq!(learner.shown, [(0, 7), (1, 3)]);
    assert_eq!(learner.clients.reads, [1]);
}

#[test]
fn a_read_index_request_is_not_answered_by_an_earlier_leader() {
    let mut learner = Server::following(quorum_reads());
    learner.handle(asked(0, 1));
    let link = learner.link;
    learner.zab(roo_zab::Event::LinkClosed { link });
    assert_eq!(learner.clients.roles.last(), Some(&Role::Looking));
    // The thread doesn't know about the new role yet.
    learner.handle(asked(0, 2));
    assert_eq!(requests(&learner), 1);
    let zxid = Zxid::ZERO;
    learner.hear_leader(ToLearner::ReadIndexed { id: 1, zxid });
    assert_eq!(learner.shown, []);
}

#[test]
fn a_leaders_thread_waits_for_a_quorum_and_for_the_state() {
    let mut leader = Server::leading(quorum_reads());
    leader.handle(asked(0, 1));
    assert_eq!(leader.shown, []);
    let round = last_ping(&leader).unwrap();
    leader.receive(Message::Pong { round });
    assert_eq!(leader.shown, [(0, 1)]);
}

#[test]
fn a_follower_that_forms_a_quorum_with_its_leader_needs_no_other_server() {
    let mut leader = Server::leading(quorum_reads());
    let before = last_ping(&leader);
    leader.hear_learner(ToLeader::ReadIndex { id: 1 });
    assert_eq!(answers(&leader), [(1, Zxid::new(1, 0))]);
    assert_eq!(last_ping(&leader), before, "nobody is asked");
}

#[test]
fn a_learner_that_is_not_synchronised_is_not_answered() {
    let mut leader = Server::leading(quorum_reads());
    comes(&mut leader, false);
    leader.hear_learner(ToLeader::ReadIndex { id: 1 });
    assert_eq!(answers(&leader), []);
}

#[test]
fn reads_wait_for_a_write_that_a_follower_may_have_committed() {
    for read_mode in [ReadMode::Leader, ReadMode::Quorum] {
        let mut leader = Server::leading(Config {
            read_mode,
            ..config()
        });
        assert!(leader.replica.needs_read_index());
        leader.handle(connecting(CONN, SessionId(0)));
        leader.handle(asked(0, 1));
        leader.receive(Message::Pong { round: u64::MAX });
        leader.hear_learner(ToLeader::ReadIndex { id: 1 });
        assert_eq!((answers(&leader), &leader.shown[..]), (vec![], &[][..]));
        leader.ack(1);
        assert_eq!(answers(&leader), [(1, Zxid::new(1, 1))]);
        assert_eq!(leader.shown, [(0, 1)]);
    }
}
