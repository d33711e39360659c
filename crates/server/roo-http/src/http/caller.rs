//! What is known about the other end of an HTTP connection.

use std::net::SocketAddr;
use std::sync::OnceLock;

use parking_lot::Mutex;
use roo_proto::acl::Id;
use roo_server::access::Principal;
use rustls::pki_types::CertificateDer;
use tokio::sync::OwnedSemaphorePermit;

use super::slow_reader::LoginCell;

/// The client at the other end of an HTTP connection.
#[derive(Debug)]
pub(super) struct Caller {
    pub(super) address: SocketAddr,
    pub(super) uses_tls: bool,
    /// In a tunnel: who has opened it on the client port.
    pub(super) principal: Option<Principal>,
    /// The client's TLS certificate chain; empty if it presented none.
    pub(super) chain: Vec<CertificateDer<'static>>,
    /// The identities derived from `chain`, computed on first use.
    pub(super) certificate_ids: OnceLock<Vec<Id>>,
    pub(super) login: LoginCell,
    /// The connection's slot in the limit of `MAX_CONNECTIONS`.
    pub(super) permit: Mutex<Option<OwnedSemaphorePermit>>,
}

impl Caller {
    /// Stops counting this connection towards `MAX_CONNECTIONS`. This is for long-lived
    /// connections, which must be covered by another limit.
    pub(super) fn release_permit(&self) {
        drop(self.permit.lock().take());
    }
}
