//! The fixed limits that several modules share. Other limits are next to their only user, or in
//! `roo-config`. A limit that rejects a request or closes a connection needs a counter, and a test
//! that reaches it.
//!
//! A limit that a legitimate client can reach, and that Apache ZooKeeper doesn't have, doesn't belong
//! here: it needs a setting, and a line in the log that names the setting.

use std::time::Duration;

/// Bytes read from one connection before others get their turn.
pub const READ_STEP_BYTES: usize = 64 * 1024;

/// Bytes read from all connections of a thread before they are served.
pub const READ_ROUND_BYTES: usize = 1024 * 1024;

/// Bytes written to one connection before others get their turn.
pub const WRITE_STEP_BYTES: usize = 1024 * 1024;

/// Connections that get a light turn in one round of an I/O thread.
pub const ROUND_CONNECTIONS: usize = 128;

/// Bytes of output that a light turn may send.
pub const LIGHT_OUTPUT_BYTES: usize = 64 * 1024;

/// Children of a node, or ephemeral nodes of a session, that are examined at a time.
pub const LISTING_STEP: usize = 20_000;

/// How often a listing starts again because the children have changed. After that, it's collected
/// all at once.
pub const LISTING_RESTARTS: u32 = 3;

/// A read of more data than this needs a full turn, and waits until earlier writes on its
/// connection are answered.
pub const LIGHT_DATA_BYTES: usize = 16 * 1024;

/// Bytes of a client's text that a line about its failed login may contain.
pub const REASON_BYTES: usize = 256;

/// Bytes of identities that one connection may have. It's fixed, because all servers must accept them
/// with a forwarded write.
pub const IDENTITIES_BYTES: usize = 64 * 1024;

/// Bytes of `USER:PASSWORD` in a `digest` login over HTTP. Anybody can invent a user, and sessions keep
/// the name. It's fixed, like the size of the headers that carry most logins.
pub const LOGIN_BYTES: usize = 16 * 1024;

/// How long a snapshot for an operator stays open if nobody reads it.
pub const ADMIN_TRANSFER_IDLE: Duration = Duration::from_secs(60);

/// Warnings and errors that the server keeps for `roo doctor`.
pub const RECENT_PROBLEMS: usize = 200;

/// Requests over HTTP/2 that wait for their answers. An address gets at most half of them. Further
/// ones wait, and slow clients are ended.
pub const API_REQUESTS: usize = 10_000;

/// Requests that may be in progress on one connection with HTTP/2. For more, clients open another
/// one.
pub const API_CALLS: u32 = 1000;

/// Bytes for each thing that clients of the API can make the server keep, such as bodies of
/// requests and unread answers: at least and at most. Others wait, and slow clients are ended.
pub const API_MEMORY_BYTES: [usize; 2] = [64 * 1024 * 1024, 256 * 1024 * 1024];

/// Bytes of bodies that a connection with HTTP/2 may send ahead of the server. Clients wait.
pub const API_WINDOW_BYTES: u32 = 1024 * 1024;

/// Admin commands that run at the same time; further ones wait.
pub const ADMIN_COMMANDS: usize = 4;

/// How long a thread for blocking work waits for the next job. Periodic jobs must find their
/// threads again: each new thread gets another arena of glibc, and leaves free memory in it.
pub const THREAD_KEEP_ALIVE: Duration = Duration::from_mins(10);

/// Bytes of answers of the admin server that clients haven't read yet. Further ones wait.
pub const ADMIN_RESPONSES_BYTES: usize = 64 * 1024 * 1024;

/// Bytes of an answer that a client must read within `admin.idleTimeout`, or bytes of a snapshot
/// that it must send.
pub const ADMIN_STEP_BYTES: usize = 256 * 1024;

/// How long a server that stops waits for admin commands.
pub const ADMIN_STOP: Duration = Duration::from_secs(2);

/// Disconnected clients whose addresses the server remembers.
pub const RECENT_DISCONNECTS: usize = 4_000;

/// Total bytes of the paths in one list of `dump` or the console. Paths below a long name can be far
/// larger than the tree.
pub const LISTED_PATHS_BYTES: usize = 8 * 1024 * 1024;

/// Rows of a page of the console.
pub const CONSOLE_PAGE: usize = 200;

/// Sessions that one question between servers can name, and clients in its answer.
pub const CONSOLE_SESSIONS: usize = 500;

/// Changes of a node that the console shows at a time.
pub const CONSOLE_CHANGES: usize = 50;

/// Nodes that the console compares with a snapshot.
pub const CONSOLE_COMPARED: usize = 2_000_000;

/// Ephemeral nodes that the console searches for locks.
pub const CONSOLE_EPHEMERALS: usize = 50_000;

/// Holders of a lock that the console shows, and as many who wait.
pub const CONSOLE_CONTENDERS: usize = 100;

/// Bytes of audit lines that may wait for their disk. Further lines are lost, or writes refused.
pub const AUDIT_QUEUE_BYTES: usize = 16 * 1024 * 1024;

/// Longest list of users in an audit line in bytes: a multi can have 50,000 lines.
pub const AUDIT_USER_BYTES: usize = 1024;

/// How long a thread reuses its buffers before it frees their unused capacity.
pub const SPARE_BUFFER_LIFETIME: Duration = Duration::from_secs(1);

/// The longest time that a request waits for its tenant's rate, in ms. A multi can have as many
/// operations as the rate allows in this time. Each tenant counts its refusals.
pub const RATE_DEBT_MS: u64 = 10_000;

/// How often a snapshot that waits for the log lets its thread do other work.
pub const SNAPSHOT_POLL: Duration = Duration::from_millis(10);

/// Free bytes at which a server whose disk was full restarts to accept writes: with less, it would
/// soon stop again.
pub const FREE_BYTES_TO_RESUME: u64 = 16 << 20;

/// How long a thread without work and without a deadline waits at a time.
pub const LONG_WAIT: Duration = Duration::from_secs(3600);

/// How long the server waits before it logs the same problem again, in ms.
pub const WARN_INTERVAL_MS: u64 = 60_000;

/// How long a server may be without a leader before it logs a warning, in ms.
pub const LEADERLESS_MS: u64 = 3_000;

/// After a sync that took longer than this, the replica thread leaves the next one to the storage
/// thread, so that it doesn't wait again for a slow disk. Quicker syncs never overlap.
pub const QUICK_SYNC: Duration = Duration::from_millis(1);
