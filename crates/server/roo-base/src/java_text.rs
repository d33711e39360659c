//! Formats numbers, dates and addresses as Java does, because existing tools parse the output of
//! Apache ZooKeeper.

use std::net::IpAddr;

use jiff::Timestamp;
use roo_proto::ids::WallTime;

/// Formats like Java's `Double.toString`: always with a decimal point, and in scientific notation
/// below 0.001 and from 10^7.
#[must_use]
pub fn double(value: f64) -> String {
    if value == 0.0 || (1e-3..1e7).contains(&value.abs()) {
        return format!("{value:?}");
    }
    let text = format!("{value:e}");
    let (mantissa, exponent) = text.split_once('e').unwrap_or((&text, "0"));
    let point = if mantissa.contains('.') { "" } else { ".0" };
    format!("{mantissa}{point}E{exponent}")
}

/// `Date.toString` in UTC: `Tue Nov 24 10:00:00 UTC 2026`.
#[must_use]
pub fn date(time: WallTime) -> String {
    utc(time, "%a %b %d %H:%M:%S UTC %Y")
}

/// A date for the name of a file, in UTC: `2026-11-24T100000Z`.
#[must_use]
pub fn file_timestamp(time: WallTime) -> String {
    utc(time, "%Y-%m-%dT%H%M%SZ")
}

fn utc(time: WallTime, layout: &str) -> String {
    let time = Timestamp::from_millisecond(time.0).unwrap_or_default();
    time.strftime(layout).to_string()
}

/// An address in Java's notation.
#[must_use]
pub fn address_text(address: IpAddr) -> String {
    match address.to_canonical() {
        IpAddr::V4(address) => address.to_string(),
        // Java doesn't abbreviate zeros.
        IpAddr::V6(address) => address
            .segments()
            .map(|segment| format!("{segment:x}"))
            .join(":"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn doubles_are_formatted_like_javas() {
        let cases = [
            (0.0, "0.0"),
            (42.3333, "42.3333"),
            (3.0, "3.0"),
            (1.0e-4, "1.0E-4"),
            (2.5e7, "2.5E7"),
        ];
        for (value, text) in cases {
            assert_eq!(double(value), text);
        }
    }

    #[test]
    fn dates_are_formatted_like_javas() {
        assert_eq!(date(WallTime(0)), "Thu Jan 01 00:00:00 UTC 1970");
        assert_eq!(
            date(WallTime(1_795_514_400_000)),
            "Tue Nov 24 10:00:00 UTC 2026"
        );
        assert_eq!(
            date(WallTime(951_782_400_000)),
            "Tue Feb 29 00:00:00 UTC 2000"
        );
        assert_eq!(
            file_timestamp(WallTime(1_795_514_400_000)),
            "2026-11-24T100000Z"
        );
    }
}
