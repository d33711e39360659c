//! Settings for throttling: when requests have to wait, and when new connections are refused.

use super::read::{Read, flag, fraction, limit, within};
use super::table::settings;

settings! {
    /// When a request must wait for other clients' requests, and when it becomes stale. Java:
    /// `RequestThrottler`.
    #[derive(Clone, Copy, Debug)]
    pub struct RequestThrottle {}
    keys {
        /// Writes in progress above which further writes have to wait.
        "request_throttle_max_requests".reloading() => max_requests: usize = 0, limit, "0: off";
        /// Longest time in ms before a waiting write is checked again.
        "request_throttle_stall_time".reloading() => stall_time_ms: u64 = 100, within(0..);
        /// Closes the connection of a request that became stale while it waited.
        "request_throttle_drop_stale".reloading() => drop_stale: bool = true, flag;
        /// Treats a request as stale if its client has disconnected.
        "request_stale_connection_check".reloading() => stale_connection_check: bool = true, flag;
        /// Treats a request as stale if it has waited longer than its session timeout.
        "request_stale_latency_check".reloading() => stale_latency_check: bool = false, flag;
        /// Limits shared by this server's clients with the same identity, such as
        /// `requestsPerSecond=500,watches=20000 for sasl:kafka`. There can be several such keys, each
        /// with its own NAME.
        "clientLimit.NAME".reloading(), "none";
    }
}

settings! {
    /// The token bucket for handshakes. Java: `BlueThrottle`.
    #[derive(Clone, Copy, Debug, PartialEq)]
    pub struct ConnectionThrottle {}
    keys {
        /// New connections accepted in one burst. Each takes a token; without tokens, clients are
        /// refused.
        "connection_throttle_tokens" => tokens: u64 = 0, limit, "0: off";
        /// Time in ms after which tokens are added.
        "connection_throttle_fill_time" => fill_time_ms: u64 = 1, within(0..);
        /// Tokens added each time.
        "connection_throttle_fill_count" => fill_count: u64 = 1, within(0..);
        /// Time in ms between changes of the drop probability, with which connections are refused
        /// at random.
        "connection_throttle_freeze_time" => freeze_time_ms: Option<u64> = None,
            freeze_time, "-1: off";
        /// Increase of the drop probability when tokens have run out.
        "connection_throttle_drop_increase" => drop_increase: f64 = 0.02, fraction;
        /// Decrease of the drop probability when there are enough tokens.
        "connection_throttle_drop_decrease" => drop_decrease: f64 = 0.002, fraction;
        /// Share of the tokens that may be missing for the drop probability to decrease.
        "connection_throttle_decrease_ratio" => decrease_ratio: f64 = 0.0, fraction, "0";
        /// Charges each connection the weight of its session type in tokens. The number of
        /// tokens grows accordingly.
        "connection_throttle_weight_enabled" => is_weighted: bool = false, flag;
        /// Tokens that a new session costs.
        "connection_throttle_global_session_weight" => new_session_weight: u64 = 3,
            within(1..=1000);
        /// Tokens that a resumed session costs.
        "connection_throttle_renew_session_weight" => renewed_session_weight: u64 = 2,
            within(1..=1000);
    }
}

/// Parses a time in ms; a negative number turns random drops off.
fn freeze_time(text: &str, _: Option<u64>) -> Read<Option<u64>> {
    let ms: i64 = within(..)(text, 0)?;
    Ok(u64::try_from(ms).ok())
}

impl RequestThrottle {
    /// Whether so many requests are in progress that further ones must wait.
    #[inline]
    #[must_use]
    pub const fn is_full(&self, outstanding: usize) -> bool {
        self.max_requests > 0 && outstanding >= self.max_requests
    }

    /// Whether a request that has waited for `waited_ms` is stale. `closed` says whether its
    /// connection has been closed.
    #[inline]
    #[must_use]
    pub fn is_stale(&self, closed: bool, waited_ms: u64, session_timeout_ms: i32) -> bool {
        let late = waited_ms > u64::try_from(session_timeout_ms).unwrap_or(0);
        (self.stale_connection_check && closed) || (self.stale_latency_check && late)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_check_finds_its_own_kind_of_stale() {
        let of = |stale_connection_check, stale_latency_check| RequestThrottle {
            stale_connection_check,
            stale_latency_check,
            ..RequestThrottle::default()
        };
        let kinds = [(true, 0), (false, 6_001), (false, 6_000)];
        let found = |throttle: RequestThrottle| {
            kinds.map(|(closed, waited)| throttle.is_stale(closed, waited, 6_000))
        };
        assert_eq!(found(of(true, false)), [true, false, false]);
        assert_eq!(found(of(false, true)), [false, true, false]);
        assert_eq!(found(of(false, false)), [false; 3]);
    }

    #[test]
    fn no_limit_is_never_full() {
        assert!(!RequestThrottle::default().is_full(usize::MAX));
        let two = RequestThrottle {
            max_requests: 2,
            ..RequestThrottle::default()
        };
        assert!(!two.is_full(1) && two.is_full(2));
    }
}
