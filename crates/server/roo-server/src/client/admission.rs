//! Applies the limits of tenants to each request: whether it's served now, later or not at all.
//!
//! A request pays when it arrives, and then waits until it would have been its turn. So connections
//! of the same tenant take turns. A wait never takes more than a third of the session timeout, the
//! interval at which idle clients send pings, so no session is lost. A request whose turn is later than
//! that is only served if it's small, so what a client can do beyond its limit costs little more than
//! the pings that nobody limits.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use roo_base::limits;
use roo_proto::acl::Id;
use roo_proto::error_code::ErrorCode;
use roo_proto::ids::Time;
use roo_proto::jute::Reader;
use roo_proto::op_code;
use roo_proto::request::{self, MultiOp, MultiReadOp, Request, RequestHeader};
use roo_replica::lease::Lease;
use roo_state::watch::WatcherId;

use crate::client::connection::{Connection, Phase};
use crate::client::serving::Round;
use crate::client::work_budget;
use crate::shared::tenants::{Limit, SMALL_BYTES, Tenant, Tenants, is_superuser};

/// The tenants of a connection, as far as its identities decide.
#[derive(Debug)]
pub struct Membership {
    tenants: Arc<Tenants>,
    ids: Arc<[Id]>,
    own: Arc<[usize]>,
    is_superuser: bool,
}

impl Membership {
    fn of(tenants: &Arc<Tenants>, ids: &Arc<[Id]>) -> Self {
        let is_superuser = is_superuser(ids);
        Self {
            tenants: Arc::clone(tenants),
            ids: Arc::clone(ids),
            own: if is_superuser {
                Arc::from([])
            } else {
                tenants.of_client(ids)
            },
            is_superuser,
        }
    }
}

/// A tenant that a request belongs to.
#[derive(Clone, Copy, Debug)]
struct TenantShare {
    tenant: usize,
    /// How many of the request's operations are the tenant's.
    operations: u64,
    /// Whether the client may use the tenant's limits for any of them. The others count too then,
    /// because an operation in a multi can change what the next one may do.
    is_permitted: bool,
}

/// What an I/O thread keeps to slow clients down.
#[derive(Debug, Default)]
pub struct Delays {
    /// The connections that wait, with slot and generation, and when to continue.
    pub connections: BTreeSet<(Time, usize, u32)>,
    /// The slots of the connections that wait for a newer lease than `old_lease`.
    pub awaiting_lease: BTreeSet<usize>,
    pub old_lease: Option<Lease>,
    /// The tenants of the current request.
    shares: Vec<TenantShare>,
}

/// Adds an operation to the share of a subtree.
fn add(shares: &mut Vec<TenantShare>, tenant: usize, is_permitted: impl FnOnce() -> bool) {
    if let Some(share) = shares.iter_mut().find(|share| share.tenant == tenant) {
        share.operations += 1;
        share.is_permitted = share.is_permitted || is_permitted();
    } else {
        shares.push(TenantShare {
            tenant,
            operations: 1,
            is_permitted: is_permitted(),
        });
    }
}

/// Passes the path of each operation to `f`; an empty one if it has none.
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
        Some(Request::SetWatches(again)) => again.paths().for_each(f),
        Some(_) => f(""),
        // Others begin with the path, or with something that can't be one.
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
fn watched<'r>(request: &'r Request<'_>) -> Option<&'r str> {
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

/// Whether an operation can set a watch. Those that a client registers again after reconnecting are
/// always accepted.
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

/// The longest time that a request of this connection waits.
fn longest_wait_ms(conn: &Connection) -> u64 {
    let timeout_ms = conn.stats.timeout_ms.load(Ordering::Relaxed);
    (u64::try_from(timeout_ms).unwrap_or(0) / 3).min(limits::RATE_DEBT_MS)
}

pub(super) const fn is_set_watches(op: i32) -> bool {
    matches!(op, op_code::SET_WATCHES | op_code::SET_WATCHES2)
}

/// Lets a request wait. If its client has gone, closes the connection instead.
fn postpone(conn: &mut Connection) -> Option<bool> {
    if conn.hung_up {
        conn.phase = Phase::Dead;
    }
    Some(false)
}

impl<'a> Round<'a> {
    /// Applies the limits of the client's tenants to a request. Returns `None` if it's served now,
    /// false if it must wait, and true if it was refused.
    pub(super) fn limit(
        &mut self,
        tenants: &'a Arc<Tenants>,
        slot: u32,
        conn: &mut Connection,
        header: RequestHeader,
        body: &[u8],
    ) -> Option<bool> {
        self.delays.shares.clear();
        let is_exempt = matches!(
            header.op,
            op_code::PING | op_code::CLOSE_SESSION | op_code::ADMIN
        );
        if is_exempt {
            return None;
        }
        if conn.delayed_until.is_some_and(|until| self.now < until) {
            return postpone(conn);
        }
        self.find_shares(tenants, slot, conn, header.op, body);
        // A request that has waited, or was served in part, has paid already.
        if conn.budget.is_within_request() {
            return None;
        }
        if conn.delayed_until.take().is_none() {
            // Only the replies that this thread makes are charged.
            let is_behind = !conn.in_flight.is_empty() && !op_code::is_write(header.op);
            let counts_bytes = |(it, _): (&Tenant, u64)| it.limits.bytes_per_second.is_some();
            if is_behind && self.tenants_of_request(tenants).any(counts_bytes) {
                return Some(false);
            }
            if let Some(waits) = self.pay(tenants, slot, conn, header.op, body) {
                return Some(waits);
            }
        }
        if !std::mem::take(&mut conn.is_over_limit) {
            let (tenant, max) = self.full_of_watches(tenants, slot, header.op, body)?;
            tenant.usage.watches_refused.fetch_add(1, Ordering::Relaxed);
            self.warn(conn, tenant, "refused a watch", ("watches", max));
        }
        self.received(conn);
        self.refuse(slot, conn, header, ErrorCode::THROTTLED_OP);
        Some(true)
    }

    /// The tenants of the current request, with their numbers of operations.
    fn tenants_of_request(&self, tenants: &'a Tenants) -> impl Iterator<Item = (&'a Tenant, u64)> {
        let shares = self.delays.shares.iter();
        shares.filter_map(move |share| Some((tenants.all.get(share.tenant)?, share.operations)))
    }

    /// Whether a request would exceed a rate by so much that it must be refused.
    fn is_over_limit(&self, tenants: &'a Tenants, conn: &Connection, op: i32, body: &[u8]) -> bool {
        // The client believes that it has these watches.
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
                    tenant.refusal(self.now, operations, is_large, longest_ms)?,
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

    /// Charges a request to its tenants. Returns false if it must wait. A refusal waits and is charged
    /// like a small request, because the client may try again at once.
    fn pay(
        &mut self,
        tenants: &'a Tenants,
        slot: u32,
        conn: &mut Connection,
        op: i32,
        body: &[u8],
    ) -> Option<bool> {
        let now = self.now;
        conn.is_over_limit = self.is_over_limit(tenants, conn, op, body);
        let slowest = self.tenants_of_request(tenants).filter_map(|(tenant, _)| {
            let (wait_ms, limit) = tenant.wait(now)?;
            Some((wait_ms, limit, tenant))
        });
        let slowest = slowest.max_by_key(|(wait_ms, ..)| *wait_ms);
        let bytes = body.len() as u64;
        for (tenant, operations) in self.tenants_of_request(tenants) {
            if conn.is_over_limit || is_set_watches(op) {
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
        self.warn(conn, tenant, "slowed down a client", limit);
        let until = now.after(Duration::from_millis(wait_ms));
        conn.delayed_until = Some(until);
        self.delays
            .connections
            .insert((until, slot as usize, conn.generation));
        postpone(conn)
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
        let is_known = conn.membership.as_ref().is_some_and(|known| {
            Arc::ptr_eq(&known.tenants, tenants) && Arc::ptr_eq(&known.ids, &conn.ids)
        });
        if !is_known {
            let membership = Membership::of(tenants, &conn.ids);
            let own = Arc::clone(&membership.own);
            self.io.watches.assign_meters(WatcherId(slot), own);
            conn.membership = Some(Box::new(membership));
        }
        let membership = conn.membership.as_deref();
        let Some(membership) = membership.filter(|known| !known.is_superuser) else {
            return;
        };
        // Decoding it again for each of its parts would take long.
        if is_set_watches(op) && conn.budget.is_within_request() {
            return;
        }
        let (state, shares) = (self.state, &mut self.delays.shares);
        let mut operations = 0;
        each_path(op, body, self.config.max_record_bytes(), &mut |path| {
            operations += 1;
            if let Some((top, tenant)) = tenants.subtree_of(state, path) {
                add(shares, tenant, || {
                    state.may_use_subtree(top, path, &conn.ids)
                });
            }
        });
        shares.retain(|share| share.is_permitted);
        if let Some(meters) = self.io.watches.meters() {
            for share in &*shares {
                meters.admit(WatcherId(slot), share.tenant);
            }
        }
        let is_too_long = op == op_code::MULTI_READ && operations > state.rules.reads.max_ops;
        if is_too_long || is_set_watches(op) {
            // Neither reads anything in the subtrees.
            shares.clear();
            operations = 1;
        }
        shares.extend(membership.own.iter().map(|tenant| TenantShare {
            tenant: *tenant,
            operations: operations as u64,
            is_permitted: true,
        }));
    }

    /// The tenant that would have more watches than it may have, if the request sets new ones.
    fn full_of_watches(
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
        tenants.show_watches(self.io_index, watches);
        let request = request::decode(op, body, self.config.max_record_bytes()).ok()?;
        let reads = match &request {
            Request::KeeperMultiRead(reads) => reads.as_slice(),
            one => std::slice::from_ref(one),
        };
        let paths = reads.iter().filter_map(watched);
        let new = paths.filter(|path| !watches.has_watch(WatcherId(slot), path));
        let new = new.count() as u64;
        let all = self.tenants_of_request(tenants);
        let mut limited = all.filter_map(|(tenant, operations)| {
            Some((tenant, tenant.limits.watches?, new.min(operations)))
        });
        let full = limited.find(|(tenant, max, more)| {
            *more > 0 && (tenant.usage.watches() as u64).saturating_add(*more) > *max
        });
        full.map(|(tenant, max, _)| (tenant, max))
    }

    fn warn(&self, conn: &Connection, tenant: &Tenant, what: &str, limit: Limit) {
        if tenant.usage.warning.is_due(self.now) {
            let (name, value) = limit;
            let user = conn.client().users();
            tracing::warn!(
                client = %conn.peer,
                session = %conn.session,
                user,
                "{what}: {} may have {name}={value}",
                tenant.name.escape_debug()
            );
        }
    }
}
