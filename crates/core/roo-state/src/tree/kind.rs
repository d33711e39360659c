//! The kinds of nodes: persistent, ephemeral, container and TTL. ZooKeeper's file formats have no
//! field for the kind, so it's encoded in the stat's `ephemeral_owner` ("the owner").

use roo_proto::ids::SessionId;
use roo_proto::stat::{Stat, StatPersisted};

use crate::rules::Rules;

/// The owner stored with a container. Java: `EphemeralType.CONTAINER_EPHEMERAL_OWNER`.
const CONTAINER_OWNER: i64 = i64::MIN;
/// The top byte of an owner that encodes an extended type, of which TTL is the only one.
const TTL_MARK: i64 = (0xFFu64 << 56).cast_signed();
/// The bits of a TTL node's owner that hold the TTL in ms.
const TTL_VALUE: i64 = 0xFF_FFFF_FFFF;
/// Bits 40 to 55 of an extended owner contain its type; 0 is TTL.
const EXTENDED_KIND: i64 = 0xFFFF << 40;

/// The type of a node. Java: `EphemeralType`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NodeKind {
    /// Exists until it is deleted.
    Persistent,
    /// Deleted when its session ends.
    Ephemeral(SessionId),
    /// Deleted after its last child has been deleted.
    Container,
    /// Deleted after this many milliseconds without children or changes.
    Ttl(i64),
}

impl NodeKind {
    /// The owner stored with a node of this type.
    pub(crate) const fn owner(self) -> i64 {
        match self {
            Self::Persistent => 0,
            Self::Ephemeral(session) => session.0,
            Self::Container => CONTAINER_OWNER,
            Self::Ttl(ttl) => TTL_MARK | ttl,
        }
    }
}

/// Decodes a node's kind from its owner. Unless extended types are enabled, the owner of a TTL node
/// is read as a session id.
#[must_use]
pub const fn kind_of(owner: i64, rules: &Rules) -> NodeKind {
    if owner == 0 {
        return NodeKind::Persistent;
    }
    if owner == CONTAINER_OWNER {
        return NodeKind::Container;
    }
    if rules.extended_types {
        if owner & TTL_MARK == TTL_MARK && owner & EXTENDED_KIND == 0 {
            return NodeKind::Ttl(owner & TTL_VALUE);
        }
        if rules.emulate_353_ttl && owner < 0 {
            return NodeKind::Ttl(owner & i64::MAX);
        }
    }
    NodeKind::Ephemeral(SessionId(owner))
}

/// The number of the next sequential child, from a stored `cversion`; `i32::MAX` if none is left.
/// That includes a counter that version 0.6.0 has wrapped around: the visible stat has no room for
/// its sign, so a copy of the node would count from 0 again.
#[inline]
pub(crate) const fn sequence_counter(cversion: i32) -> i32 {
    if cversion < 0 { i32::MAX } else { cversion }
}

/// Converts a stored stat to the one that clients see. The stored `cversion` counts only creations
/// of children, while the visible one counts deletions too.
#[inline]
pub(crate) fn visible_stat(
    stat: StatPersisted,
    children: u32,
    data_length: usize,
    rules: &Rules,
) -> Stat {
    let children = children.cast_signed();
    Stat {
        czxid: stat.czxid,
        mzxid: stat.mzxid,
        ctime: stat.ctime,
        mtime: stat.mtime,
        version: stat.version,
        cversion: sequence_counter(stat.cversion)
            .wrapping_mul(2)
            .wrapping_sub(children),
        aversion: stat.aversion,
        ephemeral_owner: match kind_of(stat.ephemeral_owner, rules) {
            NodeKind::Ephemeral(session) => session.0,
            NodeKind::Persistent | NodeKind::Container | NodeKind::Ttl(_) => 0,
        },
        data_length: i32::try_from(data_length).unwrap_or(i32::MAX),
        num_children: children,
        pzxid: stat.pzxid,
    }
}
