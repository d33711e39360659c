//! Computes the per-second rates that `roo top` shows, from two successive samples of a server's
//! counters.

use std::collections::BTreeMap;
use std::time::Duration;

use roo_status::status::ServerStatus;

/// Rates per second.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Rates {
    /// Packets received.
    pub received: f64,
    pub sent: f64,
    /// Writes per second by top-level node. Nodes without writes are omitted.
    pub writes: BTreeMap<String, f64>,
}

impl Rates {
    /// The rates since an earlier status; `None` if the server has restarted in between.
    pub(super) fn between(
        before: &ServerStatus,
        now: &ServerStatus,
        elapsed: Duration,
    ) -> Option<Self> {
        let seconds = elapsed.as_secs_f64();
        let rate = |now: Option<u64>, earlier: Option<u64>| {
            let increase = u32::try_from(now?.checked_sub(earlier?)?).ok()?;
            (seconds > 0.0).then(|| f64::from(increase) / seconds)
        };
        let written = now.written.iter().filter_map(|(name, now)| {
            let earlier = before.written.get(name).copied().unwrap_or(0);
            let rate = rate(Some(*now), Some(earlier)).filter(|rate| *rate > 0.0)?;
            Some((name.clone(), rate))
        });
        Some(Self {
            received: rate(now.packets_received, before.packets_received)?,
            sent: rate(now.packets_sent, before.packets_sent)?,
            writes: written.collect(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rates_are_not_computed_across_restarts() {
        let status = |received| ServerStatus {
            packets_received: Some(received),
            packets_sent: Some(119),
            ..ServerStatus::default()
        };
        let (before, mut now) = (status(120), status(160));
        now.written.insert("app".to_owned(), 4);
        let time = Duration::from_secs(2);
        let rates = Rates {
            received: 20.0,
            sent: 0.0,
            writes: BTreeMap::from([("app".to_owned(), 2.0)]),
        };
        assert_eq!(Rates::between(&before, &now, time), Some(rates));
        assert_eq!(Rates::between(&now, &before, time), None);
    }
}
