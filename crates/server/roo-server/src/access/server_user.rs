//! Recognises connections from local processes that run as the same operating system user as the
//! server (the *server user*).

use std::net::SocketAddr;
use std::os::fd::AsFd;

use roo_config::admin::AdminConfig;
use roo_os::socket;
use roo_proto::acl::Id;
use rustix::process::geteuid;

/// Whether the configuration trusts the server user, and this platform can identify the owner of a
/// connection.
#[must_use]
pub const fn is_trusted(config: &AdminConfig) -> bool {
    config.trusts_server_user && socket::KNOWS_USERS
}

/// Whether a connection that was accepted from `peer` belongs to the server's own user, and the
/// operator trusts that user.
#[must_use]
pub fn is_server_user(config: &AdminConfig, accepted: &impl AsFd, peer: SocketAddr) -> bool {
    is_trusted(config) && socket::is_own_user(accepted, peer)
}

/// The identity of the server user in the audit log. No ACL can contain it.
#[must_use]
pub fn id() -> Id {
    Id::new("unix", &format!("uid:{}", geteuid().as_raw()))
}
