//! Nodes, as far as the user may read them.

use std::collections::BTreeMap;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use roo_base::limits;
use roo_client::{Revision, acls};
use roo_proto::acl::{Acl, PERM_ADMIN};
use roo_proto::stat;
use roo_server::access::Principal;
use roo_state::access::user_name;
use roo_state::state::State;
use roo_state::tree::NodeId;
use serde::Serialize;

use super::masks::is_masked;
use super::order::{sort_key, write_sort_key};
use super::systems::Member;
use super::{Console, ConsoleError};

/// Bytes of a node's data that the console shows.
const CONSOLE_DATA_BYTES: usize = 1024 * 1024;

/// A node with a page of its children.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct Node {
    pub path: String,
    pub stat: Stat,
    /// In base64.
    pub data: String,
    /// Whether there is more data.
    pub cut: bool,
    /// Whether the data is hidden, see `console.mask`.
    pub masked: bool,
    pub acl: Vec<Permission>,
    /// Whether the user may change the ACL, and `acl` has all of it.
    pub acl_is_editable: bool,
    /// What the node's owner is in a well-known system.
    pub member: Option<Member>,
    pub children: Vec<Child>,
    /// The number of children, or of those that match the filter.
    pub total: usize,
    /// The last child of this page, if there are more.
    pub next: Option<String>,
}

#[derive(Clone, Debug, Serialize)]
pub(crate) struct Stat {
    #[serde(with = "roo_status::hexadecimal")]
    pub czxid: i64,
    #[serde(with = "roo_status::hexadecimal")]
    pub mzxid: i64,
    #[serde(with = "roo_status::hexadecimal")]
    pub pzxid: i64,
    pub created_at: i64,
    pub modified_at: i64,
    pub version: i32,
    pub children_version: i32,
    pub acl_version: i32,
    /// What a change of the data must name.
    pub revision: String,
    /// What a change of the ACL must name.
    pub acl_revision: String,
    pub owner: Option<Session>,
    pub bytes: i32,
    pub children: i32,
}

#[derive(Clone, Copy, Debug, Serialize)]
pub(crate) struct Session(#[serde(with = "roo_status::hexadecimal")] pub i64);

impl From<stat::Stat> for Stat {
    fn from(stat: stat::Stat) -> Self {
        Self {
            czxid: stat.czxid,
            mzxid: stat.mzxid,
            pzxid: stat.pzxid,
            created_at: stat.ctime,
            modified_at: stat.mtime,
            version: stat.version,
            children_version: stat.cversion,
            acl_version: stat.aversion,
            revision: Revision::of_data(&stat).to_string(),
            acl_revision: Revision::of_acl(&stat).to_string(),
            owner: (stat.ephemeral_owner != 0).then_some(Session(stat.ephemeral_owner)),
            bytes: stat.data_length,
            children: stat.num_children,
        }
    }
}

/// An entry of an ACL.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct Permission {
    pub scheme: String,
    /// Without hashes of passwords, unless the user may change the ACL.
    pub id: String,
    /// Some of the letters `cdrwa`.
    pub permissions: String,
}

/// A child. If the user may not read it, only the name is filled in.
#[derive(Clone, Debug, Default, Serialize)]
pub(crate) struct Child {
    pub name: String,
    pub children: u32,
    pub bytes: usize,
    pub ephemeral: bool,
}

/// Which children to show.
#[derive(Clone, Debug, Default)]
pub(crate) struct Page {
    /// Only names behind this one.
    pub after: Option<String>,
    /// A part of the name.
    pub filter: String,
}

/// What deleting a node would remove.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct Subtree {
    pub nodes: usize,
    pub bytes: u64,
    /// Among the first nodes that were examined.
    pub ephemerals: usize,
    pub examples: Vec<String>,
}

impl Console {
    /// A node that the user may read.
    ///
    /// # Errors
    /// If there is no such node, or the user may not read it.
    pub(crate) fn node(
        &self,
        principal: &Principal,
        path: &str,
        page: &Page,
    ) -> Result<Node, ConsoleError> {
        let (mut node, candidate) = {
            let state = self.shared.state.read();
            let id = find(&state, principal, path)?;
            let node = self.describe_node(&state, principal, path, id);
            (node, self.candidate(&state, principal, path, id))
        };
        node.member = candidate.and_then(|candidate| candidate.member());
        let after = page.after.as_deref().map(sort_key).unwrap_or_default();
        let children = self.collect(
            |state| find(state, principal, path),
            |children: &mut Children, state, child| {
                children.add(state, principal, child, &page.filter, &after)
            },
        )?;
        node.total = children.total;
        let has_more = children.first.len() > limits::CONSOLE_PAGE;
        let first = children.first.into_values().take(limits::CONSOLE_PAGE);
        node.children = first.collect();
        let last = node.children.last().filter(|_| has_more);
        node.next = last.map(|child| child.name.clone());
        Ok(node)
    }

    fn describe_node(&self, state: &State, principal: &Principal, path: &str, id: NodeId) -> Node {
        let tree = &state.tree;
        let data = tree.data(id).unwrap_or_default();
        let masked = is_masked(&self.config.admin.console_mask, path);
        let shown = if masked { &[] } else { data };
        let shown = shown.get(..CONSOLE_DATA_BYTES).unwrap_or(shown);
        let is_admin = state.permits(tree.acl_id(id), PERM_ADMIN, &principal.ids);
        let acl = tree.acls.list(tree.acl_id(id));
        let acl_is_editable = is_admin && acl.len() <= limits::CONSOLE_PAGE;
        let acl = acl.iter().take(limits::CONSOLE_PAGE);
        Node {
            path: path.to_owned(),
            stat: tree.stat(id).into(),
            data: BASE64_STANDARD.encode(shown),
            cut: !masked && shown.len() < data.len(),
            masked,
            acl: acl.map(|entry| Permission::of(entry, is_admin)).collect(),
            acl_is_editable,
            member: None,
            children: Vec::new(),
            total: 0,
            next: None,
        }
    }

    /// Collects something about the children of a node in several steps, so that others can use the
    /// state in between. It begins again if the children change meanwhile, but not for ever: then the
    /// result may lack something that has just been created.
    pub(super) fn collect<T: Default>(
        &self,
        find: impl Fn(&State) -> Result<NodeId, ConsoleError>,
        mut add: impl FnMut(&mut T, &State, NodeId),
    ) -> Result<T, ConsoleError> {
        let (mut found, mut next, mut stamp, mut begun) = (T::default(), None, None, 0);
        loop {
            let state = self.shared.state.read();
            let id = find(&state)?;
            let latest = Some(state.tree.persisted(id).pzxid);
            if stamp != latest {
                (found, next) = (T::default(), state.tree.child_ids(id).next());
                stamp = latest;
                begun += 1;
            }
            let is_last = begun > limits::LISTING_RESTARTS;
            let max = if is_last {
                usize::MAX
            } else {
                limits::LISTING_STEP
            };
            for _ in 0..max {
                let Some(child) = next else {
                    return Ok(found);
                };
                next = state.tree.next_sibling(child);
                add(&mut found, &state, child);
            }
        }
    }

    /// The names of a node's children, without ephemeral ones and without those that the user may
    /// not read.
    pub(super) fn names_below(&self, principal: &Principal, path: &str) -> Vec<String> {
        let names = self.collect(
            |state| find(state, principal, path),
            |names: &mut Vec<String>, state, child| {
                let is_ephemeral = state.tree.stat(child).ephemeral_owner != 0;
                let has_capacity = names.len() <= limits::CONSOLE_COMPARED;
                if has_capacity && !is_ephemeral && principal.may_read(state, child) {
                    names.push(state.tree.name(child).to_owned());
                }
            },
        );
        names.unwrap_or_default()
    }

    /// What deleting a node would remove.
    ///
    /// # Errors
    /// If there is no such node, or the user may not read it.
    pub(crate) fn subtree(
        &self,
        principal: &Principal,
        path: &str,
    ) -> Result<Subtree, ConsoleError> {
        let state = self.shared.state.read();
        let id = find(&state, principal, path)?;
        let tree = &state.tree;
        let (nodes, bytes) = tree.below(id);
        let mut subtree = Subtree {
            nodes: nodes + 1,
            bytes: bytes + tree.data(id).map_or(0, |data| data.len() as u64),
            ephemerals: 0,
            examples: Vec::new(),
        };
        let mut open = vec![id];
        for _ in 0..limits::LISTING_STEP {
            let Some(next) = open.pop() else {
                break;
            };
            if !principal.may_read(&state, next) {
                continue;
            }
            if tree.stat(next).ephemeral_owner != 0 {
                subtree.ephemerals += 1;
            }
            if next != id && subtree.examples.len() < EXAMPLES {
                subtree.examples.push(tree.path_of(next));
            }
            let capacity = limits::LISTING_STEP - open.len();
            open.extend(tree.child_ids(next).take(capacity));
        }
        Ok(subtree)
    }
}

const EXAMPLES: usize = 10;

/// A node that the user may read.
pub(super) fn find(
    state: &State,
    principal: &Principal,
    path: &str,
) -> Result<NodeId, ConsoleError> {
    let node = state.tree.find(path).ok_or(ConsoleError::NoNode)?;
    let is_permitted = principal.may_read(state, node);
    is_permitted
        .then_some(node)
        .ok_or(ConsoleError::NoPermission)
}

#[derive(Clone, Debug, Default)]
struct Children {
    /// The first ones, by the keys of their names.
    first: BTreeMap<Vec<u8>, Child>,
    total: usize,
    /// Reused for each child, because the state is locked meanwhile.
    key: Vec<u8>,
}

impl Children {
    fn add(
        &mut self,
        state: &State,
        principal: &Principal,
        child: NodeId,
        filter: &str,
        after: &[u8],
    ) {
        let tree = &state.tree;
        let name = tree.name(child);
        if !name.contains(filter) {
            return;
        }
        self.total += 1;
        write_sort_key(name, &mut self.key);
        let key = &self.key;
        let last = self.first.last_key_value().map(|(last, _)| last);
        let is_late =
            self.first.len() > limits::CONSOLE_PAGE && last.is_some_and(|last| key > last);
        if is_late || key.as_slice() <= after {
            return;
        }
        let mut shown = Child {
            name: name.to_owned(),
            ..Child::default()
        };
        if principal.may_read(state, child) {
            shown.children = tree.num_children(child);
            shown.bytes = tree.data(child).map_or(0, <[u8]>::len);
            shown.ephemeral = tree.stat(child).ephemeral_owner != 0;
        }
        self.first.insert(key.clone(), shown);
        if self.first.len() > limits::CONSOLE_PAGE + 1 {
            self.first.pop_last();
        }
    }
}

impl Permission {
    fn of(Acl { perms, id }: &Acl, shows_hashes: bool) -> Self {
        Self {
            scheme: id.scheme.clone(),
            id: if shows_hashes {
                id.id.clone()
            } else {
                user_name(id)
            },
            permissions: acls::letters(*perms),
        }
    }
}
