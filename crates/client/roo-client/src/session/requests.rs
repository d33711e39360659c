//! What a client's session sends to the server: the application's calls, authentication, and
//! the watches that it sets again after a reconnect.

use bytes::Bytes;
use roo_proto::ids::{SessionId, Time, Zxid};
use roo_proto::reply::{XID_AUTH, XID_REPLAY_WATCHES};
use roo_proto::request::Request;

use super::extensions::{Extensions, NextCall};
use super::sent::{Auth, RequestKind, Sent};
use super::watches::{Removed, Unwatching};
use super::{
    Call, CallId, Effect, Failure, LinkId, Notice, PendingClose, Phase, Secret, Session, WatcherId,
};
use crate::error::ErrorKind;
use crate::state::SessionState;

impl Session {
    /// Starts using a new connection: authenticates, sets the watches again, then sends the queued
    /// calls.
    pub(super) fn send_initial_requests(&mut self, effects: &mut Vec<Effect>) {
        for index in 0..self.auths.len() {
            self.send_auth(index, effects);
        }
        self.extensions = Extensions::default();
        self.watches.begin_gap();
        let mut packets = Vec::new();
        for batch in self.watches.batches(self.events_received_upto.0) {
            packets.push((
                frame(&Request::SetWatches(batch.watches), XID_REPLAY_WATCHES),
                batch.gap_watchers,
            ));
        }
        self.set_watches_pending = packets.len();
        self.last_events.on_reconnect();
        for (frame, gap_watchers) in packets {
            let kind = RequestKind::SetWatches { gap_watchers };
            self.sent.push_back(Sent {
                xid: XID_REPLAY_WATCHES,
                kind,
            });
            self.send(frame, effects);
        }
        self.send_queued(effects);
    }

    /// Sends queued calls, up to the limit of calls in flight.
    pub(super) fn send_queued(&mut self, effects: &mut Vec<Effect>) {
        if self.link().is_none() {
            return;
        }
        while self.sent.len() < self.options.max_in_flight.max(1) {
            let Some(next) = self.next_call(effects) else {
                break;
            };
            match next {
                NextCall::Send(call) => self.send_call(call, effects),
                NextCall::Failed => {}
                NextCall::Wait => return,
            }
        }
        let is_close_unsent = self.closing.as_ref().is_some_and(|c| !c.is_sent);
        if is_close_unsent && self.queue.is_empty() {
            self.send_close(effects);
        }
    }

    pub(super) fn link(&self) -> Option<LinkId> {
        match self.phase {
            Phase::Connected { link, .. } => Some(link),
            _ => None,
        }
    }

    pub(super) fn send(&mut self, frame: Bytes, effects: &mut Vec<Effect>) {
        if let Some(link) = self.link() {
            effects.push(Effect::Send { link, frame });
        }
    }

    pub(super) fn allocate_xid(&mut self) -> i32 {
        let xid = self.next_xid;
        self.next_xid = self.next_xid.checked_add(1).unwrap_or(1);
        xid
    }

    pub(super) fn on_submit(&mut self, now: Time, call: Call, effects: &mut Vec<Effect>) {
        if self.closing.is_some() {
            let failure = Failure {
                why: ErrorKind::Closed,
                sent: false,
            };
            complete(call.id, Err(failure), effects);
            return;
        }
        if let Some(timeout) = self.options.request_timeout
            && !call.has_no_timeout
        {
            self.deadlines.push_back((now.after(timeout), call.id));
        }
        self.queue.push_back(call);
        self.send_queued(effects);
    }

    fn send_call(&mut self, call: Call, effects: &mut Vec<Effect>) {
        // A repeated call gets a new xid. Xids only grow, so the server can't confuse the call with
        // an earlier one.
        let xid = self.allocate_xid();
        let (sent, frame) = call.send(xid, &mut self.frames);
        self.sent.push_back(sent);
        self.send(frame, effects);
    }

    pub(super) fn on_authenticate(
        &mut self,
        call: Option<CallId>,
        scheme: &str,
        data: Secret,
        effects: &mut Vec<Effect>,
    ) {
        self.auths.push(Auth::new(scheme, data, call));
        if self.link().is_some() {
            self.send_auth(self.auths.len() - 1, effects);
        }
    }

    fn send_auth(&mut self, index: usize, effects: &mut Vec<Effect>) {
        let Some(auth) = self.auths.get(index) else {
            return;
        };
        let request = Request::Auth {
            scheme: Some(auth.scheme.as_str().into()),
            data: Some(&auth.data.0),
        };
        let frame = frame(&request, XID_AUTH);
        self.auths_sent.push_back(index);
        self.send(frame, effects);
    }

    /// Handles a dropped call: it is removed from the queue if it hasn't been sent.
    pub(super) fn on_cancel(&mut self, call: CallId, effects: &mut Vec<Effect>) {
        if let Some(index) = self.queue.iter().position(|waiting| waiting.id == call) {
            self.queue.remove(index);
            let failure = Failure {
                why: ErrorKind::ConnectionLoss,
                sent: false,
            };
            complete(call, Err(failure), effects);
            return;
        }
        for sent in &mut self.sent {
            if let RequestKind::Call { id, is_awaited, .. } = &mut sent.kind
                && *id == call
            {
                *is_awaited = false;
            }
        }
    }

    /// Handles a dropped watch: it is removed on the server too, unless another watcher needs it.
    pub(super) fn on_unwatch(&mut self, watcher: WatcherId, effects: &mut Vec<Effect>) {
        match self.watches.remove(watcher) {
            Removed::OthersLeft | Removed::Unknown => {}
            Removed::Last(watch_kind, path) => {
                if self.link().is_some() && !self.is_setting_watch(watch_kind, &path) {
                    let watch_kind = self.compatible_watch_kind(watch_kind, &path);
                    let xid = self.allocate_xid();
                    let request = Request::RemoveWatches {
                        path: Some(path.into()),
                        kind: watch_kind as i32,
                    };
                    let frame = frame(&request, xid);
                    self.sent.push_back(Sent {
                        xid,
                        kind: RequestKind::FireAndForget,
                    });
                    self.send(frame, effects);
                }
            }
        }
    }

    /// Chooses the kind to send in a removeWatches request. Servers before 3.9 don't know the kinds
    /// `Persistent` and `PersistentRecursive`, so this returns `Any` instead if there is no other
    /// watch on the path.
    fn compatible_watch_kind(&self, watch_kind: Unwatching, path: &str) -> Unwatching {
        let is_persistent = matches!(
            watch_kind,
            Unwatching::Persistent | Unwatching::PersistentRecursive
        );
        let is_only_watch =
            !self.watches.has_watch_on(path) && !self.is_setting_watch(Unwatching::Any, path);
        if is_persistent && is_only_watch {
            Unwatching::Any
        } else {
            watch_kind
        }
    }

    /// Whether a call in flight sets a watch of this kind on `path`. The server would process a
    /// removal after that call, and remove the new watch too.
    fn is_setting_watch(&self, watch_kind: Unwatching, path: &str) -> bool {
        self.sent.iter().any(|sent| match &sent.kind {
            RequestKind::Call {
                watch: Some(watch), ..
            } => watch.path == path && watch_kind.covers(watch.by.table(true)),
            _ => false,
        })
    }

    pub(super) fn on_close(&mut self, now: Time, call: Option<CallId>, effects: &mut Vec<Effect>) {
        if let Some(closing) = &mut self.closing {
            closing.calls.extend(call);
            return;
        }
        self.end_lease(effects);
        self.closing = Some(PendingClose {
            calls: call.into_iter().collect(),
            until: now.after(self.options.connect_timeout),
            is_sent: false,
        });
        if self.link().is_some() {
            self.send_queued(effects);
        } else if self.status.session == SessionId(0) {
            // No server knows this session, so there's nothing to close.
            self.end(SessionState::Closed, ErrorKind::Closed, effects);
        }
    }

    fn send_close(&mut self, effects: &mut Vec<Effect>) {
        let xid = self.allocate_xid();
        if let Some(closing) = &mut self.closing {
            closing.is_sent = true;
        }
        self.sent.push_back(Sent {
            xid,
            kind: RequestKind::Close,
        });
        self.send(frame(&Request::CloseSession, xid), effects);
    }

    fn timeout_ms(&self) -> u64 {
        u64::try_from(self.status.timeout.as_millis()).unwrap_or(u64::MAX)
    }

    /// When to give up a silent server: after two thirds of the session timeout, which leaves a
    /// third to find another one. Java: `readTimeout`.
    pub(super) fn read_deadline(&self) -> Time {
        Time(
            self.last_received
                .0
                .saturating_add(self.timeout_ms() * 2 / 3),
        )
    }
}

/// Reports a call's result to its caller.
pub(super) fn complete(
    call: CallId,
    result: Result<super::Reply, Failure>,
    effects: &mut Vec<Effect>,
) {
    effects.push(Effect::Tell(Notice::Completed {
        call,
        zxid: result.as_ref().map_or(Zxid::ZERO, |reply| reply.zxid),
        result,
        is_watching: false,
    }));
}

pub(super) fn frame(request: &Request<'_>, xid: i32) -> Bytes {
    let mut frame = Vec::new();
    request.encode_frame(&mut frame, xid);
    frame.into()
}
