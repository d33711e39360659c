use alloc::borrow::Cow;
use alloc::format;

use roo_proto::acl::PERM_ALL;
use roo_proto::ids::Zxid;

use super::*;
use crate::rules::Rules;

mod extensions;
mod keeper;
mod memory_limit;

/// A minimal server: `ask` prepares a request, `settle` applies the pending transactions.
struct Fixture {
    state: State,
    overlay: Overlay,
    rules: PrepareRules,
    zxid: i64,
    session: i64,
    in_flight: Vec<(TxnHeader, PreparedTxn)>,
}

impl Fixture {
    fn new(rules: Rules) -> Self {
        Self {
            state: State::new(rules, 1),
            overlay: Overlay::default(),
            rules: PrepareRules::default(),
            zxid: 0,
            session: 7,
            in_flight: Vec::new(),
        }
    }

    fn ask(&mut self, request: &Request<'_>) -> ErrorCode {
        self.zxid += 1;
        let zxid = Zxid(self.zxid);
        let header = TxnHeader {
            client_id: self.session,
            cxid: 1,
            zxid,
            time: 1_000,
        };
        let ids = [Id::new("ip", "127.0.0.1")];
        let prepared = prepare(
            &self.state,
            &mut self.overlay,
            &self.rules,
            &header,
            &ids,
            &Bytes::new(),
            request,
        );
        let code = match &prepared.txn {
            Txn::Error(code) => *code,
            _ => ErrorCode::OK,
        };
        self.in_flight.push((header, prepared));
        code
    }

    /// Applies all pending transactions, and checks that the prepared digests match the tree's.
    fn settle(&mut self) {
        for (header, prepared) in core::mem::take(&mut self.in_flight) {
            let applied = self.state.apply(&header, prepared.txn, &mut Vec::new());
            assert!(!matches!(applied.error, ErrorCode::NO_NODE) || prepared.digest.is_none());
            self.overlay.on_applied(header.zxid);
            if let Some(digest) = prepared.digest {
                assert_eq!(
                    digest.tree_digest.cast_unsigned(),
                    self.state.digest(),
                    "{header:?}"
                );
            }
        }
        assert_eq!(self.overlay.len(), 0);
    }
}

fn open_acl<'a>() -> Option<Vec<RequestAcl<'a>>> {
    let anyone = ("world".into(), "anyone".into());
    Some(
        [RequestAcl {
            perms: PERM_ALL,
            scheme: Some(anyone.0),
            id: Some(anyone.1),
        }]
        .into(),
    )
}

fn create_op(op: i32, path: &str, flags: i32, ttl: i64) -> Create<'_> {
    Create {
        op,
        path: Some(Cow::Borrowed(path)),
        data: Some(b"d"),
        acl: open_acl(),
        flags,
        ttl,
    }
}

fn create(path: &str, flags: i32) -> Request<'_> {
    Request::Create(create_op(op_code::CREATE, path, flags, -1))
}

fn delete(path: &str, version: i32) -> Request<'_> {
    Request::Delete {
        path: Some(path.into()),
        version,
    }
}

fn set_data(path: &str, version: i32) -> Request<'_> {
    Request::SetData {
        path: Some(path.into()),
        data: Some(b"data"),
        version,
    }
}

#[test]
fn errors_take_precedence_in_apaches_order() {
    let mut fixture = Fixture::new(Rules::default());
    let cases = [
        (create("/a", 9), ErrorCode::BAD_ARGUMENTS),
        (create("/a", 5), ErrorCode::UNIMPLEMENTED),
        (create("abc", 0), ErrorCode::BAD_ARGUMENTS),
        (create("/a/b", 0), ErrorCode::NO_NODE),
        (create("/a/", 0), ErrorCode::NO_NODE),
        (create("/zookeeper/config/x", 0), ErrorCode::NO_AUTH),
        (create("/./a", 0), ErrorCode::NO_NODE),
        (create("/", 0), ErrorCode::NODE_EXISTS),
        (delete("/", -1), ErrorCode::BAD_ARGUMENTS),
        (delete("//", -1), ErrorCode::NO_NODE),
        (delete("/zookeeper/quota", -1), ErrorCode::BAD_ARGUMENTS),
        (set_data("/a/", -1), ErrorCode::BAD_ARGUMENTS),
        (set_data("/a", -1), ErrorCode::NO_NODE),
        (
            Request::Delete {
                path: None,
                version: 0,
            },
            ErrorCode::MARSHALLING_ERROR,
        ),
        (
            Request::SetData {
                path: None,
                data: None,
                version: 0,
            },
            ErrorCode::BAD_ARGUMENTS,
        ),
        (
            Request::DeleteContainer { path: "/a".into() },
            ErrorCode::NO_NODE,
        ),
    ];
    for (request, expected) in &cases {
        assert_eq!(fixture.ask(request), *expected, "{request:?}");
    }
    fixture.settle();
}

/// A tree in which `/a` has this stored counter.
fn with_counter(cversion: i32) -> Fixture {
    let mut fixture = Fixture::new(Rules::default());
    assert_eq!(fixture.ask(&create("/a", 0)), ErrorCode::OK);
    fixture.settle();
    let tree = &mut fixture.state.tree;
    tree.change_stat(tree.find("/a").unwrap(), |stat| stat.cversion = cversion);
    fixture.overlay = Overlay::default();
    fixture
}

#[test]
fn no_sequential_node_is_created_after_the_last_number() {
    let mut fixture = with_counter(i32::MAX - 1);
    assert_eq!(fixture.ask(&create("/a/one-", 3)), ErrorCode::OK);
    assert_eq!(fixture.ask(&create("/a/two-", 3)), ErrorCode::BAD_ARGUMENTS);
    fixture.settle();
    assert!(fixture.state.tree.find("/a/one-2147483646").is_some());
    assert_eq!(fixture.ask(&create("/a/two-", 2)), ErrorCode::BAD_ARGUMENTS);
}

#[test]
fn a_counter_at_or_beyond_its_end_shows_as_used_up_and_still_allows_other_children() {
    for cversion in [i32::MAX, i32::MIN, -5, -1] {
        let mut fixture = with_counter(cversion);
        let node = fixture.state.tree.find("/a").unwrap();
        for child in ["/a/x", "/a/y", "/a/z"] {
            let stat = fixture.state.tree.stat(node);
            assert_eq!(stat.cversion + stat.num_children, i32::MAX.wrapping_mul(2));
            assert_eq!(fixture.ask(&create("/a/n-", 2)), ErrorCode::BAD_ARGUMENTS);
            assert_eq!(fixture.ask(&create(child, 0)), ErrorCode::OK);
            fixture.settle();
        }
    }
}

#[test]
fn versions_skip_the_number_that_means_any_version() {
    let mut fixture = Fixture::new(Rules::default());
    assert_eq!(fixture.ask(&create("/a", 0)), ErrorCode::OK);
    fixture.settle();
    let node = fixture.state.tree.find("/a").unwrap();
    let tree = &mut fixture.state.tree;
    tree.change_stat(node, |stat| (stat.version, stat.aversion) = (-2, -2));
    fixture.overlay = Overlay::default();
    let set_acl = Request::SetAcl {
        path: Some("/a".into()),
        acl: open_acl(),
        version: -2,
        created: None,
    };
    assert_eq!(fixture.ask(&set_data("/a", -2)), ErrorCode::OK);
    assert_eq!(fixture.ask(&set_acl), ErrorCode::OK);
    fixture.settle();
    let stat = fixture.state.tree.stat(node);
    assert_eq!((stat.version, stat.aversion), (0, 0));
}

#[test]
fn requests_see_earlier_changes_in_flight() {
    let mut fixture = Fixture::new(Rules::default());
    assert_eq!(fixture.ask(&create("/a", 0)), ErrorCode::OK);
    assert_eq!(fixture.ask(&create("/a", 0)), ErrorCode::NODE_EXISTS);
    assert_eq!(fixture.ask(&create("/a/b", 1)), ErrorCode::OK);
    assert_eq!(
        fixture.ask(&create("/a/b/c", 0)),
        ErrorCode::NO_CHILDREN_FOR_EPHEMERALS
    );
    assert_eq!(fixture.ask(&delete("/a", -1)), ErrorCode::NOT_EMPTY);
    assert_eq!(fixture.ask(&set_data("/a", 0)), ErrorCode::OK);
    assert_eq!(fixture.ask(&set_data("/a", 0)), ErrorCode::BAD_VERSION);
    assert_eq!(fixture.ask(&delete("/a/b", -1)), ErrorCode::OK);
    assert_eq!(fixture.ask(&delete("/a", 1)), ErrorCode::OK);
    assert_eq!(fixture.ask(&set_data("/a", -1)), ErrorCode::NO_NODE);
    fixture.settle();
    assert!(fixture.state.tree.find("/a").is_none());
}

#[test]
fn sequence_numbers_count_creates_in_flight_but_not_undone_ones() {
    let mut fixture = Fixture::new(Rules::default());
    fixture.ask(&create("/s", 2));
    let op = |path| MultiOp::Create(create_op(op_code::CREATE, path, 2, -1));
    let failing = [
        op("/s"),
        MultiOp::Delete {
            path: "/none".into(),
            version: -1,
        },
        op("/s"),
    ];
    assert_eq!(fixture.ask(&Request::Multi(failing.into())), ErrorCode::OK);
    fixture.ask(&create("/s", 2));
    fixture.settle();
    for (name, exists) in [
        ("/s0000000000", true),
        ("/s0000000001", true),
        ("/s0000000002", false),
    ] {
        assert_eq!(fixture.state.tree.find(name).is_some(), exists, "{name}");
    }
}

#[test]
fn a_multi_sees_its_own_changes_and_fails_as_a_whole() {
    let mut fixture = Fixture::new(Rules::default());
    let ops = [
        MultiOp::Create(create_op(op_code::CREATE2, "/m", 0, -1)),
        MultiOp::SetData {
            path: "/m".into(),
            data: None,
            version: 0,
        },
        MultiOp::Check {
            path: "/m".into(),
            version: 1,
        },
        MultiOp::Delete {
            path: "/m".into(),
            version: 1,
        },
    ];
    fixture.ask(&Request::Multi(ops.to_vec()));
    let Txn::Multi(txns) = &fixture.in_flight[0].1.txn else {
        panic!("no multi")
    };
    assert!(
        !txns.iter().any(|txn| matches!(txn, Txn::Error(_))),
        "{txns:?}"
    );
    fixture.ask(&Request::Multi(
        [
            &ops[..1],
            &[MultiOp::Check {
                path: "/m".into(),
                version: 5,
            }],
        ]
        .concat(),
    ));
    let Txn::Multi(txns) = &fixture.in_flight[1].1.txn else {
        panic!("no multi")
    };
    assert_eq!(txns[1], Txn::Error(ErrorCode::BAD_VERSION));
    fixture.settle();
    assert!(fixture.state.tree.find("/m").is_none());
}

#[test]
fn a_node_recreated_within_a_multi_counts_once_in_the_digest() {
    let mut fixture = Fixture::new(Rules::default());
    fixture.ask(&create("/m", 0));
    fixture.settle();
    let anew = [
        MultiOp::Delete {
            path: "/m".into(),
            version: -1,
        },
        MultiOp::Create(create_op(op_code::CREATE, "/m", 0, -1)),
    ];
    assert_eq!(fixture.ask(&Request::Multi(anew.into())), ErrorCode::OK);
    fixture.settle();
}

#[test]
fn only_create_container_makes_containers_outside_of_a_multi() {
    let mut fixture = Fixture::new(Rules::default());
    let mut is_container = |request| {
        fixture.ask(&request);
        let made = match &fixture.in_flight[0].1.txn {
            Txn::Multi(made) => &made[0],
            made => made,
        };
        let is_container = matches!(made, Txn::CreateContainer(_));
        fixture.settle();
        is_container
    };
    let alone = |op, path| Request::Create(create_op(op, path, 4, -1));
    assert!(!is_container(alone(op_code::CREATE, "/a")));
    assert!(!is_container(alone(op_code::CREATE2, "/b")));
    assert!(is_container(alone(op_code::CREATE_CONTAINER, "/c")));
    let inside = MultiOp::Create(create_op(op_code::CREATE, "/d", 4, -1));
    assert!(is_container(Request::Multi([inside].into())));
}

#[test]
fn the_modes_of_each_opcode_are_apaches() {
    use op_code::{CREATE, CREATE_CONTAINER, CREATE_TTL, CREATE2};
    let mut fixture = Fixture::new(Rules {
        extended_types: true,
        ..Rules::default()
    });
    let bad = ErrorCode::BAD_ARGUMENTS;
    let cases = [
        (CREATE, 4, -1, ErrorCode::OK),
        (CREATE2, 6, -1, bad),
        (CREATE, 5, -1, bad),
        (CREATE_CONTAINER, 0, -1, ErrorCode::OK),
        (CREATE_CONTAINER, 3, -1, ErrorCode::OK),
        (CREATE_CONTAINER, 5, -1, bad),
        (CREATE_TTL, 0, 5, bad),
        (CREATE_TTL, 0, -1, bad),
        (CREATE_TTL, 5, 0, bad),
        (CREATE_TTL, 5, 1, ErrorCode::OK),
        (CREATE_TTL, 6, TTL_MAX, ErrorCode::OK),
        (CREATE_TTL, 5, TTL_MAX + 1, bad),
    ];
    for (at, (op, flags, ttl, expected)) in cases.into_iter().enumerate() {
        let path = format!("/n{at}");
        let request = Request::Create(create_op(op, &path, flags, ttl));
        assert_eq!(
            fixture.ask(&request),
            expected,
            "op {op} flags {flags} ttl {ttl}"
        );
    }
    fixture.settle();
}

#[test]
fn closing_a_session_lists_nodes_still_being_created() {
    let mut fixture = Fixture::new(Rules::default());
    fixture.ask(&create("/old", 1));
    fixture.ask(&create("/gone", 1));
    fixture.settle();
    fixture.ask(&delete("/gone", -1));
    fixture.ask(&create("/new", 1));
    fixture.ask(&Request::CloseSession);
    let expected = ["/new".to_string(), "/old".to_string()].to_vec();
    assert_eq!(
        fixture.in_flight[2].1.txn,
        Txn::CloseSession {
            paths: Some(expected)
        }
    );
    fixture.settle();
    assert_eq!(fixture.state.tree.node_count(), 4);
}

#[test]
fn a_session_that_ends_twice_deletes_its_nodes_once() {
    let mut fixture = Fixture::new(Rules::default());
    fixture.ask(&create("/old", 1));
    fixture.settle();
    fixture.ask(&Request::CloseSession);
    fixture.ask(&Request::CloseSession);
    let second = Txn::CloseSession {
        paths: Some(Vec::new()),
    };
    assert_eq!(fixture.in_flight[1].1.txn, second);
    // This compares the prepared digests with the tree's.
    fixture.settle();
}

#[test]
fn requests_after_the_end_of_a_session_see_none_of_its_nodes() {
    let mut fixture = Fixture::new(Rules::default());
    fixture.ask(&create("/dir", 0));
    for path in ["/dir/a", "/dir/b", "/dir/changed", "/c"] {
        fixture.ask(&create(path, 1));
    }
    fixture.settle();
    fixture.ask(&set_data("/dir/changed", -1));
    fixture.ask(&create("/dir/new", 1));
    fixture.ask(&Request::CloseSession);
    assert_eq!(fixture.ask(&set_data("/dir/a", -1)), ErrorCode::NO_NODE);
    // Create a node at the same path again, once alone and once in a multi that also deletes it.
    assert_eq!(fixture.ask(&create("/dir/a", 0)), ErrorCode::OK);
    let made = [
        MultiOp::Create(create_op(op_code::CREATE, "/dir/b", 0, -1)),
        MultiOp::Delete {
            path: "/dir/b".into(),
            version: -1,
        },
    ];
    assert_eq!(fixture.ask(&Request::Multi(made.into())), ErrorCode::OK);
    assert_eq!(fixture.ask(&delete("/dir", -1)), ErrorCode::NOT_EMPTY);
    assert_eq!(fixture.ask(&delete("/dir/a", -1)), ErrorCode::OK);
    assert_eq!(fixture.ask(&delete("/dir", -1)), ErrorCode::OK);
    fixture.settle();
    assert_eq!(fixture.state.tree.node_count(), 4);
}

#[test]
fn pending_ends_of_sessions_add_up_in_a_shared_parent() {
    let mut fixture = Fixture::new(Rules::default());
    fixture.ask(&create("/dir", 0));
    for (session, path) in [(1, "/dir/a"), (2, "/dir/b"), (3, "/dir/c")] {
        fixture.session = session;
        fixture.ask(&create(path, 1));
    }
    fixture.settle();
    for session in [1, 2] {
        fixture.session = session;
        fixture.ask(&Request::CloseSession);
    }
    // Only the first end is applied.
    let (header, first) = fixture.in_flight.remove(0);
    fixture.state.apply(&header, first.txn, &mut Vec::new());
    fixture.overlay.on_applied(header.zxid);
    fixture.session = 3;
    assert_eq!(fixture.ask(&delete("/dir", -1)), ErrorCode::NOT_EMPTY);
    assert_eq!(fixture.ask(&create("/dir/a", 1)), ErrorCode::OK);
    fixture.ask(&Request::CloseSession);
    assert_eq!(fixture.ask(&delete("/dir", -1)), ErrorCode::OK);
    fixture.settle();
}

#[test]
fn closing_a_session_with_too_many_nodes_to_list_deletes_them_all() {
    let mut fixture = Fixture::new(Rules::default());
    // The two paths take 4 + 4 and 4 + 5 bytes.
    for (limit, listed) in [(17, true), (16, false)] {
        fixture.rules.max_listed_bytes = limit;
        fixture.ask(&create("/old", 1));
        fixture.settle();
        fixture.ask(&create("/next", 1));
        fixture.ask(&Request::CloseSession);
        let (_, closing) = fixture.in_flight.last().unwrap();
        assert!(matches!(&closing.txn, Txn::CloseSession { paths } if paths.is_some() == listed));
        fixture.settle();
        assert_eq!(fixture.state.tree.node_count(), 4);
    }
}

#[test]
fn transactions_too_large_for_a_restart_are_refused_without_a_trace() {
    let mut fixture = Fixture::new(Rules::default());
    let data = [b'x'; 1000];
    let node = |path| Create {
        data: Some(&data),
        ..create_op(op_code::CREATE, path, 0, -1)
    };
    fixture.rules.max_txn_bytes = 2000;
    assert_eq!(fixture.ask(&Request::Create(node("/a"))), ErrorCode::OK);
    let both = [MultiOp::Create(node("/b")), MultiOp::Create(node("/c"))];
    let too_long = Request::Multi(both.into());
    assert_eq!(fixture.ask(&too_long), ErrorCode::BAD_ARGUMENTS);
    assert_eq!(fixture.ask(&Request::Create(node("/b"))), ErrorCode::OK);
    fixture.settle();
    assert_eq!(fixture.state.tree.node_count(), 4 + 2);
}

#[test]
fn multis_that_multiply_identities_are_refused_early() {
    let mut fixture = Fixture::new(Rules::default());
    fixture.rules.max_txn_bytes = 2000;
    let long = [b'x'; 900];
    let node = |path| {
        MultiOp::Create(Create {
            data: Some(&long),
            ..create_op(op_code::CREATE, path, 0, -1)
        })
    };
    // The fourth operation would be refused for another reason, but isn't reached.
    let ops = ["/a", "/b", "/c", "/a"].map(node);
    let refused = fixture.ask(&Request::Multi(ops.into()));
    assert_eq!(refused, ErrorCode::BAD_ARGUMENTS);
    fixture.settle();
}

#[test]
fn a_tree_over_the_memory_limit_can_only_shrink() {
    let mut fixture = Fixture::new(Rules::default());
    // The allowance for spare memory follows the limit, and must cover one free slot.
    fixture.ask(&create(&format!("/{}", "n".repeat(3000)), 0));
    fixture.ask(&create("/a", 0));
    fixture.ask(&create("/b", 0));
    fixture.settle();
    fixture.rules.max_tree_bytes = fixture.state.tree.memory();
    assert_eq!(fixture.ask(&create("/c", 0)), ErrorCode::SYSTEM_ERROR);
    let grow = Request::SetData {
        path: Some("/a".into()),
        data: Some(&[0; 20]),
        version: -1,
    };
    assert_eq!(fixture.ask(&grow), ErrorCode::SYSTEM_ERROR);
    assert_eq!(fixture.ask(&delete("/b", -1)), ErrorCode::OK);
    fixture.settle();
    assert_eq!(fixture.ask(&create("/c", 0)), ErrorCode::OK);
    fixture.settle();
}

/// Gives `perms` to the fixture's address, in an ACL with `others` more entries.
fn set_acl(path: &str, perms: i32, others: u8) -> Request<'_> {
    let entry = |host| RequestAcl {
        perms,
        scheme: Some("ip".into()),
        id: Some(format!("127.0.0.{host}").into()),
    };
    Request::SetAcl {
        path: Some(path.into()),
        acl: Some((1..=others + 1).map(entry).collect()),
        version: -1,
        created: None,
    }
}

#[test]
fn over_the_memory_limit_only_acls_that_the_tree_has_can_be_set() {
    let mut fixture = Fixture::new(Rules::default());
    for (path, others) in [("/a", 5), ("/b", 5), ("/c", 3)] {
        fixture.ask(&create(path, 0));
        fixture.ask(&set_acl(path, PERM_ALL, others));
    }
    fixture.settle();
    fixture.rules.max_tree_bytes = 0;
    let (ok, refused) = (ErrorCode::OK, ErrorCode::SYSTEM_ERROR);
    for (path, others, expected) in [
        ("/c", 4, refused),
        ("/a", 1, refused),
        ("/c", 2, refused),
        ("/c", 5, ok),
    ] {
        assert_eq!(
            fixture.ask(&set_acl(path, PERM_ALL, others)),
            expected,
            "{path} {others}"
        );
        fixture.settle();
    }
}

#[test]
fn a_cached_permission_covers_no_other_permission_or_acl() {
    let mut fixture = Fixture::new(Rules::default());
    let nodes = [("/stored", PERM_READ), ("/pending", PERM_WRITE)];
    for (path, perms) in nodes {
        fixture.settle();
        fixture.ask(&create(path, 0));
        fixture.ask(&set_acl(path, perms, 0));
    }
    let (cache, state) = (PermissionCache::default(), &fixture.state);
    let ids = alloc::vec![Id::new("ip", "127.0.0.1"); 10];
    for (path, granted) in nodes.repeat(2) {
        let node = fixture.overlay.node(state, path).unwrap();
        for perms in [PERM_READ, PERM_WRITE] {
            assert_eq!(cache.permits(state, &node, perms, &ids), perms == granted);
        }
    }
}

#[test]
fn neither_short_memory_nor_a_quota_refuses_a_change_of_the_ensemble() {
    let mut fixture = Fixture::new(Rules {
        enforce_quota: true,
        ..Rules::default()
    });
    limit(&mut fixture, "/zookeeper", "byteHardLimit=1");
    fixture.rules.max_tree_bytes = 0;
    let header = TxnHeader {
        client_id: 7,
        cxid: 1,
        zxid: Zxid(fixture.zxid + 1),
        time: 1_000,
    };
    let prepared = prepare_reconfig(
        &fixture.state,
        &mut fixture.overlay,
        &fixture.rules,
        &header,
        &[Id::new("super", "")],
        "the ensemble",
    );
    assert!(
        matches!(prepared.txn, Txn::Reconfig { .. }),
        "{:?}",
        prepared.txn
    );
    fixture.in_flight.push((header, prepared));
    fixture.settle();
    let node = fixture.state.tree.find(path::CONFIG).unwrap();
    assert_eq!(fixture.state.tree.data(node), Some(&b"the ensemble"[..]));
}

#[test]
fn long_limits_and_counts_of_a_quota_are_refused() {
    let mut fixture = Fixture::new(Rules::default());
    let long = [b','; 1025];
    assert_eq!(fixture.ask(&create("/zookeeper/quota/q", 0)), ErrorCode::OK);
    for name in ["zookeeper_limits", "zookeeper_stats"] {
        let path = format!("/zookeeper/quota/q/{name}");
        let node = |length| {
            Request::Create(Create {
                data: Some(&long[..length]),
                ..create_op(op_code::CREATE, &path, 0, -1)
            })
        };
        let data = |length| Request::SetData {
            path: Some(path.as_str().into()),
            data: Some(&long[..length]),
            version: -1,
        };
        assert_eq!(fixture.ask(&node(1025)), ErrorCode::BAD_ARGUMENTS);
        assert_eq!(fixture.ask(&node(1024)), ErrorCode::OK);
        assert_eq!(fixture.ask(&data(1025)), ErrorCode::BAD_ARGUMENTS);
        assert_eq!(fixture.ask(&data(1024)), ErrorCode::OK);
    }
    fixture.settle();
}

#[test]
fn hard_quotas_refuse_growth_and_even_shrinking_while_above() {
    let mut fixture = limited("count=-1,bytes=-1=;byteHardLimit=6;countHardLimit=3");
    fixture.ask(&create("/q/a", 0));
    fixture.ask(&create("/q/b", 0));
    fixture.settle();
    assert_eq!(fixture.ask(&create("/q/c", 0)), ErrorCode::QUOTA_EXCEEDED);
    assert_eq!(fixture.ask(&set_data("/q/a", -1)), ErrorCode::OK);
    fixture.settle();
    assert_eq!(
        fixture.ask(&set_data("/q/b", -1)),
        ErrorCode::QUOTA_EXCEEDED
    );
    let stats = fixture
        .state
        .tree
        .find("/zookeeper/quota/q/zookeeper_stats")
        .unwrap();
    assert_eq!(
        fixture.state.tree.data(stats),
        Some(&b"count=3,bytes=6"[..])
    );
}

#[test]
fn malformed_and_misplaced_quotas_are_refused() {
    let mut fixture = Fixture::new(Rules::default());
    for path in ["/zookeeper/quota/q", "/zookeeper/quotaq"] {
        assert_eq!(fixture.ask(&create(path, 0)), ErrorCode::OK);
    }
    let node = |path, data: Option<&'static str>| {
        Request::Create(Create {
            data: data.map(str::as_bytes),
            ..create_op(op_code::CREATE, path, 0, -1)
        })
    };
    let set = |path: &'static str, data: Option<&'static str>| Request::SetData {
        path: Some(path.into()),
        data: data.map(str::as_bytes),
        version: -1,
    };
    let bad = [None, Some("count"), Some("count=x"), Some("=1")];
    for path in [
        "/zookeeper/quota/q/zookeeper_limits",
        "/zookeeper/quota/q/zookeeper_stats",
    ] {
        for data in bad {
            assert_eq!(fixture.ask(&node(path, data)), ErrorCode::BAD_ARGUMENTS);
        }
        assert_eq!(fixture.ask(&node(path, Some(""))), ErrorCode::OK);
        for data in bad {
            assert_eq!(fixture.ask(&set(path, data)), ErrorCode::BAD_ARGUMENTS);
        }
        let good = Some("count=1,bytes=-1=;byteHardLimit=3");
        assert_eq!(fixture.ask(&set(path, good)), ErrorCode::OK);
    }
    for path in [
        "/zookeeper/quota/zookeeper_limits",
        "/zookeeper/quota/zookeeper_stats",
        "/zookeeper/quotaq/zookeeper_limits",
    ] {
        let refused = fixture.ask(&node(path, Some("count=1")));
        assert_eq!(refused, ErrorCode::BAD_ARGUMENTS, "{path}");
    }
}

/// A scene with a quota for `/q`, which exists.
fn limited(limits: &str) -> Fixture {
    let mut fixture = Fixture::new(Rules {
        enforce_quota: true,
        ..Rules::default()
    });
    fixture.ask(&create("/q", 0));
    limit(&mut fixture, "/q", limits);
    fixture
}

/// Sets a quota for a node that exists.
fn limit(fixture: &mut Fixture, path: &str, limits: &str) {
    for (name, data) in [
        ("", ""),
        ("/zookeeper_limits", limits),
        ("/zookeeper_stats", "count=0,bytes=0"),
    ] {
        let path = format!("/zookeeper/quota{path}{name}");
        let mut node = create_op(op_code::CREATE, &path, 0, -1);
        node.data = Some(data.as_bytes());
        assert_eq!(fixture.ask(&Request::Create(node)), ErrorCode::OK);
    }
    fixture.settle();
}

#[test]
fn hard_quotas_hold_for_requests_in_flight_and_within_a_multi() {
    let mut fixture = limited("countHardLimit=3");
    let several = |paths: [&'static str; 2]| {
        let create = |path| MultiOp::Create(create_op(op_code::CREATE, path, 0, -1));
        Request::Multi(paths.map(create).into())
    };
    assert_eq!(fixture.ask(&create("/q/a", 0)), ErrorCode::OK);
    fixture.ask(&several(["/q/b", "/q/c"]));
    let Txn::Multi(txns) = &fixture.in_flight[1].1.txn else {
        panic!("{:?}", fixture.in_flight);
    };
    assert!(matches!(txns[..], [Txn::Create { .. }, Txn::Error(_)]));
    assert_eq!(txns[1], Txn::Error(ErrorCode::QUOTA_EXCEEDED));
    assert_eq!(fixture.ask(&create("/q/d", 0)), ErrorCode::OK);
    assert_eq!(fixture.ask(&create("/q/e", 0)), ErrorCode::QUOTA_EXCEEDED);
    assert_eq!(fixture.ask(&delete("/q/a", -1)), ErrorCode::OK);
    assert_eq!(fixture.ask(&create("/q/e", 0)), ErrorCode::OK);
    assert_eq!(fixture.ask(&create("/q/f", 0)), ErrorCode::QUOTA_EXCEEDED);
    fixture.in_flight.retain(|(_, prepared)| {
        // The overlay of the refused multi was dropped, and its transaction changes nothing.
        !matches!(prepared.txn, Txn::Error(_))
    });
    fixture.settle();
    assert_eq!(fixture.ask(&create("/q/f", 0)), ErrorCode::QUOTA_EXCEEDED);
}

#[test]
fn ephemeral_nodes_in_flight_count_until_their_session_has_ended() {
    let mut fixture = limited("ephemerals=2");
    assert_eq!(fixture.ask(&create("/q/a", 1)), ErrorCode::OK);
    assert_eq!(fixture.ask(&create("/q/b", 3)), ErrorCode::OK);
    assert_eq!(fixture.ask(&create("/q/c", 1)), ErrorCode::QUOTA_EXCEEDED);
    assert_eq!(fixture.ask(&create("/q/c", 0)), ErrorCode::OK);
    fixture.settle();
    assert_eq!(fixture.ask(&create("/q/d", 1)), ErrorCode::QUOTA_EXCEEDED);
    assert_eq!(fixture.ask(&Request::CloseSession), ErrorCode::OK);
    fixture.settle();
    assert_eq!(fixture.ask(&create("/q/d", 1)), ErrorCode::OK);
}
