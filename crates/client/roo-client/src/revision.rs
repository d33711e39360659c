//! A *revision* identifies one state of a node's data or ACL, so that a client can make a write
//! conditional on the node being unchanged since it was read.

use std::fmt;
use std::str::FromStr;

use roo_proto::stat::Stat;

use crate::error::{Error, ErrorKind, Result};

/// One state of a node's data or of its ACL, for [`crate::Client::set_if`] and similar calls.
/// Unlike a version, it doesn't repeat after the node is deleted and created again.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Revision {
    pub(crate) zxid: i64,
    /// The timestamp of the transaction `zxid`, in ms. It distinguishes equal zxids, which occur if
    /// a server restarts without its data.
    pub(crate) time: i64,
    pub(crate) version: i32,
}

impl Revision {
    /// The revision of a node's data.
    #[must_use]
    pub const fn of_data(stat: &Stat) -> Self {
        Self {
            zxid: stat.mzxid,
            time: stat.mtime,
            version: stat.version,
        }
    }

    /// The revision of a node's ACL.
    #[must_use]
    pub const fn of_acl(stat: &Stat) -> Self {
        Self {
            zxid: stat.czxid,
            time: stat.ctime,
            version: stat.aversion,
        }
    }

    fn parse(text: &str) -> Option<Self> {
        let mut parts = text.splitn(3, '-');
        let mut number = || i64::from_str_radix(parts.next()?, 16).ok();
        let (zxid, time) = (number()?, number()?);
        let version = parts.next()?.parse().ok()?;
        Some(Self {
            zxid,
            time,
            version,
        })
    }

    /// The stat to pass to ClickHouse Keeper's `checkStat` operation, so that it matches only this
    /// revision of the data. A field of -1 matches any value.
    pub(crate) const fn expected_stat(self) -> Stat {
        Stat {
            czxid: -1,
            mzxid: self.zxid,
            ctime: -1,
            mtime: self.time,
            version: self.version,
            cversion: -1,
            aversion: -1,
            ephemeral_owner: -1,
            data_length: -1,
            num_children: -1,
            pzxid: -1,
        }
    }
}

impl FromStr for Revision {
    type Err = Error;

    /// Parses what `Display` has written.
    fn from_str(text: &str) -> Result<Self> {
        Self::parse(text).ok_or_else(|| {
            let problem = format!("{text:?} is not a revision");
            Error::new(ErrorKind::BadArguments(problem), "parse")
        })
    }
}

impl fmt::Display for Revision {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:x}-{:x}-{}", self.zxid, self.time, self.version)
    }
}
