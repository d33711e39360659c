//! Keeps an I/O thread's tenant limits up to date, and resumes the connections that were delayed by
//! a rate limit or by waiting for the leader to renew this server's lease.
//!
//! A *tenant* is a subtree or client identity with its own limits. The *lease* is the time for
//! which this server may serve clients without hearing from a leader.

use std::time::Duration;

use roo_proto::ids::Time;
use roo_replica::lease::Lease;
use roo_state::state::State;
use roo_state::watch::WatcherId;
use roo_telemetry::counters::Counters;

use super::Sockets;
use crate::client::limit_warnings::report_watch;
use crate::shared::io_handle::IoShared;

/// Time between two checks of the lease while connections wait for its renewal.
const LEASE_POLL: Duration = Duration::from_millis(5);

impl Sockets {
    /// Switches to the current tenant limits, if they have changed.
    pub(super) fn update_tenants(&mut self, state: &State, io_shared: &mut IoShared) {
        let shared = &self.shared;
        let registry = &shared.clients.tenants;
        let had_limits = !self.tenants.is_empty();
        registry.update(&mut self.tenants, shared, state, (self.index, io_shared));
        if had_limits && self.tenants.is_empty() {
            // Without limits, nothing else ends the delays. `resume_delayed` still wakes the
            // connections at their scheduled time.
            for (_, conn) in &mut self.connections {
                conn.waits.rate_limit.end_delay();
            }
        }
    }

    /// Updates the count and memory usage of this thread's watches, and reports rejected watches.
    pub(super) fn count_watches(&mut self, io_shared: &mut IoShared) {
        if let Some((WatcherId(slot), count)) = io_shared.watches.take_refused() {
            Counters::add(&self.shared.stats.counters.watches, count);
            if let Some(conn) = self.connections.get(slot as usize) {
                report_watch(&self.shared, conn, self.shared.clock.now());
            }
        }
        io_shared.watches.shrink();
        self.watch_bytes = io_shared.watches.bytes();
        self.tenants
            .publish_watch_counts(self.index, &mut io_shared.watches);
    }

    /// The time until `resume_delayed` must run again; `None` if no connection is delayed.
    pub(super) fn next_delay(&self) -> Option<Duration> {
        if !self.delays.awaiting_lease.is_empty() {
            return Some(LEASE_POLL);
        }
        let (until, ..) = self.delays.connections.first()?;
        let left_ms = until.millis_since(self.shared.clock.now());
        Some(Duration::from_millis(left_ms))
    }

    /// Resumes the connections whose delay has ended, or for which the lease has been renewed.
    pub(super) fn resume_delayed(&mut self, now: Time) {
        let is_renewed = |old: &mut Lease| *old != self.shared.state.lease();
        let is_renewed = self.delays.old_lease.take_if(is_renewed).is_some();
        if std::mem::take(&mut self.delays.awaits_transaction) || is_renewed {
            for slot in std::mem::take(&mut self.delays.awaiting_lease) {
                self.enqueue(slot);
            }
        }
        while let Some((until, slot, generation)) = self.delays.connections.first().copied()
            && until <= now
        {
            self.delays.connections.pop_first();
            let conn = self.connections.get(slot);
            if conn.is_some_and(|conn| conn.generation == generation) {
                self.enqueue(slot);
            }
        }
    }
}
