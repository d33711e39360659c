//! A tree's memory follows its data, whatever its history. These tests have their own process, because they
//! count all allocations.
#![allow(clippy::unwrap_used)]

use std::alloc::System;
use std::sync::{Mutex, PoisonError};

use roo_proto::acl::Acl;
use roo_proto::ids::Zxid;
use roo_proto::op_code;
use roo_proto::txn::{CreateTxn, NEXT_CVERSION, Txn, TxnHeader};
use roo_state::rules::Rules;
use roo_state::snapshot;
use roo_state::state::State;
use stats_alloc::{INSTRUMENTED_SYSTEM, StatsAlloc};

#[global_allocator]
static ALLOCATOR: &StatsAlloc<System> = &INSTRUMENTED_SYSTEM;

/// Keeps the tests from counting each other's allocations.
static ONE_TEST: Mutex<()> = Mutex::new(());

/// What a tree may take beyond 1.3 times the memory of its freshly loaded copy.
const CONSTANT_BYTES: usize = 300_000;

fn apply(state: &mut State, txn: Txn) {
    let header = TxnHeader {
        client_id: 1,
        zxid: Zxid(state.last_zxid().0 + 1),
        ..TxnHeader::default()
    };
    let applied = state.apply(&header, txn, &mut Vec::new());
    assert_eq!(applied.error.0, 0);
}

fn create(state: &mut State, path: String, bytes: usize, acl: Acl, ephemeral: bool) {
    let node = CreateTxn {
        path,
        data: Some(vec![1; bytes].into()),
        acl: [acl].into(),
        parent_cversion: NEXT_CVERSION,
    };
    let op = op_code::CREATE;
    let txn = Txn::Create {
        op,
        node,
        ephemeral,
    };
    apply(state, txn);
}

fn set(state: &mut State, path: String, bytes: usize) {
    let data = Some(vec![2; bytes].into());
    let txn = Txn::SetData {
        path,
        data,
        version: 1,
    };
    apply(state, txn);
}

/// The bytes that dropping `state` frees.
fn memory_of(state: State) -> usize {
    let before = ALLOCATOR.stats().bytes_deallocated;
    drop(state);
    ALLOCATOR.stats().bytes_deallocated - before
}

fn assert_follows_data(name: &str, history: impl FnOnce(&mut State)) {
    let mut state = State::new(Rules::default(), 1);
    history(&mut state);
    let mut file = Vec::new();
    let id = state.begin_snapshot(&mut file).id;
    while !state.snapshot_slice(id, usize::MAX, usize::MAX, &mut file) {}
    let fresh = snapshot::load(&mut &file[..], Rules::default(), 1).unwrap();
    assert_eq!(state.digest(), fresh.digest(), "{name}");
    let (aged, fresh) = (memory_of(state), memory_of(fresh));
    assert!(
        aged <= fresh * 13 / 10 + CONSTANT_BYTES,
        "{name}: {aged} bytes instead of {fresh}"
    );
}

/// Creates `count` nodes with `fill`, and deletes them in this order, unless `stays` says otherwise.
fn backlog(
    state: &mut State,
    order: impl Iterator<Item = usize> + Clone,
    stays: fn(usize) -> bool,
    fill: fn(&mut State, String, usize),
) {
    for number in 0..order.clone().count() {
        fill(state, format!("/{number}"), number);
    }
    for number in order.filter(|it| !stays(*it)) {
        let child = format!("/{number}/child");
        let child = state.tree.find(&child).map(|_| child);
        for path in child.into_iter().chain([format!("/{number}")]) {
            apply(state, Txn::Delete { path });
        }
    }
}

#[test]
fn an_old_tree_takes_little_more_memory_than_its_freshly_loaded_copy() {
    let _alone = ONE_TEST.lock().unwrap_or_else(PoisonError::into_inner);
    assert_follows_data("growing values", |state| {
        (0..10_000).for_each(|it| create(state, format!("/{it}"), 0, Acl::open(), false));
        for round in 1..=20 {
            for number in (0..10_000).filter(|it| it % 50 >= round) {
                set(state, format!("/{number}"), 32 * round);
            }
        }
    });
    let small = |state: &mut State, path, _| create(state, path, 0, Acl::open(), false);
    assert_follows_data("1 in 50", |it| {
        backlog(it, 0..160_000, |number| number % 50 == 0, small);
    });
    assert_follows_data("1 in 200, newest first", |it| {
        backlog(it, (0..100_000).rev(), |number| number % 200 == 0, small);
    });
    assert_follows_data("2 in 3", |it| {
        backlog(it, 0..60_000, |number| number % 3 > 0, small);
    });
    let varied = |state: &mut State, path: String, number: usize| {
        let acl = Acl::new(31, "digest", &format!("{number}:x"));
        create(state, path.clone(), number % 5_000, acl, false);
        create(state, format!("{path}/child"), 10, Acl::open(), true);
    };
    assert_follows_data("parents with their own ACLs", |it| {
        backlog(it, 0..30_000, |number| number % 500 == 0, varied);
    });
}

/// Each large write ends a segment of the buffer, so these show what a segment costs by itself.
#[test]
fn the_change_buffer_takes_little_memory_for_each_large_write() {
    const WRITES: usize = 1_000;
    let _alone = ONE_TEST.lock().unwrap_or_else(PoisonError::into_inner);
    let rules = Rules {
        change_buffer_bytes: 1 << 20,
        ..Rules::default()
    };
    let limit = rules.change_buffer_bytes + WRITES * 2_000;
    let mut state = State::new(rules, 1);
    state.start_change_buffer(Zxid::ZERO, 1);
    create(&mut state, "/a".into(), 0, Acl::open(), false);
    (0..WRITES).for_each(|_| set(&mut state, "/a".into(), 70_000));
    let bytes = memory_of(state);
    assert!(bytes <= limit, "{bytes} bytes");
}
