//! One client asks for more memory or work than a small server has.

use std::fs;
use std::io::Write as _;
use std::process::Command;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::Result;
use roo_testkit::random::Random;
use roo_testkit::servers::{Kind, Server, output_of, pause, roo_binary, status_of};
use roo_testkit::session::Session;
use roo_testkit::wait::Wait;
use roo_testkit::wire::{self, Decoder, Encoder, op};

use super::Scenario;
use crate::cost::client::{Pipe, set_quota};
use crate::cost::program::Program;
use crate::cost::requests::OWNER;
use crate::cost::{CONTAINER_MB, SMALL_MEMORY};
use crate::outages::trial::{MAX_PAUSE, Trial, pipeline};

const SMALL: Scenario = Scenario {
    settings: &[SMALL_MEMORY, "enforceQuota=true", "maxClientCnxns=0"],
    ..Scenario::HARMLESS
};

pub(super) const SCENARIOS: &[Scenario] = &[
    Scenario {
        name: "large-acls",
        description: "up to 240 nodes get ACLs with 30,000 entries",
        script: large_acls,
        ..SMALL
    },
    Scenario {
        name: "leak",
        description: "a session creates up to 1,590,000 ephemerals, and ends",
        script: |trial| end_session(trial, "/e", 1_590_000, 0),
        ..SMALL
    },
    Scenario {
        name: "long-ephemerals",
        description: "the same with up to 990 below a name of 300 KB",
        script: |trial| end_session(trial, &format!("/{}", "p".repeat(300_000)), 990, 0),
        ..SMALL
    },
    Scenario {
        name: "watched-session",
        description: "the same with 20,000 that 300 clients watch",
        script: |trial| end_session(trial, &format!("/{}", "p".repeat(60)), 20_000, 300),
        ..SMALL
    },
    Scenario {
        name: "short-events",
        description: "the same with 50,000 short names and 600 watchers",
        script: |trial| end_session(trial, "/e", 50_000, 600),
        is_in_apache: false,
        ..SMALL
    },
    Scenario {
        name: "long-names",
        description: "a tenant with a quota creates 175 empty nodes with names of 900 KB",
        script: long_names,
        ..SMALL
    },
    Scenario {
        name: "full-tree",
        description: "12 connections write 500 KB each 30 times into a full tree",
        script: full_tree,
        ..SMALL
    },
    Scenario {
        name: "heap-holes",
        description: "three times, ever larger nodes fill the tree between small ones, and are deleted",
        script: heap_holes,
        is_in_apache: false,
        ..SMALL
    },
    Scenario {
        name: "burst",
        description: "60 clients write 1 MB each while syncs take 0.3 s",
        script: burst,
        ..SMALL
    },
    Scenario {
        name: "long-events",
        description: "a node with a name of 125 KB is written 4,000 times, and 300 clients watch it",
        script: long_events,
        is_in_apache: false,
        ..SMALL
    },
    Scenario {
        name: "long-reads",
        description: "48 connections send multiReads that list 10,000 children 1,000 times",
        script: long_reads,
        is_in_apache: false,
        ..SMALL
    },
    Scenario {
        name: "restored-watches",
        description: "a new session restores 20,000 watches where 100 are allowed",
        script: restored_watches,
        is_in_apache: false,
        ..SMALL
    },
    Scenario {
        name: "bulk-load",
        description: "a client loads 500,000 nodes, with 100 multis in progress",
        script: bulk_load,
        ..SMALL
    },
];

/// Random programs of the cost fuzzer, at all servers.
pub(in crate::outages) const fn hostile(seed: u64, length: Duration) -> Scenario {
    Scenario {
        name: "hostile",
        description: "random hostile clients",
        script: run_hostile,
        settings: &[
            SMALL_MEMORY,
            "enforceQuota=true",
            "maxClientCnxns=0",
            "admin.enableServer=true",
            "admin.serverAddress=0.0.0.0",
            "snapSizeLimitInKb=400000",
            "autopurge.purgeInterval=5s",
        ],
        length,
        seed: Some(seed),
        is_in_apache: false,
        ..Scenario::HARMLESS
    }
}

fn peak_memory(trial: &Trial) -> u64 {
    trial
        .cluster
        .ids()
        .into_iter()
        .flat_map(|id| trial.peak_memory(id))
        .max()
        .unwrap_or(0)
}

/// Requires that the servers have fitted into the container, and that each one can start in it. They
/// start from copies, so that the clients aren't disturbed.
fn check_memory(trial: &mut Trial) -> Result<()> {
    trial.note_latency();
    let mut peak = peak_memory(trial);
    for id in trial.cluster.ids().into_iter().filter(|_| trial.is_ours()) {
        let dir = super::operator::data_dir(trial, id);
        let copy = dir.with_file_name("copy");
        // A purge may remove a file meanwhile.
        Wait::at_most(MAX_PAUSE).until("the directory is copied", || {
            Ok(super::operator::copy(&dir, &copy).is_ok())
        })?;
        let server = Server::start(Kind::Roo, &copy, &[SMALL_MEMORY])?;
        peak = peak.max(status_of(server.pid())?.peak_resident_bytes / 1_000_000);
        server.kill()?;
        fs::remove_dir_all(copy)?;
    }
    // Apache ZooKeeper has a larger heap here, and no reason to stay below the limit.
    trial.require(!trial.is_ours() || peak <= CONTAINER_MB, "too much memory");
    trial.note(format!("a peak of {peak} MB"));
    Ok(())
}

/// Sends requests until one fails, and returns how many have succeeded.
pub(super) fn send_until_refused(
    session: &mut Session,
    op: i32,
    bodies: impl Iterator<Item = Vec<u8>>,
) -> usize {
    // A failed multi begins with the result type -1.
    let has_failed = |body: &[u8]| op == op::MULTI && Decoder(body).int().is_ok_and(|it| it < 0);
    bodies
        .take_while(|body| {
            session
                .call(op, body)
                .is_ok_and(|it| it.error == 0 && !has_failed(&it.body))
        })
        .count()
}

/// Multis that create `count` sequential nodes in all.
fn creates(parent: &str, count: usize, flags: i32) -> impl Iterator<Item = Vec<u8>> + use<> {
    let batch = (500_000 / parent.len()).min(1000);
    let create = (
        op::CREATE,
        wire::create(&format!("{parent}/n"), b"", flags | 2),
    );
    std::iter::repeat_n(wire::multi(&vec![create; batch]), count / batch)
}

/// Begins the measurement, and creates `top` in a session at a follower.
fn begin(trial: &mut Trial, top: &str) -> Result<Session> {
    let leader = trial.begin()?;
    let mut session = trial.session(trial.cluster.others(leader)[0])?;
    session.call_ok("create the parent", op::CREATE, &wire::create(top, b"", 0))?;
    Ok(session)
}

fn large_acls(trial: &mut Trial) -> Result<()> {
    let mut session = begin(trial, "/a")?;
    (0..240).try_for_each(|number| session.ensure_node(&format!("/a/{number}")))?;
    let request = |number| {
        let ids =
            Vec::from_iter((0..30_000).map(|it| format!("10.{number}.{}.{}", it >> 8, it & 255)));
        wire::set_acl(
            &format!("/a/{number}"),
            &Vec::from_iter(ids.iter().map(|id| (1, "ip", id.as_str()))),
        )
    };
    // Apache ZooKeeper would need many minutes for all of them.
    let began = Instant::now();
    let numbers = (0..240).take_while(|_| began.elapsed() < Duration::from_secs(20));
    send_until_refused(&mut session, op::SET_ACL, numbers.map(request));
    check_memory(trial)
}

fn end_session(trial: &mut Trial, parent: &str, nodes: usize, watchers: usize) -> Result<()> {
    let mut owner = begin(trial, parent)?;
    send_until_refused(
        &mut owner,
        op::MULTI,
        creates(parent, nodes, wire::EPHEMERAL),
    );
    let watchers =
        Vec::from_iter((0..watchers).flat_map(|_| Pipe::watcher(trial.address(3), parent)));
    pause(Duration::from_secs(1));
    let has_ended = owner.call(op::CLOSE_SESSION, &[]).is_ok();
    trial.require(has_ended, "the session doesn't end");
    pause(Duration::from_secs(2));
    trial.dropped += watchers.iter().filter(|it| it.is_closed()).count();
    check_memory(trial)
}

fn long_names(trial: &mut Trial) -> Result<()> {
    let mut session = begin(trial, "/shop")?;
    pipeline(
        &mut session,
        op::CREATE,
        &set_quota("/shop", "byteHardLimit=1000000;countHardLimit=1000"),
    )?;
    let name = "n".repeat(900_000);
    let create = |number| wire::create(&format!("/shop/{number}{name}"), b"", 0);
    send_until_refused(&mut session, op::CREATE, (0..175).map(create));
    trial.require(
        session.create("/other", name.as_bytes()).is_ok(),
        "another tenant's create fails",
    );
    check_memory(trial)
}

fn full_tree(trial: &mut Trial) -> Result<()> {
    let (mut session, data) = (begin(trial, "/f")?, vec![0; 500_000]);
    send_until_refused(
        &mut session,
        op::CREATE,
        (0..300).map(|it| wire::create(&format!("/f/{it}"), &data, 0)),
    );
    let servers = (0..12).map(|it| it % 3 + 1);
    set_concurrently(trial, servers, &vec![wire::set("/f/0", &data); 30])
}

/// The small nodes keep the free blocks apart, so that none is large enough for the next round.
fn heap_holes(trial: &mut Trial) -> Result<()> {
    let mut session = begin(trial, "/h")?;
    for bytes in [40_000, 200_000, 900_000] {
        let path = |number: usize| format!("/h/{bytes}-{number}");
        let count = 120_000_000 / bytes;
        for number in 0..count {
            session.create(&path(number), &vec![0; bytes])?;
            session.create(&format!("{}-small", path(number)), &[0; 5_000])?;
        }
        let deletes = Vec::from_iter((0..count).map(|it| wire::delete(&path(it))));
        pipeline(&mut session, op::DELETE, &deletes)?;
    }
    check_memory(trial)
}

fn burst(trial: &mut Trial) -> Result<()> {
    begin(trial, "/f")?;
    trial.cluster.slow_syncs(&[1, 2, 3], 300..=300)?;
    set_concurrently(
        trial,
        [1; 60].into_iter(),
        &[wire::set("/f", &vec![0; 1_000_000])],
    )
}

/// Opens a session at each of `servers`, and sends all `sets` in each.
fn set_concurrently(
    trial: &mut Trial,
    servers: impl Iterator<Item = u8>,
    sets: &[Vec<u8>],
) -> Result<()> {
    // One by one, slow syncs would let the first sessions expire before the last is open.
    let sessions = thread::scope(|scope| {
        let addresses = servers.map(|id| trial.address(id));
        let opening =
            Vec::from_iter(addresses.map(|it| scope.spawn(move || Session::open_soon(it))));
        Vec::from_iter(opening.into_iter().map(|it| {
            it.join()
                .unwrap_or_else(|panic| std::panic::resume_unwind(panic))
        }))
    });
    let all_succeed = thread::scope(|scope| {
        let write = |session: Result<Session>| {
            scope.spawn(move || pipeline(&mut session?, op::SET_DATA, sets))
        };
        let writers = Vec::from_iter(sessions.into_iter().map(write));
        writers
            .into_iter()
            .all(|it| matches!(it.join(), Ok(Ok(codes)) if codes == vec![0; sets.len()]))
    });
    trial.require(all_succeed, "large writes fail");
    check_memory(trial)
}

fn long_events(trial: &mut Trial) -> Result<()> {
    let path = format!("/{}", "e".repeat(125_000));
    let (mut session, address) = (begin(trial, &path)?, trial.address(3));
    send_until_refused(
        &mut session,
        op::CREATE,
        std::iter::repeat_n(wire::create("/f", &vec![0; 1_000_000], 2), 70),
    );
    let _watchers = Vec::from_iter((0..300).flat_map(|_| Pipe::watcher(address, "/")));
    let sets = vec![wire::set(&path, b""); 100];
    thread::scope(|scope| {
        for _ in 0..40 {
            scope.spawn(|| pipeline(&mut Session::open(address)?, op::SET_DATA, &sets));
        }
    });
    check_memory(trial)
}

fn long_reads(trial: &mut Trial) -> Result<()> {
    let (mut session, began) = (begin(trial, "/r")?, Instant::now());
    send_until_refused(&mut session, op::MULTI, creates("/r", 10_000, 0));
    let read = wire::multi(&vec![(op::GET_CHILDREN, wire::read("/r")); 1000]);
    let address = trial.address(1);
    thread::scope(|scope| {
        for _ in 0..48 {
            scope.spawn(|| -> Result<()> {
                let mut session = Session::open(address)?;
                while began.elapsed() < Duration::from_secs(10) {
                    session.call(roo_proto::op_code::MULTI_READ, &read)?;
                }
                Ok(())
            });
        }
    });
    check_memory(trial)
}

fn restored_watches(trial: &mut Trial) -> Result<()> {
    let mut session = begin(trial, "/shop")?;
    roo(trial, &["quota", "set", "/shop", "--watches", "100"])?;
    session.sync()?;
    let head = Encoder::new().long(0).int(0).int(20_000);
    let request = (0..20_000)
        .fold(head, |body, it| body.text(&format!("/shop/{it}")))
        .int(0);
    let accepted = send_until_refused(&mut session, op::SET_WATCHES, [request.0].into_iter());
    trial.require(accepted == 0, "the watches are accepted");
    check_memory(trial)
}

fn bulk_load(trial: &mut Trial) -> Result<()> {
    let (mut session, began) = (begin(trial, "/b")?, Instant::now());
    let sent = pipeline(
        &mut session,
        op::MULTI,
        &Vec::from_iter(creates("/b", 500_000, 0)),
    );
    let stat = sent.and_then(|_| session.stat("/b")).ok().flatten();
    trial.require(
        stat.is_some_and(|it| it.children == 500_000),
        "nodes are missing",
    );
    trial.note(format!("the load takes {:.1?}", began.elapsed()));
    check_memory(trial)
}

fn roo(trial: &Trial, arguments: &[&str]) -> Result<String> {
    let servers = trial.address(1).to_string();
    output_of(
        Command::new(roo_binary())
            .env("ROO_SERVERS", servers)
            .args(arguments),
    )
}

/// The tree fills up, and is emptied now and then. The file `programs` says what ran when.
fn run_hostile(trial: &mut Trial) -> Result<()> {
    let mut random = Random::new(trial.scenario.seed.unwrap_or(0));
    let mut log = fs::File::create(
        trial
            .cluster
            .member(1)
            .data_dir()
            .with_file_name("programs"),
    )?;
    trial.begin()?;
    let (began, mut count, mut emptied) = (Instant::now(), 0, 0);
    while began.elapsed() < trial.scenario.length
        && peak_memory(trial) <= CONTAINER_MB
        && trial.load.observations().failures.is_empty()
    {
        let (program, clients) = (
            Program::random(&mut random),
            trial.address(random.pick(&[1, 2, 3])),
        );
        crate::cost::attack(&program, clients, &format!("/t{count}"))?;
        writeln!(
            log,
            "{:.0?} {} MB {clients} {}",
            began.elapsed(),
            peak_memory(trial),
            program.text()
        )?;
        count += 1;
        if random.one_in(10) {
            for number in std::mem::replace(&mut emptied, count)..count {
                // A full tree may have refused the node.
                if let Err(error) = roo(
                    trial,
                    &[
                        "deleteall",
                        &format!("/t{number}"),
                        "--auth",
                        &format!("digest:{}", OWNER.0),
                    ],
                ) {
                    writeln!(log, "{:.300}", error.to_string())?;
                }
            }
        }
    }
    trial.note(format!("{count} programs in {:.0?}", began.elapsed()));
    trial.scenario.length = Duration::ZERO;
    check_memory(trial)
}
