//! The packets by which a server logs in to another one with SASL, before its first message on the
//! quorum port, and after [`InitialMessage`](super::election::InitialMessage) on the election port.
//! Java: `QuorumAuthPacket`.
//!
//! The server that opened the connection sends the first packet. `roo_sasl` creates and checks the
//! tokens.

use alloc::vec::Vec;

use bytes::BytesMut;

use crate::jute::{self, DecodeError, Reader, Result};

/// The first bytes of each packet. Java: `QUORUM_AUTH_MAGIC_NUMBER`.
pub const MAGIC: [u8; 8] = [0x5F, 0x24, 0x35, 0x01, 0x35, 0x01, 0xED, 0xCC];

/// Maximum size of a token in bytes. The longest ones are Kerberos tickets that contain the groups
/// of a Windows domain.
pub const MAX_TOKEN: usize = 64 * 1024;

/// The state of a login. Java: `QuorumAuth.Status`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AuthStatus {
    /// The other server must answer.
    InProgress,
    /// The login was successful.
    Success,
    /// The login has failed; the connection will be closed.
    Error,
}

/// A step of a login.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AuthPacket {
    /// The state of the login. The server that logs in always sends [`AuthStatus::InProgress`].
    pub status: AuthStatus,
    /// The SASL token.
    pub token: Vec<u8>,
}

impl AuthPacket {
    /// Whether the first bytes from a peer are the start of an authentication packet; `None` if
    /// there are too few to tell.
    #[must_use]
    pub fn starts_with_magic(bytes: &[u8]) -> Option<bool> {
        if MAGIC.iter().zip(bytes).any(|(a, b)| a != b) {
            return Some(false);
        }
        (bytes.len() >= MAGIC.len()).then_some(true)
    }

    /// Removes the packet from the front of `buffer`; returns `None` if it's incomplete.
    ///
    /// # Errors
    /// If it doesn't begin with [`MAGIC`], or if its token is longer than [`MAX_TOKEN`].
    pub fn take(buffer: &mut BytesMut) -> Result<Option<Self>> {
        if Self::starts_with_magic(buffer) == Some(false) {
            return Err(DecodeError::Invalid("the beginning of a login"));
        }
        super::take(buffer, MAX_TOKEN, Self::decode)
    }

    fn decode(r: &mut Reader<'_>) -> Result<Self> {
        let _magic = r.i64()?;
        let status = match r.i32()? {
            0 => AuthStatus::InProgress,
            1 => AuthStatus::Success,
            // Java treats any other number like -1.
            _ => AuthStatus::Error,
        };
        // Some mechanisms end without a token.
        let token = r.buffer()?.unwrap_or_default().into();
        Ok(Self { status, token })
    }

    /// Encodes the packet.
    pub fn encode(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&MAGIC);
        let status = match self.status {
            AuthStatus::InProgress => 0,
            AuthStatus::Success => 1,
            AuthStatus::Error => -1,
        };
        jute::put_i32(out, status);
        jute::put_buffer(out, Some(&self.token));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_login_is_recognised_by_its_first_bytes() {
        assert_eq!(AuthPacket::starts_with_magic(&MAGIC[..7]), None);
        assert_eq!(AuthPacket::starts_with_magic(&MAGIC), Some(true));
        assert_eq!(AuthPacket::starts_with_magic(&[0, 0, 0, 11]), Some(false));
        let mut buffer = BytesMut::from(&[0, 0, 0, 11][..]);
        assert!(AuthPacket::take(&mut buffer).is_err());
    }

    /// Decodes a packet with this status and length of the token.
    fn taken(status: i32, length: i32) -> Result<Option<AuthPacket>> {
        let mut buffer = BytesMut::from(&MAGIC[..]);
        buffer.extend_from_slice(&status.to_be_bytes());
        buffer.extend_from_slice(&length.to_be_bytes());
        AuthPacket::take(&mut buffer)
    }

    #[test]
    fn a_token_may_be_null_but_not_too_long() {
        let failed = AuthPacket {
            status: AuthStatus::Error,
            token: Vec::new(),
        };
        assert_eq!(taken(7, -1), Ok(Some(failed)));
        assert_eq!(taken(0, 65536), Ok(None));
        assert_eq!(taken(0, 65537), Err(DecodeError::UnreasonableLength(65537)));
    }
}
