//! Suggests a known name for a misspelled one.

/// Returns the candidate with the smallest edit distance to `name`, if it's close enough.
pub(super) fn nearest<'k>(name: &str, known: impl Iterator<Item = &'k str>) -> Option<&'k str> {
    let lower = name.to_ascii_lowercase();
    let distance = |known: &str| {
        let known = known.to_ascii_lowercase();
        // A prefix of a name counts as a perfect match.
        if lower.len() > 1 && known.starts_with(&lower) {
            0
        } else {
            strsim::damerau_levenshtein(&lower, &known)
        }
    };
    let found = known.map(|known| (distance(known), known)).min();
    let limit = (name.chars().count() / 2).min(2);
    found
        .filter(|(distance, _)| *distance <= limit)
        .map(|(_, best)| best)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn typos_are_recognised_and_other_words_are_not() {
        let known = ["ls", "get", "getAcl", "deleteall", "stat"];
        let near = |name| nearest(name, known.into_iter());
        assert_eq!(near("sl"), Some("ls"));
        assert_eq!(near("getacl"), Some("getAcl"));
        assert_eq!(near("dele"), Some("deleteall"));
        assert_eq!(near("frobnicate"), None);
        assert_eq!(near("x"), None);
    }
}
