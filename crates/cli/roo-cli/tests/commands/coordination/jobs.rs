//! A job is all of its processes. The output of a test's job ends when the last of them has.

use std::fs::{self, File};
use std::io::{BufRead as _, BufReader};
use std::process::Stdio;

use roo_client::internals::inspect::Claim;
use roo_os::process::{self, State};
use roo_testkit::process::Process;
use roo_testkit::wait::{await_some, await_true, concurrently};

use super::{SHORT_SESSION, fixture};
use crate::support::process::{signal, terminal};
use crate::support::{Background, Fixture, args};

/// Scripts whose work, `$WORK`, isn't in their process group or outlives them.
const SCRIPTS: [&str; 4] = [
    r#"timeout 1h sh -c "$WORK"; true"#,
    r#"sh -c "$WORK" & exit 3"#,
    r#"(setsid sh -c "$WORK" &); exec sleep 1000"#,
    r#"(setsid sh -c "trap '' TERM; $WORK" &)"#,
];

/// Starts a job whose work prints "working" and never ends by itself.
fn start(fixture: &Fixture, path: &str, script: &str, has_terminal: bool) -> (Background, File) {
    let words = [
        &["lock", path],
        &SHORT_SESSION[..],
        &["--", "sh", "-c", script],
    ];
    let mut command = fixture.command(&words.concat());
    command.env("WORK", "echo working; exec sleep 1000");
    let (ours, theirs) = terminal();
    let stdin = if has_terminal {
        theirs.into()
    } else {
        Stdio::null()
    };
    let job = Background::start_with_input(command, stdin);
    assert_eq!(job.line(), "working");
    (job, ours)
}

/// Runs `check` for each script, with and without a terminal, each with a lock of its own.
fn with_each_job(check: impl Fn(&Fixture, &str, Background) + Sync) {
    let fixture = fixture();
    let cases = SCRIPTS.iter().flat_map(|it| [(it, false), (it, true)]);
    concurrently(cases.enumerate(), |(number, (script, has_terminal))| {
        let path = format!("/lock-{number}");
        let (job, _terminal) = start(&fixture, &path, script, has_terminal);
        check(&fixture, &path, job);
    });
}

fn is_free(fixture: &Fixture, path: &str) -> bool {
    fixture.ok(&["lock", path, "--list"]).out.is_empty()
}

#[test]
fn a_lost_lock_stops_every_process() {
    with_each_job(|fixture, path, job| {
        fixture.ok(&["deleteall", path]);
        job.ended()
            .assert_code(4)
            .assert_err("the program was stopped");
    });
}

#[test]
fn every_process_is_gone_before_the_lock_of_a_killed_or_suspended_roo_is_free() {
    for name in ["KILL", "STOP"] {
        with_each_job(|fixture, path, job| {
            let watchdog = watchdog_of(&job);
            let mut client = fixture.session();
            let mut holders = || {
                // The lock's own node is a container, which the server may have removed.
                let names = client.children(path).unwrap_or_else(|_| {
                    assert!(!client.exists(path).unwrap());
                    Vec::new()
                });
                names.iter().filter_map(|it| Claim::of_name(it)).count()
            };
            assert_eq!(holders(), 1);
            job.signal(name);
            await_true("the lock is free", || holders() == 0);
            assert!(children(watchdog).is_empty(), "{name}");
            job.signal("KILL");
            job.output_ends(&[]);
        });
    }
}

#[test]
fn roo_kills_every_process_if_its_watchdog_dies() {
    with_each_job(|fixture, path, job| {
        signal(watchdog_of(&job), "KILL");
        job.ended()
            .assert_code(1)
            .assert_err("the watchdog process has died");
        assert!(is_free(fixture, path));
    });
}

#[test]
fn the_program_dies_if_roo_and_its_watchdog_are_killed_together() {
    let fixture = fixture();
    let lines = ["lock /a", "elect /b", "barrier /c --size=1", "group /d one"];
    concurrently(lines, |line| {
        let script = "trap '' TERM HUP; echo working; exec sleep 1000";
        let job = fixture.run(&[&args(line)[..], &["--", "sh", "-c", script]].concat());
        assert_eq!(job.line(), "working");
        // Suspended, roo can't react to the watchdog's death.
        job.signal("STOP");
        await_true("roo has stopped", || {
            process::status(job.id()).is_some_and(|it| it.state == State::Stopped)
        });
        signal(watchdog_of(&job), "KILL");
        job.signal("KILL");
        job.output_ends(&[]);
    });
}

fn watchdog_of(job: &Background) -> u32 {
    await_some("the watchdog runs", || children(job.id()).pop())
}

fn children(pid: u32) -> Vec<u32> {
    let list = fs::read_to_string(format!("/proc/{pid}/task/{pid}/children")).unwrap_or_default();
    Vec::from_iter(list.split_whitespace().map(|it| it.parse::<u32>().unwrap()))
}

#[test]
fn the_lock_is_kept_until_the_last_process_has_ended() {
    // The work waits for its input, which a shell would replace by /dev/null in the background.
    const CLEANS_UP: &str = "exec 3<&0; (trap 'echo ending; read _ <&3; exit' TERM; echo working; \
                             while :; do sleep 0.05; done) & wait";
    const FAILS: &str = "exec 3<&0; echo working; p=$$; (while kill -0 $p; do sleep 0.05; done \
                         2>&-; echo ending; read _ <&3) & exit 3";
    let fixture = fixture();
    for (script, code) in [(CLEANS_UP, 143), (FAILS, 3)] {
        let mut job = fixture.run(&["lock", "/lock", "--", "sh", "-c", script]);
        assert_eq!(job.line(), "working");
        if script == CLEANS_UP {
            job.signal("TERM");
        }
        assert_eq!(job.line(), "ending");
        let next = fixture.roo(&["lock", "/lock", "--timeout", "1s", "--", "true"]);
        next.refused(124, "timed out");
        drop(job.stdin.take());
        job.ended().assert_code(code);
        assert!(is_free(&fixture, "/lock"));
    }
}

#[test]
fn a_job_below_two_locks_gets_each_signal_once() {
    let fixture = fixture();
    let script = "trap 'echo USR1' USR1; trap 'echo TERM; exit' TERM; echo working; \
                  while :; do sleep 0.05; done 2>&-";
    let inner = fixture.command(&["lock", "/b", "--", "sh", "-c", script]);
    let mut outer = fixture.command(&["lock", "/a", "--"]);
    outer.arg(inner.get_program()).args(inner.get_args());
    let job = Background::start(outer);
    assert_eq!(job.line(), "working");
    // The shell counts two signals as one if they arrive together, so the inner roo must wait.
    let inner_roo = children(watchdog_of(&job))[0];
    let status = || fs::read_to_string(format!("/proc/{inner_roo}/status")).unwrap();
    signal(inner_roo, "STOP");
    await_true("the inner roo stops", || status().contains("State:\tT"));
    job.signal("USR1");
    await_true("the inner roo has the signal", || {
        status().contains("ShdPnd:\t0000000000000200")
    });
    let shell = children(children(inner_roo)[0])[0];
    signal(shell, "TERM");
    assert_eq!(job.line(), "TERM");
    signal(inner_roo, "CONT");
}

#[test]
fn ctrl_c_stops_background_processes_that_ignore_it() {
    let fixture = fixture();
    let job = fixture.run(&["lock", "/a", "--", "sh", "-c", "sleep 1000 & exit 3"]);
    job.await_err("roo: lock /a: the program has ended; waiting for the processes");
    job.signal("INT");
    job.ended().assert_code(3);
}

#[test]
fn a_service_that_crashes_leaves_its_group_although_a_helper_remains() {
    let fixture = fixture();
    let script = "exec 3<&0; cat <&3 >/dev/null 2>&1 & exit 3";
    let mut service = fixture.run(&["group", "/group", "one", "--", "sh", "-c", script]);
    let _helpers_input = service.stdin.take();
    service.ended().assert_code(3);
    assert_eq!(fixture.ok(&["group", "/group"]).out, "");
}

#[test]
fn a_grace_period_that_does_not_fit_the_session_is_refused_at_the_start() {
    let fixture = fixture();
    for command in [
        &["lock"][..],
        &["elect", "--again"],
        &["barrier", "--size=2"],
    ] {
        let words = [command, &["/a", "--grace", "20s", "--", "echo", "ran"]].concat();
        let output = fixture.roo(&words);
        output.refused(2, "--grace 20s needs a session timeout of 60s");
        assert_eq!(output.out, "");
    }
    let words = [
        "lock",
        "/a",
        "--grace=20s",
        "--session-timeout=1m",
        "--",
        "true",
    ];
    fixture.ok(&words);
}

#[test]
fn a_waiter_at_a_terminal_says_who_holds_the_lock() {
    let fixture = fixture();
    let holder = fixture.run(&["lock", "/a", "--id=ann", "--", "sh", "-c", "echo; exec cat"]);
    holder.line();
    let (ours, theirs) = terminal();
    let mut waiter = fixture.command(&["lock", "/a", "--", "true"]);
    let _waiter = Process::spawn(waiter.stderr(theirs)).unwrap();
    let line = BufReader::new(ours).lines().next().unwrap().unwrap();
    assert_eq!(line, "roo: lock /a: held by ann; waiting");
}
