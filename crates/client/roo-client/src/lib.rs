//! An asynchronous client for ZooKeeper and RooKeeper: typed operations, watches as futures and
//! streams, sessions that survive lost connections, and ready-made coordination recipes.
//!
//! ```no_run
//! use roo_client::{Client, EventKind, NodeKind, Options, Version};
//!
//! # async fn run() -> Result<(), Box<dyn std::error::Error>> {
//! let client = Client::connect("zk1:2181,zk2:2181,zk3:2181/app", Options::default()).await?;
//! client.create_parents("/config/limits").await?;
//! client.create("/config/limits", "100", NodeKind::Persistent).await?;
//!
//! let (node, changed) = client.get_and_watch("/config/limits").await?;
//! client.set("/config/limits", "200", node.stat.version).await?;
//! assert_eq!(changed.await?.kind, EventKind::DataChanged);
//!
//! match client.set("/config/limits", "300", node.stat.version).await {
//!     Err(error) if error.outcome_unknown() => println!("outcome unknown: {error}"),
//!     Err(error) if error.is_retryable() => println!("retry later: {error}"),
//!     Err(error) => println!("failed: {error}"),
//!     Ok(stat) => println!("version {}", stat.version),
//! }
//! client.close().await?;
//! # Ok(())
//! # }
//! ```
//!
//! # Overview
//!
//! - A [`Client`] is one session and is cheap to clone. Many calls can run concurrently; they are
//!   answered in the order in which they were first polled.
//! - When the connection is lost, the client reconnects to another server on its own. The session
//!   continues if that happens before it times out. Reads wait and are repeated. A write that was
//!   in flight fails, and [`Error::outcome_unknown`] says whether it may have taken effect.
//!   [`Client::session_events`] reports lost connections.
//! - A lock ends with its session. Run the work that needs it with
//!   [`recipes::LockGuard::while_held`], which stops the work before the session can expire.
//! - Watches are futures ([`OneshotWatch`]) and streams ([`WatchStream`]). Both survive reconnects. A
//!   stream reports a reconnect as [`EventKind::Gap`], because only RooKeeper replays the changes
//!   made in the meantime, and only recent ones. A [`feed`] reports every change exactly once, or
//!   fails.
//! - Dropping a future, a watch or a stream is always safe. A call that was already sent still
//!   takes effect.
//! - [`Multi`] makes several changes atomically; [`acls`] has the usual ACLs.
//!
//! # Servers
//!
//! Everything works with RooKeeper and with Apache ZooKeeper 3.5 to 3.10. Operations that need a
//! later ZooKeeper than 3.5 say so. Tests run every call against Apache ZooKeeper 3.10.0, a single
//! RooKeeper server and an ensemble of three.
//!
//! # Security
//!
//! `Options::with_tls` encrypts the connections, and checks the servers' certificates against the names
//! in the connect string. [`Options::with_login`] logs in with SASL on each connection, before any other
//! request. If no server can be trusted or the login fails, [`Client::connect`] returns at once
//! with an error that says what to do.
//!
//! # Tracing
//!
//! The client reports connections and the session's state as [`tracing`] events at the level `DEBUG`, and
//! each call at `TRACE`, in the caller's span. Events contain paths, but no data or credentials.
//!
//! # Features
//!
//! The crate needs Rust 1.100.
//!
//! | feature | default | what it does |
//! |---|---|---|
//! | `driver` | yes | [`Client::connect`], with sockets and timers from tokio |
//! | `dns-srv` | no | connect strings of the form `dns-srv://name`, resolved with hickory-resolver |
//! | `tls` | no | `Options::with_tls`, with rustls; certificates and keys from PEM or Java's key stores |
//! | `sasl` | no | constructors for [`Login`]: Kerberos, DIGEST-MD5 and SCRAM-SHA-256 |

// The modules, in reading order.
//
// Each module uses only the modules listed before it.
//
// - `types`: parameters and results of operations
// - `event`: watch events
// - `error`: `Error`, classified by what the caller can do
// - `acls`: common access control lists
// - `multi`: `Multi` and `MultiRead`
// - `hosts`: connect strings
// - `revision`: `Revision`, for conditional changes
// - `login`, `tls`, `options`: `Login`, `ClientTls` and `Options`
// - `state`: `SessionState` and its stream
// - `session`: the state machine that makes all decisions but does no I/O
// - `hub`: the `Hub` between callers and that state machine
// - `watch`: `OneshotWatch` and `WatchStream`
// - `lease`: `SessionLease`, the time until which the session surely lives
// - `driver`: sockets and timers on tokio
// - `client`: `Client` and its operations
// - `feed`: every change in a subtree, with its data
// - `subtree`: reads, follows, compares and writes whole subtrees
// - `recipes`: locks, queues and other coordination, built on the public operations

#![warn(missing_docs)]
#![forbid(unsafe_code)]
#![cfg_attr(
    not(feature = "internals"),
    allow(dead_code, unreachable_pub, unused_imports)
)]

pub mod acls;
mod client;
#[cfg(feature = "driver")]
mod driver;
mod error;
mod event;
pub mod feed;
mod hosts;
mod hub;
#[cfg(feature = "internals")]
#[doc(hidden)]
pub mod internals;
mod lease;
mod login;
mod multi;
mod options;
mod position;
pub mod recipes;
mod revision;
mod session;
mod state;
pub mod subtree;
#[cfg(feature = "tls")]
mod tls;
mod types;
mod watch;

pub use bytes::Bytes;
pub use roo_proto::acl::{Acl, Id};
pub use roo_proto::error_code::ErrorCode;
pub use roo_proto::ids::{SessionId, Zxid};
pub use roo_proto::stat::Stat;

pub use acls::Permissions;
pub use client::{AdminReply, Client};
#[cfg(feature = "driver")]
pub use driver::{Duplex, four_letter_word};
pub use error::{Error, ErrorKind, Result};
pub use event::{EventKind, WatchEnd, WatchEvent, WatchKind, WatchMode};

pub use lease::SessionLease;
pub use login::Login;
pub use multi::{Multi, MultiRead, OpResult, ReadResult};
pub use options::{Backoff, Credentials, Options};
pub use revision::Revision;
pub use state::{SessionEvents, SessionState};
#[cfg(feature = "tls")]
pub use tls::{ClientTls, ClientTlsBuilder};
pub use types::{
    Children, ChildrenPage, CreateOptions, Created, Node, NodeKind, Quota, QuotaStatus, Reconfig,
    Version,
};
pub use watch::{OneshotWatch, WatchStream};

/// Compiles the examples in the README.
#[cfg(all(doctest, feature = "tls", feature = "sasl"))]
#[doc = include_str!("../README.md")]
struct Readme;
