//! The secrets from which session passwords are derived, as they become known while a server runs.
//!
//! A client needs its session's password to reconnect, to any server. Deriving passwords from a
//! secret keeps other clients from computing them, but every server must have that secret.

use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;

/// The current secrets.
#[derive(Default)]
pub(crate) struct Secrets {
    /// From the operator's files, and a standalone server's own.
    pub configured: Vec<Vec<u8>>,
    /// Whether every server is known to have the first of `configured`.
    pub is_configured_usable: bool,
    /// The keys that the members have exchanged, with the leader's first.
    pub replicated: Vec<String>,
    /// Whether new sessions may use the first of `replicated`.
    pub is_replicated_usable: bool,
}

/// Passes changes of the [`Secrets`] to the replica thread.
#[derive(Default)]
pub(crate) struct SessionSecrets {
    secrets: Mutex<Secrets>,
    has_changed: AtomicBool,
}

impl SessionSecrets {
    pub(crate) fn update(&self, change: impl FnOnce(&mut Secrets)) {
        change(&mut self.secrets.lock());
        self.has_changed.store(true, Ordering::SeqCst);
    }

    pub(crate) fn replicated(&self) -> Vec<String> {
        self.secrets.lock().replicated.clone()
    }

    /// Whether the passwords of new sessions depend on a secret.
    pub(crate) fn are_used(&self) -> bool {
        let secrets = self.secrets.lock();
        secrets.is_configured_usable || secrets.is_replicated_usable
    }

    /// After a change: all secrets, and whether new sessions use the first one.
    #[inline]
    pub(crate) fn take_change(&self) -> Option<(Vec<Vec<u8>>, bool)> {
        if !self.has_changed.load(Ordering::SeqCst) {
            return None;
        }
        self.has_changed.store(false, Ordering::SeqCst);
        let secrets = self.secrets.lock();
        let mut all = secrets.configured.clone();
        let at = if secrets.is_configured_usable {
            all.len()
        } else {
            0
        };
        all.splice(
            at..at,
            secrets.replicated.iter().cloned().map(String::into_bytes),
        );
        Some((
            all,
            secrets.is_configured_usable || secrets.is_replicated_usable,
        ))
    }
}
