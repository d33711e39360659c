//! Parses and formats durations, sizes, counts and lists for people. Output that must match Apache
//! ZooKeeper's is formatted elsewhere. [`mod@message`] gives a text an id and fields.
//!
//! The parsers are hand-written because `jiff` rejects a number without a unit, which zoo.cfg has,
//! and `bytesize` reads `1K` as 1000.

#![warn(missing_docs)]

pub mod message;

use std::borrow::Borrow;
use std::fmt::Display;
use std::time::Duration;

use bytesize::{ByteSize, GIB, KIB, MIB};

/// An hour in ms.
pub const HOUR_MS: u64 = 3_600_000;
/// A day in ms.
pub const DAY_MS: u64 = 24 * HOUR_MS;

/// The suffix of each time unit and its length in ms, in ascending order.
pub const TIME_UNITS: [(&str, u64); 5] = [
    ("ms", 1),
    ("s", 1000),
    ("m", 60_000),
    ("h", HOUR_MS),
    ("d", DAY_MS),
];

const SIZE_UNITS: [(&str, u64); 5] = [("B", 1), ("k", KIB), ("K", KIB), ("M", MIB), ("G", GIB)];

/// Parses a whole number, and multiplies it by the factor of its unit. A number without a unit has
/// the factor `default`, and is invalid if `default` is `None`.
#[must_use]
pub fn parse_scaled(text: &str, units: &[(&str, u64)], default: Option<u64>) -> Option<i128> {
    let digits = text.trim_end_matches(|c: char| c.is_ascii_alphabetic());
    let factor = match text.get(digits.len()..)? {
        "" => default?,
        unit => units.iter().find(|(name, _)| *name == unit)?.1,
    };
    digits.parse::<i128>().ok()?.checked_mul(factor.into())
}

/// Parses `500ms`, `10s`, `2m`, `1h` or `7d`. Only 0 needs no unit: ZooKeeper's users would expect
/// milliseconds, and those of shells seconds.
///
/// # Errors
/// A message with examples.
pub fn parse_duration(text: &str) -> Result<Duration, String> {
    let ms = parse_scaled(text, &TIME_UNITS, (text == "0").then_some(1));
    match ms.and_then(|ms| ms.try_into().ok()) {
        Some(ms) => Ok(Duration::from_millis(ms)),
        None if text.parse::<u64>().is_ok() => {
            Err(format!("{text:?} has no unit; write {text}s or {text}ms"))
        }
        None => Err(format!(
            "{text:?} is not a valid duration; use a value such as 500ms, 10s, 2m, 1h or 7d"
        )),
    }
}

/// Parses a size in bytes, optionally with K, M or G (powers of 1024).
///
/// # Errors
/// A message with examples.
pub fn parse_size(text: &str) -> Result<u64, String> {
    let bytes = parse_scaled(text, &SIZE_UNITS, Some(1)).and_then(|bytes| bytes.try_into().ok());
    bytes.ok_or_else(|| format!("{text:?} is not a valid size; use a value such as 512, 10K or 1M"))
}

/// A duration, rounded down: `500ms`, `1.5s`, `90s` or `2m`. It has no space, so that scripts can
/// split the columns of a table.
#[must_use]
pub fn duration(ms: u64) -> String {
    let (seconds, tenths) = (ms / 1000, ms % 1000 / 100);
    match seconds {
        1..10 if tenths > 0 => format!("{seconds}.{tenths}s"),
        1 => "1s".to_owned(),
        _ => {
            let largest = TIME_UNITS.iter().rfind(|(_, length)| ms / length >= 2);
            let (unit, length) = largest.unwrap_or(&TIME_UNITS[0]);
            format!("{}{unit}", ms / length)
        }
    }
}

/// A size, such as `512 B` or `1.5 KiB`.
#[must_use]
pub fn size(bytes: u64) -> String {
    ByteSize(bytes).display().iec().to_string()
}

/// Formats a count with a noun that has a regular plural: `1 node` or `2 nodes`.
#[must_use]
pub fn count<N: Display + PartialEq + From<u8>>(number: N, noun: &str) -> String {
    let plural = if number == N::from(1) { "" } else { "s" };
    format!("{number} {noun}{plural}")
}

/// Joins items with commas and a final conjunction: `a`, `a and b`, or `a, b and c`.
pub fn list(items: &[impl Borrow<str>], conjunction: &str) -> String {
    match items {
        [rest @ .., last] if !rest.is_empty() => {
            format!("{} {conjunction} {}", rest.join(", "), last.borrow())
        }
        _ => items.concat(),
    }
}

/// Formats a list of servers: `server 2`, or `servers 2, 3 and 4`.
pub fn server_list(names: &[impl Borrow<str>]) -> String {
    let noun = if names.len() > 1 { "servers" } else { "server" };
    format!("{noun} {}", list(names, "and"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_need_a_unit() {
        for (text, ms) in [
            ("0", 0),
            ("1500ms", 1500),
            ("10s", 10_000),
            ("2h", 7_200_000),
        ] {
            assert_eq!(parse_duration(text), Ok(Duration::from_millis(ms)));
        }
        for wrong in [
            "",
            "30",
            "s",
            "-1s",
            "1.5s",
            "10 s",
            "10y",
            "99999999999999999d",
        ] {
            assert!(parse_duration(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn durations_have_few_digits() {
        let short = [0, 999, 1000, 3000, 9_999, 10_000].map(duration);
        assert_eq!(short, ["0ms", "999ms", "1s", "3s", "9.9s", "10s"]);
        let long = [119_999, 120_000, 7_200_000, 172_800_000].map(duration);
        assert_eq!(long, ["119s", "2m", "2h", "2d"]);
    }

    #[test]
    fn sizes_are_powers_of_1024() {
        let parsed = ["512", "10K", "1M"].map(parse_size);
        assert_eq!(parsed, [Ok(512), Ok(10_240), Ok(1 << 20)]);
        for wrong in ["", "K", "-1", "1T", "1.5M", "99999999999G"] {
            assert!(parse_size(wrong).is_err(), "{wrong}");
        }
        let printed = [0, 1023, 1536, 3 << 30].map(size);
        assert_eq!(printed, ["0 B", "1023 B", "1.5 KiB", "3.0 GiB"]);
    }

    #[test]
    fn counts_and_lists_are_english() {
        assert_eq!([0, 1].map(|n| count(n, "node")), ["0 nodes", "1 node"]);
        assert_eq!(server_list(&["2"]), "server 2");
        assert_eq!(server_list(&["2", "3", "4"]), "servers 2, 3 and 4");
    }
}
