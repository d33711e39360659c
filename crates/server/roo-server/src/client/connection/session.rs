//! What a connection knows about its client's session.

use std::fmt;
use std::time::Duration;

use roo_proto::connect::ConnectRequest;
use roo_proto::ids::{SessionId, Zxid};
use roo_replica::event::ConnId;

use crate::shared::abandoned_sessions::Key;
use crate::shared::io_handle::NO_SESSION;

#[derive(Debug)]
pub(crate) struct Session {
    id: SessionId,
    last_zxid: Zxid,
    is_resumed: bool,
    /// Whether the client has sent anything after its handshake.
    has_input: bool,
    has_lost_requests: bool,
    /// The timeout of the session that would be left behind if the connection ended now.
    open_timeout_ms: Option<u32>,
}

impl Session {
    /// The state before the handshake.
    pub(super) const NONE: Self = Self {
        id: NO_SESSION,
        last_zxid: Zxid::ZERO,
        is_resumed: false,
        has_input: false,
        has_lost_requests: false,
        open_timeout_ms: None,
    };

    /// [`NO_SESSION`] until the replica has accepted the handshake.
    pub(crate) const fn id(&self) -> SessionId {
        self.id
    }

    /// The highest zxid in the handshake and the replies. No later reply may have a lower one.
    pub(crate) const fn last_zxid(&self) -> Zxid {
        self.last_zxid
    }

    /// Whether the handshake has asked for an existing session.
    pub(crate) const fn is_resumed(&self) -> bool {
        self.is_resumed
    }

    /// Whether the server has dropped a request, so that it must serve no later one.
    pub(crate) const fn has_lost_requests(&self) -> bool {
        self.has_lost_requests
    }

    pub(crate) const fn on_request_lost(&mut self) {
        self.has_lost_requests = true;
    }

    /// Records a handshake that goes to the replica. `timeout_ms` is within the server's limits.
    pub(crate) fn on_requested(&mut self, connect: &ConnectRequest<'_>, timeout_ms: i32) {
        self.last_zxid = connect.last_zxid_seen;
        self.is_resumed = connect.session != NO_SESSION;
        self.open_timeout_ms = Some(timeout_ms.unsigned_abs());
    }

    pub(super) const fn on_established(&mut self, id: SessionId) {
        self.id = id;
    }

    /// Notes input after the handshake. Returns the session if it's resumed, and this is the first.
    #[inline]
    pub(crate) fn on_input(&mut self) -> Option<SessionId> {
        let is_first = !std::mem::replace(&mut self.has_input, true);
        (is_first && self.is_resumed).then_some(self.id)
    }

    #[inline]
    pub(super) fn on_reply(&mut self, zxid: Zxid) {
        self.last_zxid = self.last_zxid.max(zxid);
    }

    /// The client closes the session, or the replica has refused it, so nothing is left behind.
    pub(crate) const fn on_closed(&mut self) {
        self.open_timeout_ms = None;
    }

    /// The session that the connection `conn` leaves behind if it ends now, and its timeout.
    pub(crate) fn left_behind(&self, conn: ConnId) -> Option<(Key, Duration)> {
        let key = match self.id {
            NO_SESSION if self.is_resumed => return None,
            NO_SESSION => Key::Connection(conn.0),
            id => Key::Session(id),
        };
        Some((key, Duration::from_millis(self.open_timeout_ms?.into())))
    }
}

impl fmt::Display for Session {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.id, f)
    }
}
