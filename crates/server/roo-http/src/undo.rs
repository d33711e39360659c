//! Undoes a deletion: reads its nodes from this server's snapshots and logs, and creates those that are
//! missing. The caller decides who may do that, and with which nodes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use parking_lot::Mutex;
use roo_client::internals::{next_sequence, set_next_sequence};
use roo_client::subtree::{self, Atomicity, Change, Entry};
use roo_client::{Client, NodeKind};
use roo_history::deletion::{DeletedNode, Deletion, DeletionReader};
use roo_history::error::HistoryError;
use roo_history::history::History;
use roo_proto::acl::Acl;
use roo_proto::ids::SessionId;
use roo_server::shared::Shared;
use roo_state::cost::TreeSize;
use roo_state::rules::Rules;
use roo_state::tree::{NodeKind as StoredKind, kind_of};
use roo_store::error::StoreError;
use roo_units::message;
use roo_units::message::Message;

/// The maximum bytes of data and ACLs in one restore.
const MAX_RESTORED_BYTES: usize = 64 * 1024 * 1024;

/// How many deletions, paths and sessions a response lists.
pub(crate) const MAX_LISTED: usize = 20;

/// How often a restore begins again, because an application creates the same nodes.
const MAX_CONFLICTS: usize = 100;

/// How long a read is kept while the operator decides, and up to how many bytes.
const KEEP_TIME: Duration = Duration::from_secs(300);
const MAX_KEPT_BYTES: u64 = 32 * 1024 * 1024;

/// Nodes by their paths, each after its parent.
pub(crate) type Nodes = Vec<(String, Entry)>;

pub(crate) struct Undoer {
    shared: Arc<Shared>,
    history: History,
    /// `roo undo` asks twice, for a preview and to confirm it. The second read continues the first one.
    /// The lock also keeps two subtrees from being in memory at once.
    last_read: Mutex<Option<(DeletedSubtree, Instant)>>,
}

/// The nodes of a deletion that have been read so far.
struct DeletedSubtree {
    reader: DeletionReader,
    nodes: BTreeMap<String, Entry>,
    bytes: usize,
}

/// Why a deletion can't be undone. Messages are for the user.
#[derive(Debug)]
pub(crate) enum UndoError {
    /// It's too old or too large.
    Refused(Message),
    /// The server's log says which file can't be read.
    Unreadable,
    /// No node could be created.
    Client(roo_client::Error),
    /// Only some nodes could be created.
    Incomplete(Message),
}

impl From<StoreError> for UndoError {
    fn from(error: StoreError) -> Self {
        tracing::warn!(%error, "cannot read the files to undo a deletion");
        Self::Unreadable
    }
}

impl From<HistoryError> for UndoError {
    fn from(error: HistoryError) -> Self {
        match error {
            HistoryError::Store(error) => error.into(),
            _ => Self::Refused(message!(
                "error.too_old",
                "The server's snapshots and logs don't go back that far. Use roo restore with \
                 a backup."
            )),
        }
    }
}

impl Undoer {
    pub(crate) fn new(shared: &Arc<Shared>, history: History) -> Self {
        Self {
            shared: Arc::clone(shared),
            history,
            last_read: Mutex::default(),
        }
    }

    /// Reads the nodes at and below `root` that `deletion` has removed.
    pub(crate) fn read(&self, root: &str, deletion: Deletion) -> Result<Nodes, UndoError> {
        let mut last_read = self.last_read.lock();
        let kept = last_read.take().map(|(read, _)| read);
        let mut read = match kept.filter(|it| it.reader.is_for(root, &deletion)) {
            Some(read) => read,
            None => self.begin(root, deletion)?,
        };
        let (end, rules) = {
            let state = self.shared.state.read();
            (state.last_zxid(), state.rules.clone())
        };
        let DeletedSubtree {
            reader,
            nodes,
            bytes,
        } = &mut read;
        reader.read_upto(end, &mut |node| {
            if let Some(Entry { stat, .. }) = nodes.get_mut(node.path) {
                set_next_sequence(stat, next_sequence(stat).max(next_sequence(&node.stat)));
            } else {
                *bytes += entry_size(node);
                nodes.insert(node.path.to_owned(), entry_of(node, &rules));
            }
            *bytes <= MAX_RESTORED_BYTES
        })?;
        if read.bytes > MAX_RESTORED_BYTES {
            return Err(UndoError::Refused(message!(
                "error.too_much_data",
                "This is too much data: restore a smaller part of the tree, or use roo restore."
            )));
        }
        if read.bytes as u64 + read.reader.memory() > MAX_KEPT_BYTES {
            drop(read.reader);
            return Ok(Vec::from_iter(read.nodes));
        }
        let nodes = Vec::from_iter(read.nodes.clone());
        *last_read = Some((read, Instant::now()));
        Ok(nodes)
    }

    /// Rebuilds the subtree as it was before `deletion`, if there is room for it.
    fn begin(&self, root: &str, deletion: Deletion) -> Result<DeletedSubtree, UndoError> {
        let (tree_bytes, left_bytes) = {
            let tree = &self.shared.state.read().tree;
            let left = tree.find(root).map_or(0, |node| tree.cost_below(node));
            (tree.memory(), left.min(tree.memory()))
        };
        let deleted = TreeSize {
            nodes: deletion.nodes as u64,
            ..TreeSize::default()
        };
        let free_bytes = self.shared.memory.remaining_bytes(tree_bytes);
        if free_bytes < left_bytes + deleted.cost() {
            return Err(UndoError::Refused(message!(
                "error.memory",
                "The server has too little memory for this. Use roo restore."
            )));
        }
        // The size of the deleted data is only known once it has been read.
        let history = self.history.clone().with_max_scope_bytes(free_bytes);
        Ok(DeletedSubtree {
            reader: DeletionReader::open(&history, root, deletion)?,
            nodes: BTreeMap::new(),
            bytes: 0,
        })
    }

    /// Frees a read that nobody has confirmed. Never waits for a running one.
    pub(crate) fn shrink(&self) {
        if let Some(mut last_read) = self.last_read.try_lock() {
            last_read.take_if(|(_, at)| at.elapsed() > KEEP_TIME);
        }
    }

    /// Creates those of `nodes` that don't exist. The others keep their data, but their counters
    /// are raised to the old values.
    pub(crate) fn remaining_changes(&self, nodes: &Nodes) -> Vec<(String, Change)> {
        let mut changes = Vec::new();
        for (path, node) in nodes {
            let state = self.shared.state.read();
            let Some(id) = state.tree.find(path) else {
                changes.push((path.clone(), Change::Restore(node.clone())));
                continue;
            };
            let raises = Change::catch_up(node.view(), state.tree.data(id), &state.tree.stat(id));
            changes.extend(raises.map(|it| (path.clone(), it)));
        }
        changes
    }

    /// Makes the [remaining changes](Self::remaining_changes), and returns the number of created nodes.
    pub(crate) async fn restore(&self, client: &Client, nodes: &Nodes) -> Result<usize, UndoError> {
        // The last read has served its purpose.
        drop(self.last_read.try_lock().map(|mut it| it.take()));
        let (mut created, mut conflicts) = (0, 0);
        loop {
            let changes = self.remaining_changes(nodes);
            let written =
                subtree::write(client, &changes, Atomicity::split(usize::MAX), |_| {}).await;
            let done = written
                .as_ref()
                .map_or_else(|it| it.done, |()| changes.len());
            created += changes[..done]
                .iter()
                .filter(|(_, it)| matches!(it, Change::Restore(_)))
                .count();
            match written {
                Ok(()) => return Ok(created),
                Err(it) if it.error.is_conflict() && conflicts < MAX_CONFLICTS => conflicts += 1,
                Err(it) if created == 0 => return Err(UndoError::Client(it.error)),
                Err(it) => {
                    return Err(UndoError::Incomplete(message!(
                        "error.partly_restored",
                        "Only {created} of {total} nodes were restored: {reason}.",
                        created,
                        total = nodes.len(),
                        reason = it.error.reason()
                    )));
                }
            }
        }
    }

    /// Finds sequential nodes whose names are in use again. A recreated queue numbers its items
    /// from 0 again, so a new item can have the name of an old one.
    pub(crate) fn displaced_paths(&self, nodes: &Nodes) -> Vec<String> {
        let displaced = nodes.iter().filter(|(path, node)| {
            let tree = &self.shared.state.read().tree;
            roo_proto::path::looks_sequential(path)
                && tree
                    .find(path)
                    .is_some_and(|id| tree.data(id) != node.data.as_deref())
        });
        displaced
            .take(MAX_LISTED)
            .map(|(path, _)| format!("{path:.1000}"))
            .collect()
    }

    /// The open sessions that haven't created their deleted `ephemerals` again.
    pub(crate) fn affected_sessions(&self, ephemerals: &Nodes) -> Vec<String> {
        let is_missing = |path| self.shared.state.read().tree.find(path).is_none();
        let missing = ephemerals.iter().filter(|(path, _)| is_missing(path));
        let mut owners: BTreeSet<_> = missing
            .map(|(_, it)| SessionId(it.stat.ephemeral_owner))
            .collect();
        owners.retain(|it| self.shared.state.read().sessions().contains_key(it));
        owners
            .iter()
            .take(MAX_LISTED)
            .map(ToString::to_string)
            .collect()
    }
}

fn entry_of(node: &DeletedNode<'_>, rules: &Rules) -> Entry {
    let kind = match kind_of(node.owner, rules) {
        StoredKind::Ephemeral(_) => NodeKind::Ephemeral,
        StoredKind::Persistent => NodeKind::Persistent,
        StoredKind::Container => NodeKind::Container,
        StoredKind::Ttl(ms) => NodeKind::PersistentTtl(Duration::from_millis(ms.unsigned_abs())),
    };
    Entry {
        data: node.data.map(Bytes::copy_from_slice),
        acl: acl_or_open(node.acl.to_vec()),
        kind: Some(kind),
        stat: node.stat,
    }
}

/// The bytes that a node takes in a [`Plan`]. Nodes in the tree share their ACLs, but each entry has
/// its own copy.
fn entry_size(node: &DeletedNode<'_>) -> usize {
    let acl_size = |acl: &Acl| size_of::<Acl>() + acl.id.scheme.len() + acl.id.id.len();
    let acl_bytes: usize = node.acl.iter().map(acl_size).sum();
    size_of::<Entry>() + node.path.len() + node.data.map_or(0, <[u8]>::len) + acl_bytes
}

/// Replaces an empty ACL with the open ACL. Both allow everything, but the server rejects a create
/// request with an empty ACL.
pub(crate) fn acl_or_open(acl: Vec<Acl>) -> Vec<Acl> {
    if acl.is_empty() {
        return vec![Acl::open()];
    }
    acl
}
