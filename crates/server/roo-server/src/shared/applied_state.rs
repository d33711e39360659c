//! The state (tree and sessions) to which committed transactions are applied, and the rules for
//! locking it.
//!
//! - Lock the state before the data of an I/O thread (`shared::io_handle`), never after it.
//! - The replica thread locks the state for writing once per batch of commits, together with the
//!   data of each I/O thread.
//! - An I/O thread locks the state for reading, and its own data, once per round: it first takes
//!   what is in its outbox, then serves reads. So a client always gets a watch event before a reply
//!   that shows the change.

use std::ops::Deref;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use parking_lot::{RwLock, RwLockReadGuard, RwLockWriteGuard};
use roo_proto::ids::Time;
use roo_replica::lease::Lease;
use roo_state::state::State;

/// How often a thread checks whether a partly applied transaction is complete.
const TRANSACTION_POLL: Duration = Duration::from_millis(2);

/// Returns the guard, unless a transaction is partly applied. In that case, unlocks and pauses.
fn if_complete<G: Deref<Target = State>>(state: G) -> Option<G> {
    if !state.is_mid_transaction() {
        return Some(state);
    }
    drop(state);
    std::thread::park_timeout(TRANSACTION_POLL);
    None
}

#[derive(Debug)]
pub struct AppliedState {
    state: RwLock<State>,
    generation: AtomicU64,
    /// Whether the leader must confirm reads of the tree. Changes only under the lock.
    pub(crate) needs_read_index: AtomicBool,
    /// See [`roo_replica::Replica::is_stale`].
    pub(crate) is_stale: AtomicBool,
    /// The fields `since` and `max_ms` of the replica's [`Lease`].
    lease: [AtomicU64; 2],
}

impl AppliedState {
    #[must_use]
    pub(crate) const fn new(state: State) -> Self {
        Self {
            state: RwLock::new(state),
            generation: AtomicU64::new(0),
            needs_read_index: AtomicBool::new(false),
            is_stale: AtomicBool::new(false),
            lease: [
                AtomicU64::new(Lease::UNLIMITED.since.0),
                AtomicU64::new(Lease::UNLIMITED.max_ms),
            ],
        }
    }

    /// For how long clients may be served from this state.
    pub(crate) fn lease(&self) -> Lease {
        let [since, max_ms] = self.lease.each_ref().map(|it| it.load(Ordering::Relaxed));
        Lease {
            since: Time(since),
            max_ms,
        }
    }

    pub(crate) fn set_lease(&self, lease: Lease) {
        if self.lease() != lease {
            self.lease[0].store(lease.since.0, Ordering::Relaxed);
            self.lease[1].store(lease.max_ms, Ordering::Relaxed);
        }
    }

    /// Locks the state for reading, between two transactions.
    pub fn read(&self) -> RwLockReadGuard<'_, State> {
        loop {
            if let Some(state) = if_complete(self.state.read()) {
                return state;
            }
        }
    }

    /// Like [`Self::read`], but gives up after `timeout`.
    pub fn read_within(&self, timeout: Duration) -> Option<RwLockReadGuard<'_, State>> {
        let deadline = Instant::now() + timeout;
        loop {
            let state = if_complete(self.state.try_read_until(deadline)?);
            if state.is_some() || Instant::now() >= deadline {
                return state;
            }
        }
    }

    /// Locks the state for writing, between two transactions.
    pub fn write(&self) -> RwLockWriteGuard<'_, State> {
        loop {
            if let Some(state) = if_complete(self.state.write()) {
                return state;
            }
        }
    }

    /// Like [`Self::read`], for callers that handle [`State::is_mid_transaction`] themselves.
    pub(crate) fn read_any_time(&self) -> RwLockReadGuard<'_, State> {
        self.state.read()
    }

    /// Like [`Self::write`], for callers that handle [`State::is_mid_transaction`] themselves.
    pub(crate) fn write_any_time(&self) -> RwLockWriteGuard<'_, State> {
        self.state.write()
    }

    /// Replaces the whole state. Snapshots of the old one can't be finished.
    pub(crate) fn replace(&self, state: State) {
        let mut current = self.state.write();
        self.generation.fetch_add(1, Ordering::SeqCst);
        let old = std::mem::replace(&mut *current, state);
        drop(current);
        // Drop the old state after unlocking: that takes seconds for a large tree, and heartbeats
        // need the lock.
        drop(old);
    }

    /// Counts how often the state was replaced. Changes only under the lock.
    pub fn generation(&self) -> u64 {
        self.generation.load(Ordering::SeqCst)
    }
}
