//! Chooses the keys of requests: uniformly, or with the skewed distributions of the Yahoo! Cloud
//! Serving Benchmark (YCSB).

use fastrand::Rng;

use std::collections::{BTreeSet, VecDeque};
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Mutex, PoisonError};

/// How often each key is chosen.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Distribution {
    Uniform,
    /// YCSB's "zipfian": a few popular keys, which are scattered among the others.
    ScrambledZipf,
    /// YCSB's "latest": the newer a key, the more popular it is.
    Latest,
}

/// The keys of a run, numbered from 0. All connections share them.
#[derive(Debug)]
pub(super) struct Keys {
    distribution: Distribution,
    /// The keys `0..count` can be chosen: all their inserts have finished.
    count: AtomicU32,
    next_insert: AtomicU32,
    /// Inserts that have finished before an earlier one.
    finished_early: Mutex<BTreeSet<u32>>,
}

impl Keys {
    pub(super) fn new(distribution: Distribution, count: u32) -> Self {
        Self {
            distribution,
            count: AtomicU32::new(count),
            next_insert: AtomicU32::new(count),
            finished_early: Mutex::default(),
        }
    }

    fn finish_insert(&self, key: u32) {
        let finished = self.finished_early.lock();
        let mut finished = finished.unwrap_or_else(PoisonError::into_inner);
        finished.insert(key);
        while finished.remove(&self.count.load(Ordering::Relaxed)) {
            self.count.fetch_add(1, Ordering::Relaxed);
        }
    }
}

/// YCSB draws from this many popularity ranks, whatever the number of keys, and hashes each rank to
/// a key.
const SCRAMBLED_RANKS: u64 = 10_000_000_000;

/// Chooses the keys of one connection.
#[derive(Debug)]
pub(super) struct KeyChooser<'k> {
    keys: &'k Keys,
    zipf: Zipf,
    /// The connection's inserts in progress, oldest first.
    inserts: VecDeque<u32>,
}

impl<'k> KeyChooser<'k> {
    pub(super) fn new(keys: &'k Keys) -> Self {
        Self {
            keys,
            zipf: Zipf::new(SCRAMBLED_RANKS),
            inserts: VecDeque::new(),
        }
    }

    /// A key to read or update.
    pub(super) fn choose(&mut self, random: &mut Rng) -> u32 {
        let count = self.keys.count.load(Ordering::Relaxed);
        let ranks = u64::from(count);
        let key = match self.keys.distribution {
            Distribution::Uniform => return random.u32(..count),
            Distribution::ScrambledZipf => scramble(self.zipf.draw(random)) % ranks,
            Distribution::Latest => {
                if self.zipf.ranks != ranks {
                    self.zipf = Zipf::new(ranks);
                }
                ranks - 1 - self.zipf.draw(random)
            }
        };
        u32::try_from(key).unwrap_or(0)
    }

    /// A key to insert. It isn't chosen until this insert and all earlier ones have finished.
    pub(super) fn start_insert(&mut self) -> u32 {
        let key = self.keys.next_insert.fetch_add(1, Ordering::Relaxed);
        self.inserts.push_back(key);
        key
    }

    /// Records that the connection's oldest insert in progress has got its reply.
    pub(super) fn finish_insert(&mut self) {
        if let Some(key) = self.inserts.pop_front() {
            self.keys.finish_insert(key);
        }
    }

    /// Treats the inserts of a lost connection as finished. Otherwise no later key could ever be
    /// chosen.
    pub(super) fn abandon_inserts(&mut self) {
        for key in self.inserts.drain(..) {
            self.keys.finish_insert(key);
        }
    }
}

/// YCSB's skew: the probability of rank `r`, counted from 1, is proportional to `r^-THETA`.
const THETA: f64 = 0.99;
/// The exponent `alpha` in the approximation that `Zipf` uses: `1 / (1 - THETA)`.
const ALPHA: i32 = 100;
/// Riemann's zeta function at `THETA`.
const ZETA: f64 = -99.423_512_978;
/// The weight of the first two ranks, `1 + 2^-THETA`.
const FIRST_TWO_RANKS_WEIGHT: f64 = 1.503_477_775;

/// Zipf's distribution, with the approximation that YCSB uses: Gray et al., "Quickly Generating
/// Billion-Record Synthetic Databases", 1994.
#[derive(Debug)]
struct Zipf {
    ranks: u64,
    /// The weight of all ranks.
    total: f64,
    /// The constant `eta` from the paper by Gray et al.
    eta: f64,
}

impl Zipf {
    fn new(ranks: u64) -> Self {
        let n = ranks as f64;
        // Approximate the sum of the weights in closed form (Euler-Maclaurin), since
        // `Distribution::Latest` recomputes it after every insert.
        let total = ZETA + (n + 0.5).powf(1.0 - THETA) / (1.0 - THETA);
        let eta = (1.0 - (2.0 / n).powf(1.0 - THETA)) / (1.0 - FIRST_TWO_RANKS_WEIGHT / total);
        Self { ranks, total, eta }
    }

    /// A rank; 0 is the most frequent one.
    #[expect(clippy::cast_possible_truncation, reason = "it rounds down")]
    fn draw(&self, random: &mut Rng) -> u64 {
        let fraction = random.f64();
        let weight = fraction * self.total;
        if weight < FIRST_TWO_RANKS_WEIGHT {
            return u64::from(weight >= 1.0);
        }
        let relative_rank = (self.eta * (fraction - 1.0) + 1.0).powi(ALPHA);
        ((self.ranks as f64 * relative_rank) as u64).min(self.ranks - 1)
    }
}

/// The absolute value of the rank's FNV-1a hash, taken as a signed number as in YCSB's Java code.
fn scramble(rank: u64) -> u64 {
    let step = |hash: u64, byte: u8| (hash ^ u64::from(byte)).wrapping_mul(0x100_0000_01b3);
    let bytes = rank.to_le_bytes().into_iter();
    let hash = bytes.fold(0xcbf2_9ce4_8422_2325, step);
    hash.cast_signed().unsigned_abs()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// How often each key is chosen in 20,000 draws.
    fn frequencies(distribution: Distribution, count: u32) -> Vec<u32> {
        let keys = Keys::new(distribution, count);
        let (mut chooser, mut random) = (KeyChooser::new(&keys), Rng::with_seed(1));
        let mut chosen = vec![0; count as usize];
        for _ in 0..20_000 {
            chosen[chooser.choose(&mut random) as usize] += 1;
        }
        chosen
    }

    #[test]
    fn the_closed_form_matches_the_sum_of_the_weights() {
        let sum: f64 = (1..=1000).map(|rank| f64::from(rank).powf(-THETA)).sum();
        assert!((Zipf::new(1000).total - sum).abs() < 1e-6);
        // The constant in YCSB.
        assert!((Zipf::new(SCRAMBLED_RANKS).total - 26.469_028_2).abs() < 1e-6);
    }

    #[test]
    fn the_popular_keys_are_those_of_ycsb() {
        // YCSB's first two records, user6284781860667377211 and user8517097267634966620, are named
        // by the same hash.
        assert_eq!(scramble(0), 6_284_781_860_667_377_211);
        let chosen = frequencies(Distribution::ScrambledZipf, 1000);
        // 1 / 26.47 and half of that, each with a share of the unpopular ranks.
        assert!((700..850).contains(&chosen[211]), "{}", chosen[211]);
        assert!((340..460).contains(&chosen[620]), "{}", chosen[620]);
    }

    #[test]
    fn the_latest_keys_are_the_most_popular() {
        let chosen = frequencies(Distribution::Latest, 1000);
        // The weight of 1,000 ranks is 7.73, and that of the first 100 is 5.29.
        assert!((2450..2720).contains(&chosen[999]), "{}", chosen[999]);
        let newest: u32 = chosen[900..].iter().sum();
        assert!((13_300..14_300).contains(&newest), "{newest}");
        for count in 1..5 {
            assert!(!frequencies(Distribution::Latest, count).contains(&0));
        }
    }

    #[test]
    fn a_key_is_chosen_only_after_all_inserts_up_to_it() {
        let keys = Keys::new(Distribution::Latest, 5);
        let (mut slow, mut fast) = (KeyChooser::new(&keys), KeyChooser::new(&keys));
        let mut random = Rng::with_seed(1);
        let mut newest = |it: &mut KeyChooser<'_>| (0..100).map(|_| it.choose(&mut random)).max();
        assert_eq!([slow.start_insert(), fast.start_insert()], [5, 6]);
        fast.finish_insert();
        assert_eq!(newest(&mut fast), Some(4));
        slow.abandon_inserts();
        assert_eq!(newest(&mut fast), Some(6));
    }
}
