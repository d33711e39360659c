//! The ports on which clients connect.

use roo_proto::ensemble::{ClientAddress, Member};

/// A client port.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Port {
    /// `clientPort`. With `client.portUnification`, clients may use TLS here too.
    Client,
    /// `secureClientPort`, for TLS only.
    Secure,
}

impl Port {
    /// Both ports.
    pub const ALL: [Self; 2] = [Self::Client, Self::Secure];

    /// The configuration key for this port's number.
    #[must_use]
    pub const fn key(self) -> &'static str {
        match self {
            Self::Client => "clientPort",
            Self::Secure => "secureClientPort",
        }
    }

    /// The configuration key for the address on which this port listens.
    #[must_use]
    pub const fn address_key(self) -> &'static str {
        match self {
            Self::Client => "clientPortAddress",
            Self::Secure => "secureClientPortAddress",
        }
    }

    /// The client ports that a member's `server.N` line specifies.
    #[must_use]
    pub fn listed_in(line: &Member) -> Vec<Self> {
        let all = Self::ALL.into_iter();
        all.filter(|port| port.in_line(line).is_some()).collect()
    }

    /// This port's address in a member's `server.N` line, if it has one.
    #[must_use]
    pub const fn in_line(self, line: &Member) -> Option<&ClientAddress> {
        match self {
            Self::Client => line.client.as_ref(),
            Self::Secure => line.secure_client.as_ref(),
        }
    }
}
