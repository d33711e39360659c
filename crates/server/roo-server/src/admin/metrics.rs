//! The server's metrics. [`registry`] defines them all, and is the source for both the four-letter
//! word `mntr` and the Prometheus endpoint ([`prometheus`]).
//!
//! Counting must not slow down requests: threads only add to counters, mostly once per batch.
//! Everything else is computed on demand, by the thread that serves the metrics request. Collecting
//! metrics never needs a quorum, and never waits long for other threads.

mod mntr;
mod process;
pub mod prometheus;
mod recent;
pub mod registry;
mod sample;

use std::sync::Arc;

use parking_lot::Mutex;
use roo_config::ServerConfig;
use roo_proto::ids::Time;
use roo_zab::status::Status;

use crate::shared::Shared;
use recent::PercentileWindow;
use sample::{MetricsSample, ReplicaView};

/// Collects the server's metrics on demand.
pub struct Metrics {
    shared: Arc<Shared>,
    config: Arc<ServerConfig>,
    /// When the server started.
    started: Time,
    /// State that is kept from one metrics request to the next.
    cache: Mutex<Cache>,
}

#[derive(Default)]
struct Cache {
    replica: ReplicaView,
    recent: PercentileWindow,
}

impl Metrics {
    #[must_use]
    pub fn new(shared: Arc<Shared>, config: Arc<ServerConfig>) -> Self {
        Self {
            started: shared.clock.now(),
            shared,
            config,
            cache: Mutex::default(),
        }
    }

    /// The status of the Zab protocol on this server; `None` for a standalone server.
    #[must_use]
    pub fn zab(&self) -> Option<Status> {
        self.cache.lock().replica.refresh(&self.shared.inbox).zab
    }

    /// The number of watches; `None` if an I/O thread's lock can't be taken in time.
    #[must_use]
    pub fn watches(&self) -> Option<usize> {
        sample::watches(&self.shared)
    }

    /// Samples the server's state, and passes the sample and the window for percentiles to `f`.
    fn collect<T>(&self, f: impl FnOnce(&MetricsSample<'_>, &PercentileWindow) -> T) -> T {
        let mut cache = self.cache.lock();
        let Cache { replica, recent } = &mut *cache;
        let sample = MetricsSample::new(self, replica);
        recent.advance(sample.now, || registry::counts(&self.shared.stats));
        f(&sample, recent)
    }
}
