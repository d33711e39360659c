//! The types that describe TLS between servers: which connections are encrypted, with which
//! certificates, and when host names are verified. `roo-config` loads and checks this server's
//! certificates, and `roo-peer` uses them.

use std::sync::Arc;

use roo_proto::ensemble::Member;
use roo_proto::ids::ServerId;
use roo_tls::Names;
use rustls::{ClientConfig, ServerConfig};

/// How many characters of the names in a certificate to show.
const MAX_LOGGED_NAME_CHARS: usize = 200;

/// Which connections between servers are encrypted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Encryption {
    /// This server dials without TLS, but accepts both (`portUnification` without `sslQuorum`).
    Accepted,
    /// This server dials with TLS, and accepts both (`portUnification` and `sslQuorum`).
    Preferred,
    /// This server only dials and accepts TLS (`sslQuorum` without `portUnification`).
    Required,
}

/// On which connections the peer's certificate must name a host in the peer's `server.N` line.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CheckedNames {
    /// On incoming and outgoing connections.
    All,
    /// Only on outgoing connections.
    Dialled,
    /// On none: any certificate from a trusted authority is enough.
    None,
}

/// The keys and certificates for both ends of a connection.
#[derive(Clone, Debug)]
pub struct Credentials {
    /// For incoming connections. Verifies the peer's certificate, but not its host names.
    pub server: Arc<ServerConfig>,
    /// For outgoing connections. Verifies the peer's certificate, but not its host names.
    pub client: Arc<ClientConfig>,
}

/// What is wrong with the names in a server's certificate, and what to do.
#[must_use]
pub fn describe_name_mismatch(
    id: ServerId,
    member: Option<&Member>,
    names: Option<&Names>,
) -> String {
    let names = format_names(names);
    let Some(member) = member else {
        return format!(
            "its certificate is for {names}, and there is no server.{} line yet that could name \
             it: if it's a new server, run `roo member add` or `roo member replace`, or give all \
             servers a shared secret",
            id.0
        );
    };
    let hosts = member.addresses.iter().map(|it| it.host.as_str());
    let hosts: Vec<_> = hosts.collect();
    format!(
        "its certificate is for {names}, not for {} as in the server.{} line: issue one with \
         that name or, if the server has moved to another host, run `roo member replace`",
        hosts.join(" or "),
        id.0
    )
}

/// The names in a certificate, for one line of the log.
fn format_names(names: Option<&Names>) -> String {
    let names: Vec<_> = names.into_iter().flat_map(Names::iter).collect();
    if names.is_empty() {
        return "nobody".into();
    }
    let text = names.join(", ");
    let text = text.chars().filter(|c| !c.is_control());
    text.take(MAX_LOGGED_NAME_CHARS).collect()
}
