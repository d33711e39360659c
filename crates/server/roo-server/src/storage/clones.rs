//! Handles a configuration that names none of the servers that the data directory remembers. Those
//! may still be running as another ensemble, so this server must not contact them.
//!
//! | the directory | may be | so the server |
//! |---|---|---|
//! | is a copy | a clone, or an ensemble on new hosts | forgets the ensemble, and waits for all listed voters |
//! | looks like the original | a clone at block level, or a member with new addresses | keeps the quorums, and forgets the addresses |
//!
//! ADR 0053 has the reasons.

use std::collections::BTreeSet;
use std::net::{SocketAddr, ToSocketAddrs, UdpSocket};

use roo_config::ensemble::EnsembleConfig;
use roo_config::{ServerConfig, dynamic};
use roo_proto::ensemble::{Endpoints, Ensemble, is_wildcard};
use roo_proto::recovery::Cause;
use roo_store::data_dir::DataDir;
use roo_store::disk::{Disk, OpenMode};
use roo_store::ensemble_file::{self, RememberedEnsembles};
use roo_store::error::StoreError;
use roo_store::small_file;
use roo_store::state_file::StoredState;
use roo_zab::message::Proposal;

use super::backup;
use super::ensemble_files::names;

/// Updates the files that record the ensemble, before the server recalls it. Returns whether it has
/// forgotten the ensemble of a copy.
///
/// # Errors
/// When the disk fails, or the listed servers can't continue an ensemble that this server may still
/// belong to.
// Compat: C-100
pub fn separate(config: &ServerConfig, disk: &dyn Disk, dir: &DataDir) -> Result<bool, StoreError> {
    let (root, member) = (&config.data_dir, config.ensemble.as_ref());
    // `ensemble_files::recall` handles a file that can't be read.
    let Ok(mut known) = ensemble_file::load(disk, root) else {
        return Ok(false);
    };
    let configured = member.map(|it| it.endpoints.clone()).unwrap_or_default();
    if !known.is_foreign_to(&configured) || member.is_some_and(|it| is_respelled(it, &known)) {
        if member.is_some() && known.configured != configured {
            known.configured = configured;
            match ensemble_file::store(disk, root, &known) {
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
        backup::disown(disk, root)?;
        known = RememberedEnsembles::default();
    } else if let Some(member) = member {
        for ensemble in known.in_force.iter_mut().chain(&mut known.proposed) {
            require_quorum(ensemble, member, dir)?;
            replace_addresses(ensemble, member);
        }
        tracing::info!("all addresses in the configuration are new: forgetting the old ones");
    } else {
        return Ok(false);
    }
    // Safety of order: these files are only ignored while `roo.ensemble` has the old addresses.
    for name in [dynamic::KEPT, dynamic::KEPT_NEXT] {
        small_file::remove(disk, &root.join(name))?;
    }
    known.configured = configured;
    ensemble_file::store(disk, root, &known)?;
    Ok(is_clone)
}

/// Whether a member of an ensemble has used this directory, or its original.
#[must_use]
pub fn was_member(disk: &dyn Disk, dir: &DataDir) -> bool {
    disk.open(&ensemble_file::path(dir.root()), OpenMode::Read)
        .is_ok()
}

/// Whether the directory is a copy that hasn't served yet.
fn is_copy(
    member: Option<&EnsembleConfig>,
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

/// Whether the configuration names a known server after all: by another name, or by a wildcard
/// address on that server's host.
fn is_respelled(member: &EnsembleConfig, known: &RememberedEnsembles) -> bool {
    let resolve = |endpoints: &Endpoints| -> BTreeSet<SocketAddr> {
        let found = endpoints.iter().filter_map(|it| it.to_socket_addrs().ok());
        found.flatten().collect()
    };
    let is_own = |address: &SocketAddr| {
        let mut own = member.my_member().into_iter().flat_map(|it| &it.addresses);
        own.any(|it| is_wildcard(&it.host) && it.peer_port == address.port())
            && UdpSocket::bind((address.ip(), 0)).is_ok()
    };
    let known = resolve(&known.endpoints());
    known.iter().any(is_own) || !known.is_disjoint(&resolve(&member.endpoints))
}

/// Refuses a list without a quorum of a voter's ensemble. It could never elect a leader by the old
/// quorums, and by its own it could elect a second one.
fn require_quorum(
    ensemble: &Ensemble,
    member: &EnsembleConfig,
    dir: &DataDir,
) -> Result<(), StoreError> {
    let is_listed = |id: &_| *id == member.me || member.ensemble.members.contains_key(id);
    let listed = ensemble.voters().filter(is_listed).collect();
    if !ensemble.is_voter(member.me) || ensemble.tolerated_failures(&listed).is_some() {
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

/// Gives the members their configured addresses, and the others a name that never resolves (RFC 6761).
fn replace_addresses(ensemble: &mut Ensemble, own: &EnsembleConfig) {
    for (id, member) in &mut ensemble.members {
        if let Some(listed) = own.ensemble.members.get(id) {
            let role = member.role;
            member.clone_from(listed);
            member.role = role;
        } else if *id != own.me {
            (member.client, member.secure_client) = (None, None);
            member.addresses.truncate(1);
            for address in &mut member.addresses {
                address.host = format!("server-{}.invalid", id.0);
            }
        }
    }
}

/// Keeps a reconfiguration in a clone's log from bringing back the original's servers. A server
/// records each of its own before it logs it, so none of those is newer than `current` without being
/// `next`.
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
