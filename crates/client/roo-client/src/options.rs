//! The configuration of a client.

use std::fmt;
use std::hash::{BuildHasher as _, Hasher as _, RandomState};
use std::net::SocketAddr;
use std::time::Duration;

use roo_proto::connect::PASSWORD_SIZE;
use roo_proto::ids::SessionId;

use crate::event::EventMemory;
use crate::login::Login;

/// Options for a session. Start with `Options::default()`, and change what matters.
///
/// ```
/// use std::time::Duration;
/// let options = roo_client::Options::default().with_session_timeout(Duration::from_secs(10));
/// ```
#[derive(Clone)]
pub struct Options {
    pub(crate) session_timeout: Duration,
    pub(crate) connect_timeout: Duration,
    pub(crate) request_timeout: Option<Duration>,
    pub(crate) first_connection_timeout: Duration,
    pub(crate) read_only: bool,
    pub(crate) max_packet_bytes: usize,
    pub(crate) max_reply_bytes: usize,
    pub(crate) max_in_flight: usize,
    pub(crate) max_buffered_events: usize,
    pub(crate) event_memory: Option<EventMemory>,
    pub(crate) backoff: Backoff,
    #[cfg(feature = "tls")]
    pub(crate) tls: Option<std::sync::Arc<roo_tls::ClientTls>>,
    pub(crate) login: Option<Login>,
    pub(crate) auth: Vec<(String, Vec<u8>)>,
    pub(crate) seed: Option<u64>,
    pub(crate) name_server: Option<SocketAddr>,
    pub(crate) credentials: Option<Credentials>,
}

impl Options {
    /// How long the servers keep the session alive without hearing from the client. They may
    /// negotiate another value, see [`crate::Client::session_timeout`]. Default 30 s; servers
    /// usually allow 2 to 20 of their ticks, each of which is 2 s or 3 s long.
    #[must_use]
    pub fn with_session_timeout(mut self, session_timeout: Duration) -> Self {
        self.session_timeout = session_timeout;
        self
    }

    /// How long one connection attempt may take, including the handshake. The client shortens it if
    /// it has to reach another server before the session times out. Default 5 s.
    #[must_use]
    pub fn with_connect_timeout(mut self, connect_timeout: Duration) -> Self {
        self.connect_timeout = connect_timeout;
        self
    }

    /// How long a call may take, including the wait for a connection. By default, a call
    /// waits as long as the session lives.
    #[must_use]
    pub fn with_request_timeout(mut self, request_timeout: Duration) -> Self {
        self.request_timeout = Some(request_timeout);
        self
    }

    /// How long [`crate::Client::connect`] keeps trying before it fails. Default 30 s.
    #[must_use]
    pub fn with_first_connection_timeout(mut self, first_connection_timeout: Duration) -> Self {
        self.first_connection_timeout = first_connection_timeout;
        self
    }

    /// Whether to accept a read-only server (one without a quorum). The client keeps looking for a
    /// server with a quorum. Default false.
    #[must_use]
    pub fn with_read_only(mut self, read_only: bool) -> Self {
        self.read_only = read_only;
        self
    }

    /// The size limit for requests, in bytes; `jute.maxbuffer` on the servers. Default 1 048 575,
    /// like the servers' default. The client rejects a larger request itself, since a server would
    /// close the connection.
    #[must_use]
    pub fn with_max_packet_bytes(mut self, max_packet_bytes: usize) -> Self {
        self.max_packet_bytes = max_packet_bytes;
        self
    }

    /// The size limit for replies, in bytes. A larger reply is skipped, and its call fails. Default
    /// 64 MiB.
    #[must_use]
    pub fn with_max_reply_bytes(mut self, max_reply_bytes: usize) -> Self {
        self.max_reply_bytes = max_reply_bytes;
        self
    }

    /// How many calls may be in flight at once; further calls are queued. Default 1000.
    #[must_use]
    pub fn with_max_in_flight(mut self, max_in_flight: usize) -> Self {
        self.max_in_flight = max_in_flight;
        self
    }

    /// How many unread events a [`crate::WatchStream`] buffers. If there are more, the stream ends
    /// with [`crate::WatchEnd::Lagged`]. Default 65 536.
    #[must_use]
    pub fn with_max_buffered_events(mut self, max_buffered_events: usize) -> Self {
        self.max_buffered_events = max_buffered_events;
        self
    }

    /// Limits the memory for the unread events of all [`crate::WatchStream`]s together. Several
    /// clients can share it. By default, there is no limit.
    #[doc(hidden)]
    #[cfg(feature = "internals")]
    #[must_use]
    pub fn with_event_memory(mut self, event_memory: EventMemory) -> Self {
        self.event_memory = Some(event_memory);
        self
    }

    /// The pauses between connection attempts.
    #[must_use]
    pub fn with_backoff(mut self, backoff: Backoff) -> Self {
        self.backoff = backoff;
        self
    }

    /// Encrypts the connections and checks the servers' certificates, which must contain the names
    /// or addresses in the connect string. By default, connections are in plain text.
    ///
    /// ```no_run
    /// use roo_client::{Client, ClientTls, Options};
    ///
    /// # async fn run() -> Result<(), Box<dyn std::error::Error>> {
    /// let tls = ClientTls::builder()
    ///     .with_trust_store("ca.pem", None)
    ///     .with_key_store("client-alice.pem", None)
    ///     .build()?;
    /// let options = Options::default().with_tls(tls);
    /// let client = Client::connect("zk1.example.com:2281", options).await?;
    /// # Ok(())
    /// # }
    /// ```
    #[cfg(feature = "tls")]
    #[must_use]
    pub fn with_tls(mut self, tls: impl Into<crate::ClientTls>) -> Self {
        self.tls = Some(tls.into().0);
        self
    }

    /// The credentials for a SASL login on each connection, before any other request. Needs
    /// the feature `sasl`.
    #[must_use]
    pub fn with_login(mut self, login: Login) -> Self {
        self.login = Some(login);
        self
    }

    /// Adds credentials to send on each connection: scheme and data, for example `digest` and
    /// `user:password`. The servers see the password, and without TLS so does the network.
    #[must_use]
    pub fn with_auth(mut self, scheme: impl Into<String>, data: impl Into<Vec<u8>>) -> Self {
        self.auth.push((scheme.into(), data.into()));
        self
    }

    /// The random seed for the order in which servers are tried, the back-off jitter, and
    /// the names of the recipes' nodes. By default, it's random.
    #[must_use]
    pub fn with_seed(mut self, seed: u64) -> Self {
        self.seed = Some(seed);
        self
    }

    /// The name server that resolves `dns-srv://name`, for example Consul's at port 8600. By
    /// default, the system's name servers are used.
    #[must_use]
    pub fn with_name_server(mut self, name_server: SocketAddr) -> Self {
        self.name_server = Some(name_server);
        self
    }

    /// A session to resume, from [`crate::Client::credentials`] of an earlier client. By default,
    /// a new session starts.
    #[must_use]
    pub fn with_credentials(mut self, credentials: Credentials) -> Self {
        self.credentials = Some(credentials);
        self
    }
}

impl Default for Options {
    fn default() -> Self {
        Self {
            session_timeout: Duration::from_secs(30),
            connect_timeout: Duration::from_secs(5),
            request_timeout: None,
            first_connection_timeout: Duration::from_secs(30),
            read_only: false,
            max_packet_bytes: 0xf_ffff,
            max_reply_bytes: 64 << 20,
            max_in_flight: 1000,
            max_buffered_events: 65_536,
            event_memory: None,
            backoff: Backoff::default(),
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
            .field("first_connection_timeout", &self.first_connection_timeout)
            .field("read_only", &self.read_only)
            .field("max_packet_bytes", &self.max_packet_bytes)
            .field("max_reply_bytes", &self.max_reply_bytes)
            .field("max_in_flight", &self.max_in_flight)
            .field("max_buffered_events", &self.max_buffered_events)
            .field("event_memory", &self.event_memory)
            .field("backoff", &self.backoff)
            .field("auth", &schemes)
            .field("name_server", &self.name_server)
            .field("credentials", &self.credentials)
            .finish()
    }
}

impl Options {
    /// See [`Self::with_connect_timeout`].
    #[must_use]
    pub const fn connect_timeout(&self) -> Duration {
        self.connect_timeout
    }

    /// See [`Self::with_login`].
    #[must_use]
    pub const fn login(&self) -> Option<&Login> {
        self.login.as_ref()
    }

    /// See [`Self::with_tls`].
    #[doc(hidden)]
    #[cfg(all(feature = "tls", feature = "internals"))]
    #[must_use]
    pub const fn tls(&self) -> Option<&std::sync::Arc<roo_tls::ClientTls>> {
        self.tls.as_ref()
    }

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
pub struct Backoff {
    /// The pause after the first round. Default 100 ms.
    pub first: Duration,
    /// The longest pause. Default 5 s.
    pub max: Duration,
}

impl Default for Backoff {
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
