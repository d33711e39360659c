//! Takes ASN.1 DER values apart and puts them together, for inspecting key stores and for rewriting
//! certificates. It uses the same parser as x509-parser, so both agree on where a value ends.

use x509_parser::asn1_rs::{Any, FromDer as _, Length, ToDer as _};

pub(crate) const BOOLEAN: u8 = 0x01;
pub(crate) const INTEGER: u8 = 0x02;
pub(crate) const BIT_STRING: u8 = 0x03;
pub(crate) const OCTET_STRING: u8 = 0x04;
pub(crate) const OBJECT_IDENTIFIER: u8 = 0x06;
pub(crate) const SEQUENCE: u8 = 0x30;
/// The explicit context-specific tag `[0]`.
pub(crate) const CONTEXT_0: u8 = 0xa0;
const CONSTRUCTED: u8 = 0x20;

/// The maximum nesting depth that [`iterations`] searches.
const MAX_DEPTH: u32 = 24;

/// Writes a value with this tag, made of these parts.
pub(crate) fn wrap(tag: u8, parts: &[&[u8]]) -> Vec<u8> {
    let mut bytes = vec![tag];
    Length::Definite(parts.iter().map(|part| part.len()).sum())
        .write_der_header(&mut bytes)
        .expect("writing to a vector doesn't fail");
    bytes.extend(parts.iter().copied().flatten());
    bytes
}

/// Takes one value from the front: the first byte of its tag, and its content.
pub(crate) fn take<'b>(bytes: &mut &'b [u8]) -> Option<(u8, &'b [u8])> {
    let tag = *bytes.first()?;
    let (rest, value) = Any::from_der(bytes).ok()?;
    *bytes = rest;
    Some((tag, value.data))
}

/// Sums the iteration counts of the key derivation functions in the unencrypted parts of a key
/// store. All of them encode the count as an INTEGER that follows the salt, an OCTET STRING.
pub(crate) fn iterations(bytes: &[u8]) -> u64 {
    sum_iterations(bytes, MAX_DEPTH)
}

fn sum_iterations(mut bytes: &[u8], depth: u32) -> u64 {
    let mut sum = 0_u64;
    let mut after_salt = false;
    while let Some((tag, content)) = take(&mut bytes) {
        if tag == INTEGER && after_salt {
            let number = content.iter().fold(0_u64, |number, byte| {
                number.saturating_mul(256).saturating_add(u64::from(*byte))
            });
            sum = sum.saturating_add(number);
        }
        after_salt = tag == OCTET_STRING;
        // An octet string may contain further values.
        if depth > 0 && (tag & CONSTRUCTED != 0 || after_salt) {
            sum = sum.saturating_add(sum_iterations(content, depth - 1));
        }
    }
    sum
}
