//! Framing: each packet is preceded by its length, as a four-byte big-endian integer.

use alloc::vec::Vec;

/// Size of the length field in bytes.
pub const LENGTH_SIZE: usize = 4;

/// The result of looking for a packet at the start of a buffer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FrameStatus<'a> {
    /// A complete packet, without its length field.
    Packet(&'a [u8]),
    /// An incomplete packet.
    Incomplete {
        /// Size of the whole packet with its length field, or `LENGTH_SIZE` if the length is
        /// incomplete too.
        needed: usize,
    },
    /// The length is negative or above the limit.
    BadLength(i32),
}

/// Examines the first packet in `bytes`.
#[must_use]
pub fn front(bytes: &[u8], max_length: usize) -> FrameStatus<'_> {
    let Some((length, rest)) = bytes.split_first_chunk::<LENGTH_SIZE>() else {
        return FrameStatus::Incomplete {
            needed: LENGTH_SIZE,
        };
    };
    let length = i32::from_be_bytes(*length);
    match usize::try_from(length) {
        Ok(n) if n <= max_length => match rest.get(..n) {
            Some(packet) => FrameStatus::Packet(packet),
            None => FrameStatus::Incomplete {
                needed: LENGTH_SIZE + n,
            },
        },
        _ => FrameStatus::BadLength(length),
    }
}

/// Starts a frame: reserves space for its length, and returns its position for [`end`].
pub fn begin(out: &mut Vec<u8>) -> usize {
    let mark = out.len();
    out.extend_from_slice(&[0; LENGTH_SIZE]);
    mark
}

/// Completes the frame that begins at `mark` by filling in its length.
pub fn end(out: &mut [u8], mark: usize) {
    let length = i32::try_from(out.len() - mark - LENGTH_SIZE).unwrap_or(i32::MAX);
    if let Some(slot) = out.get_mut(mark..mark + LENGTH_SIZE) {
        slot.copy_from_slice(&length.to_be_bytes());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn packets_are_split_in_order() {
        let mut bytes = Vec::new();
        let mark = begin(&mut bytes);
        bytes.extend_from_slice(b"abc");
        end(&mut bytes, mark);
        assert_eq!(front(&bytes, 3), FrameStatus::Packet(b"abc"));
        assert_eq!(front(&bytes, 2), FrameStatus::BadLength(3));
        assert_eq!(front(&bytes[..6], 3), FrameStatus::Incomplete { needed: 7 });
        assert_eq!(front(&bytes[..2], 3), FrameStatus::Incomplete { needed: 4 });
        assert_eq!(front(&[0xFF; 4], 3), FrameStatus::BadLength(-1));
    }
}
