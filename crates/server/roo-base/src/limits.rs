//! The fixed limits that protect the server; those that can be configured are in `config`. A limit
//! that makes the server refuse something has a counter of the same name in `stats`. A limit that
//! only splits work into pieces is marked `Limit: pieces`.
//!
//! A limit that a legitimate client can reach, and that Apache ZooKeeper doesn't have, doesn't belong
//! here: it needs a setting, and a line in the log that names the setting.

use std::time::Duration;

/// Bytes read from one connection before others get their turn. Limit: pieces.
pub const READ_STEP_BYTES: usize = 64 * 1024;

/// How many rounds an I/O thread delays a request for a read index while more reads arrive: the
/// request costs as much as dozens of reads. Limit: pieces.
pub const READ_INDEX_DELAY: u32 = 8;

/// Bytes read from all connections of a thread before they are served. Limit: pieces.
pub const READ_ROUND_BYTES: usize = 1024 * 1024;

/// Bytes of these that are set aside for each connection of the round. Limit: pieces.
pub const READ_RESERVE_BYTES: usize = 1024;

/// Bytes written to one connection before others get their turn. Limit: pieces.
pub const WRITE_STEP_BYTES: usize = 1024 * 1024;

/// Connections that get a light turn in one round of an I/O thread. Limit: pieces.
pub const ROUND_CONNECTIONS: usize = 128;

/// Connections that are accepted on a port in one round. Limit: pieces.
pub const ACCEPTS_PER_ROUND: usize = 32;

/// Work of all full turns of a round, in units of about 10 ns. Limit: pieces.
pub const SLICE_WORK: usize = 50_000;

/// Work of a light turn, in the same unit: a few dozen small requests. Limit: pieces.
pub const LIGHT_WORK: usize = 2_000;

/// Bytes of output that a light turn may send. Limit: pieces.
pub const LIGHT_OUTPUT_BYTES: usize = 64 * 1024;

/// Connections of a thread that get the same watch event in a light turn. Limit: pieces.
pub const LIGHT_RECEIVERS: usize = 16;

/// After this time, only half of a connection's work counts against it, in ms. Limit: pieces.
pub const USAGE_HALF_LIFE_MS: u64 = 1000;

/// Bytes of lists and values that an I/O thread keeps for further replies. Limit: pieces.
pub const REPLY_CACHE_BYTES: usize = 4 * 1024 * 1024;

/// Work that an I/O thread does before it releases the state's lock, in the same unit.
/// Limit: pieces.
pub const LOCKED_WORK: usize = 200_000;

/// Work after which the replica thread releases the state's lock even if more transactions are
/// committed, in the same unit. Limit: pieces.
pub const COMMIT_WORK: usize = 400_000;

/// Paths of a setWatches request that are registered at a time. Limit: pieces.
pub const SET_WATCHES_STEP: usize = 2_000;

/// Children of a node, or ephemeral nodes of a session, that are examined at a time. Limit: pieces.
pub const LISTING_STEP: usize = 20_000;

/// How often a listing starts again because the children have changed. After that, it's collected
/// all at once. Limit: pieces.
pub const LISTING_RESTARTS: u32 = 3;

/// A read of more data than this needs a full turn, and waits until earlier writes on its connection
/// are answered. Limit: pieces.
pub const LIGHT_DATA_BYTES: usize = 16 * 1024;

/// The same for a read of more children or ACL entries than this. Limit: pieces.
pub const LIGHT_ENTRIES: usize = 512;

/// TLS handshakes that an I/O thread advances before it serves other clients: each takes about a
/// millisecond. Limit: pieces.
pub const HANDSHAKES_PER_ROUND: usize = 2;

/// How long an I/O thread decrypts what one client has sent before others get their turn, unless that
/// is a single record. Limit: pieces.
pub const TLS_TIME_SLICE: Duration = Duration::from_micros(200);

/// Bytes of a client's text that a line about its failed login may contain. Limit: pieces.
pub const REASON_BYTES: usize = 256;

/// Lines about refused connections in the log before the others are only counted, for as long as
/// [`WARN_INTERVAL_MS`]. Limit: pieces.
pub const REFUSALS_LOGGED: u32 = 20;

/// How often the server looks for new certificates. Limit: pieces.
pub const CERTIFICATE_INTERVAL: Duration = Duration::from_secs(5);

/// How often the server looks for a new keytab. Until then, it refuses tickets for the new keys.
/// Limit: pieces.
pub const KEY_TAB_INTERVAL: Duration = Duration::from_millis(250);

/// Bytes by which the memory of a thread's connections must change before the thread reports it.
/// Limit: pieces.
pub const MEMORY_STEP_BYTES: usize = 64 * 1024;

/// Only connections that use more bytes than this are closed when memory is short. Limit: pieces.
pub const MEMORY_HOG_BYTES: usize = 256 * 1024;

/// Bytes of identities that one connection may have. It's fixed, because all servers must accept them
/// with a forwarded write.
pub const IDENTITIES_BYTES: usize = 64 * 1024;

/// Bytes of `USER:PASSWORD` in a `digest` login over HTTP. Anybody can invent a user, and sessions keep
/// the name. It's fixed, like the size of the headers that carry most logins.
pub const LOGIN_BYTES: usize = 16 * 1024;

/// Bytes that wait in each direction of a connection inside the process. Limit: pieces.
pub const LOCAL_BUFFER_BYTES: usize = 256 * 1024;

/// Four-letter words waiting for an answer.
pub const FOUR_LETTER_QUEUE: usize = 256;

/// Requests for administration waiting for an answer. Each connection can have one.
pub const ADMIN_QUEUE: usize = 32;

/// Bytes of such a request. Limit: pieces.
pub const ADMIN_REQUEST_BYTES: usize = 64 * 1024;

/// Snapshots that operators read from this server at the same time.
pub const ADMIN_TRANSFERS: usize = 4;

/// How long such a snapshot stays open if nobody reads it. Limit: pieces.
pub const ADMIN_TRANSFER_IDLE: Duration = Duration::from_secs(60);

/// Warnings and errors that the server keeps for `roo doctor`. Limit: pieces.
pub const RECENT_PROBLEMS: usize = 200;

/// Bytes of a snapshot in one answer. Limit: pieces.
pub const ADMIN_DATA_BYTES: u64 = 512 * 1024;

/// Clients or sessions in one answer. Limit: pieces.
pub const ADMIN_PAGE: usize = 1000;

/// Connections of the admin server. Further ones wait, and slow and idle ones are closed.
/// Limit: pieces.
pub const ADMIN_CONNECTIONS: usize = 128;

/// Requests over HTTP/2 that wait for their answers. An address gets at most half of them.
/// Limit: pieces; further ones wait, and slow clients are ended.
pub const API_REQUESTS: usize = 10_000;

/// Bytes for the headers and URLs of these requests and of those that wait. An address gets at most
/// half of them. Limit: pieces; further requests are refused, and slow clients are ended.
pub const API_HEADS_BYTES: usize = 64 * 1024 * 1024;

/// Requests that may be in progress on one of its connections. Limit: pieces; clients open another one.
pub const API_CALLS: u32 = 1000;

/// Bytes for each thing that clients of the API can make the server keep, such as bodies of requests
/// and unread answers: at least and at most. Limit: pieces; others wait, and slow clients are ended.
pub const API_MEMORY_BYTES: [usize; 2] = [64 * 1024 * 1024, 256 * 1024 * 1024];

/// Bytes of bodies that a connection with HTTP/2 may send ahead of the server. Limit: pieces; clients
/// wait.
pub const API_WINDOW_BYTES: u32 = 1024 * 1024;

/// Admin commands that run at the same time; further ones wait. Limit: pieces.
pub const ADMIN_COMMANDS: usize = 4;

/// Requests for metrics that are served at the same time; further ones wait. Limit: pieces.
pub const METRICS_REQUESTS: usize = 2;

/// Threads for admin commands, for one restore, and for metrics and reading snapshots.
/// Limit: pieces.
pub const ADMIN_THREADS: usize = ADMIN_COMMANDS + 1 + 3;

/// How long a thread for blocking work waits for the next job. Periodic jobs must find their threads
/// again: each new thread gets another arena of glibc, and leaves free memory in it. Limit: pieces.
pub const THREAD_KEEP_ALIVE: Duration = Duration::from_mins(10);

/// Bytes of a request to the admin server up to its body. Limit: pieces.
pub const ADMIN_HEADER_BYTES: usize = 32 * 1024;

/// Bytes of the arguments in the body of an admin command. Limit: pieces.
pub const ADMIN_ARGUMENT_BYTES: usize = 64 * 1024;

/// Bytes of answers of the admin server that clients haven't read yet. Further ones wait.
/// Limit: pieces.
pub const ADMIN_RESPONSES_BYTES: usize = 64 * 1024 * 1024;

/// Bytes of an answer that a client must read within `admin.idleTimeout`, or bytes of a snapshot that
/// it must send. Limit: pieces.
pub const ADMIN_STEP_BYTES: usize = 256 * 1024;

/// Bytes of a file that the admin server reads at a time. Limit: pieces.
pub const ADMIN_PART_BYTES: usize = 256 * 1024;

/// How long the admin server waits after it couldn't accept a connection. Limit: pieces.
pub const ADMIN_RETRY: Duration = Duration::from_millis(200);

/// How long a server that stops waits for admin commands. Limit: pieces.
pub const ADMIN_STOP: Duration = Duration::from_secs(2);

/// How long a leader waits for a transfer to begin before it considers the target unresponsive.
/// Limit: pieces.
pub const TRANSFER_TIMEOUT: Duration = Duration::from_millis(700);

/// How long a leader that stops tries to hand over. Limit: pieces.
pub const HANDOVER_TIMEOUT: Duration = Duration::from_secs(3);

/// How long a server that stops waits for the requests in progress, and for their clients to read the
/// replies. Limit: pieces.
pub const DRAIN_TIMEOUT: Duration = Duration::from_secs(5);

/// How long it waits for an idle client to close its side of the connection. Limit: pieces.
pub const IDLE_LINGER: Duration = Duration::from_millis(100);

/// Pages of the console that are told what changes. Others are refused.
pub const CONSOLE_STREAMS: usize = 32;

/// Visitors of the console that the server remembers. Limit: pieces.
pub const CONSOLE_LOGINS: usize = 1_000;

/// Addresses whose attempts to log in the server remembers. Limit: pieces.
pub const LOGIN_ADDRESSES: usize = 1_000;

/// Pairs of an address and a `digest` user whose first password the server remembers, as a hash.
/// Limit: pieces.
pub const LOGIN_NAMES: usize = 50_000;

/// Disconnected clients whose addresses the server remembers. Limit: pieces.
pub const RECENT_DISCONNECTS: usize = 4_000;

/// Bytes of the identities that the server remembers of each. Limit: pieces.
pub const DISCONNECTED_ID_BYTES: usize = 1024;

/// Bytes of a request to log in to the console. Limit: pieces.
pub const CONSOLE_LOGIN_BYTES: usize = 2 * LOGIN_BYTES;

/// Bytes of a request of the console. Limit: pieces.
pub const CONSOLE_BODY_BYTES: usize = 4 * 1024 * 1024;

/// Rows of a page of the console. Limit: pieces.
pub const CONSOLE_PAGE: usize = 200;

/// Sessions that one question between servers can name, and clients in its answer. Limit: pieces.
pub const CONSOLE_SESSIONS: usize = 500;

/// Clients whose rates the console remembers from one look to the next. Limit: pieces.
pub const CONSOLE_RATES: usize = 2_000;

/// Requests that an I/O thread keeps as a sample for the console, and that the console keeps of each
/// interval. Limit: pieces.
pub const CONSOLE_LOAD_SAMPLES: usize = 512;

/// Watches that the console keeps as a sample, and visits at a time. Limit: pieces.
pub const CONSOLE_WATCH_SAMPLES: usize = 2_048;

/// Bytes of a path in such a sample. Limit: pieces.
pub const CONSOLE_SAMPLED_PATH_BYTES: usize = 256;

/// Subtrees and clients that the console lists for each kind of load. Limit: pieces.
pub const CONSOLE_HOT_SPOTS: usize = 30;

/// Events that the console shows. Limit: pieces.
pub const CONSOLE_EVENTS: usize = 500;

/// Bytes of an event's text. Limit: pieces.
pub const CONSOLE_TEXT_BYTES: usize = 1_000;

/// Bytes of a node's data that the console shows. Limit: pieces.
pub const CONSOLE_DATA_BYTES: usize = 1024 * 1024;

/// Bytes of the latest logs that the console searches for changes of a node. Limit: pieces.
pub const CONSOLE_LOG_BYTES: u64 = 512 * 1024 * 1024;

/// Changes of a node that the console shows at a time. Limit: pieces.
pub const CONSOLE_CHANGES: usize = 50;

/// Bytes of the node's data before and after each. Limit: pieces.
pub const CONSOLE_PAST_BYTES: usize = 16 * 1024;

/// Nodes that the console compares with a snapshot. Limit: pieces.
pub const CONSOLE_COMPARED: usize = 2_000_000;

/// Differences that it shows. Limit: pieces.
pub const CONSOLE_DIFFERENCES: usize = 500;

/// Nodes that the console deletes at once. Limit: pieces.
pub const CONSOLE_DELETED: usize = 10_000;

/// Deletions that can be undone. Older ones are forgotten. Limit: pieces.
pub const CONSOLE_UNDO: usize = 100;

/// Bytes of data and ACLs that the console restores from a snapshot at once, and bytes of ACLs that
/// it keeps of a deletion. Limit: pieces.
pub const CONSOLE_RESTORED_BYTES: usize = 64 * 1024 * 1024;

/// Work of one search in the console, in bytes of data; names and patterns count, too. Limit: pieces.
pub const CONSOLE_SEARCH_BYTES: usize = 256 * 1024 * 1024;

/// Bytes of ephemeral nodes that the console decodes to name the members of systems. Limit: pieces.
pub const CONSOLE_MEMBER_BYTES: usize = 32 * 1024 * 1024;

/// Ephemeral nodes that the console searches for locks. Limit: pieces.
pub const CONSOLE_EPHEMERALS: usize = 50_000;

/// Locks that the console shows. Limit: pieces.
pub const CONSOLE_LOCKS: usize = 1_000;

/// Holders that it shows of each, and as many who wait. Limit: pieces.
pub const CONSOLE_CONTENDERS: usize = 100;

/// Bytes of audit lines that may wait for their disk. Further lines are lost, or writes refused.
pub const AUDIT_QUEUE_BYTES: usize = 16 * 1024 * 1024;

/// Longest list of users in an audit line in bytes: a multi can have 50,000 lines. Limit: pieces.
pub const AUDIT_USER_BYTES: usize = 1024;

/// Longest path or ACL in an audit line about a refused request in bytes. Otherwise, a client without
/// any rights could soon replace all older lines. Limit: pieces.
pub const AUDIT_REFUSED_BYTES: usize = 1024;

/// How long audit lines are collected before they are written together. Limit: pieces.
pub const AUDIT_BATCH_DELAY: Duration = Duration::from_millis(2);

/// How often the audit log is synced, and how long the server waits after a failed attempt to write
/// it. Limit: pieces.
pub const AUDIT_INTERVAL: Duration = Duration::from_secs(1);

/// How long a server that stops waits for the last lines of its audit log. Limit: pieces.
pub const AUDIT_STOP: Duration = Duration::from_secs(2);

/// How long the audit log waits for the outcome of a write whose client has disconnected, in ms.
/// Limit: pieces.
pub const AUDIT_REPLY_TIMEOUT_MS: u64 = 30_000;

/// Free output buffers that a thread keeps for reuse. Limit: pieces.
pub const SPARE_BUFFERS: usize = 128;

/// Buffers of more bytes than this are freed when they are empty. Limit: pieces.
pub const SPARE_BUFFER_BYTES: usize = 256 * 1024;

/// How long a thread reuses its buffers before it frees their unused capacity. Limit: pieces.
pub const SPARE_BUFFER_LIFETIME: Duration = Duration::from_secs(1);

/// The longest time that a request waits for its tenant's rate, in ms. A multi can have as many
/// operations as the rate allows in this time. Limit: pieces; each tenant counts its refusals.
pub const RATE_DEBT_MS: u64 = 10_000;

/// Top-level nodes for which `mntr` shows how much was written below them.
pub const METRIC_NAMESPACES: usize = 256;

/// Bytes in the name of such a node. Every answer with metrics contains the names several times.
/// Limit: pieces; longer ones count like those above [`METRIC_NAMESPACES`].
pub const METRIC_NAMESPACE_BYTES: usize = 256;

/// Bytes of a node or an ACL in an uploaded snapshot, unless `jute.maxbuffer` allows more.
/// Limit: pieces; a longer one fails the restore, which `restore_error_count` counts.
pub const RESTORED_RECORD_BYTES: usize = 16 * 1024 * 1024;

/// Nodes written to a snapshot before others may use the state. Limit: pieces.
pub const SNAPSHOT_SLICE_NODES: usize = 256;

/// Bytes of a snapshot written to its file between two pauses. Limit: pieces.
pub const SNAPSHOT_WRITE_BYTES: usize = 64 * 1024;

/// Length of such a pause, which limits the writer to 32 MB/s. It's half as long when the log written
/// since is as long as the snapshot, a third when it's twice as long, and so on. Limit: pieces.
pub const SNAPSHOT_PAUSE: Duration = Duration::from_millis(2);

/// How often a snapshot that waits for the log lets its thread do other work. Limit: pieces.
pub const SNAPSHOT_POLL: Duration = Duration::from_millis(10);

/// Bytes of a snapshot sent to a learner in one message. Limit: pieces.
pub const SNAPSHOT_PART_BYTES: usize = 256 * 1024;

/// Bytes of requests from one learner that its leader hasn't answered yet. Half of that is enough
/// for a correct learner; the link of one that exceeds the limit is closed.
pub const LEARNER_REQUEST_BYTES: usize = 64 * 1024 * 1024;

/// Bytes of records that may wait for this server's disk before it stops reading from the leader.
pub const STORAGE_QUEUE_BYTES: usize = 64 * 1024 * 1024;

/// Questions of other servers that are answered at the same time. Further ones are refused.
pub const QUESTIONS: usize = 4;

/// Servers, including unknown ones, for which the reason of a refusal is kept.
pub const REFUSED_PEERS: usize = 512;

/// How long a refusal is kept if it isn't repeated, in ms. Limit: pieces.
pub const REFUSAL_LASTS_MS: u64 = 10_000;

/// Free bytes that a server needs on its disk to accept writes: with less, its first client could
/// make it stop. Limit: pieces.
pub const FREE_BYTES_TO_START: u64 = 1 << 20;

/// Free bytes at which such a server restarts to accept writes: with less, it would soon stop
/// again. Limit: pieces.
pub const FREE_BYTES_TO_RESUME: u64 = 16 << 20;

/// How often it checks the free space. Limit: pieces.
pub const DISK_FULL_INTERVAL: Duration = Duration::from_secs(2);

/// Time in ms from the decision about a write until it's applied, above which a client's thread
/// gets the details, in case the request is slow. Limit: pieces.
pub const SLOW_COMMIT_MS: u64 = 100;

/// Writes that are followed for a trace at the same time, and finished traces that wait to be sent.
/// Limit: pieces.
pub const TRACES: usize = 64;

/// How long a collector may take to accept traces. Limit: pieces.
pub const TRACE_EXPORT: Duration = Duration::from_secs(5);

/// How long a disk operation must take before the disk is reported as stalled. Limit: pieces.
pub const DISK_STALL: Duration = Duration::from_secs(1);

/// How often the server checks how full its disks are, in ms. Limit: pieces.
pub const DISK_SPACE_INTERVAL_MS: u64 = 60_000;

/// Warn when less than this part of a disk is free, in percent, largest first. Limit: pieces.
pub const LOW_DISK_SPACE: [u64; 2] = [20, 10];

/// How long files from before the server's first start aren't purged, in ms: time to notice that
/// the directory is a backup. Limit: pieces.
pub const FIRST_PURGE_AFTER_MS: i64 = 24 * 3_600_000;

/// How long files replaced by a leader's history are kept even on a full disk, in ms: time to
/// notice that data is missing. Limit: pieces.
pub const REPLACED_RETENTION_MS: i64 = 24 * 3_600_000;

/// When the first scrub begins after the start, and the next one after an interruption. Limit:
/// pieces.
pub const FIRST_SCRUB_AFTER: Duration = Duration::from_secs(60);

/// When the next scrub begins after one that couldn't read or repair the files. Limit: pieces.
pub const SCRUB_RETRY_AFTER: Duration = Duration::from_secs(600);

/// How long a repair waits until the end of the log is committed. Limit: pieces.
pub const SCRUB_COMMIT_TIMEOUT: Duration = Duration::from_secs(60);

/// The server removes unsaved logs when less of the disk is free, in percent. Limit: pieces.
pub const UNSAVED_LOGS_FREE: u64 = 10;

/// After each failed round, the backup waits one more interval, up to this many.
/// Limit: pieces.
pub const BACKUP_MAX_BACKOFF: u32 = 12;

/// It never waits longer than this, unless its interval is longer. Limit: pieces.
pub const BACKUP_RETRY: Duration = Duration::from_secs(60);

/// How long the backup takes for a segment of 8 MiB at least, in ms, while it isn't far behind.
/// Limit: pieces.
pub const BACKUP_MIN_INTERVAL_MS: u64 = 100;

/// The same while the server logs more than [`BACKUP_BUSY_RATE`]. Limit: pieces.
pub const BACKUP_BUSY_INTERVAL_MS: u64 = 2000;

/// In bytes per second. Limit: pieces.
pub const BACKUP_BUSY_RATE: u64 = 16 << 20;

/// The rate is measured over this time at least, in ms. Limit: pieces.
pub const BACKUP_MEASURE_MS: u64 = 1000;

/// When the oldest unsaved change is this old, the backup works as fast as it can, in ms. Limit:
/// pieces.
pub const BACKUP_LAG_MS: u64 = 60_000;

/// How long the backup waits for a snapshot before it requests another one, in ms. Limit: pieces.
pub const BACKUP_SNAPSHOT_MS: u64 = 600_000;

/// Snapshots that may wait to be written or sent. Limit: pieces.
pub const SNAPSHOT_QUEUE: usize = 32;

/// Bytes of the log read for a learner at a time. Limit: pieces.
pub const HISTORY_PART_BYTES: usize = 1024 * 1024;

/// How often the server checks whether such a learner has room for more. Limit: pieces.
pub const HISTORY_POLL: Duration = Duration::from_millis(2);

/// How long it waits for the replica thread to take a part before it reads on. Limit: pieces.
pub const HISTORY_HANDOVER: Duration = Duration::from_secs(1);

/// How long a thread without work and without a deadline waits at a time. Limit: pieces.
pub const LONG_WAIT: Duration = Duration::from_secs(3600);

/// The default of `peer.heartbeatTimeoutMs`. Limit: pieces.
pub const HEARTBEAT_TIMEOUT_MS: u64 = 500;

/// How long a winning vote waits for a better one, in ms. Java waits 200. Limit: pieces.
pub const FINALIZE_WAIT_MS: u64 = 50;

/// How long the server waits before it logs the same problem again, in ms. Limit: pieces.
pub const WARN_INTERVAL_MS: u64 = 60_000;

/// How long a server may be without a leader before it logs a warning, in ms. Limit: pieces.
pub const LEADERLESS_MS: u64 = 3_000;

/// How often a server looks for the file of `roo recover`, in ms. Limit: pieces.
pub const HEALTH_INTERVAL_MS: u64 = 500;

/// Bytes of committed transactions kept in memory for learners that reconnect. Limit: pieces.
pub const COMMIT_LOG_BYTES: usize = 64 * 1024 * 1024;

/// Bytes of records that a start leaves unapplied because they may not be committed. Older ones are
/// applied. Limit: pieces.
pub const UNAPPLIED_BYTES: usize = 64 << 20;

/// Minimum time without a leader before a server serves reads, in ms. Limit: pieces.
pub const READ_ONLY_AFTER_MS: u64 = 2000;

/// Most records that the replica thread writes and syncs itself while the storage thread is idle.
/// Limit: pieces.
pub const SYNC_AT_ONCE: usize = 16;

/// Proposals wait for clients that have just been answered for as long as a sync takes, but no longer
/// than this. Limit: pieces.
pub const GROUP_COMMIT_WAIT: Duration = Duration::from_millis(10);

/// Proposals don't wait if a sync is quicker than this. Limit: pieces.
pub const GROUP_COMMIT_MIN_SYNC: Duration = Duration::from_micros(500);

/// Most syncs of the log in progress, each on a thread of its own. Limit: pieces.
pub const OVERLAPPING_SYNCS: u32 = 8;

/// After a sync that took longer than this, the replica thread leaves the next one to the storage
/// thread, so that it doesn't wait again for a slow disk. Quicker syncs never overlap. Limit: pieces.
pub const QUICK_SYNC: Duration = Duration::from_millis(1);
