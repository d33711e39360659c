//! The admin command `tenant_list`: the limits of each tenant (a subtree or client identity with
//! its own limits), and its usage on this server.

use std::sync::atomic::Ordering;

use roo_state::access::user_name;
use roo_status::responses::{Tenant, Tenants};

use super::{Context, Reply};
use crate::client::admin_call::Call;
use crate::shared::tenants;

impl From<&tenants::Tenant> for Tenant {
    fn from(tenant: &tenants::Tenant) -> Self {
        let (limits, usage) = (&tenant.limits, &tenant.usage);
        Self {
            name: tenant.name.clone(),
            client: tenant
                .client
                .as_ref()
                .map(|id| format!("{}:{}", id.scheme, user_name(id))),
            requests_per_second: limits.requests_per_second,
            bytes_per_second: limits.bytes_per_second,
            max_watches: limits.watches,
            requests: usage.requests.load(Ordering::Relaxed),
            bytes: usage.bytes.load(Ordering::Relaxed),
            delayed: usage.delayed.load(Ordering::Relaxed),
            delay_ms: usage.delayed_ms.load(Ordering::Relaxed),
            watches: usage.watches() as u64,
            watches_refused: usage.watches_refused.load(Ordering::Relaxed),
        }
    }
}

pub(in crate::admin) fn list(context: &mut Context, _: &Call) -> Result<Reply, String> {
    let shared = &context.admin.shared;
    let tenants = shared.clients.tenants.current();
    let tenants = tenants.iter().map(Tenant::from).collect();
    Reply::json(&Tenants {
        enforces_quotas: shared.state.read().rules.enforce_quota,
        enforces_marked_limits: true,
        tenants,
    })
}
