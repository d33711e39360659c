//! Hides the data of nodes whose path matches a pattern in `console.mask`.

/// Whether a path matches one of the patterns, ignoring case. In a pattern, `*` matches any text.
#[must_use]
pub(crate) fn is_masked(patterns: &[String], path: &str) -> bool {
    let path = path.to_lowercase();
    let mut patterns = patterns.iter();
    patterns.any(|pattern| matches(&pattern.to_lowercase(), &path))
}

fn matches(pattern: &str, text: &str) -> bool {
    let mut parts = pattern.split('*');
    let first = parts.next().unwrap_or_default();
    let Some(mut rest) = text.strip_prefix(first) else {
        return false;
    };
    let Some(last) = parts.next_back() else {
        return rest.is_empty();
    };
    for part in parts {
        let Some((_, after)) = rest.split_once(part) else {
            return false;
        };
        rest = after;
    }
    rest.ends_with(last)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stars_stand_for_any_text() {
        let is = |pattern: &str, path| is_masked(&[pattern.to_owned()], path);
        for (pattern, path) in [
            ("/a", "/a"),
            ("*password*", "/db/Password"),
            ("/*/secret", "/a/b/secret"),
            ("/a*a", "/aba"),
            ("*", "/"),
            ("**", ""),
        ] {
            assert!(is(pattern, path), "{pattern} {path}");
        }
        for (pattern, path) in [
            ("/a", "/ab"),
            ("/a", "/"),
            ("/a*a", "/a"),
            ("*b*b", "/b"),
            ("/*/secret", "/secret"),
        ] {
            assert!(!is(pattern, path), "{pattern} {path}");
        }
        assert!(!is_masked(&[], "/a"));
    }
}
