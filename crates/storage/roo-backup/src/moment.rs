//! Parses the point in time that an operator wants to restore: a time, a zxid, or the latest state.

use std::fmt;
use std::str::FromStr;

use jiff::civil::{DateTime, Time};
use jiff::{Span, Timestamp, ZonedDateTime};
use roo_proto::ids::{WallTime, Zxid};

use crate::object::show_time;

/// The hint that is appended to parse errors.
const EXAMPLES: &str = "use a value such as '10m ago', 14:05, '2026-12-23 14:05:10', \
                        2026-12-23T14:05:10Z, or a zxid such as 0x1000000ab";

/// The moment to restore. Operators write `latest`, a zxid such as `0x1000000ab`, a time such as
/// `2026-12-23T14:05:10Z` or, in the local time zone, `14:05`, or `10m ago`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Moment {
    /// After the last saved change.
    Latest,
    /// After all changes up to this time, including those at this millisecond.
    Time(WallTime),
    /// After all changes up to this zxid.
    Zxid(Zxid),
}

impl fmt::Display for Moment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Latest => f.write_str("latest"),
            Self::Time(time) => f.write_str(&show_time(*time)),
            Self::Zxid(zxid) => write!(f, "{zxid}"),
        }
    }
}

impl FromStr for Moment {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        Self::parse(text, &ZonedDateTime::now())
    }
}

impl Moment {
    /// The moment right before this one.
    #[must_use]
    pub const fn previous(self) -> Self {
        match self {
            Self::Latest => Self::Latest,
            Self::Time(time) => Self::Time(WallTime(time.0.saturating_sub(1))),
            Self::Zxid(zxid) => Self::Zxid(Zxid(zxid.0.saturating_sub(1))),
        }
    }

    fn parse(text: &str, now: &ZonedDateTime) -> Result<Self, String> {
        let text = text.trim();
        if text == "latest" {
            return Ok(Self::Latest);
        }
        if let Some(digits) = text.strip_prefix("0x") {
            let zxid = i64::from_str_radix(digits, 16).ok();
            let zxid = zxid.filter(|zxid| *zxid >= 0 && !digits.starts_with('+'));
            return zxid
                .map(|zxid| Self::Zxid(Zxid(zxid)))
                .ok_or_else(|| format!("{text:?} isn't a valid zxid; {EXAMPLES}"));
        }
        let time = parse_time(text, now)?;
        if time > now.timestamp() {
            return Err(format!("{text:?} is in the future; {EXAMPLES}"));
        }
        Ok(Self::Time(WallTime(time.as_millisecond())))
    }
}

fn parse_time(text: &str, now: &ZonedDateTime) -> Result<Timestamp, String> {
    if text == "now" {
        return Ok(now.timestamp());
    }
    if let Ok(time) = text.parse::<Timestamp>() {
        return Ok(time);
    }
    // Milliseconds since 1970, as in our JSON output. Shorter numbers would be ambiguous.
    if text.len() == 13 && text.bytes().all(|byte| byte.is_ascii_digit()) {
        let ms = text.parse().ok();
        let time = ms.and_then(|ms| Timestamp::from_millisecond(ms).ok());
        return time.ok_or_else(|| invalid_time_error(text));
    }
    // Try `DateTime` first: a text with a date also parses as a `Time`, which would drop the date.
    let local = text
        .parse::<DateTime>()
        .ok()
        .or_else(|| parse_time_of_day(text, now));
    if let Some(local) = local {
        let zone = now.time_zone().clone();
        let zoned = zone.into_ambiguous_zoned_datetime(local).unambiguous();
        return zoned.map(|zoned| zoned.timestamp()).map_err(|_| {
            format!(
                "{text} falls in a daylight saving time change: add the UTC offset, as in \
                     2026-10-25T02:30:00+01:00"
            )
        });
    }
    let span = text.parse::<Span>().map_err(|_| invalid_time_error(text))?;
    let then = now
        .checked_add(span)
        .map_err(|_| invalid_time_error(text))?;
    Ok(then.timestamp())
}

/// Parses a time of day without a date: `14:05` or `yesterday 14:05`.
fn parse_time_of_day(text: &str, now: &ZonedDateTime) -> Option<DateTime> {
    let (day, clock) = match text.strip_prefix("yesterday ") {
        Some(clock) => (now.date().yesterday().ok()?, clock),
        None => (now.date(), text),
    };
    // Reject a bare number, which `Time` would parse as an hour, and a UTC offset, which it would
    // ignore.
    let is_clock = clock.contains(':') && !clock.contains(['+', '-', '[']);
    let time = clock.parse::<Time>().ok().filter(|_| is_clock)?;
    Some(day.to_datetime(time))
}

fn invalid_time_error(text: &str) -> String {
    format!("{text:?} isn't a valid time; {EXAMPLES}")
}

#[cfg(test)]
mod tests {
    use jiff::tz::TimeZone;

    use super::*;

    fn parse(text: &str) -> Result<Moment, String> {
        let berlin = TimeZone::posix("CET-1CEST,M3.5.0,M10.5.0/3").unwrap();
        let now: Timestamp = "2026-12-23T12:30:00Z".parse().unwrap();
        Moment::parse(text, &now.to_zoned_datetime(berlin))
    }

    #[test]
    fn moments_can_be_written_in_the_usual_ways() {
        for (text, expected) in [
            ("10m ago", "2026-12-23T12:20:00Z"),
            ("2h 30m ago", "2026-12-23T10:00:00Z"),
            ("1 day ago", "2026-12-22T12:30:00Z"),
            ("now", "2026-12-23T12:30:00Z"),
            ("13:05", "2026-12-23T12:05:00Z"),
            ("13:05:10.250", "2026-12-23T12:05:10.25Z"),
            ("yesterday 14:05", "2026-12-22T13:05:00Z"),
            ("2026-12-23 13:05", "2026-12-23T12:05:00Z"),
            ("2026-12-23T13:05:10", "2026-12-23T12:05:10Z"),
            ("2026-07-01 10:00", "2026-07-01T08:00:00Z"),
            ("2026-12-23T12:05:10Z", "2026-12-23T12:05:10Z"),
            ("2026-12-23T12:05:10+02:00", "2026-12-23T10:05:10Z"),
            ("1766491510000", "2025-12-23T12:05:10Z"),
            ("0x1000000ab", "0x1000000ab"),
            ("latest", "latest"),
        ] {
            assert_eq!(parse(text).unwrap().to_string(), expected, "{text}");
        }
    }

    #[test]
    fn invalid_moments_are_refused() {
        for text in [
            "",
            "x",
            "0x",
            "0x-1",
            "0x+1",
            "10m",
            "18:00",
            "25:00",
            "13:05+02:00",
            "12",
            "tomorrow",
            "10000002a",
        ] {
            let error = parse(text).unwrap_err();
            assert!(error.contains("use a value such as"), "{text}: {error}");
        }
    }

    #[test]
    fn local_times_that_exist_twice_or_never_need_an_offset() {
        for text in ["2026-10-25 02:30", "2026-03-29 02:30"] {
            let error = parse(text).unwrap_err();
            assert!(error.contains("add the UTC offset"), "{error}");
        }
        let second = parse("2026-10-25T02:30:00+01:00").unwrap();
        assert_eq!(second.to_string(), "2026-10-25T01:30:00Z");
    }
}
