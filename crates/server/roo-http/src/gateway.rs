//! Connects `roo-gateway`, the REST and WebSocket API, to this server. The gateway's client
//! sessions reach the I/O threads over in-process streams.

use std::sync::Arc;

use roo_base::log_limiter::LogLimiter;
use roo_config::ServerConfig;
use roo_gateway::{Caller, Gateway, Server};
use roo_server::access::Principal;
use roo_server::shared::Shared;
use roo_server::shared::local::Origin;

/// Converts an authenticated principal into the gateway's description of a caller.
pub(crate) fn caller(principal: &Principal) -> Caller {
    // Leave out `ip` identities: the server derives them from the connection's address.
    let ids = principal.ids.iter().filter(|id| id.scheme != "ip");
    Caller {
        address: principal.address,
        ids: ids.cloned().collect(),
        is_secure: principal.is_secure,
    }
}

/// Creates a gateway whose sessions connect to this server.
#[must_use]
pub(crate) fn new(shared: &Arc<Shared>, config: &ServerConfig) -> Arc<Gateway> {
    let (log_limiter, clock) = (LogLimiter::default(), shared.clock);
    let shared = Arc::clone(shared);
    Gateway::new(Server {
        connect: Box::new(move |caller: &Caller| {
            let origin = Origin {
                address: caller.address,
                ids: caller.ids.to_vec(),
                is_secure: caller.is_secure,
            };
            Box::new(shared.clients.connect_local(origin))
        }),
        request_bytes: config.jute_max_buffer,
        memory_bytes: config.memory.api_messages,
        event_bytes: config.memory.api_queues,
        warn: Box::new(move |caller, why| {
            if log_limiter.is_due(clock.now()) {
                tracing::warn!(client = %caller.address, "refused an API client: {why}");
            }
        }),
        max_streams: config.admin.api_max_streams,
        stream_bytes: config.memory.api_streams,
        max_session_watches: config.admin.api_max_watches,
        timeout: config.admin.idle_timeout,
    })
}
