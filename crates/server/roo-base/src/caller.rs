//! Definitions shared by the access control of all ports: how IP addresses are grouped for
//! per-client limits, and the reasons for a failed login.

use std::net::{IpAddr, Ipv6Addr};

/// The key for per-client limits: an IPv4 address itself, or the /64 prefix of an IPv6 address,
/// because one client usually controls the whole prefix.
#[must_use]
pub fn network(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V4(address) => address.into(),
        IpAddr::V6(address) => {
            let prefix = u128::from(address) & !u128::from(u64::MAX);
            Ipv6Addr::from(prefix).into()
        }
    }
}

/// Why a login fails.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Denied {
    WrongCredentials,
    /// The name and the password have more than 16 KiB.
    TooLong,
}
