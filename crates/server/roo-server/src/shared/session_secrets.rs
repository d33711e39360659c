//! The secrets from which session passwords are derived, as they become known while a server runs.
//!
//! A client needs its session's password to reconnect, to any server. Deriving passwords from a
//! secret keeps other clients from computing them, but every server must have that secret.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::{Mutex, MutexGuard};
use roo_proto::ids::{SessionId, Time};
use roo_replica::session_keys::SessionKeys;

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
    /// See [`roo_credentials::peer_secret::Secret::heading`].
    pub heading: Option<Vec<u8>>,
    /// The sessions whose passwords may be derived from `heading`.
    pub heading_sessions: BTreeSet<SessionId>,
    /// When a member last answered that derives passwords from `heading`.
    pub heading_used_at: Option<Time>,
    /// See [`SessionKeys::switching`].
    pub switched: BTreeSet<SessionId>,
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

    pub(crate) fn lock(&self) -> MutexGuard<'_, Secrets> {
        self.secrets.lock()
    }

    /// Collects the sessions that have switched, and passes on a change of the secrets. After such a
    /// change, returns whether new sessions use them.
    #[inline]
    pub(crate) fn exchange(&self, keys: &mut SessionKeys) -> Option<bool> {
        let switched = keys.take_switched();
        if !switched.is_empty() {
            self.secrets.lock().switched.extend(switched);
        }
        if !self.has_changed.load(Ordering::SeqCst) {
            return None;
        }
        self.has_changed.store(false, Ordering::SeqCst);
        let secrets = self.secrets.lock();
        if let Some(heading) = &secrets.heading {
            keys.set_retired_secret(heading, secrets.heading_sessions.clone());
        }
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
        let for_new = secrets.is_configured_usable || secrets.is_replicated_usable;
        keys.set_secrets(&all, for_new);
        Some(for_new)
    }
}
