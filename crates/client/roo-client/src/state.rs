//! The state of a session, and the stream of its changes.

use std::pin::Pin;
use std::task::{Context, Poll};

use futures_core::Stream;
use tokio::sync::mpsc;

/// The state of a session.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum SessionState {
    /// The client hasn't connected to a server yet.
    Connecting,
    /// The client is connected to a server with a quorum.
    Connected,
    /// The client is connected to a server without a quorum, which only serves reads.
    ConnectedReadOnly,
    /// The connection was lost, and the client is looking for another server. The session may
    /// expire in the meantime, or may already have; a [`crate::SessionLease`] knows until when
    /// it surely lives.
    Disconnected,
    /// Authentication failed. Final.
    AuthFailed,
    /// The session has expired: a server said so, or the client was disconnected for longer than
    /// the session timeout. Final.
    Expired,
    /// The client was closed, or couldn't connect to any server. Final.
    Closed,
}

impl SessionState {
    /// Whether this is the session's last state.
    #[must_use]
    pub const fn is_final(self) -> bool {
        matches!(self, Self::AuthFailed | Self::Expired | Self::Closed)
    }

    /// Whether a server answers requests.
    #[must_use]
    pub const fn is_connected(self) -> bool {
        matches!(self, Self::Connected | Self::ConnectedReadOnly)
    }
}

/// How many state changes are buffered for a slow reader of [`SessionEvents`]. Further changes are
/// dropped, but [`crate::Client::state`] is always current.
pub(crate) const STATES_MAX: usize = 256;

/// A stream of a session's state changes, in order. It ends after a final state.
#[derive(Debug)]
pub struct SessionEvents(pub(crate) mpsc::Receiver<SessionState>);

impl SessionEvents {
    /// Returns the next change, or `None` after a final state. This method is cancel-safe.
    pub async fn next(&mut self) -> Option<SessionState> {
        self.0.recv().await
    }
}

impl Stream for SessionEvents {
    type Item = SessionState;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<SessionState>> {
        self.0.poll_recv(cx)
    }
}
