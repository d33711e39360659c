//! Transaction logs: `version-2/log.<zxid of the first record>`.
//!
//! ```text
//! file   := "ZKLG" | version i32 = 2 | dbid i64 = 0 | record* | zero padding
//! record := adler32(payload) i64 | length i32 | payload | 0x42
//! payload := header (client i64, cxid i32, zxid i64, time i64, type i32) | body | digest?
//! ```
//!
//! The store only reads the zxid and the time in a payload's header. In an encrypted log, the header and the
//! payloads look different: see [`crate::encryption`].

pub mod append_file;
pub mod reader;
pub mod record;
mod sealing;
pub(crate) mod truncate;
pub mod writer;

pub use self::sealing::WholeLog;

pub(crate) const MAGIC: [u8; 4] = *b"ZKLG";
/// The format's version; written but never checked, as in Apache.
pub(crate) const VERSION: i32 = 2;
/// Length of the file header.
pub(crate) const FILE_HEADER_LEN: usize = 16;

/// The maximum length of a record's payload, in bytes.
pub const MAX_PAYLOAD: usize = i32::MAX as usize;

/// The header that every log file begins with.
#[must_use]
pub fn file_header() -> [u8; FILE_HEADER_LEN] {
    let mut header = [0; FILE_HEADER_LEN];
    header[..4].copy_from_slice(&MAGIC);
    header[4..8].copy_from_slice(&VERSION.to_be_bytes());
    header
}
