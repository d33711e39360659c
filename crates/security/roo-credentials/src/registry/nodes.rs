//! How the registry and the join tokens are stored in the tree, below [`path::PRIVATE`]. Each entry has a
//! node of its own, so a change is small however many entries there are.

use std::collections::BTreeMap;

use roo_proto::path;
use roo_state::tree::Tree;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value};

use super::{Client, Clients, Registry};
use crate::hash;

/// The [`Nodes`] of [`Registry::shared`].
pub const REGISTRY: &str = "/zookeeper/config/private/registry";
/// The [`Nodes`] of [`crate::join::Tokens`].
pub const TOKENS: &str = "/zookeeper/config/private/tokens";
/// Has a child with a [`Client`] for each certificate, named after its fingerprint.
pub const CLIENTS: &str = "/zookeeper/config/private/clients";

/// Where version 0.5.0 keeps the whole registry, and the tokens.
pub const OLD_NODES: [&str; 2] = ["/zookeeper/config/credentials", "/zookeeper/config/join"];

/// The fields whose entries get their own nodes, in the order in which they are written.
const TABLES: [&str; 4] = ["cas", "hosts", "clients", "tokens"];

/// A value as JSON, divided among a node and its children.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Nodes {
    /// The value with empty tables.
    pub header: Vec<u8>,
    /// `[TABLE, KEY, ENTRY]` by the names of the children.
    pub entries: BTreeMap<String, Vec<u8>>,
    /// The version of the parent, which each change raises; `None` if it doesn't exist.
    pub version: Option<i32>,
}

impl Nodes {
    #[must_use]
    pub fn of(value: &impl Serialize) -> Self {
        let mut header = serde_json::to_value(value).unwrap_or_default();
        let mut entries = BTreeMap::new();
        for (number, table) in TABLES.into_iter().enumerate() {
            let rows = header.get_mut(table).and_then(Value::as_object_mut);
            for (key, entry) in rows.map(std::mem::take).unwrap_or_default() {
                let json = serde_json::to_vec(&(table, &key, entry)).unwrap_or_default();
                entries.insert(format!("{number}-{}", hash(&key)), json);
            }
        }
        Self {
            header: header.to_string().into(),
            entries,
            version: None,
        }
    }

    /// Copies the node at `path` and its children, so that they can be parsed without the tree's lock.
    #[must_use]
    pub fn read(tree: &Tree, path: &str) -> Self {
        let Some(parent) = tree.find(path) else {
            return Self::default();
        };
        let data = |node| tree.data(node).unwrap_or_default().to_vec();
        let entry = |child| (tree.name(child).to_owned(), data(child));
        Self {
            header: data(parent),
            entries: tree.child_ids(parent).map(entry).collect(),
            version: Some(tree.stat(parent).version),
        }
    }

    /// The inverse of [`Self::of`].
    #[must_use]
    pub fn parse<T: DeserializeOwned>(&self) -> Option<T> {
        let mut value: Map<String, Value> = serde_json::from_slice(&self.header).ok()?;
        for json in self.entries.values() {
            let (table, key, entry): (String, _, _) = serde_json::from_slice(json).ok()?;
            value.get_mut(&table)?.as_object_mut()?.insert(key, entry);
        }
        serde_json::from_value(value.into()).ok()
    }

    /// The certificates, if these are the nodes of [`CLIENTS`]. Their signatures aren't checked.
    #[must_use]
    pub fn into_clients(self) -> Clients {
        let parse = |(id, json): (_, Vec<u8>)| Some((id, serde_json::from_slice(&json).ok()?));
        self.entries.into_iter().filter_map(parse).collect()
    }
}

/// The private nodes that no server would have created, children before their parents. Data from Apache
/// ZooKeeper or version 0.5.0 can have any.
#[must_use]
pub fn foreign_paths(tree: &Tree) -> Vec<String> {
    let Some(top) = tree.find(path::PRIVATE) else {
        return Vec::new();
    };
    let tables = [REGISTRY, TOKENS, CLIENTS].map(|it| tree.find(it));
    let mut foreign = Vec::new();
    for id in std::iter::once(top).chain(tree.descendant_ids(top)) {
        let is_table = id == top || tables.contains(&Some(id));
        let is_entry = tree.parent(id).is_some_and(|it| tables.contains(&Some(it)));
        // An ephemeral node can't have children, so it's no use as a table.
        if (!is_table && !is_entry) || (tree.num_children(id) == 0 && tree.owner(id) != 0) {
            foreign.push(tree.path_of(id));
        }
    }
    foreign.reverse();
    foreign
}

/// The path of a certificate's node.
#[must_use]
pub fn client_path(fingerprint: &str) -> String {
    path::join(CLIENTS, fingerprint)
}

/// The record of a certificate. Its signature isn't checked.
#[must_use]
pub fn read_client(tree: &Tree, fingerprint: &str) -> Option<Client> {
    serde_json::from_slice(tree.data(tree.find(&client_path(fingerprint))?)?).ok()
}

/// Everything that the tree of a backup knows, also if version 0.5.0 has written it.
#[must_use]
pub fn read_all(tree: &Tree) -> Option<Registry> {
    let old = || serde_json::from_slice(&Nodes::read(tree, OLD_NODES[0]).header).ok();
    let mut registry: Registry = Nodes::read(tree, REGISTRY).parse().or_else(old)?;
    registry.add_clients(Nodes::read(tree, CLIENTS).into_clients());
    Some(registry)
}
