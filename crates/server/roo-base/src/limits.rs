//! The fixed limits that several modules share. Other limits are next to their only user, or in
//! `roo-config`. A limit that rejects a request or closes a connection needs a counter, and a test
//! that reaches it.
//!
//! A limit that a legitimate client can reach, and that Apache ZooKeeper doesn't have, doesn't
//! belong here: it needs a setting, and a line in the log that names the setting.

use std::time::Duration;

/// Maximum bytes to read from one connection before moving on to the next.
pub const READ_STEP_BYTES: usize = 64 * 1024;

/// Maximum bytes that an I/O thread reads from all its connections before it serves their requests.
pub const READ_ROUND_BYTES: usize = 1024 * 1024;

/// Maximum bytes to write to one connection before moving on to the next.
pub const WRITE_STEP_BYTES: usize = 1024 * 1024;

/// How many ready connections an I/O thread takes on at a time. Each gets a *light turn*, in which
/// only cheap requests are served; expensive work waits for a *full turn* from the scheduler.
pub const ROUND_CONNECTIONS: usize = 128;

/// Maximum bytes of output that count as cheap to send, and so don't wait for the scheduler.
pub const LIGHT_OUTPUT_BYTES: usize = 64 * 1024;

/// Children of a node, or ephemeral nodes of a session, that are examined at a time.
pub const LISTING_STEP: usize = 20_000;

/// How many times an incremental listing of children restarts because they have changed. After
/// that, they are collected in a single step.
pub const LISTING_RESTARTS: u32 = 3;

/// A read of more data than this counts as expensive: it waits for the scheduler, and until earlier
/// writes on its connection are answered.
pub const LIGHT_DATA_BYTES: usize = 16 * 1024;

/// Maximum bytes of client-supplied text in a log line about a failed login or an admin command.
pub const REASON_BYTES: usize = 256;

/// Bytes of identities that one connection may have. It's fixed, because all servers must accept
/// them with a forwarded write.
pub const IDENTITIES_BYTES: usize = 64 * 1024;

/// Maximum bytes of `USER:PASSWORD` in a `digest` login over HTTP. Any client can invent a user
/// name, which its session then keeps in memory. Not configurable, like the limit for HTTP headers.
pub const LOGIN_BYTES: usize = 16 * 1024;

/// How long a snapshot for an operator stays open if nobody reads it.
pub const ADMIN_TRANSFER_IDLE: Duration = Duration::from_secs(60);

/// Warnings and errors that the server keeps for `roo doctor`.
pub const RECENT_PROBLEMS: usize = 200;

/// Admin commands that run at the same time; further ones wait.
pub const ADMIN_COMMANDS: usize = 4;

/// How long an idle thread for blocking work is kept. Long enough for periodic jobs to reuse their
/// threads, because each new thread gets another glibc malloc arena and leaves unused memory in it.
pub const THREAD_KEEP_ALIVE: Duration = Duration::from_mins(10);

/// The minimum progress per `admin.idleTimeout`, in bytes, of a client that reads a response or
/// uploads a snapshot.
pub const ADMIN_STEP_BYTES: usize = 256 * 1024;

/// How long shutdown waits for running admin commands.
pub const ADMIN_STOP_TIMEOUT: Duration = Duration::from_secs(2);

/// Disconnected clients whose addresses the server remembers.
pub const RECENT_DISCONNECTS: usize = 4_000;

/// Maximum total bytes of the paths in one list of `dump` or the web console. Each full path
/// repeats its ancestors' names, so a list can be far larger than the tree.
pub const LISTED_PATHS_BYTES: usize = 8 * 1024 * 1024;

/// Rows per page of the web console.
pub const CONSOLE_PAGE: usize = 200;

/// Maximum number of sessions in one console query to another server, and of clients in the
/// response.
pub const CONSOLE_SESSIONS: usize = 500;

/// Changes of a node that the console shows at a time.
pub const CONSOLE_CHANGES: usize = 50;

/// Ephemeral nodes that the console searches for locks.
pub const CONSOLE_EPHEMERALS: usize = 50_000;

/// How many holders of a lock, and how many waiters, the console shows.
pub const CONSOLE_CONTENDERS: usize = 100;

/// Maximum bytes of the user list in an audit line. One multi can repeat it on 50,000 lines.
pub const AUDIT_USER_BYTES: usize = 1024;

/// How long a thread reuses its buffers before it frees their unused capacity.
pub const SPARE_BUFFER_LIFETIME: Duration = Duration::from_secs(1);

/// The longest time for which a tenant's rate limit delays a request, in ms. A multi is refused if
/// it has more operations than the rate allows in this time.
pub const MAX_THROTTLE_DELAY_MS: u64 = 10_000;

/// The polling interval of a snapshot that waits for the transaction log; between polls, its thread
/// can do other work.
pub const SNAPSHOT_POLL: Duration = Duration::from_millis(10);

/// How much space must be free before a server whose disk was full restarts to accept writes again.
pub const FREE_BYTES_TO_RESUME: u64 = 16 << 20;

/// How long a thread without work and without a deadline waits at a time.
pub const LONG_WAIT: Duration = Duration::from_secs(3600);

/// How long the server waits before it logs the same problem again, in ms.
pub const WARN_INTERVAL_MS: u64 = 60_000;

/// How long a server may be without a leader before it logs a warning, in ms.
pub const LEADERLESS_MS: u64 = 3_000;

/// The threshold between fast and slow log syncs. After a slow one, the replica thread hands the
/// next sync to the storage thread instead of blocking on it. Syncs only run concurrently if they
/// are slow.
pub const QUICK_SYNC: Duration = Duration::from_millis(1);
