//! Carries a browser's connections to the web console over the client port, for `roo console`. The
//! console then knows the client's identities, however it has logged in.
//!
//! A connection has only one command in progress, so no command waits: the client polls.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind, Read as _, Write as _};
use std::os::unix::net::UnixStream;
use std::sync::Weak;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use roo_config::admin::ConsoleMode;
use roo_proto::acl::Id;
use serde_json::json;

use super::{Context, Reply, is_connected};
use crate::access::{Principal, SUPER};
use crate::client::admin_call::Call;
use crate::shared::Shared;
use crate::shared::io_handle::ConnectionKey;

/// The limit on open tunnels. Those who aren't superusers only get the first half.
const MAX_TUNNELS: usize = 64;
/// The maximum size of the data in a reply.
const READ_BYTES: u64 = 128 * 1024;

/// The open tunnels by their ids, each with its owner.
#[derive(Default)]
pub(super) struct Tunnels {
    open: BTreeMap<u64, (ConnectionKey, UnixStream)>,
    last_id: u64,
}

impl Tunnels {
    /// Closes the tunnels of clients that have disconnected.
    pub(super) fn expire(&mut self, shared: &Shared) {
        self.open.retain(|_, (key, _)| is_connected(shared, *key));
    }
}

/// The caller as the console sees it. The admin token alone makes it the superuser.
pub(super) fn console_user(call: &Call) -> Principal {
    let mut principal = call.principal.clone();
    if principal.has_token
        && principal
            .ids
            .iter()
            .all(|id| matches!(&*id.scheme, "ip" | "token"))
    {
        principal.ids = principal
            .ids
            .iter()
            .cloned()
            .chain([Id::new(SUPER, "")])
            .collect();
    }
    principal
}

/// Opens a tunnel, and returns its `id`.
pub(in crate::admin) fn open(context: &mut Context, call: &Call) -> Result<Reply, String> {
    let (admin, tunnels) = (&context.admin, &mut context.tunnels);
    let serve = admin.tunnel_server.get().and_then(Weak::upgrade);
    let serve = serve
        .filter(|_| admin.config.admin.console != ConsoleMode::Off)
        .ok_or("the console is off: see the setting console")?;
    let principal = console_user(call);
    let limit = if principal.has_scheme(SUPER) {
        MAX_TUNNELS
    } else {
        MAX_TUNNELS / 2
    };
    if tunnels.open.len() >= limit {
        return Err("too many consoles are open on this server: use another one".into());
    }
    let connect = || {
        let (near, far) = UnixStream::pair()?;
        near.set_nonblocking(true)?;
        far.set_nonblocking(true)?;
        serve(far, principal).map(|()| near)
    };
    let stream = connect().map_err(|error| format!("cannot open the console: {error}"))?;
    tunnels.last_id += 1;
    tunnels.open.insert(tunnels.last_id, (call.key, stream));
    Reply::json(&json!({ "id": tunnels.last_id }))
}

/// Writes the base64 in `send` to the tunnel `id`, or closes it without that argument. Returns how
/// many bytes were `written`, what has arrived, and whether the tunnel is `closed`.
pub(in crate::admin) fn exchange(context: &mut Context, call: &Call) -> Result<Reply, String> {
    let id: u64 = call.required("id")?.parse().unwrap_or(0);
    let tunnel = context
        .tunnels
        .open
        .get_mut(&id)
        .filter(|(key, _)| *key == call.key);
    let (_, stream) = tunnel.ok_or("there is no such tunnel")?;
    let (mut written, mut data, mut is_closed) = (0, Vec::new(), true);
    if let Some(text) = call.arguments.get("send") {
        let bytes = BASE64_STANDARD
            .decode(text)
            .map_err(|_| "send: expected base64")?;
        // If the other end is gone, the read notices that.
        written = stream.write(&bytes).unwrap_or(0);
        let read = stream.take(READ_BYTES).read_to_end(&mut data);
        is_closed = read.map_or_else(
            |error: io::Error| error.kind() != ErrorKind::WouldBlock,
            |count| count == 0,
        );
    }
    if is_closed {
        context.tunnels.open.remove(&id);
    }
    Reply::new(&json!({ "written": written, "closed": is_closed }), data)
}
