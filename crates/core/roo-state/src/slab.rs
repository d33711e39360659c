//! An arena whose slot numbers never change, and whose memory follows the number of values.
//!
//! Slots come in pages. Values are only inserted into one page at a time, the *open* one. When an eighth
//! of another page's values has been released, the page is *packed*: the remaining ones move to a smaller
//! allocation, in which a bitmap finds them. So a few survivors can't keep a whole page in memory.

use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use core::mem;

const PAGE_BITS: u32 = 8;
/// The number of slots in a page.
const PAGE: usize = 1 << PAGE_BITS;

/// A set of positions in a page.
#[derive(Clone, Copy, Debug, Default)]
struct Bitmap([u64; PAGE / 64]);

#[allow(clippy::indexing_slicing)] // Positions are below PAGE.
impl Bitmap {
    const FULL: Self = Self([u64::MAX; PAGE / 64]);

    const fn contains(&self, at: usize) -> bool {
        self.0[at / 64] & (1 << (at % 64)) != 0
    }

    const fn toggle(&mut self, at: usize) {
        self.0[at / 64] ^= 1 << (at % 64);
    }

    /// The number of positions below `at`, if the set contains `at`.
    fn rank(&self, at: usize) -> Option<usize> {
        let before: u32 = self.0[..at / 64].iter().map(|it| it.count_ones()).sum();
        let within = self.0[at / 64] & ((1 << (at % 64)) - 1);
        self.contains(at)
            .then_some((before + within.count_ones()) as usize)
    }

    /// The lowest position that the set lacks. It must not be full.
    fn first_absent(&self) -> usize {
        let word = self.0.iter().position(|it| *it != u64::MAX).unwrap_or(0);
        word * 64 + self.0[word].trailing_ones() as usize
    }

    /// The positions in ascending order.
    fn positions(mut self) -> impl Iterator<Item = usize> {
        let mut word = 0;
        core::iter::from_fn(move || {
            while *self.0.get(word)? == 0 {
                word += 1;
            }
            let at = word * 64 + self.0[word].trailing_zeros() as usize;
            self.toggle(at);
            Some(at)
        })
    }
}

#[derive(Debug, Default)]
struct Page<T> {
    /// The slots in use, and their number.
    used: Bitmap,
    len: usize,
    /// The slots that `packed` holds, or all unless the page is packed. It includes `used`.
    stored: Bitmap,
    /// The values of a packed page, one for each position in `stored`.
    packed: Vec<T>,
}

/// The arena. A free slot reads as `T::default()`.
#[derive(Debug, Default)]
pub(crate) struct Slab<T> {
    /// For each page, all its slots, or none if it's packed. Only the open page may lack its last
    /// ones. Most reads touch nothing else.
    values: Vec<Vec<T>>,
    pages: Vec<Page<T>>,
    /// The page for new values. It has a free slot, and is never packed.
    open: Option<usize>,
    /// The other pages that have a free slot.
    non_full: BTreeSet<usize>,
    len: usize,
    /// Stands in for the free slots that have no memory.
    vacant: T,
}

/// A slot's page, and its position in it.
const fn split(slot: u32) -> (usize, usize) {
    ((slot >> PAGE_BITS) as usize, slot as usize % PAGE)
}

#[allow(clippy::indexing_slicing)] // `open` and `non_full` only name existing pages.
impl<T: Default> Slab<T> {
    #[inline]
    pub(crate) fn at(&self, slot: u32) -> &T {
        let (page, at) = split(slot);
        match self.values.get(page).and_then(|values| values.get(at)) {
            Some(value) => value,
            None => self.at_packed(slot),
        }
    }

    #[cold]
    fn at_packed(&self, slot: u32) -> &T {
        let (page, at) = split(slot);
        let page = self.pages.get(page);
        page.and_then(|page| page.packed.get(page.stored.rank(at)?))
            .unwrap_or(&self.vacant)
    }

    /// The value in a slot, which must be in use.
    #[inline]
    pub(crate) fn at_mut(&mut self, slot: u32) -> &mut T {
        let (page, at) = split(slot);
        match self.values[page].get_mut(at) {
            Some(value) => value,
            None => self.pages[page].packed_mut(at),
        }
    }

    /// A number above all slots that are in use.
    pub(crate) fn end(&self) -> u32 {
        u32::try_from(self.pages.len() * PAGE).unwrap_or(u32::MAX)
    }

    /// The number of slots in use.
    pub(crate) const fn len(&self) -> usize {
        self.len
    }

    /// The slots in use and their values, in ascending order.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (u32, &T)> {
        let pages = self.pages.iter().enumerate();
        let slots = pages.flat_map(|(number, page)| {
            let positions = page.used.positions();
            positions.map(move |at| join(number, at))
        });
        slots.map(|slot| (slot, self.at(slot)))
    }

    /// Stores a value, and returns its slot. Until the first release, slots are 0, 1, 2 and so on.
    pub(crate) fn insert(&mut self, value: T) -> u32 {
        let number = self.open.unwrap_or_else(|| self.open_page());
        let page = &mut self.pages[number];
        let at = page.used.first_absent();
        page.used.toggle(at);
        page.len += 1;
        self.len += 1;
        self.open = (page.len < PAGE).then_some(number);
        match self.values[number].get_mut(at) {
            Some(slot) => *slot = value,
            None => self.values[number].push(value),
        }
        join(number, at)
    }

    /// Gives memory to the slots of the lowest page that has a free one, and returns that page. In an
    /// empty arena, the page grows with its values instead, because many arenas only ever have a few.
    fn open_page(&mut self) -> usize {
        let number = self.non_full.pop_first().unwrap_or_else(|| {
            self.values.push(Vec::new());
            self.pages.push(Page::default());
            self.pages.len() - 1
        });
        let (page, values) = (&mut self.pages[number], &mut self.values[number]);
        if values.is_empty() {
            values.resize_with(if self.len == 0 { 0 } else { PAGE }, T::default);
            let positions = mem::replace(&mut page.stored, Bitmap::FULL).positions();
            for (at, value) in positions.zip(mem::take(&mut page.packed)) {
                values[at] = value;
            }
        }
        number
    }

    /// Frees a slot, which must be in use, and returns its value.
    pub(crate) fn release(&mut self, slot: u32) -> T {
        let value = mem::take(self.at_mut(slot));
        let (number, at) = split(slot);
        let page = &mut self.pages[number];
        debug_assert!(page.used.contains(at), "slot {slot} is free already");
        page.used.toggle(at);
        page.len -= 1;
        self.len -= 1;
        if self.open == Some(number) {
            return value;
        }
        if page.len == PAGE - 1 {
            self.non_full.insert(number);
        }
        if page.len * 8 < (self.values[number].len() + page.packed.len()) * 7 {
            self.pack(number);
        }
        value
    }

    fn pack(&mut self, number: usize) {
        let page = &mut self.pages[number];
        let mut stored = mem::take(&mut self.values[number]);
        if stored.is_empty() {
            stored = mem::take(&mut page.packed);
        }
        // A new allocation, because shrinking in place would leave the survivors spread over the heap.
        page.packed = Vec::with_capacity(page.len);
        for (at, value) in page.stored.positions().zip(stored) {
            if page.used.contains(at) {
                page.packed.push(value);
            }
        }
        page.stored = page.used;
    }
}

impl<T> Page<T> {
    #[cold]
    #[allow(clippy::indexing_slicing)] // Slots in use are stored.
    fn packed_mut(&mut self, at: usize) -> &mut T {
        &mut self.packed[self.stored.rank(at).unwrap_or(PAGE)]
    }
}

fn join(page: usize, at: usize) -> u32 {
    u32::try_from(page * PAGE + at).unwrap_or(u32::MAX)
}

#[cfg(test)]
mod tests {
    use alloc::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(32))]
        #[test]
        fn values_keep_their_slots_and_free_slots_take_little_memory(
            rounds in prop::collection::vec((0..900_usize, 1..60_usize, any::<bool>()), 1..8),
        ) {
            let (mut slab, mut model, mut next) = (Slab::<u32>::default(), BTreeMap::new(), 1..);
            for (inserted, period, keeps_most) in rounds {
                for value in next.by_ref().take(inserted) {
                    prop_assert_eq!(model.insert(slab.insert(value), value), None);
                }
                for (index, (slot, value)) in model.clone().into_iter().enumerate() {
                    if (index % period == 0) == keeps_most {
                        prop_assert_eq!(slab.release(slot), value);
                        model.remove(&slot);
                    }
                }
                for slot in 0..=slab.end() {
                    prop_assert_eq!(*slab.at(slot), model.get(&slot).copied().unwrap_or(0));
                }
                prop_assert!(slab.iter().eq(model.iter().map(|(slot, value)| (*slot, value))));
                let vectors = slab.values.iter().chain(slab.pages.iter().map(|it| &it.packed));
                let stored: usize = vectors.map(Vec::capacity).sum();
                prop_assert!(stored <= slab.len() * 8 / 7 + PAGE, "{stored} for {}", slab.len());
            }
        }
    }
}
