//! Servers free the memory that a burst of writes has needed. This test has its own process, because
//! it counts all allocations.
#![allow(clippy::unwrap_used)]

use std::alloc::System;

use roo_server::server::RunningServer;
use roo_server::testing;
use roo_testkit::servers::{await_mode, free_address};
use roo_testkit::wait::await_value;
use roo_testkit::wire::{self, Client, ConnectRequest, op};
use stats_alloc::{INSTRUMENTED_SYSTEM, StatsAlloc};

#[global_allocator]
static ALLOCATOR: &StatsAlloc<System> = &INSTRUMENTED_SYSTEM;

fn allocated_kb() -> usize {
    let stats = ALLOCATOR.stats();
    stats
        .bytes_allocated
        .saturating_sub(stats.bytes_deallocated)
        / 1024
}

/// Writes in small batches.
fn write(client: &mut Client, count: usize) {
    const BATCH: usize = 100;
    let request = wire::packet(1, op::SET_DATA, &wire::set("/", &[7; 100]));
    for _ in 0..count / BATCH {
        client.send_raw(&request.repeat(BATCH));
        for _ in 0..BATCH {
            assert_eq!(client.reply_to(1).unwrap().error, 0);
        }
    }
}

#[test]
fn memory_is_freed_after_a_follower_has_caught_up() {
    let dirs = [(); 3].map(|()| tempfile::tempdir().unwrap());
    let peers = [(); 3].map(|()| free_address().unwrap());
    let start = |id: usize| {
        let mut config = testing::local(dirs[id - 1].path());
        testing::join(&mut config, id, &peers);
        // The stopped follower's history would stay allocated until this process ends.
        config.change_history_bytes = 0;
        let ensemble = config.ensemble.as_mut().unwrap();
        // A busy machine must not cause an election.
        ensemble.heartbeat_timeout_ms = 60_000;
        // The follower gets the records that it has missed, and not a snapshot.
        ensemble.snapshot_size_factor = 1e9;
        RunningServer::start(config).unwrap()
    };
    for dir in &dirs {
        std::fs::write(dir.path().join("initialize"), "").unwrap();
    }
    let quorum = [3, 2].map(start);
    let leader = quorum[0].address().unwrap();
    await_mode(leader, "leader");
    let start_follower = || {
        let follower = start(1);
        await_mode(follower.address().unwrap(), "follower");
        follower
    };
    let follower = start_follower();
    let mut client = Client::connect(leader, &ConnectRequest::default()).unwrap();
    write(&mut client, 1_000);
    let before = allocated_kb();

    follower.stop();
    write(&mut client, 30_000);
    let follower = start_follower();
    // The latest records stay in memory, and with them the large messages in which they arrived.
    write(&mut client, 1_000);
    let growth_kb = || allocated_kb().saturating_sub(before);
    await_value("the memory is freed", growth_kb, |kb| *kb < 4_000);

    follower.stop();
    quorum.into_iter().for_each(RunningServer::stop);
}
