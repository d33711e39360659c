//! Serves the change feed: returns the changes in a subtree from the change buffer. The protocol is
//! described in [`roo_proto::feed`].

use alloc::vec::Vec;

use roo_proto::acl::{Id, PERM_ADMIN, PERM_READ};
use roo_proto::error_code::ErrorCode;
use roo_proto::feed::{ChangeKind, FeedRequest, Fingerprint, NOW, Status};
use roo_proto::ids::Zxid;

use roo_proto::{jute, path, reply};

use super::past_access::PastAccess;
use super::{put_acl, put_count_at};
use crate::change_buffer::Entry;
use crate::state::State;

/// The maximum size of a reply's changes in bytes, because clients reject long replies.
const REPLY_BYTES: usize = 512 * 1024;

/// The maximum work, in units of about 10 ns, for one feed request or one step of replaying missed
/// watch events.
pub(super) const MAX_WORK_PER_STEP: usize = 50_000;

/// The estimated cost of examining one buffered change, in units of about 10 ns.
pub(super) const fn work_of_change(path: &str) -> usize {
    2 + path.len() / 32
}

/// The outcome of a feed request.
#[derive(Clone, Copy, Debug)]
pub struct FeedOutcome {
    /// The reply's status; `None` if the request was invalid.
    pub status: Option<Status>,
    /// The estimated cost of scanning the change buffer, in units of about 10 ns.
    pub work: usize,
}

/// Decodes the feed request in `body`, and appends the reply to `out`.
pub fn serve_feed(
    state: &State,
    ids: &[Id],
    xid: i32,
    body: &[u8],
    out: &mut Vec<u8>,
) -> FeedOutcome {
    let mark = reply::begin(out, xid);
    let mut feed = Feed {
        state,
        ids,
        work: 0,
        zxids: Vec::new(),
    };
    let answer = match FeedRequest::decode(body) {
        Err(_) => Err(ErrorCode::MARSHALLING_ERROR),
        Ok(_) if !state.change_buffer.is_enabled() => Err(ErrorCode::UNIMPLEMENTED),
        Ok(request) if &*request.path != "/" && !path::is_loadable(&request.path) => {
            Err(ErrorCode::BAD_ARGUMENTS)
        }
        Ok(request) => Ok(feed.answer(&request, out)),
    };
    let code = answer.err().unwrap_or(ErrorCode::OK);
    reply::finish(out, mark, state.last_zxid(), code);
    FeedOutcome {
        status: answer.ok(),
        work: feed.work,
    }
}

struct Feed<'a> {
    state: &'a State,
    ids: &'a [Id],
    work: usize,
    /// The zxid of each change in the reply.
    zxids: Vec<Zxid>,
}

/// The trailer of a reply, which tells the client where to continue.
struct End {
    status: Status,
    position: Zxid,
    /// The number of the next change-buffer entry, if the reply ends in the middle of a
    /// transaction.
    resume: Option<u64>,
}

impl End {
    const fn at(position: Zxid, status: Status) -> Self {
        Self {
            status,
            position,
            resume: None,
        }
    }
}

impl Feed<'_> {
    fn answer(&mut self, request: &FeedRequest<'_>, out: &mut Vec<u8>) -> Status {
        let (buffer, last, after) = (
            &self.state.change_buffer,
            self.state.last_zxid(),
            request.after,
        );
        let start = out.len();
        jute::put_count(out, 0);
        let resumed = self.resume_entry(request);
        let end = if after == NOW {
            End::at(last, Status::Current)
        } else if after > last {
            End::at(after, Status::Behind)
        } else {
            let from = resumed.unwrap_or_else(|| buffer.number_after(after));
            let is_complete = buffer.is_complete(&request.path, after)
                && buffer.fingerprints.contains(after, request.fingerprint);
            let end = is_complete.then(|| self.put_changes(request, from, start, out));
            end.flatten().unwrap_or_else(|| {
                out.truncate(start + size_of::<i32>());
                self.zxids.clear();
                End::at(after, Status::Gone)
            })
        };
        out.push(end.status as u8);
        jute::put_i64(out, end.position.0);
        jute::put_bool(out, resumed.is_some());
        let resume = end
            .resume
            .map(|next| [buffer.id, next].map(u64::to_be_bytes));
        jute::put_buffer(
            out,
            Some(resume.as_ref().map_or(&[], |it| it.as_flattened())),
        );
        let fingerprint = |zxid| buffer.fingerprints.get(zxid).unwrap_or_default();
        let unchanged = request.fingerprint.filter(|_| end.position == after);
        unchanged
            .unwrap_or_else(|| fingerprint(end.position))
            .encode(out);
        for zxid in &self.zxids {
            fingerprint(*zxid).encode(out);
        }
        end.status
    }

    /// The entry number in the request's resume token; `None` unless the token is valid for this
    /// server's change buffer.
    fn resume_entry(&self, request: &FeedRequest<'_>) -> Option<u64> {
        let buffer = &self.state.change_buffer;
        let number = request.resume.strip_prefix(&buffer.id.to_be_bytes())?;
        let number = u64::from_be_bytes(number.try_into().ok()?);
        (buffer.entry(number)?.zxid > request.after).then_some(number)
    }

    /// Appends the changes from entry `from` on to the list at offset `start` of `out`. Returns
    /// `None` if a change's data has been evicted.
    fn put_changes(
        &mut self,
        request: &FeedRequest<'_>,
        from: u64,
        start: usize,
        out: &mut Vec<u8>,
    ) -> Option<End> {
        let buffer = &self.state.change_buffer;
        let max_bytes = usize::try_from(request.max_bytes).map_or(0, |it| it.min(REPLY_BYTES));
        let mut end = End::at(self.state.last_zxid(), Status::Current);
        let mut number = from;
        let (mut last_complete, mut current) = (request.after, None);
        while let Some(entry) = buffer.entry(number) {
            let is_same_txn = current == Some(entry.zxid);
            if !is_same_txn {
                last_complete = current.unwrap_or(last_complete);
                current = Some(entry.zxid);
            }
            let path = buffer.path(entry);
            let before = out.len();
            let is_appended = path::is_under(path, &request.path)
                && self.put_change(request, number, entry, path, out)?;
            let bytes = out.len() - start + (self.zxids.len() + 1) * size_of::<Fingerprint>();
            // The first change is always sent, even if it exceeds `max_bytes`.
            let is_full = is_appended && !self.zxids.is_empty() && bytes > max_bytes;
            if is_full || (number > from && self.work > MAX_WORK_PER_STEP) {
                out.truncate(before);
                end = End::at(last_complete, Status::More);
                end.resume = is_same_txn.then_some(number);
                break;
            }
            self.work += work_of_change(path);
            self.zxids.extend(is_appended.then_some(entry.zxid));
            number += 1;
        }
        put_count_at(out, start, self.zxids.len());
        Some(end)
    }

    /// Appends the parts of a change that the client may read. Returns whether anything was
    /// appended, or `None` if the change's data has been evicted.
    fn put_change(
        &mut self,
        request: &FeedRequest<'_>,
        number: u64,
        entry: &Entry,
        path: &str,
        out: &mut Vec<u8>,
    ) -> Option<bool> {
        let (state, ids) = (self.state, self.ids);
        self.work += 8 * (1 + ids.len());
        let may_read = |acl| state.permits_buffered(acl, PERM_READ, ids);
        let has_other_acl = entry.kind != ChangeKind::DataChanged;
        let mut access = PastAccess {
            state,
            ids,
            number,
            work: &mut self.work,
        };
        let is_readable = may_read(entry.acl) && access.permits(path, PERM_READ);
        let is_discoverable = access.may_discover(&request.path, path);
        // A reader must learn that its root is gone or closed, which `exists` would tell it, too.
        let has_event = if has_other_acl {
            (is_discoverable || path == request.path)
                && (may_read(entry.acl) || may_read(entry.other_acl))
        } else {
            is_discoverable && is_readable
        };
        if !has_event {
            return Some(false);
        }
        let content = state.change_buffer.content(entry)?;
        jute::put_i64(out, entry.zxid.0);
        out.push(entry.kind as u8);
        jute::put_string(out, path);
        let node = content
            .node
            .filter(|_| is_readable && is_discoverable && !access.is_closed_since(path));
        jute::put_bool(out, node.is_some());
        if let Some((stat, data)) = node {
            jute::put_buffer(out, data);
            stat.encode(out);
            let is_admin = state.permits_buffered(entry.acl, PERM_ADMIN, ids)
                && access.permits(path, PERM_ADMIN);
            put_acl(out, state.change_buffer.acl(entry.acl), is_admin);
        }
        let parent = content.parent.filter(|_| path != request.path);
        jute::put_bool(out, parent.is_some());
        if let Some(stat) = parent {
            stat.encode(out);
        }
        Some(true)
    }
}
