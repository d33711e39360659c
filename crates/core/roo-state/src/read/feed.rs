//! Answers requests for the changes in a subtree; see [`roo_proto::feed`].

use alloc::vec::Vec;

use roo_proto::acl::{Id, PERM_ADMIN, PERM_READ};
use roo_proto::error_code::ErrorCode;
use roo_proto::feed::{ChangeKind, FeedRequest, NOW, Status};
use roo_proto::ids::Zxid;
use roo_proto::stat::Stat;
use roo_proto::{jute, path, reply};

use super::{put_acl, put_count_at};
use crate::acl_table::AclId;
use crate::history::Entry;
use crate::state::State;

/// The size from which on a reply takes no more changes. Clients reject long replies.
const REPLY_BYTES: usize = 512 * 1024;

/// The work that one request, or one step of a replay, may cause.
pub(super) const HISTORY_STEP: usize = 50_000;

/// The work of examining a change in the history, in the server's unit of about 10 ns.
pub(super) const fn work_of_change(path: &str) -> usize {
    2 + path.len() / 32
}

/// What a request for the feed has led to.
#[derive(Clone, Copy, Debug)]
pub struct Served {
    /// The reply's status; `None` if the request was invalid.
    pub status: Option<Status>,
    /// The work of examining the history, in units of about 10 ns.
    pub work: usize,
}

/// Appends the reply to the request for the feed that is in `body`.
pub fn serve_feed(state: &State, ids: &[Id], xid: i32, body: &[u8], out: &mut Vec<u8>) -> Served {
    let mark = reply::begin(out, xid);
    let mut feed = Feed {
        state,
        ids,
        work: 0,
    };
    let answer = match FeedRequest::decode(body) {
        Err(_) => Err(ErrorCode::MARSHALLING_ERROR),
        Ok(_) if !state.history.is_on() => Err(ErrorCode::UNIMPLEMENTED),
        Ok(request) if &*request.path != "/" && !path::is_loadable(&request.path) => {
            Err(ErrorCode::BAD_ARGUMENTS)
        }
        Ok(request) => Ok(feed.answer(&request, out)),
    };
    let code = answer.err().unwrap_or(ErrorCode::OK);
    reply::finish(out, mark, state.last_zxid(), code);
    Served {
        status: answer.ok(),
        work: feed.work,
    }
}

struct Feed<'a> {
    state: &'a State,
    ids: &'a [Id],
    work: usize,
}

/// Where a reply ends.
struct End {
    status: Status,
    position: Zxid,
    /// The number of the next entry, if that continues a transaction.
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
        let (history, last, after) = (&self.state.history, self.state.last_zxid(), request.after);
        let start = out.len();
        jute::put_count(out, 0);
        let resumed = self.resumed(request);
        let end = if after == NOW {
            End::at(last, Status::Current)
        } else if after > last {
            End::at(after, Status::Behind)
        } else {
            let from = resumed.unwrap_or_else(|| history.number_after(after));
            let is_complete = history.is_complete(&request.path, after);
            let end = is_complete.then(|| self.put_changes(request, from, start, out));
            end.flatten().unwrap_or_else(|| {
                out.truncate(start + size_of::<i32>());
                End::at(after, Status::Gone)
            })
        };
        out.push(end.status as u8);
        jute::put_i64(out, end.position.0);
        jute::put_bool(out, resumed.is_some());
        let resume = end
            .resume
            .map(|next| [history.id, next].map(u64::to_be_bytes));
        jute::put_buffer(
            out,
            Some(resume.as_ref().map_or(&[], |it| it.as_flattened())),
        );
        end.status
    }

    /// The entry at which a request continues a transaction, if this server can.
    fn resumed(&self, request: &FeedRequest<'_>) -> Option<u64> {
        let history = &self.state.history;
        let number = request.resume.strip_prefix(&history.id.to_be_bytes())?;
        let number = u64::from_be_bytes(number.try_into().ok()?);
        (history.entry(number)?.zxid > request.after).then_some(number)
    }

    /// Appends changes to the list that begins at `start`; `None` if the data of one is gone.
    fn put_changes(
        &mut self,
        request: &FeedRequest<'_>,
        from: u64,
        start: usize,
        out: &mut Vec<u8>,
    ) -> Option<End> {
        let history = &self.state.history;
        let max_bytes = usize::try_from(request.max_bytes).map_or(0, |it| it.min(REPLY_BYTES));
        let mut end = End::at(self.state.last_zxid(), Status::Current);
        let (mut number, mut count) = (from, 0);
        let (mut complete, mut current) = (request.after, None);
        while let Some(entry) = history.entry(number) {
            let continues = current == Some(entry.zxid);
            if !continues {
                complete = current.unwrap_or(complete);
                current = Some(entry.zxid);
            }
            let path = history.path(entry);
            let before = out.len();
            let is_put = path::is_under(path, &request.path)
                && self.put_change(request, entry, path, out)?;
            // Only a change that is alone in its reply may exceed the size.
            let is_full = is_put && count > 0 && out.len() - start > max_bytes;
            if is_full || (number > from && self.work > HISTORY_STEP) {
                out.truncate(before);
                end = End::at(complete, Status::More);
                end.resume = continues.then_some(number);
                break;
            }
            self.work += work_of_change(path);
            count += usize::from(is_put);
            number += 1;
        }
        put_count_at(out, start, count);
        Some(end)
    }

    /// Appends what the client may see of a change. Returns whether that is anything; `None` if its
    /// data is gone.
    fn put_change(
        &mut self,
        request: &FeedRequest<'_>,
        entry: &Entry,
        path: &str,
        out: &mut Vec<u8>,
    ) -> Option<bool> {
        let (state, ids) = (self.state, self.ids);
        self.work += 8 * (1 + ids.len());
        let may_read = |acl| state.permitted(acl, PERM_READ, ids);
        let has_other = entry.kind != ChangeKind::DataChanged;
        if !(may_read(entry.acl) || (has_other && may_read(entry.other_acl))) {
            return Some(false);
        }
        let content = state.history.content(entry)?;
        jute::put_i64(out, entry.zxid.0);
        out.push(entry.kind as u8);
        jute::put_string(out, path);
        let node = content.node;
        let node = node.filter(|(stat, _)| self.permits(entry.acl, PERM_READ, path, stat));
        jute::put_bool(out, node.is_some());
        if let Some((stat, data)) = node {
            jute::put_buffer(out, data);
            stat.encode(out);
            let is_admin = self.permits(entry.acl, PERM_ADMIN, path, &stat);
            put_acl(out, state.history.acl(entry.acl), is_admin);
        }
        let above = path::split(path).map_or("/", |(parent, _)| parent);
        let parent = content.parent.filter(|stat| {
            path != request.path && self.permits(entry.other_acl, PERM_READ, above, stat)
        });
        jute::put_bool(out, parent.is_some());
        if let Some(stat) = parent {
            stat.encode(out);
        }
        Some(true)
    }

    /// Whether the client had a permission at the time of a change, and hasn't lost it since. Nodes are
    /// often created first and protected later.
    fn permits(&self, acl: AclId, perms: i32, path: &str, stat: &Stat) -> bool {
        let permitted = |acl| self.state.permitted(acl, perms, self.ids);
        let latest = self.state.history.latest_acl(path, stat.czxid);
        permitted(acl) && latest.is_none_or(permitted)
    }
}
