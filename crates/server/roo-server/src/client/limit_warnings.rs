//! Tells operators which setting has refused a client, since the client only sees an error code or a
//! lost connection. Each kind of warning appears at most once a minute.

use roo_base::log_limiter::LogLimiter;
use roo_proto::error_code::ErrorCode;
use roo_proto::ids::Time;
use roo_proto::request::Request;
use roo_replica::effect::CloseReason;
use roo_telemetry::counters::Counters;

use crate::client::connection::Connection;
use crate::shared::Shared;

fn warn(warning: &LogLimiter, conn: &Connection, now: Time, text: &str) {
    if warning.is_due(now) {
        tracing::warn!(peer = %conn.peer, session = %conn.session, "{text}");
    }
}

/// Reports a read that has failed, if that was because of its size. Returns whether it was.
pub(super) fn report_read(
    shared: &Shared,
    conn: &Connection,
    request: &Request<'_>,
    code: ErrorCode,
    now: Time,
) -> bool {
    let text = match (request, code) {
        (Request::MultiRead(_), ErrorCode::BAD_ARGUMENTS) => {
            "refused a multiRead: it exceeds multiRead.maxOps or multiRead.maxResponseBytes"
        }
        (
            Request::KeeperMultiRead(_) | Request::FilteredList(_) | Request::ListRecursive { .. },
            ErrorCode::MARSHALLING_ERROR,
        ) => {
            "refused a read: it exceeds multiRead.maxResponseBytes or keeperExtensions.maxExaminedNodes"
        }
        (Request::GetEphemerals { .. }, ErrorCode::MARSHALLING_ERROR) => {
            "refused a getEphemerals: it exceeds multiRead.maxResponseBytes"
        }
        _ => return false,
    };
    Counters::inc(&shared.stats.counters.large_reads);
    let text = format!("{text}, or its share of memoryLimitBytes");
    warn(&shared.clients.warnings.reads, conn, now, &text);
    true
}

/// Reports a list of children for which there is no memory.
pub(super) fn report_list(shared: &Shared, conn: &Connection, path: &str, now: Time) {
    Counters::inc(&shared.stats.counters.large_reads);
    if shared.clients.warnings.reads.is_due(now) {
        tracing::warn!(
            peer = %conn.peer,
            session = %conn.session,
            path,
            "refused to list the children of a node: memoryLimitBytes has no room for another list of this length; `roo ls` and `roo deleteall` read it in pages"
        );
    }
}

/// Reports an address that has abandoned too many sessions.
pub(super) fn report_session(shared: &Shared, conn: &Connection, now: Time) {
    Counters::inc(&shared.stats.counters.abandoned_sessions);
    let text = "refused a new session: this address has left too many sessions open for memoryLimitBytes; clients should close their sessions";
    warn(&shared.clients.warnings.sessions, conn, now, text);
}

/// Reports a connection that has too many watches.
pub(super) fn report_watch(shared: &Shared, conn: &Connection, now: Time) {
    let text = "refused a watch: the client's watches exceed their share of memoryLimitBytes, or a recursive one is over 100 levels deep";
    warn(&shared.clients.warnings.watches, conn, now, text);
}

/// Reports a client that asked for changes that have expired, or are no longer in the change buffer.
pub(super) fn report_gap(shared: &Shared, conn: &Connection, now: Time) {
    Counters::inc(&shared.stats.counters.change_history);
    let text = "a client may have missed changes: its position is older than the history; unless \
                this server has just started or caught up, raise changeHistoryBytes or \
                changeHistoryAgeMs";
    warn(&shared.clients.warnings.change_buffer, conn, now, text);
}

/// Reports a four-letter word that was rejected because the queue is full.
pub(super) fn report_word(shared: &Shared, conn: &Connection, now: Time) {
    Counters::inc(&shared.stats.counters.four_letter_queue);
    let text = "refused a four-letter word: too many are queued; send them less often";
    warn(&shared.clients.warnings.four_letter_words, conn, now, text);
}

/// Reports why the replica thread closes a connection, if the operator should know.
pub(super) fn report_close(shared: &Shared, conn: &Connection, why: CloseReason, now: Time) {
    if why == CloseReason::LeaseLapsed {
        report_lapsed_lease(shared, now);
    } else if why == CloseReason::TooMuchToSend {
        Counters::inc(&shared.stats.counters.mailbox);
        let text = "closed a client: the events and replies that wait for its thread exceed their share of memoryLimitBytes, or checking their ACLs takes too long";
        warn(&shared.clients.warnings.outbox, conn, now, text);
    }
}

/// Counts a connection that is closed because its server hasn't heard from a leader.
pub(super) fn report_lapsed_lease(shared: &Shared, now: Time) {
    Counters::inc(&shared.stats.counters.lease_lapsed);
    if shared.clients.lease_warning.is_due(now) {
        tracing::warn!(
            name: "peers.lease_lapsed",
            "closing clients, so that they can reach another server before their sessions expire: \
             this server has had no contact with a quorum for too long"
        );
    }
}
