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
use roo_base::limits;

/// Addresses whose attempts to log in the server remembers.
const LOGIN_ADDRESSES: usize = 1_000;

/// Pairs of an address and a `digest` user whose first password the server remembers, as a hash.
const LOGIN_NAMES: usize = 50_000;

/// Attempts that are allowed at once.
const BURST: u32 = 10;
/// How long it takes until another attempt is allowed.
const PAUSE: Duration = Duration::from_secs(6);
/// User names count in this many groups. That bounds the memory, and how many passwords an address
/// can try with different names. It also hides which names exist.
const GROUPS: u32 = 64;
/// The group for all logins to the console, whatever comes of them.
const CONSOLE: u32 = GROUPS;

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
    warned_at: Option<Instant>,
}

#[derive(Debug, Default)]
struct RecentFailures {
    /// By group. Each attempt takes up a pause, and this is when all of them are over.
    free_at: HashMap<u32, Instant>,
    /// Hashes of the latest logins that have counted.
    counted: VecDeque<u64>,
}

fn group(user: &str) -> u32 {
    crc32fast::hash(user.as_bytes()) % GROUPS
}

/// The addresses that count as one. Every user of this machine can choose any loopback address.
fn source(address: IpAddr) -> IpAddr {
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

    /// Counts a login to the console, which has room for a limited number of them.
    ///
    /// # Errors
    /// If there were too many.
    pub fn count_console(&self, address: IpAddr, now: Instant) -> Result<(), Denied> {
        let mut attempts = self.attempts.lock();
        let free_at = attempts.next(address, CONSOLE, now);
        let free_at = free_at.map_err(Denied::TooMany)?;
        let recent = attempts.recent(address, now);
        recent.free_at.insert(CONSOLE, free_at);
        Ok(())
    }

    /// Decides about a login of a user whose password the server knows. Only wrong passwords count,
    /// and each of them once, unless SASL hides it: a program with an old one does no harm then.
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
        let outcome = is_right.then_some(()).ok_or(Denied::Wrong);
        if !self.is_enabled {
            return outcome;
        }
        let hash = password.map(|password| self.hasher.hash_one((user, password)));
        let mut attempts = self.attempts.lock();
        if hash.is_some_and(|hash| attempts.recent(address, now).counted.contains(&hash)) {
            return outcome;
        }
        let free_at = attempts.next_guess(address, user, now)?;
        if !is_right {
            attempts.recent(address, now).add(user, free_at, hash);
        }
        outcome
    }

    /// Decides about `USER:PASSWORD` of the scheme `digest`. Only ACLs know whether the password is
    /// right, so each one counts that isn't the first for this user from this address.
    ///
    /// # Errors
    /// If there were too many different ones.
    pub fn check_digest(&self, address: IpAddr, login: &str, now: Instant) -> Result<(), Denied> {
        if !self.is_enabled {
            return Ok(());
        }
        let user = login.split(':').next().unwrap_or_default();
        let key = self.hasher.hash_one((source(address), user));
        let hash = self.hasher.hash_one(login);
        let mut attempts = self.attempts.lock();
        if attempts.first_digests.len() >= LOGIN_NAMES {
            attempts.first_digests.clear();
        }
        let is_first = *attempts.first_digests.entry(key).or_insert(hash) == hash;
        if is_first || attempts.recent(address, now).counted.contains(&hash) {
            return Ok(());
        }
        let free_at = attempts.next_guess(address, user, now)?;
        attempts.recent(address, now).add(user, free_at, Some(hash));
        Ok(())
    }
}

impl LoginAttempts {
    /// The attempts of an address. If too many addresses try at once, a new one evicts the one whose
    /// attempts expire first. A bucket for all new ones would let an attacker lock them out.
    fn recent(&mut self, address: IpAddr, now: Instant) -> &mut RecentFailures {
        let (addresses, whom) = (&mut self.addresses, source(address));
        if addresses.len() >= LOGIN_ADDRESSES && !addresses.contains_key(&whom) {
            addresses.retain(|_, recent| recent.free_at.values().any(|at| *at > now));
            if addresses.len() >= LOGIN_ADDRESSES {
                let first = addresses
                    .iter()
                    .min_by_key(|(_, recent)| recent.free_at.values().max());
                if let Some((&evicted, _)) = first {
                    addresses.remove(&evicted);
                }
            }
        }
        addresses.entry(whom).or_default()
    }

    /// When a group is free again after one more attempt, or how long that attempt must wait.
    fn next(&mut self, address: IpAddr, group: u32, now: Instant) -> Result<Instant, Duration> {
        let before = self.recent(address, now).free_at.get(&group);
        let free_at = before.map_or(now, |at| now.max(*at)) + PAUSE;
        let wait = free_at.saturating_duration_since(now + PAUSE * BURST);
        if wait.is_zero() {
            Ok(free_at)
        } else {
            Err(wait)
        }
    }

    /// Like [`Self::next`] for a user's password, with a warning if it must wait.
    fn next_guess(&mut self, address: IpAddr, user: &str, now: Instant) -> Result<Instant, Denied> {
        let next = self.next(address, group(user), now);
        let interval = Duration::from_millis(limits::WARN_INTERVAL_MS);
        if next.is_err() && self.warned_at.is_none_or(|at| now >= at + interval) {
            self.warned_at = Some(now);
            tracing::warn!(
                %address,
                "refused a login after too many different passwords; if nobody is guessing them, \
                 correct the client, or set loginThrottle.enabled=false"
            );
        }
        next.map_err(Denied::TooMany)
    }
}

impl RecentFailures {
    fn add(&mut self, user: &str, free_at: Instant, hash: Option<u64>) {
        self.free_at.insert(group(user), free_at);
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
        assert_eq!(tries("2001:db8::2", now), Err(Denied::TooMany(PAUSE)));
        assert_eq!(tries("10.0.0.1", now), Ok(()));
        let later = now + PAUSE;
        assert_eq!(tries("2001:db8::1", later), Ok(()));
        assert_eq!(tries("2001:db8::1", later), Err(Denied::TooMany(PAUSE)));
        for _ in 0..BURST {
            assert_eq!(tries("2001:db8::1", now + PAUSE * 12), Ok(()));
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
            assert_eq!(check("old", now), Err(Denied::Wrong));
            assert_eq!(check("right", now), Ok(()));
        }
        for guess in 1..BURST {
            assert_eq!(check(&guess.to_string(), now), Err(Denied::Wrong));
        }
        for login in ["another", "right"] {
            assert_eq!(check(login, now), Err(Denied::TooMany(PAUSE)));
        }
        let other = attempts.check(address("10.0.0.1"), "bob", None, true, now);
        assert_eq!(other, Ok(()));
        assert_eq!(check("right", now + PAUSE), Ok(()));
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
            assert_eq!(guess(address(from), 100), Err(Denied::TooMany(PAUSE)));
        }
    }

    #[test]
    fn crowds_of_addresses_take_limited_memory_and_lock_out_nobody_else() {
        let (throttle, now) = (LoginThrottle::new(true), Instant::now());
        let check = |from, is_right| throttle.check(from, "ann", None, is_right, now);
        let guesser = address("10.0.0.1");
        for _ in 0..BURST {
            assert_eq!(check(guesser, false), Err(Denied::Wrong));
        }
        for number in 0..u32::try_from(LOGIN_ADDRESSES).unwrap() + 100 {
            let from = Ipv4Addr::from(number).into();
            assert_eq!(check(from, false), Err(Denied::Wrong));
        }
        assert_eq!(check(address("10.0.0.2"), true), Ok(()));
        assert_eq!(check(guesser, true), Err(Denied::TooMany(PAUSE)));
        let remembered = throttle.attempts.lock().addresses.len();
        assert_eq!(remembered, LOGIN_ADDRESSES);
    }
}
