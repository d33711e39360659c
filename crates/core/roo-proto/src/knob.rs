//! Limits that the simulator can make small, so that a short run goes beyond them. Source: the knobs
//! of FoundationDB's simulator.
//!
//! A limit is only ever small on a thread that has called `set_seed`, which only the simulator does.
//! Builds without debug assertions don't have that function, and their limits are constants.

/// A limit, with a small value for the simulator. The code must be correct with either value.
#[derive(Clone, Copy, Debug)]
pub struct Knob {
    #[cfg_attr(not(debug_assertions), expect(dead_code))]
    name: &'static str,
    normal: usize,
    #[cfg_attr(not(debug_assertions), expect(dead_code))]
    small: usize,
}

impl Knob {
    /// Declares a limit. Knobs with the same `name` are small in the same runs.
    #[must_use]
    pub const fn new(name: &'static str, normal: usize, small: usize) -> Self {
        Self {
            name,
            normal,
            small,
        }
    }

    /// The limit. It doesn't change while a server runs.
    #[inline]
    #[must_use]
    pub fn get(self) -> usize {
        #[cfg(debug_assertions)]
        if simulation::is_small(self.name) {
            return self.small;
        }
        self.normal
    }
}

#[cfg(debug_assertions)]
pub use simulation::{set_seed, small_knobs};

#[cfg(debug_assertions)]
mod simulation {
    extern crate std;

    use alloc::vec::Vec;
    use core::cell::{Cell, RefCell};

    std::thread_local! {
        static SEED: Cell<u64> = const { Cell::new(0) };
        static EXEMPT: Cell<&'static [&'static str]> = const { Cell::new(&[]) };
        static SMALL: RefCell<Vec<&'static str>> = const { RefCell::new(Vec::new()) };
    }

    /// Makes about half of the knobs small on this thread; `seed` decides which. With 0, none is.
    /// Those with the names in `exempt` stay as they are.
    pub fn set_seed(seed: u64, exempt: &'static [&'static str]) {
        SEED.set(seed);
        EXEMPT.set(exempt);
        SMALL.take();
    }

    /// The names of the small knobs that this thread has read since [`set_seed`].
    #[must_use]
    pub fn small_knobs() -> Vec<&'static str> {
        SMALL.with_borrow(Clone::clone)
    }

    pub(super) fn is_small(name: &'static str) -> bool {
        let seed = SEED.get();
        let mix = |hash: u64, byte: u8| {
            let product = (hash ^ u64::from(byte)).wrapping_mul(0x9E37_79B9_7F4A_7C15);
            product.rotate_left(32)
        };
        let is_small = seed != 0
            && name.bytes().fold(seed, mix) & (1 << 31) != 0
            && !EXEMPT.get().contains(&name);
        if is_small && !SMALL.with_borrow(|names| names.contains(&name)) {
            SMALL.with_borrow_mut(|names| names.push(name));
        }
        is_small
    }

    #[test]
    fn each_seed_makes_other_knobs_small() {
        let knobs = ["a", "b"].map(|name| super::Knob::new(name, 9, 1));
        let values = |seed| {
            set_seed(seed, &[]);
            knobs.map(super::Knob::get)
        };
        let seen: alloc::collections::BTreeSet<_> = (1..50).map(values).collect();
        assert_eq!(seen.len(), 4);
        assert_eq!(values(0), [9, 9]);
        assert!(small_knobs().is_empty());
        for seed in 1..50 {
            set_seed(seed, &["a"]);
            assert_eq!(knobs[0].get(), 9);
        }
    }
}
