//! The limits of tenants, and the connections that wait for them or for a lease.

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
    /// Takes over changed limits.
    pub(super) fn update_tenants(&mut self, state: &State, own: &mut IoShared) {
        let shared = &self.shared;
        let registry = &shared.clients.tenants;
        let had_limits = !self.tenants.is_empty();
        registry.update(&mut self.tenants, shared, state, (self.index, own));
        if had_limits && self.tenants.is_empty() {
            // Nothing else would reset these. The connections continue when their time has come.
            for (_, conn) in &mut self.connections {
                (conn.delayed_until, conn.is_over_limit) = (None, false);
            }
        }
    }

    /// Notes the number and the size of this thread's watches, and reports refused ones.
    pub(super) fn count_watches(&mut self, own: &mut IoShared) {
        if let Some((WatcherId(slot), count)) = own.watches.take_refused() {
            Counters::add(&self.shared.stats.counters.watches, count);
            if let Some(conn) = self.connections.get(slot as usize) {
                report_watch(&self.shared, conn, self.shared.clock.now());
            }
        }
        self.watch_bytes = own.watches.bytes();
        self.tenants.show_watches(self.index, &mut own.watches);
    }

    /// How long until the next of these connections continues.
    pub(super) fn next_delay(&self) -> Option<Duration> {
        if !self.delays.awaiting_lease.is_empty() {
            return Some(LEASE_POLL);
        }
        let (until, ..) = self.delays.connections.first()?;
        let left_ms = until.millis_since(self.shared.clock.now());
        Some(Duration::from_millis(left_ms))
    }

    /// Continues the connections whose time has come.
    pub(super) fn end_delays(&mut self, now: Time) {
        let is_renewed = |old: &mut Lease| *old != self.shared.state.lease();
        if self.delays.old_lease.take_if(is_renewed).is_some() {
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
