//! The errors that can occur when a server starts its networking with the other servers.

use std::io::ErrorKind;

/// Why the links couldn't be started.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The threads could not be started.
    #[error("cannot start the threads for peer connections: {0}")]
    Threads(#[source] std::io::Error),
    /// The operating system's random number generator failed.
    #[error("cannot get random numbers: {0}")]
    Random(#[source] std::io::Error),
    /// This server is not in its own ensemble.
    #[error(
        "this is server {0}, but there is no server.{0} line: add one, or correct the myid file"
    )]
    NotAMember(i64),
    /// A port for connections from other servers could not be bound.
    #[error(
        "cannot listen for other servers at {host}:{port}: {source}; {}",
        advice(source, *id)
    )]
    Bind {
        /// This server's id.
        id: i64,
        /// The configured host, or `*` for all interfaces.
        host: String,
        /// The configured port.
        port: u16,
        /// The error of the last attempt.
        source: std::io::Error,
    },
}

/// Advice for a port that can't be bound.
fn advice(source: &std::io::Error, id: i64) -> String {
    match source.kind() {
        ErrorKind::AddrInUse => {
            format!("stop the program that uses the port, or change the server.{id} line")
        }
        ErrorKind::PermissionDenied => "ports below 1024 need a privileged user".into(),
        ErrorKind::AddrNotAvailable => format!(
            "the address belongs to another host: check first whether this is server {id}, as its \
             myid file says, then the server.{id} line; or set quorumListenOnAllIPs=true"
        ),
        _ => format!("check the name in the server.{id} line, or set quorumListenOnAllIPs=true"),
    }
}
