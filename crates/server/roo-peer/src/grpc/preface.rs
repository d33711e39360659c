//! Checks the first bytes from a dialled server, to detect whether it speaks HTTP/2 at all.
//!
//! The HTTP/2 library checks this too, but it reports the problem only if it can still send a
//! GOAWAY. If the other side answers something else and disconnects at once, the error is just a
//! broken pipe. It doesn't keep TLS errors either.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use crate::stream::writes_through;
use crate::tls;

/// The part of a frame's header up to its type (RFC 9113, section 4.1).
const HEADER_BYTES: usize = 4;
/// The required type of a server's first frame (RFC 9113, section 3.4).
const SETTINGS: u8 = 4;
/// Upper limit for the most significant byte of the first frame's length. A SETTINGS frame stays
/// below it, while printable text and TLS records begin with a larger byte.
const MAX_LENGTH_HIGH_BYTE: u8 = 16;

/// What is wrong with a server's answer.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum PrefaceError {
    /// It isn't HTTP/2.
    NotHttp2,
    /// It is a TLS alert, on a connection without TLS.
    RequiresTls,
    /// TLS has failed, perhaps because the server refuses our certificate.
    Tls(rustls::Error),
}

/// A shared slot for the first error that a [`PrefaceCheck`] finds.
#[derive(Clone, Debug, Default)]
pub(super) struct PrefaceErrors(Arc<Mutex<Option<PrefaceError>>>);

impl PrefaceErrors {
    pub(super) fn first(&self) -> Option<PrefaceError> {
        self.0.lock().clone()
    }

    fn add(&self, preface_error: PrefaceError) {
        self.0.lock().get_or_insert(preface_error);
    }
}

/// A stream that checks its first bytes as they are read.
pub(super) struct PrefaceCheck<S> {
    stream: S,
    errors: PrefaceErrors,
    header: [u8; HEADER_BYTES],
    header_len: usize,
}

impl<S> PrefaceCheck<S> {
    pub(super) fn new(stream: S, errors: PrefaceErrors) -> Self {
        Self {
            stream,
            errors,
            header: [0; HEADER_BYTES],
            header_len: 0,
        }
    }

    fn inspect(&mut self, bytes: &[u8]) {
        let count = bytes.len().min(HEADER_BYTES - self.header_len);
        for (slot, byte) in self.header[self.header_len..]
            .iter_mut()
            .zip(&bytes[..count])
        {
            *slot = *byte;
        }
        self.header_len += count;
        let [first, _, _, kind] = self.header;
        let too_long = self.header_len > 0 && first > MAX_LENGTH_HIGH_BYTE;
        if too_long || (self.header_len == HEADER_BYTES && kind != SETTINGS) {
            let requires_tls = self.header_len > 0 && first == tls::ALERT;
            self.errors.add(if requires_tls {
                PrefaceError::RequiresTls
            } else {
                PrefaceError::NotHttp2
            });
        }
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for PrefaceCheck<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        let read = ready!(Pin::new(&mut self.stream).poll_read(context, buffer));
        if let Err(error) = &read
            && let Some(error) = tls::as_tls_error(error)
        {
            self.errors.add(PrefaceError::Tls(error.clone()));
        }
        read?;
        if self.header_len < HEADER_BYTES {
            self.inspect(&buffer.filled()[before..]);
        }
        Poll::Ready(Ok(()))
    }
}

writes_through!(PrefaceCheck);

#[cfg(test)]
mod tests {
    use super::*;

    fn preface_error(parts: &[&[u8]]) -> Option<PrefaceError> {
        let errors = PrefaceErrors::default();
        let mut stream = PrefaceCheck::new((), errors.clone());
        for part in parts {
            stream.inspect(part);
        }
        errors.first()
    }

    /// Whether a stream that delivers these parts is recognized as foreign.
    fn is_foreign(parts: &[&[u8]]) -> bool {
        preface_error(parts) == Some(PrefaceError::NotHttp2)
    }

    #[test]
    fn an_alert_means_that_the_server_requires_tls() {
        let alert = [21, 3, 3, 0, 2, 2, 70];
        assert_eq!(preface_error(&[&alert]), Some(PrefaceError::RequiresTls));
        assert_eq!(
            preface_error(&[&alert[..1]]),
            Some(PrefaceError::RequiresTls)
        );
    }

    #[test]
    fn the_first_frame_must_be_settings() {
        let settings = [0, 0, 18, 4, 0, 0, 0, 0, 0];
        assert!(!is_foreign(&[&settings, b"whatever follows"]));
        let bytes: Vec<&[u8]> = settings.chunks(1).collect();
        assert!(!is_foreign(&bytes), "byte by byte");
        assert!(!is_foreign(&[]), "who hangs up has said nothing");
        assert!(!is_foreign(&[&[0, 0, 0]]), "not enough to tell");
        assert!(is_foreign(&[b"HTTP/1.1 400 Bad Request\r\n\r\n"]));
        assert!(is_foreign(&[b"H"]), "text, by its first letter");
        assert!(is_foreign(&[&[0, 0, 18], &[1, 0, 0, 0, 0, 0]]), "headers");
    }
}
