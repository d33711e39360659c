//! Receives a snapshot from an operator, and replaces the data of a standalone server with it.

use std::io::{self, Read};
use std::sync::Arc;
use std::time::Instant;

use axum::body::Body;
use axum::response::{IntoResponse as _, Response};
use bytes::{Buf, Bytes};
use http_body_util::BodyExt;
use hyper::StatusCode;
use hyper::body::Body as _;
use hyper::header::CONNECTION;
use roo_base::fatal::restart_process;
use roo_base::limits;
use roo_gateway::AdaptiveTimeout;
use roo_gateway::http::with_guard;
use roo_proto::ids::Zxid;
use roo_replica::Role;
use roo_server::access::Principal;
use roo_server::admin::command::Command;
use roo_server::admin::restore::RestoreError;
use roo_telemetry::audit::line::Outcome;
use roo_telemetry::counters::Counters;
use serde_json::json;
use tokio::sync::{mpsc, oneshot};
use tokio::task::{JoinHandle, spawn_blocking};
use tokio::time::timeout;

use super::data_commands::{CommandError, audit, success};
use super::response::{JSON, respond};
use super::state::{AppState, Backend};

/// Adapts the chunks of an asynchronous request body to `Read`, for a blocking thread.
struct Upload {
    parts: mpsc::Receiver<io::Result<Bytes>>,
    /// The unread remainder of the current chunk.
    part: Bytes,
}

/// The result of a successful restore.
struct RestoreOutcome {
    /// The zxid from which the server will continue.
    zxid: Zxid,
    /// Dropped once the response is sent. The process restarts then, or after a short timeout.
    responded: oneshot::Sender<()>,
}

impl Read for Upload {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.part.is_empty() {
            match self.parts.blocking_recv() {
                Some(part) => self.part = part?,
                None => return Ok(0),
            }
        }
        let count = buffer.len().min(self.part.len());
        self.part.copy_to_slice(&mut buffer[..count]);
        Ok(count)
    }
}

impl AppState {
    /// Replaces all data with the uploaded snapshot, responds, and restarts the server.
    pub(super) async fn restore(
        &self,
        backend: &Backend,
        command: &'static Command,
        principal: &Principal,
        body: Body,
    ) -> Result<Response, CommandError> {
        if self.config.restore_enabled == Some(false) {
            let why = "this command is disabled (admin.restore.enabled=false)";
            return Err(CommandError::new(StatusCode::SERVICE_UNAVAILABLE, why));
        }
        let shared = &backend.admin.shared;
        // Compat: C-209 in differences.md: Apache ZooKeeper restores a single member, which then
        // diverges from the rest.
        if backend.admin.config.ensemble.is_some() {
            return Err(CommandError::new(
                StatusCode::CONFLICT,
                "a server of an ensemble can't be restored alone, because it would differ from the \
                 others: stop all servers and put the snapshot into an empty data directory of each",
            ));
        }
        if shared.ensemble.role.lock().0 != Role::Standalone {
            let why = "the disk is full: free some space first";
            return Err(CommandError::new(StatusCode::CONFLICT, why));
        }
        let Ok(permit) = Arc::clone(&self.restore_permit).try_acquire_owned() else {
            let why = "another restore is in progress";
            return Err(CommandError::new(StatusCode::CONFLICT, why));
        };
        if !self.rate_limits.restore.try_acquire(Instant::now()) {
            Counters::inc(&shared.stats.counters.restore_rate_limited_count);
            let why = "the last restore was too recent: see admin.rateLimiterIntervalInMS";
            return Err(CommandError::new(StatusCode::TOO_MANY_REQUESTS, why));
        }
        let (sender, parts) = mpsc::channel(1);
        let upload = Upload {
            parts,
            part: Bytes::new(),
        };
        let (admin, principal) = (Arc::clone(&backend.admin), principal.clone());
        let rate_limit = Arc::clone(&self.rate_limits.restore);
        let work = spawn_blocking(move || {
            let _permit = permit;
            // After a wrong file or a broken upload, the operator must be able to try again at once.
            let zxid = admin
                .restore(Box::new(upload))
                .inspect_err(|_| rate_limit.release())?;
            audit(&admin, &principal, command, Outcome::Success);
            // Flush now, because the imminent restart would lose buffered audit lines.
            if let Some(audit) = admin.shared.audit() {
                audit.log.flush(limits::ADMIN_STOP_TIMEOUT);
            }
            Ok(zxid)
        });
        let (done, outcome) = oneshot::channel();
        tokio::spawn(restart_after_restore(work, done));
        forward_upload(body, &sender, &self.timeout).await;
        drop(sender);
        let why = match outcome.await {
            Ok(Ok(RestoreOutcome { zxid, responded })) => {
                let text = success(command, vec![("last_zxid", json!(zxid.0))]);
                let response = respond(StatusCode::OK, JSON, with_guard(text.into(), responded));
                return Ok(([(CONNECTION, "close")], response).into_response());
            }
            Ok(Err(error)) => error.to_string(),
            Err(_) => "the server is stopping".into(),
        };
        Counters::inc(&shared.stats.counters.restore_error_count);
        tracing::warn!("nothing was restored: {why}");
        Err(CommandError::new(StatusCode::INTERNAL_SERVER_ERROR, &why))
    }
}

/// Reports the restore's result to `done`. After a success, restarts the process, even if the
/// client has disconnected.
async fn restart_after_restore(
    work: JoinHandle<Result<Zxid, RestoreError>>,
    done: oneshot::Sender<Result<RestoreOutcome, RestoreError>>,
) {
    match work.await {
        Ok(Ok(zxid)) => {
            let (responded, has_responded) = oneshot::channel();
            let _ = done.send(Ok(RestoreOutcome { zxid, responded }));
            // Use a timeout, because the client might never read the response.
            let _ = timeout(limits::ADMIN_STOP_TIMEOUT, has_responded).await;
            restart_process("the data was restored");
        }
        Ok(Err(error)) => drop(done.send(Err(error))),
        // The server is stopping.
        Err(_) => {}
    }
}

/// Forwards the body's chunks to `sender`. If the receiver is gone, discards a limited amount of
/// further data, because a client that is still sending wouldn't see the error response.
async fn forward_upload(
    mut body: Body,
    sender: &mpsc::Sender<io::Result<Bytes>>,
    timeout: &AdaptiveTimeout,
) {
    let (mut discarded, mut bytes_since_reset) = (0, 0);
    let mut deadline = timeout.deadline();
    const MAX_DISCARDED_BYTES: usize = 64 << 20;
    while !body.is_end_stream() && discarded < MAX_DISCARDED_BYTES {
        let part = tokio::select! {
            // Poll the body first: data that arrived while the server was busy must not time out.
            biased;
            part = body.frame() => match part {
                None => return,
                Some(Ok(frame)) => Ok(frame.into_data().unwrap_or_default()),
                Some(Err(error)) => Err(io::Error::other(error)),
            },
            () = &mut deadline => Err(io::ErrorKind::TimedOut.into()),
        };
        let (is_broken, count) = (part.is_err(), part.as_ref().map_or(0, Bytes::len));
        bytes_since_reset += count;
        if bytes_since_reset >= limits::ADMIN_STEP_BYTES {
            bytes_since_reset = 0;
            deadline = timeout.deadline();
        }
        if sender.send(part).await.is_err() {
            discarded += count;
        }
        if is_broken {
            return;
        }
    }
}
