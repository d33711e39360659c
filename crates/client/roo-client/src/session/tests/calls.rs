use roo_proto::keeper::KeeperOp;

use super::*;

#[test]
fn calls_are_numbered_and_answered_in_order() {
    let mut script = Script::connected(options());
    script.read(1).write(2).read(3);
    assert_eq!(
        script.said(),
        ["send 1: read", "send 2: write", "send 3: read"]
    );
    script
        .ok(1, 5)
        .reply_with(2, 6, ErrorCode::BAD_VERSION)
        .ok(3, 6);
    assert_eq!(script.said(), ["done 1", "failed 2 BadVersion", "done 3"]);
}

#[test]
fn an_answer_out_of_order_drops_the_connection() {
    let mut script = Script::connected(options());
    script.read(1).write(2);
    script.said();
    script.ok(2, 5);
    assert_eq!(
        script.said(),
        ["close", "Disconnected 0x51", "failed 2 ConnectionLoss"]
    );
}

#[test]
fn lost_connections_repeat_reads_and_fail_writes() {
    let mut script = Script::connected(options());
    script.read(1).write(2).read(3);
    script.said();
    script.broke("reset").write(4).read(5);
    assert_eq!(
        script.said(),
        ["Disconnected 0x51", "failed 2 ConnectionLoss"]
    );
    script.reopened();
    script.said();
    script.accept(0x51, 30_000);
    assert_eq!(
        script.said(),
        [
            "Connected 0x51",
            "send 4: read",
            "send 5: read",
            "send 6: write",
            "send 7: read",
        ]
    );
    script.ok(4, 7).ok(5, 7).ok(6, 8).ok(7, 8);
    assert_eq!(script.said(), ["done 1", "done 3", "done 4", "done 5"]);
}

#[test]
fn a_moved_session_is_resumed_on_its_new_server() {
    // The previous server closes the connection without a reply.
    let mut script = Script::connected(options());
    script.write(1).broke("the server closed the connection");
    script.reopened().accept(0x51, 30_000);
    let said = script.said();
    assert!(said.contains(&"failed 1 ConnectionLoss".to_owned()));
    assert_eq!(said.last().map(String::as_str), Some("Connected 0x51"));
}

#[test]
fn the_refusal_of_an_unknown_operation_may_overtake() {
    let mut script = Script::connected(options());
    script.write(1).submit(2, &Request::WhoAmI, None).read(3);
    script.said();
    script.reply_with(2, -1, ErrorCode::UNIMPLEMENTED);
    // The server closes the connection, so this call waits for the next one.
    script.write(4);
    assert_eq!(
        script.said(),
        [
            "failed 2 Unimplemented",
            "close",
            "Disconnected 0x51",
            "failed 1 ConnectionLoss"
        ]
    );
    script.wait();
    script.resolved(&[1]).opened().accept(0x51, 30_000);
    let said = script.said();
    let last = said.iter().rev().take(2).rev();
    assert_eq!(last.collect::<Vec<_>>(), ["send 4: read", "send 5: write"]);
}

#[test]
fn after_a_demand_to_log_in_no_write_has_an_unknown_outcome() {
    let mut script = Script::connected(options());
    script.write(1).write(2).said();
    script.reply_with(1, 0, ErrorCode::SESSION_CLOSED_REQUIRE_SASL_AUTH);
    // The server closes the connection, so this call waits for the next one.
    script.write(3);
    assert_eq!(
        script.said(),
        [
            "failed 1 AuthFailed, not sent",
            "failed 2 AuthFailed, not sent",
            "close",
            "Disconnected 0x51"
        ]
    );
    script.reopened().accept(0x51, 30_000);
    assert_eq!(script.said().last().unwrap(), "send 3: write");
}

#[test]
fn disabled_operations_do_not_close_the_connection() {
    let mut script = Script::connected(options());
    script.write(1).reply_with(1, 5, ErrorCode::UNIMPLEMENTED);
    let said = script.said();
    assert_eq!(said, ["send 1: write", "failed 1 Unimplemented"]);
}

#[test]
fn timed_out_calls_fail_and_keep_their_position() {
    let mut script = Script::connected(Options {
        request_timeout: Some(Duration::from_secs(2)),
        ..options()
    });
    script.write(1).pass(1_000);
    script.write(2).pass(1_500);
    assert_eq!(
        script.said(),
        ["send 1: write", "send 2: write", "failed 1 TimedOut"]
    );
    script.ok(1, 5).ok(2, 6);
    let said = script.said();
    assert_eq!(said.last().map(String::as_str), Some("done 2"));
}

#[test]
fn unsent_calls_are_reported_as_not_executed() {
    let mut script = Script::connected(Options {
        request_timeout: Some(Duration::from_secs(2)),
        ..options()
    });
    script.broke("reset").write(1);
    script.said();
    script.pass(2_000);
    let said = script.said();
    assert!(
        said.contains(&"failed 1 TimedOut, not sent".to_owned()),
        "{said:?}"
    );
    script.resolved(&[1]).opened().accept(0x51, 30_000);
    assert!(!script.said().iter().any(|line| line.contains("write")));
}

#[test]
fn calls_cancelled_before_sending_are_never_sent() {
    let mut script = Script::connected(options());
    script.read(1).broke("reset").write(2).write(3);
    script.tell(Event::Cancel(CallId(2)));
    script.reopened();
    script.said();
    script.accept(0x51, 30_000);
    assert_eq!(
        script.said(),
        ["Connected 0x51", "send 2: read", "send 3: write"]
    );
    script.ok(2, 5).ok(3, 6);
    assert_eq!(script.said(), ["done 1", "done 3"]);
}

#[test]
fn calls_cancelled_after_sending_keep_their_position() {
    let mut script = Script::connected(options());
    script.write(1).write(2).tell(Event::Cancel(CallId(1)));
    script.said();
    script.ok(1, 5).ok(2, 6);
    assert_eq!(script.said().last().map(String::as_str), Some("done 2"));
}

#[test]
fn cancelled_reads_are_not_repeated() {
    let mut script = Script::connected(options());
    script.read(1).read(2).tell(Event::Cancel(CallId(1)));
    script.broke("reset").reopened();
    script.said();
    script.accept(0x51, 30_000);
    assert_eq!(script.said(), ["Connected 0x51", "send 3: read"]);
}

#[test]
fn a_reply_too_large_fails_its_call_only() {
    let mut script = Script::connected(options());
    script.read(1).read(2);
    script.said();
    let mut frame = Vec::new();
    reply::header_only(&mut frame, 1, Zxid(5), ErrorCode::OK);
    script.tell(Event::ReceivedTooLarge {
        link: script.link,
        head: Bytes::copy_from_slice(&frame[4..]),
        bytes: 1 << 30,
    });
    script.ok(2, 5);
    let limit = 64 << 20;
    let failed = format!("failed 1 TooLarge {{ bytes: {}, limit: {limit} }}", 1 << 30);
    assert_eq!(script.said(), [failed, "done 2".into()]);
}

#[test]
fn pending_authentication_is_repeated_on_the_next_connection() {
    let mut script = Script::connected(options());
    script.tell(Event::Authenticate {
        call: Some(CallId(1)),
        scheme: "digest".into(),
        data: Secret(b"a:b".to_vec()),
    });
    script.broke("reset").write(2).reopened();
    script.said();
    script.accept(0x51, 30_000).ok(-4, 0).ok(1, 9);
    assert_eq!(
        script.said(),
        [
            "Connected 0x51",
            "send -4: auth digest",
            "send 1: write",
            "done 1",
            "done 2",
        ]
    );
}

#[test]
fn request_numbers_wrap_to_one() {
    let mut script = Script::connected(options());
    script.session.next_xid = i32::MAX;
    script.read(1).read(2);
    assert_eq!(
        script.said(),
        ["send 2147483647: read".to_owned(), "send 1: read".into()]
    );
}

#[test]
fn invalid_replies_close_the_connection() {
    let mut script = Script::connected(options());
    script.read(1);
    script.said();
    script.packet(&[0, 0, 0, 3, 1, 2, 3]);
    assert_eq!(script.said(), ["close", "Disconnected 0x51"]);
}

#[test]
fn the_limit_on_calls_in_flight_keeps_their_order() {
    let mut script = Script::connected(Options {
        max_in_flight: 2,
        ..options()
    });
    script.write(1).write(2).write(3).write(4);
    script.close(5);
    script.ok(1, 5).ok(2, 6);
    assert_eq!(
        script.said(),
        [
            "send 1: write",
            "send 2: write",
            "done 1",
            "send 3: write",
            "done 2",
            "send 4: write",
            "send 5: closeSession",
        ]
    );
}

#[test]
fn leaving_a_session_closes_only_the_connection() {
    let mut script = Script::connected(options());
    script.write(1);
    script.tell(Event::Leave);
    script.write(2);
    assert_eq!(
        script.said(),
        [
            "send 1: write",
            "close",
            "Closed 0x51",
            "failed 1 Closed",
            "failed 2 Closed, not sent",
        ]
    );
}

/// Deletes a subtree, which only some servers can do.
fn remove(script: &mut Script, id: u64) {
    let request = Request::Keeper(KeeperOp::RemoveRecursive {
        path: "/a".into(),
        limit: 9,
    });
    script.submit(id, &request, None);
}

#[test]
fn an_extension_is_used_once_the_server_has_offered_it() {
    let mut script = Script::connected(options());
    remove(&mut script, 1);
    script.read(2);
    assert_eq!(script.said(), ["send 1: read"]);
    script.ok(1, 5);
    assert_eq!(script.said(), ["send 2: op 503", "send 3: read"]);
    remove(&mut script, 3);
    assert_eq!(script.said(), ["send 4: op 503"]);
}

#[test]
fn an_extension_fails_without_being_sent_to_a_server_without_it() {
    let mut script = Script::connected(options());
    remove(&mut script, 1);
    script.read(2);
    script.said();
    script.reply_with(1, 5, ErrorCode::NO_NODE);
    assert_eq!(
        script.said(),
        ["failed 1 Unimplemented, not sent", "send 2: read"]
    );
}

#[test]
fn the_next_server_is_asked_for_its_extensions_again() {
    let mut script = Script::connected(options());
    remove(&mut script, 1);
    script.ok(1, 5).ok(2, 6).broke("reset");
    remove(&mut script, 2);
    script.reopened();
    script.said();
    script.accept(0x51, 30_000);
    assert_eq!(script.said(), ["Connected 0x51", "send 3: read"]);
}
