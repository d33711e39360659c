//! The GSS-API framing of the tokens that establish a context (RFC 2743, section 3.1): the
//! mechanism's object identifier, a two-byte token id, and the Kerberos message.

use der::asn1::{Any, AnyRef};
use der::{Decode as _, Encode as _, Tag, TagNumber};

/// The object identifier 1.2.840.113554.1.2.2, encoded.
const KERBEROS: &[u8] = b"\x06\x09\x2a\x86\x48\x86\xf7\x12\x01\x02\x02";
/// The object identifier 1.3.6.1.5.5.2, encoded.
const SPNEGO: &[u8] = b"\x06\x06\x2b\x06\x01\x05\x05\x02";

const FRAME: Tag = Tag::Application {
    constructed: true,
    number: TagNumber(0),
};

/// The token id, which identifies the type of the Kerberos message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Kind([u8; 2]);

impl Kind {
    pub(crate) const AP_REQ: Self = Self([1, 0]);
    pub(crate) const AP_REP: Self = Self([2, 0]);
    pub(crate) const ERROR: Self = Self([3, 0]);
}

pub(crate) fn frame(Kind(kind): Kind, body: &[u8]) -> der::Result<Vec<u8>> {
    Any::new(FRAME, [KERBEROS, &kind, body].concat())?.to_der()
}

/// Why a token can't be decoded. SPNEGO is recognised, but not supported.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FrameError {
    Malformed,
    Spnego,
}

/// Removes the framing, and returns the token id and the Kerberos message.
pub(crate) fn unframe(token: &[u8]) -> Result<(Kind, &[u8]), FrameError> {
    let frame = AnyRef::from_der(token).map_err(|_| FrameError::Malformed)?;
    if frame.header().tag() != FRAME {
        return Err(FrameError::Malformed);
    }
    if frame.value().starts_with(SPNEGO) {
        return Err(FrameError::Spnego);
    }
    let content = frame.value().strip_prefix(KERBEROS);
    let content = content.and_then(<[u8]>::split_first_chunk);
    let (kind, body) = content.ok_or(FrameError::Malformed)?;
    Ok((Kind(*kind), body))
}
