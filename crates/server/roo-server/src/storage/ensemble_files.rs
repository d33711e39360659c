//! The files that record the ensemble's membership: they are loaded at the start, and written by
//! reconfigurations.
//!
//! The *active* ensemble is the one whose quorums count. The *configured* ensemble is the list of
//! servers in zoo.cfg, which may differ from it.

use std::fmt::Display;
use std::path::Path;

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

/// Loads the ensemble in which this server last served into `config`. The configured ensemble
/// doesn't replace it directly: the active one only changes by `reconfig` requests, or when enough
/// servers have the same new configuration.
///
/// # Errors
/// When the file cannot be read, or a member is configured as a standalone server.
/// Compat: C-100 Apache doesn't store the ensemble, and always trusts zoo.cfg.
pub fn load_membership(config: &mut ServerConfig, disk: &dyn Disk) -> Result<(), StoreError> {
    let stored = match ensemble_file::load(disk, &config.data_dir) {
        // The store detects this damage too, and starts a recovery, in which the member learns the
        // ensemble from the others.
        Err(error) if error.is_damage() && config.ensemble.is_some() => {
            RememberedEnsembles::default()
        }
        stored => stored?,
    };
    let Some(member) = &mut config.ensemble else {
        return match multi_voter_ensemble(stored) {
            Some(ensemble) => Err(standalone_member_error(config, &ensemble)),
            None => Ok(()),
        };
    };
    if config.reconfig_enabled {
        if choose_newest_ensemble(member, stored) {
            record_configured(member, disk, &config.data_dir);
        }
        return Ok(());
    }
    let configured = member.ensemble.clone();
    member.next_ensemble = stored.proposed.or(member.next_ensemble.take());
    if let Some(mut active) = stored.active {
        // The initial ensemble (version 0) isn't in the log, so each server uses its configured
        // addresses. Later ensembles are replicated with their addresses.
        if active.version == 0 {
            use_configured_addresses(&mut active, &configured);
        }
        if !member.is_unlisted_observer
            && let Some(description) = difference(&configured, &active, member.me)
        {
            warn_of_config_mismatch(&description, &active);
        }
        member.ensemble = active;
        member.has_served = true;
    }
    member.configured = Some(configured);
    Ok(())
}

/// For `reconfigEnabled`: uses the configured ensemble or the stored one, whichever is newer.
/// Returns whether it's the configured one.
/// Compat: C-154 Apache uses the configured ensemble even if it's outdated.
pub(crate) fn choose_newest_ensemble(
    member: &mut EnsembleConfig,
    stored: RememberedEnsembles,
) -> bool {
    let configured = &member.ensemble;
    let remembered = stored.active;
    let remembered = remembered.filter(|it| it.version >= configured.version);
    let is_configured = remembered.is_none();
    if let Some(mut active) = remembered {
        // Containers may get new addresses at each start, and list their own as 0.0.0.0.
        use_configured_addresses(&mut active, configured);
        if !configured.has_same_quorums(&active) {
            let describe =
                |it: &Ensemble| format!("{}; version {}", names(it), text_version(it.version));
            tracing::warn!(
                configured = describe(configured),
                active = describe(&active),
                "zoo.cfg differs from the current configuration in its servers, roles or \
                 weights, and only its addresses are used: copy the lines from {} to zoo.cfg, \
                 and change the ensemble with `roo reconfig`",
                ensemble_file::NAME
            );
        }
        member.ensemble = active;
    }
    let proposed = [stored.proposed, member.next_ensemble.take()];
    let proposed = proposed.into_iter().flatten();
    member.next_ensemble = proposed
        .filter(|next| next.version > member.ensemble.version)
        .max_by_key(|next| next.version);
    is_configured
}

/// Stores the configured ensemble, which became active while Apache ZooKeeper used the directory.
pub(crate) fn record_configured(member: &EnsembleConfig, disk: &dyn Disk, data_dir: &Path) {
    if member.ensemble.version == 0 {
        return;
    }
    let stored = RememberedEnsembles {
        active: Some(member.ensemble.clone()),
        proposed: member.next_ensemble.clone(),
        configured: member.endpoints.clone(),
    };
    // A full disk must not stop the server. The next start tries again.
    if let Err(error) = ensemble_file::store(disk, data_dir, &stored) {
        tracing::warn!("cannot record the current configuration: {error}");
    }
}

/// Replaces the members' addresses with the configured ones. A wildcard peer address is skipped,
/// because other servers may learn the ensemble from this one, and couldn't connect to it.
pub(crate) fn use_configured_addresses(ensemble: &mut Ensemble, configured: &Ensemble) {
    for (id, member) in &mut ensemble.members {
        if let Some(configured) = configured.members.get(id) {
            member.client.clone_from(&configured.client);
            member.secure_client.clone_from(&configured.secure_client);
            if !configured.has_wildcard_address() {
                member.addresses.clone_from(&configured.addresses);
            }
        }
    }
}

pub(crate) fn warn_of_config_mismatch(configured: &str, active: &Ensemble) {
    tracing::warn!(
        configured,
        active = %names(active),
        "zoo.cfg differs from the current configuration in its servers, addresses, roles or \
         weights; the change takes effect when most servers of both lists have restarted with \
         the new one. If they already have, and this server was removed, stop it"
    );
}

/// Describes the configured servers for a message, if they differ from the active ensemble.
/// Addresses are shown where they differ. This server's own address is ignored, because it may be a
/// local listening address.
#[must_use]
pub fn difference(configured: &Ensemble, active: &Ensemble, me: ServerId) -> Option<String> {
    let has_moved = |id: &ServerId, member: &Member| {
        let Some(active_member) = active.members.get(id).filter(|_| *id != me) else {
            return false;
        };
        let mut member = member.clone();
        member.role = active_member.role;
        !member.same_as(active_member)
    };
    let mut has_any_moved = false;
    let members = configured.members.iter().map(|(id, member)| {
        if has_moved(id, member) {
            has_any_moved = true;
            format!("server.{}={member}", id.0)
        } else {
            name(*id, member)
        }
    });
    let text = members.collect::<Vec<_>>().join(", ");
    (has_any_moved || !configured.has_same_quorums(active)).then_some(text)
}

/// The active ensemble, if it has several voters.
pub(crate) fn multi_voter_ensemble(stored: RememberedEnsembles) -> Option<Ensemble> {
    stored.active.filter(|it| it.voters().count() > 1)
}

/// The error for a member that is configured as a standalone server. It would accept writes that
/// the rest of its ensemble never sees.
pub(crate) fn standalone_member_error(config: &ServerConfig, ensemble: &Ensemble) -> StoreError {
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

/// The servers that this one may have to connect to: the configured ones, with their configured
/// addresses, and the other members of `ensemble`.
#[must_use]
pub fn with_configured_servers(configured: Option<&Ensemble>, ensemble: &Ensemble) -> Ensemble {
    let mut all = ensemble.clone();
    for (id, member) in configured.iter().flat_map(|configured| &configured.members) {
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
    let observes = observes(&member.ensemble) && member.configured.as_ref().is_none_or(observes);
    member.sync_enabled || !observes || config.reconfig_enabled
}

/// Records changes of the ensemble in the files of a member.
pub struct DynamicFiles {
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
    pub fn persist_proposed(&self, store: &mut Store, ensemble: &Ensemble) {
        self.write(|files| files.persist_next(ensemble));
        or_abort(store.change_ensembles(|stored| stored.proposed = Some(ensemble.clone())));
    }

    /// Removes a proposed ensemble that will never become active, before any later transaction can
    /// be durable.
    pub fn remove_proposed(&self, store: &mut Store) {
        self.write(ConfigFiles::forget_next);
        or_abort(store.change_ensembles(|stored| stored.proposed = None));
    }

    /// Records the new active ensemble, before any later transaction can be durable, and updates
    /// the client ports.
    pub fn activate(&self, store: &mut Store, ensemble: &Ensemble) {
        let config = &self.configured;
        if config.is_unlisted_observer && ensemble.is_voter(config.me) {
            fatal(&format!(
                "the ensemble has a new server {0}, and this observer has the same number: give \
                 it another one",
                config.me.0
            ));
        }
        self.write(|files| files.activate(ensemble, config.me));
        or_abort(store.change_ensembles(|stored| stored.activate(ensemble)));
        if !self.keeps_log && ensemble.is_voter(config.me) {
            fatal(
                "this server votes in the ensemble from now on, and as an observer with \
                 syncEnabled=false it has kept no log: start it again with its new role",
            );
        }
        let configured = config
            .configured
            .as_ref()
            .filter(|_| !config.is_unlisted_observer);
        if let Some(description) = configured.and_then(|it| difference(it, ensemble, config.me)) {
            warn_of_config_mismatch(&description, ensemble);
        }
        self.update_client_ports(ensemble);
    }

    /// Listens for clients at the addresses in this server's `server.N` line.
    pub fn update_client_ports(&self, ensemble: &Ensemble) {
        let servers = with_configured_servers(self.configured.configured.as_ref(), ensemble);
        self.listener.update_ports(&servers, self.configured.me);
    }

    fn write(&self, write: impl FnOnce(&ConfigFiles) -> Result<(), WriteError>) {
        if let Some(files) = &self.files {
            or_abort(write(files));
        }
    }
}

/// Ends the process if a change couldn't be written. If the server continued, it could count the
/// quorum of an outdated ensemble after its next start.
pub(crate) fn or_abort(written: Result<(), impl Display>) {
    if let Err(error) = written {
        fatal(&format!(
            "cannot record a change of the ensemble: {error}; free some space or make the data \
             directory writable, then start the server again"
        ));
    }
}
