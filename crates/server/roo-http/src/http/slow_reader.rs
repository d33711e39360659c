//! Ends connections whose clients don't read their responses, or whose certificates or passwords
//! are revoked.

use std::io;
use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll, ready};

use parking_lot::Mutex;
use roo_base::limits;
use roo_credentials::trust_store::Login;
use roo_gateway::{AdaptiveTimeout, Deadline};
use roo_server::security::passwords::PasswordLogin;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// Wraps a stream, and fails writes with `TimedOut` if the client reads too slowly.
pub(super) struct SlowReader<S> {
    stream: S,
    timeout: AdaptiveTimeout,
    /// Set when a write blocks. Cleared by a flush, or once `limits::ADMIN_STEP_BYTES` are written.
    deadline: Option<Deadline>,
    /// Bytes written since the deadline was last cleared.
    bytes_written: usize,
    login: LoginCell,
}

/// The credentials that a connection depends on.
#[derive(Debug, Default)]
pub(super) struct Logins {
    /// The use of its certificate in an ensemble of `roo init`; `None` if it was refused.
    pub(super) certificate: OnceLock<Option<Arc<Login>>>,
    /// The passwords of its latest request, which may have begun a stream or a session.
    pub(super) passwords: Mutex<Vec<PasswordLogin>>,
}

pub(super) type LoginCell = Arc<Logins>;

/// Fails if the connection's certificate was refused, or if any of its credentials has been revoked.
pub(super) fn check_login(login: &LoginCell) -> io::Result<()> {
    let certificate = login.certificate.get();
    if certificate.is_some_and(|it| it.as_deref().is_none_or(Login::is_revoked))
        || login.passwords.lock().iter().any(PasswordLogin::is_revoked)
    {
        return Err(io::ErrorKind::PermissionDenied.into());
    }
    Ok(())
}

impl<S> SlowReader<S> {
    pub(super) const fn new(stream: S, timeout: AdaptiveTimeout, login: LoginCell) -> Self {
        Self {
            login,
            stream,
            timeout,
            deadline: None,
            bytes_written: 0,
        }
    }

    /// Accounts for a completed write, or turns a blocked write into an error at the deadline.
    fn track_write(
        &mut self,
        context: &mut Context<'_>,
        written: Poll<io::Result<usize>>,
    ) -> Poll<io::Result<usize>> {
        let Poll::Ready(written) = written else {
            return self.poll_deadline(context).map(Err);
        };
        self.bytes_written += written.as_ref().copied().unwrap_or(0);
        if self.bytes_written >= limits::ADMIN_STEP_BYTES {
            self.reset_deadline();
        }
        Poll::Ready(written)
    }

    fn poll_deadline(&mut self, context: &mut Context<'_>) -> Poll<io::Error> {
        let new_deadline = || self.timeout.deadline();
        ready!(Pin::new(self.deadline.get_or_insert_with(new_deadline)).poll(context));
        Poll::Ready(io::ErrorKind::TimedOut.into())
    }

    fn reset_deadline(&mut self) {
        self.deadline = None;
        self.bytes_written = 0;
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for SlowReader<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        check_login(&self.login)?;
        Pin::new(&mut self.stream).poll_read(context, buffer)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for SlowReader<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        check_login(&self.login)?;
        let written = Pin::new(&mut self.stream).poll_write(context, bytes);
        self.track_write(context, written)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        check_login(&self.login)?;
        let written = Pin::new(&mut self.stream).poll_write_vectored(context, bytes);
        self.track_write(context, written)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    /// A completed flush resets the deadline, so that the next response gets the full timeout.
    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let flushed = Pin::new(&mut self.stream).poll_flush(context);
        if flushed.is_pending() {
            return self.poll_deadline(context).map(Err);
        }
        self.reset_deadline();
        flushed
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let closed = Pin::new(&mut self.stream).poll_shutdown(context);
        if closed.is_pending() {
            return self.poll_deadline(context).map(Err);
        }
        closed
    }
}
