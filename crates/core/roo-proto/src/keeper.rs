//! The requests that ClickHouse Keeper adds to the client protocol.
//!
//! A client may only send them after it has detected that the server supports them. Keeper's
//! clients also use their own variants of [`op_code::MULTI`] and [`op_code::MULTI_READ`], which the
//! server maps to the internal opcodes [`op_code::KEEPER_MULTI`] and
//! [`op_code::KEEPER_MULTI_READ`].

use alloc::borrow::Cow;
use alloc::vec::Vec;

use crate::jute::{self, DecodeError, Reader};
use crate::op_code;
use crate::pages::PageRequest;
use crate::request::encode::put_create;
use crate::request::{self, BadRequest, Create, Request};
use crate::stat::Stat;

/// An operation that can be a request, or a part of a multi.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum KeeperOp<'a> {
    /// Fails if the node exists and has this version; -1 means any.
    CheckNotExists {
        /// The node's path.
        path: Cow<'a, str>,
        /// The version that the node must not have.
        version: i32,
    },
    /// Creates a node, or does nothing if it exists.
    CreateIfNotExists(Create<'a>),
    /// Deletes a node and everything below it.
    RemoveRecursive {
        /// The node's path.
        path: Cow<'a, str>,
        /// How many nodes may be deleted.
        limit: u32,
    },
    /// Fails unless the node has this version and this Stat.
    CheckStat {
        /// The node's path.
        path: Cow<'a, str>,
        /// The expected version; -1 means any.
        version: i32,
        /// The expected fields; -1 means any.
        stat: Stat,
    },
    /// Deletes a node. Does nothing if the node is missing, has children, or has a different
    /// version.
    TryRemove {
        /// The node's path.
        path: Cow<'a, str>,
        /// The node's version; -1 means any.
        version: i32,
    },
    /// Sets a node's data, and skips versions. Part of [`crate::restore`].
    RaiseVersion {
        /// The node's path.
        path: Cow<'a, str>,
        /// The new version, which must be later than the current one.
        version: i32,
        /// The new data.
        data: Option<&'a [u8]>,
    },
    /// Raises a node's sequence counter, unless it's high enough. Part of [`crate::restore`].
    RaiseSequence {
        /// The node's path.
        path: Cow<'a, str>,
        /// The lowest number that the next sequential child may get.
        next: i32,
    },
}

impl KeeperOp<'_> {
    /// The operation's number, one of [`crate::op_code`].
    #[must_use]
    pub const fn code(&self) -> i32 {
        match self {
            Self::CheckNotExists { .. } => op_code::CHECK_NOT_EXISTS,
            Self::CreateIfNotExists(_) => op_code::CREATE_IF_NOT_EXISTS,
            Self::RemoveRecursive { .. } => op_code::REMOVE_RECURSIVE,
            Self::CheckStat { .. } => op_code::CHECK_STAT,
            Self::TryRemove { .. } => op_code::TRY_REMOVE,
            Self::RaiseVersion { .. } => op_code::RAISE_VERSION,
            Self::RaiseSequence { .. } => op_code::RAISE_SEQUENCE,
        }
    }

    /// The node's path; `None` if the client has sent none.
    #[must_use]
    pub fn path(&self) -> Option<&str> {
        match self {
            Self::CreateIfNotExists(create) => create.path.as_deref(),
            Self::CheckNotExists { path, .. }
            | Self::RemoveRecursive { path, .. }
            | Self::CheckStat { path, .. }
            | Self::RaiseVersion { path, .. }
            | Self::RaiseSequence { path, .. }
            | Self::TryRemove { path, .. } => Some(path),
        }
    }

    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        match self {
            Self::CreateIfNotExists(create) => put_create(out, create),
            Self::CheckNotExists { path, version } | Self::TryRemove { path, version } => {
                jute::put_string(out, path);
                jute::put_i32(out, *version);
            }
            Self::RaiseVersion {
                path,
                version,
                data,
            } => {
                jute::put_string(out, path);
                jute::put_i32(out, *version);
                jute::put_buffer(out, *data);
            }
            Self::RaiseSequence { path, next } => {
                jute::put_string(out, path);
                jute::put_i32(out, *next);
            }
            Self::RemoveRecursive { path, limit } => {
                jute::put_string(out, path);
                jute::put_i32(out, *limit as i32);
            }
            Self::CheckStat {
                path,
                version,
                stat,
            } => {
                jute::put_string(out, path);
                jute::put_i32(out, *version);
                stat.encode(out);
            }
        }
    }
}

/// A request to list a node's children, optionally filtered by kind.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FilteredList<'a> {
    /// The parent's path.
    pub path: Cow<'a, str>,
    /// Whether to watch the list.
    pub watch: bool,
    /// Which children to list.
    pub filter: ListFilter,
    /// What to return besides the names; `None` in the older form of the request.
    pub details: Option<ListDetails>,
}

/// Which children to list.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ListFilter {
    /// All children.
    All,
    /// The children that aren't ephemeral.
    Persistent,
    /// The ephemeral children.
    Ephemeral,
}

/// What a list contains for each child.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ListDetails {
    /// Whether to include each child's stat.
    pub stat: bool,
    /// Whether to include each child's data.
    pub data: bool,
}

impl FilteredList<'_> {
    /// Whether it asks for the names of all children and nothing else, like getChildren2.
    #[must_use]
    pub fn is_plain(&self) -> bool {
        self.filter == ListFilter::All && self.details.is_none()
    }

    /// The operation's number, one of [`crate::op_code`].
    #[must_use]
    pub const fn op(&self) -> i32 {
        match self.details {
            None => op_code::FILTERED_LIST,
            Some(_) => op_code::FILTERED_LIST_WITH_DATA,
        }
    }

    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        jute::put_string(out, &self.path);
        jute::put_bool(out, self.watch);
        out.push(match self.filter {
            ListFilter::All => 0,
            ListFilter::Persistent => 1,
            ListFilter::Ephemeral => 2,
        });
        if let Some(details) = self.details {
            jute::put_bool(out, details.stat);
            jute::put_bool(out, details.data);
        }
    }
}

/// Whether `op` is a [`KeeperOp`].
pub(crate) const fn is_keeper_op(op: i32) -> bool {
    matches!(
        op,
        op_code::CHECK_NOT_EXISTS
            | op_code::CREATE_IF_NOT_EXISTS
            | op_code::REMOVE_RECURSIVE
            | op_code::CHECK_STAT
            | op_code::TRY_REMOVE
            | op_code::RAISE_VERSION
            | op_code::RAISE_SEQUENCE
    )
}

pub(crate) fn decode_op<'a>(op: i32, r: &mut Reader<'a>) -> Result<KeeperOp<'a>, DecodeError> {
    if op == op_code::CREATE_IF_NOT_EXISTS {
        let create = request::create(op_code::CREATE, r)?;
        return Ok(KeeperOp::CreateIfNotExists(create));
    }
    let path = r.required_string()?;
    let number = r.i32()?;
    Ok(match op {
        op_code::CHECK_NOT_EXISTS => KeeperOp::CheckNotExists {
            path,
            version: number,
        },
        op_code::REMOVE_RECURSIVE => KeeperOp::RemoveRecursive {
            path,
            limit: number as u32,
        },
        op_code::CHECK_STAT => KeeperOp::CheckStat {
            path,
            version: number,
            stat: Stat::decode(r)?,
        },
        op_code::RAISE_VERSION => KeeperOp::RaiseVersion {
            path,
            version: number,
            data: r.buffer()?,
        },
        op_code::RAISE_SEQUENCE => KeeperOp::RaiseSequence { path, next: number },
        _ => KeeperOp::TryRemove {
            path,
            version: number,
        },
    })
}

/// Decodes the body of a request whose opcode is at least [`op_code::FIRST_EXTENSION`].
pub(crate) fn request<'a>(op: i32, r: &mut Reader<'a>) -> Result<Request<'a>, BadRequest> {
    Ok(match op {
        op_code::FILTERED_LIST | op_code::FILTERED_LIST_WITH_DATA => {
            Request::FilteredList(decode_list(op, r)?)
        }
        op_code::LIST_RECURSIVE => Request::ListRecursive {
            path: r.required_string()?,
            limit: r.i32()? as u32,
        },
        op_code::KEEPER_MULTI => Request::Multi(request::multi(op, r)?),
        op_code::KEEPER_MULTI_READ => Request::KeeperMultiRead(multi_read(r)?),
        op_code::CHILDREN_PAGE => Request::ChildrenPage(PageRequest::decode(r)?),
        op_code::GET_OWNER => Request::GetOwner {
            path: r.required_string()?,
        },
        _ if is_keeper_op(op) && op_code::is_keeper_extension(op) => {
            Request::Keeper(decode_op(op, r)?)
        }
        _ => return Err(BadRequest::Unknown),
    })
}

fn decode_list<'a>(op: i32, r: &mut Reader<'a>) -> Result<FilteredList<'a>, DecodeError> {
    Ok(FilteredList {
        path: r.required_string()?,
        watch: r.bool()?,
        filter: match r.u8()? {
            0 => ListFilter::All,
            1 => ListFilter::Persistent,
            2 => ListFilter::Ephemeral,
            _ => return Err(DecodeError::Invalid("the filter of a list")),
        },
        details: if op == op_code::FILTERED_LIST_WITH_DATA {
            Some(ListDetails {
                stat: r.bool()?,
                data: r.bool()?,
            })
        } else {
            None
        },
    })
}

fn multi_read<'a>(r: &mut Reader<'a>) -> Result<Vec<Request<'a>>, BadRequest> {
    let mut reads = Vec::new();
    while let Some(op) = request::multi_header(r)? {
        reads.push(match op {
            op_code::EXISTS => Request::Exists {
                path: r.required_string()?,
                watch: r.bool()?,
            },
            op_code::GET_DATA => Request::GetData {
                path: r.required_string()?,
                watch: r.bool()?,
            },
            op_code::GET_CHILDREN | op_code::GET_CHILDREN2 => Request::GetChildren {
                path: r.required_string()?,
                watch: r.bool()?,
                with_stat: op == op_code::GET_CHILDREN2,
            },
            op_code::FILTERED_LIST | op_code::FILTERED_LIST_WITH_DATA => {
                Request::FilteredList(decode_list(op, r)?)
            }
            _ => return Err(BadRequest::Malformed),
        });
    }
    Ok(reads)
}

/// Records in a multi transaction which [`KeeperOp`] a group of changes came from.
///
/// The leader translates each Keeper operation into standard changes, followed by a check. Applying
/// a check ignores its version, so the mark is stored there, as `-(changes * 1000 + op)`. The
/// client's server reads the mark to build the reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Mark {
    /// The operation's number, one of [`crate::op_code`].
    pub op: i32,
    /// How many changes before the check belong to the operation.
    pub changes: usize,
}

impl Mark {
    const OPCODE_RANGE: i32 = 1000;

    /// Encodes the mark as the version of a check; `None` if there are too many changes.
    #[must_use]
    pub fn version(self) -> Option<i32> {
        let changes = i32::try_from(self.changes).ok()?;
        Some(
            -changes
                .checked_mul(Self::OPCODE_RANGE)?
                .checked_add(self.op)?,
        )
    }

    /// Decodes the mark from the version of a check; `None` for an ordinary check.
    #[must_use]
    pub fn from_version(version: i32) -> Option<Self> {
        let number = version.checked_neg().filter(|number| *number > 0)?;
        let op = number % Self::OPCODE_RANGE;
        is_keeper_op(op).then_some(Self {
            op,
            changes: usize::try_from(number / Self::OPCODE_RANGE).ok()?,
        })
    }
}

#[cfg(test)]
mod tests;
