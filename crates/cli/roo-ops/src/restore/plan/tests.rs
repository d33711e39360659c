use std::time::Duration;

use roo_client::subtree::{Entry, Subtree};
use roo_client::{NodeKind, Version, acls};

use super::*;

/// Nodes with their data and the time of their last change.
fn tree(nodes: &[(&str, &str, i64)]) -> Subtree {
    let nodes = nodes.iter().map(|(path, data, mtime)| {
        let stat = Stat {
            mtime: *mtime,
            version: 7,
            ..Stat::default()
        };
        let node = Entry {
            data: Some(data.as_bytes().to_vec().into()),
            acl: acls::open(),
            kind: None,
            stat,
        };
        ((*path).to_owned(), node)
    });
    nodes.collect()
}

fn with_stat(mut nodes: Subtree, path: &str, change: impl FnOnce(&mut Stat)) -> Subtree {
    change(&mut nodes.get_mut(path).unwrap().stat);
    nodes
}

fn with_kind(mut nodes: Subtree, path: &str, kind: NodeKind) -> Subtree {
    nodes.get_mut(path).unwrap().kind = Some(kind);
    nodes
}

fn steps(plan: &Plan) -> Vec<String> {
    let number = |version: &Version| match version {
        Version::Exactly(number) => *number,
        Version::Any => -1,
    };
    let changes = plan.changes.iter().map(|(path, change)| match change {
        Change::Delete { version } => format!("delete {path} {}", number(version)),
        Change::Restore(node) => format!("create {path} {:?}", node.view().kind_or_persistent()),
        Change::RaiseSequence { next } => format!("count {path} {next}"),
        Change::Set { version, .. } => format!("set {path} {}", number(version)),
        Change::SetAcl { version, .. } => format!("acl {path} {}", number(version)),
        other => format!("{other:?}"),
    });
    let quota = |(path, limits): &(String, String)| format!("quota {path} {limits}");
    changes.chain(plan.quotas.iter().map(quota)).collect()
}

const ALL: Rules = Rules {
    overwrite: true,
    delete: true,
};

#[test]
fn missing_nodes_are_created_as_they_were() {
    let backup = tree(&[
        ("/a", "", 1),
        ("/a/b", "", 1),
        ("/a/b/box", "", 1),
        ("/a/b/client", "", 1),
        ("/a/b/short", "", 1),
        ("/a/c", "", 1),
    ]);
    let ttl = NodeKind::PersistentTtl(Duration::from_secs(5));
    let backup = with_kind(backup, "/a/b/box", NodeKind::Container);
    let backup = with_kind(backup, "/a/b/client", NodeKind::Ephemeral);
    let backup = with_kind(backup, "/a/b/short", ttl);
    let plan = compare(&backup, &tree(&[]), "/a/b", Rules::default());
    assert_eq!(
        steps(&plan),
        [
            "create /a Persistent",
            "create /a/b Persistent",
            "create /a/b/box Container",
            "create /a/b/short PersistentTtl(5s)",
        ]
    );
    assert_eq!(plan.skipped_ephemerals, 1);
}

#[test]
fn newer_nodes_stay_unless_told_otherwise() {
    let backup = tree(&[("/a", "old", 5), ("/a/x", "old", 5), ("/a/y", "same", 5)]);
    let live = tree(&[
        ("/a", "older", 4),
        ("/a/x", "new", 6),
        ("/a/y", "same", 6),
        ("/a/z", "new", 6),
        ("/a/z/z", "new", 6),
    ]);
    let plan = compare(&backup, &live, "/a", Rules::default());
    assert_eq!(steps(&plan), ["set /a 7"]);
    assert_eq!(plan.notes.len(), 3, "{:?}", plan.notes);
    let plan = compare(&backup, &live, "/a", ALL);
    assert_eq!(
        steps(&plan),
        ["delete /a/z/z 7", "delete /a/z 7", "set /a 7", "set /a/x 7"]
    );
    assert!(plan.notes.is_empty(), "{:?}", plan.notes);
}

#[test]
fn zxids_show_changes_that_clocks_and_versions_hide() {
    let stat = |czxid, mzxid, aversion| {
        move |stat: &mut Stat| {
            (stat.czxid, stat.mzxid, stat.aversion) = (czxid, mzxid, aversion);
        }
    };
    let backup = with_stat(tree(&[("/a", "old", 5)]), "/a", stat(3, 4, 1));
    let plan = |live: &Subtree, rules| steps(&compare(&backup, live, "/a", rules));

    // The clock of the next leader is behind.
    let live = with_stat(tree(&[("/a", "new", 4)]), "/a", stat(3, 9, 1));
    assert!(plan(&live, Rules::default()).is_empty());
    assert_eq!(plan(&live, ALL), ["set /a 7"]);

    // Created again, with another ACL. In another ensemble, the zxid may also be lower.
    for czxid in [8, 2] {
        let mut live = with_stat(tree(&[("/a", "old", 4)]), "/a", stat(czxid, czxid, 0));
        live.get_mut("/a").unwrap().acl = acls::read_only();
        assert!(plan(&live, Rules::default()).is_empty());
        assert_eq!(plan(&live, ALL), ["acl /a 0"]);
    }
}

#[test]
fn clients_that_are_running_now_keep_their_ephemeral_nodes() {
    let live = tree(&[("/a", "", 1), ("/a/x", "live", 9), ("/a/y", "live", 9)]);
    let live = with_kind(live, "/a/x", NodeKind::Ephemeral);
    let live = with_kind(live, "/a/y", NodeKind::Ephemeral);
    let backup = tree(&[("/a", "", 1), ("/a/x", "backup", 1)]);
    assert!(steps(&compare(&backup, &live, "/a", ALL)).is_empty());
}

#[test]
fn nodes_above_live_ephemeral_nodes_are_not_deleted() {
    let live = tree(&[
        ("/a", "", 1),
        ("/a/new", "", 9),
        ("/a/new/locks", "", 9),
        ("/a/new/locks/x", "live", 9),
        ("/a/new/other", "", 9),
    ]);
    let live = with_kind(live, "/a/new/locks/x", NodeKind::Ephemeral);
    let plan = compare(&tree(&[("/a", "old", 1)]), &live, "/a", ALL);
    assert_eq!(steps(&plan), ["delete /a/new/other 7", "set /a 7"]);
    assert_eq!(plan.notes.len(), 2, "{:?}", plan.notes);
    assert!(plan.notes[1].contains("/a/new/locks  not in the backup, but"));
}

#[test]
fn nothing_is_created_below_live_ephemeral_nodes() {
    let backup = tree(&[
        ("/a", "", 1),
        ("/a/x", "", 1),
        ("/a/x/y", "", 1),
        ("/a/z", "", 1),
    ]);
    let backup = with_stat(backup, "/a/x/y", |stat| stat.cversion = 4);
    let live = tree(&[("/a", "", 1), ("/a/x", "live", 9)]);
    let live = with_kind(live, "/a/x", NodeKind::Ephemeral);
    let plan = compare(&backup, &live, "/a", ALL);
    assert_eq!(steps(&plan), ["create /a/z Persistent"]);
    assert_eq!(plan.notes.len(), 2, "{:?}", plan.notes);
}

#[test]
fn names_of_sequential_children_are_not_used_again() {
    let backup = tree(&[("/q", "", 1), ("/q/job-0000000007", "", 1), ("/r", "", 1)]);
    // Eight children were created, and seven of them deleted.
    let backup = with_stat(backup, "/q", |stat| {
        (stat.cversion, stat.num_children) = (15, 1);
    });
    // Somebody has created the queue again.
    let live = with_stat(tree(&[("/q", "", 1)]), "/q", |stat| stat.cversion = 4);
    let plan = compare(&backup, &live, "/q", ALL);
    assert_eq!(
        steps(&plan),
        ["count /q 8", "create /q/job-0000000007 Persistent"]
    );
}

#[test]
fn quotas_come_back_with_their_nodes() {
    let limits = "/zookeeper/quota/a/x/zookeeper_limits";
    let backup = tree(&[("/a", "", 1), ("/a/x", "", 1), (limits, "count=5", 1)]);
    let plan = compare(&backup, &tree(&[("/a", "", 1)]), "/a", Rules::default());
    assert_eq!(
        steps(&plan),
        ["create /a/x Persistent", "quota /a/x count=5"]
    );
    let live = tree(&[("/a", "", 1), ("/a/x", "", 1), (limits, "count=6", 1)]);
    assert!(steps(&compare(&backup, &live, "/a", Rules::default())).is_empty());
    assert_eq!(
        steps(&compare(&backup, &live, "/a", ALL)),
        ["quota /a/x count=5"]
    );
}

#[test]
fn a_plan_has_a_name_of_its_own() {
    let backup = tree(&[("/a", "x", 1)]);
    let plan = |live: Subtree| compare(&backup, &live, "/a", ALL).id();
    assert_eq!(plan(tree(&[])), plan(tree(&[])));
    assert_ne!(plan(tree(&[])), plan(tree(&[("/a", "y", 1)])));
}
