//! Replies to writes that use ClickHouse Keeper's protocol extensions.
//!
//! The leader logs such a write as an ordinary multi transaction. In it, the changes of each Keeper
//! operation are followed by a `Check` whose version encodes a [`Mark`]: the original opcode and
//! the number of changes. This module uses the marks to build one result per original operation.

use alloc::string::String;
use alloc::vec::Vec;

use roo_proto::error_code::ErrorCode;
use roo_proto::jute;
use roo_proto::keeper::Mark;
use roo_proto::op_code;
use roo_proto::reply::{self, WriteResult};
use roo_proto::txn::Txn;

use crate::server::Origin;

/// What one sub-transaction of a multi contributes to the reply.
#[derive(Debug)]
pub(crate) enum Part {
    /// The standard ZooKeeper result.
    Ordinary,
    /// No result: the change belongs to a Keeper operation, which a later `Done` part reports.
    Hidden,
    /// The result of the Keeper operation `op`. Only `CREATE_IF_NOT_EXISTS` has a `path`.
    Done { op: i32, path: Option<String> },
}

/// How to answer a request once its transaction is applied.
#[derive(Debug)]
pub(crate) struct KeeperReply(Vec<Part>);

impl KeeperReply {
    /// Reads the marks in a transaction. Returns `None` unless the transaction answers a Keeper
    /// request from a client of this server.
    pub(crate) fn from_txn(origin: &Origin, txn: &Txn) -> Option<Self> {
        let (Origin::Client(waiting), Txn::Multi(txns)) = (origin, txn) else {
            return None;
        };
        if !op_code::is_keeper_extension(waiting.op) {
            return None;
        }
        let mut parts: Vec<Part> = Vec::with_capacity(txns.len());
        for txn in txns {
            let Txn::Check { path, version } = txn else {
                parts.push(Part::Ordinary);
                continue;
            };
            let Some(mark) = Mark::from_version(*version) else {
                parts.push(Part::Ordinary);
                continue;
            };
            for part in parts.iter_mut().rev().take(mark.changes) {
                *part = Part::Hidden;
            }
            parts.push(Part::Done {
                op: mark.op,
                path: (mark.op == op_code::CREATE_IF_NOT_EXISTS).then(|| path.clone()),
            });
        }
        Some(Self(parts))
    }

    /// Writes the body of the reply to `op`.
    pub(crate) fn put(
        &self,
        out: &mut Vec<u8>,
        op: i32,
        results: &[Result<WriteResult, ErrorCode>],
    ) {
        if op == op_code::KEEPER_MULTI {
            put_multi(out, &self.0, results);
        } else if let Some(Part::Done { path, .. }) = self.0.last() {
            put_path(out, path.as_deref());
        }
    }
}

/// Writes the results of a multi, one for each part that isn't hidden.
pub(crate) fn put_multi<'p>(
    out: &mut Vec<u8>,
    parts: impl IntoIterator<Item = &'p Part>,
    results: &[Result<WriteResult, ErrorCode>],
) {
    let is_error = |result: &Result<_, _>| result.as_ref().is_err_and(|c| *c != ErrorCode::OK);
    let has_failed = results.iter().any(is_error);
    for (part, result) in parts.into_iter().zip(results) {
        match (part, result) {
            (Part::Hidden, _) => {}
            (_, Err(code)) => reply::multi_error(out, *code),
            (_, Ok(_)) if has_failed => reply::multi_error(out, ErrorCode::OK),
            (Part::Ordinary, Ok(result)) => {
                reply::multi_header(out, result.multi_op(), ErrorCode::OK);
                result.encode(out);
            }
            (Part::Done { op, path }, Ok(_)) => {
                reply::multi_header(out, *op, ErrorCode::OK);
                put_path(out, path.as_deref());
            }
        }
    }
    reply::multi_end(out);
}

fn put_path(out: &mut Vec<u8>, path: Option<&str>) {
    if let Some(path) = path {
        jute::put_string(out, path);
    }
}

#[cfg(test)]
mod tests {
    use alloc::vec;

    use super::*;
    use crate::event::ConnId;
    use crate::server::PendingRequest;
    use roo_proto::reply::decode::{self, MultiResult};

    fn reply(op: i32, txns: Vec<Txn>, results: &[Result<WriteResult, ErrorCode>]) -> Vec<u8> {
        let origin = Origin::Client(PendingRequest {
            conn: ConnId(1),
            xid: 1,
            op,
        });
        let mut out = Vec::new();
        let reply = KeeperReply::from_txn(&origin, &Txn::Multi(txns)).unwrap();
        reply.put(&mut out, op, results);
        out
    }

    fn done(op: i32, changes: usize) -> Txn {
        Txn::Check {
            path: "/a".into(),
            version: Mark { op, changes }.version().unwrap(),
        }
    }

    fn delete() -> Txn {
        Txn::Delete {
            path: "/a/b".into(),
        }
    }

    const DELETED: Result<WriteResult, ErrorCode> = Ok(WriteResult::Nothing {
        op: op_code::DELETE,
    });
    const CHECKED: Result<WriteResult, ErrorCode> = Ok(WriteResult::Nothing { op: op_code::CHECK });

    #[test]
    fn each_operation_has_one_result_however_many_changes_it_needs() {
        let txns = vec![
            delete(),
            delete(),
            delete(),
            done(op_code::REMOVE_RECURSIVE, 2),
            done(op_code::CREATE_IF_NOT_EXISTS, 0),
        ];
        let results = [DELETED, DELETED, DELETED, CHECKED, CHECKED];
        let body = reply(op_code::KEEPER_MULTI, txns, &results);
        let made = MultiResult::Created {
            path: "/a".into(),
            stat: None,
        };
        assert_eq!(
            decode::multi(&body),
            Ok(vec![MultiResult::Deleted, MultiResult::Deleted, made])
        );
    }

    #[test]
    fn a_failed_multi_has_one_error_for_each_operation() {
        let txns = vec![
            delete(),
            done(op_code::TRY_REMOVE, 1),
            Txn::Error(ErrorCode::NO_NODE),
        ];
        let results = [
            Err(ErrorCode::OK),
            Err(ErrorCode::OK),
            Err(ErrorCode::NO_NODE),
        ];
        let body = reply(op_code::KEEPER_MULTI, txns, &results);
        let failed = [ErrorCode::OK, ErrorCode::NO_NODE].map(MultiResult::Failed);
        assert_eq!(decode::multi(&body), Ok(failed.into()));
    }

    #[test]
    fn only_a_created_node_has_a_path_in_the_reply() {
        let removed = vec![delete(), done(op_code::REMOVE_RECURSIVE, 1)];
        let body = reply(op_code::REMOVE_RECURSIVE, removed, &[DELETED, CHECKED]);
        assert!(body.is_empty());
        let found = vec![done(op_code::CREATE_IF_NOT_EXISTS, 0)];
        let body = reply(op_code::CREATE_IF_NOT_EXISTS, found, &[CHECKED]);
        assert_eq!(body, b"\0\0\0\x02/a");
    }
}
