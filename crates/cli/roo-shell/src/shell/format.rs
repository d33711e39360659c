//! The formats of stats, data and lists: like zkCli's for people, and JSON for programs.

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use jiff::Timestamp;
use jiff::tz::TimeZone;
use roo_client::{Acl, NodeKind, Stat, acls};
use roo_command::failure::Result;
use roo_command::node_format::{base64, kind_name};
use roo_command::output::Output;
use roo_command::terminal;
use serde_json::{Map, Value, json};

/// Writes a stat in zkCli's format with eleven lines.
pub(super) fn write_stat(out: &mut Output, stat: &Stat) -> Result<()> {
    out.text(&stat_lines(stat, &TimeZone::system()))
}

/// A stat in zkCli's format, with times in this time zone.
fn stat_lines(stat: &Stat, zone: &TimeZone) -> String {
    format!(
        "cZxid = {:#x}\nctime = {}\nmZxid = {:#x}\nmtime = {}\npZxid = {:#x}\ncversion = {}\n\
         dataVersion = {}\naclVersion = {}\nephemeralOwner = {:#x}\ndataLength = {}\n\
         numChildren = {}\n",
        stat.czxid,
        date(stat.ctime, zone),
        stat.mzxid,
        date(stat.mtime, zone),
        stat.pzxid,
        stat.cversion,
        stat.version,
        stat.aversion,
        stat.ephemeral_owner,
        stat.data_length,
        stat.num_children,
    )
}

/// A time in the format of Java's `Date`, or in milliseconds if it's out of range.
fn date(ms: i64, zone: &TimeZone) -> String {
    match Timestamp::from_millisecond(ms) {
        Ok(time) => {
            let zoned = time.to_zoned_datetime(zone.clone());
            zoned.strftime("%a %b %d %H:%M:%S %Z %Y").to_string()
        }
        Err(_) => ms.to_string(),
    }
}

/// A line of `ls -l` or `find -l`. The name comes last, because it may contain spaces.
pub(super) fn long_line(stat: Option<&Stat>, name: &str) -> String {
    let [kind, size, version, time] = match stat {
        Some(stat) => [
            kind(stat.ephemeral_owner).to_owned(),
            stat.data_length.to_string(),
            stat.version.to_string(),
            terminal::utc(stat.mtime),
        ],
        None => ["?"; 4].map(str::to_owned),
    };
    format!("{kind:<10} {size:>9} {version:>5} {time:<24} {name}")
}

pub(crate) fn is_ephemeral(stat: &Stat) -> bool {
    NodeKind::of_owner(stat.ephemeral_owner) == NodeKind::Ephemeral
}

/// Returns the name of a node's kind, which is encoded in the `ephemeral_owner` of its stat.
pub(crate) const fn kind(owner: i64) -> &'static str {
    kind_name(NodeKind::of_owner(owner))
}

/// A stat as JSON. Zxids and session ids are hexadecimal strings, since JSON numbers have 53 bits
/// of precision.
pub(super) fn stat_json(stat: &Stat) -> Value {
    json!({
        "czxid": format!("{:#x}", stat.czxid),
        "mzxid": format!("{:#x}", stat.mzxid),
        "pzxid": format!("{:#x}", stat.pzxid),
        "ctime": terminal::utc(stat.ctime),
        "mtime": terminal::utc(stat.mtime),
        "version": stat.version,
        "cversion": stat.cversion,
        "aversion": stat.aversion,
        "kind": kind(stat.ephemeral_owner),
        "ephemeral_owner": format!("{:#x}", stat.ephemeral_owner),
        "data_length": stat.data_length,
        "num_children": stat.num_children,
    })
}

/// Adds data to an object without any loss: as `text` if it's valid UTF-8, otherwise as `base64`. A
/// node without data gets neither.
pub(super) fn put_data(object: &mut Map<String, Value>, data: Option<&[u8]>) {
    match data.map(|data| (data, std::str::from_utf8(data))) {
        None => {}
        Some((_, Ok(text))) => {
            object.insert("text".to_owned(), text.into());
        }
        Some((data, Err(_))) => {
            object.insert("base64".to_owned(), base64(data).into());
        }
    }
}

/// Formats each entry of an ACL as `scheme:id:perms`.
pub(super) fn acl_texts(acl: &[Acl]) -> Vec<String> {
    acl.chunks(1).map(acls::format).collect()
}

/// Decodes base64.
pub(super) fn from_base64(text: &str) -> Result<Vec<u8>, String> {
    BASE64_STANDARD
        .decode(text)
        .map_err(|error| error.to_string())
}

const RULER: &str = "+--------+-------------------------------------------------+----------------+";

/// A hex dump in zkCli's format, with 16 bytes per row; empty if there is no data.
pub(super) fn hex_dump(data: &[u8]) -> String {
    if data.is_empty() {
        return String::new();
    }
    let mut text = format!(
        "         +-------------------------------------------------+\n         \
         |  0  1  2  3  4  5  6  7  8  9  a  b  c  d  e  f |\n{RULER}"
    );
    for (row, bytes) in data.chunks(16).enumerate() {
        let hex: String = bytes.iter().map(|byte| format!(" {byte:02x}")).collect();
        let plain = |byte: &u8| match byte {
            0x20..0x7F => char::from(*byte),
            _ => '.',
        };
        let letters: String = bytes.iter().map(plain).collect();
        text.push_str(&format!("\n|{:08x}|{hex:<48} |{letters:<16}|", row * 16));
    }
    text.push('\n');
    text.push_str(RULER);
    text
}

#[cfg(test)]
mod tests {
    use roo_command::node_format::ttl_ms;

    use super::*;

    #[test]
    fn stats_are_printed_like_zkclis() {
        let stat = Stat {
            czxid: 2,
            mzxid: 0x1_0000_001C,
            ctime: 1_795_628_960_123,
            mtime: 0,
            ephemeral_owner: i64::MIN,
            aversion: -1,
            ..Stat::default()
        };
        assert_eq!(
            stat_lines(&stat, &TimeZone::UTC),
            "cZxid = 0x2\nctime = Wed Nov 25 17:49:20 UTC 2026\nmZxid = 0x10000001c\n\
             mtime = Thu Jan 01 00:00:00 UTC 1970\npZxid = 0x0\ncversion = 0\ndataVersion = 0\n\
             aclVersion = -1\nephemeralOwner = 0x8000000000000000\ndataLength = 0\n\
             numChildren = 0\n"
        );
    }

    #[test]
    fn the_hex_dump_is_netty_s() {
        let expected = "         +-------------------------------------------------+
         |  0  1  2  3  4  5  6  7  8  9  a  b  c  d  e  f |
+--------+-------------------------------------------------+----------------+
|00000000| 6f 6e 65                                        |one             |
+--------+-------------------------------------------------+----------------+";
        assert_eq!(hex_dump(b"one"), expected);
        assert_eq!(hex_dump(b""), "");
        assert!(hex_dump(&[0; 17]).contains("\n|00000010| 00  "));
    }

    #[test]
    fn the_owner_shows_the_kind_of_a_node() {
        assert_eq!(kind(0), "persistent");
        assert_eq!(kind(i64::MIN), "container");
        assert_eq!(kind(0x0100_0012_3456_789A), "ephemeral");
        let hour = (0xFF_i64 << 56) | 3_600_000;
        assert_eq!(kind(hour), "ttl");
        assert_eq!(ttl_ms(NodeKind::of_owner(hour)), Some(3_600_000));
    }

    #[test]
    fn data_round_trips_as_text_or_base64() {
        let mut object = Map::new();
        put_data(&mut object, Some(b"caf\xC3\xA9"));
        assert_eq!(object.get("text"), Some(&"caf\u{e9}".into()));
        let mut object = Map::new();
        put_data(&mut object, Some(&[0xFF, 0]));
        assert_eq!(object.get("base64"), Some(&"/wA=".into()));
        let mut object = Map::new();
        put_data(&mut object, None);
        assert!(object.is_empty());
    }
}
