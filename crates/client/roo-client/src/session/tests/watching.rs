use super::*;

fn exists(path: &str) -> Request<'_> {
    Request::Exists {
        path: path.into(),
        watch: true,
    }
}

fn get(path: &str) -> Request<'_> {
    Request::GetData {
        path: path.into(),
        watch: true,
    }
}

fn children(path: &str) -> Request<'_> {
    Request::GetChildren {
        path: path.into(),
        watch: true,
        with_stat: true,
    }
}

fn add(path: &str, mode: i32) -> Request<'_> {
    Request::AddWatch {
        path: Some(path.into()),
        mode,
    }
}

/// A session with every kind of watch. The watchers are 10 (data), 11 (missing node), 12
/// (children), 13 (persistent) and 14 (recursive).
fn watching() -> Script {
    let mut script = Script::connected(options());
    script
        .submit(1, &get("/d"), Some((10, WatchedBy::GetData)))
        .submit(2, &exists("/x"), Some((11, WatchedBy::Exists)))
        .submit(3, &children("/c"), Some((12, WatchedBy::GetChildren)))
        .submit(4, &add("/p", 0), Some((13, WatchedBy::Persistent)))
        .submit(5, &add("/t", 1), Some((14, WatchedBy::PersistentRecursive)))
        .ok(1, 0x20)
        .reply_with(2, 0x20, ErrorCode::NO_NODE)
        .ok(3, 0x20)
        .ok(4, 0x20)
        .ok(5, 0x20);
    script.said();
    script
}

#[test]
fn watches_are_registered_with_the_reply() {
    let mut script = Script::connected(options());
    script
        .submit(1, &get("/a"), Some((10, WatchedBy::GetData)))
        .submit(2, &exists("/a"), Some((11, WatchedBy::Exists)))
        .reply_with(1, 1, ErrorCode::NO_NODE)
        .reply_with(2, 1, ErrorCode::NO_NODE);
    assert_eq!(
        script.said()[2..],
        ["failed 1 NoNode", "failed 2 NoNode, watching"]
    );
}

#[test]
fn events_reach_only_watches_of_their_kind() {
    let mut script = watching();
    script
        .event(0x21, EventType::NodeDataChanged, "/d")
        .event(0x22, EventType::NodeCreated, "/x")
        .event(0x23, EventType::NodeChildrenChanged, "/c")
        .event(0x24, EventType::NodeChildrenChanged, "/p")
        .event(0x25, EventType::NodeDeleted, "/p")
        .event(0x26, EventType::NodeCreated, "/t/a/b")
        .event(0x27, EventType::NodeDataChanged, "/t")
        .event(0x28, EventType::NodeCreated, "/tt")
        .event(0x29, EventType::NodeDataChanged, "/d");
    assert_eq!(
        script.said(),
        [
            "watch 10: DataChanged /d at 0x21, last",
            "watch 11: Created /x at 0x22, last",
            "watch 12: ChildrenChanged /c at 0x23, last",
            "watch 13: ChildrenChanged /p at 0x24",
            "watch 13: Deleted /p at 0x25",
            "watch 14: Created /t/a/b at 0x26",
            "watch 14: DataChanged /t at 0x27",
        ]
    );
}

#[test]
fn watches_are_registered_again_and_streams_report_the_gap() {
    let mut script = watching();
    // An event's zxid doesn't mean that all events of its transaction have arrived.
    script.event(0x30, EventType::NodeDataChanged, "/t/a");
    script.broke("reset").reopened();
    assert!(
        script
            .said()
            .contains(&"send connect 0x51 after 0x30".to_owned())
    );
    script.read(6).accept(0x51, 30_000);
    assert_eq!(
        script.said(),
        [
            "Connected 0x51",
            "send -808: setWatches [\"/d\"] [\"/x\"] [\"/c\"] [\"/p\"] [\"/t\"] after 0x2f",
            "send 6: read",
        ]
    );
    // Changes found after a reconnect are only reported to one-shot watches. Streams get a gap
    // event.
    script
        .event(-1, EventType::NodeDeleted, "/d")
        .event(-1, EventType::NodeDataChanged, "/p")
        .ok(-808, 0x31)
        .ok(6, 0x31);
    assert_eq!(
        script.said(),
        [
            "watch 10: Deleted /d, last",
            "watch 13: Gap /p",
            "watch 14: Gap /t",
            "done 6",
        ]
    );
}

#[test]
fn replayed_events_arrive_once_and_an_interrupted_replay_begins_again() {
    let mut script = watching();
    let (changed, created) = (EventType::NodeDataChanged, EventType::NodeCreated);
    script.event(0x30, changed, "/t/a");
    script.broke("reset").reopened();
    // A reply to a ping can overtake the replay.
    script.accept(0x51, 30_000).ok(-2, 0x40);
    script.broke("reset").reopened();
    script.said();
    script.accept(0x51, 30_000);
    assert!(script.said()[1].ends_with("after 0x2f"));
    script
        .event(0x30, changed, "/t/a")
        .event(0x30, changed, "/t/a")
        .event(0x31, created, "/t/b")
        .ok(-808, 0x40);
    assert_eq!(
        script.said(),
        [
            "watch 14: DataChanged /t/a at 0x30",
            "watch 14: Created /t/b at 0x31",
            "watch 13: Gap /p",
            "watch 14: Gap /t",
        ]
    );
}

#[test]
fn a_complete_replay_is_not_requested_again() {
    let mut script = watching();
    script.broke("reset").reopened().accept(0x51, 30_000);
    script.event(0x31, EventType::NodeCreated, "/t/b");
    script.ok(-808, 0x20).broke("reset").reopened().said();
    script.accept(0x51, 30_000);
    assert!(script.said()[1].ends_with("after 0x31"));
}

#[test]
fn many_watches_are_registered_again_in_several_packets() {
    let mut script = Script::connected(options());
    let name = "n".repeat(1000);
    for at in 0..300u64 {
        let path = format!("/{at:03}{name}");
        script.submit(at, &get(&path), Some((1000 + at, WatchedBy::GetData)));
        script.ok(i32::try_from(at + 1).unwrap(), 5);
    }
    script.broke("reset").reopened();
    script.said();
    script.accept(0x51, 30_000);
    let packets: Vec<_> = script
        .said()
        .into_iter()
        .filter(|line| line.contains("setWatches"))
        .collect();
    assert_eq!(packets.len(), 3);
    let watched: usize = packets.iter().map(|line| line.matches("n\"").count()).sum();
    assert_eq!(watched, 300);
    assert!(packets.iter().all(|line| line.len() < 140 * 1024));
    script
        .ok(-808, 6)
        .ok(-808, 6)
        .ok(-808, 6)
        .read(9)
        .ok(301, 6);
    assert_eq!(script.said().last().map(String::as_str), Some("done 9"));
}

#[test]
fn unused_watches_are_removed_from_the_server() {
    let mut script = watching();
    for watcher in 10..15 {
        script.tell(Event::Unwatch(WatcherId(watcher)));
    }
    assert_eq!(
        script.said(),
        [
            "send 6: removeWatches 2 /d",
            "send 7: removeWatches 2 /x",
            "send 8: removeWatches 1 /c",
            "send 9: removeWatches 3 /p",
            "send 10: removeWatches 3 /t",
        ]
    );
    script
        .reply_with(6, 0x20, ErrorCode::NO_WATCHER)
        .event(0x33, EventType::NodeDeleted, "/c");
    assert_eq!(script.said(), [""; 0]);
}

#[test]
fn a_watch_stays_on_the_server_while_another_caller_uses_it() {
    let mut script = watching();
    script
        .submit(6, &exists("/d"), Some((20, WatchedBy::Exists)))
        .ok(6, 0x20);
    script.said();
    script.tell(Event::Unwatch(WatcherId(10)));
    assert_eq!(script.said(), [""; 0]);
    script.tell(Event::Unwatch(WatcherId(20)));
    assert_eq!(script.said(), ["send 7: removeWatches 2 /d"]);
}

#[test]
fn removing_a_watch_does_not_remove_one_being_registered() {
    let mut script = watching();
    script.submit(6, &get("/d"), Some((20, WatchedBy::GetData)));
    script.said();
    script.tell(Event::Unwatch(WatcherId(10)));
    assert_eq!(script.said(), [""; 0]);
    script
        .ok(6, 0x20)
        .event(0x40, EventType::NodeDataChanged, "/d");
    assert_eq!(
        script.said(),
        ["done 6, watching", "watch 20: DataChanged /d at 0x40, last"]
    );
}

#[test]
fn the_watch_of_a_dropped_call_is_removed_after_its_registration() {
    let mut script = Script::connected(options());
    script.submit(1, &get("/a"), Some((10, WatchedBy::GetData)));
    script.tell(Event::Unwatch(WatcherId(10)));
    script.tell(Event::Cancel(CallId(1)));
    script.said();
    script.ok(1, 5);
    assert_eq!(script.said(), ["send 2: removeWatches 2 /a", "done 1"]);
}

#[test]
fn removed_watches_are_notified() {
    let mut script = watching();
    let request = Request::RemoveWatches {
        path: Some("/p".into()),
        kind: 3,
    };
    let mut frame = Vec::new();
    request.encode_frame(&mut frame, 0);
    script.tell(Event::Submit(Call {
        id: CallId(6),
        frame: frame.into(),
        was_sent: false,
        on_loss: OnLoss::Repeat,
        watch: None,
        unwatch: Some(Box::new((watches::Unwatching::Any, "/p".into()))),
        has_no_timeout: false,
    }));
    script.ok(6, 0x20);
    assert_eq!(
        script.said(),
        [
            "send 6: removeWatches 3 /p",
            "watch 13 ended: Removed",
            "done 6",
        ]
    );
}

#[test]
fn all_watches_end_with_the_session() {
    let mut script = watching();
    script.broke("reset").reopened();
    script.said();
    script.handshake(0, 0, false);
    let said = script.said();
    let ended: Vec<_> = said.iter().filter(|line| line.contains("ended")).collect();
    assert_eq!(ended.len(), 5);
    assert!(ended.iter().all(|line| line.ends_with("SessionExpired")));
}
