//! Clients that come close to a limit or a throttle, or cause much work.

use std::io::Write as _;
use std::net::TcpStream;
use std::time::{Duration, Instant};

use anyhow::Result;
use roo_testkit::random::Random;
use roo_testkit::servers::pause;
use roo_testkit::session::Session;
use roo_testkit::wire::{self, code, op};

use super::Scenario;
use crate::outages::trial::{MAX_PAUSE, Trial, pipeline};

pub(super) const SMALL_MEMORY: &[&str] = &[crate::cost::SMALL_MEMORY];

pub(super) const SCENARIOS: &[Scenario] = &[
    Scenario {
        name: "logins",
        description: "200 clients at one address log in, with a user's old and new password",
        script: logins,
        settings: &["maxClientCnxns=0"],
        ..Scenario::HARMLESS
    },
    Scenario {
        name: "slow-reader",
        description: "with little memory, a client asks for 100 MB and reads them 3 s later",
        script: slow_reader,
        settings: SMALL_MEMORY,
        ..Scenario::HARMLESS
    },
    Scenario {
        name: "follower-backlog",
        description: "100 MB are written while a follower's syncs take 3 s",
        script: |trial| {
            let leader = trial.begin()?;
            trial
                .cluster
                .slow_syncs(&trial.cluster.others(leader)[..1], 3000..=3000)?;
            write_values(trial, leader, 100, 1_000_000, Duration::ZERO)
        },
        session_ms: 18_000,
        ..Scenario::HARMLESS
    },
    Scenario {
        name: "overwrites",
        description: "with little memory, a node of 1 MB is written 200 times",
        script: |trial| {
            let leader = trial.begin()?;
            write_values(trial, leader, 200, 1_000_000, Duration::ZERO)
        },
        settings: SMALL_MEMORY,
        ..Scenario::HARMLESS
    },
    Scenario {
        name: "many-watches",
        description: "a client watches 85,000 paths of 800 bytes",
        script: many_watches,
        ..Scenario::HARMLESS
    },
    Scenario {
        name: "long-handshakes",
        description: "with little memory, 58 connections leave a first packet of 1 MB unfinished",
        script: long_handshakes,
        settings: &[SMALL_MEMORY[0], "maxClientCnxns=0"],
        ..Scenario::HARMLESS
    },
    Scenario {
        name: "many-checks",
        description: "a client with 1,000 identities sends a multi of 55,000 checks",
        script: many_checks,

        ..Scenario::HARMLESS
    },
];

/// Writes a value of this many bytes again and again, and requires that each write succeeds.
pub(super) fn write_values(
    trial: &mut Trial,
    server: u8,
    count: usize,
    bytes: usize,
    interval: Duration,
) -> Result<()> {
    let mut random = Random::new(1);
    let value = Vec::from_iter((0..bytes).map(|_| random.below(256).to_le_bytes()[0]));
    let request = wire::set("/large", &value);
    let mut session = Session::reconnecting(vec![trial.address(server)], 40_000, random);
    session.silence_timeout = Duration::from_secs(20);
    session.ensure_node("/large")?;
    let (mut failed, mut last_success) = (count, Instant::now());
    for _ in 0..count {
        match session.try_call(op::SET_DATA, &request)? {
            Some(reply) if reply.error == 0 => {
                (failed, last_success) = (failed - 1, Instant::now())
            }
            Some(_) => {}
            None => trial.dropped += 1,
        }
        if last_success.elapsed() > MAX_PAUSE {
            break;
        }
        pause(interval);
    }
    trial.require(
        failed == 0,
        format!("{failed} of {count} large writes fail"),
    );
    Ok(())
}

fn logins(trial: &mut Trial) -> Result<()> {
    let leader = trial.begin()?;
    let mut sessions = Vec::new();
    for login in ["app:old", "app:new"].repeat(100) {
        let mut session = trial.session(leader)?;
        trial.dropped += usize::from(session.auth("digest", login).is_err());
        sessions.push(session);
    }
    Ok(())
}

fn slow_reader(trial: &mut Trial) -> Result<()> {
    let leader = trial.begin()?;
    let mut session = trial.session(leader)?;
    session.create("/large", &vec![1; 1_000_000])?;
    for xid in 1..=100 {
        session.send(xid, op::GET_DATA, &wire::read("/large"))?;
    }
    pause(Duration::from_secs(3));
    let has_all = (1..=100).all(|xid| session.receive(xid).is_ok_and(|reply| reply.error == 0));
    trial.require(has_all, "the reader doesn't get its data");
    Ok(())
}

fn many_watches(trial: &mut Trial) -> Result<()> {
    let name = "w".repeat(794);
    let watch = |number| wire::read_and_watch(&format!("/{number:05}{name}"));
    let requests = Vec::from_iter((0..85_000).map(watch));
    let leader = trial.begin()?;
    let codes = pipeline(&mut trial.session(leader)?, op::EXISTS, &requests)?;
    let refused = codes.iter().filter(|it| **it != code::NO_NODE).count();
    trial.note_latency();
    trial.require(refused == 0, format!("{refused} watches are refused"));
    Ok(())
}

fn long_handshakes(trial: &mut Trial) -> Result<()> {
    let leader = trial.begin()?;
    // Its watches make this the connection with the most memory.
    let mut watcher = trial.session(leader)?;
    let watch = |number| wire::read_and_watch(&format!("/{number:0800}"));
    pipeline(
        &mut watcher,
        op::EXISTS,
        &Vec::from_iter((0..3000).map(watch)),
    )?;
    let packet = [&1_000_000_i32.to_be_bytes()[..], &vec![0; 999_000]].concat();
    let mut strangers = Vec::new();
    for _ in 0..58 {
        let mut stream = TcpStream::connect(trial.address(leader))?;
        stream.set_write_timeout(Some(MAX_PAUSE))?;
        // The server may close the connection.
        let _ = stream.write_all(&packet);
        strangers.push(stream);
    }
    pause(Duration::from_secs(1));
    trial.note_latency();
    trial.dropped += usize::from(watcher.exists("/").is_err());
    Ok(())
}

fn many_checks(trial: &mut Trial) -> Result<()> {
    let leader = trial.begin()?;
    let mut session = trial.session(trial.cluster.others(leader)[0])?;
    // The client's own entry comes last, and the ACL is too short to be indexed.
    let others = Vec::from_iter((0..15).map(|number| format!("v{number:04}:{:028}", 0)));
    let mut acl = Vec::from_iter(others.iter().map(|id| (31, "digest", id.as_str())));
    acl.push((31, "auth", ""));
    session.auth("digest", "owner:x")?;
    session.call_ok(
        "create the node",
        op::CREATE,
        &wire::create_with_acl("/a", b"", &acl, 0),
    )?;
    for number in 1..1000 {
        session.auth("digest", &format!("u{number:04}:x"))?;
    }
    // A check has the same fields as a delete.
    let request = wire::multi(&vec![(op::CHECK, wire::delete("/a")); 55_000]);
    let is_answered = session
        .call(op::MULTI, &request)
        .is_ok_and(|it| it.error == 0);
    trial.note_latency();
    trial.require(is_answered, "the multi fails");
    Ok(())
}
