//! The limits and timeouts that can't be configured.

use std::time::Duration;

/// The first pause between attempts to dial a peer for notifications. It doubles each time.
pub(crate) const BACK_OFF_MIN: Duration = Duration::from_millis(20);
/// The longest such pause.
pub(crate) const BACK_OFF_MAX: Duration = Duration::from_secs(1);
/// How long a closed link may take to send its remaining messages.
pub(crate) const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);
/// The shortest time between two reports that a link is receiving.
pub(crate) const RECEIVING_INTERVAL: Duration = Duration::from_millis(20);
/// Maximum number of bytes that are batched into one frame.
pub(crate) const BATCH_BYTES: usize = 64 << 10;
/// How many bytes of received notifications per stream may be waiting to be processed.
pub(crate) const NOTIFICATION_BUDGET_BYTES: usize = 1 << 20;
/// Maximum number of connections whose peer hasn't identified itself.
pub(crate) const MAX_UNIDENTIFIED: usize = 256;
/// How many of these are reserved for each address of a member.
pub(crate) const RESERVED_PER_MEMBER: usize = 16;
/// How many bytes to read from a peer that hasn't identified itself.
pub(crate) const UNIDENTIFIED_BYTES: usize = 64 << 10;
/// Maximum number of connections with one identified peer. Normally there are two, and two more
/// while old ones are closing.
pub(crate) const MAX_CONNECTIONS_PER_PEER: usize = 16;
/// Maximum number of connected peers from outside the ensemble.
pub(crate) const MAX_JOINERS: usize = 64;
/// Maximum number of observers that are relayed to the leader.
pub(crate) const MAX_RELAYED: usize = 256;
/// Maximum size of the HTTP headers from a peer, which normally take 200 bytes.
pub(crate) const HEADER_BYTES: u32 = 4 << 10;
/// How many streams a peer may open and reset before its connection is closed.
pub(crate) const MAX_RESETS: usize = 8;
/// The HTTP/2 flow control window in each direction of a connection.
pub(crate) const WINDOW_BYTES: u32 = 4 << 20;
/// How long to wait before logging the same refusal again.
pub(crate) const REFUSAL_LOG_INTERVAL: Duration = Duration::from_secs(60);
/// How often an open stream may be replaced before we suspect two servers with the same id.
pub(crate) const DUPLICATE_ID_COUNT: u32 = 4;
/// The time window for [`DUPLICATE_ID_COUNT`].
pub(crate) const DUPLICATE_ID_WINDOW: Duration = Duration::from_secs(15);
/// How long to wait before dialling a leader again whose epoch was too old.
pub(crate) const STALE_PAUSE: Duration = Duration::from_secs(1);
/// Timeout for connecting to an election port. A firewall may drop what is sent there.
pub(crate) const ELECTION_CONNECT_TIMEOUT: Duration = Duration::from_millis(100);
/// How long to wait for the first bytes of a server that may have nothing to say.
pub(crate) const ELECTION_REPLY_TIMEOUT: Duration = Duration::from_millis(200);
/// How long an Apache ZooKeeper server with a larger id may take to dial back.
pub(crate) const DIAL_BACK_TIMEOUT: Duration = Duration::from_millis(500);
/// How often a member may close election connections without dialling back before this server tries
/// gRPC: something between them may accept the connections, such as a proxy.
pub(crate) const MAX_UNANSWERED: u32 = 3;
/// How long to assume that an Apache ZooKeeper server comes back when nothing listens on its election
/// port.
pub(crate) const APACHE_GRACE_PERIOD: Duration = Duration::from_secs(3);
/// How long a new link waits until it's known what its peer speaks.
pub(crate) const DETECT_KIND_TIMEOUT: Duration = Duration::from_secs(1);
/// How long to accept callers from the members' resolved addresses.
pub(crate) const DNS_CACHE_TTL: Duration = Duration::from_secs(60);
/// How long to refuse callers from other addresses before the names are resolved again.
pub(crate) const DNS_NEGATIVE_TTL: Duration = Duration::from_secs(1);
/// Maximum size of a query, and how many may wait for a server at a time.
pub(crate) const MAX_QUERY_BYTES: usize = 16 << 10;
pub(crate) const MAX_PENDING_QUERIES: usize = 16;
/// Maximum size of a response.
pub(crate) const MAX_RESPONSE_BYTES: usize = 1 << 20;
/// How long a response may take.
pub(crate) const QUERY_TIMEOUT: Duration = Duration::from_secs(3);
/// How long a connection for queries stays open without any.
pub(crate) const QUERY_IDLE_TIMEOUT: Duration = Duration::from_secs(10);
/// The shortest pause between two requests for the same Kerberos ticket. It doubles while they fail,
/// or while the member refuses the tickets.
pub(crate) const KDC_PAUSE_MIN: Duration = Duration::from_millis(500);
/// The longest such pause.
pub(crate) const KDC_PAUSE_MAX: Duration = Duration::from_secs(10);
/// How many refusals to remember, to avoid logging them repeatedly.
pub(crate) const MAX_LOGGED_REFUSALS: usize = 256;
