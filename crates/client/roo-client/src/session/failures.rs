//! Decides which of the application's pending calls fail, and with which error, when the client
//! loses its connection, a call times out, or the session ends.

use bytes::Bytes;
use roo_proto::ids::Time;

use super::lease::LeaseStage;
use super::requests::complete;
use super::sent::{RequestKind, Sent};
use super::{Call, Effect, Event, Failure, Notice, OnLoss, Phase, Reply, Session};
use crate::error::ErrorKind;
use crate::event::WatchEnd;
use crate::state::SessionState;

impl Session {
    /// Handles the calls in flight when the connection is lost. Repeatable ones go back to the
    /// front of the queue, in the same order; the others fail with `failure`.
    pub(super) fn fail_or_requeue_sent(&mut self, failure: &Failure, effects: &mut Vec<Effect>) {
        self.auths_sent.clear();
        let mut retries = Vec::new();
        for Sent { kind, .. } in std::mem::take(&mut self.sent) {
            match kind {
                RequestKind::Call {
                    id,
                    retry_frame,
                    watch,
                    unwatch,
                    is_awaited,
                    has_no_timeout,
                } => match retry_frame {
                    Some(frame) if is_awaited => retries.push(Call {
                        id,
                        frame,
                        was_sent: true,
                        on_loss: OnLoss::Repeat,
                        watch,
                        unwatch,
                        has_no_timeout,
                    }),
                    _ => complete(id, Err(failure.clone()), effects),
                },
                RequestKind::Close => {
                    // Some servers close the connection before they reply. Ask the next server to
                    // close the session.
                    if let Some(closing) = &mut self.closing {
                        closing.is_sent = false;
                    }
                }
                RequestKind::SetWatches { .. }
                | RequestKind::Extensions(_)
                | RequestKind::Renewal
                | RequestKind::FireAndForget => {}
            }
        }
        for call in retries.into_iter().rev() {
            self.queue.push_front(call);
        }
    }

    /// Fails calls that have timed out. Calls in flight stay in `sent`, because their replies may
    /// still arrive.
    pub(super) fn expire_calls(&mut self, now: Time, effects: &mut Vec<Effect>) {
        while let Some((until, call)) = self.deadlines.front().copied() {
            if until > now {
                return;
            }
            self.deadlines.pop_front();
            let waiting = self.queue.iter().position(|waiting| waiting.id == call);
            let failure = |sent| Failure {
                why: ErrorKind::TimedOut,
                sent,
            };
            if let Some(index) = waiting {
                let sent = self.queue.get(index).is_some_and(|call| call.was_sent);
                self.queue.remove(index);
                complete(call, Err(failure(sent)), effects);
                continue;
            }
            let sent = self.sent.iter_mut().find_map(|sent| match &mut sent.kind {
                RequestKind::Call { id, is_awaited, .. } if *id == call => Some(is_awaited),
                _ => None,
            });
            if let Some(is_awaited) = sent
                && std::mem::replace(is_awaited, false)
            {
                complete(call, Err(failure(true)), effects);
            }
        }
    }

    /// Drops the deadlines of completed calls.
    pub(super) fn prune_deadlines(&mut self) {
        if self.deadlines.is_empty() {
            return;
        }
        let first = self.sent.iter().find_map(|sent| match &sent.kind {
            RequestKind::Call {
                id,
                has_no_timeout: false,
                ..
            } => Some(*id),
            _ => None,
        });
        let queued = self.queue.iter().find(|call| !call.has_no_timeout);
        let first = first.or(queued.map(|call| call.id));
        while let Some((_, call)) = self.deadlines.front() {
            if first.is_some_and(|first| *call >= first) {
                break;
            }
            self.deadlines.pop_front();
        }
    }

    /// The empty reply that completes a successful `close` call.
    const fn close_reply(&self) -> Reply {
        Reply {
            zxid: self.zxid_seen,
            body: Bytes::new(),
        }
    }

    /// Handles the server's reply to closeSession.
    pub(super) fn on_close_reply(&mut self, effects: &mut Vec<Effect>) {
        for call in self.closing.take().into_iter().flat_map(|c| c.calls) {
            complete(call, Ok(self.close_reply()), effects);
        }
        self.end(SessionState::Closed, ErrorKind::Closed, effects);
    }

    /// Ends the session and fails everything that is pending.
    pub(super) fn end(&mut self, state: SessionState, why: ErrorKind, effects: &mut Vec<Effect>) {
        if self.phase == Phase::Ended {
            return;
        }
        match self.phase {
            Phase::AwaitLink { link, .. }
            | Phase::AwaitHandshake { link, .. }
            | Phase::LoggingIn { link, .. }
            | Phase::Connected { link, .. } => effects.push(Effect::CloseLink { link }),
            Phase::AwaitAddresses | Phase::AwaitBackOff { .. } | Phase::Ended => {}
        }
        if let Some((probe, _)) = self.probe.take() {
            effects.push(Effect::CloseLink { link: probe });
        }
        self.phase = Phase::Ended;
        self.status.server = None;
        self.status.end = Some(why.clone());
        self.status.state = state;
        self.status.lease.stage = LeaseStage::Expired;
        self.publish_status(effects);
        for Sent { kind, .. } in std::mem::take(&mut self.sent) {
            if let RequestKind::Call { id, .. } = kind {
                let why = why.clone();
                complete(id, Err(Failure { why, sent: true }), effects);
            }
        }
        for call in std::mem::take(&mut self.queue) {
            let sent = call.was_sent;
            let why = why.clone();
            complete(call.id, Err(Failure { why, sent }), effects);
        }
        let auths = std::mem::take(&mut self.auths);
        for call in auths.into_iter().filter_map(|auth| auth.call) {
            let why = why.clone();
            complete(call, Err(Failure { why, sent: true }), effects);
        }
        for call in self.closing.take().into_iter().flat_map(|c| c.calls) {
            // If the session has expired or was rejected, it needs no closing. Otherwise no server
            // has confirmed the close, and the session may live on.
            let result = match &why {
                ErrorKind::Closed if self.status.session.0 != 0 => Err(Failure {
                    why: ErrorKind::ConnectionLoss,
                    sent: true,
                }),
                _ => Ok(self.close_reply()),
            };
            complete(call, result, effects);
        }
        let end = match state {
            SessionState::Expired => WatchEnd::SessionExpired,
            SessionState::AuthFailed => WatchEnd::AuthFailed,
            _ => WatchEnd::Closed,
        };
        for watcher in self.watches.drain() {
            effects.push(Effect::Tell(Notice::WatchEnded { watcher, end }));
        }
        self.deadlines.clear();
    }

    /// Handles events after the end: calls fail immediately with the reason of the end, and closing
    /// succeeds.
    pub(super) fn handle_ended(&mut self, event: Event, effects: &mut Vec<Effect>) {
        let why = self.status.end.clone().unwrap_or(ErrorKind::Closed);
        match event {
            Event::Submit(call) => complete(call.id, Err(Failure { why, sent: false }), effects),
            Event::Authenticate {
                call: Some(call), ..
            } => complete(call, Err(Failure { why, sent: false }), effects),
            Event::Close { call: Some(call) } => complete(call, Ok(self.close_reply()), effects),
            Event::LinkOpened { link } => effects.push(Effect::CloseLink { link }),
            _ => {}
        }
    }
}
