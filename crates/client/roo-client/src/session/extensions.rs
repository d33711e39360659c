//! Operations that not every server has. RooKeeper and ClickHouse Keeper accept some only on a
//! connection that has read a certain node, and Apache's server closes the connection when it gets an
//! unknown one. So the session reads that node before the first such call, and again on each later
//! connection.

use roo_proto::error_code::ErrorCode;
use roo_proto::feed;
use roo_proto::ids::Time;
use roo_proto::op_code;
use roo_proto::pages;
use roo_proto::request::{Request, RequestHeader};

use super::requests::{complete, frame};
use super::sent::{RequestKind, Sent};
use super::{Call, Effect, Failure, Session};
use crate::error::ErrorKind;

/// Operations that a server has or doesn't have together.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Group {
    /// Those of ClickHouse Keeper.
    Keeper,
    /// Those that only RooKeeper has.
    Own,
    /// The change feed, which RooKeeper can turn off.
    Feed,
}

/// Whether the server of the current connection has the operations of each group.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Extensions {
    keeper: Support,
    own: Support,
    feed: Support,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Support {
    #[default]
    Unknown,
    Asked,
    Offered,
    Missing,
}

impl Extensions {
    const fn of(&mut self, group: Group) -> &mut Support {
        match group {
            Group::Keeper => &mut self.keeper,
            Group::Own => &mut self.own,
            Group::Feed => &mut self.feed,
        }
    }
}

/// What to do with the next call.
pub(super) enum NextCall {
    Send(Call),
    /// The call has failed.
    Failed,
    /// The call must wait.
    Wait,
}

fn group_of(call: &Call) -> Option<Group> {
    let packet = call.frame.get(4..).unwrap_or_default();
    let (header, body) = RequestHeader::split(packet)?;
    match header.op {
        op_code::CHILDREN_PAGE => Some(Group::Own),
        op_code::FEED => Some(Group::Feed),
        // The only extension that this client puts into a multi is a check at its start.
        op_code::MULTI if body.starts_with(&op_code::CHECK_STAT.to_be_bytes()) => {
            Some(Group::Keeper)
        }
        op => op_code::is_keepers(op).then_some(Group::Keeper),
    }
}

impl Session {
    /// Takes the next call from the queue, unless the session must first find out whether the server
    /// has the operation.
    pub(super) fn next_call(&mut self, now: Time, effects: &mut Vec<Effect>) -> Option<NextCall> {
        let call = self.queue.pop_front()?;
        let Some(group) = group_of(&call) else {
            return Some(NextCall::Send(call));
        };
        Some(match self.extensions.of(group) {
            Support::Offered => NextCall::Send(call),
            Support::Missing => {
                let why = ErrorKind::Unimplemented;
                let sent = call.was_sent;
                complete(call.id, Err(Failure { why, sent }), effects);
                NextCall::Failed
            }
            Support::Asked => {
                self.queue.push_front(call);
                NextCall::Wait
            }
            offer @ Support::Unknown => {
                *offer = Support::Asked;
                self.queue.push_front(call);
                self.ask_for(group, now, effects);
                NextCall::Wait
            }
        })
    }

    fn ask_for(&mut self, group: Group, now: Time, effects: &mut Vec<Effect>) {
        let path = match group {
            Group::Keeper => "/keeper/feature_flags",
            Group::Own => pages::ANNOUNCEMENT,
            Group::Feed => feed::ANNOUNCEMENT,
        };
        let xid = self.xid();
        let request = Request::GetData {
            path: path.into(),
            watch: false,
        };
        self.sent.push_back(Sent {
            xid,
            what: RequestKind::Extensions(group),
        });
        self.send(now, frame(&request, xid), effects);
    }

    pub(super) fn on_extensions(
        &mut self,
        now: Time,
        group: Group,
        err: ErrorCode,
        effects: &mut Vec<Effect>,
    ) {
        *self.extensions.of(group) = if err == ErrorCode::OK {
            Support::Offered
        } else {
            Support::Missing
        };
        self.send_queued(now, effects);
    }
}
