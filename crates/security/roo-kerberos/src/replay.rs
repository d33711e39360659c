//! The Kerberos replay cache, which rejects an authenticator that was already used. Without it, an
//! eavesdropper could replay a whole login: a client that doesn't request mutual authentication,
//! such as Java's, never has to sign a fresh value from the server.

use std::collections::{BTreeSet, HashMap};
use std::time::Duration;

use crate::Timestamp;
use crate::principal::Principal;

/// Maximum number of remembered logins, with 40 bytes each.
const MAX_LOGINS: usize = if cfg!(test) { 2_000 } else { 200_000 };

/// Identifies a login: the last bytes of its encrypted authenticator, which belong to the HMAC.
pub(crate) type Tag = [u8; 12];

/// The logins whose timestamps are still within the allowed clock skew.
#[derive(Debug, Default)]
pub struct ReplayCache {
    /// For each client, the timestamp in seconds and the tag of each of its logins.
    clients: HashMap<Principal, BTreeSet<(u64, Tag)>>,
    count: usize,
    next_cleanup: Timestamp,
}

impl ReplayCache {
    /// Records a login that happened at `time` by the client's clock. Returns false if it's a
    /// replay. Logins older than `max_skew` are refused anyway, so they are evicted.
    pub(crate) fn insert(
        &mut self,
        client: &Principal,
        time: Timestamp,
        tag: Tag,
        now: Timestamp,
        max_skew: Duration,
    ) -> bool {
        if now >= self.next_cleanup || self.count >= MAX_LOGINS {
            self.evict_before(now.saturating_sub(max_skew).as_secs());
            self.next_cleanup = now + max_skew / 4;
        }
        if self.count >= MAX_LOGINS {
            self.evict_from_busiest_client();
        }
        let logins = match self.clients.get_mut(client) {
            Some(logins) => logins,
            None => self.clients.entry(client.clone()).or_default(),
        };
        let is_new = logins.insert((time.as_secs(), tag));
        self.count += usize::from(is_new);
        is_new
    }

    fn evict_before(&mut self, second: u64) {
        self.clients.retain(|_, logins| {
            *logins = logins.split_off(&(second, Tag::default()));
            !logins.is_empty()
        });
        self.count = self.clients.values().map(BTreeSet::len).sum();
    }

    /// Evicts the older half of the logins of the client that has the most. That way, a client that
    /// floods the cache only weakens its own replay protection.
    fn evict_from_busiest_client(&mut self) {
        let busiest = self.clients.values_mut().max_by_key(|logins| logins.len());
        if let Some(logins) = busiest {
            let half = logins.len().div_ceil(2);
            self.count -= half;
            *logins = logins.iter().skip(half).copied().collect();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SKEW: Duration = Duration::from_secs(300);

    fn tag(number: usize) -> Tag {
        let mut tag = Tag::default();
        tag[..8].copy_from_slice(&number.to_be_bytes());
        tag
    }

    #[test]
    fn a_login_works_once_while_its_time_is_accepted() {
        let mut cache = ReplayCache::default();
        let alice = Principal::parse("alice@X").unwrap();
        let at = Duration::from_secs;
        let mut insert = |time, tag, now| cache.insert(&alice, at(time), tag, at(now), SKEW);
        assert!(insert(1000, tag(1), 1000));
        assert!(insert(1000, tag(2), 1000));
        assert!(!insert(1000, tag(1), 1001));
        assert!(insert(1290, tag(3), 1290));
        assert!(!insert(1000, tag(1), 1300));
        assert_eq!(cache.count, 3);
        // The first logins are too old now.
        assert!(cache.insert(&alice, at(1400), tag(4), at(1400), SKEW));
        assert_eq!(cache.count, 2);
    }

    #[test]
    fn a_client_that_floods_the_cache_does_not_displace_others() {
        let mut cache = ReplayCache::default();
        let alice = Principal::parse("alice@X").unwrap();
        let mallory = Principal::parse("mallory@X").unwrap();
        let now = Duration::from_secs(1000);
        assert!(cache.insert(&alice, now, tag(1), now, SKEW));
        for number in 0..MAX_LOGINS + 10 {
            assert!(cache.insert(&mallory, now, tag(number), now, SKEW));
            assert!(cache.count <= MAX_LOGINS);
        }
        assert!(!cache.insert(&alice, now, tag(1), now, SKEW));
    }
}
