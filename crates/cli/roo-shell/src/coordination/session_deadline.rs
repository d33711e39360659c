//! Detects that a session is about to expire, so that a program which holds a lock can be stopped
//! in time. The client's own state isn't enough: it only reports an expiry after the fact.

use std::time::Duration;

use roo_client::Client;
use tokio::time::{Instant, sleep_until, timeout_at};

/// Completes when the session is lost, or may expire within `margin`. Sends `exists` requests for
/// `path` as heartbeats: each answer proves that the session lives for at least its timeout from
/// the time when the request was sent.
pub(super) async fn nearly_expired(client: &Client, path: &str, margin: Duration) {
    let timeout = client.session_timeout();
    let mut last_confirmed = Instant::now();
    loop {
        let deadline = last_confirmed + timeout.saturating_sub(margin);
        let sent_at = Instant::now();
        match timeout_at(deadline, client.exists(path)).await {
            Ok(Ok(_)) => last_confirmed = sent_at,
            Ok(Err(error)) if error.session_lost() => return,
            Ok(Err(_)) => {}
            Err(_) => return,
        }
        let deadline = last_confirmed + timeout.saturating_sub(margin);
        if deadline <= Instant::now() {
            return;
        }
        sleep_until(deadline.min(sent_at + timeout / 6)).await;
    }
}
