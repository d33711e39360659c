use roo_testkit::text::assert_contains;
use roo_testkit::wait::await_value;

use super::{SHORT_SESSION, fixture};
use crate::support::{Background, Fixture, args};

/// A candidate whose program prints its name and runs until its stdin is closed.
fn candidate(fixture: &Fixture, id: &str, more: &[&str]) -> Background {
    let script = format!("echo {id} leads $TERM_NUMBER; exec cat");
    let line = format!("elect /leader --id {id} --fencing-env TERM_NUMBER --pause 10ms");
    let program = ["--", "sh", "-c", &script];
    fixture.run(&[&args(&line), more, &program].concat())
}

fn term(running: &Background, id: &str) -> i64 {
    let line = running.line();
    let term = line.strip_prefix(&format!("{id} leads "));
    term.unwrap_or_else(|| panic!("{line}")).parse().unwrap()
}

fn candidates(fixture: &Fixture) -> String {
    fixture.ok(&["elect", "/leader", "--list"]).out
}

fn await_candidates(fixture: &Fixture, expected: &str) {
    await_value(expected, || candidates(fixture), |found| found == expected);
}

#[test]
fn another_candidate_leads_when_the_leader_is_killed() {
    let fixture = fixture();
    let first = candidate(&fixture, "first", &SHORT_SESSION);
    let before = term(&first, "first");
    let second = candidate(&fixture, "second", &[]);
    await_candidates(&fixture, "leading  first\nwaiting  second\n");
    first.signal("KILL");
    first.output_ends(&[]);
    assert!(term(&second, "second") > before);
    assert_eq!(candidates(&fixture), "leading  second\n");
}

#[test]
fn leaders_hand_over_on_request_and_become_candidates_again() {
    let fixture = fixture();
    let first = candidate(&fixture, "first", &["--again"]);
    let before = term(&first, "first");
    let mut second = candidate(&fixture, "second", &[]);
    await_candidates(&fixture, "leading  first\nwaiting  second\n");
    fixture.ok(&["elect", "/leader", "--hand-over"]);
    let between = term(&second, "second");
    assert!(between > before);
    await_candidates(&fixture, "leading  second\nwaiting  first\n");
    // The second candidate has finished.
    drop(second.stdin.take());
    assert_eq!(second.ended().code, Some(0));
    assert!(term(&first, "first") > between);
    first.signal("TERM");
    assert_eq!(first.ended().code, Some(143));
    fixture
        .roo(&["elect", "/leader", "--hand-over"])
        .refused(1, "there is no leader");
}

#[test]
fn all_participants_begin_and_end_together() {
    let fixture = fixture();
    let words = ["barrier", "/barriers/b", "--size", "3"];
    fixture
        .roo(&[&words, &["--timeout", "100ms"] as &[&str]].concat())
        .refused(124, "barrier /barriers/b");
    // The barrier can be reused.
    for _ in 0..2 {
        let script = "echo in; exec cat";
        let program = [&words, &["--", "sh", "-c", script] as &[&str]].concat();
        let mut first = fixture.run(&program);
        let mut second = fixture.run(&program);
        let third = fixture.run(&words);
        assert_eq!((first.line(), second.line()), ("in".into(), "in".into()));
        drop(first.stdin.take());
        drop(second.stdin.take());
        for one in [first, second, third] {
            one.ended().assert_code(0);
        }
    }
}

#[test]
fn a_member_is_listed_while_its_program_runs() {
    let fixture = fixture();
    assert_eq!(fixture.ok(&["group", "/group"]).out, "");
    let program = ["--", "sh", "-c", "echo there; exec cat"];
    let words = ["group", "/group", "one", "--data", "10.0.0.1:80"];
    let mut one = fixture.run(&[&words, &program as &[&str]].concat());
    assert_eq!(one.line(), "there");
    assert_eq!(fixture.ok(&["group", "/group"]).out, "one\t10.0.0.1:80\n");
    let json = fixture.ok(&["group", "/group", "--json"]).out;
    assert_contains(&json, "\"id\":\"one\"");
    fixture
        .roo(&["group", "/group", "one", "--", "true"])
        .refused(1, "the node already exists");
    let next = fixture.run(&["group", "/group", "one", "--wait", "--", "echo", "next"]);
    drop(one.stdin.take());
    assert_eq!(one.ended().code, Some(0));
    assert_eq!(next.line(), "next");
    assert_eq!(next.ended().code, Some(0));
    assert_eq!(fixture.ok(&["group", "/group"]).out, "");
}

#[test]
fn a_leader_that_lost_its_session_becomes_a_candidate_in_a_new_one() {
    let fixture = fixture();
    let first = candidate(
        &fixture,
        "first",
        &[&SHORT_SESSION[..], &["--again"]].concat(),
    );
    let before = term(&first, "first");
    let mut second = candidate(&fixture, "second", &[]);
    first.signal("STOP");
    let between = term(&second, "second");
    assert!(between > before);
    first.signal("CONT");
    await_candidates(&fixture, "leading  second\nwaiting  first\n");
    drop(second.stdin.take());
    assert_eq!(second.ended().code, Some(0));
    assert!(term(&first, "first") > between);
}
