//! Common access control lists, and their text form as in zkCli.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use roo_proto::acl::{Acl, PERM_ADMIN, PERM_ALL, PERM_CREATE, PERM_DELETE, PERM_READ, PERM_WRITE};
use sha1::{Digest as _, Sha1};

use crate::error::{Error, ErrorKind, Result};

/// The permissions that an ACL entry grants; combine them with `|`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Permissions(i32);

impl Permissions {
    /// Read a node's data and list its children.
    pub const READ: Self = Self(PERM_READ);
    /// Set a node's data.
    pub const WRITE: Self = Self(PERM_WRITE);
    /// Create children.
    pub const CREATE: Self = Self(PERM_CREATE);
    /// Delete children.
    pub const DELETE: Self = Self(PERM_DELETE);
    /// Set a node's access control list.
    pub const ADMIN: Self = Self(PERM_ADMIN);
    /// All permissions.
    pub const ALL: Self = Self(PERM_ALL);

    /// The permissions as bits, as in [`Acl::perms`].
    #[must_use]
    pub const fn bits(self) -> i32 {
        self.0
    }
}

impl std::ops::BitOr for Permissions {
    type Output = Self;

    fn bitor(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }
}

/// Grants everything to everybody.
#[must_use]
pub fn open() -> Vec<Acl> {
    vec![Acl::open()]
}

/// Grants everything to the identities with which the creator has authenticated, and nothing to
/// anybody else. Servers reject it from a session that hasn't authenticated; see
/// [`crate::Client::add_auth`].
#[must_use]
pub fn creator_all() -> Vec<Acl> {
    vec![Acl::new(PERM_ALL, "auth", "")]
}

/// Grants everybody permission to read, and nothing else.
#[must_use]
pub fn read_only() -> Vec<Acl> {
    vec![Acl::new(PERM_READ, "world", "anyone")]
}

/// Grants everything to the `digest` identity with this user and password. The ACL contains a SHA-1
/// hash of the password. Anyone who can read the ACL or the server's files can try to guess the
/// password from it.
#[must_use]
pub fn digest(user: &str, password: &str) -> Acl {
    Acl::new(PERM_ALL, "digest", &digest_id(user, password))
}

/// The id `user:hash` for scheme `digest`. Java: `DigestAuthenticationProvider.generateDigest`.
#[must_use]
pub fn digest_id(user: &str, password: &str) -> String {
    let hash = Sha1::digest(format!("{user}:{password}"));
    format!("{user}:{}", STANDARD.encode(hash))
}

/// Grants everything to connections from an IP address, or from a range such as `10.0.0.0/8`.
#[must_use]
pub fn ip(range: &str) -> Acl {
    Acl::new(PERM_ALL, "ip", range)
}

/// Whether the server has masked the password hash of a `digest` id with `x`, as it does for
/// sessions without the admin permission. A masked ACL can't be copied to another node.
#[must_use]
pub fn is_hidden(acl: &[Acl]) -> bool {
    let is_hidden = |entry: &Acl| entry.id.scheme == "digest" && entry.id.id.ends_with(":x");
    acl.iter().any(is_hidden)
}

/// Each permission's letter in zkCli's notation, and its bit.
const LETTERS: [(char, i32); 5] = [
    ('c', PERM_CREATE),
    ('d', PERM_DELETE),
    ('r', PERM_READ),
    ('w', PERM_WRITE),
    ('a', PERM_ADMIN),
];

/// The permissions in `Acl::perms` as letters of `cdrwa`.
#[must_use]
pub fn letters(perms: i32) -> String {
    let granted = LETTERS.iter().filter(|(_, bit)| perms & bit != 0);
    granted.map(|(letter, _)| letter).collect()
}

/// Converts letters from `cdrwa` to the bits of `Acl::perms`; `None` if any letter is unknown.
#[must_use]
pub fn bits(letters: &str) -> Option<i32> {
    letters.chars().try_fold(0, |perms, letter| {
        let entry = LETTERS.iter().find(|(candidate, _)| *candidate == letter);
        entry.map(|(_, bit)| perms | bit)
    })
}

/// Parses `scheme:id:perms,scheme:id:perms,...` like zkCli. The id may contain colons; the
/// permissions are letters from `cdrwa`.
///
/// # Errors
/// [`ErrorKind::BadArguments`], with the invalid entry.
pub fn parse(text: &str) -> Result<Vec<Acl>> {
    let invalid = |entry: &str, problem: &str| {
        let problem = format!(
            "{entry:?} {problem}; expected scheme:id:permissions, for example world:anyone:cdrwa"
        );
        Err(Error::new(ErrorKind::BadArguments(problem), "parse an ACL"))
    };
    let mut list = Vec::new();
    for entry in text.split(',') {
        let Some((scheme, rest)) = entry.split_once(':') else {
            return invalid(entry, "has no colon");
        };
        let Some((id, letters)) = rest.rsplit_once(':') else {
            return invalid(entry, "has only one colon");
        };
        let mut perms = 0;
        for letter in letters.chars() {
            match LETTERS.iter().find(|(candidate, _)| *candidate == letter) {
                Some((_, bit)) => perms |= bit,
                None => return invalid(entry, &format!("has an unknown permission {letter:?}")),
            }
        }
        list.push(Acl::new(perms, scheme.trim(), id));
    }
    Ok(list)
}

/// Formats an ACL as the text that [`parse`] accepts.
#[must_use]
pub fn format(list: &[Acl]) -> String {
    let entries = list
        .iter()
        .map(|acl| format!("{}:{}:{}", acl.id.scheme, acl.id.id, letters(acl.perms)));
    entries.collect::<Vec<_>>().join(",")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lists_round_trip() {
        let text = "world:anyone:r,digest:a:b=:cdrwa,ip:::1:cw";
        assert_eq!(format(&parse(text).unwrap()), text);
        for invalid in [
            "",
            "world",
            "world:anyone",
            "world:anyone:x",
            "world:anyone:r,",
        ] {
            assert!(parse(invalid).is_err(), "{invalid:?}");
        }
    }

    #[test]
    fn digests_equal_apaches() {
        let id = digest_id("super", "admin");
        assert_eq!(id, "super:xQJmxLMiHGwaqBvst5y6rkB6HQs=");
    }
}
