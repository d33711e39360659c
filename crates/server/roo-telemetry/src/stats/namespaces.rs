//! The sizes of operations by *namespace*, which is the top-level node above their path. Java:
//! `SummarySet` and `PathUtils.getTopNamespace`.
//!
//! Nothing here is atomic, so that counting a read is cheap: each I/O thread fills a table of its
//! own, and the tables are merged when the metrics are exported.

use std::sync::Arc;

use super::Tally;
use super::histogram::bucket;

/// Maximum number of namespaces in a table, and so of a metric's series.
const MAX_NAMESPACES: usize = 256;

/// Maximum length of a namespace's name in bytes, since every export repeats it several times.
const MAX_NAME_BYTES: usize = 256;

/// The bits of an index into [`Namespaces::hints`].
const HINT_BITS: u32 = 10;

/// The sizes for each of the first namespaces that were used.
#[derive(Clone, Debug)]
pub struct Namespaces {
    /// Sorted by name.
    all: Vec<Namespace>,
    /// The index of the latest operation's namespace, which the next one often shares.
    latest: usize,
    /// By the hash of a [`Prefix`], where in `all` it was last found. That saves a search, which
    /// takes several times as long.
    hints: [u8; 1 << HINT_BITS],
    /// Operations in namespaces that the table has no room for.
    pub left_out: u64,
}

impl Default for Namespaces {
    fn default() -> Self {
        Self {
            all: Vec::new(),
            latest: 0,
            hints: [0; _],
            left_out: 0,
        }
    }
}

/// The sizes of the operations below one top-level node.
#[derive(Clone, Debug)]
pub struct Namespace {
    /// The node's name, without a slash.
    pub name: Arc<str>,
    prefix: Prefix,
    /// A path is below the node if its [`first_bytes`] equal `pattern` in the bits of `mask`.
    pattern: u128,
    mask: u128,
    pub sizes: Tally,
    /// The bucket counts, as input for [`super::histogram::percentile`].
    pub counts: Vec<u64>,
    /// The latest size and its bucket. Clients often read the same node again.
    latest: (u64, usize),
}

/// The name of the top-level node at or above `path`; empty for the root.
#[must_use]
#[inline]
pub fn name_of(path: &str) -> &str {
    let rest = path.strip_prefix('/').unwrap_or_default();
    let end = rest.bytes().position(|byte| byte == b'/');
    end.and_then(|end| rest.get(..end)).unwrap_or(rest)
}

impl Namespaces {
    /// Counts an operation on `path`. The root belongs to no namespace.
    #[inline(always)] // Short, and runs for every successful read.
    pub fn add(&mut self, path: &str, size: u64) {
        let Some((_, below_root)) = path.as_bytes().split_first() else {
            return;
        };
        let first = first_bytes(below_root);
        match self.all.get_mut(self.latest) {
            Some(it) if first & it.mask == it.pattern => it.add(size),
            _ => self.add_by_prefix(Prefix::of(first), path, size),
        }
    }

    #[inline(never)]
    fn add_by_prefix(&mut self, prefix: Prefix, path: &str, size: u64) {
        self.latest = usize::from(self.hints[prefix.hash()]);
        match self.all.get_mut(self.latest) {
            Some(it) if it.prefix == prefix && (prefix.is_whole() || it.contains(path)) => {
                it.add(size);
            }
            _ => self.add_by_name(name_of(path), size),
        }
    }

    /// Counts an operation in the namespace `name`.
    #[inline(never)]
    pub fn add_by_name(&mut self, name: &str, size: u64) {
        if name.is_empty() {
            return;
        }
        match self.find_or_insert(name) {
            Some(namespace) => namespace.add(size),
            None => self.left_out += 1,
        }
    }

    fn find_or_insert(&mut self, name: &str) -> Option<&mut Namespace> {
        let index = match self.all.binary_search_by(|it| (*it.name).cmp(name)) {
            Ok(index) => index,
            Err(index) if self.all.len() < MAX_NAMESPACES && name.len() <= MAX_NAME_BYTES => {
                self.all.insert(index, Namespace::new(name.into()));
                index
            }
            Err(_) => return None,
        };
        let namespace = self.all.get_mut(index)?;
        self.hints[namespace.prefix.hash()] = u8::try_from(index).unwrap_or(0);
        Some(namespace)
    }

    /// A table with the same names and no operations. If it's merged into this one later, it hasn't
    /// used the room of these names for others.
    #[must_use]
    pub fn emptied(&self) -> Self {
        let names = self.all.iter().map(|it| Arc::clone(&it.name));
        Self {
            all: names.map(Namespace::new).collect(),
            ..Self::default()
        }
    }

    /// Adds the operations of another table.
    pub fn merge(&mut self, other: &Self) {
        self.left_out += other.left_out;
        for theirs in &other.all {
            match self.find_or_insert(&theirs.name) {
                Some(ours) => ours.merge(theirs),
                None => self.left_out += theirs.sizes.count,
            }
        }
    }

    /// The namespaces, in the order of their names.
    #[must_use]
    pub fn all(&self) -> &[Namespace] {
        &self.all
    }
}

impl Namespace {
    fn new(name: Arc<str>) -> Self {
        let prefix = Prefix::of(first_bytes(name.as_bytes()));
        let (pattern, mask) = match name.len() {
            length @ ..16 => (
                prefix.0 | u128::from(b'/') << (8 * length),
                u128::MAX >> (8 * (15 - length)),
            ),
            // Nothing matches this.
            _ => (1, 0),
        };
        Self {
            prefix,
            pattern,
            mask,
            name,
            sizes: Tally::default(),
            counts: Vec::new(),
            latest: (u64::MAX, bucket(u64::MAX)),
        }
    }

    #[inline]
    fn contains(&self, path: &str) -> bool {
        let below_root = path.as_bytes().strip_prefix(b"/");
        let rest = below_root.and_then(|it| it.strip_prefix(self.name.as_bytes()));
        matches!(rest, Some([] | [b'/', ..]))
    }

    #[inline]
    fn add(&mut self, size: u64) {
        // Unlike `Tally::add`, this has no checks for overflows, which 64 bits don't need.
        let sizes = &mut self.sizes;
        sizes.total = sizes.total.wrapping_add(size);
        sizes.count = sizes.count.wrapping_add(1);
        if size != self.latest.0 {
            (sizes.min, sizes.max) = (sizes.min.min(size), sizes.max.max(size));
            self.latest = (size, bucket(size));
        }
        let bucket = self.latest.1;
        match self.counts.get_mut(bucket) {
            Some(count) => *count = count.wrapping_add(1),
            None => self.begin_bucket(bucket),
        }
    }

    #[cold]
    fn begin_bucket(&mut self, bucket: usize) {
        self.counts.resize(bucket, 0);
        self.counts.push(1);
    }

    fn merge(&mut self, other: &Self) {
        self.sizes.merge(&other.sizes);
        let buckets = self.counts.len().max(other.counts.len());
        self.counts.resize(buckets, 0);
        for (ours, theirs) in self.counts.iter_mut().zip(&other.counts) {
            *ours += theirs;
        }
    }
}

/// The first 16 bytes in little-endian order, filled up with zeros, which no node's path contains.
#[inline]
fn first_bytes(bytes: &[u8]) -> u128 {
    let word = |bytes: &[u8; 8]| u128::from(u64::from_le_bytes(*bytes));
    if let Some(first) = bytes.first_chunk() {
        u128::from_le_bytes(*first)
    } else if let (Some(head), Some(tail)) = (bytes.first_chunk(), bytes.last_chunk()) {
        word(head) | word(tail) << (8 * (bytes.len() - 8))
    } else {
        bytes
            .iter()
            .rfold(0, |all, it| all << 8 | u64::from(*it))
            .into()
    }
}

/// The [`first_bytes`] of a name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Prefix(u128);

impl Prefix {
    /// For the name before the first slash in these [`first_bytes`].
    #[inline]
    fn of(first: u128) -> Self {
        const ONES: u128 = u128::MAX / 0xff;
        // Slashes become zeros. The lowest bit in `slashes` is the highest of the first such byte.
        let zeroed = first ^ (ONES * u128::from(b'/'));
        let slashes = zeroed.wrapping_sub(ONES) & !zeroed & (ONES << 7);
        let before_slash = (slashes.isolate_lowest_one() >> 7).wrapping_sub(1);
        Self(first & before_slash)
    }

    /// Whether the name is shorter than 16 bytes, so that equal prefixes mean equal names.
    #[inline]
    const fn is_whole(self) -> bool {
        self.0 >> 120 == 0
    }

    #[inline]
    #[allow(clippy::cast_possible_truncation)] // Both halves are used.
    const fn hash(self) -> usize {
        let folded = self.0 as u64 ^ (self.0 >> 64) as u64;
        (folded.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> (64 - HINT_BITS)) as usize
    }
}

#[cfg(test)]
mod tests {
    use super::super::histogram::percentile;
    use super::*;

    fn table(operations: &[(&str, u64)]) -> Namespaces {
        let mut table = Namespaces::default();
        for (path, size) in operations {
            table.add(path, *size);
        }
        table
    }

    fn totals(table: &Namespaces) -> Vec<(&str, u64)> {
        let all = table.all().iter();
        all.map(|it| (&*it.name, it.sizes.total)).collect()
    }

    #[test]
    fn a_name_that_begins_with_another_is_its_own_namespace_and_the_root_has_none() {
        let table = table(&[("/ab/c", 1), ("/a", 2), ("/ab", 4), ("/", 8), ("/a/b", 16)]);
        assert_eq!(totals(&table), [("a", 18), ("ab", 5)]);
        assert_eq!(table.left_out, 0);
    }

    #[test]
    fn names_of_any_length_are_told_apart_by_any_byte() {
        for length in 0..20 {
            let names =
                ["", "a", ".", "\u{e9}", "aa"].map(|end| format!("n{}{end}", "a".repeat(length)));
            let mut table = Namespaces::default();
            for below in ["", "/b", "/.", "/a/long/path/below/it", ""] {
                for name in &names {
                    let path = format!("/{name}{below}");
                    let prefix = |text: &str| Prefix::of(first_bytes(text.as_bytes()));
                    assert_eq!(prefix(&path[1..]), prefix(name));
                    (0..3).for_each(|_| table.add(&path, 1));
                }
            }
            let mut expected = names.each_ref().map(|name| (&**name, 15));
            expected.sort_unstable();
            assert_eq!(totals(&table), expected);
        }
    }

    #[test]
    fn merged_tables_have_the_sizes_of_both() {
        let mut merged = table(&[("/a", 3), ("/b", 1)]);
        merged.merge(&table(&[("/a", 9), ("/a", 7), ("/c", 2)]));
        assert_eq!(totals(&merged), [("a", 19), ("b", 1), ("c", 2)]);
        let Namespace { sizes, counts, .. } = &merged.all()[0];
        assert_eq!((sizes.count, sizes.min, sizes.max), (3, 3, 9));
        assert_eq!(percentile(counts, 500), Some(7));
    }

    #[test]
    fn long_names_are_left_out() {
        let table = table(&[("/short", 1), (&format!("/{}", "long".repeat(100)), 1)]);
        assert_eq!((totals(&table), table.left_out), (vec![("short", 1)], 1));
    }

    #[test]
    fn only_the_first_names_are_kept_and_later_ones_take_nothing_from_them() {
        let mut merged = table(&[("/first", 1)]);
        let mut of_thread = merged.emptied();
        for number in 0..300 {
            of_thread.add(&format!("/{number}"), 1);
        }
        of_thread.add("/first", 1);
        merged.merge(&of_thread);
        merged.merge(&table(&[("/late", 1)]));
        assert_eq!((merged.all().len(), merged.left_out), (256, 46));
        assert!(totals(&merged).contains(&("first", 2)));
    }
}
