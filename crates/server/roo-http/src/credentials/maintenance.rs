//! Keeps the registry's nodes complete and small: writes what only this host knows, such as after a restore,
//! records when certificates are used, and deletes the records of expired ones.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;

use roo_client::Client;
use roo_credentials::registry::expiry::{DAY_MS, horizon};
use roo_credentials::registry::nodes::{
    CLIENTS, Nodes, OLD_NODES, REGISTRY, client_path, read_client,
};
use roo_credentials::registry::{Clients, Registry};
use roo_credentials::trust_store::TrustStore;
use roo_gateway::Gateway;
use roo_replica::Role;
use roo_server::shared::Shared;

use super::changes::{ChangeError, is_stored, update_registry};
use super::nodes::{self, Write};

/// Remembers what is done, so that an idle server neither reads all entries nor opens a session.
pub(super) struct Maintenance<'a> {
    shared: &'a Shared,
    trust: &'a TrustStore,
    /// This server's registry, and the last change of its nodes, when those lacked nothing.
    stored: Option<(Arc<Registry>, Option<i64>)>,
    reviewed: Option<Review>,
}

/// All certificates are reviewed again when one of these changes.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Review {
    day: i64,
    /// Changes when the tree is replaced.
    generation: u64,
    oldest_ca: Option<u32>,
    is_leader: bool,
}

impl<'a> Maintenance<'a> {
    pub(super) const fn new(shared: &'a Shared, trust: &'a TrustStore) -> Self {
        Self {
            shared,
            trust,
            stored: None,
            reviewed: None,
        }
    }

    /// Does the work that is due.
    pub(super) async fn run(&mut self, gateway: &Gateway) -> Result<(), ChangeError> {
        let (shared, trust) = (self.shared, self.trust);
        if !self.is_stored() {
            update_registry(
                shared,
                &nodes::connect(self.shared, gateway).await?,
                trust,
                |_| Ok(()),
            )
            .await?;
        }
        let review = Review {
            day: shared.clock.wall().0 / DAY_MS,
            generation: shared.state.generation(),
            oldest_ca: trust
                .registry()
                .trusted_cas()
                .first()
                .map(|(_, it)| it.generation),
            is_leader: matches!(shared.ensemble.role.lock().0, Role::Leading { .. }),
        };
        if self.reviewed != Some(review) {
            self.review(gateway, review.is_leader).await?;
            self.reviewed = Some(review);
        }
        self.record_uses(gateway).await
    }

    fn is_stored(&mut self) -> bool {
        let (own, state) = (self.trust.registry(), self.shared.state.read());
        let changed_at = state
            .tree
            .find(REGISTRY)
            .map(|it| state.tree.stat(it).mzxid);
        let is_known = |it: &(_, _)| Arc::ptr_eq(&it.0, &own) && it.1 == changed_at;
        if !self.stored.as_ref().is_some_and(is_known) {
            let nodes = Nodes::read(&state.tree, REGISTRY);
            drop(state);
            self.stored = is_stored(&own, &nodes).then_some((own, changed_at));
        }
        self.stored.is_some()
    }

    /// Writes the certificates that the tree lacks and, on the leader, deletes what is no longer needed.
    async fn review(&self, gateway: &Gateway, is_leader: bool) -> Result<(), ChangeError> {
        let (trust, now) = (self.trust, self.shared.clock.wall().0);
        let refused = |error: io::Error| ChangeError::Refused(error.to_string());
        let certificates = Certificates::read(self.shared, trust, now).map_err(refused)?;
        trust.forget_before(horizon(&certificates.all, now));
        let mut writes = Vec::from_iter(certificates.missing());
        if is_leader {
            writes.extend(certificates.expired());
            writes.extend(self.old_nodes());
        }
        let has_expired = is_leader && self.has_expired_revocations();
        if has_expired || !writes.is_empty() {
            let client = nodes::connect(self.shared, gateway).await?;
            nodes::write_all(&client, &writes).await?;
            if has_expired {
                self.delete_expired_revocations(&client).await?;
            }
        }
        certificates.update_files(trust).map_err(refused)
    }

    /// The writes that delete the nodes of the registry's first format.
    fn old_nodes(&self) -> Vec<Write> {
        let state = self.shared.state.read();
        let old = OLD_NODES.iter().filter(|it| state.tree.find(it).is_some());
        old.map(|it| Write::Delete((*it).into())).collect()
    }

    /// Whether the tree has revocations that this server has forgotten.
    fn has_expired_revocations(&self) -> bool {
        let stored = Nodes::read(&self.shared.state.read().tree, REGISTRY);
        let own = Nodes::of(&Registry::clone(&self.trust.registry()).shared());
        stored.entries.len() > own.entries.len()
    }

    async fn delete_expired_revocations(&self, client: &Client) -> roo_client::Result<()> {
        let stored = Nodes::read(&self.shared.state.read().tree, REGISTRY);
        let Some(mut registry) = stored.parse::<Registry>() else {
            return Ok(());
        };
        registry.forget_revocations(self.trust.horizon());
        nodes::replace(client, REGISTRY, &stored, &Nodes::of(&registry)).await
    }

    /// Writes each certificate's first use of the day.
    async fn record_uses(&self, gateway: &Gateway) -> Result<(), ChangeError> {
        let uses = self.trust.unsaved_uses();
        let mut writes = Vec::new();
        for (id, used) in &uses {
            let day = |it: Option<i64>| it.map(|ms| ms / DAY_MS);
            match read_client(&self.shared.state.read().tree, id) {
                Some(mut record) if day(record.last_used) < day(used.record.last_used) => {
                    record.last_used = used.record.last_used;
                    writes.push(Write::Set(client_path(id), record.to_json()));
                }
                None if used.is_unrecorded => {
                    writes.push(Write::Create(client_path(id), used.record.to_json()));
                }
                _ => {}
            }
        }
        if !writes.is_empty() {
            nodes::write_all(&nodes::connect(self.shared, gateway).await?, &writes).await?;
        }
        self.trust.mark_saved(&uses);
        Ok(())
    }
}

/// The records of the clients' certificates, from the tree and from this host's files.
struct Certificates {
    all: Clients,
    /// Those in the tree.
    stored: Clients,
    /// The valid ones in the registry's file, where version 0.5.0 stored them.
    inherited: Clients,
    /// The ids of those that are no longer needed.
    obsolete: BTreeSet<String>,
}

impl Certificates {
    fn read(shared: &Shared, trust: &TrustStore, now: i64) -> io::Result<Self> {
        let stored = Nodes::read(&shared.state.read().tree, CLIENTS);
        let (stored, registry) = (stored.into_clients(), trust.registry());
        let valid = registry.clients.iter().filter(|(_, it)| !it.is_revoked);
        let inherited: Clients = valid.map(|(id, it)| (id.clone(), it.clone())).collect();
        let mut all = trust.issued.read()?;
        all.extend(inherited.clone());
        all.extend(stored.clone());
        Ok(Self {
            obsolete: registry.obsolete(&all, now),
            all,
            stored,
            inherited,
        })
    }

    /// The writes that create the nodes that the tree lacks.
    fn missing(&self) -> impl Iterator<Item = Write> {
        let is_missing = |id| !self.stored.contains_key(id) && !self.obsolete.contains(id);
        let missing = self.all.iter().filter(move |(id, _)| is_missing(*id));
        missing.map(|(id, it)| Write::Create(client_path(id), it.to_json()))
    }

    /// The writes that delete the nodes of the obsolete ones.
    fn expired(&self) -> impl Iterator<Item = Write> {
        let expired = self.obsolete.iter();
        let expired = expired.filter(|id| self.stored.contains_key(*id));
        expired.map(|id| Write::Delete(client_path(id)))
    }

    /// Moves the inherited ones to the file of issued certificates, and removes the obsolete ones from it.
    fn update_files(&self, trust: &TrustStore) -> io::Result<()> {
        if !self.inherited.is_empty() {
            trust.issued.append(&self.inherited)?;
            trust.update(|it| it.clients.retain(|_, client| client.is_revoked));
        }
        trust.issued.forget(&self.obsolete)
    }
}
