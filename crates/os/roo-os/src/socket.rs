//! Checks which operating system user owns the other end of a local TCP connection.

#[cfg(target_os = "linux")]
mod linux;

use std::net::SocketAddr;
use std::os::fd::AsFd;

/// Whether [`is_own_user`] can ever be true. macOS has no supported way to find the owner of a TCP
/// socket, short of searching all processes.
pub const KNOWS_USERS: bool = cfg!(target_os = "linux");

/// Whether a connection that was accepted from `peer` certainly belongs to the user who runs this
/// process.
#[must_use]
#[cfg_attr(target_os = "macos", expect(unused_variables))]
pub fn is_own_user(accepted: &impl AsFd, peer: SocketAddr) -> bool {
    #[cfg(target_os = "linux")]
    return linux::is_own_user(accepted, peer);
    #[cfg(target_os = "macos")]
    false
}
