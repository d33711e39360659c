//! Tests of ClickHouse Keeper's operations.

use alloc::collections::BTreeMap;
use alloc::vec;

use proptest::collection::vec as vec_of;
use proptest::prelude::*;
use roo_proto::keeper::{KeeperOp, Mark};
use roo_proto::stat::Stat;

use super::*;

/// The versions of all nodes, by their paths.
type Model = BTreeMap<String, i32>;

const PATHS: [&str; 7] = ["/a", "/a/b", "/a/c", "/a/b/d", "/a/b/d/e", "/b", "/b/f"];

const ANY: Stat = Stat {
    czxid: -1,
    mzxid: -1,
    ctime: -1,
    mtime: -1,
    version: -1,
    cversion: -1,
    aversion: -1,
    ephemeral_owner: -1,
    data_length: -1,
    num_children: -1,
    pzxid: -1,
};

fn below<'m>(model: &'m Model, path: &str) -> impl Iterator<Item = &'m String> {
    let start = format!("{path}/");
    model.keys().filter(move |node| node.starts_with(&start))
}

fn node(model: &Model, path: &str, version: i32) -> CheckResult<i32> {
    let found = *model.get(path).ok_or(ErrorCode::NO_NODE)?;
    if version != -1 && version != found {
        return Err(ErrorCode::BAD_VERSION);
    }
    Ok(found)
}

fn remove(model: &mut Model, path: &str, version: i32) -> CheckResult<()> {
    node(model, path, version)?;
    if below(model, path).next().is_some() {
        return Err(ErrorCode::NOT_EMPTY);
    }
    model.remove(path);
    Ok(())
}

fn insert(model: &mut Model, path: &str) -> CheckResult<()> {
    let parent = parent_of(path).unwrap();
    if parent != "/" && !model.contains_key(parent) {
        return Err(ErrorCode::NO_NODE);
    }
    if model.contains_key(path) {
        return Err(ErrorCode::NODE_EXISTS);
    }
    model.insert(path.into(), 0);
    Ok(())
}

fn keeper(model: &mut Model, op: &KeeperOp<'_>) -> CheckResult<()> {
    match op {
        KeeperOp::CheckNotExists { path, version } => match node(model, path, *version) {
            Ok(_) => Err(ErrorCode::NODE_EXISTS),
            Err(_) => Ok(()),
        },
        KeeperOp::CreateIfNotExists(create) => {
            match insert(model, create.path.as_deref().unwrap()) {
                Err(ErrorCode::NODE_EXISTS) => Ok(()),
                other => other,
            }
        }
        KeeperOp::RemoveRecursive { path, limit } => {
            let mut gone: Vec<String> = below(model, path).cloned().collect();
            gone.extend(model.contains_key(&**path).then(|| path.to_string()));
            if gone.len() > *limit as usize {
                return Err(ErrorCode::NOT_EMPTY);
            }
            model.retain(|node, _| !gone.contains(node));
            Ok(())
        }
        KeeperOp::CheckStat { path, version, .. } => node(model, path, *version).map(drop),
        KeeperOp::RaiseVersion { path, version, .. } => {
            if node(model, path, -1)? >= *version {
                return Err(ErrorCode::BAD_VERSION);
            }
            model.insert(path.to_string(), *version);
            Ok(())
        }
        KeeperOp::RaiseSequence { path, .. } => node(model, path, -1).map(drop),
        KeeperOp::TryRemove { path, version } => {
            let _ = remove(model, path, *version);
            Ok(())
        }
    }
}

fn run(model: &mut Model, op: &MultiOp<'_>) -> CheckResult<()> {
    match op {
        MultiOp::Create(create) => insert(model, create.path.as_deref().unwrap()),
        MultiOp::Delete { path, version } => remove(model, path, *version),
        MultiOp::SetData { path, version, .. } => {
            let version = node(model, path, *version)?;
            model.insert(path.to_string(), version + 1);
            Ok(())
        }
        MultiOp::Check { path, version } => node(model, path, *version).map(drop),
        MultiOp::Keeper(op) => keeper(model, op),
    }
}

fn operation() -> impl Strategy<Value = MultiOp<'static>> {
    let version = prop_oneof![3 => Just(-1), 1 => 0..3];
    (0..11, 0..PATHS.len(), version, 0..6u32).prop_map(|(kind, path, version, limit)| {
        let path = PATHS[path];
        let (name, create) = (path.into(), create_op(op_code::CREATE, path, 0, -1));
        match kind {
            0 => MultiOp::Create(create),
            1 => MultiOp::Delete {
                path: name,
                version,
            },
            2 => MultiOp::SetData {
                path: name,
                data: Some(b"data"),
                version,
            },
            3 => MultiOp::Check {
                path: name,
                version,
            },
            4 => MultiOp::Keeper(KeeperOp::CheckNotExists {
                path: name,
                version,
            }),
            5 => MultiOp::Keeper(KeeperOp::RemoveRecursive { path: name, limit }),
            6 => MultiOp::Keeper(KeeperOp::CheckStat {
                path: name,
                version,
                stat: ANY,
            }),
            8 => MultiOp::Keeper(KeeperOp::RaiseVersion {
                path: name,
                version: limit.cast_signed(),
                data: None,
            }),
            9 => MultiOp::Keeper(KeeperOp::RaiseSequence {
                path: name,
                next: 10 * version,
            }),
            7 => MultiOp::Keeper(KeeperOp::TryRemove {
                path: name,
                version,
            }),
            _ => MultiOp::Keeper(KeeperOp::CreateIfNotExists(create)),
        }
    })
}

/// The results of a multi, as its client sees them.
fn results(txns: &[Txn]) -> Vec<Option<ErrorCode>> {
    let mut results = Vec::new();
    for txn in txns {
        if let Txn::Check { version, .. } = txn
            && let Some(mark) = Mark::from_version(*version)
        {
            results.truncate(results.len() - mark.changes);
        }
        results.push(match txn {
            Txn::Error(code) => Some(*code),
            _ => None,
        });
    }
    results
}

proptest! {
    #[test]
    fn multis_do_the_same_as_a_simple_model(
        multis in vec_of((vec_of(operation(), 1..5), any::<bool>()), 1..40),
    ) {
        let mut fixture = Fixture::new(Rules::default());
        let mut model = Model::new();
        for (ops, settles) in multis {
            let mut next = model.clone();
            let failed = ops.iter().enumerate().find_map(|(at, op)| {
                run(&mut next, op).err().map(|code| (at, code))
            });
            let expected: Vec<_> = (0..ops.len()).map(|at| match failed {
                Some((failed, code)) if at == failed => Some(code),
                Some((failed, _)) if at > failed => Some(ErrorCode::RUNTIME_INCONSISTENCY),
                _ => None,
            }).collect();
            if failed.is_none() {
                model = next;
            }
            fixture.ask(&Request::Multi(ops));
            let Some((_, PreparedTxn { txn: Txn::Multi(txns), .. })) = fixture.in_flight.last() else {
                panic!("not a multi");
            };
            prop_assert_eq!(results(txns), expected);
            if settles {
                fixture.settle();
            }
        }
        fixture.settle();
        let tree = &fixture.state.tree;
        let nodes = tree.descendant_ids(fixture.state.root());
        let nodes = nodes.map(|id| (tree.path_of(id), tree.persisted(id).version));
        let nodes: Model = nodes.filter(|(path, _)| !path.starts_with("/zookeeper")).collect();
        prop_assert_eq!(nodes, model);
    }
}

fn remove_all(path: &str) -> Request<'_> {
    Request::Keeper(KeeperOp::RemoveRecursive {
        path: path.into(),
        limit: u32::MAX,
    })
}

#[test]
fn system_nodes_and_the_root_are_not_removed() {
    let mut fixture = Fixture::new(Rules::default());
    for path in ["/", "/zookeeper", "/zookeeper/config"] {
        assert_eq!(fixture.ask(&remove_all(path)), ErrorCode::BAD_ARGUMENTS);
    }
    fixture.settle();
    assert_eq!(fixture.state.tree.node_count(), 4);
}

#[test]
fn nothing_is_removed_if_one_node_may_not_be() {
    let mut fixture = Fixture::new(Rules::default());
    let mut protected = create_op(op_code::CREATE, "/a/b", 0, -1);
    let reads_only = RequestAcl {
        perms: PERM_READ,
        scheme: Some("world".into()),
        id: Some("anyone".into()),
    };
    protected.acl = Some(vec![reads_only]);
    assert_eq!(fixture.ask(&create("/a", 0)), ErrorCode::OK);
    assert_eq!(fixture.ask(&Request::Create(protected)), ErrorCode::OK);
    assert_eq!(fixture.ask(&remove_all("/a")), ErrorCode::NO_AUTH);
    fixture.settle();
    assert!(fixture.state.tree.find("/a/b").is_some());
}

#[test]
fn a_sequential_node_always_has_to_be_created() {
    let mut fixture = Fixture::new(Rules::default());
    for (flags, code) in [
        (0, ErrorCode::OK),
        (1, ErrorCode::OK),
        (2, ErrorCode::BAD_ARGUMENTS),
        (3, ErrorCode::BAD_ARGUMENTS),
    ] {
        let create = create_op(op_code::CREATE, "/a", flags, -1);
        let request = Request::Keeper(KeeperOp::CreateIfNotExists(create));
        assert_eq!(fixture.ask(&request), code);
    }
}

#[test]
fn a_multi_cannot_examine_the_same_children_again_and_again() {
    let mut fixture = Fixture::new(Rules::default());
    fixture.ask(&create("/a", 0));
    for child in 0..1000 {
        fixture.ask(&create(&format!("/a/{child}"), 0));
    }
    fixture.settle();
    let removal = || {
        MultiOp::Keeper(KeeperOp::RemoveRecursive {
            path: "/a".into(),
            limit: u32::MAX,
        })
    };
    let round = || {
        let made = ["/a", "/a/0"].map(|path| create_op(op_code::CREATE, path, 0, -1));
        made.map(MultiOp::Create).into_iter().chain([removal()])
    };
    for (rounds, code) in [(300, Some(ErrorCode::RUNTIME_INCONSISTENCY)), (100, None)] {
        let rounds = (0..rounds).flat_map(|_| round());
        let ops = [removal()].into_iter().chain(rounds).collect();
        fixture.ask(&Request::Multi(ops));
        let (_, prepared) = fixture.in_flight.last().unwrap();
        let Txn::Multi(txns) = &prepared.txn else {
            panic!("not a multi");
        };
        assert_eq!(results(txns).last(), Some(&code));
    }
    fixture.settle();
}

#[test]
fn a_stat_is_compared_with_pending_changes() {
    let mut fixture = Fixture::new(Rules::default());
    fixture.ask(&create("/a", 0));
    fixture.ask(&create("/a/b", 0));
    let mut check = |stat| {
        fixture.ask(&Request::Keeper(KeeperOp::CheckStat {
            path: "/a".into(),
            version: 0,
            stat,
        }))
    };
    let expected = Stat {
        czxid: 1,
        mzxid: 1,
        ctime: 1_000,
        mtime: 1_000,
        cversion: 1,
        data_length: 1,
        num_children: 1,
        pzxid: 2,
        ..Stat::default()
    };
    assert_eq!(check(expected), ErrorCode::OK);
    let other = Stat {
        pzxid: 3,
        ..expected
    };
    assert_eq!(check(other), ErrorCode::BAD_VERSION);
    fixture.settle();
    assert_eq!(
        fixture
            .state
            .tree
            .stat(fixture.state.tree.find("/a").unwrap()),
        expected
    );
}

#[test]
fn only_so_many_nodes_are_removed_at_once() {
    let mut fixture = Fixture::new(Rules::default());
    assert_eq!(fixture.ask(&create("/a", 0)), ErrorCode::OK);
    for at in 0..10_000 {
        assert_eq!(fixture.ask(&create(&format!("/a/{at}"), 0)), ErrorCode::OK);
    }
    fixture.settle();
    assert_eq!(fixture.ask(&remove_all("/a")), ErrorCode::NOT_EMPTY);
    let last = Request::Delete {
        path: Some("/a/0".into()),
        version: -1,
    };
    assert_eq!(fixture.ask(&last), ErrorCode::OK);
    assert_eq!(fixture.ask(&remove_all("/a")), ErrorCode::OK);
}
