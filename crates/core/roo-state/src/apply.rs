//! Applies transactions to the state. This can't fail, and has the same result on every server.
//! Java: `DataTree.processTxn`.
//!
//! Transactions can be applied again to a state that already contains them. That happens after
//! loading a snapshot that includes changes made while it was written.

use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;

use bytes::Bytes;
use roo_proto::acl::Acl;
use roo_proto::ensemble::Ensemble;
use roo_proto::error_code::ErrorCode;
use roo_proto::feed::ChangeKind;
use roo_proto::ids::{SessionId, Zxid};
use roo_proto::op_code;
use roo_proto::path;
use roo_proto::reply::WriteResult;
use roo_proto::stat::StatPersisted;
use roo_proto::txn::{CreateTxn, NEXT_CVERSION, Txn, TxnHeader};

use crate::change_buffer::AppliedChange;
use crate::pending::PreparedNode;
use crate::quota::QuotaOp;
use crate::state::{AppliedTxn, Change, Outcome, State};
use crate::tree::{MAX_NAME, NewNode, NodeId, NodeKind, ROOT, kind_of};

type ApplyResult = Result<WriteResult, ErrorCode>;

/// Receives a change that clients may watch, with the state right after it.
pub type ChangeSink<'a> = dyn FnMut(&State, Change) + 'a;

impl State {
    /// Applies a transaction, and appends the changes that clients may watch to `changes`.
    ///
    /// When a session ends, the full paths of its ephemeral nodes can take far more memory than the
    /// tree. Use [`State::apply_with`], which doesn't collect them, for transactions from clients.
    pub fn apply(&mut self, header: &TxnHeader, txn: Txn, changes: &mut Vec<Change>) -> AppliedTxn {
        self.apply_with(header, txn, &mut |_, change| changes.push(change))
    }

    /// Applies a transaction, and reports each change as soon as it's made.
    pub fn apply_with(
        &mut self,
        header: &TxnHeader,
        txn: Txn,
        on_change: &mut ChangeSink<'_>,
    ) -> AppliedTxn {
        self.apply_prepared(header, txn, None, on_change)
    }

    /// Like [`State::apply_with`], with the result of [`crate::pending::Overlay::prepared_node`].
    pub fn apply_prepared(
        &mut self,
        header: &TxnHeader,
        txn: Txn,
        prepared: Option<PreparedNode>,
        on_change: &mut ChangeSink<'_>,
    ) -> AppliedTxn {
        self.tree.acls.sweep();
        let session = SessionId(header.client_id);
        let applied = match txn {
            Txn::CreateSession { timeout_ms } => {
                self.sessions.insert(session, timeout_ms);
                ok(Outcome::SessionCreated { timeout_ms })
            }
            Txn::CloseSession { paths } => {
                self.close_session(session, header.zxid, paths.unwrap_or_default(), on_change);
                ok(Outcome::SessionClosed)
            }
            Txn::Multi(ops) => ok(Outcome::Multi(self.multi(header, ops, on_change))),
            single => match self.apply_one(header, single, prepared, on_change) {
                Ok(result) => ok(Outcome::Single(result)),
                Err(error) => AppliedTxn {
                    error,
                    outcome: Outcome::Nothing,
                },
            },
        };
        self.advance(header.zxid);
        self.record_fingerprint(header.zxid, header.time);
        applied
    }

    fn multi(
        &mut self,
        header: &TxnHeader,
        ops: Vec<Txn>,
        on_change: &mut ChangeSink<'_>,
    ) -> Vec<ApplyResult> {
        // If one operation is refused, none is executed. The ones before it are reported as errors
        // with code 0.
        if ops.iter().any(|op| matches!(op, Txn::Error(_))) {
            return ops
                .into_iter()
                .map(|op| match op {
                    Txn::Error(code) => Err(code),
                    _ => Err(ErrorCode::OK),
                })
                .collect();
        }
        ops.into_iter()
            .map(|op| self.apply_one(header, op, None, on_change))
            .collect()
    }

    fn apply_one(
        &mut self,
        header: &TxnHeader,
        txn: Txn,
        prepared: Option<PreparedNode>,
        on_change: &mut ChangeSink<'_>,
    ) -> ApplyResult {
        let is_refused = matches!(txn, Txn::Error(_));
        let result = self.execute(header, txn, prepared, on_change);
        if result.is_err() && !is_refused {
            // A valid transaction only fails if the state came from a snapshot that already
            // contains it, or later changes. The change can't be recorded then, so the change
            // buffer has a gap.
            self.change_buffer.invalidate_upto(header.zxid);
        }
        result
    }

    fn execute(
        &mut self,
        header: &TxnHeader,
        txn: Txn,
        prepared: Option<PreparedNode>,
        on_change: &mut ChangeSink<'_>,
    ) -> ApplyResult {
        let zxid = header.zxid;
        match txn {
            Txn::Create {
                op,
                node,
                ephemeral,
            } => {
                let owner = if ephemeral { header.client_id } else { 0 };
                self.create(header, node, owner, op, on_change)
            }
            Txn::CreateContainer(node) => {
                let owner = NodeKind::Container.owner();
                self.create(header, node, owner, op_code::CREATE_CONTAINER, on_change)
            }
            Txn::CreateTtl { node, ttl } => {
                let owner = NodeKind::Ttl(ttl).owner();
                self.create(header, node, owner, op_code::CREATE_TTL, on_change)
            }
            Txn::Delete { path } => self.delete(path, zxid, op_code::DELETE, on_change),
            Txn::DeleteContainer { path } => {
                self.delete(path, zxid, op_code::DELETE_CONTAINER, on_change)
            }
            Txn::SetData {
                path,
                data,
                version,
            } => self.set_data(header, path, data.as_deref(), version, prepared, on_change),
            Txn::Reconfig {
                path,
                data,
                version,
            } => {
                let data = data.map(client_config_text);
                let done =
                    self.set_data(header, path, data.as_deref(), version, None, on_change)?;
                Ok(match done {
                    WriteResult::Changed { stat, .. } => WriteResult::Reconfigured {
                        text: data.unwrap_or_default().into(),
                        stat,
                    },
                    other => other,
                })
            }
            Txn::SetAcl { path, acl, version } => self.set_acl(zxid, &path, &acl, version),
            Txn::Check { .. } => Ok(WriteResult::Nothing { op: op_code::CHECK }),
            Txn::Error(code) => Err(code),
            // These can't occur in a multi: files that contain them are rejected when they are
            // decoded.
            Txn::CreateSession { .. } | Txn::CloseSession { .. } | Txn::Multi(_) => {
                Err(ErrorCode::RUNTIME_INCONSISTENCY)
            }
        }
    }

    fn set_acl(&mut self, zxid: Zxid, path: &str, acl: &Arc<[Acl]>, version: i32) -> ApplyResult {
        let node = self.tree.find(path).ok_or(ErrorCode::NO_NODE)?;
        let applied = AppliedChange {
            old_acl: Some(self.tree.acl_id(node)),
            ..AppliedChange::new(zxid, ChangeKind::AclChanged, path, Some(node))
        };
        self.tree.set_acl(node, acl);
        self.tree.change_stat(node, |stat| stat.aversion = version);
        self.change_buffer.record(&self.tree, applied);
        Ok(WriteResult::Changed {
            op: op_code::SET_ACL,
            stat: self.tree.stat(node),
        })
    }

    fn create(
        &mut self,
        header: &TxnHeader,
        txn: CreateTxn,
        owner: i64,
        op: i32,
        on_change: &mut ChangeSink<'_>,
    ) -> ApplyResult {
        let CreateTxn {
            path,
            data,
            acl,
            parent_cversion,
        } = txn;
        let (parent_path, name) = path::split(&path).ok_or(ErrorCode::NO_NODE)?;
        let parent = self.tree.find(parent_path).ok_or(ErrorCode::NO_NODE)?;
        if name.len() > MAX_NAME || (path != "/" && !path::is_loadable(&path)) {
            // Only a damaged log contains such a path. Reject it: a snapshot with the node couldn't
            // be loaded, and a second spelling of a path would change the node's digest.
            return Err(ErrorCode::BAD_ARGUMENTS);
        }
        if let Some(node) = self.tree.find(&path) {
            self.tree.set_acl(node, &acl);
            if op == op_code::CREATE {
                self.raise_cversion(parent, parent_cversion, header.zxid);
            }
            return Err(ErrorCode::NODE_EXISTS);
        }
        self.raise_cversion(parent, parent_cversion, header.zxid);
        let zxid = header.zxid.0;
        let stat = StatPersisted {
            czxid: zxid,
            mzxid: zxid,
            ctime: header.time,
            mtime: header.time,
            ephemeral_owner: owner,
            pzxid: zxid,
            ..StatPersisted::default()
        };
        let acl = self.tree.acls.acquire(&acl);
        let new = NewNode {
            path: &path,
            data: data.as_deref(),
            acl,
            stat,
        };
        let node = self.tree.insert(parent, &new);
        // Return the stat before the quota's counts are written, which may change this node.
        let result = if op == op_code::CREATE {
            WriteResult::Created { path: path.clone() }
        } else {
            WriteResult::CreatedStat {
                path: path.clone(),
                stat: self.tree.stat(node),
            }
        };
        let bytes = data.as_ref().map_or(0, Bytes::len);
        self.on_created_for_quota(&path);
        let ephemeral = self.is_ephemeral(owner);
        let delta = QuotaOp::Create { bytes, ephemeral }.usage();
        self.count_for_quota(&path, delta);
        let applied = AppliedChange::new(header.zxid, ChangeKind::Created, &path, Some(node));
        self.change_buffer
            .record(&self.tree, applied.with_parent(parent));
        let parent_acl = self.tree.acl_id(parent);
        on_change(
            self,
            Change::Created {
                path,
                bytes,
                acl,
                parent_acl,
                has_ttl: self.has_ttl(owner),
            },
        );
        Ok(result)
    }

    /// Raises a parent's `cversion`, the number of children ever created. It only decreases when it
    /// wraps around, so replaying an old transaction can't lead to duplicate sequence numbers.
    fn raise_cversion(&mut self, parent: NodeId, cversion: i32, zxid: Zxid) {
        let current = self.tree.persisted(parent).cversion;
        // Only the transactions of version 0.6.0 and earlier wrap the counter around.
        let overflows = cversion == NEXT_CVERSION && current == i32::MAX;
        let cversion = if cversion == NEXT_CVERSION {
            current.wrapping_add(1)
        } else {
            cversion
        };
        if cversion > current || overflows {
            self.tree.change_stat(parent, |stat| {
                stat.cversion = cversion;
                stat.pzxid = zxid.0;
            });
        }
    }

    fn delete(
        &mut self,
        path: String,
        zxid: Zxid,
        op: i32,
        on_change: &mut ChangeSink<'_>,
    ) -> ApplyResult {
        let node = self.tree.find(&path);
        let parent = node
            .and_then(|it| self.tree.parent(it))
            .or_else(|| self.tree.find(path::split(&path)?.0))
            .ok_or(ErrorCode::NO_NODE)?;
        if self.tree.persisted(parent).pzxid < zxid.0 {
            self.tree.change_stat(parent, |stat| stat.pzxid = zxid.0);
        }
        let node = node.ok_or(ErrorCode::NO_NODE)?;
        if node == ROOT {
            return Err(ErrorCode::BAD_ARGUMENTS);
        }
        self.delete_node(zxid, parent, node, path, on_change);
        Ok(WriteResult::Nothing { op })
    }

    fn delete_node(
        &mut self,
        zxid: Zxid,
        parent: NodeId,
        node: NodeId,
        path: String,
        on_change: &mut ChangeSink<'_>,
    ) {
        let acl = self.tree.acl_id(node);
        let owner = self.tree.owner(node);
        let created = QuotaOp::Create {
            bytes: self.tree.data(node).map_or(0, <[u8]>::len),
            ephemeral: self.is_ephemeral(owner),
        };
        let stat = self.tree.persisted(node);
        self.tree.remove(node);
        self.on_deleted_for_quota(&path);
        self.count_for_quota(&path, created.usage().negated());
        let applied = AppliedChange {
            old_acl: Some(acl),
            guards_others: stat.cversion != 0 || stat.aversion != 0 || stat.pzxid != stat.czxid,
            ..AppliedChange::new(zxid, ChangeKind::Deleted, &path, None)
        };
        self.change_buffer
            .record(&self.tree, applied.with_parent(parent));
        on_change(
            self,
            Change::Deleted {
                path,
                acl,
                parent_acl: self.tree.acl_id(parent),
                has_ttl: self.has_ttl(owner),
            },
        );
    }

    fn has_ttl(&self, owner: i64) -> bool {
        matches!(kind_of(owner, &self.rules), NodeKind::Ttl(_))
    }

    fn set_data(
        &mut self,
        header: &TxnHeader,
        path: String,
        data: Option<&[u8]>,
        version: i32,
        prepared: Option<PreparedNode>,
        on_change: &mut ChangeSink<'_>,
    ) -> ApplyResult {
        debug_assert!(
            prepared.is_none_or(|it| self.tree.find(&path) == Some(it.id)
                && it.content_crc == crate::digest::content_crc(&path, data))
        );
        let node = prepared
            .map(|it| it.id)
            .filter(|it| self.tree.is_live(it.0))
            .or_else(|| self.tree.find(&path))
            .ok_or(ErrorCode::NO_NODE)?;
        let op = QuotaOp::SetData {
            old_bytes: self.tree.data(node).map_or(0, <[u8]>::len),
            new_bytes: data.map_or(0, <[u8]>::len),
        };
        self.tree.write_hashed(
            node,
            &path,
            data,
            prepared.map(|it| it.content_crc),
            |stat| {
                stat.version = version;
                stat.mtime = header.time;
                stat.mzxid = header.zxid.0;
            },
        );
        self.on_changed_for_quota(&path);
        self.count_for_quota(&path, op.usage());
        let applied = AppliedChange::new(header.zxid, ChangeKind::DataChanged, &path, Some(node));
        self.change_buffer.record(&self.tree, applied);
        on_change(
            self,
            Change::DataChanged {
                path,
                bytes: data.map_or(0, <[u8]>::len),
                acl: self.tree.acl_id(node),
            },
        );
        Ok(WriteResult::Changed {
            op: op_code::SET_DATA,
            stat: self.tree.stat(node),
        })
    }

    fn close_session(
        &mut self,
        session: SessionId,
        zxid: Zxid,
        ephemeral_paths: Vec<String>,
        on_change: &mut ChangeSink<'_>,
    ) {
        self.delete_ephemerals(
            session,
            zxid,
            &mut ephemeral_paths.into_iter(),
            usize::MAX,
            on_change,
        );
        self.sessions.remove(&session);
        self.is_mid_transaction = false;
    }

    /// Does a part of the transaction `zxid`, which ends `session`: deletes up to `count` of the
    /// session's nodes, beginning with the `listed` ones. The rest of that transaction must be applied next.
    pub fn delete_ephemerals(
        &mut self,
        session: SessionId,
        zxid: Zxid,
        listed: &mut impl Iterator<Item = String>,
        mut count: usize,
        on_change: &mut ChangeSink<'_>,
    ) {
        self.is_mid_transaction = true;
        for path in listed.take(count) {
            count -= 1;
            // If the node doesn't exist, an earlier transaction has already deleted it.
            let _ = self.delete(path, zxid, op_code::DELETE, on_change);
        }
        for node in self.tree.take_first_ephemerals_of(session, count) {
            // In a damaged file, ephemeral nodes can have children, which are deleted together with
            // them.
            if let Some(parent) = self.tree.parent(node).filter(|_| self.tree.is_live(node.0)) {
                if self.tree.persisted(parent).pzxid < zxid.0 {
                    self.tree.change_stat(parent, |stat| stat.pzxid = zxid.0);
                }
                let path = self.tree.path_of(node);
                self.delete_node(zxid, parent, node, path, on_change);
            }
        }
    }
}

/// Converts the ensemble text in a reconfig transaction to the form in /zookeeper/config, which has
/// the placeholder election ports that Java clients need. The transaction omits those, because
/// Apache ZooKeeper's servers read it.
fn client_config_text(text: Bytes) -> Bytes {
    let utf8 = str::from_utf8(&text).ok();
    match utf8.and_then(|text| Ensemble::parse(text).ok()) {
        Some(ensemble) => ensemble.client_text().into(),
        None => text,
    }
}

const fn ok(outcome: Outcome) -> AppliedTxn {
    AppliedTxn {
        error: ErrorCode::OK,
        outcome,
    }
}

#[cfg(test)]
mod tests;
