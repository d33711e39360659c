//! Detects whether the server supports operations beyond Apache ZooKeeper's protocol.
//!
//! A server announces each group of extensions with a special node, such as
//! `/keeper/feature_flags`. RooKeeper and ClickHouse Keeper accept some operations only on a
//! connection that has read this node, and Apache's server closes the connection when it gets an
//! unknown operation. So on each connection, the session reads a group's node before it sends the
//! first operation of that group.

use roo_proto::error_code::ErrorCode;
use roo_proto::feed;
use roo_proto::op_code;
use roo_proto::pages;
use roo_proto::request::{Request, RequestHeader, decode};

use super::requests::{complete, frame};
use super::sent::{RequestKind, Sent};
use super::{Call, Effect, Failure, Session};
use crate::error::ErrorKind;

/// A group of protocol extensions. A server supports either all operations of a group, or none.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Group {
    /// ClickHouse Keeper's extensions.
    Keeper,
    /// The extensions that only RooKeeper has.
    RooKeeper,
    /// The change feed, which RooKeeper can turn off.
    Feed,
    /// The operations that restore nodes, which need a RooKeeper leader.
    Restore,
}

/// Whether the server of the current connection has the operations of each group.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Extensions {
    keeper: Support,
    rookeeper: Support,
    feed: Support,
    restore: Support,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Support {
    #[default]
    Unknown,
    Probing,
    Supported,
    Unsupported,
}

impl Extensions {
    const fn support_mut(&mut self, group: Group) -> &mut Support {
        match group {
            Group::Keeper => &mut self.keeper,
            Group::RooKeeper => &mut self.rookeeper,
            Group::Feed => &mut self.feed,
            Group::Restore => &mut self.restore,
        }
    }
}

/// What to do with the next call.
pub(super) enum NextCall {
    Send(Call),
    /// The call has been failed, because the server doesn't support its operation.
    Failed,
    /// The call stays queued until it is known whether the server supports its operation.
    Wait,
}

/// The group of extensions that a call needs; `None` for a standard operation.
fn group_of(call: &Call) -> Option<Group> {
    let packet = call.frame.get(4..).unwrap_or_default();
    let (header, body) = RequestHeader::split(packet)?;
    match header.op {
        op_code::CHILDREN_PAGE => Some(Group::RooKeeper),
        op_code::FEED => Some(Group::Feed),
        op_code::KEEPER_MULTI | op_code::GET_OWNER => Some(Group::Restore),
        // The only extension that this client puts into an ordinary multi is a check at its start.
        op_code::MULTI if body.starts_with(&op_code::CHECK_STAT.to_be_bytes()) => {
            Some(Group::Keeper)
        }
        // Other services may take bytes after the record for the next request.
        op_code::SET_ACL => {
            let Ok(Request::SetAcl { created, .. }) = decode(header.op, body, body.len()) else {
                return None;
            };
            created.map(|_| Group::RooKeeper)
        }
        op => op_code::is_keeper_extension(op).then_some(Group::Keeper),
    }
}

impl Session {
    /// Takes the next call from the queue, unless the session must first find out whether the
    /// server has the operation.
    pub(super) fn next_call(&mut self, effects: &mut Vec<Effect>) -> Option<NextCall> {
        let call = self.queue.pop_front()?;
        let Some(group) = group_of(&call) else {
            return Some(NextCall::Send(call));
        };
        Some(match self.extensions.support_mut(group) {
            Support::Supported => NextCall::Send(call),
            Support::Unsupported => {
                let why = ErrorKind::Unimplemented;
                let sent = call.was_sent;
                complete(call.id, Err(Failure { why, sent }), effects);
                NextCall::Failed
            }
            Support::Probing => {
                self.queue.push_front(call);
                NextCall::Wait
            }
            support @ Support::Unknown => {
                *support = Support::Probing;
                self.queue.push_front(call);
                self.probe_support(group, effects);
                NextCall::Wait
            }
        })
    }

    fn probe_support(&mut self, group: Group, effects: &mut Vec<Effect>) {
        let path = match group {
            Group::Keeper => "/keeper/feature_flags",
            Group::RooKeeper => pages::ANNOUNCEMENT,
            Group::Feed => feed::ANNOUNCEMENT,
            Group::Restore => roo_proto::restore::ANNOUNCEMENT,
        };
        let xid = self.allocate_xid();
        let request = Request::GetData {
            path: path.into(),
            watch: false,
        };
        self.sent.push_back(Sent {
            xid,
            kind: RequestKind::Extensions(group),
        });
        self.send(frame(&request, xid), effects);
    }

    pub(super) fn on_extensions(
        &mut self,
        group: Group,
        err: ErrorCode,
        effects: &mut Vec<Effect>,
    ) {
        *self.extensions.support_mut(group) = if err == ErrorCode::OK {
            Support::Supported
        } else {
            Support::Unsupported
        };
        self.send_queued(effects);
    }
}
