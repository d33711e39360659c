//! Limits for tenants: applications that share this server with others. A tenant is a subtree whose
//! quota has [`ServiceLimits`], or the clients with an identity that the configuration limits.
//!
//! If a tenant exceeds a rate limit, its requests are delayed in their connections' input buffers
//! (see `client::admission`). If it reaches its watch limit, reads that would set another watch are
//! rejected. Clients that may only read a subtree are a tenant of their own, with the same limits, and
//! those without any permission don't count.
//!
//! Each server counts only what its own clients do. Limits that the whole ensemble must keep are
//! checked by `roo_state::quota` when a write is prepared.

mod rate;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

use parking_lot::Mutex;
use roo_base::limits;
use roo_base::log_limiter::LogLimiter;
use roo_config::client_limits::ClientLimit;
use roo_proto::acl::Id;
use roo_proto::ids::Time;
use roo_proto::quota::ServiceLimits;
use roo_state::access;
use roo_state::id_index::AclChecker;
use roo_state::quota::SubtreeAccess;
use roo_state::state::State;
use roo_state::watch::{Meters, WatchTable, WatcherId};
use roo_telemetry::counters::Counters;

use crate::shared::Shared;
use crate::shared::io_handle::IoShared;
use rate::Rate;

/// The clients of this server that share limits.
#[derive(Debug)]
pub struct Tenant {
    /// The path of its subtree, or its name in the configuration.
    pub name: String,
    /// The identity of its clients, unless it's a subtree.
    pub client: Option<Id>,
    pub limits: ServiceLimits,
    pub usage: Arc<Usage>,
}

/// What a tenant has used. It outlives changes of the limits.
#[derive(Debug, Default)]
pub struct Usage {
    pub requests: AtomicU64,
    /// Bytes of its requests, and of replies to its reads.
    pub bytes: AtomicU64,
    /// The number of requests that were delayed.
    pub delayed: AtomicU64,
    pub delayed_ms: AtomicU64,
    pub watches_refused: AtomicU64,
    /// Large requests refused because they would have exceeded a rate.
    pub requests_refused: AtomicU64,
    /// The watches that each I/O thread has counted.
    watches: Box<[AtomicUsize]>,
    request_rate: Rate,
    byte_rate: Rate,
    pub(crate) warning: LogLimiter,
}

impl Usage {
    fn new(io_threads: usize) -> Self {
        Self {
            watches: (0..io_threads).map(|_| AtomicUsize::new(0)).collect(),
            ..Self::default()
        }
    }

    /// The watches of all threads.
    #[must_use]
    pub fn watches(&self) -> usize {
        let counts = self.watches.iter();
        counts.map(|count| count.load(Ordering::Relaxed)).sum()
    }
}

/// What precedes the path of a subtree in the name of its readers.
const READERS_PREFIX: &str = "readers:";

/// The name and the value of a limit.
pub(crate) type Limit = (&'static str, u64);

/// The maximum size of a small request or reply. A small request is never rejected for exceeding a
/// rate: it's served after the maximum delay.
pub(crate) const SMALL_BYTES: u64 = limits::LIGHT_DATA_BYTES as u64;

impl Tenant {
    /// The limit because of which a request must be rejected, if any. The request can be delayed by
    /// at most `max_delay_ms`. `is_large` says whether it or its reply exceeds `SMALL_BYTES`.
    pub(crate) fn exceeded_limit(
        &self,
        now: Time,
        operations: u64,
        is_large: bool,
        max_delay_ms: u64,
    ) -> Option<Limit> {
        let Self { limits, usage, .. } = self;
        let [requests, bytes, _] = ServiceLimits::NAMES;
        let needs_longer_delay = |rate: &Rate| rate.wait_ms(now) > max_delay_ms;
        let too_many = limits.requests_per_second.filter(|per_second| {
            let max_operations = per_second.saturating_mul(limits::MAX_THROTTLE_DELAY_MS / 1000);
            operations > max_operations
                || (operations > 1 && needs_longer_delay(&usage.request_rate))
        });
        let too_large = limits
            .bytes_per_second
            .filter(|_| is_large && needs_longer_delay(&usage.byte_rate));
        let too_many = too_many.map(|limit| (requests, limit));
        too_many.or(too_large.map(|limit| (bytes, limit)))
    }

    /// How long the next request must wait in ms, and the limit that it waits for.
    pub(crate) fn required_delay(&self, now: Time) -> Option<(u64, Limit)> {
        let Self { limits, usage, .. } = self;
        let [requests, bytes, _] = ServiceLimits::NAMES;
        let rates = [
            (requests, limits.requests_per_second, &usage.request_rate),
            (bytes, limits.bytes_per_second, &usage.byte_rate),
        ];
        let waits = rates
            .into_iter()
            .filter_map(|(name, limit, rate)| Some((rate.wait_ms(now), (name, limit?))));
        waits.max_by_key(|(wait_ms, _)| *wait_ms)
    }

    pub(crate) fn charge(&self, now: Time, requests: u64, bytes: u64) {
        let Self { limits, usage, .. } = self;
        usage.requests.fetch_add(requests, Ordering::Relaxed);
        usage.bytes.fetch_add(bytes, Ordering::Relaxed);
        if let Some(per_second) = limits.requests_per_second {
            usage.request_rate.charge(now, requests, per_second, 1);
        }
        if let Some(per_second) = limits.bytes_per_second {
            usage.byte_rate.charge(now, bytes, per_second, SMALL_BYTES);
        }
    }
}

/// Change counters for the inputs of [`Tenants`]: the settings, the quotas, and replacements of the
/// whole state.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Version {
    settings: u64,
    state: u64,
    quotas: u64,
}

/// The set of tenants and their limits. It's rebuilt whenever a limit changes.
#[derive(Debug, Default)]
pub struct Tenants {
    version: Version,
    pub(crate) all: Vec<Tenant>,
    /// The index in `all` of each subtree tenant, by its root path. Its readers have the next one.
    pub(crate) subtrees: BTreeMap<Arc<str>, usize>,
    /// The identity of each client tenant, with its index in `all`.
    clients: Vec<(Id, usize)>,
}

impl Tenants {
    /// All tenants, except for a subtree's readers if there have been none.
    pub fn iter(&self) -> impl Iterator<Item = &Tenant> {
        let is_used =
            |it: &Tenant| it.usage.requests.load(Ordering::Relaxed) > 0 || it.usage.watches() > 0;
        self.all
            .iter()
            .filter(move |it| !it.name.starts_with(READERS_PREFIX) || is_used(it))
    }

    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.all.is_empty()
    }

    /// The indexes of the tenants that match any of `ids`.
    pub(crate) fn of_client(&self, ids: &[Id]) -> Arc<[usize]> {
        let matching = self
            .clients
            .iter()
            .filter(|(tenant_id, _)| matches_identity(tenant_id, ids));
        matching.map(|(_, index)| *index).collect()
    }

    /// The root path and the index of the tenant whose subtree contains `path`.
    pub(crate) fn subtree_of<'s>(&self, state: &'s State, path: &str) -> Option<(&'s str, usize)> {
        let root = state.enforced_quota(path)?;
        Some((root, *self.subtrees.get(root)?))
    }

    /// Sets up per-tenant watch counters on the I/O thread `io`, or removes them if no tenant has a
    /// watch limit.
    fn configure_watch_meters(&self, state: &State, io: usize, io_shared: &mut IoShared) {
        let IoShared {
            watches, clients, ..
        } = io_shared;
        let meter_of = |WatcherId(slot), path: &str| {
            let client = clients
                .get(slot as usize)
                .filter(|it| !is_superuser(&it.ids))?;
            let (root, tenant) = self.subtree_of(state, path)?;
            payer_of(
                tenant,
                state.subtree_access(root, path, &AclChecker::new(state, &client.ids)),
            )
        };
        let mut tenants = self.all.iter();
        let is_needed = tenants.any(|tenant| tenant.limits.watches.is_some());
        let meters = || Meters::new(self.all.len(), self.subtrees.clone());
        watches.set_meters(is_needed.then(meters), meter_of);
        if is_needed {
            self.publish_watch_counts(io, watches);
        } else {
            let published = self
                .all
                .iter()
                .filter_map(|tenant| tenant.usage.watches.get(io));
            published.for_each(|count| count.store(0, Ordering::Relaxed));
        }
    }

    /// Publishes the per-tenant watch counts of the I/O thread `io` to the other threads.
    pub fn publish_watch_counts(&self, io: usize, watches: &mut WatchTable) {
        let Some(meters) = watches.meters() else {
            return;
        };
        if !meters.take_changed() {
            return;
        }
        for (tenant, count) in self.all.iter().zip(meters.counts()) {
            if let Some(published) = tenant.usage.watches.get(io) {
                published.store(*count, Ordering::Relaxed);
            }
        }
    }
}

/// The index of the tenant that pays for a client in the subtree of the tenant `owner`.
pub(crate) const fn payer_of(owner: usize, access: SubtreeAccess) -> Option<usize> {
    match access {
        SubtreeAccess::Write => Some(owner),
        SubtreeAccess::ReadOnly => Some(owner + 1),
        SubtreeAccess::None => None,
    }
}

pub(crate) fn is_superuser(ids: &[Id]) -> bool {
    ids.iter().any(|id| id.scheme == "super")
}

fn matches_identity(tenant_id: &Id, ids: &[Id]) -> bool {
    let mut ids = ids.iter();
    match tenant_id.scheme.as_str() {
        "world" => true,
        "ip" => ids.any(|id| id.scheme == "ip" && access::address_matches(&id.id, &tenant_id.id)),
        _ => ids.any(|id| id == tenant_id),
    }
}

/// The current tenants, shared by all threads.
#[derive(Debug, Default)]
pub struct TenantRegistry {
    settings_version: AtomicU64,
    clients: Mutex<Vec<ClientLimit>>,
    current: Mutex<Arc<Tenants>>,
    /// Rate-limits the warning about writes that exceed a quota.
    pub quota_warning: LogLimiter,
}

impl TenantRegistry {
    /// Creates a registry with the client limits from the configuration. The first [`Self::update`]
    /// adds the limits of subtrees.
    #[must_use]
    pub fn new(clients: &[ClientLimit]) -> Self {
        let registry = Self::default();
        registry.configure(clients);
        registry
    }

    /// Sets the limits from the configuration.
    pub fn configure(&self, clients: &[ClientLimit]) {
        let mut current = self.clients.lock();
        if *current != clients {
            *current = clients.to_vec();
            self.settings_version.fetch_add(1, Ordering::SeqCst);
        }
    }

    #[must_use]
    pub fn current(&self) -> Arc<Tenants> {
        Arc::clone(&self.current.lock())
    }

    /// Replaces the tenants of an I/O thread if limits have changed.
    pub fn update(
        &self,
        cached: &mut Arc<Tenants>,
        shared: &Shared,
        state: &State,
        (io, io_shared): (usize, &mut IoShared),
    ) {
        let version = Version {
            settings: self.settings_version.load(Ordering::Relaxed),
            state: shared.state.generation(),
            quotas: state.quotas().changes(),
        };
        if cached.version == version {
            return;
        }
        let mut current = self.current.lock();
        if current.version != version {
            *current = Arc::new(self.build(&current, version, shared, state));
        }
        *cached = Arc::clone(&current);
        drop(current);
        cached.configure_watch_meters(state, io, io_shared);
    }

    fn build(&self, old: &Tenants, version: Version, shared: &Shared, state: &State) -> Tenants {
        let mut new = Tenants {
            version,
            ..Tenants::default()
        };
        let previous: BTreeMap<&str, &Tenant> = old
            .all
            .iter()
            .map(|tenant| (tenant.name.as_str(), tenant))
            .collect();
        let tenant = |name: &str, client: Option<&Id>, limits: ServiceLimits| Tenant {
            name: name.to_owned(),
            client: client.cloned(),
            limits,
            usage: match previous.get(name) {
                Some(old) => {
                    // Reset the rate limiters. Otherwise, delays accumulated under the old limit
                    // would persist after it was raised.
                    if old.limits != limits {
                        old.usage.request_rate.reset();
                        old.usage.byte_rate.reset();
                    }
                    Arc::clone(&old.usage)
                }
                None => Arc::new(Usage::new(shared.clients.io.len())),
            },
        };
        for ClientLimit {
            name,
            client,
            limits,
        } in &*self.clients.lock()
        {
            new.clients.push((client.clone(), new.all.len()));
            new.all.push(tenant(name, Some(client), *limits));
        }
        let max_subtrees = shared.config.lock().max_tenant_subtrees;
        let mut limited = state.service_limits();
        for (path, limits) in limited.by_ref().take(max_subtrees) {
            new.subtrees.insert(Arc::clone(path), new.all.len());
            new.all.push(tenant(path, None, limits));
            new.all
                .push(tenant(&format!("{READERS_PREFIX}{path}"), None, limits));
        }
        let omitted = limited.len();
        if omitted > 0 {
            Counters::add(&shared.stats.counters.tenant_subtrees, omitted);
            tracing::warn!(
                omitted,
                "more than {max_subtrees} subtrees have limits for requests or watches, so the last ones have no effect: raise maxTenantSubtrees"
            );
        }
        new
    }
}

#[cfg(test)]
mod tests;
