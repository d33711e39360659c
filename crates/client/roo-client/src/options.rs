//! The configuration of a client.

use std::fmt;
use std::hash::{BuildHasher as _, Hasher as _, RandomState};
use std::net::SocketAddr;
use std::time::Duration;

use roo_proto::connect::PASSWORD_SIZE;
use roo_proto::ids::SessionId;

use crate::event::EventMemory;
use crate::login::Login;

/// Options for a session. Set the fields that matter and take the rest from `Default`.
///
/// ```
/// use std::time::Duration;
/// let options = roo_client::Options {
///     session_timeout: Duration::from_secs(10),
///     ..Default::default()
/// };
/// ```
#[derive(Clone)]
pub struct Options {
    /// How long the servers keep the session alive without hearing from the client. They may
    /// negotiate another value, see [`crate::Client::session_timeout`]. Default 30 s; servers
    /// usually allow 2 to 20 of their ticks, each of which is 2 s or 3 s long.
    pub session_timeout: Duration,
    /// How long one connection attempt may take, including the handshake. The client shortens it if
    /// it has to reach another server before the session times out. Default 5 s.
    pub connect_timeout: Duration,
    /// How long a call may take, including the wait for a connection. `None`, the default, means no
    /// limit: a call then waits as long as the session lives.
    pub request_timeout: Option<Duration>,
    /// How long [`crate::Client::connect`] keeps trying before it fails. Default 30 s.
    pub first_connection_wait: Duration,
    /// Whether to accept a read-only server (one without a quorum). The client keeps looking for a
    /// server with a quorum. Default false.
    pub read_only: bool,
    /// The size limit for requests, in bytes; `jute.maxbuffer` on the servers. Default 1 048 575,
    /// like the servers' default. The client rejects a larger request itself, since a server would
    /// close the connection.
    pub max_packet_bytes: usize,
    /// The size limit for replies, in bytes. A larger reply is skipped, and its call fails. Default
    /// 64 MiB.
    pub max_reply_bytes: usize,
    /// How many calls may be in flight at once; further calls are queued. Default 1000.
    pub in_flight_max: usize,
    /// How many unread events a [`crate::WatchStream`] buffers. If there are more, the stream ends
    /// with [`crate::WatchEnd::Lagged`]. Default 65 536.
    pub watch_buffer_max: usize,
    /// Limits the memory for the unread events of all [`crate::WatchStream`]s together. Several
    /// clients can share it. `None`, the default, means no limit.
    pub event_memory: Option<EventMemory>,
    /// The pauses between connection attempts.
    pub back_off: BackOff,
    /// Encrypts the connections and checks the servers' certificates, which must contain the names
    /// or addresses in the connect string. `None`, the default, connects in plain text.
    ///
    /// ```no_run
    /// use roo_client::{Client, ClientTls, Options, StoreSettings, TlsSettings};
    ///
    /// # async fn run() -> Result<(), Box<dyn std::error::Error>> {
    /// let settings = TlsSettings {
    ///     trust_store: Some(StoreSettings::at("ca.pem")),
    ///     key_store: Some(StoreSettings::at("client-alice.pem")),
    ///     ..TlsSettings::default()
    /// };
    /// let (tls, _warnings) = ClientTls::load(settings)?;
    /// let options = Options {
    ///     tls: Some(tls.into()),
    ///     ..Options::default()
    /// };
    /// let client = Client::connect("zk1.example.com:2281", options).await?;
    /// # Ok(())
    /// # }
    /// ```
    #[cfg(feature = "tls")]
    pub tls: Option<std::sync::Arc<roo_tls::ClientTls>>,
    /// The credentials for a SASL login on each connection, before any other request. `None`, the
    /// default, doesn't log in. Needs the feature `sasl`.
    pub login: Option<Login>,
    /// Authentication data to send on each connection: scheme and data, for example `digest` and
    /// `user:password`. The servers see the password, and without TLS so does the network.
    pub auth: Vec<(String, Vec<u8>)>,
    /// The random seed for the order in which servers are tried, the back-off jitter, and
    /// [`crate::Client::unique`]. `None`, the default, uses a random seed.
    pub seed: Option<u64>,
    /// The name server that resolves `dns-srv://name`, for example Consul's at port 8600. `None`,
    /// the default, uses the system's name servers.
    pub name_server: Option<SocketAddr>,
    /// A session to resume, from [`crate::Client::credentials`] of an earlier client. `None` starts
    /// a new session.
    pub credentials: Option<Credentials>,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            session_timeout: Duration::from_secs(30),
            connect_timeout: Duration::from_secs(5),
            request_timeout: None,
            first_connection_wait: Duration::from_secs(30),
            read_only: false,
            max_packet_bytes: 0xf_ffff,
            max_reply_bytes: 64 << 20,
            in_flight_max: 1000,
            watch_buffer_max: 65_536,
            event_memory: None,
            back_off: BackOff::default(),
            #[cfg(feature = "tls")]
            tls: None,
            login: None,
            auth: Vec::new(),
            seed: None,
            name_server: None,
            credentials: None,
        }
    }
}

impl fmt::Debug for Options {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // Show only the schemes of `auth`, not the secrets.
        let schemes: Vec<_> = self.auth.iter().map(|(scheme, _)| scheme).collect();
        f.debug_struct("Options")
            .field("is_encrypted", &self.is_encrypted())
            .field("login", &self.login)
            .field("session_timeout", &self.session_timeout)
            .field("connect_timeout", &self.connect_timeout)
            .field("request_timeout", &self.request_timeout)
            .field("first_connection_wait", &self.first_connection_wait)
            .field("read_only", &self.read_only)
            .field("max_packet_bytes", &self.max_packet_bytes)
            .field("max_reply_bytes", &self.max_reply_bytes)
            .field("in_flight_max", &self.in_flight_max)
            .field("watch_buffer_max", &self.watch_buffer_max)
            .field("event_memory", &self.event_memory)
            .field("back_off", &self.back_off)
            .field("auth", &schemes)
            .field("name_server", &self.name_server)
            .field("credentials", &self.credentials)
            .finish()
    }
}

impl Options {
    /// Whether connections use TLS.
    pub(crate) const fn is_encrypted(&self) -> bool {
        #[cfg(feature = "tls")]
        return self.tls.is_some();
        #[cfg(not(feature = "tls"))]
        false
    }

    pub(crate) fn seed(&self) -> u64 {
        let random_seed = || RandomState::new().build_hasher().finish();
        self.seed.unwrap_or_else(random_seed)
    }
}

/// The pauses after each round in which no server could be reached. They start with `first` and
/// double up to `max`; each is shortened by a random amount of up to a half. After a lost
/// connection, no pause is longer than a sixth of the session timeout.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BackOff {
    /// The pause after the first round. Default 100 ms.
    pub first: Duration,
    /// The longest pause. Default 5 s.
    pub max: Duration,
}

impl Default for BackOff {
    fn default() -> Self {
        Self {
            first: Duration::from_millis(100),
            max: Duration::from_secs(5),
        }
    }
}

/// What a client needs to resume a session. Treat it as a secret: it gives control over the
/// session's ephemeral nodes.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Credentials {
    /// The session.
    pub session: SessionId,
    /// The session's password, generated by the server.
    pub password: [u8; PASSWORD_SIZE],
}

impl fmt::Debug for Credentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Credentials")
            .field("session", &self.session)
            .finish_non_exhaustive()
    }
}
