//! Client requests: one variant per operation, borrowed from the packet.
//!
//! Invalid requests fail in the same way as in Apache ZooKeeper (see [`BadRequest`]): some are
//! refused at once, while others become an error transaction, in order with the writes. For the
//! same reason, a null path is accepted here wherever Apache ZooKeeper only rejects it later.

use alloc::borrow::Cow;
use alloc::vec::Vec;

use crate::error_code::ErrorCode;
use crate::jute::{DecodeError, Reader, put_i64};
use crate::keeper::{self, FilteredList, KeeperOp};
use crate::op_code;
use crate::pages::PageRequest;

pub(crate) mod encode;

/// A string that the client may have sent as null.
pub type NullableStr<'a> = Option<Cow<'a, str>>;

/// Size of a request header in bytes.
pub const HEADER_SIZE: usize = 8;

/// The header of every request, except for the first packet of a connection. Java: `RequestHeader`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RequestHeader {
    /// The request's number, which the reply repeats.
    pub xid: i32,
    /// One of [`crate::op_code`], or an unknown operation.
    pub op: i32,
}

impl RequestHeader {
    /// Splits a packet into header and body; `None` if it is too short.
    #[must_use]
    pub fn split(packet: &[u8]) -> Option<(Self, &[u8])> {
        let (xid, rest) = packet.split_first_chunk::<4>()?;
        let (op, body) = rest.split_first_chunk::<4>()?;
        Some((
            Self {
                xid: i32::from_be_bytes(*xid),
                op: i32::from_be_bytes(*op),
            },
            body,
        ))
    }
}

/// An access control entry as the client sent it.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[allow(missing_docs)] // The fields are those of `Acl`.
pub struct RequestAcl<'a> {
    pub perms: i32,
    pub scheme: NullableStr<'a>,
    pub id: NullableStr<'a>,
}

impl RequestAcl<'_> {
    /// Whether the entry gives all permissions to everyone.
    #[must_use]
    pub fn is_open(&self) -> bool {
        self.perms == crate::acl::PERM_ALL
            && self.scheme.as_deref() == Some("world")
            && self.id.as_deref() == Some("anyone")
    }
}

/// The arguments of create, create2, createContainer and createTTL.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Create<'a> {
    /// The opcode: `CREATE`, `CREATE2`, `CREATE_CONTAINER` or `CREATE_TTL`.
    pub op: i32,
    /// The node's path; for a sequential node, without its number.
    pub path: NullableStr<'a>,
    /// The node's data; null and empty data are different.
    pub data: Option<&'a [u8]>,
    /// The node's ACL; null is refused later.
    pub acl: Option<Vec<RequestAcl<'a>>>,
    /// The kind of node. Java: `CreateMode`; unknown values are refused later.
    pub flags: i32,
    /// Time to live in ms; -1 for all but createTTL.
    pub ttl: i64,
}

/// When a node was created. With it, a setACL fails unless the path still leads to that node.
///
/// This is RooKeeper's extension, because a multi can't set an ACL. It follows the request's record,
/// where Apache's servers and older versions ignore it, so any leader can be sent such a request.
// Compat: C-390 in differences.md: Apache ZooKeeper ignores all bytes after the record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Creation {
    /// The node's `czxid`.
    pub zxid: i64,
    /// The node's `ctime`.
    pub time: i64,
}

impl Creation {
    /// Tells the extension from other bytes after the record, which mean nothing.
    const MARK: i64 = i64::from_be_bytes(*b"roo-node");

    fn decode(r: &mut Reader<'_>) -> Option<Self> {
        r.i64().ok().filter(|it| *it == Self::MARK)?;
        let (zxid, time) = (r.i64().ok()?, r.i64().ok()?);
        Some(Self { zxid, time })
    }

    fn encode(self, out: &mut Vec<u8>) {
        for number in [Self::MARK, self.zxid, self.time] {
            put_i64(out, number);
        }
    }
}

/// One operation of a multi.
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(missing_docs)]
pub enum MultiOp<'a> {
    Create(Create<'a>),
    Delete {
        path: Cow<'a, str>,
        version: i32,
    },
    SetData {
        path: Cow<'a, str>,
        data: Option<&'a [u8]>,
        version: i32,
    },
    Check {
        path: Cow<'a, str>,
        version: i32,
    },
    /// Only in [`op_code::KEEPER_MULTI`].
    Keeper(KeeperOp<'a>),
}

/// One operation of a multiRead.
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(missing_docs)]
pub enum MultiReadOp<'a> {
    GetData { path: NullableStr<'a> },
    GetChildren { path: NullableStr<'a> },
}

/// The watches that a client registers again after reconnecting.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SetWatches<'a> {
    /// The last zxid the client has seen.
    pub relative_zxid: i64,
    /// One-shot data watches.
    pub data: Vec<Cow<'a, str>>,
    /// One-shot watches on nodes that didn't exist.
    pub exist: Vec<Cow<'a, str>>,
    /// One-shot child watches.
    pub child: Vec<Cow<'a, str>>,
    /// Persistent watches (setWatches2 only).
    pub persistent: Vec<Cow<'a, str>>,
    /// Persistent recursive watches (setWatches2 only).
    pub persistent_recursive: Vec<Cow<'a, str>>,
    /// Whether the request contained a null list or path. The lists then hold only the paths before
    /// the null, because Java registers those and then fails.
    pub has_null: bool,
}

impl SetWatches<'_> {
    /// The paths of all lists.
    pub fn paths(&self) -> impl Iterator<Item = &str> {
        let one_shot = self.data.iter().chain(&self.exist).chain(&self.child);
        let persistent = self.persistent.iter().chain(&self.persistent_recursive);
        one_shot.chain(persistent).map(|path| &**path)
    }

    /// A copy that doesn't borrow from the packet.
    #[must_use]
    pub fn to_static(&self) -> SetWatches<'static> {
        let to_owned = |path: &Cow<'_, str>| Cow::Owned((**path).into());
        SetWatches {
            relative_zxid: self.relative_zxid,
            data: self.data.iter().map(to_owned).collect(),
            exist: self.exist.iter().map(to_owned).collect(),
            child: self.child.iter().map(to_owned).collect(),
            persistent: self.persistent.iter().map(to_owned).collect(),
            persistent_recursive: self.persistent_recursive.iter().map(to_owned).collect(),
            has_null: self.has_null,
        }
    }
}

/// A decoded request.
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(missing_docs)]
pub enum Request<'a> {
    Create(Create<'a>),
    Delete {
        path: NullableStr<'a>,
        version: i32,
    },
    DeleteContainer {
        path: Cow<'a, str>,
    },
    SetData {
        path: NullableStr<'a>,
        data: Option<&'a [u8]>,
        version: i32,
    },
    SetAcl {
        path: NullableStr<'a>,
        acl: Option<Vec<RequestAcl<'a>>>,
        version: i32,
        created: Option<Creation>,
    },
    Multi(Vec<MultiOp<'a>>),
    Reconfig(Reconfig<'a>),
    CloseSession,
    Exists {
        path: Cow<'a, str>,
        watch: bool,
    },
    GetData {
        path: Cow<'a, str>,
        watch: bool,
    },
    GetAcl {
        path: Cow<'a, str>,
    },
    GetChildren {
        path: Cow<'a, str>,
        watch: bool,
        with_stat: bool,
    },
    GetAllChildrenNumber {
        path: Cow<'a, str>,
    },
    GetEphemerals {
        prefix: NullableStr<'a>,
    },
    MultiRead(Vec<MultiReadOp<'a>>),
    Sync {
        path: NullableStr<'a>,
    },
    WhoAmI,
    Ping,
    SetWatches(SetWatches<'a>),
    AddWatch {
        path: NullableStr<'a>,
        mode: i32,
    },
    CheckWatches {
        path: NullableStr<'a>,
        kind: i32,
    },
    RemoveWatches {
        path: NullableStr<'a>,
        kind: i32,
    },
    Auth {
        scheme: NullableStr<'a>,
        data: Option<&'a [u8]>,
    },
    Sasl {
        token: &'a [u8],
    },
    Keeper(KeeperOp<'a>),
    FilteredList(FilteredList<'a>),
    ListRecursive {
        path: Cow<'a, str>,
        limit: u32,
    },
    /// The reads of [`op_code::KEEPER_MULTI_READ`].
    KeeperMultiRead(Vec<Self>),
    ChildrenPage(PageRequest<'a>),
    GetOwner {
        path: Cow<'a, str>,
    },
}

/// The arguments of reconfig; a null string means that the argument is absent.
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(missing_docs)]
pub struct Reconfig<'a> {
    pub joining_servers: NullableStr<'a>,
    pub leaving_servers: NullableStr<'a>,
    pub new_members: NullableStr<'a>,
    /// The version of the configuration that the client wants to change; -1 means any.
    pub config_id: i64,
}

/// Why a packet isn't a valid request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BadRequest {
    /// Reply with MARSHALLINGERROR at once.
    Malformed,
    /// Reply with MARSHALLINGERROR in order with the writes, as for a refused write.
    MalformedWrite,
    /// Reply with MARSHALLINGERROR, and an empty multi response as the body.
    MalformedMultiRead,
    /// Close the connection without a reply.
    Fatal,
    /// Reply with UNIMPLEMENTED, then close the connection.
    Unknown,
}

impl BadRequest {
    /// The error code of the reply, if a reply is sent.
    #[must_use]
    pub const fn code(self) -> Option<ErrorCode> {
        match self {
            Self::Malformed | Self::MalformedWrite | Self::MalformedMultiRead => {
                Some(ErrorCode::MARSHALLING_ERROR)
            }
            Self::Unknown => Some(ErrorCode::UNIMPLEMENTED),
            Self::Fatal => None,
        }
    }
}

impl From<DecodeError> for BadRequest {
    fn from(_: DecodeError) -> Self {
        Self::Malformed
    }
}

type RequestResult<T> = Result<T, BadRequest>;

/// Decodes the body of a request; ignores bytes after the record. `max_length` limits each string
/// and buffer.
///
/// Clients may only request the operations matched here, directly or through a learner. All others
/// are internal and never read from a connection. The caller must check that only ClickHouse
/// Keeper's clients use the operations of [`op_code::is_keeper_extension`].
#[allow(clippy::too_many_lines)] // One arm per operation.
pub fn decode(op: i32, body: &[u8], max_length: usize) -> RequestResult<Request<'_>> {
    let mut r = Reader::with_limit(body, max_length);
    if op >= op_code::FIRST_EXTENSION {
        return keeper::request(op, &mut r);
    }
    Ok(match op {
        op_code::CREATE | op_code::CREATE2 | op_code::CREATE_CONTAINER | op_code::CREATE_TTL => {
            Request::Create(create(op, &mut r)?)
        }
        op_code::DELETE => Request::Delete {
            path: r.string()?,
            version: r.i32()?,
        },
        op_code::SET_DATA => Request::SetData {
            path: r.string()?,
            data: r.buffer()?,
            version: r.i32()?,
        },
        op_code::SET_ACL => Request::SetAcl {
            path: r.string()?,
            acl: acl_list(&mut r)?,
            version: r.i32()?,
            created: Creation::decode(&mut r),
        },
        op_code::MULTI => Request::Multi(multi(op, &mut r)?),
        op_code::MULTI_READ => Request::MultiRead(multi_read(&mut r)?),
        op_code::RECONFIG => Request::Reconfig(Reconfig {
            joining_servers: r.string()?,
            leaving_servers: r.string()?,
            new_members: r.string()?,
            config_id: r.i64()?,
        }),
        op_code::CLOSE_SESSION => Request::CloseSession,
        op_code::EXISTS => Request::Exists {
            path: r.required_string()?,
            watch: r.bool()?,
        },
        op_code::GET_DATA => Request::GetData {
            path: r.required_string()?,
            watch: r.bool()?,
        },
        op_code::GET_ACL => Request::GetAcl {
            path: r.required_string()?,
        },
        op_code::GET_CHILDREN | op_code::GET_CHILDREN2 => Request::GetChildren {
            path: r.required_string()?,
            watch: r.bool()?,
            with_stat: op == op_code::GET_CHILDREN2,
        },
        op_code::GET_ALL_CHILDREN_NUMBER => Request::GetAllChildrenNumber {
            path: r.required_string()?,
        },
        op_code::GET_EPHEMERALS => Request::GetEphemerals {
            prefix: r.string()?,
        },
        op_code::SYNC => Request::Sync { path: r.string()? },
        op_code::WHO_AM_I => Request::WhoAmI,
        op_code::PING => Request::Ping,
        op_code::SET_WATCHES | op_code::SET_WATCHES2 => {
            Request::SetWatches(set_watches(op, &mut r)?)
        }
        op_code::ADD_WATCH => Request::AddWatch {
            path: r.string()?,
            mode: r.i32()?,
        },
        op_code::CHECK_WATCHES => Request::CheckWatches {
            path: r.string()?,
            kind: r.i32()?,
        },
        op_code::REMOVE_WATCHES => Request::RemoveWatches {
            path: r.string()?,
            kind: r.i32()?,
        },
        op_code::AUTH => auth(&mut r).map_err(|_| BadRequest::Fatal)?,
        op_code::SASL => match r.buffer() {
            Ok(Some(token)) => Request::Sasl { token },
            _ => return Err(BadRequest::Fatal),
        },
        // Compat: C-130 in differences.md: deleteContainer checks no ACL, so only the leader's own
        // cleanup may request it.
        _ => return Err(BadRequest::Unknown),
    })
}

fn auth<'a>(r: &mut Reader<'a>) -> Result<Request<'a>, DecodeError> {
    let _type = r.i32()?;
    Ok(Request::Auth {
        scheme: r.string()?,
        data: r.buffer()?,
    })
}

fn acl_list<'a>(r: &mut Reader<'a>) -> Result<Option<Vec<RequestAcl<'a>>>, DecodeError> {
    let Some(count) = r.count(12)? else {
        return Ok(None);
    };
    let mut list = Vec::with_capacity(count);
    for _ in 0..count {
        list.push(RequestAcl {
            perms: r.i32()?,
            scheme: r.string()?,
            id: r.string()?,
        });
    }
    Ok(Some(list))
}

pub(crate) fn create<'a>(op: i32, r: &mut Reader<'a>) -> Result<Create<'a>, DecodeError> {
    Ok(Create {
        op,
        path: r.string()?,
        data: r.buffer()?,
        acl: acl_list(r)?,
        flags: r.i32()?,
        ttl: if op == op_code::CREATE_TTL {
            r.i64()?
        } else {
            -1
        },
    })
}

fn set_watches<'a>(op: i32, r: &mut Reader<'a>) -> Result<SetWatches<'a>, DecodeError> {
    let relative_zxid = r.i64()?;
    let mut has_null = false;
    let mut paths = || {
        let mut list = Vec::new();
        let count = r.count(4)?;
        has_null |= count.is_none();
        for _ in 0..count.unwrap_or(0) {
            match r.string()? {
                Some(path) if !has_null => list.push(path),
                path => has_null |= path.is_none(),
            }
        }
        Ok(list)
    };
    let (data, exist, child) = (paths()?, paths()?, paths()?);
    let (persistent, persistent_recursive) = match op {
        op_code::SET_WATCHES2 => (paths()?, paths()?),
        _ => (Vec::new(), Vec::new()),
    };
    Ok(SetWatches {
        relative_zxid,
        data,
        exist,
        child,
        persistent,
        persistent_recursive,
        has_null,
    })
}

/// Reads the header before each operation of a multi; `None` at the end mark.
pub(crate) fn multi_header(r: &mut Reader<'_>) -> Result<Option<i32>, DecodeError> {
    let op = r.i32()?;
    let done = r.bool()?;
    let _err = r.i32()?;
    Ok((!done).then_some(op))
}

/// Checks a create in a multi, and returns the error that Java reports first: an unknown mode, a
/// missing ACL, a mode that requires a TTL.
fn check_multi_create(create: &Create<'_>) -> RequestResult<()> {
    match create.flags {
        0..=6 if create.acl.is_none() => Err(BadRequest::Malformed),
        0..=4 => Ok(()),
        _ => Err(BadRequest::MalformedWrite),
    }
}

/// Reads a path in a multi; sets `missing` if it is null.
fn read_multi_path<'a>(
    r: &mut Reader<'a>,
    missing: &mut bool,
) -> Result<Cow<'a, str>, DecodeError> {
    let path = r.string()?;
    *missing |= path.is_none();
    Ok(path.unwrap_or_default())
}

pub(crate) fn multi<'a>(multi_op: i32, r: &mut Reader<'a>) -> RequestResult<Vec<MultiOp<'a>>> {
    let bad_write = |_: DecodeError| BadRequest::MalformedWrite;
    let mut ops = Vec::new();
    // Java reports a missing path only after reading all operations.
    let mut path_missing = false;
    // A multi must not contain reads. The error is returned at the first write after a read, or at
    // the end.
    let mut has_reads = false;
    while let Some(op) = multi_header(r).map_err(bad_write)? {
        ops.push(match op {
            op_code::CREATE
            | op_code::CREATE2
            | op_code::CREATE_CONTAINER
            | op_code::CREATE_TTL => {
                let create = create(op, r).map_err(bad_write)?;
                if op != op_code::CREATE_TTL {
                    check_multi_create(&create)?;
                }
                path_missing |= create.path.is_none();
                MultiOp::Create(create)
            }
            op_code::DELETE => MultiOp::Delete {
                path: read_multi_path(r, &mut path_missing).map_err(bad_write)?,
                version: r.i32().map_err(bad_write)?,
            },
            op_code::SET_DATA => MultiOp::SetData {
                path: read_multi_path(r, &mut path_missing).map_err(bad_write)?,
                data: r.buffer().map_err(bad_write)?,
                version: r.i32().map_err(bad_write)?,
            },
            op_code::CHECK => MultiOp::Check {
                path: read_multi_path(r, &mut path_missing).map_err(bad_write)?,
                version: r.i32().map_err(bad_write)?,
            },
            _ if multi_op == op_code::KEEPER_MULTI && keeper::is_keeper_op(op) => {
                MultiOp::Keeper(keeper::decode_op(op, r).map_err(bad_write)?)
            }
            op_code::GET_DATA | op_code::GET_CHILDREN if ops.is_empty() => {
                r.string().map_err(bad_write)?;
                r.bool().map_err(bad_write)?;
                has_reads = true;
                continue;
            }
            _ => return Err(BadRequest::MalformedWrite),
        });
        if has_reads {
            return Err(BadRequest::MalformedWrite);
        }
    }
    if path_missing || has_reads {
        Err(BadRequest::MalformedWrite)
    } else {
        Ok(ops)
    }
}

fn multi_read<'a>(r: &mut Reader<'a>) -> RequestResult<Vec<MultiReadOp<'a>>> {
    let mut ops = Vec::new();
    let mut writes = 0;
    while let Some(op) = multi_header(r)? {
        match op {
            op_code::GET_DATA => {
                ops.push(MultiReadOp::GetData { path: r.string()? });
                let _watch = r.bool()?;
            }
            op_code::GET_CHILDREN => {
                ops.push(MultiReadOp::GetChildren { path: r.string()? });
                let _watch = r.bool()?;
            }
            _ => {
                skip_write(op, r)?;
                writes += 1;
            }
        }
    }
    match (writes, ops.is_empty()) {
        (0, _) => Ok(ops),
        (_, true) => Err(BadRequest::MalformedMultiRead),
        (_, false) => Err(BadRequest::Malformed),
    }
}

/// Skips a write in a multiRead. It must be valid, even though the whole request is refused
/// afterwards.
fn skip_write(op: i32, r: &mut Reader<'_>) -> RequestResult<()> {
    match op {
        op_code::CREATE | op_code::CREATE2 | op_code::CREATE_CONTAINER | op_code::CREATE_TTL => {
            create(op, r)?;
        }
        op_code::DELETE | op_code::CHECK => {
            r.string()?;
            r.i32()?;
        }
        op_code::SET_DATA => {
            r.string()?;
            r.buffer()?;
            r.i32()?;
        }
        _ => return Err(BadRequest::Malformed),
    }
    Ok(())
}

/// The write with which `roo-client` renews a session's lease. It changes nothing: it only checks
/// a node that every server has.
#[must_use]
pub fn renewal() -> Request<'static> {
    Request::Multi(alloc::vec![MultiOp::Check {
        path: "/zookeeper".into(),
        version: -1,
    }])
}

/// Whether a request is a [`renewal`].
#[must_use]
pub fn is_renewal(op: i32, body: &[u8]) -> bool {
    const BODY_BYTES: usize = 36;
    op == op_code::MULTI
        && body.len() == BODY_BYTES
        && decode(op, body, BODY_BYTES).is_ok_and(|request| request == renewal())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::jute;
    use proptest::prelude::*;

    fn header(out: &mut Vec<u8>, op: i32, done: bool) {
        jute::put_i32(out, op);
        jute::put_bool(out, done);
        jute::put_i32(out, -1);
    }

    #[test]
    fn a_multi_ends_at_the_first_done_header() {
        let mut body = Vec::new();
        header(&mut body, op_code::DELETE, false);
        jute::put_string(&mut body, "/a");
        jute::put_i32(&mut body, -1);
        header(&mut body, 77, true);
        body.extend_from_slice(b"whatever");
        let request = decode(op_code::MULTI, &body, usize::MAX).unwrap();
        assert_eq!(
            request,
            Request::Multi(
                [MultiOp::Delete {
                    path: "/a".into(),
                    version: -1
                }]
                .into()
            )
        );
    }

    #[test]
    fn reads_and_writes_do_not_mix() {
        let mut body = Vec::new();
        header(&mut body, op_code::GET_DATA, false);
        jute::put_string(&mut body, "/a");
        jute::put_bool(&mut body, false);
        header(&mut body, -1, true);
        assert_eq!(
            decode(op_code::MULTI, &body, 99),
            Err(BadRequest::MalformedWrite)
        );
        assert!(decode(op_code::MULTI_READ, &body, 99).is_ok());
        let mut writes = Vec::new();
        header(&mut writes, op_code::DELETE, false);
        jute::put_string(&mut writes, "/a");
        jute::put_i32(&mut writes, -1);
        let mut both = writes.clone();
        both.extend_from_slice(&body);
        header(&mut writes, -1, true);
        assert_eq!(
            decode(op_code::MULTI_READ, &writes, 99),
            Err(BadRequest::MalformedMultiRead)
        );
        assert_eq!(
            decode(op_code::MULTI_READ, &both, 99),
            Err(BadRequest::Malformed)
        );
    }

    #[test]
    fn a_null_path_is_refused_where_apache_refuses_it_at_once() {
        let null_and_flag = [0xFF, 0xFF, 0xFF, 0xFF, 0];
        assert_eq!(
            decode(op_code::EXISTS, &null_and_flag, 9),
            Err(BadRequest::Malformed)
        );
        assert_eq!(
            decode(op_code::SYNC, &null_and_flag, 9),
            Ok(Request::Sync { path: None })
        );
    }

    #[test]
    fn a_missing_acl_in_a_multi_has_no_position_in_the_order_of_errors() {
        let mut body = Vec::new();
        header(&mut body, op_code::CREATE, false);
        jute::put_string(&mut body, "/a");
        jute::put_buffer(&mut body, None);
        jute::put_i32(&mut body, -1);
        jute::put_i32(&mut body, 5);
        header(&mut body, -1, true);
        assert_eq!(
            decode(op_code::MULTI, &body, 99),
            Err(BadRequest::Malformed)
        );
    }

    #[test]
    fn a_read_in_a_multi_is_refused_after_the_errors_of_the_next_write() {
        let mut read = Vec::new();
        header(&mut read, op_code::GET_DATA, false);
        jute::put_string(&mut read, "/a");
        jute::put_bool(&mut read, false);
        let create = |acl: i32| {
            let mut body = read.clone();
            header(&mut body, op_code::CREATE, false);
            jute::put_string(&mut body, "/a");
            jute::put_buffer(&mut body, None);
            jute::put_i32(&mut body, acl);
            jute::put_i32(&mut body, 0);
            header(&mut body, -1, true);
            body
        };
        let multi = |body: &[u8]| decode(op_code::MULTI, body, 99).err();
        assert_eq!(multi(&create(-1)), Some(BadRequest::Malformed));
        assert_eq!(multi(&create(0)), Some(BadRequest::MalformedWrite));
        let mut alone = read.clone();
        header(&mut alone, -1, true);
        assert_eq!(multi(&alone), Some(BadRequest::MalformedWrite));
    }

    #[test]
    fn only_the_operations_of_clients_are_decoded() {
        let known: Vec<i32> = (-20..200)
            .filter(|op| decode(*op, &[], 99) != Err(BadRequest::Unknown))
            .collect();
        let reads = [3, 4, 6, 8, 9, 11, 12, 17, 18];
        let writes = [1, 2, 5, 7, 14, 15, 16, 19, 21, op_code::CLOSE_SESSION];
        let later = [22, 100, 101, 102, 103, 104, 105, 106, 107];
        let mut expected = [&reads[..], &writes, &later].concat();
        expected.sort_unstable();
        assert_eq!(known, expected);
    }

    #[test]
    fn internal_operations_are_refused_inside_a_multi() {
        for op in [-11, -10, -1, 0, 7, 14, 16, 20] {
            let mut body = Vec::new();
            header(&mut body, op, false);
            jute::put_string(&mut body, "/a");
            jute::put_i32(&mut body, -1);
            header(&mut body, -1, true);
            assert_eq!(
                decode(op_code::MULTI, &body, 99),
                Err(BadRequest::MalformedWrite),
                "{op}"
            );
        }
    }

    proptest! {
        #[test]
        fn decoding_never_panics(op in -12i32..120, body: Vec<u8>) {
            let _ = decode(op, &body, 64);
        }
    }
}
