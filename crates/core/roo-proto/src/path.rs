//! The rules for znode paths. Java: `PathUtils`.

use alloc::format;
use alloc::string::String;

/// The parent of the system nodes.
pub const ZOOKEEPER: &str = "/zookeeper";
/// The parent of the quota nodes.
pub const QUOTA: &str = "/zookeeper/quota";
/// The node with the ensemble's configuration.
pub const CONFIG: &str = "/zookeeper/config";
/// The top of the nodes that only servers may write. Its parent doesn't list it, so no walk of the tree finds
/// it, and neither quotas nor the memory limit refuse writes there.
pub const PRIVATE: &str = "/zookeeper/config/private";
/// The name of the node with a quota's limits.
pub const QUOTA_LIMITS: &str = "zookeeper_limits";
/// The name of the node with a quota's current usage.
pub const QUOTA_STATS: &str = "zookeeper_stats";

/// Whether a client may create a node at this path.
#[must_use]
pub fn is_valid(path: &str) -> bool {
    if path == "/" {
        return true;
    }
    let Some(rest) = path.strip_prefix('/') else {
        return false;
    };
    let is_name = |name: &str| !matches!(name, "" | "." | "..");
    is_plain(path.as_bytes()) || (rest.split('/').all(is_name) && !rest.chars().any(is_forbidden))
}

/// Whether an absolute path is printable ASCII, and none of its names is empty or begins with a dot. This
/// runs for every write, and without an early exit, the compiler checks a block of bytes at once.
fn is_plain(path: &[u8]) -> bool {
    const BLOCK: usize = 16;
    let has_plain_pairs = |bytes: &[u8]| {
        let pairs = bytes.iter().zip(bytes.get(1..).unwrap_or_default());
        pairs.fold(true, |all, (a, b)| {
            all & matches!(b, b' '..=b'~') & !((*a == b'/') & matches!(b, b'.' | b'/'))
        })
    };
    let mut rest = path;
    while let Some(block) = rest.first_chunk::<{ BLOCK + 1 }>() {
        if !has_plain_pairs(block) {
            return false;
        }
        rest = rest.get(BLOCK..).unwrap_or_default();
    }
    !path.ends_with(b"/")
        && match path.last_chunk::<{ BLOCK + 1 }>() {
            Some(block) => has_plain_pairs(block),
            None => {
                let mut block = [b'x'; BLOCK + 1];
                if let Some(front) = block.get_mut(..path.len()) {
                    front.copy_from_slice(path);
                }
                has_plain_pairs(&block)
            }
        }
}

/// Whether a node with this path may be loaded from a file: older servers allowed more characters.
#[must_use]
pub fn is_loadable(path: &str) -> bool {
    let bytes = path.as_bytes();
    let pairs = bytes.iter().zip(bytes.get(1..).unwrap_or_default());
    // Without an early exit, the compiler compares many bytes at once.
    let has_empty_name = pairs.fold(false, |found, (a, b)| found | ((*a == b'/') & (*b == b'/')));
    path.starts_with('/') && !path.ends_with('/') && !has_empty_name
}

/// Whether a character is forbidden in paths. Java checks UTF-16 code units and rejects surrogates,
/// which excludes all characters above U+FFFF.
const fn is_forbidden(c: char) -> bool {
    matches!(c,
        '\u{0}'..='\u{1F}' | '\u{7F}'..='\u{9F}' | '\u{E000}'..='\u{F8FF}'
        | '\u{FFF0}'..='\u{FFFF}' | '\u{10000}'..)
}

/// Splits a path at its last '/' into parent and name. The parent of `/a` is `/`; `/` is split into
/// `/` and an empty name. `None` without a '/'.
#[must_use]
pub fn split(path: &str) -> Option<(&str, &str)> {
    let (parent, name) = split_at_name(path)?;
    Some((if parent.is_empty() { "/" } else { parent }, name))
}

/// Splits a path at its last '/' into parent and name. Unlike in [`split`], the parent of `/a` is
/// "".
#[must_use]
pub fn split_at_name(path: &str) -> Option<(&str, &str)> {
    let at = memchr::memrchr(b'/', path.as_bytes())?;
    Some((path.get(..at)?, path.get(at + 1..)?))
}

/// The path of a node's parent. For `/`, and for text without a '/', it's `/`.
#[must_use]
pub fn parent(path: &str) -> &str {
    split(path).map_or("/", |(parent, _)| parent)
}

/// The path of a child.
#[must_use]
pub fn join(parent: &str, name: &str) -> String {
    format!("{}/{name}", parent.trim_end_matches('/'))
}

/// The path of a sequential node: `prefix` and ten digits, one of which may be a minus sign.
#[must_use]
pub fn sequential(prefix: &str, sequence: i32) -> String {
    let Ok(mut rest) = u32::try_from(sequence) else {
        return format!("{prefix}{sequence:010}");
    };
    // `format!` would allocate twice, and pad with one zero at a time.
    let mut digits = [0; 10];
    for digit in digits.iter_mut().rev() {
        (*digit, rest) = (b'0' + (rest % 10) as u8, rest / 10);
    }
    [prefix, core::str::from_utf8(&digits).unwrap_or_default()].concat()
}

/// Whether a path or a name ends with ten digits, like that of a sequential node.
#[must_use]
pub fn looks_sequential(path: &str) -> bool {
    let suffix = path.as_bytes().last_chunk::<10>();
    suffix.is_some_and(|it| it.iter().all(u8::is_ascii_digit))
}

/// Whether `path` is `ancestor` or one of its descendants.
#[must_use]
pub fn is_under(path: &str, ancestor: &str) -> bool {
    ancestor == "/"
        || path
            .strip_prefix(ancestor)
            .is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

/// Whether `path` is [`PRIVATE`] or below it.
#[must_use]
#[inline]
pub fn is_private(path: &str) -> bool {
    path.starts_with(PRIVATE) && is_under(path, PRIVATE)
}

/// The names in a path, from the root down. They end before the first empty one.
#[inline]
pub fn names(mut path: &[u8]) -> impl Iterator<Item = &[u8]> {
    core::iter::from_fn(move || {
        let rest = path.strip_prefix(b"/")?;
        let name;
        (name, path) = rest.split_at_checked(memchr::memchr(b'/', rest).unwrap_or(rest.len()))?;
        (!name.is_empty()).then_some(name)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn faults_are_found_at_every_offset() {
        for (before, after) in (1..40).flat_map(|it| [(it, 1), (it, 30)]) {
            let around = |middle| format!("/{}{middle}{}", "a".repeat(before), "b".repeat(after));
            for fault in ["//", "/./", "/../", "\0", "\x7F", "\u{80}"] {
                assert!(!is_valid(&around(fault)), "{}", around(fault));
            }
            for harmless in ["/", "/.", "/.../", " ~", "\u{E9}"] {
                assert!(is_valid(&around(harmless)), "{}", around(harmless));
            }
        }
    }

    #[test]
    fn valid_and_invalid_paths_are_apaches() {
        let valid = [
            "/",
            "/a",
            "/.a",
            "/..a",
            "/...",
            "/a.",
            "/ ",
            "/~",
            "/\u{A0}",
            "/\u{2028}",
            "/\u{D7FF}",
            "/\u{F900}",
            "/\u{FEFF}",
            "/\u{FFEF}",
            "/\\",
            "/:",
            "/%00",
            "/a/b/c",
        ];
        for path in valid {
            assert!(is_valid(path), "{path:?}");
        }
        let invalid = [
            "",
            "a",
            "//",
            "/a/",
            "/a//b",
            "/.",
            "/..",
            "/a/./b",
            "/a/../b",
            "/\u{1}",
            "/\u{7F}",
            "/\u{9F}",
            "/\u{E000}",
            "/\u{F8FF}",
            "/\u{FFF0}",
            "/\u{FFFD}",
            "/\u{1F600}",
            "/\0",
        ];
        for path in invalid {
            assert!(!is_valid(path), "{path:?}");
        }
    }

    #[test]
    fn a_loadable_path_has_no_empty_name() {
        for path in ["/a", "/a/b", "/.", "/a/\u{1}"] {
            assert!(is_loadable(path), "{path:?}");
        }
        for path in ["", "/", "a", "a/b", "//a", "/a/", "/a//b"] {
            assert!(!is_loadable(path), "{path:?}");
        }
    }

    #[test]
    fn sequence_numbers_are_ten_wide_with_their_sign() {
        assert_eq!(sequential("/a", 12), "/a0000000012");
        assert_eq!(sequential("/a", -1), "/a-000000001");
        assert_eq!(sequential("/", i32::MIN), "/-2147483648");
    }

    #[test]
    fn ancestors_go_by_component() {
        assert!(is_under("/a/b", "/a") && is_under("/a", "/a") && is_under("/a", "/"));
        assert!(!is_under("/ab", "/a"));
    }

    #[test]
    fn the_parent_of_a_top_node_is_the_root() {
        assert_eq!(split("/a"), Some(("/", "a")));
        assert_eq!(split("/a/b"), Some(("/a", "b")));
        assert_eq!(split("/"), Some(("/", "")));
        assert_eq!(split("a"), None);
        assert_eq!(join("/", "a"), "/a");
        assert_eq!(join("/a", "b"), "/a/b");
    }
}
