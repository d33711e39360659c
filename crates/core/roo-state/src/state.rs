//! The replicated state: the tree and the sessions, which every server builds by applying the same
//! transactions.
//!
//! The state also holds the *change buffer*, which isn't replicated. It keeps the latest changes
//! for clients that have missed them, and a *fingerprint* of each transaction, because a zxid alone
//! is ambiguous after a restore.

use alloc::collections::{BTreeMap, VecDeque};
use alloc::string::String;
use alloc::vec::Vec;

use roo_proto::acl::{Acl, PERM_READ};
use roo_proto::ensemble::Ensemble;
use roo_proto::error_code::ErrorCode;
use roo_proto::ids::{SessionId, Zxid};
use roo_proto::path;
use roo_proto::reply::WriteResult;
use roo_proto::stat::StatPersisted;

use crate::acl_table::AclId;
use crate::change_buffer::ChangeBuffer;
use crate::change_buffer::fingerprints::UNKNOWN_TIME;
use crate::cost::TreeSize;
use crate::quota::Quotas;
use crate::rules::Rules;
use crate::tree::{NewNode, ROOT, Tree};

/// A change that clients may watch. Its ACLs can be looked up until the next transaction is
/// applied.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Change {
    Created {
        path: String,
        /// The length of the data.
        bytes: usize,
        acl: AclId,
        parent_acl: AclId,
        has_ttl: bool,
    },
    Deleted {
        path: String,
        acl: AclId,
        parent_acl: AclId,
        has_ttl: bool,
    },
    DataChanged {
        path: String,
        /// The length of the data.
        bytes: usize,
        acl: AclId,
    },
}

impl Change {
    /// The node that has changed.
    #[must_use]
    pub fn path(&self) -> &str {
        match self {
            Self::Created { path, .. }
            | Self::Deleted { path, .. }
            | Self::DataChanged { path, .. } => path,
        }
    }
}

/// The result of a transaction.
#[derive(Debug, PartialEq, Eq)]
pub struct AppliedTxn {
    /// `OK`, or why the request was refused.
    pub error: ErrorCode,
    /// The result for the client.
    pub outcome: Outcome,
}

impl AppliedTxn {
    /// `OK`, or why the request or an operation of its multi was refused.
    #[must_use]
    pub fn first_error(&self) -> ErrorCode {
        let Outcome::Multi(results) = &self.outcome else {
            return self.error;
        };
        let mut errors = results.iter().filter_map(|it| it.as_ref().err());
        errors
            .find(|it| **it != ErrorCode::OK)
            .copied()
            .unwrap_or(self.error)
    }
}

/// The result for the client.
#[derive(Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The request was refused.
    Nothing,
    /// The result of a single operation.
    Single(WriteResult),
    /// The result of each operation of a multi. `OK` as an error means that the operation was not
    /// executed, because a later one failed.
    Multi(Vec<Result<WriteResult, ErrorCode>>),
    /// The session was created.
    SessionCreated { timeout_ms: i32 },
    /// The session was closed.
    SessionClosed,
}

/// The digest is kept every this many zxids, to compare servers. Java: `DIGEST_LOG_INTERVAL`.
const DIGEST_INTERVAL: i64 = 128;
/// The number of digests to keep. Java: `DIGEST_LOG_LIMIT`.
const DIGEST_LIMIT: usize = 1024;

/// The result of applying all transactions up to [`State::last_zxid`].
#[derive(Debug)]
pub struct State {
    /// The settings.
    pub rules: Rules,
    /// The znodes.
    pub tree: Tree,
    pub(crate) sessions: BTreeMap<SessionId, i32>,
    pub(crate) quotas: Quotas,
    pub(crate) change_buffer: ChangeBuffer,
    /// See [`State::is_mid_transaction`].
    pub(crate) is_mid_transaction: bool,
    last_zxid: Zxid,
    digests: VecDeque<(Zxid, u64)>,
}

impl State {
    /// Creates the state of a new server: the root and the system nodes.
    #[must_use]
    pub fn new(rules: Rules, hash_seed: u64) -> Self {
        let mut state = Self::empty(rules, hash_seed);
        state.make_system_nodes();
        state
    }

    /// Creates a state that contains only the root, for loading a snapshot.
    pub(crate) fn empty(rules: Rules, hash_seed: u64) -> Self {
        Self {
            tree: Tree::new(rules.clone(), hash_seed),
            rules,
            sessions: BTreeMap::new(),
            quotas: Quotas::default(),
            change_buffer: ChangeBuffer::default(),
            is_mid_transaction: false,
            last_zxid: Zxid::ZERO,
            digests: VecDeque::new(),
        }
    }

    fn make_system_nodes(&mut self) {
        for system in [path::ZOOKEEPER, path::QUOTA, path::CONFIG] {
            let parent = path::split(system).and_then(|(parent, _)| self.tree.find(parent));
            let (None, Some(parent)) = (self.tree.find(system), parent) else {
                continue;
            };
            let mut stat = StatPersisted::default();
            let mut acl = AclId::OPEN;
            if system == path::CONFIG {
                stat.aversion = -1;
                acl = self
                    .tree
                    .acls
                    .acquire(&[Acl::new(PERM_READ, "world", "anyone")].into());
            }
            self.tree.insert(
                parent,
                &NewNode {
                    path: system,
                    data: Some(&[]),
                    acl,
                    stat,
                },
            );
        }
    }

    /// The zxid of the last applied transaction.
    #[must_use]
    pub const fn last_zxid(&self) -> Zxid {
        self.last_zxid
    }

    /// Whether a transaction is partly applied ([`State::delete_ephemerals`]). No client may see the
    /// state then, and no snapshot may begin.
    #[must_use]
    pub const fn is_mid_transaction(&self) -> bool {
        self.is_mid_transaction
    }

    /// Sets the zxid of a state that has just been loaded.
    pub const fn set_last_zxid(&mut self, zxid: Zxid) {
        self.last_zxid = zxid;
    }

    /// Starts recording changes in the change buffer, if the rules enable it. Transactions up to
    /// `after` are left out, because a snapshot may already contain them. `id` identifies the
    /// buffer in clients' resume tokens, and should be random.
    pub fn start_change_buffer(&mut self, after: Zxid, id: u64) {
        self.change_buffer = ChangeBuffer::new(&self.rules, after.max(self.last_zxid), id);
        self.record_fingerprint(self.last_zxid, UNKNOWN_TIME);
    }

    /// Records the fingerprint of the current tree, which is the result of the transaction `zxid`.
    pub(crate) fn record_fingerprint(&mut self, zxid: Zxid, time: i64) {
        self.change_buffer
            .end_transaction(zxid, time, self.tree.stat_hash);
    }

    /// The latest changes.
    #[must_use]
    pub const fn change_buffer(&self) -> &ChangeBuffer {
        &self.change_buffer
    }

    /// Updates the zxid after applying a transaction, and saves the digest every `DIGEST_INTERVAL`
    /// zxids.
    pub(crate) fn advance(&mut self, zxid: Zxid) {
        self.last_zxid = self.last_zxid.max(zxid);
        if self.rules.digest && zxid.0 % DIGEST_INTERVAL == 0 {
            if self.digests.len() == DIGEST_LIMIT {
                self.digests.pop_front();
            }
            self.digests.push_back((zxid, self.tree.digest()));
        }
    }

    /// Whether the state contains nothing but the system nodes, which no transaction has changed.
    #[must_use]
    pub fn is_untouched(&self) -> bool {
        let is_new = |path| {
            let node = self.tree.find(path);
            node.is_some_and(|node| self.tree.persisted(node) == StatPersisted::default())
        };
        let system = ["/", path::ZOOKEEPER, path::QUOTA];
        // /zookeeper/config differs because each server writes the ensemble to it.
        self.sessions.is_empty()
            && self.tree.node_count() <= system.len() + 1
            && system.into_iter().all(is_new)
    }

    /// The sessions and their timeouts in ms.
    #[must_use]
    pub const fn sessions(&self) -> &BTreeMap<SessionId, i32> {
        &self.sessions
    }

    /// The paths of a session's ephemeral nodes.
    pub fn ephemerals(&self, session: SessionId) -> impl Iterator<Item = String> {
        self.tree
            .ephemerals_of(session)
            .map(|id| self.tree.path_of(id))
    }

    /// The sessions that own ephemeral nodes.
    pub fn sessions_with_ephemerals(&self) -> impl Iterator<Item = SessionId> {
        self.tree.sessions_with_ephemerals()
    }

    /// Estimates the size in bytes of an uncompressed snapshot.
    #[must_use]
    pub fn snapshot_bytes(&self) -> u64 {
        let size = TreeSize {
            nodes: self.tree.node_count() as u64,
            ephemerals: self.ephemeral_count() as u64,
            bytes: self.tree.data_size(),
        };
        size.snapshot_bytes()
    }

    /// The number of ephemeral nodes.
    #[must_use]
    pub const fn ephemeral_count(&self) -> usize {
        self.tree.ephemeral_count()
    }

    /// The tree's digest.
    #[must_use]
    pub const fn digest(&self) -> u64 {
        self.tree.digest()
    }

    /// The digests kept for comparison, oldest first.
    pub fn recent_digests(&self) -> impl Iterator<Item = (Zxid, u64)> {
        self.digests.iter().copied()
    }

    /// Makes sure that no sequential child of `path` gets a number below `next`. This is for a restored
    /// state that no server has yet: in an ensemble, only transactions may change the tree.
    pub fn raise_sequence(&mut self, path: &str, next: i32) {
        if let Some(node) = self.tree.find(path)
            && (0..next).contains(&self.tree.persisted(node).cversion)
        {
            self.tree.change_stat(node, |stat| stat.cversion = next);
        }
    }

    /// Repairs a state after loading it: adds missing system nodes, updates the quota counts, and
    /// deletes the ephemeral nodes of unknown sessions. Returns these sessions.
    pub fn repair_after_load(&mut self) -> Vec<SessionId> {
        let orphans: Vec<SessionId> = self
            .tree
            .sessions_with_ephemerals()
            .filter(|session| !self.sessions.contains_key(session))
            .collect();
        for session in &orphans {
            for node in self.tree.take_ephemerals_of(*session) {
                // A damaged file can contain nested ephemeral nodes, so this node may already have
                // been removed with an ancestor.
                if self.tree.is_live(node.0) {
                    // The parent keeps its pzxid: servers load at different zxids, and must end up
                    // with the same digest.
                    self.tree.remove(node);
                }
            }
        }
        if !orphans.is_empty() {
            self.change_buffer.invalidate_upto(self.last_zxid);
        }
        // After deleting ephemeral nodes, because in a damaged file a system node can be one.
        self.make_system_nodes();
        self.recount_quotas();
        self.tree.acls.sweep_all();
        orphans
    }

    /// Writes the active ensemble to /zookeeper/config. This isn't a transaction, since each
    /// server does it on its own. Returns `None` if the node is up to date. Java:
    /// `DataTree.addConfigNode`, `QuorumZooKeeperServer.setZKDatabase`.
    pub fn set_config(&mut self, ensemble: &Ensemble) -> Option<Change> {
        let node = self.tree.find(path::CONFIG)?;
        // A standalone server has no members, and its node is empty.
        let text = (!ensemble.members.is_empty()).then(|| ensemble.client_text());
        let text = text.as_deref().unwrap_or_default().as_bytes();
        if self.tree.data(node) == Some(text) {
            return None;
        }
        self.tree.write(node, path::CONFIG, Some(text), |stat| {
            stat.version = -1;
            stat.mzxid = ensemble.version;
        });
        Some(Change::DataChanged {
            path: path::CONFIG.into(),
            bytes: text.len(),
            acl: self.tree.acl_id(node),
        })
    }

    /// The root, to traverse the whole tree.
    #[must_use]
    pub const fn root(&self) -> crate::tree::NodeId {
        ROOT
    }
}
