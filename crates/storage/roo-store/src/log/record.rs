//! Encodes and decodes single log records. The reader, which sees the rest of the file, decides how
//! to treat a damaged one.

use roo_proto::ids::{WallTime, Zxid};

/// Bytes before the payload: checksum and length.
pub(crate) const RECORD_HEADER_LEN: usize = 12;
/// Length of the transaction header that every payload begins with.
pub(crate) const TXN_HEADER_LEN: usize = 32;
/// The byte after every payload.
const END_OF_RECORD: u8 = 0x42;
/// Bytes that a record takes beyond its payload.
pub const RECORD_OVERHEAD: usize = RECORD_HEADER_LEN + 1;

const ZXID_OFFSET: usize = 12;
const TIME_OFFSET: usize = 20;

/// The zxid in a payload's transaction header; `None` if the payload is too short to have one.
#[must_use]
pub(crate) fn payload_zxid(payload: &[u8]) -> Option<Zxid> {
    header_field(payload, ZXID_OFFSET).map(Zxid)
}

fn header_field(payload: &[u8], offset: usize) -> Option<i64> {
    let header = payload.first_chunk::<TXN_HEADER_LEN>()?;
    Some(i64::from_be_bytes(*header[offset..].first_chunk()?))
}

/// When the transaction was prepared, in ms since 1970 according to its leader's clock; `None` if the
/// payload is too short to have a header.
#[must_use]
pub fn payload_time(payload: &[u8]) -> Option<WallTime> {
    header_field(payload, TIME_OFFSET).map(WallTime)
}

/// Appends one record to `out`.
///
/// # Panics
/// If the payload is longer than `i32::MAX`.
pub fn encode_record(out: &mut Vec<u8>, payload: &[u8]) {
    encode_record_with(out, |out| out.extend_from_slice(payload));
}

/// Appends one record to `out`; `fill` appends the payload, which avoids a copy.
///
/// # Panics
/// If the payload is longer than `i32::MAX`.
pub(crate) fn encode_record_with(out: &mut Vec<u8>, fill: impl FnOnce(&mut Vec<u8>)) {
    let start = out.len();
    out.extend_from_slice(&[0; RECORD_HEADER_LEN]);
    fill(out);
    let payload = start + RECORD_HEADER_LEN;
    let checksum = u64::from(simd_adler32::adler32(&&out[payload..]));
    let len = i32::try_from(out.len() - payload);
    let len = len.expect("a record's payload is bounded by the request limit");
    out[start..start + 8].copy_from_slice(&checksum.to_be_bytes());
    out[start + 8..payload].copy_from_slice(&len.to_be_bytes());
    out.push(END_OF_RECORD);
}

/// The payload of the first framed record, and what follows the record; `None` if it's incomplete.
pub(crate) fn split_record(records: &[u8]) -> Option<(&[u8], &[u8])> {
    let (header, rest) = records.split_first_chunk::<RECORD_HEADER_LEN>()?;
    let len = u32::from_be_bytes(header[8..].try_into().ok()?);
    let (payload, rest) = rest.split_at_checked(usize::try_from(len).ok()?)?;
    Some((payload, rest.get(1..)?))
}

/// Framed records of consecutive transactions, written with one write.
#[derive(Clone, Debug, Default)]
pub struct Batch {
    bytes: Vec<u8>,
    range: Option<(Zxid, Zxid)>,
}

impl Batch {
    /// An empty batch.
    #[must_use]
    pub const fn new() -> Self {
        Self {
            bytes: Vec::new(),
            range: None,
        }
    }

    /// Adds a payload.
    ///
    /// # Panics
    /// If its transaction header is incomplete, or its zxid is below the previous record's.
    pub fn push(&mut self, payload: &[u8]) {
        encode_record(&mut self.bytes, payload);
        let zxid = payload_zxid(payload).expect("a payload begins with a transaction header");
        let (first, last) = self.range.unwrap_or((zxid, zxid));
        assert!(zxid >= last, "record {zxid} appended behind {last}");
        self.range = Some((first, zxid));
    }

    /// First and last zxid; `None` if the batch is empty.
    #[must_use]
    pub const fn range(&self) -> Option<(Zxid, Zxid)> {
        self.range
    }

    /// The framed records.
    #[must_use]
    pub fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    /// Empties the batch, keeping its memory.
    pub fn clear(&mut self) {
        self.bytes.clear();
        self.range = None;
    }
}

/// The result of decoding the beginning of some log bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Frame {
    /// A valid record.
    Record { payload_len: usize, zxid: Zxid },
    /// There aren't enough bytes to decide; `needed` is the required total.
    Incomplete { needed: usize },
    /// Length 0: padding.
    Padding,
    /// An impossible length.
    BadLength { len: i32 },
    /// The end mark is wrong.
    BadEnd { payload_len: usize, found: u8 },
    /// The end mark is right, but the checksum doesn't match the payload.
    BadChecksum { payload_len: usize },
    /// Checksum and end mark are right, but the transaction header is incomplete.
    NoHeader { payload_len: usize },
}

/// Decodes the record at the beginning of `bytes`. As in Apache, the end mark is checked before the
/// checksum, to distinguish a partly written record, which ends in the file's zero padding, from a
/// damaged one.
pub(crate) fn unframe(bytes: &[u8], max_payload: usize) -> Frame {
    let Some((header, rest)) = bytes.split_first_chunk::<RECORD_HEADER_LEN>() else {
        return Frame::Incomplete {
            needed: RECORD_HEADER_LEN,
        };
    };
    let (stored, len) = header.split_at(8);
    let stored = u64::from_be_bytes(stored.try_into().unwrap_or_default());
    let len = i32::from_be_bytes(len.try_into().unwrap_or_default());
    if len == 0 {
        return Frame::Padding;
    }
    let payload_len = match usize::try_from(len) {
        Ok(payload_len) if payload_len <= max_payload => payload_len,
        _ => return Frame::BadLength { len },
    };
    let Some(&found) = rest.get(payload_len) else {
        return Frame::Incomplete {
            needed: payload_len + RECORD_OVERHEAD,
        };
    };
    if found != END_OF_RECORD {
        return Frame::BadEnd { payload_len, found };
    }
    let payload = &rest[..payload_len];
    if u64::from(simd_adler32::adler32(&payload)) != stored {
        return Frame::BadChecksum { payload_len };
    }
    match payload_zxid(payload) {
        Some(zxid) => Frame::Record { payload_len, zxid },
        None => Frame::NoHeader { payload_len },
    }
}

/// What is wrong with a frame, for an error message.
pub(super) fn describe(invalid: Frame) -> String {
    match invalid {
        Frame::Incomplete { .. } => "a record runs past the end of the file".to_owned(),
        Frame::Padding => "padding is followed by bytes that are not zero".to_owned(),
        Frame::BadLength { len } => format!("unreasonable record length {len}"),
        Frame::BadEnd { found, .. } => {
            format!("a record ends with byte {found:#04x} instead of {END_OF_RECORD:#04x}")
        }
        Frame::BadChecksum { .. } => "a record's checksum doesn't match its content".to_owned(),
        Frame::NoHeader { payload_len } | Frame::Record { payload_len, .. } => {
            format!("a record of {payload_len} bytes is too short for a transaction header")
        }
    }
}

/// Finds the first valid record that begins after the first byte of `tail`.
pub(super) fn find_valid_record(tail: &[u8], max_payload: usize) -> Option<(usize, Zxid)> {
    (1..tail.len()).find_map(|at| match unframe(&tail[at..], max_payload) {
        Frame::Record { zxid, .. } => Some((at, zxid)),
        _ => None,
    })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::testing::{payload, record};

    proptest! {
        #[test]
        fn framing_round_trips(zxid: i64, body in prop::collection::vec(any::<u8>(), 0..300)) {
            let payload = payload(zxid, &body);
            let framed = record(zxid, &body);
            let expected = Frame::Record { payload_len: payload.len(), zxid: Zxid(zxid) };
            prop_assert_eq!(unframe(&framed, 1 << 20), expected);
            prop_assert_eq!(&framed[RECORD_HEADER_LEN..framed.len() - 1], &payload[..]);
        }

        #[test]
        fn a_flipped_payload_byte_is_noticed(at in 0usize..40, flip in 1u8..) {
            let mut framed = record(7, b"12345678");
            framed[RECORD_HEADER_LEN + at] ^= flip;
            prop_assert_eq!(unframe(&framed, 1000), Frame::BadChecksum { payload_len: 40 });
        }

        #[test]
        fn arbitrary_bytes_are_classified(bytes in prop::collection::vec(any::<u8>(), 0..200)) {
            if let Frame::Record { payload_len, .. } = unframe(&bytes, 1000) {
                prop_assert!(payload_len + RECORD_OVERHEAD <= bytes.len());
            }
        }
    }

    #[test]
    fn a_batch_knows_its_range() {
        let mut batch = Batch::new();
        assert_eq!(batch.range(), None);
        batch.push(&payload(5, b""));
        batch.push(&payload(6, b"x"));
        assert_eq!(batch.range(), Some((Zxid(5), Zxid(6))));
        batch.clear();
        assert_eq!((batch.range(), batch.bytes().len()), (None, 0));
    }
}
