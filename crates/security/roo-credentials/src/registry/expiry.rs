//! Decides which records of expired certificates to forget, so that the registry doesn't grow for ever.
//!
//! A clock that is far ahead must not wipe out valid certificates. So the decision rests on when
//! certificates were issued, and the clock can only postpone it.

use std::collections::{BTreeMap, BTreeSet};

use super::{Client, Clients, Registry};

/// A day in ms.
pub const DAY_MS: i64 = 86_400_000;

/// How long a certificate that nobody has renewed stays at least. Until then, `roo cert renew` accepts it.
const GRACE_MS: i64 = 30 * DAY_MS;

/// An open connection updates [`Client::last_used`] once a day. It may outlast its certificate, and only a
/// record lets an operator see and revoke it.
const IN_USE_MS: i64 = 3 * DAY_MS;

/// The time before which certificates must have expired to be forgotten, even without a successor. It's a
/// whole day, so that all servers agree.
#[must_use]
pub fn horizon(clients: &Clients, now: i64) -> i64 {
    let mut issued = Vec::from_iter(clients.values().map(|it| it.valid_from));
    issued.sort_unstable();
    let median = issued.get(issued.len().saturating_sub(1) / 2);
    let time = median.map_or(0, |it| now.min(*it)).saturating_sub(GRACE_MS);
    time.max(0) / DAY_MS * DAY_MS
}

impl Registry {
    /// Those of `clients` that are no longer needed: their CA is retired, or no connection uses them
    /// and they expired before the [`horizon`] or before their client got its latest certificate.
    #[must_use]
    pub fn obsolete(&self, clients: &Clients, now: i64) -> BTreeSet<String> {
        let mut renewed_at = BTreeMap::new();
        for client in clients.values() {
            let latest = renewed_at.entry(&client.subject).or_insert(0);
            *latest = client.valid_from.min(now).max(*latest);
        }
        let horizon = horizon(clients, now);
        let is_obsolete = |it: &Client| {
            let mut retired = self.cas.values().filter(|ca| ca.is_retired);
            retired.any(|ca| ca.generation == it.ca_generation)
                || (it.expires_at < horizon.max(renewed_at[&it.subject])
                    && it.last_used < Some(now.saturating_sub(IN_USE_MS)))
        };
        let obsolete = clients.iter().filter(|(_, it)| is_obsolete(it));
        obsolete.map(|(id, _)| id.clone()).collect()
    }

    /// Forgets the revocations of certificates that expired before `horizon`. Those of operators stay for
    /// [`Self::token_key`], and those of names have no expiry.
    pub fn forget_revocations(&mut self, horizon: i64) {
        self.clients.retain(|_, it| {
            !it.is_revoked || it.is_operator || !(1..horizon).contains(&it.expires_at)
        });
    }
}
