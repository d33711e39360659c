//! Turns requests into transactions, on the leader. All checks that can refuse a write happen here,
//! in the same order as in Apache ZooKeeper, against the applied state and the overlay of pending
//! changes. A refusal becomes a transaction too. Java: `PrepRequestProcessor`.
//!
//! The *overlay* holds the changes of earlier requests that are prepared but not yet applied.

use alloc::collections::BTreeMap;
use alloc::string::{String, ToString};
use alloc::sync::Arc;
use alloc::vec::Vec;

use bytes::Bytes;
use roo_proto::acl::{Id, PERM_ADMIN, PERM_CREATE, PERM_DELETE, PERM_READ, PERM_WRITE};
use roo_proto::error_code::ErrorCode;
use roo_proto::ids::SessionId;
use roo_proto::keeper::Mark;
use roo_proto::op_code;
use roo_proto::path;
use roo_proto::request::{Create, Creation, MultiOp, NullableStr, Request, RequestAcl};
use roo_proto::stat::{StatPersisted, version_after};
use roo_proto::txn::{CreateTxn, DIGEST_VERSION, Txn, TxnDigest, TxnHeader};

use crate::access::{self, Providers};
use crate::digest;
use crate::pending::{AppliedNode, Overlay, PendingAcl, PendingNode, parent_of};
use crate::quota::usage::Usage;
use crate::quota::{self, QuotaOp};
use crate::state::State;
use crate::tree::{NodeId, NodeKind, kind_of, sequence_counter};

mod keeper;
mod memory_limit;
mod permission_cache;
mod quota_nodes;
mod restore;

use permission_cache::PermissionCache;

/// The configuration for writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PrepareRules {
    /// The schemes that ACLs can use.
    pub providers: Providers,
    /// Whether clients can change the ensemble.
    pub reconfig_enabled: bool,
    /// Whether the transaction that ends a session lists the deleted nodes.
    pub close_session_lists_paths: bool,
    /// The maximum size in bytes of the list of deleted paths in the transaction that ends a
    /// session. A longer list is omitted, because the record would be too long to read back.
    pub max_listed_bytes: usize,
    /// Limit for a transaction in bytes. A longer one is refused, because its record would be too
    /// long to read back.
    pub max_txn_bytes: usize,
    /// Limit for the tree's memory in bytes. Above it, requests that make the tree larger are
    /// refused.
    pub max_tree_bytes: u64,
}

impl Default for PrepareRules {
    fn default() -> Self {
        Self {
            providers: Providers::default(),
            reconfig_enabled: false,
            close_session_lists_paths: true,
            max_listed_bytes: 512 * 1024,
            max_txn_bytes: 2 * 1024 * 1024,
            max_tree_bytes: u64::MAX,
        }
    }
}

/// A transaction ready to be proposed.
#[derive(Debug)]
pub struct PreparedTxn {
    /// The change, or the error code of a refusal.
    pub txn: Txn,
    /// The tree's digest after the change; `None` for a refusal.
    pub digest: Option<TxnDigest>,
}

type CheckResult<T> = Result<T, ErrorCode>;

/// The longest time to live in ms. Java: `EphemeralType.TTL.maxValue`.
const TTL_MAX: i64 = 0xFF_FFFF_FFFF;

/// Prepares the transaction for a write request. `header` must already contain the transaction's
/// zxid and time. `body` is the buffer that the request was decoded from: the transaction shares
/// its data instead of copying it.
#[must_use]
pub fn prepare(
    state: &State,
    overlay: &mut Overlay,
    rules: &PrepareRules,
    header: &TxnHeader,
    ids: &[Id],
    body: &Bytes,
    request: &Request<'_>,
) -> PreparedTxn {
    let check = |p: &mut Preparer<'_>| check(p, request).and_then(|txn| p.protect_private(txn));
    prepare_checked(state, overlay, rules, header, ids, body, check)
}

/// Prepares the transaction for a reconfiguration whose result, `text`, is already known. Checks
/// only the client's permission.
#[must_use]
pub fn prepare_reconfig(
    state: &State,
    overlay: &mut Overlay,
    rules: &PrepareRules,
    header: &TxnHeader,
    ids: &[Id],
    text: &str,
) -> PreparedTxn {
    let (body, check) = (&Bytes::new(), |p: &mut Preparer<'_>| p.reconfig(text));
    prepare_checked(state, overlay, rules, header, ids, body, check)
}

fn check(p: &mut Preparer<'_>, request: &Request<'_>) -> CheckResult<Txn> {
    match request {
        Request::Create(create) => p.create(create, false),
        Request::Delete { path, version } => require_path(path, ErrorCode::MARSHALLING_ERROR)
            .and_then(|path| p.delete(path, *version)),
        Request::DeleteContainer { path } => p.delete_container(path),
        Request::SetData {
            path,
            data,
            version,
        } => require_path(path, ErrorCode::BAD_ARGUMENTS)
            .and_then(|path| p.set_data(path, *data, *version)),
        Request::SetAcl {
            path,
            acl,
            version,
            created,
        } => require_path(path, ErrorCode::BAD_ARGUMENTS)
            .and_then(|path| p.set_acl(path, acl.as_deref(), *version, *created)),
        Request::Multi(ops) => p.multi(ops),
        Request::Reconfig(_) if !p.rules.reconfig_enabled => Err(ErrorCode::RECONFIG_DISABLED),
        Request::CloseSession => Ok(p.close_session()),
        Request::Keeper(op) => p.keeper_op(op).map(|(mut txns, mark)| {
            txns.push(mark);
            Txn::Multi(txns)
        }),
        // Without an ensemble, there is nothing to reconfigure. All other requests aren't writes.
        Request::Reconfig(_)
        | Request::Exists { .. }
        | Request::GetData { .. }
        | Request::GetAcl { .. }
        | Request::GetChildren { .. }
        | Request::GetAllChildrenNumber { .. }
        | Request::GetEphemerals { .. }
        | Request::MultiRead(_)
        | Request::Sync { .. }
        | Request::WhoAmI
        | Request::Ping
        | Request::SetWatches(_)
        | Request::AddWatch { .. }
        | Request::CheckWatches { .. }
        | Request::RemoveWatches { .. }
        | Request::Auth { .. }
        | Request::Sasl { .. }
        | Request::FilteredList(_)
        | Request::ListRecursive { .. }
        | Request::KeeperMultiRead(_)
        | Request::GetOwner { .. }
        | Request::ChildrenPage(_) => Err(ErrorCode::UNIMPLEMENTED),
    }
}

/// Prepares the transaction that `check` returns.
fn prepare_checked(
    state: &State,
    overlay: &mut Overlay,
    rules: &PrepareRules,
    header: &TxnHeader,
    ids: &[Id],
    body: &Bytes,
    check: impl FnOnce(&mut Preparer<'_>) -> CheckResult<Txn>,
) -> PreparedTxn {
    overlay.begin(state);
    let mut preparer = Preparer {
        state,
        overlay,
        rules,
        header,
        ids,
        body,
        scan_budget: MAX_SCANNED_NODES,
        permissions: PermissionCache::default(),
    };
    // Compat: C-81 in differences.md: a transaction that is too long is refused before it reaches
    // any log.
    let checked = check(&mut preparer).and_then(|txn| {
        if txn.size_bound() > rules.max_txn_bytes {
            return Err(ErrorCode::BAD_ARGUMENTS);
        }
        Ok(txn)
    });
    match checked {
        Ok(txn) => {
            overlay.commit_stage(state, header.zxid);
            PreparedTxn {
                txn,
                digest: tree_digest(state, overlay),
            }
        }
        Err(code) => {
            overlay.drop_stage();
            PreparedTxn {
                txn: Txn::Error(code),
                digest: None,
            }
        }
    }
}

/// Prepares the transaction that creates a session. It doesn't change the tree.
#[must_use]
pub fn prepare_create_session(
    state: &State,
    overlay: &mut Overlay,
    timeout_ms: i32,
) -> PreparedTxn {
    overlay.begin(state);
    PreparedTxn {
        txn: Txn::CreateSession { timeout_ms },
        digest: tree_digest(state, overlay),
    }
}

fn tree_digest(state: &State, overlay: &Overlay) -> Option<TxnDigest> {
    state.rules.digest.then(|| TxnDigest {
        version: DIGEST_VERSION,
        tree_digest: overlay.digest().cast_signed(),
    })
}

fn require_path<'a>(path: &'a NullableStr<'_>, error: ErrorCode) -> CheckResult<&'a str> {
    path.as_deref().ok_or(error)
}

/// The version after a change. `expected` must match the current version unless it's -1. Java:
/// `checkAndIncVersion`.
fn next_version(current: i32, expected: i32) -> CheckResult<i32> {
    if expected != -1 && expected != current {
        return Err(ErrorCode::BAD_VERSION);
    }
    Ok(version_after(current))
}

struct Preparer<'a> {
    state: &'a State,
    overlay: &'a mut Overlay,
    rules: &'a PrepareRules,
    header: &'a TxnHeader,
    ids: &'a [Id],
    body: &'a Bytes,
    /// How many more nodes this request may examine for recursive deletions.
    scan_budget: usize,
    permissions: PermissionCache,
}

/// The initial [`Preparer::scan_budget`]. It's more than any transaction could delete.
const MAX_SCANNED_NODES: usize = 200_000;

impl Preparer<'_> {
    /// Returns request data as `Bytes`, without copying it if it's part of the request's body.
    fn share_bytes(&self, data: &[u8]) -> Bytes {
        let (body, part) = (self.body.as_ptr_range(), data.as_ptr_range());
        if body.start <= part.start && part.end <= body.end {
            self.body.slice_ref(data)
        } else {
            Bytes::copy_from_slice(data)
        }
    }

    /// Refuses a client's transaction that changes a private node, whatever the ACLs say.
    // Compat: C-371 in differences.md: Apache ZooKeeper has no such nodes.
    fn protect_private(&self, txn: Txn) -> CheckResult<Txn> {
        let is_refused = self.overlay.staged_paths().any(path::is_private)
            && !matches!(txn, Txn::CloseSession { .. })
            && !self.ids.iter().any(|id| id.scheme == access::SERVER);
        if is_refused {
            Err(ErrorCode::NO_AUTH)
        } else {
            Ok(txn)
        }
    }

    fn node(&self, path: &str) -> CheckResult<PendingNode> {
        self.overlay
            .node(self.state, path)
            .ok_or(ErrorCode::NO_NODE)
    }

    fn check_permission(&self, node: &PendingNode, perms: i32) -> CheckResult<()> {
        if self.permissions.permits(self.state, node, perms, self.ids) {
            Ok(())
        } else {
            Err(ErrorCode::NO_AUTH)
        }
    }

    /// The type of node to create, and whether its name gets a sequence number.
    ///
    /// The flags are Java's `CreateMode`: 0 persistent, 1 ephemeral, 2 persistent sequential, 3
    /// ephemeral sequential, 4 container, 5 TTL, 6 sequential TTL.
    fn create_mode(&self, create: &Create<'_>, in_multi: bool) -> CheckResult<(NodeKind, bool)> {
        let ttl_allowed = self.state.rules.extended_types;
        let sequential = matches!(create.flags, 2 | 3 | 6);
        let kind = match create.flags {
            5 | 6 if !ttl_allowed => return Err(ErrorCode::UNIMPLEMENTED),
            5 | 6 if (1..=TTL_MAX).contains(&create.ttl) => NodeKind::Ttl(create.ttl),
            0 | 2 => NodeKind::Persistent,
            1 | 3 => NodeKind::Ephemeral(SessionId(self.header.client_id)),
            // These flags create a container only in createContainer and in a multi. The Python
            // client aiozk uses them in ordinary creates, and relies on the nodes being persistent.
            4 if !in_multi && matches!(create.op, op_code::CREATE | op_code::CREATE2) => {
                NodeKind::Persistent
            }
            4 => NodeKind::Container,
            _ => return Err(ErrorCode::BAD_ARGUMENTS),
        };
        // Compat: C-04 in differences.md: a createTTL with another mode and a negative TTL crashes
        // a Java server.
        let is_ttl = matches!(kind, NodeKind::Ttl(_));
        if create.op == op_code::CREATE_TTL && !is_ttl && !in_multi {
            return Err(ErrorCode::BAD_ARGUMENTS);
        }
        if create.op == op_code::CREATE_CONTAINER {
            return Ok((NodeKind::Container, sequential));
        }
        Ok((kind, sequential))
    }

    fn create(&mut self, create: &Create<'_>, in_multi: bool) -> CheckResult<Txn> {
        let (kind, sequential) = self.create_mode(create, in_multi)?;
        let requested = require_path(&create.path, ErrorCode::MARSHALLING_ERROR)?;
        if requested.contains('\0') {
            return Err(ErrorCode::BAD_ARGUMENTS);
        }
        let parent_path = parent_of(requested).ok_or(ErrorCode::BAD_ARGUMENTS)?;
        let acl = self.resolve_acl(create.acl.as_deref())?;
        let mut parent = self.node(parent_path)?;
        self.check_permission(&parent, PERM_CREATE)?;
        let number = sequence_counter(parent.stat.cversion);
        let full_path = match (sequential, number) {
            (false, _) => requested.to_string(),
            // Compat: C-224 in differences.md: Apache ZooKeeper gives this number again and again.
            (true, i32::MAX) => return Err(ErrorCode::BAD_ARGUMENTS),
            (true, _) => path::sequential(requested, number),
        };
        if !path::is_valid(&full_path) {
            return Err(ErrorCode::BAD_ARGUMENTS);
        }
        if self.overlay.node(self.state, &full_path).is_some() {
            return Err(ErrorCode::NODE_EXISTS);
        }
        let parent_kind = kind_of(parent.stat.ephemeral_owner, &self.state.rules);
        if matches!(parent_kind, NodeKind::Ephemeral(_)) {
            return Err(ErrorCode::NO_CHILDREN_FOR_EPHEMERALS);
        }
        let bytes = create.data.map_or(0, <[u8]>::len);
        let ephemeral = matches!(kind, NodeKind::Ephemeral(_));
        let op = QuotaOp::Create { bytes, ephemeral };
        self.check_quota_node(&full_path, create.data)?;
        quota::check(self.state, &self.overlay.usage, &full_path, op)?;
        self.reserve_node(&full_path, bytes, &acl, kind)?;
        let parent_cversion = number.saturating_add(1);
        if parent_cversion > parent.stat.cversion {
            parent.stat.cversion = parent_cversion;
            parent.stat.pzxid = self.header.zxid.0;
        }
        parent.children += 1;
        self.overlay.stage(parent_path, Some(parent));
        self.stage_usage(&full_path, op.usage());
        self.stage_new(&full_path, create.data, &acl, kind);
        let node = CreateTxn {
            path: full_path,
            data: create.data.map(|data| self.share_bytes(data)),
            acl,
            parent_cversion,
        };
        Ok(match kind {
            NodeKind::Container => Txn::CreateContainer(node),
            NodeKind::Ttl(ttl) => Txn::CreateTtl { node, ttl },
            NodeKind::Persistent | NodeKind::Ephemeral(_) => Txn::Create {
                op: if create.op == op_code::CREATE2 {
                    op_code::CREATE2
                } else {
                    op_code::CREATE
                },
                node,
                ephemeral,
            },
        })
    }

    fn resolve_acl(
        &self,
        requested: Option<&[RequestAcl<'_>]>,
    ) -> CheckResult<Arc<[roo_proto::acl::Acl]>> {
        if let Some([only]) = requested
            && only.is_open()
        {
            // Nearly all nodes have this ACL, so share it instead of building it each time.
            return Ok(Arc::clone(self.state.tree.acls.open_list()));
        }
        let PrepareRules {
            providers,
            max_txn_bytes,
            ..
        } = *self.rules;
        let list = access::resolve(requested, self.ids, providers, max_txn_bytes)?;
        let interned = self.state.tree.acls.interned(&list).cloned();
        Ok(interned.unwrap_or_else(|| list.into()))
    }

    fn stage_new(
        &mut self,
        path: &str,
        data: Option<&[u8]>,
        acl: &Arc<[roo_proto::acl::Acl]>,
        kind: NodeKind,
    ) {
        let (zxid, time) = (self.header.zxid.0, self.header.time);
        let stat = StatPersisted {
            czxid: zxid,
            mzxid: zxid,
            ctime: time,
            mtime: time,
            ephemeral_owner: kind.owner(),
            pzxid: zxid,
            ..StatPersisted::default()
        };
        let node = PendingNode {
            stat,
            children: 0,
            acl: PendingAcl::new(acl),
            content_crc: Some(digest::content_crc(path, data)),
            data_length: data.map_or(0, <[u8]>::len),
            // If the same request has deleted the node, it may still exist in the tree.
            applied: if self.overlay.has_staged(path) {
                AppliedNode::Unknown
            } else {
                AppliedNode::Absent
            },
        };
        self.overlay.stage(path, Some(node));
    }

    fn delete(&mut self, path: &str, version: i32) -> CheckResult<Txn> {
        let parent_path = parent_if_deletable(path)?;
        let parent = self.node(parent_path)?;
        self.check_permission(&parent, PERM_DELETE)?;
        let node = self.node(path)?;
        next_version(node.stat.version, version)?;
        if node.children > 0 {
            return Err(ErrorCode::NOT_EMPTY);
        }
        self.check_marked_quota(path)?;
        self.stage_deletion(path, parent_path, parent);
        Ok(Txn::Delete {
            path: path.to_string(),
        })
    }

    fn delete_container(&mut self, path: &str) -> CheckResult<Txn> {
        let parent_path = parent_if_deletable(path)?;
        let node = self.node(path)?;
        if node.children > 0 {
            return Err(ErrorCode::NOT_EMPTY);
        }
        if matches!(
            kind_of(node.stat.ephemeral_owner, &self.state.rules),
            NodeKind::Ephemeral(_)
        ) {
            return Err(ErrorCode::BAD_VERSION);
        }
        let parent = self.node(parent_path)?;
        self.stage_deletion(path, parent_path, parent);
        Ok(Txn::DeleteContainer {
            path: path.to_string(),
        })
    }

    fn stage_deletion(&mut self, path: &str, parent_path: &str, mut parent: PendingNode) {
        parent.children = parent.children.saturating_sub(1);
        parent.stat.pzxid = parent.stat.pzxid.max(self.header.zxid.0);
        self.overlay.stage(parent_path, Some(parent));
        if self.state.enforced_quota(path).is_some()
            && let Some(node) = self.overlay.node(self.state, path)
        {
            let created = QuotaOp::Create {
                bytes: node.data_length,
                ephemeral: self.state.is_ephemeral(node.stat.ephemeral_owner),
            };
            self.stage_usage(path, created.usage().negated());
        }
        self.overlay.stage(path, None);
    }

    /// Records what a change adds to the counts of its quota.
    fn stage_usage(&mut self, path: &str, delta: Usage) {
        if let Some(quota) = self.state.enforced_quota(path) {
            self.overlay.usage.stage(quota, delta);
        }
    }

    fn set_data(&mut self, path: &str, data: Option<&[u8]>, version: i32) -> CheckResult<Txn> {
        validate(path)?;
        let node = self.node(path)?;
        self.check_permission(&node, PERM_WRITE)?;
        let version = next_version(node.stat.version, version);
        self.write_data(path, node, data, version)
    }

    /// `version` is the new one. As in Apache ZooKeeper, a quota's refusal comes before its error.
    fn write_data(
        &mut self,
        path: &str,
        node: PendingNode,
        data: Option<&[u8]>,
        version: CheckResult<i32>,
    ) -> CheckResult<Txn> {
        let new_bytes = data.map_or(0, <[u8]>::len);
        let op = QuotaOp::SetData {
            old_bytes: node.data_length,
            new_bytes,
        };
        self.check_quota_node(path, data)?;
        quota::check(self.state, &self.overlay.usage, path, op)?;
        let version = version?;
        self.reserve_data(path, node.data_length, new_bytes)?;
        self.stage_usage(path, op.usage());
        self.stage_data(path, node, data, version);
        Ok(Txn::SetData {
            path: path.to_string(),
            data: data.map(|data| self.share_bytes(data)),
            version,
        })
    }

    fn stage_data(&mut self, path: &str, mut node: PendingNode, data: Option<&[u8]>, version: i32) {
        node.stat.version = version;
        node.stat.mtime = self.header.time;
        node.stat.mzxid = self.header.zxid.0;
        node.content_crc = Some(digest::content_crc(path, data));
        node.data_length = data.map_or(0, <[u8]>::len);
        self.overlay.stage(path, Some(node));
    }

    /// Prepares a reconfiguration. Quotas and the memory limit don't apply, because the text is
    /// small and an overloaded ensemble may need the change.
    fn reconfig(&mut self, text: &str) -> CheckResult<Txn> {
        // The version isn't checked. Java: `pRequest2Txn`, case reconfig.
        let version = -1;
        let node = self.node(path::CONFIG)?;
        self.check_permission(&node, PERM_WRITE)?;
        self.stage_data(path::CONFIG, node, Some(text.as_bytes()), version);
        Ok(Txn::Reconfig {
            path: path::CONFIG.to_string(),
            data: Some(Bytes::copy_from_slice(text.as_bytes())),
            version,
        })
    }

    fn set_acl(
        &mut self,
        path: &str,
        requested: Option<&[RequestAcl<'_>]>,
        version: i32,
        created: Option<Creation>,
    ) -> CheckResult<Txn> {
        validate(path)?;
        let acl = self.resolve_acl(requested)?;
        let mut node = self.node(path)?;
        self.check_permission(&node, PERM_ADMIN)?;
        if created.is_some_and(|it| (it.zxid, it.time) != (node.stat.czxid, node.stat.ctime)) {
            return Err(ErrorCode::BAD_VERSION);
        }
        let version = next_version(node.stat.aversion, version)?;
        self.reserve_acl(path, &acl)?;
        node.stat.aversion = version;
        node.acl = PendingAcl::new(&acl);
        self.overlay.stage(path, Some(node));
        Ok(Txn::SetAcl {
            path: path.to_string(),
            acl,
            version,
        })
    }

    fn check(&self, path: &str, version: i32) -> CheckResult<Txn> {
        validate(path)?;
        let node = self.node(path)?;
        self.check_permission(&node, PERM_READ)?;
        let version = next_version(node.stat.version, version)?;
        Ok(Txn::Check {
            path: path.to_string(),
            // The version is ignored when a check is applied, but one that has wrapped around could
            // be mistaken for the `Mark` of a ClickHouse Keeper operation.
            version: if Mark::from_version(version).is_some() {
                0
            } else {
                version
            },
        })
    }

    /// Prepares a multi, which succeeds or fails as a whole. After a refused operation, all later
    /// ones are marked as not executed. An operation that can't be decoded (Java throws an
    /// exception) fails the request itself.
    fn multi(&mut self, ops: &[MultiOp<'_>]) -> CheckResult<Txn> {
        let mut failed = false;
        let mut txns = Vec::with_capacity(ops.len());
        // Limit: the size is checked after each operation, because ACLs with `auth` can multiply
        // it.
        let mut budget = self.rules.max_txn_bytes;
        for op in ops {
            self.overlay.progress.step();
            if failed {
                txns.push(Txn::Error(ErrorCode::RUNTIME_INCONSISTENCY));
                continue;
            }
            let checked = match op {
                MultiOp::Create(create) => self.create(create, true),
                MultiOp::Delete { path, version } => self.delete(path, *version),
                MultiOp::SetData {
                    path,
                    data,
                    version,
                } => self.set_data(path, *data, *version),
                MultiOp::Check { path, version } => self.check(path, *version),
                MultiOp::Keeper(op) => match self.keeper_op(op) {
                    Ok((changes, mark)) => {
                        let bytes = changes.iter().map(Txn::size_bound_in_multi).sum();
                        budget = budget.checked_sub(bytes).ok_or(ErrorCode::BAD_ARGUMENTS)?;
                        txns.extend(changes);
                        Ok(mark)
                    }
                    Err(code) => Err(code),
                },
            };
            txns.push(match checked {
                Ok(txn) => {
                    budget = budget
                        .checked_sub(txn.size_bound_in_multi())
                        .ok_or(ErrorCode::BAD_ARGUMENTS)?;
                    txn
                }
                Err(ErrorCode::MARSHALLING_ERROR) => return Err(ErrorCode::MARSHALLING_ERROR),
                Err(code) => {
                    failed = true;
                    Txn::Error(code)
                }
            });
        }
        if failed {
            self.overlay.drop_stage();
        }
        Ok(Txn::Multi(txns))
    }

    fn close_session(&mut self) -> Txn {
        let session = SessionId(self.header.client_id);
        let pending = self.overlay.pending_ephemerals(session);
        let unchanged = self.overlay.unchanged_ephemerals(self.state, session);
        for path in &pending {
            let Some(parent_path) = parent_of(path) else {
                continue;
            };
            if let Ok(parent) = self.node(parent_path) {
                self.stage_deletion(path, parent_path, parent);
            }
        }
        self.stage_bulk_deletion(session, &unchanged);
        Txn::CloseSession {
            paths: self.deleted_paths(&pending, &unchanged),
        }
    }

    /// Stages the deletion of a session's ephemeral nodes that have no pending changes. They get no
    /// overlay records of their own, since there may be hundreds of thousands.
    fn stage_bulk_deletion(&mut self, session: SessionId, nodes: &[NodeId]) {
        if nodes.is_empty() {
            return;
        }
        let tree = &self.state.tree;
        let mut digests = 0_u64;
        let mut parents: BTreeMap<NodeId, u32> = BTreeMap::new();
        for node in nodes {
            self.overlay.progress.step();
            digests = digests.wrapping_add(tree.digest_of(*node));
            if let Some(parent) = tree.parent(*node) {
                *parents.entry(parent).or_default() += 1;
            }
        }
        for (id, deleted) in parents {
            self.overlay.progress.step();
            let path = tree.path_of(id);
            if let Ok(mut parent) = self.node(&path) {
                parent.children = parent.children.saturating_sub(deleted);
                parent.stat.pzxid = parent.stat.pzxid.max(self.header.zxid.0);
                self.overlay.stage_parent(&path, id, parent);
            }
        }
        self.overlay.stage_end(session, digests);
    }

    /// The paths of the nodes that are deleted when a session ends, sorted. `None` if the list is
    /// disabled or too long.
    fn deleted_paths(&self, pending: &[Arc<str>], unchanged: &[NodeId]) -> Option<Vec<String>> {
        if !self.rules.close_session_lists_paths {
            return None;
        }
        // Compat: C-79 in differences.md: Apache ZooKeeper always lists the paths. The nodes are
        // deleted either way.
        let mut budget = self.rules.max_listed_bytes;
        let mut paths = Vec::new();
        let pending = pending.iter().map(|path| path.to_string());
        let unchanged = unchanged.iter().map(|id| self.state.tree.path_of(*id));
        for path in pending.chain(unchanged) {
            budget = budget.checked_sub(4 + path.len())?;
            paths.push(path);
        }
        paths.sort_unstable();
        Some(paths)
    }
}

fn validate(path: &str) -> CheckResult<()> {
    if path::is_valid(path) {
        Ok(())
    } else {
        Err(ErrorCode::BAD_ARGUMENTS)
    }
}

/// The parent of a path, if a node there can be deleted. The rest of the path isn't validated.
fn parent_if_deletable(path: &str) -> CheckResult<&str> {
    let special = matches!(path, "/" | path::ZOOKEEPER | path::QUOTA | path::CONFIG);
    if special || path.contains('\0') {
        return Err(ErrorCode::BAD_ARGUMENTS);
    }
    parent_of(path).ok_or(ErrorCode::BAD_ARGUMENTS)
}

#[cfg(test)]
mod tests;
