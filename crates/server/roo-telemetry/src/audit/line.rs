//! The format of audit lines. Java: `AuditEvent`, `Slf4jAuditLogger`, and the layout that Apache
//! ships for this logger.

use std::fmt::Write;

use jiff::Timestamp;
use jiff::tz::TimeZone;
use roo_config::LogFormat;
use roo_proto::ids::{SessionId, WallTime};

/// Maximum bytes of a path or ACL in the audit line of a refused request. Without this limit, a
/// client with no permissions could flood the log until rotation has discarded all older lines.
const MAX_REFUSED_FIELD_BYTES: usize = 1024;

/// The value of the field `result` in an audit line.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    Success,
    Failure,
    /// The outcome wasn't known when the line was written.
    Invoked,
}

impl Outcome {
    const fn name(self) -> &'static str {
        match self {
            Self::Success => "success",
            Self::Failure => "failure",
            Self::Invoked => "invoked",
        }
    }

    const fn level(self) -> &'static str {
        match self {
            Self::Success | Self::Invoked => "INFO",
            Self::Failure => "ERROR",
        }
    }
}

/// The fields of a line, in their order. Empty ones are left out.
#[derive(Clone, Copy, Debug)]
pub struct Record<'a> {
    pub session: Option<SessionId>,
    pub user: &'a str,
    pub ip: Option<&'a str>,
    pub operation: &'a str,
    pub znode: Option<&'a str>,
    pub znode_type: Option<&'a str>,
    pub acl: Option<&'a str>,
    pub reason: Option<&'a str>,
    pub count: Option<u64>,
    pub result: Outcome,
}

impl<'a> Record<'a> {
    #[must_use]
    pub const fn new(user: &'a str, operation: &'a str, result: Outcome) -> Self {
        Self {
            session: None,
            user,
            ip: None,
            operation,
            znode: None,
            znode_type: None,
            acl: None,
            reason: None,
            count: None,
            result,
        }
    }

    /// Passes each field to `put`.
    fn fields(&self, mut put: impl FnMut(&str, &str)) {
        let session = self.session.map(|session| session.to_string());
        let count = self.count.map(|count| count.to_string());
        let user = Some(self.user).filter(|user| !user.is_empty());
        let limit = match self.result {
            Outcome::Failure => MAX_REFUSED_FIELD_BYTES,
            Outcome::Success | Outcome::Invoked => usize::MAX,
        };
        let shorten = |text| truncate(text, limit);
        for (name, value) in [
            ("session", session.as_deref()),
            ("user", user),
            ("ip", self.ip),
            ("operation", Some(self.operation)),
            ("znode", self.znode.map(shorten)),
            ("znode_type", self.znode_type),
            ("acl", self.acl.map(shorten)),
            ("reason", self.reason),
            ("count", count.as_deref()),
            ("result", Some(self.result.name())),
        ] {
            if let Some(value) = value {
                put(name, value);
            }
        }
    }
}

/// Truncates `text` to at most `bytes` bytes, at a character boundary.
#[must_use]
pub fn truncate(text: &str, bytes: usize) -> &str {
    let end = text.floor_char_boundary(bytes);
    text.get(..end).unwrap_or_default()
}

/// Formatted lines.
#[derive(Debug)]
pub struct Lines {
    pub text: Vec<u8>,
    format: LogFormat,
    /// The Unix time, in seconds, for which `date` was formatted.
    second: Option<i64>,
    date: String,
    /// The line being written.
    line: String,
}

impl Lines {
    #[must_use]
    pub const fn new(format: LogFormat) -> Self {
        Self {
            text: Vec::new(),
            format,
            second: None,
            date: String::new(),
            line: String::new(),
        }
    }

    pub fn add(&mut self, now: WallTime, record: &Record<'_>) {
        self.update_date(now.0.div_euclid(1000));
        let (ms, level) = (now.0.rem_euclid(1000), record.result.level());
        let (line, date) = (&mut self.line, &self.date);
        line.clear();
        // Writing to a string can't fail.
        match self.format {
            LogFormat::Text => {
                let _ = write!(line, "{date},{ms:03} {level} {LOGGER}:");
                let mut separator = ' ';
                record.fields(|name, value| {
                    let _ = write!(line, "{separator}{name}=");
                    put_escaped(line, value, char::is_control);
                    separator = '\t';
                });
            }
            LogFormat::Json => {
                let _ = write!(line, r#"{{"timestamp":"{date}.{ms:03}Z","level":"{level}""#);
                record.fields(|name, value| {
                    let _ = write!(line, r#","{name}":""#);
                    put_escaped(line, value, |c| c.is_control() || matches!(c, '"' | '\\'));
                    line.push('"');
                });
                line.push('}');
            }
        }
        line.push('\n');
        self.text.extend_from_slice(line.as_bytes());
    }

    /// Formats `second` into `date` unless it's cached: local time as in Apache's log, or UTC in
    /// JSON.
    fn update_date(&mut self, second: i64) {
        if self.second.replace(second) == Some(second) {
            return;
        }
        let time = Timestamp::from_second(second).unwrap_or_default();
        let (zone, layout) = match self.format {
            LogFormat::Text => (TimeZone::system(), "%Y-%m-%d %H:%M:%S"),
            LogFormat::Json => (TimeZone::UTC, "%Y-%m-%dT%H:%M:%S"),
        };
        self.date = time.to_zoned_datetime(zone).strftime(layout).to_string();
    }
}

/// The logger's name, as Apache's layout shortens it.
const LOGGER: &str = "o.a.z.a.Slf4jAuditLogger";

/// Appends a value without the characters that could forge a line or a field, or control a
/// terminal.
// Compat: C-190 in differences.md: Apache ZooKeeper removes control characters or, before 3.9.6,
// doesn't escape them.
fn put_escaped(line: &mut String, value: &str, is_special: impl Fn(char) -> bool) {
    // Some programs treat the Unicode line and paragraph separators as line breaks.
    let is_special = |c: char| is_special(c) || matches!(c, '\u{2028}' | '\u{2029}');
    if !value.contains(is_special) {
        line.push_str(value);
        return;
    }
    for c in value.chars() {
        match c {
            '\t' => line.push_str("\\t"),
            '\n' => line.push_str("\\n"),
            '\r' => line.push_str("\\r"),
            '"' | '\\' if is_special(c) => line.extend(['\\', c]),
            c if is_special(c) => {
                let _ = write!(line, "\\u{:04x}", u32::from(c));
            }
            c => line.push(c),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The line without its time.
    fn line(format: LogFormat, record: &Record<'_>) -> String {
        let mut lines = Lines::new(format);
        lines.add(WallTime(1_769_853_600_123), record);
        let text = String::from_utf8(lines.text).unwrap();
        let (_, rest) = text.split_once(",123 ").unwrap_or(("", &text));
        rest.to_owned()
    }

    const FORGED: Record<'_> = Record {
        session: Some(SessionId(-1)),
        znode: Some("/a\\\"\tresult=success\r\n\u{1b}[2J\u{85}\u{2028}\u{fc}"),
        ..Record::new("ann", "create", Outcome::Failure)
    };

    #[test]
    fn no_value_can_forge_a_line_or_a_field() {
        assert_eq!(
            line(LogFormat::Text, &FORGED),
            "ERROR o.a.z.a.Slf4jAuditLogger: session=0xffffffffffffffff\tuser=ann\t\
             operation=create\tznode=/a\\\"\\tresult=success\\r\\n\\u001b[2J\\u0085\\u2028\u{fc}\t\
             result=failure\n"
        );
    }

    #[test]
    fn refused_requests_have_short_lines() {
        let path = "/\u{fc}".repeat(100_000);
        let length = |result| {
            let record = Record {
                znode: Some(&path),
                acl: Some(&path),
                ..Record::new("ann", "setAcl", result)
            };
            line(LogFormat::Text, &record).len()
        };
        assert!(length(Outcome::Failure) < 2_200);
        assert!(length(Outcome::Success) > 2 * path.len());
    }

    #[test]
    fn json_lines_contain_the_values_themselves() {
        let text = line(LogFormat::Json, &FORGED);
        assert_eq!(text.matches('\n').count(), 1);
        let json: serde_json::Value = serde_json::from_str(&text).unwrap();
        assert_eq!(json["timestamp"], "2026-01-31T10:00:00.123Z");
        assert_eq!(json["znode"], FORGED.znode.unwrap());
        assert_eq!(json["result"], "failure");
        assert_eq!(json.get("acl"), None);
    }
}
