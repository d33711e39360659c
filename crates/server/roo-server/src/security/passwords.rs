//! The passwords of clients, which change when the JAAS file does.

use std::collections::BTreeMap;
use std::sync::mpsc::Sender;
use std::sync::{Arc, OnceLock, Weak};

use parking_lot::Mutex;
use roo_sasl::{SaslServer, Users};
use sha2::{Digest, Sha256};

/// The current users.
pub(crate) struct Passwords {
    current: Mutex<Current>,
    /// Dropping this stops the thread that reads the file.
    pub(crate) watch: OnceLock<Sender<()>>,
}

struct Current {
    server: Arc<SaslServer>,
    /// The hash of each user's password. It's dropped when the password changes.
    hashes: BTreeMap<String, Arc<[u8]>>,
}

/// A login over HTTP, which lasts as long as its password.
#[derive(Clone, Debug)]
pub struct PasswordLogin(Weak<[u8]>);

impl PasswordLogin {
    /// Whether the password has been removed or changed.
    #[must_use]
    pub fn is_revoked(&self) -> bool {
        self.0.strong_count() == 0
    }
}

fn hashes(users: &Users) -> BTreeMap<String, Arc<[u8]>> {
    let entry = |(user, password): (&str, &str)| (user.into(), Sha256::digest(password)[..].into());
    users.iter().map(entry).collect()
}

impl Passwords {
    pub(crate) fn new(server: Arc<SaslServer>) -> Self {
        let hashes = hashes(server.users());
        Self {
            current: Mutex::new(Current { server, hashes }),
            watch: OnceLock::new(),
        }
    }

    /// The server for a new SASL exchange.
    pub(crate) fn sasl(&self) -> Arc<SaslServer> {
        Arc::clone(&self.current.lock().server)
    }

    /// Checks a password. Comparing hashes takes the same time for all wrong ones.
    pub(crate) fn log_in(&self, user: &str, password: &str) -> Option<PasswordLogin> {
        let (hash, current) = (Sha256::digest(password), self.current.lock());
        let known = current.hashes.get(user).filter(|it| it[..] == hash[..])?;
        Some(PasswordLogin(Arc::downgrade(known)))
    }

    /// Replaces all users, and returns those whose passwords are no longer valid.
    pub(crate) fn replace(&self, users: Users) -> Vec<String> {
        let (mut hashes, mut revoked) = (hashes(&users), Vec::new());
        let server = Arc::new(self.sasl().with_users(users));
        server.prepare();
        let mut current = self.current.lock();
        for (user, old) in std::mem::take(&mut current.hashes) {
            match hashes.get_mut(&user) {
                Some(new) if *new == old => *new = old,
                _ => revoked.push(user),
            }
        }
        *current = Current { server, hashes };
        revoked
    }
}
