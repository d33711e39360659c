//! Clients and servers that log in with Kerberos. The keytab is read again when it changes, so that
//! operators can replace the server's keys without a restart. A thread of its own does that,
//! because a slow disk must not stall clients.

use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::sync::Arc;
use std::sync::mpsc::{self, RecvTimeoutError, Sender};
use std::time::{Duration, SystemTime};

use roo_base::thread::spawn;
use roo_config::auth::{AuthSettings, KerberosLogin};
use roo_kerberos::acceptor::{Acceptor, DEFAULT_SKEW};
use roo_kerberos::key_tab::KeyTab;
use roo_kerberos::system::{SystemError, krb5_conf, read_key_tab};
use roo_sasl::principal::{NameRules, parse_rules};
use roo_sasl::{Kerberos, SaslServer};

/// How often the server looks for a new keytab. Until then, it refuses tickets for the new keys.
const KEY_TAB_INTERVAL: Duration = Duration::from_millis(250);

/// Identifies a version of a file: when its content and its permissions were changed, and its size.
type Version = (SystemTime, (i64, i64), u64);

/// The server's keytab.
#[derive(Debug)]
pub struct KeyTabFile {
    login: KerberosLogin,
    /// The version that was read last, whether or not it could be used.
    seen: Option<Version>,
}

impl KeyTabFile {
    /// Reads the keytab, and the default realm in `krb5.conf`.
    ///
    /// # Errors
    /// When the keytab has no usable key of the server.
    pub fn open(
        login: &KerberosLogin,
        auth: &AuthSettings,
    ) -> Result<(Self, Kerberos), SystemError> {
        let mut file = Self {
            login: login.clone(),
            seen: None,
        };
        file.seen = file.version().ok();
        let keys = read_key_tab(&login.key_tab, &login.principal)?;
        let conf = krb5_conf(auth.krb5_conf.as_deref());
        let realm = auth.krb5_realm.clone().or(conf.default_realm);
        let skew = conf.clock_skew.unwrap_or(DEFAULT_SKEW);
        let kerberos = Kerberos {
            acceptor: Acceptor::new(keys, skew),
            names: NameRules {
                // The rules were checked with the configuration.
                rules: parse_rules(&auth.name_rules).unwrap_or_default(),
                realm: realm.unwrap_or_else(|| login.principal.realm().to_owned()),
                removes_host: auth.removes_host,
                removes_realm: auth.removes_realm,
            },
        };
        Ok((file, kerberos))
    }

    /// Starts the thread that gives new keys to `server`. It ends when the result is dropped.
    ///
    /// # Errors
    /// When the system refuses to create a thread.
    pub fn watch(mut self, server: Arc<SaslServer>) -> io::Result<Sender<()>> {
        let (running, stopped) = mpsc::channel();
        // Nobody joins it: it may be stuck in the file system.
        spawn("key-tab", move || {
            while stopped.recv_timeout(KEY_TAB_INTERVAL) == Err(RecvTimeoutError::Timeout) {
                if let (Some(kerberos), Some(keys)) = (server.kerberos(), self.new_keys()) {
                    kerberos.acceptor.set_keys(keys);
                    let file = self.login.key_tab.display();
                    tracing::info!(%file, "read the changed keytab");
                }
            }
        })?;
        Ok(running)
    }

    /// The keys, if the file has changed and can be used.
    fn new_keys(&mut self) -> Option<KeyTab> {
        let version = self.version().ok()?;
        if self.seen.replace(version) == Some(version) {
            return None;
        }
        read_key_tab(&self.login.key_tab, &self.login.principal)
            .inspect_err(|error| tracing::error!(%error, "the changed keytab isn't used"))
            .ok()
    }

    fn version(&self) -> io::Result<Version> {
        let file = fs::metadata(&self.login.key_tab)?;
        let changed = (file.ctime(), file.ctime_nsec());
        Ok((file.modified()?, changed, file.len()))
    }
}

#[cfg(test)]
mod tests {
    use roo_kerberos::issuer::Issuer;
    use roo_kerberos::key::EncryptionType;
    use roo_kerberos::principal::Principal;
    use roo_kerberos::random::Random;

    use super::*;

    #[test]
    fn only_a_changed_and_usable_file_replaces_the_keys() {
        let dir = tempfile::tempdir().unwrap();
        let login = KerberosLogin {
            principal: Principal::parse("zookeeper/a@X").unwrap(),
            key_tab: dir.path().join("zk.keytab"),
        };
        let (service, mut random) = (login.principal.clone(), Random::new([1; 32]));
        let keys = Issuer::new(service, EncryptionType::Aes256Sha1, &mut random).key_tab();
        fs::write(&login.key_tab, &keys).unwrap();
        let (mut file, _) = KeyTabFile::open(&login, &AuthSettings::default()).unwrap();
        assert!(file.new_keys().is_none());
        fs::write(&login.key_tab, b"damaged").unwrap();
        assert!(file.new_keys().is_none());
        fs::write(&login.key_tab, &keys).unwrap();
        assert!(file.new_keys().is_some());
    }
}
