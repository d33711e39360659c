//! The natural sort order of node names in the console: `2` sorts before `10`, and the nodes of a
//! lock sort in the order in which they acquire it.

use roo_client::internals::inspect::Claim;

/// A key whose byte order is the natural order of the names. Different names have different keys,
/// so the last name of a page can serve as the pagination cursor.
pub(super) fn sort_key(name: &str) -> Vec<u8> {
    let mut key = Vec::with_capacity(2 * name.len() + 16);
    write_sort_key(name, &mut key);
    key
}

/// Like [`sort_key`], for a whole path.
pub(super) fn path_key(path: &str) -> Vec<Vec<u8>> {
    path.split('/').map(sort_key).collect()
}

/// Replaces the content of a buffer with [`sort_key`].
pub(super) fn write_sort_key(name: &str, key: &mut Vec<u8>) {
    key.clear();
    if let Some(claim) = Claim::of_name(name) {
        key.push(0);
        key.extend_from_slice(&claim.position.to_be_bytes());
    } else {
        let mut rest = name;
        while let Some(start) = rest.bytes().position(|byte| byte.is_ascii_digit()) {
            let (text, number) = rest.split_at(start);
            let length = number.bytes().take_while(u8::is_ascii_digit).count();
            let (digits, after) = number.split_at(length);
            let digits = digits.trim_start_matches('0');
            key.extend_from_slice(text.as_bytes());
            // Prefix the number of digits, so that a longer number sorts after a shorter one.
            key.extend_from_slice(&[b'0', u8::try_from(digits.len()).unwrap_or(u8::MAX)]);
            key.extend_from_slice(digits.as_bytes());
            rest = after;
        }
        key.extend_from_slice(rest.as_bytes());
    }
    key.push(0);
    key.extend_from_slice(name.as_bytes());
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_sort_by_value_and_contenders_by_sequence() {
        let names = [
            "_c_ff-lock-0000000002",
            "_c_00-lock-0000000010",
            "0",
            "02",
            "2",
            "10",
            "99999999999999999999999",
            "a",
            "a2",
            "a2b9",
            "a2b10",
            "a10",
            "ab",
            "\u{4e2d}",
        ];
        for pair in names.windows(2) {
            assert!(sort_key(pair[0]) < sort_key(pair[1]), "{pair:?}");
        }
    }
}
