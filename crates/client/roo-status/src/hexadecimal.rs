//! Serde helpers that write session ids, zxids and other 64-bit numbers as hexadecimal strings. As
//! JSON numbers, they would lose precision in JavaScript.

use roo_proto::ids::Zxid;
use serde::de::Error;
use serde::{Deserialize, Deserializer, Serializer};

/// Serialises a number as a hexadecimal string with the prefix `0x`.
///
/// # Errors
/// If the serializer fails.
#[allow(clippy::trivially_copy_pass_by_ref)] // Serde requires this signature.
pub fn serialize<S: Serializer>(number: &i64, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_str(&format_args!("{number:#x}"))
}

/// Deserialises a hexadecimal string, with or without the prefix `0x`.
///
/// # Errors
/// If it isn't hexadecimal.
pub fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<i64, D::Error> {
    let text = String::deserialize(deserializer)?;
    parse(&text).ok_or_else(|| D::Error::custom("not hexadecimal"))
}

/// Parses a number with or without `0x`.
#[must_use]
pub fn parse(text: &str) -> Option<i64> {
    let digits = text.trim_prefix("0x");
    let number = u64::from_str_radix(digits, 16).ok()?;
    Some(number.cast_signed())
}

/// Serde helpers for an `Option<Zxid>` as a hexadecimal string with the prefix `0x`.
pub(crate) mod zxid {
    use super::{Deserialize, Zxid};

    #[allow(clippy::ref_option)] // Serde requires this signature.
    pub(crate) fn serialize<S: serde::Serializer>(
        zxid: &Option<Zxid>,
        serializer: S,
    ) -> Result<S::Ok, S::Error> {
        match zxid {
            Some(zxid) => serializer.collect_str(zxid),
            None => serializer.serialize_none(),
        }
    }

    pub(crate) fn deserialize<'de, D: serde::Deserializer<'de>>(
        deserializer: D,
    ) -> Result<Option<Zxid>, D::Error> {
        let text: Option<String> = Option::deserialize(deserializer)?;
        Ok(text.as_deref().and_then(super::parse_zxid))
    }
}

/// Parses a hexadecimal zxid, with or without the prefix `0x`.
#[must_use]
pub fn parse_zxid(text: &str) -> Option<Zxid> {
    parse(text).map(Zxid)
}
