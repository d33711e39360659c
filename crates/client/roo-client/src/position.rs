//! A *position* says how far a client has read the change feed, RooKeeper's stream of every change
//! in a subtree. An application can save it as text, and resume from it later.

use std::fmt;
use std::str::FromStr;

use roo_proto::feed::Fingerprint;
use roo_proto::ids::Zxid;

use crate::error::{Error, ErrorKind, Result};

/// A point in an ensemble's history: a zxid, and a fingerprint by which servers notice that a
/// restore has undone it. To keep a position, save its text, and [parse](str::parse) it later.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Position {
    /// The last transaction up to this point.
    pub zxid: Zxid,
    pub(crate) fingerprint: Option<Fingerprint>,
}

impl Position {
    pub(crate) const fn new(zxid: Zxid, fingerprint: Fingerprint) -> Self {
        let fingerprint = Some(fingerprint);
        Self { zxid, fingerprint }
    }

    /// The position after a zxid that doesn't come from a feed, such as a node's `mzxid`. Servers
    /// can't tell if a restore has given that zxid to another transaction.
    #[must_use]
    pub const fn without_fingerprint(zxid: Zxid) -> Self {
        let fingerprint = None;
        Self { zxid, fingerprint }
    }

    fn parse(text: &str) -> Option<Self> {
        let mut parts = text.strip_prefix("0x")?.splitn(2, '-');
        let zxid = Zxid(i64::from_str_radix(parts.next()?, 16).ok()?);
        let fingerprint = parts.next().map(|hex| u64::from_str_radix(hex, 16));
        let fingerprint = fingerprint.transpose().ok()?.map(Fingerprint);
        Some(Self { zxid, fingerprint })
    }
}

impl FromStr for Position {
    type Err = Error;

    /// Parses a position as it's displayed, such as `0x100000002-5c1e07a49be2d310`, or a zxid
    /// [without a fingerprint](Self::without_fingerprint).
    fn from_str(text: &str) -> Result<Self> {
        Self::parse(text).ok_or_else(|| {
            let problem = format!("{text:?} is not a position");
            Error::new(ErrorKind::BadArguments(problem), "parse")
        })
    }
}

impl fmt::Display for Position {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.fingerprint {
            Some(fingerprint) => write!(f, "{}-{:016x}", self.zxid, fingerprint.0),
            None => write!(f, "{}", self.zxid),
        }
    }
}
