//! How the output of all commands writes the kind and the data of a node.

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use roo_client::NodeKind;

/// `persistent`, `ephemeral`, `container` or `ttl`.
pub const fn kind_name(kind: NodeKind) -> &'static str {
    match kind {
        NodeKind::Persistent | NodeKind::PersistentSequential => "persistent",
        NodeKind::Ephemeral | NodeKind::EphemeralSequential => "ephemeral",
        NodeKind::Container => "container",
        NodeKind::PersistentTtl(_) | NodeKind::PersistentSequentialTtl(_) => "ttl",
    }
}

/// The time to live of a node of this kind, if it has one.
pub fn ttl_ms(kind: NodeKind) -> Option<i64> {
    match kind {
        NodeKind::PersistentTtl(ttl) => ttl.as_millis().try_into().ok(),
        _ => None,
    }
}

/// Encodes bytes in base64.
pub fn base64(data: &[u8]) -> String {
    BASE64_STANDARD.encode(data)
}
