//! Decides whether the passwords of new sessions are derived from a secret. By default, they are if
//! every server to which a session could move is known to have the secret. ADR 0037 has the
//! reasons.

use std::io;
use std::sync::Arc;

use roo_config::ServerConfig;
use roo_credentials::peer_secret::{SECRET_FILE, Secret};
use roo_peer::secret::{ProvenServers, SecretConfig};
use roo_replica::session_keys::SessionKeys;
use roo_state::state::State;
use roo_store::disk::{Disk, small_file};
use roo_store::error::StoreError;

use crate::replication::{key_exchange, older_sessions};
use crate::security::peer_secret;
use crate::shared::session_secrets::{Secrets, SessionSecrets};
use crate::start_error::StartError;

/// The file in `dataDir` with a standalone server's secret. It's separate from the ensemble's
/// `roo.secret`: otherwise, formerly standalone servers would have different secrets there, and
/// refuse each other.
const OWN_FILE: &str = "roo.session-secret";

/// The server id in the session ids of a standalone server. Java: `SessionTrackerImpl` of
/// `ZooKeeperServer`.
const STANDALONE_ID: i64 = 1;

/// How a server makes the passwords of sessions.
pub(super) struct SessionPasswords {
    /// Generates ids and passwords. It gets its secrets from `secrets`.
    pub(super) keys: SessionKeys,
    pub(super) secrets: Arc<SessionSecrets>,
}

impl SessionPasswords {
    /// Reads the secrets, or creates one for a standalone server. `state` is what the server has
    /// loaded.
    pub(super) fn load(
        config: &ServerConfig,
        disk: &dyn Disk,
        trust: Option<&mut SecretConfig>,
        state: &State,
    ) -> Result<Self, StartError> {
        let (setting, own_path) = (
            config.secret_session_passwords,
            config.data_dir.join(OWN_FILE),
        );
        let shared = peer_secret::read(disk, config)?;
        let mut own = peer_secret::read_from(disk, &own_path)?;
        let needs_own = setting != Some(false) && shared.is_none();
        if config.ensemble.is_none() && own.is_none() && needs_own {
            match small_file::replace(disk, &own_path, Secret::generate()?.as_bytes()) {
                // With a full disk, the server only serves reads, and creates the secret at its
                // next start.
                Err(error) if error.is_full() && setting.is_none() => {}
                written => written?,
            }
            own = peer_secret::read_from(disk, &own_path)?;
        }
        let (secrets, mut is_usable) = (Arc::<SessionSecrets>::default(), setting == Some(true));
        match (&config.ensemble, trust, setting) {
            (None, _, None) => is_usable = own.is_some() || shared.is_some(),
            (Some(_), None, Some(true)) => return Err(missing_secret(config).into()),
            (Some(member), Some(trust), None) => {
                let is_alone = member.ensemble.members.keys().all(|id| *id == member.me);
                is_usable = trust.proven.all || is_alone;
                set_when_all_have_proved(trust, Arc::clone(&secrets));
            }
            _ => {}
        }
        let mut seed = [0; 32];
        getrandom::fill(&mut seed).map_err(io::Error::from)?;
        let server_id = config.ensemble.as_ref().map_or(STANDALONE_ID, |e| e.me.0);
        let configured = shared.iter().chain(&own).flat_map(Secret::keys);
        let mut loaded = Secrets {
            configured: configured.map(Vec::from).collect(),
            is_configured_usable: is_usable,
            replicated: key_exchange::load(disk, &config.data_dir),
            heading: shared.as_ref().and_then(Secret::heading).map(Vec::from),
            ..Secrets::default()
        };
        older_sessions::load(disk, &config.data_dir, state, &mut loaded)?;
        let mut keys = SessionKeys::new(server_id, seed).reverting(setting == Some(false));
        if config.ensemble.is_none() && is_usable {
            keys = keys.switching(loaded.switched.clone());
        } else {
            // Their clients get Apache's passwords again.
            loaded.switched.clear();
        }
        secrets.update(|it| *it = loaded);
        Ok(Self { keys, secrets })
    }
}

/// Arranges to use the shared secret once all servers have proved that they know it.
fn set_when_all_have_proved(trust: &mut SecretConfig, secrets: Arc<SessionSecrets>) {
    let persist = Arc::clone(&trust.persist);
    trust.persist = Arc::new(move |proven: &ProvenServers| {
        secrets.update(|it| it.is_configured_usable |= proven.all);
        persist(proven);
    });
}

fn missing_secret(config: &ServerConfig) -> StoreError {
    StoreError::Layout {
        path: config.data_dir.join(SECRET_FILE),
        what: "secretSessionPasswords=true needs this file".into(),
        advice:
            "copy it from another server; if none has it, make one with `roo ensemble secret`, \
                 and copy it to every server"
                .into(),
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use roo_config::parse::from_arguments;
    use roo_state::rules::Rules;
    use roo_store::disk::simulated::SimDisk;

    use super::*;

    fn member(
        keys: &[&str],
        has_secret: bool,
    ) -> Result<(SessionPasswords, Option<SecretConfig>), StartError> {
        let peers = "peers=1=10.0.0.1:2888,2=10.0.0.2:2888";
        let arguments = [&[peers, "id=1", "dataDir=/nowhere"], keys].concat();
        let config = from_arguments(&arguments).unwrap();
        let disk: Arc<dyn Disk> = Arc::new(SimDisk::new());
        disk.create_dir_all(Path::new("/nowhere")).unwrap();
        if has_secret {
            let path = config.data_dir.join(SECRET_FILE);
            small_file::replace(disk.as_ref(), &path, &[b'a'; 32]).unwrap();
            // A rollout, in which nobody has proved it yet.
            let path = config.data_dir.join(peer_secret::PROVEN_FILE);
            let text = ProvenServers::default().to_text();
            small_file::replace(disk.as_ref(), &path, text.as_bytes()).unwrap();
        }
        let mut trust = peer_secret::load(&disk, &config).unwrap();
        let state = State::new(Rules::default(), 1);
        let passwords = SessionPasswords::load(&config, disk.as_ref(), trust.as_mut(), &state)?;
        Ok((passwords, trust))
    }

    #[test]
    fn a_member_uses_the_secret_only_when_all_servers_have_proved_it() {
        for (keys, expected) in [
            (&[][..], [false, true]),
            (&["secretSessionPasswords=false"], [false, false]),
            (&["secretSessionPasswords=true"], [true, true]),
        ] {
            let (passwords, trust) = member(keys, true).unwrap();
            let persist = trust.unwrap().persist;
            let found = [false, true].map(|all| {
                persist(&ProvenServers {
                    all,
                    ..ProvenServers::default()
                });
                passwords.secrets.are_used()
            });
            assert_eq!(found, expected, "{keys:?}");
        }
    }

    #[test]
    fn a_member_never_invents_a_secret_that_the_others_lack() {
        let (passwords, _) = member(&[], false).unwrap();
        assert!(!passwords.secrets.are_used());
        let error = member(&["secretSessionPasswords=true"], false)
            .err()
            .unwrap();
        assert!(error.to_string().contains(SECRET_FILE), "{error}");
    }
}
