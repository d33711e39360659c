//! Counts reads, and writes that a quota has refused, for the metrics of each top-level node.
//!
//! A read has the size that Apache ZooKeeper gives it: its path, the data or the children's names,
//! and a stat. Java: `DataTree.updateReadStat`. The sizes come from the replies, so that no node is
//! looked up twice. Reads that fail don't count, so nobody can invent names.

use roo_proto::error_code::ErrorCode;
use roo_proto::jute::Reader;
use roo_proto::request::{MultiReadOp, Request};
use roo_proto::{frame, op_code, reply};
use roo_state::state::State;
use roo_telemetry::stats::namespaces::{Namespaces, name_of};

use crate::client::admission::each_path;
use crate::client::connection::Connection;
use crate::client::context::ServeContext;

/// The size of an encoded stat.
const STAT_BYTES: usize = 68;
/// The size of the length before a string, a buffer or a list.
const LENGTH_BYTES: usize = 4;
/// The offset of the body in a reply's frame.
const BODY: usize = frame::LENGTH_SIZE + reply::HEADER_SIZE;

impl ServeContext<'_> {
    /// Counts a read that has succeeded, and whose reply begins at `at` in the output.
    #[inline(always)]
    pub(super) fn count_last_reply(&mut self, conn: &Connection, request: &Request<'_>, at: usize) {
        count_reply(&mut self.io.reads, request, conn.output.written_since(at));
    }

    /// Keeps the namespaces of the newest request in flight, if a quota may refuse it.
    #[inline]
    pub(super) fn remember_namespaces(&self, conn: &mut Connection, op: i32, body: &[u8]) {
        if has_quotas(self.state)
            && op_code::is_write(op)
            && let Some(pending) = conn.in_flight.back_mut()
        {
            let mut names = String::new();
            each_path(op, body, self.config.max_record_bytes(), &mut |path| {
                names.extend([name_of(path), "/"]);
            });
            pending.namespaces = Some(QuotaNamespaces(names));
        }
    }
}

/// Counts a read that has returned `bytes` of data or names.
#[inline(always)]
pub(super) fn count_read(reads: &mut Namespaces, path: &str, bytes: usize) {
    reads.add(path, (path.len() + bytes + STAT_BYTES) as u64);
}

/// The bytes of the names in a list of `children`, whose reply has `body_bytes`.
#[inline]
pub(super) const fn name_bytes(body_bytes: usize, children: usize, with_stat: bool) -> usize {
    let stat = if with_stat { STAT_BYTES } else { 0 };
    body_bytes.saturating_sub(LENGTH_BYTES * (1 + children) + stat)
}

/// Counts a read that has succeeded, by the frame of its reply.
#[inline(always)] // Short, and runs for most reads.
pub(crate) fn count_reply(reads: &mut Namespaces, request: &Request<'_>, reply: &[u8]) {
    let body = reply.get(BODY..).unwrap_or_default();
    // The length of the data, or the number of children.
    let length = || usize::try_from(Reader::new(body).i32().unwrap_or(0)).unwrap_or(0);
    match request {
        Request::Exists { path, .. } => count_read(reads, path, 0),
        Request::GetData { path, .. } => count_read(reads, path, length()),
        Request::GetChildren {
            path, with_stat, ..
        } => count_read(reads, path, name_bytes(body.len(), length(), *with_stat)),
        Request::FilteredList(list) if list.is_plain() => {
            count_read(reads, &list.path, name_bytes(body.len(), length(), true));
        }
        Request::MultiRead(ops) => _ = count_multi_read(reads, ops, body),
        _ => {}
    }
}

/// Returns `None` if the reply ends too soon.
#[inline(never)]
fn count_multi_read(reads: &mut Namespaces, ops: &[MultiReadOp<'_>], body: &[u8]) -> Option<()> {
    let mut r = Reader::new(body);
    let buffer_bytes = |r: &mut Reader<'_>| Some(r.buffer().ok()?.map_or(0, <[u8]>::len));
    for MultiReadOp::GetData { path } | MultiReadOp::GetChildren { path } in ops {
        let bytes = match result_header(&mut r)?.0 {
            op_code::GET_DATA => {
                let bytes = buffer_bytes(&mut r)?;
                r.take(STAT_BYTES).ok()?;
                bytes
            }
            op_code::GET_CHILDREN => {
                let children = 0..r.i32().ok()?;
                children.map(|_| buffer_bytes(&mut r)).sum::<Option<_>>()?
            }
            _ => {
                r.i32().ok()?;
                continue;
            }
        };
        count_read(reads, path.as_deref()?, bytes);
    }
    Some(())
}

/// Reads the operation and the error code before a result in the reply to a multi.
fn result_header(r: &mut Reader<'_>) -> Option<(i32, ErrorCode)> {
    let (op, _is_end) = (r.i32().ok()?, r.bool().ok()?);
    Some((op, ErrorCode(r.i32().ok()?)))
}

/// The namespace of each operation in a write that a quota may refuse, each followed by a slash.
/// It's kept until the reply, because neither a refused transaction nor its reply has a path.
#[derive(Debug)]
pub(crate) struct QuotaNamespaces(String);

impl QuotaNamespaces {
    /// The namespace whose quota has refused the write, according to its reply's code and frame.
    // Compat: C-445 in differences.md: Apache counts on the leader, when it prepares the write.
    pub(super) fn refused(&self, op: i32, code: ErrorCode, reply: &[u8]) -> Option<&str> {
        let mut names = self.0.split('/');
        if !matches!(op, op_code::MULTI | op_code::KEEPER_MULTI) {
            return names.next().filter(|_| code == ErrorCode::QUOTA_EXCEEDED);
        }
        // If a multi fails, each of its results is an error.
        let mut r = Reader::new(reply.get(BODY..)?);
        for name in names {
            match result_header(&mut r)? {
                (op_code::ERROR, ErrorCode::QUOTA_EXCEEDED) => return Some(name),
                (op_code::ERROR, _) => r.i32().ok()?,
                _ => return None,
            };
        }
        None
    }
}

/// Whether there may be a quota. Only the upper bound is used, because the items are expensive.
#[inline]
fn has_quotas(state: &State) -> bool {
    state.quota_usages().size_hint().1 != Some(0)
}
