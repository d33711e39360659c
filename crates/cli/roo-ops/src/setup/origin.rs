//! Determines what `roo init` starts an ensemble with: a new certificate authority (CA) or one that
//! the operator supplies, and optionally the data of a backup.
//!
//! It also builds the first registry: the list of CAs, hosts and client certificates that the
//! ensemble trusts.

use std::path::PathBuf;

use anyhow::{Context as _, Result, ensure};
use clap::Args;
use roo_backup::moment::Moment;
use roo_command::failure::Failure;
use roo_command::terminal;
use roo_config::parse::Settings;
use roo_credentials::host_dir::{CONFIG, HostDir, REGISTRY, SAVED_SETTINGS};
use roo_credentials::join::{Grant, SharedSettings};
use roo_credentials::random_text;
use roo_credentials::registry::{Registry, nodes};
use roo_history::replay::Replay;
use roo_tls::pki::{Authority, HostKey};

use crate::backup_source::{BackupSource, MomentArguments, SourceArguments};
use crate::cert::rotate::ensemble_authority;
use crate::encryption::KeyArguments;

/// The options that only apply to a backup.
const BACKUP_OPTIONS: [&str; 8] = [
    "at",
    "before",
    "logs",
    "credentials",
    "ensemble",
    "key_file",
    "key_command",
    "allow_unencrypted",
];

#[derive(Args, Debug)]
#[command(next_help_heading = "Existing CA and data")]
#[command(group = clap::ArgGroup::new("backup_options").args(BACKUP_OPTIONS).multiple(true).requires("from_backup"))]
pub(super) struct OriginArguments {
    /// Use this CA: a directory from `roo cert save`, or one with your own ca.pem and ca-key.pem
    #[arg(long, value_name = "DIR")]
    ca: Option<PathBuf>,
    /// Begin with the data and the credentials in this backup, which is anything that `roo restore` reads
    #[arg(long, value_name = "BACKUP", conflicts_with = "adopt")]
    from_backup: Option<PathBuf>,
    #[command(flatten)]
    when: MomentArguments,
    #[command(flatten)]
    source: SourceArguments,
    #[command(flatten)]
    keys: KeyArguments,
}

fn registry_in(replay: &Replay) -> Option<Registry> {
    nodes::read_all(&replay.state.tree)
}

/// The settings in a directory from `roo cert save`, or in a copy of a host's.
fn read_settings(dir: &HostDir) -> Result<SharedSettings> {
    if dir.path(SAVED_SETTINGS).exists() {
        return serde_json::from_str(&dir.read(SAVED_SETTINGS)?)
            .with_context(|| format!("cannot use {}", dir.path(SAVED_SETTINGS).display()));
    }
    let mut settings = Settings::default();
    if dir.path(CONFIG).exists() {
        settings.read_file(&dir.path(CONFIG))?;
    }
    Ok(settings.shared())
}

/// Combines the copies of a lost ensemble's registry. They have different ids if the ensemble has
/// been rebuilt from a backup before.
fn combine(copies: Vec<Registry>) -> Result<Registry> {
    let latest = copies.iter().max_by_key(|it| it.revision).map(|it| &it.id);
    let mut registry = copies
        .iter()
        .find(|it| Some(&it.id) == latest)
        .cloned()
        .unwrap_or_default();
    // With a new id, nothing that the lost hosts still do can get into the registry.
    registry.id = random_text()?;
    for copy in copies {
        let copy = Registry {
            id: registry.id.clone(),
            ..copy
        };
        registry.merge(&copy);
        registry.add_clients(copy.clients);
    }
    registry.earlier_members.clear();
    registry.revoke_hosts(|_| true);
    registry.next_revision();
    Ok(registry)
}

impl OriginArguments {
    /// The options that choose the data and the CA, as text.
    pub(super) fn options(&self) -> Vec<String> {
        let paths = [
            ("--ca", &self.ca),
            ("--from-backup", &self.from_backup),
            ("--logs", &self.source.logs),
        ];
        let paths = paths
            .into_iter()
            .filter_map(|(name, path)| Some(format!("{name} {}", path.as_ref()?.display())));
        let ensemble = self.source.ensemble.as_ref();
        let moment = Some(self.when.moment()).filter(|it| *it != Moment::Latest);
        paths
            .chain(moment.map(|it| format!("--at {it}")))
            .chain(ensemble.map(|it| format!("--ensemble {it}")))
            .collect()
    }

    /// The data, and all copies of the registry in the backup.
    fn read_backup(&self) -> Result<(Option<Replay>, Vec<Registry>)> {
        let Some(path) = self.from_backup.clone() else {
            return Ok((None, Vec::new()));
        };
        let source = BackupSource {
            path,
            options: self.source.clone(),
            keys: self.keys.clone(),
        };
        // Restoring an earlier point in time must not undo later revocations.
        let latest = match self.when.moment() {
            Moment::Latest => None,
            _ => source
                .read(Moment::Latest)
                .ok()
                .and_then(|it| registry_in(&it)),
        };
        let replay = source.read_for_restore(self.when.moment())?;
        let registries = latest.into_iter().chain(registry_in(&replay)).collect();
        Ok((Some(replay), registries))
    }

    /// The registry without the first host, the CA's keys and the saved settings; and the data.
    pub(super) fn read(&self, host_name: &str, key: &HostKey) -> Result<(Grant, Option<Replay>)> {
        let (replay, mut copies) = self.read_backup()?;
        let (mut grant, saved) = (Grant::default(), self.ca.clone().map(HostDir));
        let authority = ensemble_authority(self.ca.as_deref(), host_name)?;
        if let Some(saved) = saved.as_ref().filter(|it| it.path(REGISTRY).exists()) {
            copies.insert(0, saved.read_registry()?);
            grant.ca_keys = saved.ca_keys(&copies[0]);
        }
        grant.settings = saved
            .as_ref()
            .map(read_settings)
            .transpose()?
            .unwrap_or_default();
        grant.ca_keys.push(authority.key());

        let (registry, ca_id) = (
            &mut grant.registry,
            roo_tls::describe(authority.certificate())?.key_id,
        );
        let had_registry = !copies.is_empty();
        copies.retain(|it| it.cas.contains_key(&ca_id));
        *registry = combine(copies)?;
        if registry.cas.is_empty() {
            let has_unknown_clients = !had_registry && self.ca.is_some() && replay.is_some();
            registry.add_ca(authority.certificate(), has_unknown_clients, key)?;
            if has_unknown_clients {
                terminal::print_stderr(
                    "roo: the backup has no list of credentials, so every certificate of this CA is accepted",
                );
            } else if had_registry {
                terminal::print_stderr(
                    "roo: the backup's ensemble had another CA, so all clients need new credentials",
                );
            }
        }
        let has_key = |ca: &str| {
            grant
                .ca_keys
                .iter()
                .any(|key| Authority::from_pem(ca, key).is_ok())
        };
        ensure!(
            registry
                .trusted_cas()
                .first()
                .is_some_and(|(_, it)| has_key(&it.certificates)),
            Failure::usage(
                "--ca: the ensemble has replaced this CA; use a later copy, or leave out --ca and issue new credentials"
            )
        );
        Ok((grant, replay))
    }
}
