//! Scans the HTTP/2 frames that a client sends, to estimate how much memory the `h2` library
//! retains for their headers.
//!
//! An entry in HPACK's dynamic table keeps its whole receive buffer alive, so the server sets the
//! table's size to 0. But `h2` keeps using the table until the client has acknowledged that setting
//! and sent a size update (RFC 7541, 4.2). This module detects when that has happened.

/// The length of a frame's header.
pub(super) const FRAME_HEADER_BYTES: usize = 9;

/// The length of the client's connection preface, which precedes the first frame.
const PREFACE_BYTES: usize = 24;

// Frame types and flags (RFC 9113, section 6).
const HEADERS: u8 = 1;
const SETTINGS: u8 = 4;
const CONTINUATION: u8 = 9;
const ACK: u8 = 0x01;
const PADDED: u8 = 0x08;
const PRIORITY: u8 = 0x20;

/// HPACK's instruction to set the size of the table to 0.
const EMPTY_TABLE: u8 = 0x20;

/// How much of a HEADERS payload is inspected: five bytes of priority, and one HPACK instruction.
const PAYLOAD_BYTES: usize = 6;

/// The most memory that the dynamic table can retain: 128 entries, each pinning a 256 KiB buffer.
const MAX_TABLE_BYTES: usize = 128 * 256 * 1024;

/// The most memory that the decoded trailers of one request take.
const TRAILERS_BYTES: usize = 100 * 1024;

#[derive(Default)]
pub(super) struct HeaderFrames {
    received: usize,
    /// The offset of the next frame, counted from the end of the preface.
    next_frame: usize,
    /// The leading bytes of the next frame that have arrived so far.
    frame_prefix: Vec<u8>,
    last_stream: u32,
    are_settings_confirmed: bool,
    is_table_empty: bool,
    /// The end offset of the last frame that may have added an entry to the dynamic table.
    table_end: usize,
    /// The number of requests with trailers. Trailers are rare, so this is never decremented.
    trailers: usize,
}

impl HeaderFrames {
    /// Processes the next bytes received on the connection.
    pub(super) fn feed(&mut self, bytes: &[u8]) {
        let start = self.received;
        self.received += bytes.len();
        loop {
            let offset = PREFACE_BYTES + self.next_frame + self.frame_prefix.len();
            let Some(&byte) = bytes.get(offset - start) else {
                return;
            };
            self.frame_prefix.push(byte);
            // A frame header has three bytes of length, the type, the flags, and a stream id.
            let [a, b, c, kind, flags, d, e, f, g, ref payload @ ..] = self.frame_prefix[..] else {
                continue;
            };
            let length = u32::from_be_bytes([0, a, b, c]) as usize;
            if kind == HEADERS && payload.len() < length.min(PAYLOAD_BYTES) {
                continue;
            }
            self.next_frame += FRAME_HEADER_BYTES + length;
            let stream = stream_id([d, e, f, g]);
            if kind == HEADERS {
                self.is_table_empty |=
                    self.are_settings_confirmed && empties_table(flags, stream, payload);
                self.trailers += usize::from(stream <= self.last_stream);
                self.last_stream = self.last_stream.max(stream);
            }
            if matches!(kind, HEADERS | CONTINUATION) {
                self.table_end = self.next_frame;
            }
            self.are_settings_confirmed |= kind == SETTINGS && flags & ACK != 0;
            self.frame_prefix.clear();
        }
    }

    /// An upper bound on the memory that `h2` retains for headers, in bytes.
    pub(super) fn estimate(&self) -> usize {
        let table = if self.is_table_empty {
            0
        } else {
            self.table_end.saturating_mul(2).min(MAX_TABLE_BYTES)
        };
        table + self.trailers * TRAILERS_BYTES
    }
}

const fn stream_id(bytes: [u8; 4]) -> u32 {
    u32::from_be_bytes(bytes) & (u32::MAX >> 1)
}

fn empties_table(flags: u8, stream: u32, payload: &[u8]) -> bool {
    match (flags & (PADDED | PRIORITY), payload) {
        (0, [EMPTY_TABLE, ..]) => true,
        // `h2` doesn't decode the headers of a stream that depends on itself.
        (PRIORITY, &[a, b, c, d, _weight, EMPTY_TABLE]) => stream_id([a, b, c, d]) != stream,
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The estimate after these frames, each with its type, flags, stream and payload.
    fn estimate(frames: &[(u8, u8, u8, &[u8])]) -> usize {
        let mut bytes = vec![0; PREFACE_BYTES];
        for &(kind, flags, stream, payload) in frames {
            let length = u8::try_from(payload.len()).unwrap();
            bytes.extend([0, 0, length, kind, flags, 0, 0, 0, stream]);
            bytes.extend(payload);
        }
        let [whole, split] = [bytes.len(), 1].map(|size| {
            let mut frames = HeaderFrames::default();
            bytes.chunks(size).for_each(|chunk| frames.feed(chunk));
            frames.estimate()
        });
        assert_eq!(whole, split);
        whole
    }

    #[test]
    fn headers_count_until_the_client_has_emptied_the_table() {
        let (ack, data) = ((SETTINGS, ACK, 0, &[][..]), (0, 0, 1, &[HEADERS; 91][..]));
        let empty = (HEADERS, 0, 3, &[EMPTY_TABLE][..]);
        assert_eq!(estimate(&[data, empty, data]), 220);
        assert_eq!(estimate(&[empty, data, (CONTINUATION, 0, 3, &[0])]), 240);
        assert_eq!(estimate(&[data, ack, empty, (HEADERS, 0, 5, &[0; 9])]), 0);
        let depends = |parent| [0, 0, 0, parent, 0, EMPTY_TABLE];
        assert_eq!(estimate(&[ack, (HEADERS, PRIORITY, 3, &depends(1))]), 0);
        assert_eq!(estimate(&[ack, (HEADERS, PRIORITY, 3, &depends(3))]), 48);
        assert_eq!(estimate(&[ack, (HEADERS, PADDED, 3, &[EMPTY_TABLE])]), 38);
        assert_eq!(estimate(&[ack, empty, empty]), TRAILERS_BYTES);
    }
}
