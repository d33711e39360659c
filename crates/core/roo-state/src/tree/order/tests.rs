use alloc::collections::BTreeSet;
use alloc::format;
use alloc::string::{String, ToString};

use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::Index;
use roo_proto::path;
use roo_proto::stat::StatPersisted;

use super::*;
use crate::acl_table::AclId;
use crate::rules::Rules;
use crate::tree::NewNode;

fn create(tree: &mut Tree, path: &str, czxid: i64) {
    let parent = path::split(path).unwrap().0;
    let new = NewNode {
        path,
        data: None,
        acl: AclId::OPEN,
        stat: StatPersisted {
            czxid,
            ..StatPersisted::default()
        },
    };
    tree.insert(tree.find(parent).unwrap(), &new);
}

fn delete(tree: &mut Tree, path: &str) {
    tree.remove(tree.find(path).unwrap());
}

fn tree(hash_seed: u64) -> Tree {
    let mut tree = Tree::new(Rules::default(), hash_seed);
    create(&mut tree, "/a", 1);
    tree
}

fn page(tree: &Tree, after: Option<Position>, most: usize) -> (Vec<String>, Option<Position>) {
    let parent = tree.find("/a").unwrap();
    let children: Vec<_> = tree.children_after(parent, after).take(most).collect();
    let names = children.iter().map(|(_, id)| tree.name(*id).to_string());
    let last = children.last().map(|(position, _)| *position);
    (names.collect(), last)
}

/// What happens between two pages.
#[derive(Clone, Debug)]
struct PageGap {
    created: u16,
    deleted: Vec<Index>,
    /// Whether to delete the children of the last page, too.
    is_consumed: bool,
}

fn between() -> impl Strategy<Value = PageGap> {
    let deleted = vec(any::<Index>(), 0..20);
    (0u16..200, deleted, any::<bool>()).prop_map(|(created, deleted, is_consumed)| PageGap {
        created,
        deleted,
        is_consumed,
    })
}

/// A node whose children are created and deleted while a client lists them.
struct Fixture {
    tree: Tree,
    per_transaction: i64,
    created: i64,
    names: BTreeSet<String>,
}

impl Fixture {
    fn create(&mut self, count: u16) {
        for _ in 0..count {
            let name = format!("n{}", self.created);
            let czxid = 2 + self.created / self.per_transaction;
            create(&mut self.tree, &format!("/a/{name}"), czxid);
            self.names.insert(name);
            self.created += 1;
        }
    }

    fn delete(&mut self, name: &str) {
        if self.names.remove(name) {
            delete(&mut self.tree, &format!("/a/{name}"));
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(24))]

    /// Around the size from which children are kept in order, and far above it.
    #[test]
    fn pages_neither_skip_nor_repeat_children(
        first in prop_oneof![1u16..40, 900u16..1_200, 2_000u16..3_000],
        per_transaction in 1i64..300,
        most in 30usize..700,
        changes in vec(between(), 1..30),
    ) {
        let names = BTreeSet::new();
        let mut node = Fixture { tree: tree(3), per_transaction, created: 0, names };
        node.create(first);
        let original = node.names.clone();
        let (mut listed, mut after) = (Vec::new(), None);
        for change in changes.iter().cycle() {
            let (page, last) = page(&node.tree, after, most);
            if page.is_empty() {
                break;
            }
            after = last;
            if change.is_consumed {
                page.iter().for_each(|name| node.delete(name));
            }
            listed.extend(page);
            // The list must come to an end.
            if listed.len() < 5_000 {
                node.create(change.created);
            }
            for index in &change.deleted {
                let all = node.names.len();
                if all > 0 {
                    let name = node.names.iter().nth(index.index(all)).unwrap().clone();
                    node.delete(&name);
                }
            }
        }
        let once: BTreeSet<_> = listed.iter().cloned().collect();
        prop_assert_eq!(once.len(), listed.len());
        let remaining: BTreeSet<_> = original.intersection(&node.names).cloned().collect();
        prop_assert!(remaining.is_subset(&once));
    }
}

#[test]
fn the_order_does_not_depend_on_the_server() {
    let (mut forwards, mut backwards) = (tree(3), tree(4));
    for number in 0..5_000 {
        create(&mut forwards, &format!("/a/{number}"), 2 + number / 7);
        let number = 4_999 - number;
        create(&mut backwards, &format!("/a/{number}"), 2 + number / 7);
    }
    let all = page(&forwards, None, usize::MAX);
    assert_eq!(all.0.len(), 5_000);
    assert_eq!(page(&backwards, None, usize::MAX), all);
}

#[test]
fn only_large_nodes_keep_their_children_in_order() {
    let mut tree = tree(3);
    for number in 0..3_000 {
        create(&mut tree, &format!("/a/{number}"), 2);
        assert_eq!(tree.child_orders.len(), usize::from(number >= 1_023));
    }
    for number in 0..2_488 {
        delete(&mut tree, &format!("/a/{number}"));
    }
    assert_eq!(tree.child_orders.len(), 1);
    delete(&mut tree, "/a/2500");
    assert_eq!(tree.child_orders.len(), 0);
    assert_eq!(page(&tree, None, usize::MAX).0.len(), 511);
}

#[test]
fn a_deleted_node_leaves_no_order_behind() {
    let mut tree = tree(3);
    for number in 0..2_000 {
        create(&mut tree, &format!("/a/{number}"), 2);
    }
    delete(&mut tree, "/a");
    assert_eq!(tree.child_orders.len(), 0);
}
