//! Samples of the clients' load, from which the console estimates who causes it and where.
//!
//! This is priority sampling (Duffield, Lund and Thorup, 2007). Each item gets its weight divided by
//! a random fraction as its priority, and only those with the highest priorities are kept. They are
//! then scaled up to stand for the others. So any sum over clients or subtrees is right on average,
//! and exact if everything fits. An item that isn't kept only costs a random number.

use std::ops::AddAssign;

use fastrand::Rng;
use roo_proto::ids::SessionId;
use serde::{Deserialize, Serialize};

/// The maximum length of a path in a sample.
const CONSOLE_SAMPLED_PATH_BYTES: usize = 256;

/// The number of bytes that have the same sampling weight as one request, so that rare large
/// requests are kept.
const BYTES_PER_REQUEST: usize = 1024;

/// Work that clients cause, in total or per second.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Load {
    pub reads: f64,
    pub writes: f64,
    /// Of requests, of replies to reads, and of watch events.
    pub bytes: f64,
    /// Watch events that were sent.
    pub events: f64,
    /// Watches that are set. This is never a rate.
    pub watches: f64,
}

impl Load {
    /// A load that consists only of transferred bytes.
    #[must_use]
    pub fn bytes(bytes: usize) -> Self {
        Self {
            bytes: bytes as f64,
            ..Self::default()
        }
    }

    /// A watch event of this size.
    #[must_use]
    pub fn event(bytes: usize) -> Self {
        Self {
            events: 1.0,
            ..Self::bytes(bytes)
        }
    }

    /// The values of all fields, in the order of their declaration.
    #[must_use]
    pub const fn values(&self) -> [f64; 5] {
        [
            self.reads,
            self.writes,
            self.bytes,
            self.events,
            self.watches,
        ]
    }

    /// Multiplies every field by `factor`.
    #[must_use]
    pub fn times(self, factor: f64) -> Self {
        Self {
            reads: self.reads * factor,
            writes: self.writes * factor,
            bytes: self.bytes * factor,
            events: self.events * factor,
            watches: self.watches * factor,
        }
    }

    /// All kinds of load as one number, in requests.
    #[must_use]
    pub fn weight(&self) -> f64 {
        self.reads
            + self.writes
            + self.events
            + self.watches
            + self.bytes / BYTES_PER_REQUEST as f64
    }
}

impl AddAssign for Load {
    fn add_assign(&mut self, other: Self) {
        self.reads += other.reads;
        self.writes += other.writes;
        self.bytes += other.bytes;
        self.events += other.events;
        self.watches += other.watches;
    }
}

/// The session that causes some load, and the path that it names, which may be invalid.
pub type Source = (SessionId, String);

/// The sampler of an I/O thread. While no console is open, it only looks at one request in
/// `BACKGROUND_STRIDE`, and the others only cost a subtraction.
#[derive(Debug)]
pub struct RequestSampler {
    /// The mean distance between two selected requests, and what is left of the current one. A request counts
    /// as its bytes plus [`BYTES_PER_REQUEST`].
    stride: usize,
    skip: usize,
    pub(crate) samples: Sampler<Source>,
}

const BACKGROUND_STRIDE: usize = 1024 * BYTES_PER_REQUEST;

/// The maximum number of sampled requests, both per I/O thread and per stored interval.
pub const MAX_SAMPLES: usize = 512;

impl Default for RequestSampler {
    fn default() -> Self {
        Self {
            stride: BACKGROUND_STRIDE,
            skip: BACKGROUND_STRIDE,
            samples: Sampler::new(MAX_SAMPLES, 0),
        }
    }
}

impl RequestSampler {
    /// If a request of this size is selected, returns how many like it it stands for.
    #[inline]
    pub(crate) fn select(&mut self, bytes: usize) -> Option<f64> {
        let weight = bytes.wrapping_add(BYTES_PER_REQUEST);
        let Some(rest) = self.skip.checked_sub(weight) else {
            return Some(self.on_selected(weight));
        };
        self.skip = rest;
        None
    }

    #[cold]
    #[allow(clippy::cast_possible_truncation, clippy::cast_sign_loss)] // A step is small and positive.
    fn on_selected(&mut self, weight: usize) -> f64 {
        if self.stride == 0 {
            return 1.0;
        }
        let mut strides = 0;
        while self.skip < weight {
            // A fixed step could always hit the same request of a client's loop.
            self.skip += (self.stride as f64 * (0.5 + self.samples.random.f64())) as usize;
            strides += self.stride;
        }
        self.skip -= weight;
        strides as f64 / weight as f64
    }

    /// Takes the samples. `is_precise` says whether to look at all requests from now on.
    pub fn restart(&mut self, is_precise: bool, seed: u64) -> Sampler<Source> {
        let stride = if is_precise { 0 } else { BACKGROUND_STRIDE };
        if stride != self.stride {
            (self.stride, self.skip) = (stride, stride);
        }
        std::mem::replace(&mut self.samples, Sampler::new(MAX_SAMPLES, seed))
    }
}

/// Creates the [`Source`] for a sample.
#[must_use]
pub fn source(session: SessionId, path: &str) -> Source {
    (session, shorten_path(path).to_owned())
}

/// Cuts a path that is too long after a slash, so that it can't be mistaken for the path of another node.
#[inline]
pub(crate) fn shorten_path(path: &str) -> &str {
    if path.len() <= CONSOLE_SAMPLED_PATH_BYTES {
        return path;
    }
    let start = &path[..path.floor_char_boundary(CONSOLE_SAMPLED_PATH_BYTES)];
    &path[..start.rfind('/').map_or(0, |slash| slash + 1)]
}

/// Keeps a limited number of the items that it's offered.
#[derive(Debug)]
pub struct Sampler<K> {
    /// The sampled items, as (priority, key, load).
    kept: Vec<(f64, K, Load)>,
    capacity: usize,
    /// The highest priority that was dropped.
    threshold: f64,
    random: Rng,
}

impl<K> Sampler<K> {
    #[must_use]
    pub const fn new(capacity: usize, seed: u64) -> Self {
        Self {
            kept: Vec::new(),
            capacity,
            threshold: 0.0,
            random: Rng::with_seed(seed),
        }
    }

    /// Offers an item. `key` is only called if it's kept.
    #[inline]
    pub fn offer(&mut self, load: Load, key: impl FnOnce(&mut Rng) -> K) {
        let (weight, fraction) = (load.weight(), 1.0 - self.random.f64());
        if weight > self.threshold * fraction {
            let key = key(&mut self.random);
            self.keep(weight / fraction, key, load);
        }
    }

    fn keep(&mut self, priority: f64, key: K, load: Load) {
        self.kept.push((priority, key, load));
        if self.kept.len() > self.capacity {
            let half = self.capacity / 2;
            let (_, median, _) = self
                .kept
                .select_nth_unstable_by(half, |a, b| b.0.total_cmp(&a.0));
            self.threshold = median.0;
            self.kept.truncate(half);
        }
    }

    /// The sampled items, with their loads scaled up to estimate the totals of all offered items.
    pub fn finish(self) -> impl Iterator<Item = (K, Load)> {
        let scaled = move |(_, key, load): (f64, K, Load)| {
            (key, load.times((self.threshold / load.weight()).max(1.0)))
        };
        self.kept.into_iter().map(scaled)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn few_requests_are_selected_in_the_background_but_they_add_up() {
        let mut sampler = RequestSampler::default();
        let scales = Vec::from_iter((0..1_000_000).filter_map(|_| sampler.select(100)));
        assert!(scales.len() < 1200);
        assert!((0.97e6..1.03e6).contains(&scales.iter().sum::<f64>()));
    }

    #[test]
    fn few_items_are_counted_exactly() {
        let mut sampler = Sampler::new(8, 1);
        for key in 0..8 {
            sampler.offer(Load::event(key), |_| key);
        }
        assert!(
            sampler
                .finish()
                .eq((0..8).map(|key| (key, Load::event(key))))
        );
    }

    #[test]
    fn many_items_are_estimated_from_few() {
        for seed in 0..5 {
            let (mut sampler, mut examined) = (Sampler::new(512, seed), 0);
            for number in 0..100_000 {
                // Two clients take turns, and a third one rarely gets something large.
                let (client, bytes) = match number {
                    50_000 => (2, 1 << 20),
                    _ => (number % 2, 10),
                };
                sampler.offer(Load::event(bytes), |_| {
                    examined += 1;
                    client
                });
                assert!(sampler.kept.len() <= 512);
            }
            assert!(examined < 5_000, "{examined}");
            let mut sums = [Load::default(); 3];
            for (client, load) in sampler.finish() {
                sums[client] += load;
            }
            for sum in &sums[..2] {
                assert!((38_000.0..62_000.0).contains(&sum.events), "{sums:?}");
            }
            assert_eq!(sums[2], Load::event(1 << 20));
        }
    }

    #[test]
    fn a_long_path_is_cut_after_a_slash() {
        let cut = |path: &str| source(SessionId(1), path).1;
        let long = "\u{4e2d}".repeat(1000);
        assert_eq!(cut("/a/b"), "/a/b");
        assert_eq!(cut(&format!("/a/{long}/c")), "/a/");
        assert_eq!(cut(&long), "");
    }
}
