//! The connections of an I/O thread whose requests have to wait.

use std::collections::BTreeSet;

use roo_proto::ids::Time;
use roo_replica::lease::Lease;
use roo_state::quota::SubtreeAccess;

/// The connections of an I/O thread that are delayed by a rate limit or by an outdated lease.
#[derive(Debug, Default)]
pub(crate) struct Delays {
    /// The rate-limited connections, as (time to resume, slot, generation).
    pub connections: BTreeSet<(Time, usize, u32)>,
    /// The slots of the connections that wait for a newer lease than `old_lease`.
    pub awaiting_lease: BTreeSet<usize>,
    pub old_lease: Option<Lease>,
    /// Whether some of them wait for the end of a partly applied transaction instead.
    pub awaits_transaction: bool,
    /// The tenants of the current request.
    pub(super) shares: Vec<TenantShare>,
}

/// A tenant that a request belongs to.
#[derive(Clone, Copy, Debug)]
pub(super) struct TenantShare {
    pub(super) tenant: usize,
    /// How many of the request's operations are the tenant's.
    pub(super) operations: u64,
    /// The most that the client may do in the tenant's subtree, over all these operations: one in a multi
    /// can change what the next one may do.
    pub(super) access: SubtreeAccess,
}
