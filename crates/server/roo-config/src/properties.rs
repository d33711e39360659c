//! Decodes a configuration file: detects its text encoding, and parses it as Java properties with
//! [`roo_proto::properties`].

use std::borrow::Cow;

pub use roo_proto::properties::Property;

/// Parses the bytes of a file. Invisible characters around a key or value, such as a no-break
/// space, are dropped.
///
/// # Errors
/// If a `\u` escape is invalid: the line number, and a description of what was expected.
// Compat: C-152 in differences.md: in Apache's server, such characters or UTF-16 silently make a
// key unknown.
pub fn parse(bytes: &[u8]) -> Result<Vec<Property>, (usize, &'static str)> {
    let mut found = roo_proto::properties::parse(&text(bytes))?;
    for property in &mut found {
        for text in [&mut property.key, &mut property.value] {
            let visible = text.trim_matches(is_invisible);
            if visible.len() < text.len() {
                *text = visible.to_owned();
            }
        }
    }
    Ok(found)
}

fn is_invisible(c: char) -> bool {
    c.is_whitespace() || matches!(c, '\u{200b}'..='\u{200d}' | '\u{2060}' | '\u{feff}')
}

/// The text in a file: UTF-8, UTF-16, or else ISO-8859-1, as Java reads such files; without a byte
/// order mark.
#[must_use]
pub fn text(bytes: &[u8]) -> Cow<'_, str> {
    if let Some(text) = from_utf16(bytes) {
        return Cow::Owned(text);
    }
    match std::str::from_utf8(bytes) {
        Ok(text) => Cow::Borrowed(text.trim_start_matches('\u{feff}')),
        Err(_) => Cow::Owned(bytes.iter().map(|byte| char::from(*byte)).collect()),
    }
}

/// The text of a file in UTF-16, as some editors and shells write it.
#[must_use]
pub fn from_utf16(bytes: &[u8]) -> Option<String> {
    // `echo >>` appends a single byte.
    let bytes = bytes.as_chunks::<2>().0.as_flattened();
    let text = match bytes {
        [0xFF, 0xFE, ..] | [1..=0x7F, 0, 1..=0x7F, 0, ..] => String::from_utf16le_lossy(bytes),
        [0xFE, 0xFF, ..] | [0, 1..=0x7F, 0, 1..=0x7F, ..] => String::from_utf16be_lossy(bytes),
        _ => return None,
    };
    Some(text.trim_start_matches('\u{feff}').to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn invalid_utf8_is_read_as_latin_1() {
        let found = parse(b"a=\xe9").unwrap();
        assert_eq!(found[0].value, "\u{e9}");
        assert_eq!(parse("a=\u{e9}".as_bytes()).unwrap(), found);
    }

    #[test]
    fn files_with_other_line_ends_are_parsed() {
        let expected = parse(b"tickTime=2000\nclientPort=2181\n").unwrap();
        let text = "\u{feff}tickTime=2000\r\nclientPort = 2181 \t\r\n";
        let wide = |to_bytes: fn(u16) -> [u8; 2], text: &str| -> Vec<u8> {
            text.encode_utf16().flat_map(to_bytes).collect()
        };
        let plain = text.trim_start_matches('\u{feff}');
        for bytes in [
            text.as_bytes().to_vec(),
            wide(u16::to_le_bytes, text),
            wide(u16::to_be_bytes, text),
            wide(u16::to_le_bytes, plain),
            "\u{a0}tickTime\u{a0}=\u{a0}2000\nclientPort=2181\u{200b}".into(),
        ] {
            assert_eq!(parse(&bytes).unwrap(), expected, "{bytes:x?}");
        }
    }

    proptest! {
        #[test]
        fn reading_never_panics(bytes: Vec<u8>) {
            let _ = parse(&bytes);
        }
    }
}
