//! Checks that each write of a client takes effect exactly once. The counter is the version of a
//! node that no other client writes.

/// What a client knows about its counter.
#[derive(Debug, Default)]
pub(crate) struct Counter {
    /// The version in the last reply.
    version: i32,
    /// The writes with an unknown outcome since that reply.
    unknown: i32,
    /// The number of acknowledged writes.
    pub(crate) acknowledged: u64,
    /// The number of writes that were lost or repeated, at least.
    pub(crate) wrong: u32,
    /// The first reply that showed a lost or repeated write.
    pub(crate) mismatch: Option<String>,
}

impl Counter {
    /// Records a write that may or may not have taken effect.
    pub(crate) const fn record_unknown(&mut self) {
        self.unknown += 1;
    }

    /// Records the version in the reply to a write.
    pub(crate) fn record_reply(&mut self, version: i32) {
        let (last, unknown) = (self.version, self.unknown);
        let wrong = version.abs_diff(version.clamp(last + 1, last + 1 + unknown));
        if wrong > 0 {
            self.wrong += wrong;
            self.mismatch.get_or_insert_with(|| {
                format!("went from {last} to {version}, with {unknown} unknown outcomes in between")
            });
        }
        self.version = version;
        self.unknown = 0;
        self.acknowledged += 1;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `None` is a write with an unknown outcome.
    fn is_exact(writes: &[Option<i32>]) -> bool {
        let mut counter = Counter::default();
        for write in writes {
            match write {
                Some(version) => counter.record_reply(*version),
                None => counter.record_unknown(),
            }
        }
        counter.mismatch.is_none()
    }

    #[test]
    fn a_write_with_an_unknown_outcome_may_count_or_not() {
        assert!(is_exact(&[Some(1), None, Some(2), None, Some(4)]));
    }

    #[test]
    fn lost_and_repeated_writes_are_found() {
        assert!(!is_exact(&[Some(1), Some(1), Some(2)]));
        assert!(!is_exact(&[Some(1), Some(3)]));
        assert!(!is_exact(&[None, Some(3)]));
        assert!(!is_exact(&[None, Some(1), Some(3)]));
    }
}
