//! Turns a client's request and its reply into lines of the audit log. Java: `AuditHelper`.

use std::net::IpAddr;
use std::sync::Arc;

use bytes::Bytes;
use roo_base::java_text::address_text;
use roo_base::limits;
use roo_proto::acl::{Id, PERM_ADMIN, PERM_CREATE, PERM_DELETE, PERM_READ, PERM_WRITE};
use roo_proto::error_code::ErrorCode;
use roo_proto::ids::SessionId;
use roo_proto::jute::Reader;
use roo_proto::op_code;
use roo_proto::path;
use roo_proto::reply::decode::{self, MultiResult, ReplyHeader};
use roo_proto::request::{self, Create, MultiOp, MultiReadOp, Request, RequestAcl};
use roo_state::access;

use super::line::{Outcome, Record};

mod keeper;

/// The client that a line is about.
#[derive(Clone, Copy, Debug)]
pub struct Client<'a> {
    /// 0 before the handshake.
    pub session: SessionId,
    /// The client's authenticated identities.
    pub ids: &'a [Id],
    pub address: IpAddr,
}

impl Client<'_> {
    /// The client's user names, separated by commas and truncated if too long. Java:
    /// `AuthUtil.getUsers`.
    #[must_use]
    pub fn users(&self) -> String {
        let mut users = names(self.ids.iter());
        if users.len() > limits::AUDIT_USER_BYTES {
            // A client can invent `digest` names, so put them last: truncation must not drop the
            // verified identities.
            let is_digest = |id: &&Id| id.scheme == "digest";
            let verified = self.ids.iter().filter(|id| !is_digest(id));
            users = names(verified.chain(self.ids.iter().filter(is_digest)));
        }
        if users.len() > limits::AUDIT_USER_BYTES {
            users.truncate(users.floor_char_boundary(limits::AUDIT_USER_BYTES));
            users.push_str("...");
        }
        users
    }

    pub(super) fn ip(&self) -> String {
        address_text(self.address)
    }
}

fn names<'a>(ids: impl Iterator<Item = &'a Id>) -> String {
    let names = ids.map(access::user_name);
    let names: Vec<String> = names.filter(|name| !name.trim().is_empty()).collect();
    names.join(",")
}

/// A request, as it was when it arrived.
#[derive(Clone, Debug)]
pub struct AuditedRequest {
    pub session: SessionId,
    pub ids: Arc<[Id]>,
    pub address: IpAddr,
    pub op: i32,
    /// The request without its header.
    pub body: Bytes,
}

/// How a request was answered.
#[derive(Clone, Copy, Debug)]
pub enum AuditedReply<'a> {
    /// The encoded reply, without its length prefix. Empty if the request was refused without a
    /// reply.
    Reply(&'a [u8]),
    /// This server doesn't know what has become of the request.
    Unknown,
}

impl AuditedReply<'_> {
    /// Whether this reply to a read may contain a permission error. Always true for a multiRead,
    /// whose errors are in its individual results.
    #[must_use]
    pub fn may_deny_read(&self, op: i32) -> bool {
        let Self::Reply(reply) = self else {
            return false;
        };
        let header = ReplyHeader::split(reply);
        let is_denied = header.is_some_and(|(header, _)| header.err == ErrorCode::NO_AUTH);
        is_denied || matches!(op, op_code::MULTI_READ | op_code::KEEPER_MULTI_READ)
    }
}

type AddRecord<'a> = dyn FnMut(&Record<'_>) + 'a;

impl AuditedRequest {
    #[must_use]
    pub const fn is_write(&self) -> bool {
        op_code::is_write(self.op)
    }

    /// Passes the audit lines for this request to `add`. A write gets one line, a successful multi
    /// one per change, and a read one per node for which permission was denied.
    pub(super) fn describe(
        &self,
        reply: AuditedReply<'_>,
        max_field_bytes: usize,
        add: &mut AddRecord<'_>,
    ) {
        // As in Apache's server, a request that can't be decoded has no line.
        let Ok(request) = request::decode(self.op, &self.body, max_field_bytes) else {
            return;
        };
        let client = Client {
            session: self.session,
            ids: &self.ids,
            address: self.address,
        };
        let (user, ip) = (client.users(), client.ip());
        let (result, body) = match reply {
            AuditedReply::Unknown => (Outcome::Invoked, None),
            AuditedReply::Reply(reply) => match ReplyHeader::split(reply) {
                Some((header, body)) if header.err == ErrorCode::OK => {
                    (Outcome::Success, Some(body))
                }
                _ => (Outcome::Failure, None),
            },
        };
        let line = Record {
            session: Some(self.session),
            ip: Some(&ip),
            ..Record::new(&user, "", result)
        };
        match &request {
            Request::Multi(ops) => describe_multi(ops, body, &line, add),
            Request::MultiRead(ops) => describe_multi_read(ops, body, &line, add),
            Request::KeeperMultiRead(reads) => keeper::describe_reads(reads, body, &line, add),
            _ if self.is_write() => describe_write(&request, body, &line, add),
            _ if !reply.may_deny_read(self.op) => {}
            _ => add(&Record {
                operation: read_operation_name(self.op),
                znode: Reader::new(&self.body).string().ok().flatten().as_deref(),
                ..line
            }),
        }
    }
}

fn describe_write(
    request: &Request<'_>,
    reply: Option<&[u8]>,
    line: &Record<'_>,
    add: &mut AddRecord<'_>,
) {
    match request {
        Request::Create(create) => {
            // Use the path from the reply, which includes the suffix of a sequential node.
            let created_path = reply.and_then(|body| Reader::new(body).string().ok().flatten());
            let Some(znode_type) = mode_name(create.flags) else {
                return;
            };
            add(&Record {
                operation: "create",
                znode: created_path.as_deref().or(create.path.as_deref()),
                znode_type: Some(znode_type),
                ..*line
            });
        }
        Request::Delete { path, .. } => add(&Record {
            operation: "delete",
            znode: path.as_deref(),
            ..*line
        }),
        Request::SetData { path, .. } => add(&Record {
            operation: "setData",
            znode: path.as_deref(),
            ..*line
        }),
        Request::SetAcl { path, acl, .. } => add(&Record {
            operation: "setAcl",
            znode: path.as_deref(),
            acl: Some(&acl_text(acl.as_deref().unwrap_or_default())),
            ..*line
        }),
        Request::Keeper(op) => keeper::describe_write(op, line, add),
        Request::Reconfig(_) => add(&Record {
            operation: "reconfig",
            znode: reply.map(|_| path::CONFIG),
            ..*line
        }),
        _ => {}
    }
}

/// Adds one line per change if the multi succeeded, and a single `multiOperation` line otherwise.
fn describe_multi(
    ops: &[MultiOp<'_>],
    reply: Option<&[u8]>,
    line: &Record<'_>,
    add: &mut AddRecord<'_>,
) {
    let results = reply.map(|body| decode::multi(body).unwrap_or_default());
    let has_failed = |results: &Vec<MultiResult<'_>>| {
        let is_error = |result| matches!(result, &MultiResult::Failed(_));
        results.iter().any(is_error)
    };
    let Some(results) = results.filter(|results| !has_failed(results)) else {
        let result = match line.result {
            Outcome::Success => Outcome::Failure,
            other => other,
        };
        add(&Record {
            operation: "multiOperation",
            result,
            ..*line
        });
        return;
    };
    for (op, result) in ops.iter().zip(&results) {
        match (op, result) {
            (MultiOp::Create(create), MultiResult::Created { path, .. }) => add(&Record {
                operation: "create",
                znode: Some(path),
                znode_type: mode_name_in_multi(create),
                ..*line
            }),
            (MultiOp::Delete { path, .. }, _) => add(&Record {
                operation: "delete",
                znode: Some(path),
                ..*line
            }),
            (MultiOp::SetData { path, .. }, _) => add(&Record {
                operation: "setData",
                znode: Some(path),
                ..*line
            }),
            (MultiOp::Keeper(op), _) => keeper::describe_write(op, line, add),
            (MultiOp::Create(_) | MultiOp::Check { .. }, _) => {}
        }
    }
}

fn describe_multi_read(
    ops: &[MultiReadOp<'_>],
    reply: Option<&[u8]>,
    line: &Record<'_>,
    add: &mut AddRecord<'_>,
) {
    let results = reply.and_then(|body| decode::multi(body).ok());
    for (op, result) in ops.iter().zip(results.unwrap_or_default()) {
        if result != MultiResult::Failed(ErrorCode::NO_AUTH) {
            continue;
        }
        let (path, op) = match op {
            MultiReadOp::GetData { path } => (path, op_code::GET_DATA),
            MultiReadOp::GetChildren { path } => (path, op_code::GET_CHILDREN),
        };
        add(&Record {
            operation: read_operation_name(op),
            znode: path.as_deref(),
            result: Outcome::Failure,
            ..*line
        });
    }
}

const fn read_operation_name(op: i32) -> &'static str {
    match op {
        op_code::EXISTS => "exists",
        op_code::GET_DATA => "getData",
        op_code::GET_ACL => "getAcl",
        op_code::GET_CHILDREN
        | op_code::GET_CHILDREN2
        | op_code::FILTERED_LIST
        | op_code::FILTERED_LIST_WITH_DATA
        | op_code::LIST_RECURSIVE
        | op_code::CHILDREN_PAGE => "getChildren",
        op_code::GET_ALL_CHILDREN_NUMBER => "getAllChildrenNumber",
        _ => "read",
    }
}

/// The node type for the flags of a create (Java: `CreateMode`). `None` for invalid flags, for
/// which Apache ZooKeeper writes no line.
const fn mode_name(flags: i32) -> Option<&'static str> {
    Some(match flags {
        0 => "persistent",
        1 => "ephemeral",
        2 => "persistent_sequential",
        3 => "ephemeral_sequential",
        4 => "container",
        5 => "persistent_with_ttl",
        6 => "persistent_sequential_with_ttl",
        _ => return None,
    })
}

/// The node type for a create within a multi. As in Apache ZooKeeper, there is none for TTL nodes,
/// nor for sequential nodes, whose type Apache fails to find because their path has changed.
fn mode_name_in_multi(create: &Create<'_>) -> Option<&'static str> {
    let is_sequential = matches!(create.flags, 2 | 3 | 6);
    let name = mode_name(create.flags);
    name.filter(|_| !is_sequential && create.op != op_code::CREATE_TTL)
}

/// Formats an ACL like Java's `ZKUtil.aclToString`, with no separator between entries.
fn acl_text(acl: &[RequestAcl<'_>]) -> String {
    let mut text = String::new();
    for entry in acl {
        text.push_str(entry.scheme.as_deref().unwrap_or("null"));
        text.push(':');
        text.push_str(entry.id.as_deref().unwrap_or("null"));
        text.push(':');
        let perms = [
            (PERM_CREATE, 'c'),
            (PERM_DELETE, 'd'),
            (PERM_READ, 'r'),
            (PERM_WRITE, 'w'),
            (PERM_ADMIN, 'a'),
        ];
        let granted = perms.iter().filter(|(bit, _)| entry.perms & bit != 0);
        text.extend(granted.map(|(_, letter)| letter));
    }
    text
}
