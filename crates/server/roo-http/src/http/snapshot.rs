//! The admin command `snapshot`: takes a snapshot, and streams it in the HTTP response.

use std::sync::Arc;
use std::time::Instant;

use axum::response::{IntoResponse as _, Response};
use hyper::StatusCode;
use hyper::header::CONTENT_LENGTH;
use roo_server::access::Principal;
use roo_server::admin::command::Command;
use roo_server::client::admin_call::Arguments;
use roo_server::storage::keeps_log;
use roo_server::storage::snapshot_requests::RequestError;
use roo_store::file_name::SnapshotFile;
use roo_store::snapshot_file::{SnapshotContent, content};
use roo_telemetry::counters::Counters;
use tokio::task::spawn_blocking;

use super::data_commands::{CommandError, success};
use super::response::{JSON, respond, stream};
use super::state::{AppState, Backend};

impl AppState {
    pub(super) async fn snapshot(
        &self,
        backend: &Backend,
        command: &Command,
        principal: &Principal,
        arguments: &Arguments,
    ) -> Result<Response, CommandError> {
        let (config, counters) = (&backend.admin.config, &backend.admin.shared.stats.counters);
        if !self.config.snapshot_enabled {
            let why = "this command is disabled (admin.snapshot.enabled=false)";
            return Err(CommandError::new(StatusCode::SERVICE_UNAVAILABLE, why));
        }
        let failed = |why: &str| CommandError::new(StatusCode::INTERNAL_SERVER_ERROR, why);
        if !config.serialize_last_processed_zxid {
            return Err(failed("this needs serializeLastProcessedZxid.enabled=true"));
        }
        if !keeps_log(config) {
            return Err(failed(
                "this observer keeps no files (syncEnabled=false): use another server",
            ));
        }
        if !self.rate_limits.snapshot.try_acquire(Instant::now()) {
            Counters::inc(&counters.snapshot_rate_limited_count);
            let why = "the last snapshot was too recent: see admin.rateLimiterIntervalInMS";
            return Err(CommandError::new(StatusCode::TOO_MANY_REQUESTS, why));
        }
        let file = write(backend).await.map_err(failed)?;
        // Authorise again: the snapshot may contain nodes whose ACLs were restricted in the
        // meantime.
        let checked = backend.admin.check_command(principal, command.right);
        checked.map_err(CommandError::from_refusal)?;
        let zxid = file.zxid;
        let disk = Arc::clone(&backend.admin.disk);
        let opened = spawn_blocking(move || content(disk.as_ref(), &file)).await;
        let Ok(Ok(SnapshotContent { reader, len })) = opened else {
            return Err(failed("cannot read the snapshot: see the server's log"));
        };
        let headers = [
            ("last_zxid", format!("0x{:x}", zxid.0)),
            ("snapshot_size", len.to_string()),
        ];
        // As with Java's `Boolean.parseBoolean`, any value other than "true" means false.
        let streaming = arguments.get("streaming").unwrap_or("true");
        let response = if streaming.eq_ignore_ascii_case("true") {
            let file = respond(
                StatusCode::OK,
                "application/octet-stream",
                stream(reader, len),
            );
            ([(CONTENT_LENGTH, len)], file).into_response()
        } else {
            respond(StatusCode::OK, JSON, success(command, Vec::new()))
        };
        Ok((headers, response).into_response())
    }
}

/// Asks the snapshot thread to write the current state, and waits for the file.
pub(super) async fn write(backend: &Backend) -> Result<SnapshotFile, &'static str> {
    let written = backend.snapshots.request().map_err(|error| match error {
        RequestError::QueueFull => "too many snapshots are in progress: try again",
        RequestError::Stopping => "the server is stopping",
    })?;
    // The snapshot thread logs why it failed.
    written
        .await
        .map_err(|_| "cannot write a snapshot: see the server's log")
}
