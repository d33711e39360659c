//! Settings for scrubbing: the periodic check of the logs and snapshots for damage.

use std::time::Duration;

use super::read::{millis, within};
use super::table::settings;

settings! {
    /// The settings for scrubbing.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct ScrubSettings {}
    keys {
        /// Time in ms between two checks of the logs and snapshots. The first one begins within a
        /// minute of the start. With 0, the server only checks them after it has found damage.
        "scrub.intervalMs" => interval: Duration = Duration::from_secs(6 * 3600), millis,
            "21600000 (6 hours)";
        /// How fast a check reads the files.
        "scrub.bytesPerSecond" => bytes_per_second: u64 = 8388608, within(1024..);
    }
}
