//! What RooKeeper adds to ZooKeeper's writes: a condition for setACL, and limits that need no
//! `enforceQuota`.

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
