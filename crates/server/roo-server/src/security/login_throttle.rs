//! Limits how fast a caller can try passwords, on all ports together.
//!
//! After many wrong passwords for a user from one address, the result of each login of that user from
//! there is held back for [`DELAY`]. The right password waits as well, or a guesser wouldn't have to
//! wait for a result. No login is ever refused for this reason.

use std::collections::{HashMap, VecDeque};
use std::hash::{BuildHasher, RandomState};
use std::net::{IpAddr, Ipv4Addr};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use roo_base::caller::network;
use roo_base::clock::Clock;
use roo_base::log_limiter::LogLimiter;
use tokio::sync::Semaphore;

/// The maximum number of addresses whose login attempts are tracked.
const MAX_ADDRESSES: usize = 1_000;

/// The maximum number of (address, `digest` user) pairs whose first password is remembered, as a
/// hash.
const MAX_FIRST_DIGESTS: usize = 50_000;

/// How long the result of a throttled login is held back.
pub const DELAY: Duration = Duration::from_secs(1);
/// How many logins over HTTP wait at once. On the client port, `maxClientCnxns` limits that.
const HTTP_WAITERS: usize = 60;

/// Wrong passwords that cause no delay.
const BURST: u32 = 10;
/// One wrong password is forgotten per interval.
const ATTEMPT_INTERVAL: Duration = Duration::from_secs(6);
/// User names are hashed into this many groups, each with its own limit. That bounds the memory,
/// and how many passwords an address can try with different names. It also hides which names exist.
const GROUPS: u32 = 64;

/// The recent attempts to log in.
#[derive(Debug)]
pub struct LoginThrottle {
    is_enabled: bool,
    attempts: Mutex<LoginAttempts>,
    hasher: RandomState,
    http_waiters: Semaphore,
}

#[derive(Debug, Default)]
struct LoginAttempts {
    addresses: HashMap<IpAddr, RecentFailures>,
    /// The hash of the first `digest` login, by the hash of its address and user.
    first_digests: HashMap<u64, u64>,
    warning: LogLimiter,
    clock: Clock,
}

#[derive(Debug, Default)]
struct RecentFailures {
    /// For each group, when its full burst is available again. Each attempt adds
    /// `ATTEMPT_INTERVAL`.
    refilled_at: HashMap<u32, Instant>,
    /// Hashes of the latest credentials that were counted. Repeating them doesn't count again.
    counted: VecDeque<u64>,
}

fn group(user: &str) -> u32 {
    crc32fast::hash(user.as_bytes()) % GROUPS
}

/// The key under which attempts are counted: an IPv4 address, or the /64 prefix of an IPv6 one. All
/// loopback addresses share one key, because a local user can choose any of them.
fn address_key(address: IpAddr) -> IpAddr {
    if address.to_canonical().is_loopback() {
        Ipv4Addr::LOCALHOST.into()
    } else {
        network(address)
    }
}

impl LoginThrottle {
    #[must_use]
    pub fn new(is_enabled: bool) -> Self {
        Self {
            is_enabled,
            attempts: Mutex::default(),
            hasher: RandomState::new(),
            http_waiters: Semaphore::new(HTTP_WAITERS),
        }
    }

    /// Holds back the result of a throttled login over HTTP.
    pub async fn delay(&self) {
        let _permit = self.http_waiters.acquire().await;
        tokio::time::sleep(DELAY).await;
    }

    /// Records a login whose password the server has verified, and returns whether it's throttled. Each
    /// wrong password counts only once. With SASL, `password` is `None`, and every failure counts.
    pub fn record(
        &self,
        address: IpAddr,
        user: &str,
        password: Option<&str>,
        is_right: bool,
        now: Instant,
    ) -> bool {
        if !self.is_enabled {
            return false;
        }
        let hash = password.map(|password| self.hasher.hash_one((user, password)));
        let mut attempts = self.attempts.lock();
        let recent = attempts.recent(address, now);
        let refilled_at = recent
            .refilled_at
            .get(&group(user))
            .map_or(now, |at| now.max(*at));
        let is_throttled = refilled_at > now + ATTEMPT_INTERVAL * (BURST - 1);
        if !is_right && !hash.is_some_and(|hash| recent.counted.contains(&hash)) {
            // The cap ends the delays a minute after the last guess.
            let cap = now + ATTEMPT_INTERVAL * 2 * BURST;
            recent.add(user, cap.min(refilled_at + ATTEMPT_INTERVAL), hash);
        }
        if is_throttled && attempts.warning.is_due(attempts.clock.now()) {
            tracing::warn!(%address, "delayed a login after many wrong passwords; if nobody is guessing them, correct the client");
        }
        is_throttled
    }

    /// Like [`Self::record`], for a `digest` login given as `USER:PASSWORD`. The server can't tell whether
    /// the password is right, since only ACLs contain its hash. So every password counts that differs
    /// from the first one for this user and address.
    pub fn record_digest(&self, address: IpAddr, login: &str, now: Instant) -> bool {
        let user = login.split(':').next().unwrap_or_default();
        let key = self.hasher.hash_one((address_key(address), user));
        let hash = self.hasher.hash_one(login);
        let mut attempts = self.attempts.lock();
        if attempts.first_digests.len() >= MAX_FIRST_DIGESTS {
            attempts.first_digests.clear();
        }
        let is_first = *attempts.first_digests.entry(key).or_insert(hash) == hash;
        drop(attempts);
        self.record(address, user, Some(login), is_first, now)
    }
}

impl LoginAttempts {
    /// The entry for an address. If the table is full, a new address evicts the one whose attempts
    /// expire first. A shared overflow entry would let an attacker lock out all new addresses.
    fn recent(&mut self, address: IpAddr, now: Instant) -> &mut RecentFailures {
        let (addresses, key) = (&mut self.addresses, address_key(address));
        if addresses.len() >= MAX_ADDRESSES && !addresses.contains_key(&key) {
            addresses.retain(|_, recent| recent.refilled_at.values().any(|at| *at > now));
            if addresses.len() >= MAX_ADDRESSES {
                let first = addresses
                    .iter()
                    .min_by_key(|(_, recent)| recent.refilled_at.values().max());
                if let Some((&evicted, _)) = first {
                    addresses.remove(&evicted);
                }
            }
        }
        addresses.entry(key).or_default()
    }
}

impl RecentFailures {
    fn add(&mut self, user: &str, refilled_at: Instant, hash: Option<u64>) {
        self.refilled_at.insert(group(user), refilled_at);
        self.counted.extend(hash);
        if self.counted.len() > BURST as usize {
            self.counted.pop_front();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const GUESSER: IpAddr = IpAddr::V4(Ipv4Addr::new(10, 0, 0, 1));

    #[test]
    fn only_different_wrong_passwords_count() {
        let (throttle, now) = (LoginThrottle::new(true), Instant::now());
        let waits = |password: &str, now| {
            throttle.record(GUESSER, "ann", Some(password), password == "right", now)
        };
        assert!((0..100).all(|_| !waits("old", now) && !waits("right", now)));
        assert_eq!((0..1000).filter(|n| !waits(&n.to_string(), now)).count(), 9);
        assert!(waits("right", now));
        assert!(!throttle.record(GUESSER, "bob", None, true, now));
        assert!(!waits("right", now + ATTEMPT_INTERVAL * 11));
    }

    #[test]
    fn digest_logins_count_if_a_name_has_several_passwords() {
        let now = Instant::now();
        let prompt = |is_enabled, login: fn(u32) -> String| {
            let throttle = LoginThrottle::new(is_enabled);
            (0..1000)
                .filter(|n| !throttle.record_digest(GUESSER, &login(*n), now))
                .count()
        };
        assert_eq!(prompt(true, |n| format!("user{n}:{n}")), 1000);
        assert_eq!(prompt(true, |n| format!("bob:{}", n % 2)), 1000);
        assert_eq!(prompt(true, |n| format!("ann:{n}")), 11);
        assert_eq!(prompt(false, |n| format!("ann:{n}")), 1000);
    }

    #[test]
    fn all_loopback_addresses_count_as_one() {
        let (throttle, now) = (LoginThrottle::new(true), Instant::now());
        let waits = |from| throttle.record(from, "ann", None, false, now);
        assert_eq!(
            (1..100).filter(|n| !waits([127, 1, 0, *n].into())).count(),
            10
        );
        assert!(
            ["::1", "::ffff:127.2.0.1"]
                .iter()
                .all(|it| waits(it.parse().unwrap()))
        );
    }

    #[test]
    fn crowds_of_addresses_take_limited_memory_and_delay_nobody_else() {
        let (throttle, now) = (LoginThrottle::new(true), Instant::now());
        let waits = |from| throttle.record(from, "ann", None, false, now);
        assert!((0..BURST).all(|_| !waits(GUESSER)));
        assert!((0..1_100).all(|n| !waits(Ipv4Addr::from_bits(n).into())));
        assert!(waits(GUESSER));
        assert_eq!(throttle.attempts.lock().addresses.len(), MAX_ADDRESSES);
    }
}
