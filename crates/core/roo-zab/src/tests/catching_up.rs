//! A learner needs a snapshot that takes long, while clients write.

use std::vec::Vec;

use roo_proto::ids::{ServerId, Zxid};

use super::harness::{Choice, World, config};
use crate::effect::{CloseReason, LinkEffect};
use crate::event::History;
use crate::message::LinkId;
use crate::{Config, Effect, Event, Message};

const RECORD: &str = "a record of 32 bytes, not fewer.";

fn run_others(world: &mut World, job: Choice) {
    while let Some(choice) = world.choices().into_iter().find(|it| *it != job) {
        world.choose(choice);
    }
}

/// Commits `writes` records while the leader sends a snapshot. Also returns the leader and the learner,
/// and their link.
fn fall_behind(writes: usize, commit_log_bytes: usize) -> (World, [ServerId; 2], LinkId) {
    let config = Config {
        commit_log_count: 2,
        commit_log_bytes,
        force_snapshot_sync: true,
        ..config(ServerId(0))
    };
    let (mut world, [leader, _, late]) = World::after_first_write(config, 100);
    let job = Choice::Job(leader);
    world.crash(late, 0);
    world.settle();
    // The log has nothing up to the snapshot.
    world.purge(leader);
    world.start(late);
    run_others(&mut world, job);
    while !world.choices().contains(&job) {
        let (at, id) = world.next_deadline().unwrap();
        world.now = world.now.max(at);
        world.handle(id, Event::DeadlineReached);
        run_others(&mut world, job);
    }
    let links = world.zab(leader).status().links;
    let link = links.iter().find(|it| it.peer == late).unwrap().link;
    for _ in 0..writes {
        world.propose(leader, RECORD).unwrap();
        run_others(&mut world, job);
    }
    world.chunk = 100;
    (world, [leader, late], link)
}

/// Commits one more record after each step of the leader's jobs. Returns the number of steps.
fn catch_up(writes: usize, commit_log_bytes: usize) -> usize {
    let (mut world, [leader, late], link) = fall_behind(writes, commit_log_bytes);
    let (job, mut last) = (Choice::Job(leader), Zxid::ZERO);
    let mut steps = 0;
    while world.choices().contains(&job) {
        world.choose(job);
        // A learner that loads a snapshot sends these.
        let message = Message::Pong { round: 0 };
        world.handle(leader, Event::Received { link, message });
        last = world.propose(leader, RECORD).unwrap();
        run_others(&mut world, job);
        steps += 1;
    }
    assert_eq!(world.node(late).state_zxid, last);
    let links = world.zab(leader).status().links;
    assert!(links.iter().any(|it| it.link == link && it.synced));
    steps
}

#[test]
fn a_few_records_follow_the_snapshot_at_once() {
    assert_eq!(catch_up(10, 64 * 1_500), 1);
}

#[test]
fn records_that_are_too_many_for_the_memory_come_from_the_log() {
    // 800 fit. A step reads 100 from the log.
    let steps = catch_up(850, 64 * 200);
    assert!((9..40).contains(&steps), "{steps}");
}

/// Lets the leader begin to read the log after a snapshot, and returns its reaction to an answer: the
/// job's own, or that of an earlier job.
fn answer_read(history: History, is_earlier: bool) -> Vec<Effect> {
    let (world, [leader, _], link) = fall_behind(850, 64 * 200);
    let mut zab = world.zab(leader).clone();
    let zxid = zab.slowest_learner_zxid().unwrap();
    let mut effects = Vec::new();
    zab.handle(world.now, Event::SnapshotSent { link, zxid }, &mut effects);
    let job = effects.drain(..).find_map(|effect| {
        let Effect::ReadHistory(job) = effect else {
            return None;
        };
        Some(job)
    });
    let upto = if is_earlier { zxid } else { job.unwrap().upto };
    zab.handle(
        world.now,
        Event::HistoryRead {
            link,
            upto,
            history,
        },
        &mut effects,
    );
    effects
}

#[test]
fn a_log_that_is_purged_meanwhile_is_not_reported_as_a_missing_write() {
    let effects = answer_read(History::Unavailable, false);
    assert!(effects.iter().any(|it| matches!(
        it,
        Effect::Link(LinkEffect::Close {
            why: CloseReason::LogUnavailable,
            ..
        })
    )));
}

#[test]
fn the_end_of_a_job_that_a_snapshot_has_replaced_is_ignored() {
    let (records, end) = (Vec::new(), true);
    for history in [History::Records { records, end }, History::Unavailable] {
        assert!(!answer_read(history.clone(), false).is_empty());
        let effects = answer_read(history, true);
        assert!(effects.is_empty(), "{effects:?}");
    }
}
