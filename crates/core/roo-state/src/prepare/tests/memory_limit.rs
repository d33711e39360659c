//! What counts towards the memory limit.

use super::*;

/// Creates nodes with these names below `parent` until one is refused. Returns their number and the error.
fn fill(fixture: &mut Fixture, parent: &str, name: &str) -> (usize, ErrorCode) {
    let codes = (0..1000).map(|it| fixture.ask(&create(&format!("{parent}/{it}{name}"), 0)));
    codes
        .enumerate()
        .find(|(_, code)| *code != ErrorCode::OK)
        .unwrap()
}

fn small_server() -> Fixture {
    let mut fixture = Fixture::new(Rules {
        enforce_quota: true,
        ..Rules::default()
    });
    fixture.rules.max_tree_bytes = 100_000;
    fixture
}

#[test]
fn pending_writes_and_the_names_of_ancestors_count() {
    let (mut fixture, parent) = (small_server(), format!("/{}", "p".repeat(10_000)));
    fixture.ask(&create(&parent, 0));
    assert_eq!(
        fill(&mut fixture, &parent, ""),
        (7, ErrorCode::SYSTEM_ERROR)
    );
    fixture.settle();
    assert!(fixture.state.tree.memory() <= 100_000);
    assert_eq!(fixture.overlay.growth, 0);
}

#[test]
fn a_tenant_beyond_what_its_quota_stands_for_leaves_room_for_others() {
    let mut fixture = small_server();
    for top in ["/greedy", "/modest"] {
        fixture.ask(&create(top, 0));
        limit(&mut fixture, top, "countHardLimit=20");
    }
    assert_eq!(
        fill(&mut fixture, "/greedy", &"n".repeat(5_000)),
        (7, ErrorCode::QUOTA_EXCEEDED)
    );
    fixture.settle();
    let path = format!("/greedy/0{}", "n".repeat(5_000));
    assert_eq!(
        fixture.ask(&set_acl(&path, PERM_ALL, 100)),
        ErrorCode::QUOTA_EXCEEDED
    );
    assert_eq!(
        fill(&mut fixture, "/modest", &"n".repeat(250)),
        (19, ErrorCode::QUOTA_EXCEEDED)
    );
}

#[test]
fn the_cost_of_a_subtree_returns_to_zero() {
    let (mut fixture, paths) = (
        small_server(),
        ["/top/a", "/top/a/bb", "/top/a/bb/ccc", "/top/d"],
    );
    fixture.ask(&create("/top", 0));
    for (others, path) in (0..).zip(paths) {
        fixture.ask(&create(path, 0));
        fixture.ask(&set_acl(path, PERM_ALL, others));
    }
    fixture.settle();
    let cost = |state: &State| state.tree.cost_below(state.tree.find("/top").unwrap());
    assert!(cost(&fixture.state) > 10 * 144, "ACLs count");
    for path in paths.iter().rev() {
        fixture.ask(&delete(path, -1));
    }
    fixture.settle();
    assert_eq!(cost(&fixture.state), 0);
}

#[test]
fn a_multi_of_as_many_checks_as_fit_into_a_request_succeeds() {
    let check = |_| MultiOp::Check {
        path: "/".into(),
        version: -1,
    };
    assert_eq!(
        small_server().ask(&Request::Multi((0..58_000).map(check).collect())),
        ErrorCode::OK
    );
}

#[test]
fn a_snapshot_keeps_the_name_and_data_of_a_deleted_node_once() {
    let (mut fixture, path) = (small_server(), format!("/{}", "n".repeat(10_000)));
    fixture.ask(&create(&path, 0));
    fixture.ask(&Request::SetData {
        path: Some(path.as_str().into()),
        data: Some(&alloc::vec![0; 30_000]),
        version: -1,
    });
    fixture.settle();
    let id = fixture.state.begin_snapshot(&mut Vec::new()).id;
    fixture.ask(&delete(&path, -1));
    fixture.settle();
    assert_eq!(fixture.state.tree.snapshot_backlog() / 1000, 40);
    fixture.state.snapshot_slice(id, 1, 1, &mut Vec::new());
    assert_eq!(fixture.state.tree.snapshot_backlog(), 0);
}

/// A server whose tree is `excess` bytes beyond a limit of about 2 MB.
fn full_server(excess: u64) -> Fixture {
    let mut fixture = Fixture::new(Rules::default());
    fixture.ask(&create(&format!("/{}", "n".repeat(1_000_000)), 0));
    fixture.settle();
    fixture.rules.max_tree_bytes = fixture.state.tree.memory() - excess;
    fixture
}

#[test]
fn a_full_tree_takes_small_ephemeral_nodes_but_only_a_few_from_one_session() {
    let (ok, refused) = (ErrorCode::OK, ErrorCode::SYSTEM_ERROR);
    for excess in [0, 200_000] {
        let mut fixture = full_server(excess);
        assert_eq!(fixture.ask(&create("/persistent", 0)), refused);
        assert_eq!(
            fixture.ask(&create(&format!("/{}", "e".repeat(3000)), 1)),
            refused
        );
        let codes = [(); 5].map(|()| {
            fixture.settle();
            fixture.ask(&create("/lock-", 3))
        });
        assert_eq!(codes, [ok, ok, ok, ok, refused]);
    }
}

#[test]
fn pending_ephemeral_nodes_stay_within_the_reserve() {
    let mut fixture = full_server(0);
    let mut codes = (0..1000).map(|_| fixture.ask(&create("/lock-", 3)));
    let accepted = codes.position(|it| it != ErrorCode::OK).unwrap();
    assert!((140..160).contains(&accepted), "{accepted}");
}

#[test]
fn a_counter_in_a_full_tree_can_gain_a_digit() {
    let set = |data| Request::SetData {
        path: Some("/".into()),
        data: Some(data),
        version: -1,
    };
    let mut fixture = full_server(0);
    assert_eq!(fixture.ask(&set(b"1")), ErrorCode::OK);
    assert_eq!(
        fixture.ask(&set(b"a longer value")),
        ErrorCode::SYSTEM_ERROR
    );
}
