//! The metadata of a node.

use alloc::vec::Vec;

use crate::jute::{self, Reader, Result};

/// The version of a node's data or ACL after a change. It skips -1, which means "any version" in a
/// request.
#[must_use]
pub const fn version_after(version: i32) -> i32 {
    match version.wrapping_add(1) {
        -1 => 0,
        next => next,
    }
}

/// A node's metadata, as sent to clients: 68 bytes. Java: `Stat`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Stat {
    /// The zxid of the node's creation.
    pub czxid: i64,
    /// The zxid of the last change to the data.
    pub mzxid: i64,
    /// Creation time, in ms since 1970.
    pub ctime: i64,
    /// Time of the last change to the data, in ms since 1970.
    pub mtime: i64,
    /// The number of changes to the data.
    pub version: i32,
    /// The number of changes to the children, as clients see it: 2 x creations - current children.
    pub cversion: i32,
    /// The number of changes to the ACL.
    pub aversion: i32,
    /// The session that owns an ephemeral node; otherwise 0.
    pub ephemeral_owner: i64,
    /// The length of the data in bytes.
    pub data_length: i32,
    /// The number of children.
    pub num_children: i32,
    /// The zxid of the last creation or deletion of a child.
    pub pzxid: i64,
}

impl Stat {
    /// Encodes the record.
    #[doc(hidden)]
    pub fn encode(&self, out: &mut Vec<u8>) {
        let mut b = [0u8; 68];
        let mut at = 0;
        let mut put = |bytes: &[u8]| {
            for (slot, byte) in b.iter_mut().skip(at).zip(bytes) {
                *slot = *byte;
            }
            at += bytes.len();
        };
        put(&self.czxid.to_be_bytes());
        put(&self.mzxid.to_be_bytes());
        put(&self.ctime.to_be_bytes());
        put(&self.mtime.to_be_bytes());
        put(&self.version.to_be_bytes());
        put(&self.cversion.to_be_bytes());
        put(&self.aversion.to_be_bytes());
        put(&self.ephemeral_owner.to_be_bytes());
        put(&self.data_length.to_be_bytes());
        put(&self.num_children.to_be_bytes());
        put(&self.pzxid.to_be_bytes());
        out.extend_from_slice(&b);
    }

    /// Decodes the record.
    #[doc(hidden)]
    pub fn decode(r: &mut Reader<'_>) -> Result<Self> {
        Ok(Self {
            czxid: r.i64()?,
            mzxid: r.i64()?,
            ctime: r.i64()?,
            mtime: r.i64()?,
            version: r.i32()?,
            cversion: r.i32()?,
            aversion: r.i32()?,
            ephemeral_owner: r.i64()?,
            data_length: r.i32()?,
            num_children: r.i32()?,
            pzxid: r.i64()?,
        })
    }
}

/// A node's metadata, as stored in files: 60 bytes. `cversion` counts only the creations of
/// children. Java: `StatPersisted`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[allow(missing_docs)] // The fields are those of `Stat`.
pub struct StatPersisted {
    pub czxid: i64,
    pub mzxid: i64,
    pub ctime: i64,
    pub mtime: i64,
    pub version: i32,
    pub cversion: i32,
    pub aversion: i32,
    pub ephemeral_owner: i64,
    pub pzxid: i64,
}

impl StatPersisted {
    /// Encodes the record.
    pub fn encode(&self, out: &mut Vec<u8>) {
        jute::put_i64(out, self.czxid);
        jute::put_i64(out, self.mzxid);
        jute::put_i64(out, self.ctime);
        jute::put_i64(out, self.mtime);
        jute::put_i32(out, self.version);
        jute::put_i32(out, self.cversion);
        jute::put_i32(out, self.aversion);
        jute::put_i64(out, self.ephemeral_owner);
        jute::put_i64(out, self.pzxid);
    }

    /// Decodes the record.
    pub fn decode(r: &mut Reader<'_>) -> Result<Self> {
        Ok(Self {
            czxid: r.i64()?,
            mzxid: r.i64()?,
            ctime: r.i64()?,
            mtime: r.i64()?,
            version: r.i32()?,
            cversion: r.i32()?,
            aversion: r.i32()?,
            ephemeral_owner: r.i64()?,
            pzxid: r.i64()?,
        })
    }
}
