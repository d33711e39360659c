//! The requests that a client has sent and that await a reply, in the order in which the replies
//! arrive. The session uses them to match replies, and to repeat or fail calls after a lost
//! connection.

use bytes::{Bytes, BytesMut};

use super::extensions::Group;
use super::watches::Unwatching;
use super::{Call, CallId, NewWatch, OnLoss, Secret, WatcherId};

/// Frames smaller than this many bytes are copied into a shared buffer, which saves an allocation.
const SHARED_FRAME_MAX: usize = 4096;

/// A request in flight.
#[derive(Debug)]
pub(super) struct Sent {
    pub(super) xid: i32,
    pub(super) kind: RequestKind,
}

#[derive(Debug)]
pub(super) enum RequestKind {
    Call {
        id: CallId,
        /// The frame, if the call can be repeated.
        retry_frame: Option<Bytes>,
        watch: Option<Box<NewWatch>>,
        /// The kind and the path of the watches that the call removes.
        unwatch: Option<Box<(Unwatching, String)>>,
        /// Whether the caller still waits for the reply.
        is_awaited: bool,
        has_no_timeout: bool,
    },
    /// Restores watches after a reconnect. When the reply arrives, `gap_watchers` get an
    /// `EventKind::Gap`, which warns them that they may have missed events.
    SetWatches {
        gap_watchers: Vec<WatcherId>,
    },
    /// A read that finds out whether the server supports this group of protocol extensions.
    Extensions(Group),
    /// A renewal of the session's lease.
    Renewal,
    /// A request whose reply is ignored.
    FireAndForget,
    Close,
}

/// Credentials to send on each connection.
#[derive(Debug)]
pub(super) struct Auth {
    pub(super) scheme: String,
    pub(super) data: Secret,
    /// The `add_auth` call that still waits for the server's reply, if any.
    pub(super) call: Option<CallId>,
}

impl Auth {
    pub(super) fn new(scheme: &str, data: Secret, call: Option<CallId>) -> Self {
        Self {
            scheme: scheme.to_owned(),
            data,
            call,
        }
    }
}

impl Call {
    /// Turns the call into a request in flight, and returns its frame with the xid filled in. Small
    /// frames are allocated from `frames`.
    pub(super) fn send(self, xid: i32, frames: &mut BytesMut) -> (Sent, Bytes) {
        let mut frame = if self.frame.len() < SHARED_FRAME_MAX {
            frames.extend_from_slice(&self.frame);
            frames.split()
        } else {
            BytesMut::from(&*self.frame)
        };
        if let Some(slot) = frame.get_mut(4..8) {
            slot.copy_from_slice(&xid.to_be_bytes());
        }
        let sent = Sent {
            xid,
            kind: RequestKind::Call {
                id: self.id,
                retry_frame: (self.on_loss == OnLoss::Repeat).then_some(self.frame),
                watch: self.watch,
                unwatch: self.unwatch,
                is_awaited: true,
                has_no_timeout: self.has_no_timeout,
            },
        };
        (sent, frame.freeze())
    }
}
