//! The files that record the ensemble: what a server recalls at its start, and what a
//! reconfiguration writes.

use std::fmt::Display;
use std::path::Path;
use std::sync::Arc;

use roo_base::fatal::fatal;
use roo_config::ServerConfig;
use roo_config::dynamic::{ConfigFiles, WriteError};
use roo_config::ensemble::EnsembleConfig;
use roo_proto::ensemble::{Ensemble, Member, MemberRole, text_version};
use roo_proto::ids::ServerId;
use roo_store::disk::Disk;
use roo_store::ensemble_file::{self, RememberedEnsembles};
use roo_store::error::StoreError;
use roo_store::store::Store;

use crate::client::listener::ClientListener;
use crate::shared::Shared;

/// Loads the ensemble in which this server last served. The servers listed in its configuration
/// don't replace it directly: the ensemble changes by `reconfig` requests, or when enough servers
/// have the same new list.
///
/// # Errors
/// When the file cannot be read, or the configuration makes a member serve alone.
// Compat: C-100
pub fn recall(config: &mut ServerConfig, disk: &dyn Disk) -> Result<(), StoreError> {
    let known = match ensemble_file::load(disk, &config.data_dir) {
        // The store finds that, too, and the member learns the ensemble while it recovers.
        Err(error) if error.is_damage() && config.ensemble.is_some() => {
            RememberedEnsembles::default()
        }
        known => known?,
    };
    let Some(member) = &mut config.ensemble else {
        return match shared_ensemble(known) {
            Some(ensemble) => Err(left_alone(config, &ensemble)),
            None => Ok(()),
        };
    };
    if config.reconfig_enabled {
        if recall_newest(member, known) {
            record_configured(member, disk, &config.data_dir);
        }
        return Ok(());
    }
    let listed = member.ensemble.clone();
    member.next_ensemble = known.proposed.or(member.next_ensemble.take());
    if let Some(mut in_force) = known.in_force {
        // Once the log has recorded a change of the ensemble, all servers have the same addresses.
        // The first ensemble isn't in the log.
        if in_force.version == 0 {
            take_addresses(&mut in_force, &listed);
        }
        if !member.is_guest
            && let Some(configured) = difference(&listed, &in_force, member.me)
        {
            warn_of_lists(&configured, &in_force);
        }
        member.ensemble = in_force;
        member.has_served = true;
    }
    member.listed = Some(listed);
    Ok(())
}

/// For `reconfigEnabled`: uses the configured ensemble or the one that this server remembers,
/// whichever is newer. Returns whether it's the configured one.
// Compat: C-154
pub(crate) fn recall_newest(member: &mut EnsembleConfig, known: RememberedEnsembles) -> bool {
    let configured = &member.ensemble;
    let remembered = known.in_force;
    let remembered = remembered.filter(|it| it.version >= configured.version);
    let is_configured = remembered.is_none();
    if let Some(mut in_force) = remembered {
        // Containers may get new addresses at each start, and list their own as 0.0.0.0.
        take_addresses(&mut in_force, configured);
        if !configured.counts_like(&in_force) {
            let shown =
                |it: &Ensemble| format!("{}; version {}", names(it), text_version(it.version));
            tracing::warn!(
                configured = shown(configured),
                in_force = shown(&in_force),
                "zoo.cfg differs from the current configuration in its servers, roles or \
                 weights, and only its addresses are used: copy the lines from {} to zoo.cfg, \
                 and change the ensemble with `roo reconfig`",
                ensemble_file::NAME
            );
        }
        member.ensemble = in_force;
    }
    let proposed = [known.proposed, member.next_ensemble.take()];
    let proposed = proposed.into_iter().flatten();
    member.next_ensemble = proposed
        .filter(|next| next.version > member.ensemble.version)
        .max_by_key(|next| next.version);
    is_configured
}

/// Remembers an ensemble that came into force while Apache's server used the directory.
pub(crate) fn record_configured(member: &EnsembleConfig, disk: &dyn Disk, data_dir: &Path) {
    if member.ensemble.version == 0 {
        return;
    }
    let known = RememberedEnsembles {
        in_force: Some(member.ensemble.clone()),
        proposed: member.next_ensemble.clone(),
        configured: member.endpoints.clone(),
    };
    // A full disk must not stop the server. The next start tries again.
    if let Err(error) = ensemble_file::store(disk, data_dir, &known) {
        tracing::warn!("cannot record the current configuration: {error}");
    }
}

/// Replaces the members' addresses with those in the configuration. Others may learn the ensemble
/// from this server, so its own address stays if the configuration only says that it listens
/// everywhere.
pub(crate) fn take_addresses(ensemble: &mut Ensemble, listed: &Ensemble) {
    for (id, known) in &mut ensemble.members {
        if let Some(listed) = listed.members.get(id) {
            known.client.clone_from(&listed.client);
            known.secure_client.clone_from(&listed.secure_client);
            if !listed.listens_everywhere() {
                known.addresses.clone_from(&listed.addresses);
            }
        }
    }
}

pub(crate) fn warn_of_lists(configured: &str, in_force: &Ensemble) {
    tracing::warn!(
        configured,
        in_force = %names(in_force),
        "zoo.cfg differs from the current configuration in its servers, addresses, roles or \
         weights; the change takes effect when most servers of both lists have restarted with \
         the new one. If they already have, and this server was removed, stop it"
    );
}

/// The servers that the configuration lists, for a message, if they differ from the ensemble in
/// force. Addresses are shown where they differ. This server's own address is ignored, because it
/// may be one that only this server listens on.
#[must_use]
pub fn difference(listed: &Ensemble, in_force: &Ensemble, me: ServerId) -> Option<String> {
    let has_moved = |id: &ServerId, member: &Member| {
        let Some(known) = in_force.members.get(id).filter(|_| *id != me) else {
            return false;
        };
        let mut member = member.clone();
        member.role = known.role;
        !member.same_as(known)
    };
    let mut has_any_moved = false;
    let members = listed.members.iter().map(|(id, member)| {
        if has_moved(id, member) {
            has_any_moved = true;
            format!("server.{}={member}", id.0)
        } else {
            name(*id, member)
        }
    });
    let text = members.collect::<Vec<_>>().join(", ");
    (has_any_moved || !listed.counts_like(in_force)).then_some(text)
}

/// The ensemble in force, if it has several voters.
pub(crate) fn shared_ensemble(known: RememberedEnsembles) -> Option<Ensemble> {
    known.in_force.filter(|it| it.voters().count() > 1)
}

/// The error for a member that is configured as a standalone server. It would accept writes that
/// the rest of its ensemble never sees.
pub(crate) fn left_alone(config: &ServerConfig, ensemble: &Ensemble) -> StoreError {
    StoreError::Layout {
        path: ensemble_file::path(&config.data_dir),
        what: format!(
            "this server belongs to an ensemble ({}), but its configuration makes it standalone",
            names(ensemble)
        ),
        advice: "list the other servers again; if they are gone for good, or this directory is a \
                 copy, remove this file to run the server standalone with its current data"
            .into(),
    }
}

/// The servers of an ensemble, for messages.
#[must_use]
pub fn names(ensemble: &Ensemble) -> String {
    let members = ensemble.members.iter();
    let names = members.map(|(id, member)| name(*id, member));
    names.collect::<Vec<_>>().join(", ")
}

fn name(id: ServerId, member: &Member) -> String {
    match member.role {
        MemberRole::Voter => format!("server.{}", id.0),
        MemberRole::Observer => format!("server.{} (observer)", id.0),
    }
}

/// The servers that this one may have to reach: those listed in its configuration, with the
/// addresses given there, and the other members of `ensemble`.
#[must_use]
pub fn reachable(listed: Option<&Ensemble>, ensemble: &Ensemble) -> Ensemble {
    let mut all = ensemble.clone();
    for (id, member) in listed.iter().flat_map(|listed| &listed.members) {
        all.members.insert(*id, member.clone());
    }
    all
}

/// Whether a server writes a log and snapshots. An observer with `syncEnabled=false` copies
/// everything from its leader after each start, unless it may become a voter.
#[must_use]
pub fn keeps_log(config: &ServerConfig) -> bool {
    let Some(member) = &config.ensemble else {
        return true;
    };
    let observes = |ensemble: &Ensemble| {
        let me = ensemble.members.get(&member.me);
        me.is_some_and(|me| me.role == MemberRole::Observer)
    };
    let observes = observes(&member.ensemble) && member.listed.as_ref().is_none_or(observes);
    member.sync_enabled || !observes || config.reconfig_enabled
}

/// Records changes of the ensemble in the files of a member.
pub struct DynamicFiles {
    pub shared: Arc<Shared>,
    /// The configuration files; `None` without a configuration file or without `reconfigEnabled`.
    pub files: Option<ConfigFiles>,
    pub configured: EnsembleConfig,
    /// Whether this server writes a log, which a voter needs.
    pub keeps_log: bool,
    /// The ports for clients, which can change with the ensemble.
    pub listener: ClientListener,
}

impl DynamicFiles {
    /// Records a proposed ensemble, before its transaction can be durable.
    pub fn remember(&self, store: &mut Store, ensemble: &Ensemble) {
        self.write(|files| files.persist_next(ensemble));
        must(store.change_ensembles(|known| known.proposed = Some(ensemble.clone())));
    }

    /// Removes a proposed ensemble that will never be in force, before any later transaction can be
    /// durable.
    pub fn forget(&self, store: &mut Store) {
        self.write(ConfigFiles::forget_next);
        must(store.change_ensembles(|known| known.proposed = None));
    }

    /// Records the ensemble in force, before any later transaction can be durable, and accepts
    /// clients at the address in this server's line.
    pub fn activate(&self, store: &mut Store, ensemble: &Ensemble) {
        let own = &self.configured;
        if own.is_guest && ensemble.is_voter(own.me) {
            fatal(&format!(
                "the ensemble has a new server {0}, and this observer has the same number: give \
                 it another one",
                own.me.0
            ));
        }
        self.write(|files| files.activate(ensemble, own.me));
        must(store.change_ensembles(|known| known.activate(ensemble)));
        if !self.keeps_log && ensemble.is_voter(own.me) {
            fatal(
                "this server votes in the ensemble from now on, and as an observer with \
                 syncEnabled=false it has kept no log: start it again with its new role",
            );
        }
        let listed = own.listed.as_ref().filter(|_| !own.is_guest);
        if let Some(configured) = listed.and_then(|it| difference(it, ensemble, own.me)) {
            warn_of_lists(&configured, ensemble);
        }
        self.admit(ensemble);
    }

    /// Accepts clients at the address in this server's line.
    pub fn admit(&self, ensemble: &Ensemble) {
        let known = reachable(self.configured.listed.as_ref(), ensemble);
        self.listener.follow(&known, self.configured.me);
    }

    fn write(&self, write: impl FnOnce(&ConfigFiles) -> Result<(), WriteError>) {
        if let Some(files) = &self.files {
            must(write(files));
        }
    }
}

/// Ends the process if a change couldn't be written. If the server continued, it could count the
/// quorum of an outdated ensemble after its next start.
pub(crate) fn must(written: Result<(), impl Display>) {
    if let Err(error) = written {
        fatal(&format!(
            "cannot record a change of the ensemble: {error}; free some space or make the data \
             directory writable, then start the server again"
        ));
    }
}
