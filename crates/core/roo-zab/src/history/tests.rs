use alloc::vec::Vec;

use bytes::Bytes;
use roo_proto::ids::Zxid;

use super::{LearnerHistory, Plan, Window, follows, plan};
use crate::message::PeerKind;
use crate::proposal::Proposal;

fn zxid(text: &str) -> Zxid {
    let (epoch, counter) = text.split_once('.').unwrap();
    Zxid::new(epoch.parse().unwrap(), counter.parse().unwrap())
}

/// A window that starts after `base` and contains `records`, each with three bytes.
fn window(base: &str, records: &str) -> Window {
    let mut window = Window::new(zxid(base));
    for record in records.split_whitespace() {
        window.push(Proposal {
            zxid: zxid(record),
            txn: Bytes::from_static(b"txn"),
            ensemble: None,
        });
    }
    window
}

/// A learner that runs Apache ZooKeeper.
fn apache(last: &str) -> LearnerHistory {
    LearnerHistory {
        last: zxid(last),
        kind: PeerKind::Apache,
        has_reconnected: false,
    }
}

#[track_caller]
fn check(window: &Window, end: &str, learner: &str, expected: Plan) {
    let (end, learner) = (zxid(end), apache(learner));
    assert_eq!(plan(window, end, end, learner, false), expected);
}

fn diff(after: &str) -> Plan {
    Plan::Diff { after: zxid(after) }
}

fn trunc(to: &str) -> Plan {
    Plan::Trunc { to: zxid(to) }
}

#[test]
fn a_record_follows_the_one_before_or_begins_an_epoch() {
    for (last, next, expected) in [
        ("1.1", "1.2", true),
        ("1.0", "1.1", true),
        ("1.1", "1.3", false),
        ("1.1", "1.1", false),
        ("1.2", "1.1", false),
        ("1.7", "2.1", true),
        ("1.7", "5.1", true),
        ("1.7", "2.2", false),
        ("1.7", "2.0", false),
        ("2.1", "1.1", false),
        ("1.4294967295", "2.1", true),
        ("1.4294967295", "2.0", false),
    ] {
        assert_eq!(follows(zxid(last), zxid(next)), expected, "{last} {next}");
    }
}

#[test]
fn the_plan_depends_on_where_the_learner_ends() {
    let window = window("1.3", "1.4 1.5 2.1 2.2");
    // Up to date, in the window, right before the window, and further back.
    check(&window, "2.2", "2.2", diff("2.2"));
    check(&window, "2.2", "1.4", diff("1.4"));
    check(&window, "2.2", "1.3", diff("1.3"));
    check(&window, "2.2", "1.2", Plan::ReadLog);
    // The learner has uncommitted records.
    check(&window, "2.2", "2.3", trunc("2.2"));
    check(&window, "2.1", "2.2", trunc("2.1"));
    // The learner has a record at the end of an old epoch that no other server has.
    check(&window, "2.2", "1.6", Plan::Snapshot);
    // The first zxid of an epoch stands for the whole history before it.
    check(&window, "2.2", "2.0", diff("2.0"));
    check(&window, "2.2", "3.0", diff("3.0"));
    // The learner has no history.
    check(&window, "2.2", "0.0", Plan::Snapshot);
}

#[test]
fn an_empty_leader_sends_an_empty_history() {
    let window = window("0.0", "");
    check(&window, "0.0", "0.0", diff("0.0"));
    check(&window, "0.0", "1.1", Plan::Snapshot);
    // The leader of epoch 1 has no records, but its state is at the start of that epoch.
    check(&window, "1.0", "0.0", Plan::Snapshot);
    check(&window, "1.0", "1.0", diff("1.0"));
}

#[test]
fn an_empty_leader_sends_a_snapshot_to_a_learner_that_asks_for_one() {
    let (window, end) = (window("0.0", ""), Zxid::ZERO);
    let learner = LearnerHistory {
        has_reconnected: true,
        ..apache("0.0")
    };
    assert_eq!(plan(&window, end, end, learner, false), Plan::Snapshot);
}

#[test]
fn a_forced_snapshot_takes_nothing_from_the_learner() {
    let window = window("1.3", "1.4 1.5");
    let end = zxid("1.5");
    let forced = |delivered: &str| plan(&window, end, zxid(delivered), apache("1.4"), true);
    assert_eq!(forced("1.5"), Plan::Snapshot);
    assert_eq!(forced("1.4"), Plan::Snapshot);
    assert_eq!(forced("1.3"), diff("1.4"));
}

#[test]
fn a_learner_that_applies_only_committed_records_is_truncated_across_epochs() {
    let (window, end) = (window("1.3", "1.4 1.5 3.1"), zxid("3.1"));
    for last in ["1.6", "2.7"] {
        let learner = LearnerHistory {
            kind: PeerKind::RooKeeper,
            ..apache(last)
        };
        assert_eq!(plan(&window, end, end, learner, false), trunc("1.5"));
    }
}

#[test]
fn old_records_are_dropped_unless_they_are_needed() {
    let mut window = window("1.0", "1.1 1.2 1.3 1.4 1.5");
    let held = |window: &Window| window.after(Zxid::ZERO).count();
    window.trim(3, usize::MAX, zxid("1.1"));
    assert_eq!((window.base(), held(&window)), (zxid("1.1"), 4));
    window.trim(3, usize::MAX, zxid("1.5"));
    assert_eq!((window.base(), held(&window)), (zxid("1.2"), 3));
    window.trim(100, 6, zxid("1.5"));
    assert_eq!((window.base(), held(&window)), (zxid("1.3"), 2));
    window.trim(0, 0, zxid("1.5"));
    assert_eq!((window.base(), window.last()), (zxid("1.5"), zxid("1.5")));
}

#[test]
fn truncating_ends_the_window_where_the_log_ends() {
    let mut within = window("1.1", "1.2 1.3 2.1");
    within.truncate(zxid("1.2"));
    assert_eq!(within.last(), zxid("1.2"));
    let zxids: Vec<_> = within.after(Zxid::ZERO).map(|record| record.zxid).collect();
    assert_eq!(zxids, [zxid("1.2")]);
}
