//! The limit for the age of changes.

use super::*;

const MAX_AGE_MS: i64 = 1000;

/// A state with these changes from zxid 2 on: each sets a node at a time, or creates it.
fn state_with(changes: &[(&str, i64)]) -> State {
    let mut state = state(1 << 20);
    state.rules.change_buffer_age_ms = MAX_AGE_MS.unsigned_abs();
    state.start_change_buffer(Zxid::ZERO, 7);
    for &(path, time) in changes {
        let txn = match state.tree.find(path) {
            Some(_) => Txn::SetData {
                path: path.into(),
                data: None,
                version: 1,
            },
            None => Txn::CreateContainer(node(path)),
        };
        apply_at(&mut state, time, txn);
    }
    state
}

fn apply_at(state: &mut State, time: i64, txn: Txn) {
    let header = TxnHeader {
        zxid: state.last_zxid().next(),
        time,
        ..TxnHeader::default()
    };
    state.apply(&header, txn, &mut Vec::new());
}

/// The zxids of the changes in the feed of `/a`; `None` if it ends with an error.
fn feed(state: &State, after: i64, now: i64) -> Option<Vec<i64>> {
    let request = FeedRequest {
        path: "/a".into(),
        after: Zxid(after),
        resume: &[],
        max_bytes: 1 << 20,
        fingerprint: None,
    };
    let (mut frame, mut out) = (Vec::new(), Vec::new());
    request.encode_frame(&mut frame, 1);
    read::serve_feed(state, &[], 1, &frame[12..], WallTime(now), &mut out);
    let reply = FeedReply::decode(&out[20..]).unwrap();
    let zxids: Vec<_> = reply.changes.iter().map(|it| it.zxid.0).collect();
    if reply.status == Status::Gone {
        assert!(zxids.is_empty());
        return None;
    }
    assert_eq!(reply.position, state.last_zxid());
    Some(zxids)
}

/// The missed events of a recursive watch on `/a`, and whether there was a gap. The watch must be set.
fn replay(state: &State, relative_zxid: i64, now: i64) -> (Vec<String>, bool) {
    let again = SetWatches {
        relative_zxid,
        ..recursive("/a")
    };
    let (mut watches, mut out) = (WatchTable::new(), Vec::new());
    let mut registration = Registration::new(100, WallTime(now));
    let more = registration.advance(state, &mut watches, READER, &again, &mut out);
    assert_eq!(more, Ok(false));
    assert!(watches.contains(READER.watcher, "/a", Modes::RECURSIVE));
    (frames(&out), registration.has_gap)
}

#[test]
fn changes_expire_one_by_one_without_further_writes() {
    let state = state_with(&[("/a/old", 100), ("/a/new", 200)]);
    let events = ["2 NodeCreated /a/old", "3 NodeCreated /a/new"].map(String::from);
    let now = 100 + MAX_AGE_MS;
    assert_eq!(feed(&state, 1, now), Some(vec![2, 3]));
    assert_eq!(replay(&state, 1, now), (events.to_vec(), false));

    assert_eq!(feed(&state, 1, now + 1), None);
    assert_eq!(feed(&state, 2, now + 1), Some(vec![3]));
    assert_eq!(replay(&state, 1, now + 1), (events[1..].to_vec(), true));
    assert_eq!(replay(&state, 2, now + 1), (events[1..].to_vec(), false));

    assert_eq!(feed(&state, 2, now + 101), None);
    assert_eq!(replay(&state, 2, now + 101), (Vec::new(), true));
}

#[test]
fn a_client_that_has_missed_nothing_is_not_affected() {
    let mut state = state_with(&[("/a", 100), ("/elsewhere", 200)]);
    let now = 100 * MAX_AGE_MS;
    for after in [2, 3] {
        assert_eq!(feed(&state, after, now), Some(Vec::new()));
        assert_eq!(replay(&state, after, now), (Vec::new(), false));
    }
    apply_at(&mut state, now, Txn::Delete { path: "/a".into() });
    for after in [2, 3] {
        assert_eq!(feed(&state, after, now), Some(vec![4]));
        let events = vec!["4 NodeDeleted /a".into()];
        assert_eq!(replay(&state, after, now), (events, false));
    }
}

#[test]
fn all_changes_of_a_transaction_have_its_time() {
    let mut state = state_with(&[]);
    let creations = ["/a/1", "/a/2"].map(|it| Txn::CreateContainer(node(it)));
    apply_at(&mut state, 5000, Txn::Multi(creations.into()));
    assert_eq!(feed(&state, 1, 5000), Some(vec![2, 2]));
    assert_eq!(replay(&state, 1, 5001 + MAX_AGE_MS), (Vec::new(), true));
}

#[test]
fn a_clock_that_was_set_back_causes_no_outdated_event() {
    let mut state = state_with(&[("/a/b", 9000)]);
    assert_eq!(feed(&state, 1, 100), Some(vec![2]));
    let path = "/a/b".into();
    apply_at(&mut state, 100, Txn::Delete { path });
    assert_eq!(feed(&state, 1, 5000), None);
    assert_eq!(replay(&state, 1, 5000), (Vec::new(), true));
}
