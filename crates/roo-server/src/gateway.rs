//! Connects the gateway's sessions to this server's I/O threads.

use std::sync::Arc;
use std::time::Instant;

use roo_gateway::{Caller, Gateway, Server};

use crate::admin::guessing::Attempts;
use crate::auth;
use crate::client::local::{LocalStream, Origin};
use crate::config::ServerConfig;
use crate::rare_warning::RareWarning;
use crate::shared::Shared;

/// The gateway to this server.
#[must_use]
pub(crate) fn new(
    shared: &Arc<Shared>,
    config: &Arc<ServerConfig>,
    attempts: &Arc<Attempts>,
) -> Arc<Gateway> {
    let memory_bytes = shared.memory.for_api(config.jute_max_buffer);
    let (warning, clock) = (RareWarning::default(), shared.clock);
    let (shared, settings) = (Arc::clone(shared), Arc::clone(config));
    let attempts = Arc::clone(attempts);
    Gateway::new(Server {
        connect: Box::new(move |caller: &Caller| {
            let origin = Origin {
                address: caller.address,
                ids: caller.ids.to_vec(),
                is_secure: caller.is_secure,
            };
            Box::new(LocalStream::connect(&shared.clients, origin))
        }),
        log_in: Box::new(move |address, login| {
            let prove = || auth::log_in(login, address, &settings.auth);
            attempts.check(address, login, Instant::now(), prove)
        }),
        request_bytes: config.jute_max_buffer,
        memory_bytes,
        warn: Box::new(move |caller, why| {
            if warning.is_due(clock.now()) {
                tracing::warn!(client = %caller.address, "refused a client of the API: {why}");
            }
        }),
        streams: config.admin.api_max_streams,
        session_watches: config.admin.api_max_watches,
        patience: config.admin.idle_timeout,
    })
}
