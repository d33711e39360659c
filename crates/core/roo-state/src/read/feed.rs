//! Serves the *change feed*, RooKeeper's request for all changes in a subtree after a given zxid
//! (the client's *position*). The protocol is described in [`roo_proto::feed`].
//!
//! The changes come from the *change buffer*, which keeps the latest ones in memory, in *segments*
//! of consecutive transactions. A *fingerprint* tells transactions with the same zxid apart, as
//! after a restore. If a reply ends within a transaction, its *resume token* says where to
//! continue.

use alloc::vec::Vec;
use core::ops::ControlFlow::{self, Break, Continue};

use roo_proto::acl::{Id, PERM_ADMIN, PERM_READ};
use roo_proto::error_code::ErrorCode;
use roo_proto::feed::{ChangeKind, FeedRequest, Fingerprint, NOW, Status};
use roo_proto::ids::{WallTime, Zxid};
use roo_proto::knob::Knob;
use roo_proto::{jute, path, reply};

use super::past_access::PastAccess;
use super::{put_acl, put_count_at};
use crate::change_buffer::fingerprints::agree;
use crate::change_buffer::{Segment, Subtrees};
use crate::state::State;

/// The maximum size of a reply's changes in bytes, because clients reject long replies.
const REPLY_BYTES: usize = 512 * 1024;

/// The maximum work, in units of about 10 ns, for one feed request or one step of replaying missed
/// watch events.
pub(super) const MAX_WORK_PER_STEP: Knob = Knob::new("replay work", 50_000, 3);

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
    now: WallTime,
    out: &mut Vec<u8>,
) -> FeedOutcome {
    let mark = reply::begin(out, xid);
    let mut feed = Feed {
        state,
        ids,
        now,
        work: 0,
        fingerprints: Vec::new(),
        start: out.len(),
        position: (NOW, None),
        is_resumed: false,
        resume: None,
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
    now: WallTime,
    work: usize,
    /// The fingerprint of each change in the reply.
    fingerprints: Vec<Fingerprint>,
    /// Where the list of changes begins in the output.
    start: usize,
    /// The reply has all changes up to here.
    position: (Zxid, Option<Fingerprint>),
    /// Whether the reply begins at the request's resume token.
    is_resumed: bool,
    /// The number of the next entry, if the reply ends in the middle of a transaction.
    resume: Option<u64>,
}

impl Feed<'_> {
    fn answer(&mut self, request: &FeedRequest<'_>, out: &mut Vec<u8>) -> Status {
        let (buffer, last, after) = (
            &self.state.change_buffer,
            self.state.last_zxid(),
            request.after,
        );
        jute::put_count(out, 0);
        self.position = (after, buffer.fingerprints.get(after));
        let status = if after == NOW {
            Status::Current
        } else if after > last {
            Status::Behind
        } else if !buffer.is_complete(&request.path, after) {
            Status::Gone
        } else {
            self.put_segments(request, out)
                .break_value()
                .unwrap_or(Status::Current)
        };
        if status == Status::Current {
            self.position = (last, buffer.fingerprints.get(last));
        } else if status == Status::Gone {
            out.truncate(self.start + size_of::<i32>());
            self.fingerprints.clear();
            self.position = (after, None);
        }
        put_count_at(out, self.start, self.fingerprints.len());
        let (position, fingerprint) = self.position;
        out.push(status as u8);
        jute::put_i64(out, position.0);
        jute::put_bool(out, self.is_resumed);
        let resume = self
            .resume
            .map(|next| [buffer.id, next].map(u64::to_be_bytes));
        jute::put_buffer(
            out,
            Some(resume.as_ref().map_or(&[], |it| it.as_flattened())),
        );
        let unchanged = request.fingerprint.filter(|_| position == after);
        unchanged.or(fingerprint).unwrap_or_default().encode(out);
        self.fingerprints.iter().for_each(|it| it.encode(out));
        status
    }

    /// Appends the changes after the request's position. Breaks unless these were all.
    fn put_segments(
        &mut self,
        request: &FeedRequest<'_>,
        out: &mut Vec<u8>,
    ) -> ControlFlow<Status> {
        let (buffer, subtrees) = (&self.state.change_buffer, Subtrees::of(&request.path));
        let is_in_history = |ours| request.fingerprint.is_none_or(|it| agree(ours, it));
        if !self.position.1.is_some_and(is_in_history) {
            return Break(Status::Gone);
        }
        for segment in buffer.segments_after(request.after) {
            if segment.subtrees.contains(&subtrees) {
                self.put_changes(request, segment, out)?;
            }
            self.work += 1;
            self.position = (segment.last, buffer.fingerprints.get(segment.last));
        }
        Continue(())
    }

    /// The entry number in the request's resume token; `None` unless the token is valid for this
    /// segment of this server's change buffer.
    fn resume_entry(&self, request: &FeedRequest<'_>, segment: &Segment) -> Option<u64> {
        let number = request
            .resume
            .strip_prefix(&self.state.change_buffer.id.to_be_bytes())?;
        let number = u64::from_be_bytes(number.try_into().ok()?);
        (segment.entry(number)?.0.zxid > request.after).then_some(number)
    }

    /// Appends the changes in one segment. Breaks if the reply is full, or a change is gone.
    fn put_changes(
        &mut self,
        request: &FeedRequest<'_>,
        segment: &Segment,
        out: &mut Vec<u8>,
    ) -> ControlFlow<Status> {
        let fingerprints = &self.state.change_buffer.fingerprints;
        let fingerprint = |zxid| fingerprints.get(zxid);
        let max_bytes = usize::try_from(request.max_bytes).map_or(0, |it| it.min(REPLY_BYTES));
        let resumed = self.resume_entry(request, segment);
        self.is_resumed |= resumed.is_some();
        let from = resumed.unwrap_or_else(|| segment.number_after(request.after));
        let (mut number, mut last_complete, mut current) = (from, None, None);
        while let Some((entry, path)) = segment.entry(number) {
            let is_same_txn = current == Some(entry.zxid);
            if !is_same_txn {
                last_complete = current.replace(entry.zxid);
            }
            let before = out.len();
            if path::is_under(path, &request.path)
                && self.put_change(request, segment, number, out).is_none()
            {
                return Break(Status::Gone);
            }
            let is_appended = out.len() > before;
            let bytes =
                out.len() - self.start + (self.fingerprints.len() + 1) * size_of::<Fingerprint>();
            // The first change is always sent, even if it exceeds `max_bytes`.
            let is_full = is_appended && !self.fingerprints.is_empty() && bytes > max_bytes;
            if is_full || (number > from && self.work > MAX_WORK_PER_STEP.get()) {
                out.truncate(before);
                self.position = last_complete.map_or(self.position, |it| (it, fingerprint(it)));
                self.resume = is_same_txn.then_some(number);
                return Break(Status::More);
            }
            self.work += work_of_change(path);
            self.fingerprints
                .extend(is_appended.then(|| fingerprint(entry.zxid).unwrap_or_default()));
            number += 1;
        }
        Continue(())
    }

    /// Appends the parts of a change that the client may read. Returns `None` if it has expired, or its
    /// data is gone.
    fn put_change(
        &mut self,
        request: &FeedRequest<'_>,
        segment: &Segment,
        number: u64,
        out: &mut Vec<u8>,
    ) -> Option<()> {
        let ((entry, path), acls) = (segment.entry(number)?, &segment.acls);
        let (state, ids) = (self.state, self.ids);
        self.work += 8 * (1 + ids.len());
        let may_read = |acl| state.permits_in(acls, acl, PERM_READ, ids);
        let has_other_acl = entry.kind != ChangeKind::DataChanged;
        let mut access = PastAccess {
            state,
            ids,
            number,
            zxid: entry.zxid,
            work: &mut self.work,
        };
        let is_readable = may_read(entry.acl) && access.permits(path, PERM_READ);
        let is_discoverable = access.may_discover(&request.path, path);
        // A client must learn that the top of its subtree was deleted or has become unreadable.
        // That reveals no more than `exists` would.
        let has_event = if has_other_acl {
            (is_discoverable || path == request.path)
                && (may_read(entry.acl) || may_read(entry.other_acl))
        } else {
            is_discoverable && is_readable
        };
        if !has_event {
            return Some(());
        }
        if state.change_buffer.is_expired(entry, self.now) {
            return None;
        }
        let content = segment.content(number)?;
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
            let is_admin = state.permits_in(acls, entry.acl, PERM_ADMIN, ids)
                && access.permits(path, PERM_ADMIN);
            put_acl(out, acls.list(entry.acl), is_admin);
        }
        let parent = content.parent.filter(|_| path != request.path);
        jute::put_bool(out, parent.is_some());
        if let Some(stat) = parent {
            stat.encode(out);
        }
        Some(())
    }
}
