//! Identities and access control entries.

use alloc::string::String;
use alloc::vec::Vec;

use crate::jute::{self, Reader, Result};

/// Permission to read a node's data, children and ACL.
pub const PERM_READ: i32 = 1;
/// Permission to change a node's data.
pub const PERM_WRITE: i32 = 2;
/// Permission to create children.
pub const PERM_CREATE: i32 = 4;
/// Permission to delete children.
pub const PERM_DELETE: i32 = 8;
/// Permission to change the ACL.
pub const PERM_ADMIN: i32 = 16;
/// All permissions.
pub const PERM_ALL: i32 = 31;

/// An identity in an authentication scheme. Java: `Id`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Id {
    /// The scheme: `world`, `digest`, `ip`, `super`, ...
    pub scheme: String,
    /// The identity in that scheme.
    pub id: String,
}

impl Id {
    /// Creates the identity `id` of `scheme`.
    #[must_use]
    pub fn new(scheme: &str, id: &str) -> Self {
        Self {
            scheme: scheme.into(),
            id: id.into(),
        }
    }

    /// `world:anyone`.
    #[must_use]
    pub fn anyone() -> Self {
        Self::new("world", "anyone")
    }

    /// Encodes the record.
    #[doc(hidden)]
    pub fn encode(&self, out: &mut Vec<u8>) {
        jute::put_string(out, &self.scheme);
        jute::put_string(out, &self.id);
    }

    /// Decodes the record; a null string becomes an empty one.
    #[doc(hidden)]
    pub fn decode(reader: &mut Reader<'_>) -> Result<Self> {
        Ok(Self {
            scheme: reader.string()?.unwrap_or_default().into_owned(),
            id: reader.string()?.unwrap_or_default().into_owned(),
        })
    }
}

/// An entry of an access control list.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Acl {
    /// The permissions: bits of the `PERM_` constants. Other bits are allowed and preserved.
    pub perms: i32,
    /// The identity that has these permissions.
    pub id: Id,
}

impl Acl {
    /// Creates an entry that gives `perms` to `scheme:id`.
    #[must_use]
    pub fn new(perms: i32, scheme: &str, id: &str) -> Self {
        Self {
            perms,
            id: Id::new(scheme, id),
        }
    }

    /// Creates an entry that gives all permissions to `world:anyone`.
    #[must_use]
    pub fn open() -> Self {
        Self {
            perms: PERM_ALL,
            id: Id::anyone(),
        }
    }

    /// Encodes the record.
    #[doc(hidden)]
    pub fn encode(&self, out: &mut Vec<u8>) {
        jute::put_i32(out, self.perms);
        self.id.encode(out);
    }

    /// Decodes a stored record; a null string becomes an empty one.
    #[doc(hidden)]
    pub fn decode(reader: &mut Reader<'_>) -> Result<Self> {
        Ok(Self {
            perms: reader.i32()?,
            id: Id::decode(reader)?,
        })
    }
}

/// Encodes a list of entries.
pub fn encode_list(out: &mut Vec<u8>, list: &[Acl]) {
    jute::put_count(out, list.len());
    for acl in list {
        acl.encode(out);
    }
}

/// Decodes a list of entries; null becomes an empty list.
pub fn decode_list(reader: &mut Reader<'_>) -> Result<Vec<Acl>> {
    let count = reader.count(12)?.unwrap_or(0);
    let mut list = Vec::with_capacity(count);
    for _ in 0..count {
        list.push(Acl::decode(reader)?);
    }
    Ok(list)
}
