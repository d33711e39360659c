//! Reads from connections that may use TLS: detects the protocol, runs the handshake, and derives
//! the client's identities from its certificate.
//!
//! This happens before the state is locked, because a handshake takes about a millisecond.

use std::net::SocketAddr;
use std::sync::atomic::Ordering;

use roo_credentials::registry::ClientRefusal;
use roo_proto::ids::Time;
use roo_replica::event::ConnId;
use roo_telemetry::counters::Counters;
use roo_tls::Lifetime;
use rustls::CertificateError;

use crate::client::connection::Connection;
use crate::client::stream::Stream;
use crate::client::transport::{self, Protocol, TlsFailure, Transport};
use crate::security::acceptor::TlsAcceptor;
use crate::shared::{Shared, credentials};

/// Reads and decrypts what a client has sent. Returns the number of bytes.
pub(super) fn read(
    shared: &Shared,
    id: ConnId,
    conn: &mut Connection,
    buffer: &mut [u8],
    now: Time,
) -> usize {
    let Some(acceptor) = &shared.clients.tls else {
        return conn.read(buffer);
    };
    if matches!(conn.socket.transport(), Transport::Undetermined) {
        match detect_transport(acceptor, &shared.stats.counters, conn.socket.stream()) {
            Ok(Some(transport)) => {
                if matches!(transport, Transport::Plain) {
                    count_plaintext(&shared.stats.counters, conn.peer);
                } else {
                    conn.stats.is_secure.store(true, Ordering::Relaxed);
                }
                conn.socket.on_transport_detected(transport);
            }
            Ok(None) => conn.socket.stop_reading(),
            Err(why) => {
                tracing::debug!(peer = %conn.peer, why, "cannot serve a client");
                mark_dead(conn);
            }
        }
    }
    let Some(result) = conn.socket.read_tls(buffer) else {
        return if conn.wants_read() {
            conn.read(buffer)
        } else {
            0
        };
    };
    let received = match result {
        Ok(received) => received,
        Err(failure) => {
            let is_handshaking = conn.socket.transport().is_handshaking();
            handle_tls_failure(shared, acceptor, conn, &failure, is_handshaking, now);
            return 0;
        }
    };
    if received.has_completed_handshake
        && let Some(tls) = conn.socket.tls_mut()
    {
        let ids = acceptor.identify(conn.peer.ip(), conn.identity.ids(), tls.certificates());
        let admit = |mut ids| {
            Ok((
                credentials::admit(shared, tls.certificates(), Some(id.0), &mut ids)?,
                ids,
            ))
        };
        match ids.map_err(|why| why.to_string()).and_then(admit) {
            Ok((login, ids)) => conn.identity.on_tls_handshake(ids, login),
            Err(why) => {
                Counters::inc(&shared.stats.counters.auth_failed_count);
                log_refusal(shared, acceptor, conn, &why, now);
                mark_dead(conn);
                return 0;
            }
        }
        let seen = &acceptor.client_certificates;
        tls.certificate_usage = seen.record(tls.certificates(), shared.clock.system_time());
    }
    received.bytes
}

/// Counts a connection without TLS on a server that offers TLS.
pub(super) fn count_plaintext(counters: &Counters, peer: SocketAddr) {
    Counters::inc(if peer.ip().is_loopback() {
        &counters.non_mtls_local_conn_count
    } else {
        &counters.non_mtls_remote_conn_count
    });
}

/// Detects whether a client uses TLS, on a port that accepts both TLS and plaintext; `None` if it
/// hasn't sent anything yet.
fn detect_transport(
    acceptor: &TlsAcceptor,
    counters: &Counters,
    socket: &Stream,
) -> Result<Option<Transport>, String> {
    match transport::detect_protocol(socket) {
        Ok(None) => Ok(None),
        Ok(Some(Protocol::Plain)) => Ok(Some(Transport::Plain)),
        Ok(Some(Protocol::Tls)) if acceptor.is_full() => {
            Counters::inc(&counters.tls_handshake_exceeded);
            Err("too many handshakes are in progress".into())
        }
        Ok(Some(Protocol::Tls)) => match acceptor.accept() {
            Ok(tls) => Ok(Some(Transport::Tls(Box::new(tls)))),
            Err(error) => Err(error.to_string()),
        },
        Err(error) => Err(error.to_string()),
    }
}

fn handle_tls_failure(
    shared: &Shared,
    acceptor: &TlsAcceptor,
    conn: &mut Connection,
    failure: &TlsFailure,
    is_handshaking: bool,
    now: Time,
) {
    match failure {
        TlsFailure::Tls(error) if is_handshaking => {
            let counters = &shared.stats.counters;
            Counters::inc(&counters.unsuccessful_handshake);
            Counters::inc(&counters.auth_failed_count);
            let has_registry = shared.config.lock().pki.trust.is_some();
            let why = if has_registry && *error == CertificateError::UnknownIssuer.into() {
                ClientRefusal::Unrecorded.to_string()
            } else {
                acceptor.explain(error)
            };
            log_refusal(shared, acceptor, conn, &why, now);
        }
        TlsFailure::Tls(error) => {
            tracing::debug!(peer = %conn.peer, %error, "closed a client after a TLS protocol error");
        }
        TlsFailure::Socket(error) => {
            tracing::debug!(peer = %conn.peer, %error, "cannot read from a client");
        }
    }
    mark_dead(conn);
}

/// Tells the operator why a client was refused.
fn log_refusal(shared: &Shared, acceptor: &TlsAcceptor, conn: &Connection, why: &str, now: Time) {
    let certificate = roo_tls::take_refused_client().or_else(|| match conn.socket.transport() {
        Transport::Tls(tls) => Lifetime::of(tls.certificates().first()?),
        Transport::Plain | Transport::Undetermined => None,
    });
    let subject = certificate.map(|it| format!(" (subject: {})", it.subject));
    let why = &format!("{why}{}", subject.unwrap_or_default());
    acceptor.log_refusal(conn.peer, why, now);
    if let Some(audit) = shared.audit() {
        audit.log_denied(&conn.client(), "authenticate", why);
    }
}

const fn mark_dead(conn: &mut Connection) {
    conn.socket.stop_reading();
    conn.kill();
}
