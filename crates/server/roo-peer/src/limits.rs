//! The fixed limits and timeouts for connections between servers. A *link* connects a learner to
//! its leader, and a *notification* is an election vote.
//!
//! A round trip can take longer than any fixed time. So a duration belongs here only if it's a pause
//! between attempts, or if exceeding it is harmless. The others are in [`crate::Parameters`].

use std::time::Duration;

/// The first pause between attempts to dial a peer for notifications. It doubles each time.
pub(crate) const BACK_OFF_MIN: Duration = Duration::from_millis(20);
/// The longest pause between attempts to dial a peer for notifications.
pub const BACK_OFF_MAX: Duration = Duration::from_secs(1);
/// How long a closed link may take to send its remaining messages. The protocol copes with their loss.
pub(crate) const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);
/// The shortest time between two calls of `PeerEvents::on_receiving` for a link.
pub(crate) const RECEIVING_INTERVAL: Duration = Duration::from_millis(20);
/// The smallest amount that counts as part of a message. That's less than a full TCP segment, and
/// more than HTTP/2's pings, which even a server whose replication is stuck keeps sending.
pub(crate) const MIN_PROGRESS_BYTES: usize = 256;
/// How often an open connection's key is looked up in the registry of `roo init`.
pub(crate) const KEY_CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// Maximum number of bytes that are batched into one frame.
pub(crate) const BATCH_BYTES: usize = 64 << 10;
/// How many bytes of received notifications per stream may be waiting to be processed.
pub(crate) const NOTIFICATION_BUDGET_BYTES: usize = 1 << 20;
/// Maximum number of connections whose peer hasn't identified itself.
pub(crate) const MAX_UNIDENTIFIED: usize = 256;
/// How many unidentified connections are reserved for each IP address of a member.
pub(crate) const RESERVED_PER_MEMBER: usize = 16;
/// How many bytes to read from a connection or stream whose peer hasn't identified itself.
pub(crate) const UNIDENTIFIED_BYTES: usize = 64 << 10;
/// Maximum number of connections or gRPC streams with one identified peer. Normally there are three,
/// and three more while old ones are closing.
pub(crate) const MAX_CONNECTIONS_PER_PEER: usize = 16;
/// Maximum number of connected peers from outside the ensemble.
pub(crate) const MAX_JOINERS: usize = 64;
/// Maximum number of observers that are relayed to the leader.
pub(crate) const MAX_RELAYED: usize = 256;
/// Maximum size of the HTTP headers from a peer, which take 200 bytes unless a proxy adds its own.
pub(crate) const HEADER_BYTES: u32 = 16 << 10;
/// Maximum number of gRPC streams on one connection. Only proxies open more than one.
pub(crate) const MAX_STREAMS: u32 = 16;
/// How many streams may be opened and reset in one burst before their connection is closed. A proxy
/// may reset all of its streams, and members may share the connection.
pub(crate) const MAX_RESETS: usize = 4 * MAX_STREAMS as usize;
/// The HTTP/2 flow control window in each direction of a stream.
pub(crate) const WINDOW_BYTES: u32 = 4 << 20;
/// How long to wait before logging the same refusal again.
pub(crate) const REFUSAL_LOG_INTERVAL: Duration = Duration::from_secs(60);
/// How many times a peer may replace its open election stream before we suspect that two servers
/// have the same id.
pub(crate) const DUPLICATE_ID_COUNT: u32 = 4;
/// The time window for [`DUPLICATE_ID_COUNT`].
pub(crate) const DUPLICATE_ID_WINDOW: Duration = Duration::from_secs(15);
/// How long a starting server waits for the processes at its own name. If it misses one, the other
/// members tell it.
pub(crate) const OWN_NAME_TIMEOUT: Duration = Duration::from_secs(1);
/// How long to wait before redialling a leader that had a stale epoch or refused this server.
pub(crate) const LEADER_REDIAL_DELAY: Duration = Duration::from_secs(1);
/// The head start of a connection attempt over the one to the member's next address or port, as in
/// RFC 8305. The attempt goes on after that.
pub(crate) const CONNECTION_ATTEMPT_DELAY: Duration = Duration::from_millis(100);
/// How long to wait for bytes that a server isn't obliged to send. If they come later, they still
/// count, or the server tries again.
pub(crate) const OPTIONAL_BYTES_WAIT: Duration = Duration::from_millis(200);
/// How long an Apache ZooKeeper server with a larger id may take to dial back, not counting the
/// network's delay.
pub(crate) const DIAL_BACK_TIMEOUT: Duration = Duration::from_millis(500);
/// How many times a member may close an election connection without dialling back before this
/// server tries gRPC instead: the connections may have been accepted by a proxy, not by the member.
/// For the same reason, it limits the silent connections of a known Apache ZooKeeper server.
pub(crate) const MAX_UNANSWERED: u32 = 3;
/// How long a member still counts as an Apache ZooKeeper server after its election connection has
/// ended, even if nothing listens on its election port.
pub(crate) const APACHE_GRACE_PERIOD: Duration = Duration::from_secs(3);
/// How long the members' resolved IP addresses are cached for checking incoming connections.
pub(crate) const DNS_CACHE_TTL: Duration = Duration::from_secs(60);
/// The shortest time between DNS lookups caused by connections from unknown addresses.
pub(crate) const DNS_NEGATIVE_TTL: Duration = Duration::from_secs(1);
/// Maximum size of a diagnostic query from another server.
pub(crate) const MAX_QUERY_BYTES: usize = 16 << 10;
/// Maximum number of queries that wait to be sent to one server.
pub(crate) const MAX_PENDING_QUERIES: usize = 16;
/// Maximum size of the response to a query.
pub(crate) const MAX_RESPONSE_BYTES: usize = 1 << 20;
/// How long an idle connection for queries stays open.
pub(crate) const QUERY_IDLE_TIMEOUT: Duration = Duration::from_secs(10);
/// The shortest pause between two requests for the same Kerberos ticket. It doubles while they
/// fail, or while the member refuses the tickets.
pub(crate) const KDC_PAUSE_MIN: Duration = Duration::from_millis(500);
/// The longest pause between retries of a request for a Kerberos ticket.
pub(crate) const KDC_PAUSE_MAX: Duration = Duration::from_secs(10);
/// How many refusals to remember, to avoid logging them repeatedly.
pub(crate) const MAX_LOGGED_REFUSALS: usize = 256;

/// How long the response to an HTTP/2 ping may wait behind data. An idle connection is closed much
/// sooner; see [`crate::Parameters::keep_alive_timeout`].
pub(crate) const PING_TIMEOUT: Duration = Duration::from_mins(5);
