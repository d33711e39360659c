//! Incoming packets: replies, watch events and the results of authentication.

use bytes::Bytes;
use roo_proto::error_code::ErrorCode;
use roo_proto::ids::{Time, Zxid};
use roo_proto::reply::decode::{self, ReplyHeader};
use roo_proto::reply::{EventType, HEADER_SIZE, XID_AUTH, XID_NOTIFICATION, XID_PING};

use super::requests::complete;
use super::sent::{RequestKind, Sent};
use super::watches::{Table, WatchedBy};
use super::{Effect, Failure, LinkId, NewWatch, Notice, Phase, Reply, Session, WatcherId};
use crate::error::ErrorKind;
use crate::event::{EventKind, WatchEnd};
use crate::state::SessionState;

impl WatchedBy {
    /// The kind of watch that the server has set; `exists` says whether the node exists.
    pub(super) const fn table(self, exists: bool) -> Table {
        match self {
            Self::Exists if !exists => Table::Exist,
            Self::Exists | Self::GetData => Table::Data,
            Self::GetChildren => Table::Child,
            Self::Persistent => Table::Persistent,
            Self::PersistentRecursive => Table::Recursive,
        }
    }
}

impl Session {
    pub(super) fn on_received(
        &mut self,
        now: Time,
        link: LinkId,
        packet: &Bytes,
        effects: &mut Vec<Effect>,
    ) {
        match self.phase {
            Phase::AwaitHandshake { link: l, .. } if l == link => {
                self.on_handshake(now, packet, effects);
            }
            Phase::LoggingIn { link: l, .. } if l == link => {
                self.last_received = now;
                self.on_login_reply(now, packet, effects);
            }
            Phase::Connected { link: l, .. } if l == link => {
                self.last_received = now;
                let Some((header, _)) = ReplyHeader::split(packet) else {
                    self.drop_connection(now, link, effects);
                    return;
                };
                self.on_packet(now, link, header, packet.slice(HEADER_SIZE..), effects);
            }
            _ => {}
        }
    }

    fn on_packet(
        &mut self,
        now: Time,
        link: LinkId,
        header: ReplyHeader,
        body: Bytes,
        effects: &mut Vec<Effect>,
    ) {
        if header.zxid > self.zxid_seen {
            self.zxid_seen = header.zxid;
        }
        match header.xid {
            XID_NOTIFICATION => {
                if self.on_event(header.zxid, &body, effects).is_none() {
                    self.drop_connection(now, link, effects);
                }
            }
            XID_PING => self.see(header.zxid),
            XID_AUTH => self.on_auth_reply(header.err, effects),
            _ => {
                self.see(header.zxid);
                match self.take_sent(header) {
                    Some(sent) => self.on_reply(now, header, body, sent, effects),
                    None => self.drop_connection(now, link, effects),
                }
            }
        }
    }

    /// Records that all watch events up to this zxid have arrived: servers send events before any
    /// reply that reflects the change. The zxid of an event itself isn't enough, since more events
    /// of the same transaction may follow. Nothing counts while watches are being set again: their
    /// events are still to come.
    fn see(&mut self, zxid: Zxid) {
        if self.set_watches_pending == 0 && zxid > self.zxid_relative {
            self.zxid_relative = zxid;
        }
    }

    /// Finds the request for a reply. Replies arrive in the order of the requests; only the error
    /// for an unknown operation may come earlier.
    fn take_sent(&mut self, header: ReplyHeader) -> Option<Sent> {
        if self.sent.front().is_some_and(|sent| sent.xid == header.xid) {
            return self.sent.pop_front();
        }
        if header.err != ErrorCode::UNIMPLEMENTED {
            return None;
        }
        let at = self.sent.iter().position(|sent| sent.xid == header.xid)?;
        self.sent.remove(at)
    }

    fn on_event(&mut self, zxid: Zxid, body: &[u8], effects: &mut Vec<Effect>) -> Option<()> {
        let (kind, path) = decode::watch_event(body).ok()?;
        let kind = match kind {
            EventType::NodeCreated => EventKind::Created,
            EventType::NodeDeleted => EventKind::Deleted,
            EventType::NodeDataChanged => EventKind::DataChanged,
            EventType::NodeChildrenChanged => EventKind::ChildrenChanged,
        };
        let zxid = (zxid > Zxid::ZERO).then_some(zxid);
        if let Some(zxid) = zxid {
            if self.set_watches_pending == 0 {
                self.see(Zxid(zxid.0 - 1));
                self.last_events.advance_to(zxid);
            }
            if self.last_events.is_duplicate(zxid, kind, &path) {
                return Some(());
            }
        }
        for (watcher, is_last) in self.watches.fire(kind, &path, zxid) {
            effects.push(Effect::Tell(Notice::Fired {
                watcher,
                kind,
                path: path.clone().into_owned(),
                zxid,
                is_last,
            }));
        }
        Some(())
    }

    fn on_auth_reply(&mut self, err: ErrorCode, effects: &mut Vec<Effect>) {
        let at = self.auths_sent.pop_front();
        if err != ErrorCode::OK {
            self.end(SessionState::AuthFailed, ErrorKind::AuthFailed, effects);
            return;
        }
        let auth = at.and_then(|at| self.auths.get_mut(at));
        if let Some(call) = auth.and_then(|auth| auth.call.take()) {
            let reply = Reply {
                zxid: Zxid::ZERO,
                body: Bytes::new(),
            };
            complete(call, Ok(reply), effects);
        }
    }

    fn on_reply(
        &mut self,
        now: Time,
        header: ReplyHeader,
        body: Bytes,
        sent: Sent,
        effects: &mut Vec<Effect>,
    ) {
        match sent.what {
            RequestKind::Call {
                id,
                repeat,
                watch,
                unwatch,
                is_wanted,
                ..
            } => {
                let is_unknown = header.err == ErrorCode::UNIMPLEMENTED && repeat.is_some();
                let watcher = watch.as_ref().map(|watch| watch.watcher);
                let is_watching = watch.is_some_and(|watch| self.set_watch(header.err, *watch));
                if let Some(watcher) = watcher
                    && is_watching
                    && !is_wanted
                {
                    self.on_unwatch(now, watcher, effects);
                }
                if let (Some(unwatch), ErrorCode::OK) = (unwatch, header.err) {
                    let (what, path) = *unwatch;
                    for watcher in self.watches.remove_all(what, &path) {
                        let end = WatchEnd::Removed;
                        effects.push(Effect::Tell(Notice::WatchEnded { watcher, end }));
                    }
                }
                let result = match header.err {
                    ErrorCode::OK => Ok(Reply {
                        zxid: header.zxid,
                        body,
                    }),
                    code => Err(Failure {
                        why: ErrorKind::from_code(code),
                        // A server that demands a login doesn't look at other requests.
                        sent: code != ErrorCode::SESSION_CLOSED_REQUIRE_SASL_AUTH,
                    }),
                };
                let ignored = result.as_ref().err().filter(|it| !it.sent).cloned();
                effects.push(Effect::Tell(Notice::Completed {
                    call: id,
                    result,
                    zxid: header.zxid,
                    is_watching: is_watching && is_wanted,
                }));
                if let Some(failure) = &ignored {
                    self.lose_sent(failure, effects);
                }
                self.forget_deadlines();
                match self.link() {
                    // A server that doesn't know an operation, or demands a login, closes the
                    // connection after this reply. Reconnect now, before more requests are sent and
                    // lost. (Servers know all writes; for a write, UNIMPLEMENTED means that the
                    // operation is disabled, and the connection stays open.)
                    Some(link) if is_unknown || ignored.is_some() => {
                        self.drop_connection(now, link, effects);
                    }
                    _ => self.send_queued(now, effects),
                }
            }
            RequestKind::SetWatches { notified } => self.on_watches_set(header, notified, effects),
            RequestKind::Extensions(group) => self.on_extensions(now, group, header.err, effects),
            RequestKind::Forgotten => {}
            RequestKind::Close => {
                self.closed_by_server(effects);
            }
        }
    }

    fn on_watches_set(
        &mut self,
        header: ReplyHeader,
        notified: Vec<WatcherId>,
        effects: &mut Vec<Effect>,
    ) {
        self.set_watches_pending = self.set_watches_pending.saturating_sub(1);
        // RooKeeper's reply only repeats our zxid, but it follows all replayed events.
        self.see(self.zxid_seen.max(header.zxid));
        for watcher in notified {
            self.watches.end_gap(watcher);
            if let Some(path) = self.watches.path(watcher) {
                effects.push(Effect::Tell(Notice::Fired {
                    watcher,
                    kind: EventKind::Gap,
                    path: path.to_owned(),
                    zxid: None,
                    is_last: false,
                }));
            }
        }
    }

    /// Registers a watch if the server has set it, and returns whether it has.
    fn set_watch(&mut self, err: ErrorCode, watch: NewWatch) -> bool {
        let is_set = match err {
            ErrorCode::OK => true,
            ErrorCode::NO_NODE => watch.by == WatchedBy::Exists,
            _ => false,
        };
        if is_set {
            let table = watch.by.table(err == ErrorCode::OK);
            self.watches.add(watch.watcher, table, watch.path);
        }
        is_set
    }

    /// Handles a reply that exceeds the size limit: its call fails, but the connection stays open.
    pub(super) fn on_too_large(
        &mut self,
        now: Time,
        link: LinkId,
        head: &[u8],
        bytes: usize,
        effects: &mut Vec<Effect>,
    ) {
        let Phase::Connected { link: l, .. } = self.phase else {
            self.on_garbage(now, link, head, effects);
            return;
        };
        if l != link {
            return;
        }
        self.last_received = now;
        let header = ReplyHeader::split(head).map(|(header, _)| header);
        let sent = header.and_then(|header| self.take_sent(header));
        match (header, sent) {
            (
                Some(header),
                Some(Sent {
                    what: RequestKind::Call { id, watch, .. },
                    ..
                }),
            ) => {
                self.see(header.zxid);
                if let Some(watch) = watch {
                    self.set_watch(header.err, *watch);
                }
                let why = ErrorKind::TooLarge {
                    bytes,
                    limit: self.options.max_reply_bytes,
                };
                complete(id, Err(Failure { why, sent: true }), effects);
                self.forget_deadlines();
                self.send_queued(now, effects);
            }
            _ => self.drop_connection(now, link, effects),
        }
    }
}
