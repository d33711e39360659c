//! Which tenants a connection belongs to because of its identities.

use std::sync::Arc;

use roo_proto::acl::Id;

use crate::shared::tenants::{Tenants, is_superuser};

/// Caches the tenants to which a connection belongs because of its identities.
#[derive(Debug)]
pub(crate) struct Membership {
    pub(super) tenants: Arc<Tenants>,
    pub(super) ids: Arc<[Id]>,
    /// The indexes in `tenants` of the tenants that match `ids`.
    pub(super) identity_tenants: Arc<[usize]>,
    pub(super) is_superuser: bool,
}

impl Membership {
    pub(super) fn of(tenants: &Arc<Tenants>, ids: &Arc<[Id]>) -> Self {
        let is_superuser = is_superuser(ids);
        Self {
            tenants: Arc::clone(tenants),
            ids: Arc::clone(ids),
            identity_tenants: if is_superuser {
                Arc::from([])
            } else {
                tenants.of_client(ids)
            },
            is_superuser,
        }
    }
}
