//! The handshake: the first packet in each direction on a client's connection, which creates or
//! resumes a session. Unlike later packets, these have no request or reply header.

use alloc::vec::Vec;

use crate::ids::{SessionId, Zxid};
use crate::jute::{self, Reader, Result};
use crate::{frame, jute::DecodeError};

/// Size of a session password in bytes.
pub const PASSWORD_SIZE: usize = 16;

/// The first packet from a client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConnectRequest<'a> {
    /// Ignored by the server.
    pub protocol_version: i32,
    /// The highest zxid that the client has seen.
    pub last_zxid_seen: Zxid,
    /// The requested session timeout, in ms.
    pub timeout_ms: i32,
    /// The session to resume; 0 requests a new one.
    pub session: SessionId,
    /// The session's password; ignored for a new session.
    pub password: Option<&'a [u8]>,
    /// Whether the client accepts a read-only server; `None` if it doesn't send this byte (3.3 and
    /// older, and some third-party clients).
    pub read_only: Option<bool>,
}

impl<'a> ConnectRequest<'a> {
    /// Decodes the record; ignores bytes after it.
    ///
    /// # Errors
    /// If the packet is too short, even without the optional last byte.
    pub fn decode(bytes: &'a [u8]) -> Result<Self> {
        let mut r = Reader::new(bytes);
        let protocol_version = r.i32()?;
        let last_zxid_seen = Zxid(r.i64()?);
        let timeout_ms = r.i32()?;
        let session = SessionId(r.i64()?);
        let password = r.buffer()?;
        let read_only = match r.bool() {
            Ok(flag) => Some(flag),
            Err(DecodeError::Truncated) => None,
            Err(other) => return Err(other),
        };
        Ok(Self {
            protocol_version,
            last_zxid_seen,
            timeout_ms,
            session,
            password,
            read_only,
        })
    }
}

impl ConnectRequest<'_> {
    /// Encodes the record as a frame.
    pub fn encode_frame(&self, out: &mut Vec<u8>) {
        let mark = frame::begin(out);
        jute::put_i32(out, self.protocol_version);
        jute::put_i64(out, self.last_zxid_seen.0);
        jute::put_i32(out, self.timeout_ms);
        jute::put_i64(out, self.session.0);
        jute::put_buffer(out, self.password);
        if let Some(flag) = self.read_only {
            jute::put_bool(out, flag);
        }
        frame::end(out, mark);
    }
}

/// The server's response to a [`ConnectRequest`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConnectResponse {
    /// The negotiated session timeout, in ms; 0 if the session was refused.
    pub timeout_ms: i32,
    /// The session; 0 if refused.
    pub session: SessionId,
    /// The session's password; all zeros if refused.
    pub password: [u8; PASSWORD_SIZE],
    /// Whether the server is read-only. Sent only if the client sent its own `read_only` byte.
    pub read_only: Option<bool>,
}

impl ConnectResponse {
    /// The response for an expired or unknown session, or a wrong password.
    #[must_use]
    pub const fn refused(read_only: Option<bool>) -> Self {
        Self {
            timeout_ms: 0,
            session: SessionId(0),
            password: [0; PASSWORD_SIZE],
            read_only,
        }
    }

    /// Decodes the record; ignores bytes after it.
    ///
    /// # Errors
    /// If the packet isn't a valid response: its version isn't 0, or its password doesn't have
    /// [`PASSWORD_SIZE`] bytes.
    pub fn decode(bytes: &[u8]) -> Result<Self> {
        let mut r = Reader::new(bytes);
        if r.i32()? != 0 {
            return Err(DecodeError::Invalid("the protocol's version"));
        }
        let timeout_ms = r.i32()?;
        let session = SessionId(r.i64()?);
        let password = r.buffer()?.ok_or(DecodeError::Null)?;
        let password = password
            .try_into()
            .map_err(|_| DecodeError::Invalid("the password's length"))?;
        Ok(Self {
            timeout_ms,
            session,
            password,
            read_only: r.bool().ok(),
        })
    }

    /// Encodes the record as a frame.
    pub fn encode_frame(&self, out: &mut Vec<u8>) {
        let mark = frame::begin(out);
        jute::put_i32(out, 0);
        jute::put_i32(out, self.timeout_ms);
        jute::put_i64(out, self.session.0);
        jute::put_buffer(out, Some(&self.password));
        if let Some(flag) = self.read_only {
            jute::put_bool(out, flag);
        }
        frame::end(out, mark);
    }
}

/// Computes the password of a session: 16 bytes from `java.util.Random`, seeded with the session's
/// id, so that every server of an ensemble, including Apache's, can check it. Java:
/// `ZooKeeperServer.generatePasswd`.
#[must_use]
pub fn session_password(session: SessionId) -> [u8; PASSWORD_SIZE] {
    const MULTIPLIER: u64 = 0x5_DEEC_E66D;
    const MASK: u64 = (1 << 48) - 1;
    let mut state = ((session.0 ^ 0xB341_5C00) as u64 ^ MULTIPLIER) & MASK;
    let mut password = [0; PASSWORD_SIZE];
    for word in password.as_chunks_mut::<4>().0 {
        state = state.wrapping_mul(MULTIPLIER).wrapping_add(0xB) & MASK;
        #[allow(clippy::cast_possible_truncation)] // The upper 32 of 48 bits.
        let random = (state >> 16) as u32;
        word.copy_from_slice(&random.to_le_bytes());
    }
    password
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn passwords_are_apaches() {
        let expected = [
            0x05, 0x4c, 0xc7, 0x4a, 0x37, 0x32, 0x7d, 0xb2, 0x15, 0xe7, 0x02, 0xe2, 0x0c, 0x73,
            0xf0, 0x05,
        ];
        assert_eq!(session_password(SessionId(0x0100_0000_0000_0001)), expected);
    }

    #[test]
    fn both_sides_decode_each_others_messages() {
        for read_only in [None, Some(false), Some(true)] {
            let request = ConnectRequest {
                protocol_version: 0,
                last_zxid_seen: Zxid(7),
                timeout_ms: 30_000,
                session: SessionId(5),
                password: Some(&[3; PASSWORD_SIZE]),
                read_only,
            };
            let mut out = Vec::new();
            request.encode_frame(&mut out);
            assert_eq!(ConnectRequest::decode(&out[4..]), Ok(request));
            let response = ConnectResponse {
                timeout_ms: 30_000,
                session: SessionId(5),
                password: [3; PASSWORD_SIZE],
                read_only,
            };
            let mut out = Vec::new();
            response.encode_frame(&mut out);
            assert_eq!(ConnectResponse::decode(&out[4..]), Ok(response));
        }
        assert!(ConnectResponse::decode(b"HTTP/1.1 400 Bad Request\r\n\r\n").is_err());
    }

    #[test]
    fn the_read_only_byte_is_optional() {
        let mut bytes = Vec::new();
        jute::put_i32(&mut bytes, 0);
        jute::put_i64(&mut bytes, 7);
        jute::put_i32(&mut bytes, 30_000);
        jute::put_i64(&mut bytes, 0);
        jute::put_buffer(&mut bytes, Some(&[0; 16]));
        assert_eq!(bytes.len(), 44);
        assert_eq!(ConnectRequest::decode(&bytes).unwrap().read_only, None);
        bytes.push(1);
        assert_eq!(
            ConnectRequest::decode(&bytes).unwrap().read_only,
            Some(true)
        );
        assert!(ConnectRequest::decode(&bytes[..40]).is_err());
    }
}
