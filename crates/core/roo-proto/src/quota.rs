//! The nodes below `/zookeeper/quota` that hold a subtree's limits and usage, and the format of
//! their data, such as `count=10,bytes=1000`. Java: `Quotas`, `StatsTrack`.

use alloc::collections::BTreeMap;
use alloc::format;
use alloc::string::String;
use core::fmt::Write;

use crate::path;

/// The key for the number of nodes, or for its soft limit.
pub const COUNT: &str = "count";
/// The key for the number of bytes, or for its soft limit.
pub const BYTES: &str = "bytes";
/// The key for the hard limit on nodes.
pub const COUNT_HARD: &str = "countHardLimit";
/// The key for the hard limit on bytes.
pub const BYTES_HARD: &str = "byteHardLimit";
/// The key for the limit on ephemeral nodes. Apache ZooKeeper's servers and tools ignore it and the
/// keys of [`ServiceLimits`], and keep them when they change other values.
pub const EPHEMERALS: &str = "ephemerals";

/// The keys of the limits that can refuse or delay a request.
pub const ENFORCEABLE: [&str; 6] = {
    let [requests, bytes, watches] = ServiceLimits::NAMES;
    [COUNT_HARD, BYTES_HARD, EPHEMERALS, requests, bytes, watches]
};

/// With this prefix, the key of a limit marks it as enforced even without `enforceQuota`, as in
/// `enforce.countHardLimit=1`. Apache ZooKeeper ignores and keeps these keys, too.
const MARK_PREFIX: &str = "enforce.";

const SEPARATORS: [char; 2] = [',', ';'];

/// The content of a limits or stats node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StatsTrack {
    /// The values by key.
    pub values: BTreeMap<String, i64>,
}

/// Limits that each server enforces for its own clients.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ServiceLimits {
    /// The maximum rate of requests of any kind.
    pub requests_per_second: Option<u64>,
    /// The maximum rate of bytes in requests, and in replies to reads.
    pub bytes_per_second: Option<u64>,
    /// The maximum number of watches at any time.
    pub watches: Option<u64>,
}

impl ServiceLimits {
    /// The names of the limits in a [`StatsTrack`].
    pub const NAMES: [&str; 3] = ["requestsPerSecond", "bytesPerSecond", "watches"];

    /// Whether no limit is set.
    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.requests_per_second.is_none()
            && self.bytes_per_second.is_none()
            && self.watches.is_none()
    }
}

impl StatsTrack {
    /// Parses the text; returns `None` if it is malformed. Pairs are separated by one or more
    /// separators, and trailing separators are ignored. Keys can contain invalid UTF-8. An empty
    /// value before a second "=" means -1. Java: `StatsTrack`.
    #[must_use]
    pub fn parse(text: &[u8]) -> Option<Self> {
        let text = String::from_utf8_lossy(text);
        if text.trim_end_matches(SEPARATORS).starts_with(SEPARATORS) {
            return None;
        }
        let values = pairs(&text).collect::<Option<_>>()?;
        Some(Self { values })
    }

    /// Like [`Self::parse`], but skips malformed pairs, so that tools can show and repair the rest.
    #[must_use]
    pub fn parse_lossy(text: &[u8]) -> Self {
        let text = String::from_utf8_lossy(text);
        let values = pairs(&text)
            .flatten()
            .filter(|(key, _)| !key.is_empty())
            .collect();
        Self { values }
    }

    /// The content of a stats node.
    #[must_use]
    pub fn usage(count: i64, bytes: i64) -> Self {
        let values = [(COUNT.into(), count), (BYTES.into(), bytes)].into();
        Self { values }
    }

    /// Sets the value of a key.
    pub fn set(&mut self, key: &str, value: i64) {
        self.values.insert(key.into(), value);
    }

    /// Marks one of the [`ENFORCEABLE`] limits as enforced even without `enforceQuota`.
    pub fn mark(&mut self, key: &str) {
        self.values.insert(format!("{MARK_PREFIX}{key}"), 1);
    }

    /// Whether a limit is enforced even without `enforceQuota`.
    #[must_use]
    pub fn is_marked(&self, key: &str) -> bool {
        self.value(&format!("{MARK_PREFIX}{key}")) == 1
    }

    /// Only the limits that are enforced even without `enforceQuota`; `None` if there are none.
    #[must_use]
    pub fn marked_limits(&self) -> Option<Self> {
        let marked = self.values.iter().filter_map(|(mark, value)| {
            let key = mark.strip_prefix(MARK_PREFIX).filter(|_| *value == 1)?;
            let limit = self.value(key);
            (limit >= 0 && ENFORCEABLE.contains(&key)).then(|| (key.into(), limit))
        });
        let values: BTreeMap<_, _> = marked.collect();
        (!values.is_empty()).then_some(Self { values })
    }

    /// The value of a key, or -1 if it's missing.
    #[must_use]
    pub fn value(&self, key: &str) -> i64 {
        self.values.get(key).copied().unwrap_or(-1)
    }

    /// The number of nodes, or the soft limit for it.
    #[must_use]
    pub fn count(&self) -> i64 {
        self.value(COUNT)
    }

    /// The number of bytes, or the soft limit for it.
    #[must_use]
    pub fn bytes(&self) -> i64 {
        self.value(BYTES)
    }

    /// The hard limit for the number of nodes; -1 means no limit.
    #[must_use]
    pub fn count_hard_limit(&self) -> i64 {
        self.value(COUNT_HARD)
    }

    /// The hard limit for the number of bytes; -1 means no limit.
    #[must_use]
    pub fn bytes_hard_limit(&self) -> i64 {
        self.value(BYTES_HARD)
    }

    /// The limit for the number of ephemeral nodes; -1 means no limit.
    #[must_use]
    pub fn ephemerals(&self) -> i64 {
        self.value(EPHEMERALS)
    }

    /// The limits that each server enforces for its own clients. A rate must be at least 1.
    #[must_use]
    pub fn service_limits(&self) -> ServiceLimits {
        let [requests, bytes, watches] = ServiceLimits::NAMES;
        let rate = |key| u64::try_from(self.value(key)).ok().filter(|rate| *rate > 0);
        ServiceLimits {
            requests_per_second: rate(requests),
            bytes_per_second: rate(bytes),
            watches: u64::try_from(self.value(watches)).ok(),
        }
    }

    /// Formats the node's data. If there are keys besides `count` and `bytes`, an extra "="
    /// precedes them, which makes old versions of Apache ZooKeeper ignore them.
    #[must_use]
    pub fn text(&self) -> String {
        let mut text = format!("count={},bytes={}", self.count(), self.bytes());
        let mut others = self
            .values
            .iter()
            .filter(|(key, _)| !matches!(key.as_str(), COUNT | BYTES))
            .peekable();
        if others.peek().is_some() {
            text.push('=');
        }
        for (key, value) in others {
            let _ = write!(text, ";{key}={value}");
        }
        text
    }
}

/// The keys and values of a text, with `None` for each malformed pair.
fn pairs(text: &str) -> impl Iterator<Item = Option<(String, i64)>> {
    text.split(SEPARATORS)
        .filter(|pair| !pair.is_empty())
        .map(|pair| {
            // Java's `split` drops trailing empty parts, so a trailing "=" has no effect.
            let mut parts = pair.trim_end_matches('=').split('=');
            let (key, value) = (parts.next()?, parts.next()?);
            let value = if value.is_empty() { "-1" } else { value };
            Some((key.into(), value.parse().ok()?))
        })
}

/// The node with the usage of the subtree at `prefix`.
#[must_use]
pub fn stats_path(prefix: &str) -> String {
    format!("{}{prefix}/{}", path::QUOTA, path::QUOTA_STATS)
}

/// The node with the limits of the subtree at `prefix`.
#[must_use]
pub fn limits_path(prefix: &str) -> String {
    format!("{}{prefix}/{}", path::QUOTA, path::QUOTA_LIMITS)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn texts_are_read_as_java_reads_them() {
        let track =
            StatsTrack::parse(b"count=1,bytes=2=;byteHardLimit=3;countHardLimit=-1").unwrap();
        let values = (
            track.count(),
            track.bytes(),
            track.bytes_hard_limit(),
            track.count_hard_limit(),
        );
        assert_eq!(values, (1, 2, 3, -1));
        assert_eq!(StatsTrack::parse(b""), Some(StatsTrack::default()));
        assert!(StatsTrack::parse(b"bytes=7,other=3,,").is_some());
        let values = |text: &[u8]| {
            let track = StatsTrack::parse(text).unwrap();
            (track.count(), track.bytes())
        };
        assert_eq!(values(b",;,"), (-1, -1));
        assert_eq!(values(b"count=1,;bytes=2"), (1, 2));
        assert_eq!(values(b"count==1;;,bytes=+2=3"), (-1, 2));
        assert_eq!(values(b"\xFF=9,=7,count=1,count=5"), (5, -1));
        for bad in [
            "count=",
            "count==",
            "=",
            "hello",
            ",count=1",
            "count= 1",
            "count=x",
            "count=9223372036854775808",
        ] {
            assert_eq!(StatsTrack::parse(bad.as_bytes()), None, "{bad}");
        }
    }

    #[test]
    fn an_unusual_separator_may_precede_further_keys() {
        let text = "count=1,bytes=2=;byteHardLimit=3;countHardLimit=4";
        assert_eq!(StatsTrack::parse(text.as_bytes()).unwrap().text(), text);
        assert_eq!(StatsTrack::usage(4, 3).text(), "count=4,bytes=3");
        assert_eq!(
            StatsTrack::parse(b"count=5").unwrap().text(),
            "count=5,bytes=-1"
        );
    }

    #[test]
    fn tools_skip_malformed_pairs() {
        let track = StatsTrack::parse_lossy(b",hello,count=x,=3,bytes=7,=;");
        assert_eq!(track.text(), "count=-1,bytes=7");
    }
}
