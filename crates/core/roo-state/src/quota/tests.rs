use alloc::format;
use alloc::string::ToString;
use alloc::vec::Vec;

use roo_proto::acl::Acl;
use roo_proto::op_code;
use roo_proto::reply::WriteResult;
use roo_proto::txn::{CreateTxn, Txn};

use super::*;
use crate::rules::Rules;
use crate::state::Outcome;
use crate::testing;

struct Fixture(State);

impl Fixture {
    fn new() -> Self {
        let rules = Rules {
            enforce_quota: true,
            ..Rules::default()
        };
        Self(State::new(rules, 1))
    }

    fn apply(&mut self, txn: Txn) {
        let applied = testing::apply(&mut self.0, 5, txn);
        assert_eq!(applied.error, ErrorCode::OK);
    }

    fn create(&mut self, path: &str, data: &str) {
        self.create_as(path, data, false);
    }

    fn create_as(&mut self, path: &str, data: &str, ephemeral: bool) {
        let node = CreateTxn {
            data: Some(data.to_string().into()),
            ..testing::node(path)
        };
        let op = op_code::CREATE;
        self.apply(Txn::Create {
            op,
            node,
            ephemeral,
        });
    }

    fn set(&mut self, path: &str, data: Option<&str>) {
        self.apply(Txn::SetData {
            path: path.to_string(),
            data: data.map(|data| data.to_string().into()),
            version: 1,
        });
    }

    fn delete(&mut self, path: &str) {
        let path = path.to_string();
        self.apply(Txn::Delete { path });
    }

    /// Sets a quota for the existing node `/p`.
    fn limit(&mut self, limits: &str) {
        self.create("/zookeeper/quota/p", "");
        self.create("/zookeeper/quota/p/zookeeper_limits", limits);
        self.create("/zookeeper/quota/p/zookeeper_stats", "");
    }

    fn stats(&self) -> &str {
        let path = "/zookeeper/quota/p/zookeeper_stats";
        let node = self.0.tree.find(path).unwrap();
        core::str::from_utf8(self.0.tree.data(node).unwrap()).unwrap()
    }

    fn may_create(&self, path: &str, bytes: usize) -> Result<(), ErrorCode> {
        let ephemeral = false;
        self.may(path, QuotaOp::Create { bytes, ephemeral })
    }

    fn may_set(&self, path: &str, old_bytes: usize, new_bytes: usize) -> Result<(), ErrorCode> {
        let op = QuotaOp::SetData {
            old_bytes,
            new_bytes,
        };
        self.may(path, op)
    }

    fn may(&self, path: &str, op: QuotaOp) -> Result<(), ErrorCode> {
        check(&self.0, &PendingUsage::default(), path, op)
    }

    fn may_create_ephemeral(&self, path: &str) -> Result<(), ErrorCode> {
        let (bytes, ephemeral) = (0, true);
        self.may(path, QuotaOp::Create { bytes, ephemeral })
    }
}

#[test]
fn counts_include_existing_nodes_and_follow_every_change() {
    let mut fixture = Fixture::new();
    fixture.create("/p", "12345");
    fixture.create("/p/a", "123");
    fixture.limit("count=9,bytes=-1");
    assert_eq!(fixture.stats(), "count=2,bytes=8");
    fixture.create("/p/a/b", "12");
    assert_eq!(fixture.stats(), "count=3,bytes=10");
    fixture.set("/p/a", Some("1"));
    assert_eq!(fixture.stats(), "count=3,bytes=8");
    fixture.set("/p/a", None);
    fixture.create_as("/p/e", "1234", true);
    assert_eq!(fixture.stats(), "count=4,bytes=11");
    fixture.apply(Txn::CloseSession { paths: None });
    fixture.delete("/p/a/b");
    assert_eq!(fixture.stats(), "count=2,bytes=5");
    fixture.create("/other", "1");
    assert_eq!(fixture.stats(), "count=2,bytes=5");
    let stats = fixture.0.tree.find("/zookeeper/quota/p/zookeeper_stats");
    assert_eq!(fixture.0.tree.persisted(stats.unwrap()).version, 0);
}

#[test]
fn only_the_innermost_quota_counts() {
    let mut fixture = Fixture::new();
    fixture.create("/p", "");
    fixture.limit("count=9,bytes=-1");
    fixture.create("/p/in", "1");
    fixture.create("/zookeeper/quota/p/in", "");
    fixture.create("/zookeeper/quota/p/in/zookeeper_limits", "count=1");
    assert_eq!(fixture.stats(), "count=2,bytes=1");
    fixture.create("/p/in/x", "1");
    fixture.create("/p/inn", "1");
    assert_eq!(fixture.stats(), "count=3,bytes=2");
    fixture.delete("/zookeeper/quota/p/in/zookeeper_limits");
    fixture.create("/p/in/y", "1");
    assert_eq!(fixture.stats(), "count=4,bytes=3");
}

#[test]
fn hard_limits_refuse_growth_and_even_shrinking_above_them() {
    let mut fixture = Fixture::new();
    fixture.create("/p", "12345");
    fixture.limit("count=-1,bytes=-1=;byteHardLimit=8;countHardLimit=2");
    assert_eq!(fixture.may_create("/p/a", 3), Ok(()));
    assert_eq!(
        fixture.may_create("/p/a", 4),
        Err(ErrorCode::QUOTA_EXCEEDED)
    );
    assert_eq!(fixture.may_create("/q", 400), Ok(()));
    fixture.create("/p/a", "12345678");
    assert_eq!(
        fixture.may_create("/p/b", 0),
        Err(ErrorCode::QUOTA_EXCEEDED)
    );
    assert_eq!(
        fixture.may_set("/p/a", 8, 7),
        Err(ErrorCode::QUOTA_EXCEEDED)
    );
    assert_eq!(fixture.may_set("/p/a", 8, 8), Ok(()));
    assert_eq!(fixture.may_set("/p/a", 8, 3), Ok(()));
    fixture.set("/zookeeper/quota/p/zookeeper_limits", Some("count=0"));
    assert_eq!(fixture.may_create("/p/b", 9), Ok(()));
    fixture.set("/zookeeper/quota/p/zookeeper_limits", Some("hello"));
    let unreadable = Err(ErrorCode::MARSHALLING_ERROR);
    assert_eq!(fixture.may_create("/p/b", 0), unreadable);
    fixture.delete("/zookeeper/quota/p/zookeeper_limits");
    assert_eq!(fixture.may_create("/p/b", 9), Ok(()));
}

#[test]
fn counts_are_recomputed_after_loading() {
    let mut fixture = Fixture::new();
    fixture.create("/p", "12345");
    fixture.limit("count=9,bytes=-1");
    fixture.set(
        "/zookeeper/quota/p/zookeeper_stats",
        Some("count=77,bytes=1"),
    );
    fixture.create("/p/a", "1");
    assert_eq!(fixture.stats(), "count=78,bytes=2");
    fixture.0.repair_after_load();
    assert_eq!(fixture.stats(), "count=2,bytes=6");
    let usages: Vec<_> = fixture.0.quota_usages().collect();
    assert_eq!(usages.len(), 1);
    assert_eq!(
        (usages[0].0, usages[0].1.count(), usages[0].2.count()),
        ("/p", 9, 2)
    );
}

#[test]
fn unreadable_counts_restart_at_zero() {
    let mut fixture = Fixture::new();
    fixture.create("/p", "12345");
    fixture.limit("count=9,bytes=-1");
    fixture.set("/zookeeper/quota/p/zookeeper_stats", Some("hello"));
    fixture.create("/p/a", "12");
    assert_eq!(fixture.stats(), "count=1,bytes=2");
}

#[test]
fn long_counts_of_an_apache_leader_are_continued() {
    let mut fixture = Fixture::new();
    fixture.create("/p", "");
    fixture.limit("count=9,bytes=-1");
    let key = "x".repeat(5000);
    let text = format!("count=4,bytes=7=;{key}=1");
    fixture.set("/zookeeper/quota/p/zookeeper_stats", Some(&text));
    fixture.create("/p/a", "12");
    assert_eq!(fixture.stats(), format!("count=5,bytes=9=;{key}=1"));
}

#[test]
fn unreadable_counts_cause_errors_only_with_a_limit() {
    let mut fixture = Fixture::new();
    fixture.create("/p", "");
    fixture.limit("countHardLimit=5");
    fixture.set("/zookeeper/quota/p/zookeeper_stats", Some("hello"));
    assert_eq!(fixture.may_set("/p", 0, 9), Ok(()));
    assert_eq!(
        fixture.may_create("/p/a", 0),
        Err(ErrorCode::MARSHALLING_ERROR)
    );
}

#[test]
fn a_quota_is_known_by_the_components_that_are_not_blank() {
    assert_eq!(normalise_path("/a/ /b").as_deref(), Some("/a/b"));
    assert_eq!(normalise_path("X").as_deref(), Some("/X"));
    assert_eq!(normalise_path("/ "), None);
    let mut fixture = Fixture::new();
    fixture.create("/p", "");
    fixture.limit("countHardLimit=2");
    fixture.create("/p/ ", "");
    assert_eq!(fixture.stats(), "count=2,bytes=0");
    assert_eq!(
        fixture.may_create("/p/ /a", 0),
        Err(ErrorCode::QUOTA_EXCEEDED)
    );
    assert_eq!(
        fixture.may_create("/ /p", 0),
        Err(ErrorCode::QUOTA_EXCEEDED)
    );
}

#[test]
fn counts_of_the_root_are_those_of_the_whole_tree_when_they_are_created() {
    let mut fixture = Fixture::new();
    fixture.create("/p", "1234");
    let path = "/zookeeper/quota/zookeeper_stats";
    fixture.create(path, "abc");
    let node = fixture.0.tree.find(path).unwrap();
    // The root, three system nodes, /p and the stats node itself.
    assert_eq!(fixture.0.tree.data(node), Some(&b"count=6,bytes=7"[..]));
    fixture.create("/q", "");
    let node = fixture.0.tree.find(path).unwrap();
    assert_eq!(fixture.0.tree.data(node), Some(&b"count=6,bytes=7"[..]));
}

#[test]
fn creating_a_count_node_returns_the_length_of_the_given_data() {
    let mut fixture = Fixture::new();
    fixture.create("/p", "");
    fixture.create("/zookeeper/quota/p", "");
    let txn = Txn::Create {
        op: op_code::CREATE2,
        node: testing::node("/zookeeper/quota/p/zookeeper_stats"),
        ephemeral: false,
    };
    let applied = testing::apply(&mut fixture.0, 0, txn);
    let Outcome::Single(WriteResult::CreatedStat { stat, .. }) = applied.outcome else {
        panic!("{applied:?}");
    };
    assert_eq!(stat.data_length, 0);
    assert_eq!(fixture.stats(), "count=1,bytes=0");
}

#[test]
fn ephemeral_nodes_have_a_limit_of_their_own() {
    let mut fixture = Fixture::new();
    fixture.create("/p", "");
    fixture.create_as("/p/1", "", true);
    fixture.create_as("/q", "", true);
    fixture.limit("count=-1,bytes=-1=;ephemerals=2");
    assert_eq!(fixture.may_create_ephemeral("/p/2"), Ok(()));
    fixture.create("/p/d", "");
    fixture.create_as("/p/d/2", "", true);
    let full = Err(ErrorCode::QUOTA_EXCEEDED);
    assert_eq!(fixture.may_create_ephemeral("/p/3"), full);
    assert_eq!(fixture.may_create("/p/3", 0), Ok(()));
    assert_eq!(fixture.may_create_ephemeral("/r"), Ok(()));
    fixture.0.repair_after_load();
    assert_eq!(fixture.0.ephemeral_count(), 0, "their session is unknown");
    assert_eq!(fixture.may_create_ephemeral("/p/3"), Ok(()));
    fixture.create_as("/p/3", "", true);
    fixture.create_as("/p/4", "", true);
    assert_eq!(fixture.may_create_ephemeral("/p/5"), full);
    fixture.apply(Txn::CloseSession { paths: None });
    assert_eq!(fixture.may_create_ephemeral("/p/5"), Ok(()));
}

#[test]
fn limits_of_servers_are_found_by_path_where_quotas_are_enforced() {
    let mut fixture = Fixture::new();
    fixture.create("/p", "");
    let before = fixture.0.quotas().changes();
    fixture.limit("count=-1,bytes=-1=;bytesPerSecond=0;requestsPerSecond=7;watches=0");
    let limits = ServiceLimits {
        requests_per_second: Some(7),
        bytes_per_second: None,
        watches: Some(0),
    };
    let found = |fixture: &Fixture| -> Vec<(String, ServiceLimits)> {
        let found = fixture.0.service_limits();
        found
            .map(|(path, limits)| (path.to_string(), limits))
            .collect()
    };
    assert_eq!(found(&fixture), [("/p".to_string(), limits)]);
    let changes = fixture.0.quotas().changes();
    assert_ne!(changes, before);
    fixture.set("/zookeeper/quota/p/zookeeper_limits", Some("count=5"));
    assert_ne!(fixture.0.quotas().changes(), changes);
    assert_eq!(found(&fixture), []);
    fixture.set("/zookeeper/quota/p/zookeeper_limits", Some("watches=5"));
    assert_eq!(found(&fixture).len(), 1);
    fixture.0.rules.enforce_quota = false;
    fixture.0.repair_after_load();
    assert_eq!(found(&fixture), []);
}

#[test]
fn creating_a_quota_costs_the_same_however_many_ephemeral_nodes_there_are() {
    let visits = |ephemerals: i64| {
        let mut fixture = Fixture::new();
        fixture.create("/p", "");
        for number in 0..ephemerals {
            fixture.create_as(&format!("/p/{number}"), "", true);
        }
        let before = fixture.0.tree.visits.get();
        fixture.limit("ephemerals=5");
        let visits = fixture.0.tree.visits.get() - before;
        assert_eq!(fixture.0.ephemerals_in("/p"), ephemerals);
        visits
    };
    assert_eq!(visits(2000), visits(1));
}

#[test]
fn only_new_limits_for_requests_or_watches_concern_the_server() {
    let mut fixture = Fixture::new();
    let (path, start) = ("/zookeeper/quota/p/zookeeper_limits", 0);
    fixture.limit("count=5");
    fixture.delete(path);
    assert_eq!(fixture.0.quotas().changes(), start);
    fixture.create(path, "watches=5");
    fixture.set(path, Some("count=9,watches=5"));
    assert_eq!(fixture.0.quotas().changes(), start + 1);
    let before = fixture.0.tree.visits.get();
    assert_eq!(fixture.0.service_limits().count(), 1);
    assert_eq!(fixture.0.tree.visits.get(), before);
    fixture.0.repair_after_load();
    assert_eq!(fixture.0.service_limits().count(), 1);
    fixture.delete(path);
    assert_eq!(fixture.0.service_limits().count(), 0);
    // Without enforcement, no client can make the server count its watches again.
    fixture.0.rules.enforce_quota = false;
    let changes = fixture.0.quotas().changes();
    fixture.create(path, "watches=6");
    assert_eq!(fixture.0.quotas().changes(), changes);
}

#[test]
fn nodes_outside_a_subtree_cannot_use_up_its_quota() {
    let mut fixture = Fixture::new();
    fixture.create("/p", "");
    fixture.limit("countHardLimit=9");
    assert_eq!(fixture.may_create("/p/ /a", 0), Ok(()));
    let refused = Err(ErrorCode::QUOTA_EXCEEDED);
    assert_eq!(fixture.may_create("/ /p", 0), refused);
    assert_eq!(fixture.may_set("/ /p", 1, 2), refused);
    assert_eq!(fixture.may_set("/ /p", 2, 1), Ok(()));
}

#[test]
fn a_subtree_is_only_used_by_clients_with_a_permission_in_it() {
    let mut state = Fixture::new().0;
    for (path, user) in [("/p", "ann"), ("/p/a", "bob"), ("/p/a/b", "cy")] {
        let acl = [Acl::new(PERM_ALL, "sasl", user)].into();
        testing::create(
            &mut state,
            CreateTxn {
                acl,
                ..testing::node(path)
            },
            0,
        );
    }
    let users = |path: &str| -> Vec<&str> {
        let all = ["ann", "bob", "cy", "eve"].into_iter();
        all.filter(|user| {
            state.subtree_access(
                "/p",
                path,
                &AclChecker::new(&state, &[roo_proto::acl::Id::new("sasl", user)]),
            ) != SubtreeAccess::None
        })
        .collect()
    };
    for path in ["/p", "/p/missing/a", "/ /p/a"] {
        assert_eq!(users(path), ["ann"], "{path}");
    }
    assert_eq!(users("/p/a/new"), ["ann", "bob"]);
    assert_eq!(users("/p/a/b"), ["ann", "bob", "cy"]);
    let deep = format!("/p/a/b{}", "/x".repeat(10_000));
    assert_eq!(users(&deep), ["ann", "bob", "cy"]);
}
