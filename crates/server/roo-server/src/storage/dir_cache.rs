//! Caches what was read from the data directories until a file is added, renamed or removed there. Periodic
//! checks would otherwise cost more with every old file, and Apache ZooKeeper never purges by default.

use std::time::{Duration, Instant};

use roo_proto::ids::WallTime;
use roo_store::data_dir::DataDir;
use roo_store::disk::Disk;

/// Changes this close together may give a directory the same modification time.
const TIMESTAMP_RESOLUTION: Duration = Duration::from_secs(2);

/// A value that only depends on a key, and on the names in `version-2` and its parent.
#[derive(Debug)]
pub(crate) struct DirCache<K, V> {
    /// The key and the directories' modification times, and when they were first seen.
    seen: Option<(K, Vec<WallTime>, Instant)>,
    /// Only set if it was read after any change with those modification times.
    value: Option<V>,
}

impl<K: PartialEq, V: Clone> DirCache<K, V> {
    pub(crate) const fn new() -> Self {
        Self {
            seen: None,
            value: None,
        }
    }

    /// The cached value, or else the result of `read`.
    pub(crate) fn get<E>(
        &mut self,
        (disk, dir): (&dyn Disk, &DataDir),
        (key, now): (K, Instant),
        read: impl FnOnce() -> Result<V, E>,
    ) -> Result<V, E> {
        // `version-2` may be a symbolic link, and `..` is the parent of its target.
        let dirs = [&dir.snapshots, &dir.logs].map(|it| [it.clone(), it.join("..")]);
        let times = dirs.iter().flatten().map(|it| disk.modified(it).ok());
        let Some(times) = times.collect::<Option<Vec<_>>>() else {
            return read();
        };
        let since = match &self.seen {
            Some(seen) if (&seen.0, &seen.1) == (&key, &times) => seen.2,
            _ => {
                (self.seen, self.value) = (Some((key, times, now)), None);
                now
            }
        };
        if let Some(value) = &self.value {
            return Ok(value.clone());
        }
        let value = read()?;
        self.value = (now >= since + TIMESTAMP_RESOLUTION).then(|| value.clone());
        Ok(value)
    }
}

#[cfg(test)]
mod tests {
    use std::fs::File;
    use std::time::UNIX_EPOCH;

    use roo_store::disk::OsDisk;

    use super::*;

    #[test]
    fn a_directory_is_only_read_again_after_a_change_or_for_another_key() {
        let root = tempfile::tempdir().unwrap();
        let dir = DataDir::open(&OsDisk, root.path(), root.path(), true).unwrap();
        let (mut cache, start, mut reads) = (DirCache::new(), Instant::now(), 0..);
        let mut get = |key, seconds| {
            let now = start + Duration::from_secs(seconds);
            let read = || reads.next().ok_or(());
            cache.get((&OsDisk, &dir), (key, now), read).unwrap()
        };
        assert_eq!([0, 1, 2, 3, 9].map(|at| get('a', at)), [0, 1, 2, 2, 2]);
        assert_eq!([10, 12, 13].map(|at| get('b', at)), [3, 4, 4]);
        for (changed, at, read) in [(root.path(), 20, 5), (&dir.logs, 30, 7)] {
            let changed = File::open(changed).unwrap();
            changed.set_modified(UNIX_EPOCH).unwrap();
            let expected = [read, read + 1, read + 1];
            assert_eq!([at, at + 2, at + 3].map(|at| get('b', at)), expected);
        }
    }
}
