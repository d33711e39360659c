//! What RooKeeper adds to ZooKeeper's writes: a condition for setACL, and limits that need no
//! `enforceQuota`.

use roo_proto::quota::{limits_path, stats_path};

use super::*;

#[test]
fn a_conditional_change_of_an_acl_misses_a_node_that_is_being_recreated() {
    let mut fixture = Fixture::new(Rules::default());
    let set_acl = |zxid, time| Request::SetAcl {
        path: Some("/a".into()),
        acl: open_acl(),
        version: 0,
        created: Some(Creation { zxid, time }),
    };
    fixture.ask(&create("/a", 0));
    fixture.settle();
    fixture.ask(&delete("/a", -1));
    fixture.ask(&create("/a", 0));
    assert_eq!(fixture.ask(&set_acl(1, 1_000)), ErrorCode::BAD_VERSION);
    assert_eq!(fixture.ask(&set_acl(3, 999)), ErrorCode::BAD_VERSION);
    assert_eq!(fixture.ask(&set_acl(3, 1_000)), ErrorCode::OK);
    // Every server knows this transaction.
    let (_, last) = fixture.in_flight.last().unwrap();
    assert!(matches!(last.txn, Txn::SetAcl { version: 1, .. }));
    fixture.settle();
}

fn write(fixture: &mut Fixture, path: &str, text: &str) -> ErrorCode {
    fixture.ask(&Request::SetData {
        path: Some(path.into()),
        data: Some(text.as_bytes()),
        version: -1,
    })
}

const ENFORCED: &str = "countHardLimit=2,enforce.countHardLimit=1";

#[test]
fn only_marked_limits_apply_without_the_setting() {
    let mut fixture = Fixture::new(Rules::default());
    let others = "byteHardLimit=0,ephemerals=0,requestsPerSecond=1";
    fixture.ask(&create("/a", 0));
    limit(&mut fixture, "/a", &format!("{ENFORCED},{others}"));
    assert_eq!(fixture.ask(&create("/a/b", 1)), ErrorCode::OK);
    assert_eq!(fixture.ask(&create("/a/c", 0)), ErrorCode::QUOTA_EXCEEDED);
    fixture.settle();
    fixture.state.recount_quotas();
    assert_eq!(fixture.ask(&create("/a/c", 0)), ErrorCode::QUOTA_EXCEEDED);
    assert_eq!(fixture.state.service_limits().count(), 0);
    let marked = "countHardLimit=2,watches=5,enforce.watches=1";
    write(&mut fixture, &limits_path("/a"), marked);
    fixture.settle();
    assert_eq!(fixture.ask(&create("/a/c", 0)), ErrorCode::OK);
    assert_eq!(fixture.state.service_limits().count(), 1);
    fixture.ask(&delete(&limits_path("/a"), -1));
    fixture.settle();
    assert_eq!(fixture.state.enforced_quota("/a"), None);
}

#[test]
fn a_stranger_cannot_block_a_protected_subtree_with_a_quota() {
    for (enforce_quota, code) in [(false, ErrorCode::NO_AUTH), (true, ErrorCode::OK)] {
        let mut fixture = Fixture::new(Rules {
            enforce_quota,
            ..Rules::default()
        });
        fixture.ask(&create("/a", 0));
        fixture.ask(&create("/a/future", 0));
        limit(&mut fixture, "/a", ENFORCED);
        limit(&mut fixture, "/a/future", "count=1");
        fixture.ask(&delete("/a/future", -1));
        fixture.ask(&set_acl("/a", PERM_READ, 0));
        fixture.settle();
        for (path, text) in [
            (stats_path("/a"), "count=9"),
            (limits_path("/a"), ENFORCED),
            (limits_path("/a/future"), ENFORCED),
        ] {
            assert_eq!(write(&mut fixture, &path, text), code, "{path}");
        }
        // As in Apache ZooKeeper, anybody may write limits that have no effect.
        let path = limits_path("/a/future");
        assert_eq!(
            write(&mut fixture, &path, "countHardLimit=1"),
            ErrorCode::OK
        );
    }
}
