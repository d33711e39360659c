//! Audit lines for ClickHouse Keeper's extensions to the client protocol. Each is logged under the
//! name of the closest Apache ZooKeeper operation.

use roo_proto::error_code::ErrorCode;
use roo_proto::keeper::KeeperOp;
use roo_proto::reply::decode::{self, ReadResult};
use roo_proto::request::Request;

use super::{AddRecord, Outcome, Record, mode_name, read_operation_name};

/// Adds the audit line for a write, with the common fields from `line`. A conditional write is
/// logged even if it changed nothing, because the reply doesn't show that.
pub(super) fn describe_write(op: &KeeperOp<'_>, line: &Record<'_>, add: &mut AddRecord<'_>) {
    let (operation, znode_type) = match op {
        KeeperOp::CreateIfNotExists(create) => ("create", mode_name(create.flags)),
        KeeperOp::RemoveRecursive { .. } | KeeperOp::TryRemove { .. } => ("delete", None),
        KeeperOp::RaiseVersion { .. } => ("setData", None),
        KeeperOp::RaiseSequence { .. } => ("raiseSequence", None),
        KeeperOp::CheckNotExists { .. } | KeeperOp::CheckStat { .. } => return,
    };
    add(&Record {
        operation,
        znode: op.path(),
        znode_type,
        ..*line
    });
}

/// Adds a line for each node that the client may not read.
pub(super) fn describe_reads(
    reads: &[Request<'_>],
    reply: Option<&[u8]>,
    line: &Record<'_>,
    add: &mut AddRecord<'_>,
) {
    let results = reply.and_then(|body| decode::keeper_multi_read(body).ok());
    for (read, result) in reads.iter().zip(results.unwrap_or_default()) {
        if result != ReadResult::Failed(ErrorCode::NO_AUTH) {
            continue;
        }
        let znode = match read {
            Request::Exists { path, .. }
            | Request::GetData { path, .. }
            | Request::GetChildren { path, .. } => Some(&**path),
            Request::FilteredList(list) => Some(&*list.path),
            _ => None,
        };
        add(&Record {
            operation: read_operation_name(read.op()),
            znode,
            result: Outcome::Failure,
            ..*line
        });
    }
}
