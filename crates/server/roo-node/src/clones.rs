//! Handles cloned data directories. If the configuration names none of the servers recorded in the
//! data directory, those servers may still be running as another ensemble, and this server must not
//! contact them.
//!
//! | the directory | may be | so the server |
//! |---|---|---|
//! | is a copy | a clone, or an ensemble on new hosts | forgets the ensemble, and waits for all configured voters |
//! | looks like the original | a clone at block level, or a member with new addresses | keeps the quorums, and forgets the addresses |
//!
//! ADR 0053 has the reasons.

use std::path::Path;

use roo_proto::ensemble::{Endpoints, Ensemble};
use roo_proto::recovery::Cause;
use roo_store::data_dir::DataDir;
use roo_store::disk::{Disk, OpenMode};
use roo_store::ensemble_file::{self, RememberedEnsembles};
use roo_store::error::StoreError;
use roo_store::injected_bugs::{self, Bug};
use roo_store::small_file;
use roo_store::state_file::StoredState;
use roo_zab::message::Proposal;

use crate::config::{MemberConfig, NodeConfig};
use crate::membership::names;

/// The file in `dataDir` that names the location to which this server last saved a backup.
pub const BACKUP_LOCATION_FILE: &str = "roo.backup";
/// The file in a clone's `dataDir` that names the backup location of its original.
pub const ORIGINAL_BACKUP_LOCATION_FILE: &str = "roo.backup.original";
/// The maximum length of a backup location, in bytes.
pub const MAX_LOCATION_BYTES: usize = 4096;

/// Answers whether the configuration names one of the given addresses under an alias, such as another
/// host name. The caller supplies this, because it takes DNS lookups.
pub type AliasCheck<'a> = &'a dyn Fn(&Endpoints) -> bool;

/// Removes the old ensemble's addresses from the data directory if the configuration has none of
/// them. Must run before the membership is loaded. Returns whether the directory was a clone, whose
/// ensemble has been forgotten.
///
/// # Errors
/// When the disk fails, or the configured servers aren't a quorum of an ensemble that this server
/// may still belong to.
// Compat: C-100 Apache doesn't store the ensemble, and always trusts zoo.cfg.
pub(crate) fn detach_from_original(
    config: &NodeConfig,
    disk: &dyn Disk,
    dir: &DataDir,
    has_alias: AliasCheck<'_>,
) -> Result<bool, StoreError> {
    let (root, member) = (&config.data_dir, config.member.as_ref());
    // `membership::load_membership` handles a file that can't be read.
    let Ok(mut remembered) = ensemble_file::load(disk, root) else {
        return Ok(false);
    };
    let configured = member.map(|it| it.endpoints.clone()).unwrap_or_default();
    if injected_bugs::has(Bug::AttachedClone)
        || !remembered.is_foreign_to(&configured)
        || has_alias(&remembered.endpoints())
    {
        if member.is_some() && remembered.configured != configured {
            remembered.configured = configured;
            match ensemble_file::store(disk, root, &remembered) {
                // The next start tries again.
                Err(error) if error.is_full() => {}
                stored => stored?,
            }
        }
        return Ok(false);
    }
    let is_clone = is_copy(member, disk, dir)?;
    if is_clone {
        tracing::warn!(
            "this data directory is a copy, and the configuration names none of the servers of its \
             ensemble: this server keeps the data, and forgets those servers"
        );
        mark_backup_as_original(disk, root)?;
        remembered = RememberedEnsembles::default();
    } else if let Some(member) = member {
        for ensemble in remembered.active.iter_mut().chain(&mut remembered.proposed) {
            require_quorum(ensemble, member, dir)?;
            replace_addresses(ensemble, member);
        }
        tracing::info!("all addresses in the configuration are new: forgetting the old ones");
    } else {
        return Ok(false);
    }
    // Safety of order: remove the saved dynamic configuration first. It's only ignored while
    // `roo.ensemble` still has the old addresses.
    for name in [
        ensemble_file::FALLBACK_FILE,
        ensemble_file::FALLBACK_NEXT_FILE,
    ] {
        small_file::remove(disk, &root.join(name))?;
    }
    remembered.configured = configured;
    ensemble_file::store(disk, root, &remembered)?;
    Ok(is_clone)
}

/// Whether an ensemble member has used this directory, or the one from which it was copied.
pub(crate) fn was_member(disk: &dyn Disk, dir: &DataDir) -> bool {
    disk.open(&ensemble_file::path(dir.root()), OpenMode::Read)
        .is_ok()
}

/// Whether the directory is a copy that hasn't served yet.
fn is_copy(
    member: Option<&MemberConfig>,
    disk: &dyn Disk,
    dir: &DataDir,
) -> Result<bool, StoreError> {
    let Ok(Some(state)) = StoredState::read(disk, &dir.snapshots) else {
        return Ok(false);
    };
    let was_copy = state
        .health
        .recovering
        .is_some_and(|it| it.cause == Cause::Copy);
    Ok(was_copy || state.is_copy(disk, &dir.snapshots, member.map(|it| it.me))?)
}

/// Keeps a clone from saving its changes in the backup of its original.
fn mark_backup_as_original(disk: &dyn Disk, data_dir: &Path) -> Result<(), StoreError> {
    match small_file::read(
        disk,
        &data_dir.join(BACKUP_LOCATION_FILE),
        MAX_LOCATION_BYTES,
    )? {
        Some(location) => small_file::replace(
            disk,
            &data_dir.join(ORIGINAL_BACKUP_LOCATION_FILE),
            &location,
        ),
        None => Ok(()),
    }
}

/// Fails if this server is a voter of `ensemble`, and the configured servers aren't a quorum of it.
/// They could never elect a leader under the stored ensemble, and as a new ensemble they could
/// elect a second leader beside the existing one.
fn require_quorum(
    ensemble: &Ensemble,
    member: &MemberConfig,
    dir: &DataDir,
) -> Result<(), StoreError> {
    let is_configured = |id: &_| *id == member.me || member.ensemble.members.contains_key(id);
    let configured = ensemble.voters().filter(is_configured).collect();
    if !ensemble.is_voter(member.me) || ensemble.tolerated_failures(&configured).is_some() {
        return Ok(());
    }
    Err(StoreError::Layout {
        path: ensemble_file::path(dir.root()),
        what: format!(
            "this server belongs to an ensemble ({}), but its configuration has none of those \
             addresses, and too few of those servers for a quorum",
            names(ensemble)
        ),
        advice: "list those servers again; if this directory is a copy, such as a snapshot of a \
                 volume, remove this file and any roo.dynamic* to start a separate ensemble"
            .into(),
    })
}

/// Gives each member of `ensemble` its configured address. Members that aren't configured get a
/// host name that never resolves (RFC 6761).
fn replace_addresses(ensemble: &mut Ensemble, config: &MemberConfig) {
    for (id, member) in &mut ensemble.members {
        if let Some(configured) = config.ensemble.members.get(id) {
            let role = member.role;
            member.clone_from(configured);
            member.role = role;
        } else if *id != config.me {
            (member.client, member.secure_client) = (None, None);
            member.addresses.truncate(1);
            for address in &mut member.addresses {
                address.host = format!("server-{}.invalid", id.0);
            }
        }
    }
}

/// Strips the ensemble from a logged reconfiguration that a clone has inherited, so that it doesn't
/// bring back the original's servers.
///
/// A server stores each proposed ensemble as `next` before it logs it. So a logged ensemble is
/// inherited if it's newer than `current`, and shares no address with `current` or `next`.
#[must_use]
pub fn without_foreign_ensemble(
    mut proposal: Proposal,
    current: &Ensemble,
    next: Option<&Ensemble>,
) -> Proposal {
    proposal.ensemble.take_if(|logged| {
        let endpoints = logged.endpoints();
        let mut own = next.into_iter().chain([current]);
        logged.version > current.version
            && !endpoints.is_empty()
            && own.all(|it| it.endpoints().is_disjoint(&endpoints))
    });
    proposal
}
