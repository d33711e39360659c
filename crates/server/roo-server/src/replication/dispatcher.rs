//! Puts replies and watch events into the outboxes of the I/O threads while transactions are
//! applied.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::MutexGuard;
use roo_base::fatal::fatal;
use roo_proto::acl::PERM_READ;
use roo_proto::connect::ConnectResponse;
use roo_proto::error_code::ErrorCode;
use roo_proto::ids::{SessionId, WallTime, Zxid};
use roo_proto::op_code;
use roo_proto::reply::{self, EventType};
use roo_proto::txn::TxnHeader;
use roo_replica::Role;
use roo_replica::effect::{CloseReason, Deliveries, OrderedRead};
use roo_replica::event::ConnId;
use roo_state::acl_table::AclId;
use roo_state::read::{self, Reader};
use roo_state::state::{Change, State};
use roo_state::watch::WatcherId;
use roo_telemetry::counters::{Counters, ServerStats};
use roo_telemetry::stats::Tally;
use roo_telemetry::stats::histogram::ValueBatcher;
use roo_telemetry::traces::Step;

use crate::client::{admission, work_budget};
use crate::shared::Shared;
use crate::shared::io_handle::{ConnectionKey, IoHandle, IoShared, OutboxItem};
use crate::shared::sampler::{Load, source};

/// Work after which the replica thread releases the state's lock even if more transactions are
/// committed, in units of about 10 ns.
const COMMIT_WORK: usize = 400_000;

/// If a write takes at least this long from its proposal until it's applied, the client's I/O
/// thread is sent the details for its log of slow requests.
const SLOW_COMMIT_MS: u64 = 100;

/// The work of applying one change to the tree, in units of about 10 ns.
const APPLIED_WORK: usize = 200;

/// Watch events longer than this are only queued while the outbox is within its share of an eighth
/// of `memoryLimitBytes`.
const LONG_EVENT_BYTES: usize = 4096;

/// Holds the locks of all I/O threads' shared data while a batch is applied.
pub(crate) struct Dispatcher<'a> {
    shared: &'a Shared,
    /// For each I/O thread: its handle, its locked data, and whether it has new output.
    threads: Vec<(&'a Arc<IoHandle>, MutexGuard<'a, IoShared>, bool)>,
    /// The last encoded watch event, which is reused for further watchers.
    frame: Vec<u8>,
    /// The type and path of the event in `frame`.
    frame_key: Option<(EventType, String)>,
    /// When the batch is applied.
    wall: WallTime,
    role: Role,
    /// Transactions applied.
    applied: u64,
    /// The times from each transaction's proposal until it was applied, in ms.
    propagation: ValueBatcher<'a>,
    /// Records the propagation times a second time, for the metric that Apache ZooKeeper uses in
    /// this role; `None` if there is none.
    commits: Option<ValueBatcher<'a>>,
    /// The namespace (top-level node) of the last write.
    namespace: String,
    /// The sizes of the writes to `namespace` that haven't been published yet.
    written: Tally,
    /// Work done since the state was locked, in the unit of [`work_budget`].
    work: usize,
}

impl<'a> Dispatcher<'a> {
    /// Locks the data of all I/O threads. The caller must hold the state's lock.
    #[must_use]
    pub(crate) fn new(shared: &'a Shared) -> Self {
        let threads = shared
            .clients
            .io
            .iter()
            .map(|io| (io, io.shared.lock(), false))
            .collect();
        let role = shared.ensemble.role.lock().0;
        Self {
            shared,
            threads,
            frame: Vec::new(),
            frame_key: None,
            wall: shared.clock.wall(),
            role,
            applied: 0,
            propagation: ValueBatcher::new(&shared.stats.propagation_latency),
            commits: commit_times(&shared.stats, role),
            namespace: String::new(),
            written: Tally::default(),
            work: 0,
        }
    }

    /// Unlocks the I/O threads and wakes those with output.
    pub(crate) fn finish(mut self) {
        self.count_applied();
        self.publish_write_sizes();
        for (io, guard, has_output) in self.threads {
            drop(guard);
            if has_output {
                // Wake the thread while the state is still locked. Waking it after unlocking raised
                // the latency of a single write from 165 us to 187 us (ADR 0022).
                io.notify();
            }
        }
    }

    /// Puts an item into the outbox, together with the bytes that `write` produces.
    fn post(
        &mut self,
        conn: ConnId,
        write: impl FnOnce(&mut Vec<u8>),
        item: impl FnOnce(usize) -> OutboxItem,
    ) {
        let key = ConnectionKey::of(conn);
        let Some((_, io, has_output)) = self.threads.get_mut(key.io) else {
            return;
        };
        *has_output = true;
        let outbox = &mut io.outbox;
        let before = outbox.bytes.len();
        write(&mut outbox.bytes);
        let len = outbox.bytes.len() - before;
        outbox.items.push((key.slot, key.generation, item(len)));
        self.work += work_budget::work_of(0, len, 0);
    }

    /// Answers a handshake.
    pub(crate) fn handshake(&mut self, conn: ConnId, response: &ConnectResponse) {
        let (session, timeout_ms) = (response.session, response.timeout_ms);
        self.post(
            conn,
            |out| response.encode_frame(out),
            |len| OutboxItem::Connected {
                len,
                session,
                timeout_ms,
            },
        );
    }

    /// Closes a connection at once and discards its unsent output.
    pub(crate) fn close_now(&mut self, conn: ConnId, why: CloseReason) {
        self.post(conn, |_| {}, |_| OutboxItem::Close { why, flush: false });
    }

    /// Counts the watches that a change has triggered. `fired` is in the order created, deleted,
    /// data changed, children changed.
    fn count_events(&self, fired: [u64; 4]) {
        let stats = &self.shared.stats;
        let counts = [
            &stats.node_created_watch_count,
            &stats.node_deleted_watch_count,
            &stats.node_changed_watch_count,
            &stats.node_children_watch_count,
        ];
        for (count, fired) in counts.into_iter().zip(fired) {
            if fired > 0 {
                count.add(fired);
            }
        }
    }

    fn count_bytes(&mut self, change: &Change) {
        let path = change.path();
        let bytes = match change {
            Change::Deleted { .. } => 0,
            Change::Created { bytes, .. } | Change::DataChanged { bytes, .. } => *bytes,
        };
        let below_root = path.strip_prefix('/').unwrap_or_default();
        // Usually, the namespace is the same as for the previous change.
        let is_same = below_root
            .strip_prefix(&*self.namespace)
            .is_some_and(|rest| rest.is_empty() || rest.starts_with('/'));
        if !is_same {
            self.publish_write_sizes();
            let name = below_root.split('/').next().unwrap_or_default();
            name.clone_into(&mut self.namespace);
        }
        // The root node belongs to no namespace.
        if !self.namespace.is_empty() {
            self.written.add((path.len() + bytes) as u64);
        }
    }

    fn count_ttl(&self, change: &Change) {
        let counters = &self.shared.stats.counters;
        match change {
            Change::Created { has_ttl: true, .. } => {
                Counters::inc(&counters.ttl_node_created_count)
            }
            Change::Deleted { has_ttl: true, .. } => {
                Counters::inc(&counters.ttl_node_deleted_count)
            }
            _ => {}
        }
    }

    fn warn_of_memory(&self) {
        let shared = self.shared;
        Counters::inc(&shared.stats.counters.memory_writes_refused);
        if shared.memory.warning.is_due(shared.clock.now()) {
            tracing::warn!(
                "znodes use too much memory: creates and larger data are refused until nodes are \
                 deleted; raise memoryLimitBytes if the machine has more"
            );
        }
    }

    fn warn_of_quota(&self, header: &TxnHeader) {
        let shared = self.shared;
        Counters::inc(&shared.stats.counters.quota);
        let warning = &shared.clients.tenants.quota_warning;
        if warning.is_due(shared.clock.now()) {
            tracing::warn!(
                session = %SessionId(header.client_id),
                "refused a write because of a quota; `roo quota` shows which ones are full"
            );
        }
    }

    fn publish_write_sizes(&mut self) {
        let sizes = std::mem::take(&mut self.written);
        if sizes.count > 0 {
            self.shared
                .stats
                .record_namespace_writes(&self.namespace, &sizes);
        }
    }

    fn count_applied(&mut self) {
        let count = std::mem::take(&mut self.applied);
        let counters = &self.shared.stats.counters;
        let add = |counter: &AtomicU64| counter.fetch_add(count, Ordering::Relaxed);
        if self.role.is_proposer() {
            add(&counters.outstanding_changes_removed);
        }
        match self.role {
            Role::Leading { .. } => {
                add(&counters.commit_count);
            }
            Role::Learning { .. } => {
                add(&counters.learner_commit_received_count);
            }
            Role::Standalone | Role::Looking | Role::ReadOnly => {}
        }
    }
}

impl Deliveries for Dispatcher<'_> {
    fn changed(&mut self, state: &State, zxid: Zxid, change: &Change) {
        self.frame_key = None;
        self.count_bytes(change);
        self.count_ttl(change);
        let mut fired = [0; 4];
        let mut threads = std::mem::take(&mut self.threads);
        for (handle, io, has_output) in &mut threads {
            let IoShared {
                watches,
                outbox,
                clients,
                sampler,
                ..
            } = &mut **io;
            watches.fire(
                change,
                &mut |WatcherId(slot), event: EventType, path: &str, acl: AclId| {
                    let Some(client) = clients.get(slot as usize) else {
                        return;
                    };
                    // Clients without read permission get no event.
                    if !state.permits(acl, PERM_READ, &client.ids) {
                        return;
                    }
                    let same = self
                        .frame_key
                        .as_ref()
                        .is_some_and(|(e, p)| *e == event && p == path);
                    if !same {
                        self.frame.clear();
                        reply::watch_event(&mut self.frame, zxid, event, path);
                        self.frame_key = Some((event, path.to_owned()));
                    }
                    if let Some(count) = fired.get_mut(event as usize - 1) {
                        *count += 1;
                    }
                    *has_output = true;
                    self.work += work_budget::work_of(0, self.frame.len(), 0);
                    if !has_room(self.shared, handle, outbox.bytes.len(), self.frame.len()) {
                        // The client will learn of the change when it reconnects and registers its
                        // watches again.
                        Counters::inc(&self.shared.stats.counters.mailbox);
                        let (why, flush) = (CloseReason::TooMuchToSend, false);
                        let close = OutboxItem::Close { why, flush };
                        outbox.items.push((slot, client.generation, close));
                        return;
                    }
                    if let Some(sampler) = sampler {
                        sampler.offer(Load::event(self.frame.len()), |_| {
                            source(client.session, path)
                        });
                    }
                    outbox.bytes.extend_from_slice(&self.frame);
                    let item = OutboxItem::Events {
                        len: self.frame.len(),
                    };
                    outbox.items.push((slot, client.generation, item));
                },
            );
        }
        self.threads = threads;
        self.count_events(fired);
    }

    fn ephemeral_deleted(&mut self, state: &State, header: &TxnHeader, change: &Change) {
        self.work += APPLIED_WORK;
        // As in Apache ZooKeeper, every server of the ensemble writes this audit line.
        if let Some(audit) = self.shared.audit() {
            audit.log_ephemeral_deleted(SessionId(header.client_id), change.path());
        }
        self.changed(state, header.zxid, change);
    }

    fn reply(&mut self, conn: ConnId, write: &mut dyn FnMut(&mut Vec<u8>)) {
        self.post(conn, write, |len| OutboxItem::Reply { len });
    }

    fn read(&mut self, state: &State, ordered: &OrderedRead<'_>) {
        let key = ConnectionKey::of(ordered.conn);
        let Some((handle, io, has_output)) = self.threads.get_mut(key.io) else {
            return;
        };
        let without_reply = (key.slot, key.generation, OutboxItem::Reply { len: 0 });
        if io.client(key).is_none() {
            // The connection has closed. Only the audit log needs this item, so don't wake the
            // thread.
            io.outbox.items.push(without_reply);
            return;
        }
        *has_output = true;
        let IoShared {
            watches,
            outbox,
            sampler,
            ..
        } = &mut **io;
        let before = outbox.bytes.len();
        if before > handle.max_outbox_bytes {
            Counters::inc(&self.shared.stats.counters.mailbox);
            let (why, flush) = (CloseReason::TooMuchToSend, false);
            let close = OutboxItem::Close { why, flush };
            let close = (key.slot, key.generation, close);
            outbox.items.extend([without_reply, close]);
            return;
        }
        let watcher = WatcherId(key.slot);
        let reader = Reader {
            session: ordered.session,
            ids: ordered.ids,
            watcher,
        };
        read::serve(
            state,
            watches,
            reader,
            ordered.xid,
            &ordered.request,
            &mut outbox.bytes,
        );
        let len = outbox.bytes.len() - before;
        outbox
            .items
            .push((key.slot, key.generation, OutboxItem::Reply { len }));
        self.work += work_budget::work_of(0, len, ordered.ids.len());
        if let Some(sampler) = sampler {
            // Sample only the reply's bytes: the I/O thread has already counted the request.
            sampler.offer(Load::bytes(len), |_| {
                source(ordered.session, admission::path_of(&ordered.request))
            });
        }
    }

    fn should_yield(&self) -> bool {
        self.work > COMMIT_WORK
    }

    fn connected(&mut self, conn: ConnId, response: &ConnectResponse) {
        self.handshake(conn, response);
    }

    fn close(&mut self, conn: ConnId, why: CloseReason) {
        // A request from a session that has moved isn't answered.
        if why == CloseReason::SessionMoved {
            self.reply(conn, &mut |_| {});
        }
        self.post(conn, |_| {}, |_| OutboxItem::Close { why, flush: true });
    }

    fn applied(
        &mut self,
        conn: Option<ConnId>,
        op: i32,
        header: &TxnHeader,
        code: ErrorCode,
        changes: &[Change],
    ) {
        tracing::trace!(op, zxid = %header.zxid, code = code.name(), "applied");
        if let Some(traces) = &self.shared.traces {
            traces.end(Step::Commit, SessionId(header.client_id), header.cxid);
        }
        self.applied += 1;
        self.work += APPLIED_WORK * changes.len().max(1);
        // Only the memory limit refuses transactions with this code.
        if code == ErrorCode::THROTTLED_OP {
            self.warn_of_memory();
        }
        if code == ErrorCode::QUOTA_EXCEEDED && conn.is_some() {
            self.warn_of_quota(header);
        }
        // The clock of another server may be ahead.
        if let Ok(took) = u64::try_from(self.wall.0.saturating_sub(header.time)) {
            self.propagation.add(took);
            if let Some(commits) = &mut self.commits {
                commits.add(took);
            }
            if took >= SLOW_COMMIT_MS
                && let Some(conn) = conn
            {
                let path = changes.first().map_or("", Change::path);
                let commit_ms = took;
                self.post(
                    conn,
                    |out| out.extend_from_slice(path.as_bytes()),
                    |len| OutboxItem::SlowCommit { len, commit_ms },
                );
            }
        }
        // An expiry is a closeSession without a cxid, which only clients' requests have. As in
        // Apache ZooKeeper, the leader counts expiries for the whole ensemble.
        let has_expired = op == op_code::CLOSE_SESSION && conn.is_none() && header.cxid == 0;
        if has_expired && self.role.is_proposer() {
            Counters::inc(&self.shared.stats.counters.stale_sessions_expired);
        }
    }

    fn role_changed(&mut self, role: Role, needs_read_index: bool) {
        let shared = self.shared;
        self.count_applied();
        shared
            .state
            .needs_read_index
            .store(needs_read_index, Ordering::Relaxed);
        *shared.ensemble.role.lock() = (role, shared.clock.now());
        shared.stats.reset_proposal_sizes();
        log_role(role);
        self.role = role;
        self.commits = commit_times(&shared.stats, role);
    }

    fn close_all(&mut self) {
        for (_, io, has_output) in &mut self.threads {
            *has_output |= io.close_sessions(CloseReason::NotServing);
        }
    }

    fn undecodable(&mut self, zxid: Zxid, what: &'static str) {
        fatal(&format!(
            "cannot decode the committed transaction {zxid}: {what}. Without it this server would \
             differ from the others, so it stops. Upgrade it to its leader's version, or restore \
             its data directory"
        ));
    }

    fn digest_mismatch(&mut self, zxid: Zxid, expected: u64, actual: u64) {
        Counters::inc(&self.shared.stats.counters.digest_mismatches_count);
        // Debug level only, because a mismatch repeats with every record. The replica loop logs a
        // warning.
        tracing::debug!(%zxid, expected, actual, "the digest of the tree differs from the one in the transaction");
    }
}

/// Whether a watch event of `len` bytes fits into an outbox that holds `queued` bytes. Long events
/// have a lower limit: one transaction on nodes with very long paths could otherwise fill all
/// outboxes, and exhaust a small server's memory.
fn has_room(shared: &Shared, handle: &IoHandle, queued: usize, len: usize) -> bool {
    let share = || shared.memory.limit() / 8 / shared.clients.io.len() as u64;
    queued + len <= handle.max_outbox_bytes && (len <= LONG_EVENT_BYTES || queued as u64 <= share())
}

fn commit_times(stats: &ServerStats, role: Role) -> Option<ValueBatcher<'_>> {
    match role {
        Role::Leading { .. } => Some(ValueBatcher::new(&stats.quorum_ack_latency)),
        Role::Learning { .. } => Some(ValueBatcher::new(&stats.commit_propagation_latency)),
        Role::Standalone | Role::Looking | Role::ReadOnly => None,
    }
}

fn log_role(role: Role) {
    match role {
        Role::Standalone => {}
        Role::ReadOnly => tracing::warn!(
            "still no leader: serving reads only, to clients that accept a read-only server"
        ),
        Role::Looking => tracing::warn!(
            "no leader: rejecting new clients, and holding back writes, until there is one"
        ),
        Role::Leading { epoch } => tracing::info!(epoch, "this server leads"),
        Role::Learning {
            leader,
            epoch,
            observer,
            ..
        } => tracing::info!(leader = leader.0, epoch, observer, "this server follows"),
    }
}
