//! How a client's session handles packets from the server: it matches replies with their requests,
//! delivers watch events, and processes the results of authentication.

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
            Phase::AwaitHandshake { link: current, .. } if current == link => {
                self.on_handshake(now, packet, effects);
            }
            Phase::LoggingIn { link: current, .. } if current == link => {
                self.last_received = now;
                self.on_login_reply(now, packet, effects);
            }
            Phase::Connected { link: current, .. } if current == link => {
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
            XID_PING => {
                self.mark_events_received(header.zxid);
                self.on_ping_reply(now);
            }
            XID_AUTH => self.on_auth_reply(header.err, effects),
            _ => {
                self.mark_events_received(header.zxid);
                self.lease.on_progress(now);
                match self.take_sent(header) {
                    Some(sent) => self.on_reply(now, header, body, sent, effects),
                    None => self.drop_connection(now, link, effects),
                }
            }
        }
    }

    /// Records that all watch events up to this zxid have arrived. The zxid of a reply proves that,
    /// because servers send events before any reply that reflects the change. The zxid of an event
    /// doesn't, since more events of the same transaction may follow. Does nothing while watches
    /// are being restored after a reconnect, because their replayed events are still to come.
    fn mark_events_received(&mut self, zxid: Zxid) {
        if self.set_watches_pending == 0 && zxid > self.events_received_upto {
            self.events_received_upto = zxid;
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
        let index = self.sent.iter().position(|sent| sent.xid == header.xid)?;
        self.sent.remove(index)
    }

    /// Delivers a watch event to its watchers. Returns `None` if the event can't be decoded.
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
                self.mark_events_received(Zxid(zxid.0 - 1));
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
        let index = self.auths_sent.pop_front();
        if err != ErrorCode::OK {
            self.end(SessionState::AuthFailed, ErrorKind::AuthFailed, effects);
            return;
        }
        let auth = index.and_then(|index| self.auths.get_mut(index));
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
        match sent.kind {
            RequestKind::Call {
                id,
                retry_frame,
                watch,
                unwatch,
                is_awaited,
                ..
            } => {
                let is_unknown_op = header.err == ErrorCode::UNIMPLEMENTED && retry_frame.is_some();
                let watcher = watch.as_ref().map(|watch| watch.watcher);
                let is_watching = watch.is_some_and(|watch| self.set_watch(header.err, *watch));
                if let Some(watcher) = watcher
                    && is_watching
                    && !is_awaited
                {
                    self.on_unwatch(watcher, effects);
                }
                if let (Some(unwatch), ErrorCode::OK) = (unwatch, header.err) {
                    let (watch_kind, path) = *unwatch;
                    for watcher in self.watches.remove_all(watch_kind, &path) {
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
                        // A server that requires a login hasn't executed the request.
                        sent: code != ErrorCode::SESSION_CLOSED_REQUIRE_SASL_AUTH,
                    }),
                };
                let login_required = result.as_ref().err().filter(|it| !it.sent).cloned();
                effects.push(Effect::Tell(Notice::Completed {
                    call: id,
                    result,
                    zxid: header.zxid,
                    is_watching: is_watching && is_awaited,
                }));
                if let Some(failure) = &login_required {
                    self.fail_or_requeue_sent(failure, effects);
                }
                self.prune_deadlines();
                match self.link() {
                    // A server that doesn't know an operation, or demands a login, closes the
                    // connection after this reply. Reconnect now, before more requests are sent and
                    // lost. (Servers know all writes; for a write, UNIMPLEMENTED means that the
                    // operation is disabled, and the connection stays open.)
                    Some(link) if is_unknown_op || login_required.is_some() => {
                        self.drop_connection(now, link, effects);
                    }
                    _ => self.send_queued(effects),
                }
            }
            RequestKind::SetWatches { gap_watchers } => {
                self.on_watches_set(header, gap_watchers, effects)
            }
            RequestKind::Extensions(group) => self.on_extensions(group, header.err, effects),
            RequestKind::Renewal => {
                self.on_renewal_reply(now, &body, effects);
                self.send_queued(effects);
            }
            RequestKind::FireAndForget => {}
            RequestKind::Close => {
                self.on_close_reply(effects);
            }
        }
    }

    fn on_watches_set(
        &mut self,
        header: ReplyHeader,
        gap_watchers: Vec<WatcherId>,
        effects: &mut Vec<Effect>,
    ) {
        self.set_watches_pending = self.set_watches_pending.saturating_sub(1);
        // RooKeeper's reply to setWatches only echoes the zxid that we sent. But the reply comes
        // after all replayed events, so the events are complete up to the highest zxid seen.
        self.mark_events_received(self.zxid_seen.max(header.zxid));
        for watcher in gap_watchers {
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
        let Phase::Connected { link: current, .. } = self.phase else {
            self.on_garbage(now, link, head, effects);
            return;
        };
        if current != link {
            return;
        }
        self.last_received = now;
        let header = ReplyHeader::split(head).map(|(header, _)| header);
        let sent = header.and_then(|header| self.take_sent(header));
        match (header, sent) {
            (
                Some(header),
                Some(Sent {
                    kind: RequestKind::Call { id, watch, .. },
                    ..
                }),
            ) => {
                self.mark_events_received(header.zxid);
                if let Some(watch) = watch {
                    self.set_watch(header.err, *watch);
                }
                let why = ErrorKind::TooLarge {
                    bytes,
                    limit: self.options.max_reply_bytes,
                };
                complete(id, Err(Failure { why, sent: true }), effects);
                self.prune_deadlines();
                self.send_queued(effects);
            }
            _ => self.drop_connection(now, link, effects),
        }
    }
}
