//! A running server's copy of the [`Registry`], and the connections that depend on it.
//!
//! The registry lists the CAs, hosts and client certificates that an ensemble of `roo init` trusts.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use std::{fmt, io};

use parking_lot::Mutex;
use roo_proto::ensemble::Ensemble;
use roo_proto::ids::ServerId;
use roo_tls::pki::HostKey;
use roo_tls::{Description, describe};
use serde::{Deserialize, Serialize};

use crate::hash;
use crate::host_dir::{CA, HOST_KEY, HostDir, REGISTRY, SECRET, SERVER};
use crate::registry::{ClientRefusal, Host, MAX_CLIENTS, PeerRefusal, Registry};

/// The admin command that returns a [`Report`].
pub const REPORT_COMMAND: &str = "credentials";

const ROTATE: &str = "replace the CA, starting with `roo cert rotate begin`";

/// Uses are recorded once in each period of this length, because that takes a write.
const USE_PERIOD_MS: i64 = 3_600_000;

/// See the module's documentation.
pub struct TrustStore {
    pub dir: HostDir,
    pub key: HostKey,
    /// Whether this server has compared its copy with a majority's since it started. After a restore, the
    /// tree alone doesn't tell it what it has missed.
    pub has_asked_majority: AtomicBool,
    /// The [`Registry::revision`] that the files and the certificates in use reflect.
    pub stored_revision: AtomicU64,
    registry: Mutex<Arc<Registry>>,
    /// The zxid of the last change of the registry's node that has been merged.
    merged_zxid: AtomicI64,
    /// The active ensemble.
    pub ensemble: Mutex<Arc<Ensemble>>,
    logins: Mutex<Vec<Weak<Login>>>,
}

/// A connection's use of a certificate. It ends when this is dropped.
#[derive(Debug)]
pub struct Login {
    pub certificate: Description,
    pub is_superuser: bool,
    /// The id of a connection on the client port.
    pub connection: Option<u64>,
    is_revoked: AtomicBool,
}

/// A server's registry, and its number of connections for each certificate's fingerprint.
#[derive(Deserialize, Serialize)]
pub struct Report {
    pub registry: Registry,
    pub connections: BTreeMap<String, usize>,
    /// See [`TrustStore::stored_revision`].
    pub stored_revision: u64,
}

/// Something that stops working at a known time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Expiration {
    /// Such as "the certificate of the client app".
    pub what: String,
    pub at: SystemTime,
    pub remedy: String,
}

/// A finding for `roo doctor`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Advice {
    /// Whether the finding is a warning rather than a note.
    pub is_warning: bool,
    pub problem: String,
    pub remedy: String,
}

impl Login {
    /// Whether the connection must not be served any more.
    #[must_use]
    pub fn is_revoked(&self) -> bool {
        self.is_revoked.load(Ordering::Relaxed)
    }
}

impl fmt::Debug for TrustStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("TrustStore").field(&self.dir).finish()
    }
}

/// The registry and the key for a directory of 0.4.0, which has neither. All hosts arrive at the same id.
fn upgrade(dir: &HostDir, mut host: Host, ensemble: &Ensemble) -> io::Result<(Registry, HostKey)> {
    let (key, ca) = (dir.read_key(SERVER)?, dir.read(CA)?);
    if dir.path(REGISTRY).exists() {
        return Ok((dir.read_registry()?, key));
    }
    let secret = dir.read(SECRET)?;
    let mut registry = Registry {
        id: hash(&format!("registry {}", secret.trim())),
        earlier_members: ensemble.members.keys().map(|id| (id.0, false)).collect(),
        ..Registry::default()
    };
    host.names = describe(&dir.read(SERVER)?)
        .map_err(io::Error::other)?
        .names;
    registry.add_ca(&ca, true, &key).map_err(io::Error::other)?;
    registry
        .add_host(host, &key.public_key(), &key)
        .map_err(io::Error::other)?;
    Ok((registry, key))
}

impl TrustStore {
    /// Reads the directory of server `me`, without changing it.
    ///
    /// # Errors
    /// If a file is unusable, or belongs to another host.
    pub fn load(
        dir: HostDir,
        me: ServerId,
        join_port: u16,
        ensemble: &Ensemble,
    ) -> io::Result<Self> {
        let (mut registry, key) = if dir.path(HOST_KEY).exists() {
            (dir.read_registry()?, dir.read_key(HOST_KEY)?)
        } else {
            upgrade(
                &dir,
                Host {
                    id: me.0,
                    join_port,
                    ..Host::default()
                },
                ensemble,
            )?
        };
        if registry.hosts.get(&key.id()).is_none_or(|it| it.id != me.0) {
            return Err(io::Error::other(format!(
                "{HOST_KEY} isn't the key of server {0}; restore that file, or delete the directory and run \
                 `roo join TOKEN --replace {0}`",
                me.0
            )));
        }
        registry
            .earlier_members
            .entry(me.0)
            .and_modify(|needs_key| *needs_key = true);
        Ok(Self {
            dir,
            key,
            registry: Mutex::new(Arc::new(registry)),
            merged_zxid: AtomicI64::new(-1),
            stored_revision: 0.into(),
            has_asked_majority: false.into(),
            ensemble: Mutex::new(Arc::new(ensemble.clone())),
            logins: Mutex::default(),
        })
    }

    /// The current registry. The pointer only changes with the content.
    #[must_use]
    pub fn registry(&self) -> Arc<Registry> {
        Arc::clone(&self.registry.lock())
    }

    /// Changes the registry, which must only move its facts forward.
    pub fn update(&self, change: impl FnOnce(&mut Registry)) {
        let mut current = self.registry.lock();
        let mut changed = Registry::clone(&current);
        change(&mut changed);
        if changed != **current {
            *current = Arc::new(changed);
        }
    }

    /// Merges the content of the registry's node, which the transaction `zxid` has written.
    pub fn merge_node(&self, zxid: i64, json: &[u8]) {
        if self.merged_zxid.load(Ordering::SeqCst) != zxid && self.merge_json(json) {
            self.merged_zxid.store(zxid, Ordering::SeqCst);
        }
    }

    /// Merges another copy. Returns false if it's unusable, or would leave no CA or shut out a member. Such a
    /// copy is forged, or this server will soon learn of the removal.
    pub fn merge_json(&self, json: &[u8]) -> bool {
        let Ok(other) = serde_json::from_slice::<Registry>(json) else {
            return false;
        };
        let (ensemble, mut is_merged) = (Arc::clone(&self.ensemble.lock()), false);
        self.update(|own| {
            let mut merged = own.clone();
            merged.merge(&other);
            is_merged = own.id == other.id
                && !merged.trusted_cas().is_empty()
                && ensemble
                    .members
                    .keys()
                    .all(|id| merged.trusts_server(id.0) || !own.trusts_server(id.0));
            if is_merged {
                *own = merged;
            }
        });
        is_merged
    }

    /// Like [`Registry::check_peer`]. A member that has shown its key once must always show it.
    ///
    /// # Errors
    /// With the reason for a refusal.
    pub fn admit_peer(&self, ServerId(id): ServerId, keys: &[String]) -> Result<(), PeerRefusal> {
        let registry = self.registry();
        if registry.keyless_members().any(|it| it == id)
            && registry
                .trusted_hosts()
                .any(|(key, it)| it.id == id && keys.first() == Some(key))
        {
            self.update(|it| it.earlier_members.extend([(id, true)]));
        }
        registry.check_peer(id, keys)
    }

    /// Whether only a host that has joined can be connected as this server.
    #[must_use]
    pub fn is_authenticated(&self, ServerId(id): ServerId) -> bool {
        self.registry().keyless_members().all(|it| it != id)
    }

    /// Admits a client whose certificate TLS has accepted. `now` is in ms since 1970.
    ///
    /// # Errors
    /// With the reason for a refusal.
    pub fn admit_client(
        &self,
        certificate: Description,
        connection: Option<u64>,
        now: i64,
    ) -> Result<Arc<Login>, ClientRefusal> {
        let login = Arc::new(Login {
            is_superuser: self.registry().check_client(&certificate)?,
            certificate,
            connection,
            is_revoked: false.into(),
        });
        self.record_uses(std::slice::from_ref(&login), now);
        self.logins.lock().push(Arc::downgrade(&login));
        Ok(login)
    }

    fn record_uses(&self, logins: &[Arc<Login>], now: i64) {
        let registry = self.registry();
        let is_due = |it: &&Description| match registry.clients.get(&it.fingerprint) {
            Some(client) => client.last_used < Some(now - now % USE_PERIOD_MS),
            None => {
                !registry.hosts.contains_key(&it.key_id) && registry.clients.len() < MAX_CLIENTS / 2
            }
        };
        let due = Vec::from_iter(logins.iter().map(|it| &it.certificate).filter(is_due));
        if due.is_empty() {
            return;
        }
        self.update(|changed| {
            for certificate in due {
                if let Some(ca) = registry.ca_without_records() {
                    // The certificate needs no record, and the next review tries again.
                    let _ = changed.add_client(certificate, ca.generation, false, &self.key);
                }
                if let Some(client) = changed.clients.get_mut(&certificate.fingerprint) {
                    client.last_used = client.last_used.max(Some(now));
                }
            }
        });
    }

    fn open_logins(&self) -> Vec<Arc<Login>> {
        let mut logins = self.logins.lock();
        logins.retain(|it| it.strong_count() > 0);
        logins
            .iter()
            .filter_map(Weak::upgrade)
            .filter(|it| !it.is_revoked())
            .collect()
    }

    /// Checks all open connections again, and returns those that must end. Call this regularly.
    pub fn review_logins(&self, now: i64) -> Vec<(Arc<Login>, ClientRefusal)> {
        let (registry, logins) = (self.registry(), self.open_logins());
        self.record_uses(&logins, now);
        let refuse = |login: Arc<Login>| {
            let refusal = registry.check_client(&login.certificate).err()?;
            login.is_revoked.store(true, Ordering::Relaxed);
            Some((login, refusal))
        };
        logins.into_iter().filter_map(refuse).collect()
    }

    #[must_use]
    pub fn report(&self) -> Report {
        let mut connections = BTreeMap::new();
        for login in self.open_logins() {
            *connections
                .entry(login.certificate.fingerprint.clone())
                .or_default() += 1;
        }
        Report {
            stored_revision: self.stored_revision.load(Ordering::SeqCst),
            registry: Registry::clone(&self.registry()),
            connections,
        }
    }

    /// The trusted CAs, each client's latest certificate, and older ones that are still in use.
    #[must_use]
    pub fn expirations(&self) -> Vec<Expiration> {
        let Report {
            registry,
            connections,
            ..
        } = self.report();
        let mut found = Vec::new();
        for (_, ca) in registry.trusted_cas() {
            let chain = ca
                .certificates
                .split_inclusive("-----END CERTIFICATE-----")
                .flat_map(describe);
            found.extend(chain.min_by_key(|it| it.valid.to).map(|it| Expiration {
                what: format!("the ensemble's CA {} ({})", ca.generation, it.subject),
                at: it.valid.to,
                remedy:
                    "replace it with `roo cert rotate begin` and `roo cert rotate finish`".into(),
            }));
        }
        for mut certificates in registry.clients_by_subject().into_values() {
            certificates.retain(|(_, it)| registry.refusal_of(it).is_none());
            let last_used = certificates
                .iter()
                .position(|(_, it)| it.last_used.is_some());
            for (age, (id, client)) in certificates.into_iter().enumerate() {
                let name = client.name();
                let (what, remedy) = if age == 0 {
                    (
                        "certificate",
                        format!(
                            "run `roo cert renew` with its .pem file on a host, or `roo cert revoke '{name}'` if it isn't needed"
                        ),
                    )
                } else if last_used == Some(age) || connections.contains_key(id) {
                    ("old certificate", "it has been renewed, but the client must still get the new files and restart".into())
                } else {
                    continue;
                };
                let at =
                    UNIX_EPOCH + Duration::from_millis(client.expires_at.try_into().unwrap_or(0));
                found.push(Expiration {
                    what: format!("the {what} of the client {name}"),
                    at,
                    remedy,
                });
            }
        }
        found
    }

    /// What the operator still has to do.
    #[must_use]
    pub fn advice(&self) -> Vec<Advice> {
        let (registry, mut found) = (self.registry(), Vec::new());
        let mut add = |is_warning, problem: &str, remedy: &str| {
            found.push(Advice {
                is_warning,
                problem: problem.into(),
                remedy: remedy.into(),
            });
        };
        if registry.saved_revision < registry.revision {
            add(
                true,
                "there is no current copy of the CA and the revocations, which you need if all hosts are lost",
                "run `roo cert save DIR` on a host, and keep that directory and a backup of the data elsewhere",
            );
        }
        for id in registry.keyless_members() {
            let remedy = if registry.is_adopted {
                "run `roo join TOKEN --adopt zoo.cfg` on its host"
            } else {
                "upgrade and start it, or remove it"
            };
            add(
                true,
                &format!("server {id} has no recorded key yet, so others can pretend to be it"),
                remedy,
            );
        }
        if registry.trusted_cas().len() > 1 {
            add(
                true,
                "the old CA is still trusted",
                "renew the clients that `roo cert list` shows with it, and run `roo cert rotate finish`",
            );
        } else if registry.ca_without_records().is_some() {
            add(
                true,
                "the CA is older than the list of credentials, so all its certificates are accepted",
                ROTATE,
            );
        }
        for host in registry.former_key_holders(registry.ca_generation()) {
            let problem = format!(
                "the former server {} ({}) has the CA's key, so it could pose as a server to clients",
                host.id,
                host.name()
            );
            add(
                false,
                &problem,
                &format!("unless its disk was erased, {ROTATE}"),
            );
        }
        for (_, host) in registry
            .trusted_hosts()
            .filter(|(_, it)| it.member_in.is_none())
        {
            let problem = format!(
                "{} has the ensemble's credentials, but hasn't finished joining",
                host.name()
            );
            add(
                true,
                &problem,
                &format!(
                    "run `roo join` there again, or `roo cert revoke server.{}`",
                    host.id
                ),
            );
        }
        found
    }
}
