//! Enforces the limits of tenants (subtrees or client identities with their own limits): decides
//! whether each request is served now, delayed or rejected.
//!
//! A request is charged to its tenants' rate limiters when it arrives, and is then delayed until
//! the rate allows it. The delay is capped at a third of the session timeout, the interval at which
//! idle clients ping, so that no session expires. A request that would need a longer delay is
//! served at that cap if it's small, and rejected otherwise. So a client can exceed its limit only
//! by about as much work as its pings cause, which are never limited. Neither are the renewals
//! with which a holder of a lock keeps its session's lease, unless they are too frequent.
//!
//! The list of delayed connections also has those that wait for a renewal of the server's *lease*:
//! the time for which it may serve clients without hearing from a leader.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use roo_base::limits;
use roo_proto::error_code::ErrorCode;
use roo_proto::ids::Time;
use roo_proto::jute::Reader;
use roo_proto::op_code;
use roo_proto::request::{self, MultiOp, MultiReadOp, Request, RequestHeader};
use roo_state::id_index::AclChecker;
use roo_state::quota::SubtreeAccess;
use roo_state::watch::WatcherId;

use crate::client::connection::{Connection, Delay};
use crate::client::context::ServeContext;
use crate::client::delays::TenantShare;
use crate::client::work_budget;
use crate::shared::tenants::{Limit, SMALL_BYTES, Tenant, Tenants, payer_of};

/// Counts one operation of the current request for a subtree tenant.
fn add_operation(
    shares: &mut Vec<TenantShare>,
    tenant: usize,
    access: impl FnOnce() -> SubtreeAccess,
) {
    if let Some(share) = shares.iter_mut().find(|share| share.tenant == tenant) {
        share.operations += 1;
        if share.access != SubtreeAccess::Write {
            share.access = share.access.max(access());
        }
    } else {
        shares.push(TenantShare {
            tenant,
            operations: 1,
            access: access(),
        });
    }
}

/// Calls `f` with the path of each operation in a request, or with "" if it has no path.
pub(super) fn each_path(op: i32, body: &[u8], max_length: usize, f: &mut dyn FnMut(&str)) {
    let decoded = match op {
        op_code::MULTI
        | op_code::MULTI_READ
        | op_code::SET_WATCHES
        | op_code::SET_WATCHES2
        | op_code::KEEPER_MULTI
        | op_code::KEEPER_MULTI_READ => request::decode(op, body, max_length).ok(),
        _ => None,
    };
    match &decoded {
        Some(Request::Multi(ops)) if !ops.is_empty() => {
            ops.iter().for_each(|op| f(path_in_multi(op)));
        }
        Some(Request::MultiRead(ops)) if !ops.is_empty() => ops.iter().for_each(|op| match op {
            MultiReadOp::GetData { path } | MultiReadOp::GetChildren { path } => {
                f(path.as_deref().unwrap_or_default());
            }
        }),
        Some(Request::KeeperMultiRead(reads)) if !reads.is_empty() => {
            reads.iter().for_each(|read| f(path_of(read)));
        }
        Some(Request::SetWatches(set_watches)) => set_watches.paths().for_each(f),
        Some(_) => f(""),
        // All other requests begin with their path, or with bytes that aren't a valid path.
        None => f(&Reader::new(body)
            .string()
            .ok()
            .flatten()
            .unwrap_or_default()),
    }
}

/// The path of an operation in a multi.
pub(super) fn path_in_multi<'r>(op: &'r MultiOp<'_>) -> &'r str {
    match op {
        MultiOp::Create(create) => create.path.as_deref().unwrap_or_default(),
        MultiOp::Delete { path, .. }
        | MultiOp::SetData { path, .. }
        | MultiOp::Check { path, .. } => path,
        MultiOp::Keeper(op) => op.path().unwrap_or_default(),
    }
}

/// The path of a read of one node's data or children; an empty one for other requests.
pub(crate) fn path_of<'r>(read: &'r Request<'_>) -> &'r str {
    match read {
        Request::GetData { path, .. }
        | Request::Exists { path, .. }
        | Request::GetChildren { path, .. } => path,
        Request::FilteredList(list) => &list.path,
        _ => "",
    }
}

/// The path on which a read sets a watch.
fn watched_path<'r>(request: &'r Request<'_>) -> Option<&'r str> {
    match request {
        Request::Exists { path, watch: true }
        | Request::GetData { path, watch: true }
        | Request::GetChildren {
            path, watch: true, ..
        } => Some(path),
        Request::FilteredList(list) if list.watch => Some(&list.path),
        Request::ChildrenPage(page) if page.watch => Some(&page.path),
        Request::AddWatch { path, .. } => path.as_deref(),
        _ => None,
    }
}

/// Whether an operation can set a new watch. For setWatches, see `has_restored_too_many`.
const fn may_watch(op: i32) -> bool {
    matches!(
        op,
        op_code::EXISTS
            | op_code::GET_DATA
            | op_code::GET_CHILDREN
            | op_code::GET_CHILDREN2
            | op_code::ADD_WATCH
            | op_code::FILTERED_LIST
            | op_code::FILTERED_LIST_WITH_DATA
            | op_code::CHILDREN_PAGE
            | op_code::KEEPER_MULTI_READ
    )
}

/// The maximum delay for a request of this connection.
pub(super) fn longest_wait_ms(conn: &Connection) -> u64 {
    let timeout_ms = conn.stats.timeout_ms.load(Ordering::Relaxed);
    (u64::try_from(timeout_ms).unwrap_or(0) / 3).min(limits::MAX_THROTTLE_DELAY_MS)
}

pub(super) const fn is_set_watches(op: i32) -> bool {
    matches!(op, op_code::SET_WATCHES | op_code::SET_WATCHES2)
}

/// What the limits of its tenants mean for a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Admission {
    Admitted,
    /// The request stays in the connection's input, and is checked again later.
    Delayed,
    /// The client gets an error.
    Rejected,
}

/// Delays a request. Closes the connection if the client has hung up.
fn postpone(conn: &mut Connection) -> Admission {
    if conn.socket.has_hung_up() {
        conn.kill();
    }
    Admission::Delayed
}

impl<'a> ServeContext<'a> {
    /// Applies the limits of the client's tenants to a request.
    pub(super) fn apply_tenant_limits(
        &mut self,
        tenants: &'a Arc<Tenants>,
        slot: u32,
        conn: &mut Connection,
        header: RequestHeader,
        body: &[u8],
    ) -> Admission {
        self.delays.shares.clear();
        let is_exempt = matches!(
            header.op,
            op_code::PING | op_code::CLOSE_SESSION | op_code::ADMIN
        );
        if is_exempt {
            return Admission::Admitted;
        }
        let rate_limit = &mut conn.waits.rate_limit;
        if rate_limit.is_delayed(self.now) {
            return postpone(conn);
        }
        if rate_limit.has_free_renewal(self.now) && request::is_renewal(header.op, body) {
            let timeout_ms = conn.stats.timeout_ms.load(Ordering::Relaxed).unsigned_abs();
            rate_limit.use_free_renewal(self.now, timeout_ms);
            return Admission::Admitted;
        }
        self.find_shares(tenants, slot, conn, header.op, body);
        // A request that was partly served or already delayed has been charged before.
        if conn.budget.has_partial_request() {
            return Admission::Admitted;
        }
        let is_over_limit = if let Some(delay) = conn.waits.rate_limit.end_delay() {
            delay.is_over_limit
        } else {
            // Only replies that the I/O thread produces are charged. So under a byte limit, a read
            // waits for earlier requests instead of following them to the replica thread.
            let is_queued_read = !conn.in_flight.is_empty() && !op_code::is_write(header.op);
            let has_byte_limit = |(it, _): (&Tenant, u64)| it.limits.bytes_per_second.is_some();
            if is_queued_read && self.tenants_of_request(tenants).any(has_byte_limit) {
                return Admission::Delayed;
            }
            let is_over_limit = self.is_over_limit(tenants, conn, header.op, body);
            if let Some(until) = self.charge_request(tenants, conn, header.op, body, is_over_limit)
            {
                let delay = Delay {
                    until,
                    is_over_limit,
                };
                conn.waits.rate_limit.begin_delay(delay);
                let entry = (until, slot as usize, conn.generation);
                self.delays.connections.insert(entry);
                return postpone(conn);
            }
            is_over_limit
        };
        if !is_over_limit {
            let Some((tenant, max)) = self.exceeded_watch_limit(tenants, slot, header.op, body)
            else {
                return Admission::Admitted;
            };
            tenant.usage.watches_refused.fetch_add(1, Ordering::Relaxed);
            self.warn(conn, tenant, "refused a watch", ("watches", max));
        }
        self.count_received(conn);
        self.refuse(slot, conn, header, ErrorCode::SYSTEM_ERROR);
        Admission::Rejected
    }

    /// The tenants of the current request, with their numbers of operations.
    fn tenants_of_request(&self, tenants: &'a Tenants) -> impl Iterator<Item = (&'a Tenant, u64)> {
        let shares = self.delays.shares.iter();
        shares.filter_map(move |share| Some((tenants.all.get(share.tenant)?, share.operations)))
    }

    /// Whether a request would exceed a rate by so much that it must be refused.
    fn is_over_limit(&self, tenants: &'a Tenants, conn: &Connection, op: i32, body: &[u8]) -> bool {
        // Never reject setWatches: the client assumes that these watches are still registered.
        if is_set_watches(op) {
            return false;
        }
        let longest_ms = longest_wait_ms(conn);
        let refusal = self
            .tenants_of_request(tenants)
            .find_map(|(tenant, operations)| {
                let is_large = tenant.limits.bytes_per_second.is_some()
                    && (body.len() as u64 > SMALL_BYTES
                        || work_budget::is_heavy(self.state, op, body));
                Some((
                    tenant,
                    tenant.exceeded_limit(self.now, operations, is_large, longest_ms)?,
                ))
            });
        if let Some((tenant, limit)) = refusal {
            tenant
                .usage
                .requests_refused
                .fetch_add(1, Ordering::Relaxed);
            self.warn(conn, tenant, "refused a large request", limit);
        }
        refusal.is_some()
    }

    /// Charges a request to its tenants. If they exceed a rate, returns until when to delay it. A
    /// request that will be rejected is delayed and charged like a small one, because the client
    /// may retry at once.
    fn charge_request(
        &self,
        tenants: &'a Tenants,
        conn: &Connection,
        op: i32,
        body: &[u8],
        is_over_limit: bool,
    ) -> Option<Time> {
        let now = self.now;
        let slowest = self.tenants_of_request(tenants).filter_map(|(tenant, _)| {
            let (wait_ms, limit) = tenant.required_delay(now)?;
            Some((wait_ms, limit, tenant))
        });
        let slowest = slowest.max_by_key(|(wait_ms, ..)| *wait_ms);
        let bytes = body.len() as u64;
        for (tenant, operations) in self.tenants_of_request(tenants) {
            if is_over_limit || is_set_watches(op) {
                tenant.charge(now, 1, bytes.min(SMALL_BYTES));
            } else {
                tenant.charge(now, operations, bytes);
            }
        }
        let (wait_ms, limit, tenant) = slowest?;
        let wait_ms = wait_ms.min(longest_wait_ms(conn));
        if wait_ms == 0 {
            return None;
        }
        let usage = &tenant.usage;
        usage.delayed.fetch_add(1, Ordering::Relaxed);
        usage.delayed_ms.fetch_add(wait_ms, Ordering::Relaxed);
        self.warn(conn, tenant, "throttled a client", limit);
        Some(now.after(Duration::from_millis(wait_ms)))
    }

    /// Charges the reply to a read, whose size is only known now.
    pub(super) fn charge_reply(&mut self, tenants: &Tenants, bytes: usize) {
        for share in self.delays.shares.drain(..) {
            if let Some(tenant) = tenants.all.get(share.tenant) {
                tenant.charge(self.now, 0, bytes as u64);
            }
        }
    }

    /// Finds the tenants that a request belongs to. The superuser has none.
    fn find_shares(
        &mut self,
        tenants: &Arc<Tenants>,
        slot: u32,
        conn: &mut Connection,
        op: i32,
        body: &[u8],
    ) {
        if let Some(membership) = conn.identity.update_membership(tenants) {
            let identity_tenants = Arc::clone(&membership.identity_tenants);
            self.io
                .watches
                .assign_meters(WatcherId(slot), identity_tenants);
        }
        let membership = conn.identity.membership();
        let Some(membership) = membership.filter(|cached| !cached.is_superuser) else {
            return;
        };
        // A long setWatches is served in steps, and decoding it again for each step would be slow.
        if is_set_watches(op) && conn.budget.has_partial_request() {
            return;
        }
        let (state, shares) = (self.state, &mut self.delays.shares);
        let (mut operations, client) = (0, AclChecker::new(state, conn.identity.ids()));
        each_path(op, body, self.config.max_record_bytes(), &mut |path| {
            operations += 1;
            if let Some((root, tenant)) = tenants.subtree_of(state, path) {
                add_operation(shares, tenant, || state.subtree_access(root, path, &client));
            }
        });
        shares.retain_mut(|share| {
            let Some(payer) = payer_of(share.tenant, share.access) else {
                return false;
            };
            if let Some(meters) = self.io.watches.meters() {
                meters.admit(WatcherId(slot), share.tenant, payer);
            }
            share.tenant = payer;
            true
        });
        let is_too_long = op == op_code::MULTI_READ && operations > state.rules.reads.max_ops;
        if is_too_long || is_set_watches(op) {
            // Neither an oversized multiRead nor a setWatches reads any data in the subtrees.
            shares.clear();
            operations = 1;
        }
        shares.extend(
            membership
                .identity_tenants
                .iter()
                .map(|tenant| TenantShare {
                    tenant: *tenant,
                    operations: operations as u64,
                    access: SubtreeAccess::Write,
                }),
        );
    }

    /// The tenant whose watch limit this request would exceed, and that limit.
    fn exceeded_watch_limit(
        &mut self,
        tenants: &'a Tenants,
        slot: u32,
        op: i32,
        body: &[u8],
    ) -> Option<(&'a Tenant, u64)> {
        let watches = &mut self.io.watches;
        if watches.meters().is_none() || !may_watch(op) {
            return None;
        }
        tenants.publish_watch_counts(self.io_index, watches);
        let request = request::decode(op, body, self.config.max_record_bytes()).ok()?;
        let reads = match &request {
            Request::KeeperMultiRead(reads) => reads.as_slice(),
            one => std::slice::from_ref(one),
        };
        let paths = reads.iter().filter_map(watched_path);
        let new_watches = paths.filter(|path| !watches.has_watch(WatcherId(slot), path));
        let new_watches = new_watches.count() as u64;
        let all = self.tenants_of_request(tenants);
        let mut limited = all.filter_map(|(tenant, operations)| {
            Some((tenant, tenant.limits.watches?, new_watches.min(operations)))
        });
        let full = limited.find(|(tenant, max, added)| {
            *added > 0 && (tenant.usage.watches() as u64).saturating_add(*added) > *max
        });
        full.map(|(tenant, max, _)| (tenant, max))
    }

    /// Whether a setWatches has taken one of the connection's tenants beyond its limit. A resumed session
    /// may exceed it: the clients of all other servers may have moved here, and its own previous connection
    /// may still count.
    pub(super) fn has_restored_too_many(&mut self, slot: u32, conn: &Connection) -> bool {
        let Some(tenants) = self.tenants else {
            return false;
        };
        tenants.publish_watch_counts(self.io_index, &mut self.io.watches);
        let servers = || self.shared.ensemble.active.lock().members.len().max(1) as u64;
        let is_resumed = conn.session.is_resumed();
        let factor = if is_resumed { servers() + 1 } else { 1 };
        let full = self.io.watches.meters().and_then(|meters| {
            let own = meters
                .meters_of(WatcherId(slot))
                .filter_map(|it| tenants.all.get(it));
            own.filter_map(|tenant| Some((tenant, tenant.limits.watches?)))
                .find(|(tenant, max)| tenant.usage.watches() as u64 > max.saturating_mul(factor))
        });
        if let Some((tenant, max)) = full {
            tenant.usage.watches_refused.fetch_add(1, Ordering::Relaxed);
            self.warn(
                conn,
                tenant,
                "closed a client that restores too many watches",
                ("watches", max),
            );
        }
        full.is_some()
    }

    fn warn(&self, conn: &Connection, tenant: &Tenant, what: &str, limit: Limit) {
        if tenant.usage.warning.is_due(self.now) {
            let (name, value) = limit;
            let user = conn.client().users();
            let (subject, path) = if tenant.client.is_some() {
                (tenant.name.as_str(), None)
            } else {
                ("a subtree", Some(tenant.name.as_str()))
            };
            tracing::warn!(
                client = %conn.peer,
                session = %conn.session,
                user,
                path,
                "{what}: {} is limited to {name}={value}",
                subject.escape_debug()
            );
        }
    }
}
