//! The period in which a certificate is valid.

use std::time::{Duration, SystemTime};

/// The period in which a certificate is valid.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Validity {
    pub from: SystemTime,
    pub to: SystemTime,
}

impl Validity {
    /// A period that ends in `days` days. It starts an hour ago, to tolerate clock skew.
    pub fn days(now: SystemTime, days: u32) -> Self {
        Self {
            from: now - Duration::from_secs(3600),
            to: now + Duration::from_secs(86_400) * days,
        }
    }
}
