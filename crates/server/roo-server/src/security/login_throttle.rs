//! Limits how fast a caller can try passwords, on all ports together.
//!
//! Attempts count for each address and user name, so that a program with a wrong password doesn't
//! lock out the others on its machine.

use std::collections::{HashMap, VecDeque};
use std::hash::{BuildHasher, RandomState};
use std::net::{IpAddr, Ipv4Addr};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use roo_base::caller::{Denied, network};
use roo_base::clock::Clock;
use roo_base::log_limiter::LogLimiter;

/// The maximum number of addresses whose login attempts are tracked.
const MAX_ADDRESSES: usize = 1_000;

/// The maximum number of (address, `digest` user) pairs whose first password is remembered, as a
/// hash.
const MAX_FIRST_DIGESTS: usize = 50_000;

/// Attempts that are allowed at once.
const BURST: u32 = 10;
/// After the burst is used up, one attempt is allowed per interval.
const ATTEMPT_INTERVAL: Duration = Duration::from_secs(6);
/// User names are hashed into this many groups, each with its own limit. That bounds the memory,
/// and how many passwords an address can try with different names. It also hides which names exist.
const GROUPS: u32 = 64;
/// An extra group that counts all logins to the console, whether or not they succeed.
const CONSOLE_GROUP: u32 = GROUPS;

/// The recent attempts to log in.
#[derive(Debug)]
pub struct LoginThrottle {
    is_enabled: bool,
    attempts: Mutex<LoginAttempts>,
    hasher: RandomState,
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
        }
    }

    /// Counts a login to the web console. Successful ones count too, because the console can only
    /// hold a limited number of logins.
    ///
    /// # Errors
    /// If the address has logged in too often.
    pub fn count_console(&self, address: IpAddr, now: Instant) -> Result<(), Denied> {
        let mut attempts = self.attempts.lock();
        let refilled_at = attempts.check_attempt(address, CONSOLE_GROUP, now);
        let refilled_at = refilled_at.map_err(Denied::TooManyAttempts)?;
        let recent = attempts.recent(address, now);
        recent.refilled_at.insert(CONSOLE_GROUP, refilled_at);
        Ok(())
    }

    /// Throttles a login whose password the server has verified, with the result `is_right`. Only
    /// wrong passwords count, and each one only once, so that a program that retries an outdated
    /// password locks nobody out. With SASL, `password` is `None`, and every failure counts.
    ///
    /// # Errors
    /// If the password is wrong. After too many wrong ones, also if it's right.
    pub fn check(
        &self,
        address: IpAddr,
        user: &str,
        password: Option<&str>,
        is_right: bool,
        now: Instant,
    ) -> Result<(), Denied> {
        let outcome = is_right.then_some(()).ok_or(Denied::WrongCredentials);
        if !self.is_enabled {
            return outcome;
        }
        let hash = password.map(|password| self.hasher.hash_one((user, password)));
        let mut attempts = self.attempts.lock();
        if hash.is_some_and(|hash| attempts.recent(address, now).counted.contains(&hash)) {
            return outcome;
        }
        let refilled_at = attempts.check_guess(address, user, now)?;
        if !is_right {
            attempts.recent(address, now).add(user, refilled_at, hash);
        }
        outcome
    }

    /// Throttles a `digest` login, given as `USER:PASSWORD`. The server can't tell whether the
    /// password is right, since only ACLs contain its hash. So every password counts that differs
    /// from the first one for this user and address.
    ///
    /// # Errors
    /// If too many different passwords were tried.
    pub fn check_digest(&self, address: IpAddr, login: &str, now: Instant) -> Result<(), Denied> {
        if !self.is_enabled {
            return Ok(());
        }
        let user = login.split(':').next().unwrap_or_default();
        let key = self.hasher.hash_one((address_key(address), user));
        let hash = self.hasher.hash_one(login);
        let mut attempts = self.attempts.lock();
        if attempts.first_digests.len() >= MAX_FIRST_DIGESTS {
            attempts.first_digests.clear();
        }
        let is_first = *attempts.first_digests.entry(key).or_insert(hash) == hash;
        if is_first || attempts.recent(address, now).counted.contains(&hash) {
            return Ok(());
        }
        let refilled_at = attempts.check_guess(address, user, now)?;
        attempts
            .recent(address, now)
            .add(user, refilled_at, Some(hash));
        Ok(())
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

    /// Checks whether a group allows another attempt, without recording it. Returns the group's new
    /// `refilled_at`, or as the error how long the attempt must wait.
    fn check_attempt(
        &mut self,
        address: IpAddr,
        group: u32,
        now: Instant,
    ) -> Result<Instant, Duration> {
        let before = self.recent(address, now).refilled_at.get(&group);
        let refilled_at = before.map_or(now, |at| now.max(*at)) + ATTEMPT_INTERVAL;
        let wait = refilled_at.saturating_duration_since(now + ATTEMPT_INTERVAL * BURST);
        if wait.is_zero() {
            Ok(refilled_at)
        } else {
            Err(wait)
        }
    }

    /// Checks whether another password may be tried for `user`, and returns the new `refilled_at`
    /// of the user's group. Logs a warning if not.
    fn check_guess(
        &mut self,
        address: IpAddr,
        user: &str,
        now: Instant,
    ) -> Result<Instant, Denied> {
        let next = self.check_attempt(address, group(user), now);
        if next.is_err() && self.warning.is_due(self.clock.now()) {
            tracing::warn!(
                %address,
                "refused a login after too many different passwords; if nobody is guessing them, \
                 correct the client, or set loginThrottle.enabled=false"
            );
        }
        next.map_err(Denied::TooManyAttempts)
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

    fn address(text: &str) -> IpAddr {
        text.parse().unwrap()
    }

    #[test]
    fn an_address_must_wait_after_many_attempts() {
        let (attempts, now) = (LoginThrottle::new(true), Instant::now());
        let tries = |from: &str, now| attempts.count_console(address(from), now);
        for _ in 0..BURST {
            assert_eq!(tries("2001:db8::1", now), Ok(()));
        }
        assert_eq!(
            tries("2001:db8::2", now),
            Err(Denied::TooManyAttempts(ATTEMPT_INTERVAL))
        );
        assert_eq!(tries("10.0.0.1", now), Ok(()));
        let later = now + ATTEMPT_INTERVAL;
        assert_eq!(tries("2001:db8::1", later), Ok(()));
        assert_eq!(
            tries("2001:db8::1", later),
            Err(Denied::TooManyAttempts(ATTEMPT_INTERVAL))
        );
        for _ in 0..BURST {
            assert_eq!(tries("2001:db8::1", now + ATTEMPT_INTERVAL * 12), Ok(()));
        }
    }

    #[test]
    fn only_different_wrong_passwords_count() {
        let (attempts, now) = (LoginThrottle::new(true), Instant::now());
        let check = |login: &str, now| {
            let is_right = login == "right";
            attempts.check(address("10.0.0.1"), "ann", Some(login), is_right, now)
        };
        for _ in 0..100 {
            assert_eq!(check("old", now), Err(Denied::WrongCredentials));
            assert_eq!(check("right", now), Ok(()));
        }
        for guess in 1..BURST {
            assert_eq!(
                check(&guess.to_string(), now),
                Err(Denied::WrongCredentials)
            );
        }
        for login in ["another", "right"] {
            assert_eq!(
                check(login, now),
                Err(Denied::TooManyAttempts(ATTEMPT_INTERVAL))
            );
        }
        let other = attempts.check(address("10.0.0.1"), "bob", None, true, now);
        assert_eq!(other, Ok(()));
        assert_eq!(check("right", now + ATTEMPT_INTERVAL), Ok(()));
    }

    #[test]
    fn digest_logins_count_if_a_name_has_several_passwords() {
        let now = Instant::now();
        let allowed = |throttle: &LoginThrottle, login: fn(u32) -> String| {
            let check = |n: &u32| throttle.check_digest(address("10.0.0.1"), &login(*n), now);
            (0..1000).filter(|n| check(n).is_ok()).count()
        };
        let throttle = LoginThrottle::new(true);
        assert_eq!(allowed(&throttle, |n| format!("user{n}:{n}")), 1000);
        assert_eq!(allowed(&throttle, |n| format!("bob:{}", n % 2)), 1000);
        assert_eq!(allowed(&throttle, |n| format!("ann:{n}")), 11);
        // Guessing doesn't lock out the program that was there before.
        assert_eq!(allowed(&throttle, |_| "ann:0".into()), 1000);
        let off = LoginThrottle::new(false);
        assert_eq!(allowed(&off, |n| format!("ann:{n}")), 1000);
    }

    #[test]
    fn all_loopback_addresses_count_as_one() {
        let (throttle, now) = (LoginThrottle::new(true), Instant::now());
        let guess = |from, n: u8| throttle.check_digest(from, &format!("super:{n}"), now);
        let allowed = (1..100).filter(|n| guess([127, 1, 0, *n].into(), *n).is_ok());
        assert_eq!(allowed.count(), 11);
        for from in ["::1", "::ffff:127.2.0.1"] {
            assert_eq!(
                guess(address(from), 100),
                Err(Denied::TooManyAttempts(ATTEMPT_INTERVAL))
            );
        }
    }

    #[test]
    fn crowds_of_addresses_take_limited_memory_and_lock_out_nobody_else() {
        let (throttle, now) = (LoginThrottle::new(true), Instant::now());
        let check = |from, is_right| throttle.check(from, "ann", None, is_right, now);
        let guesser = address("10.0.0.1");
        for _ in 0..BURST {
            assert_eq!(check(guesser, false), Err(Denied::WrongCredentials));
        }
        for number in 0..u32::try_from(MAX_ADDRESSES).unwrap() + 100 {
            let from = Ipv4Addr::from(number).into();
            assert_eq!(check(from, false), Err(Denied::WrongCredentials));
        }
        assert_eq!(check(address("10.0.0.2"), true), Ok(()));
        assert_eq!(
            check(guesser, true),
            Err(Denied::TooManyAttempts(ATTEMPT_INTERVAL))
        );
        let remembered = throttle.attempts.lock().addresses.len();
        assert_eq!(remembered, MAX_ADDRESSES);
    }
}
