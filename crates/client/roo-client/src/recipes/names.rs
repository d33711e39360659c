//! The names of the nodes that contenders for a lock create: a unique part, a marker for the recipe
//! (such as `lock-`), and a sequence number. The names match those of Apache Curator and kazoo, so
//! that this client can share a lock with both libraries.

pub(super) use roo_proto::path::join as child;

use super::inspect::Recipe;

/// The naming scheme of a recipe's nodes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Layout {
    /// Apache Curator: `_c_<uuid>-lock-0000000007`.
    #[default]
    Curator,
    /// kazoo: `<uuid without dashes>__lock__0000000007`.
    Kazoo,
}

/// Whether a contender can hold the lock together with others.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    /// Holds the lock alone.
    Exclusive,
    /// Holds the lock together with other shared contenders.
    Shared,
}

/// The part of a name before the sequence number, for each recipe and library.
#[rustfmt::skip]
const MARKERS: &[(&str, Kind, Recipe, Layout)] = &[
    (LOCK,       Kind::Exclusive, Recipe::Lock,          Layout::Curator),
    (WRITE,      Kind::Exclusive, Recipe::ReadWriteLock, Layout::Curator),
    (READ,       Kind::Shared,    Recipe::ReadWriteLock, Layout::Curator),
    (LATCH,      Kind::Exclusive, Recipe::Election,      Layout::Curator),
    (LEASE,      Kind::Exclusive, Recipe::Semaphore,     Layout::Curator),
    (KAZOO_LOCK, Kind::Exclusive, Recipe::Lock,          Layout::Kazoo),
    (KAZOO_READ, Kind::Shared,    Recipe::ReadWriteLock, Layout::Kazoo),
];

/// Curator: `InterProcessMutex`, `LeaderSelector`.
pub(super) const LOCK: &str = "lock-";
/// Curator: `InterProcessReadWriteLock`, writers.
pub(super) const WRITE: &str = "__WRIT__";
/// Curator: `InterProcessReadWriteLock`, readers.
pub(super) const READ: &str = "__READ__";
/// Curator: `LeaderLatch`.
pub(super) const LATCH: &str = "latch-";
/// Curator: `InterProcessSemaphoreV2`.
pub(super) const LEASE: &str = "lease-";
/// kazoo: `Lock`, `WriteLock`, `Election`.
pub(super) const KAZOO_LOCK: &str = "__lock__";
/// Begins the name of a node that only kazoo waits for: Curator sorts it behind all contenders.
pub(super) const KAZOO_BLOCKER: &str = "~held";
/// kazoo: `ReadLock`.
const KAZOO_READ: &str = "__rlock__";

/// The minimum length of a sequence number, as formatted by the server.
const SEQUENCE_LENGTH: usize = 10;

impl Layout {
    /// The name without its sequence number. It is unique, so that a node can be found again if the
    /// reply to its creation was lost. `marker` is always Curator's marker for the recipe; kazoo's
    /// layout translates it.
    pub(super) fn prefix(self, unique: u128, marker: &str) -> String {
        match self {
            Self::Curator => format!("_c_{}-{marker}", uuid(unique)),
            Self::Kazoo if marker == READ => format!("{}{KAZOO_READ}", hex(unique)),
            Self::Kazoo => format!("{}{KAZOO_LOCK}", hex(unique)),
        }
    }
}

/// Formats `unique` like Java's `UUID`.
pub(super) fn uuid(unique: u128) -> String {
    let digits = hex(unique);
    let parts = [(0, 8), (8, 12), (12, 16), (16, 20), (20, 32)];
    parts.map(|(from, to)| &digits[from..to]).join("-")
}

/// Formats `unique` like Python's `uuid.hex`.
pub(super) fn hex(unique: u128) -> String {
    format!("{unique:032x}")
}

/// The parsed name of a contender's node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct ContenderName {
    pub(super) kind: Kind,
    pub(super) recipe: Recipe,
    pub(super) layout: Layout,
    /// The number appended by the server. It wraps around after 2^31 creations, so compare two
    /// numbers by the sign of their wrapping difference.
    pub(super) sequence: i32,
}

/// Parses `name`; `None` if it isn't the name of a contender.
pub(super) fn parse_name(name: &str) -> Option<ContenderName> {
    // Fast path: reject names that don't end in digits without searching for each marker.
    let end = name.get(name.len().checked_sub(SEQUENCE_LENGTH - 1)?..)?;
    if !end.bytes().all(|byte| byte.is_ascii_digit()) || name.starts_with(KAZOO_BLOCKER) {
        return None;
    }
    // Only search for markers that directly precede the number, which may have a sign. This quickly
    // rejects unrelated sequential nodes.
    let stem = name.trim_end_matches(|c: char| c.is_ascii_digit());
    let unsigned = stem.trim_suffix(['-', '+']);
    let precedes_number = |marker: &str| stem.ends_with(marker) || unsigned.ends_with(marker);
    let mut markers = MARKERS
        .iter()
        .filter(|(marker, ..)| precedes_number(marker));
    markers.find_map(|(marker, kind, recipe, layout)| {
        let number_start = name.rfind(marker)? + marker.len();
        let digits = &name[number_start..];
        let sequence = digits.parse().ok()?;
        (digits.len() >= SEQUENCE_LENGTH).then_some(ContenderName {
            kind: *kind,
            recipe: *recipe,
            layout: *layout,
            sequence,
        })
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_of_curator_and_kazoo_are_recognised() {
        let of = |name: &str| parse_name(name).map(|found| (found.kind, found.sequence));
        let named = |end: &str| of(&format!("_c_6d9bf2b8-7d4f-4b5c-9d3a-0b1f0a6f3c55-{end}"));
        assert_eq!(named("lock-0000000007"), Some((Kind::Exclusive, 7)));
        assert_eq!(named("__READ__0000000010"), Some((Kind::Shared, 10)));
        assert_eq!(named("__WRIT__0000000011"), Some((Kind::Exclusive, 11)));
        assert_eq!(
            of("0123456789abcdef__lock__2147483647"),
            Some((Kind::Exclusive, i32::MAX))
        );
        assert_eq!(
            of("0123456789abcdef__rlock__-2147483648"),
            Some((Kind::Shared, i32::MIN))
        );
        assert_eq!(of("lock--000000005"), Some((Kind::Exclusive, -5)));
    }

    #[test]
    fn other_names_are_ignored() {
        for name in [
            "",
            "lock-",
            "lock-7",
            "config",
            "lock-00000000x7",
            "__lock__99999999999",
        ] {
            assert_eq!(parse_name(name), None, "{name}");
        }
    }

    #[test]
    fn prefixes_follow_the_chosen_library() {
        let unique = 0x6d9b_f2b8_7d4f_4b5c_9d3a_0b1f_0a6f_3c55;
        assert_eq!(
            Layout::Curator.prefix(unique, LOCK),
            "_c_6d9bf2b8-7d4f-4b5c-9d3a-0b1f0a6f3c55-lock-"
        );
        assert_eq!(
            Layout::Kazoo.prefix(unique, LOCK),
            "6d9bf2b87d4f4b5c9d3a0b1f0a6f3c55__lock__"
        );
    }
}
