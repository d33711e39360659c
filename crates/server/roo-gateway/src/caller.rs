//! The identity of an API client: its address, its authenticated ids, and whether it uses TLS.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use roo_client::Id;

/// A client of the gateway. ACLs, limits and the audit log treat it like a client with a connection of
/// its own.
#[derive(Clone, Debug)]
pub struct Caller {
    /// The client's own address, rather than that of a proxy in between.
    pub address: SocketAddr,
    /// The client's authenticated identities, not including the `ip` identity of its address.
    pub ids: Arc<[Id]>,
    /// Whether the client uses TLS.
    pub is_secure: bool,
}

/// Callers with the same key can share a session: the server can't tell them apart.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct SessionKey {
    address: IpAddr,
    ids: Arc<[Id]>,
    is_secure: bool,
}

impl Caller {
    /// The memory that the caller's identities take in a session. There are two copies: one in the
    /// gateway, and one in the server's connection.
    pub(crate) fn id_bytes(&self) -> usize {
        2 * self.ids.iter().map(|id| id.id.len()).sum::<usize>()
    }

    pub(crate) fn session_key(&self) -> SessionKey {
        SessionKey {
            address: self.address.ip(),
            ids: Arc::clone(&self.ids),
            is_secure: self.is_secure,
        }
    }
}
