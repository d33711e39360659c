//! Knows who looks at the console, by a cookie.
//!
//! Everybody gets one, and a token that belongs to it. A request that changes something must have
//! both: other web sites can make a browser send the cookie, but they can't read the token.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use hyper::StatusCode;
use hyper::header::{COOKIE, HeaderMap, HeaderValue, RETRY_AFTER};
use parking_lot::Mutex;
use roo_base::caller::Denied;
use roo_config::auth::SASL;
use roo_gateway::Problem;
use roo_kerberos::is_same;
use roo_proto::acl::Id;
use roo_server::access::{self, Principal, Refusal, SUPER};
use roo_server::admin::Admin;
use serde::Deserialize;
use sha2::{Digest, Sha256};

use crate::console::clients::user;
use crate::http::authorization;
use crate::http::listener::Caller;

/// Visitors of the console that the server remembers.
const CONSOLE_LOGINS: usize = 1_000;

/// How long the switch for changes stays on.
const WRITING: Duration = Duration::from_secs(15 * 60);

/// 32 random bytes.
type Secret = [u8; 32];

/// What is known about the owner of a cookie.
#[derive(Clone, Debug)]
struct SessionEntry {
    /// What the user has proved by logging in.
    ids: Vec<Id>,
    until: Instant,
    writing_until: Option<Instant>,
}

#[derive(Debug)]
pub(super) struct ConsoleSessions {
    /// Cookies of servers on the same host would replace each other if they had the same name.
    cookie: String,
    /// Turns cookies into tokens. `None` if the system has no random numbers.
    key: Option<Secret>,
    /// How long a login lasts.
    login: Duration,
    /// By the hash of their cookie. Users who haven't done anything aren't in it.
    known: Mutex<HashMap<Secret, SessionEntry>>,
}

/// Who sends a request.
pub(super) struct ConsoleSession {
    pub(super) principal: Principal,
    /// `None` without a login or a certificate.
    pub(super) user: Option<String>,
    /// Why the server shows no nodes to this user.
    pub(super) refusal: Option<Refusal>,
    /// Whether a user of the scheme `digest`, whom anybody can invent, sees any nodes.
    pub(super) knows_digest: bool,
    /// How long the switch for changes stays on.
    pub(super) writing_ms: Option<i64>,
    /// For a browser that had none.
    pub(super) new_cookie: Option<HeaderValue>,
    /// Whether the cookie may have belonged to a login that is over.
    pub(super) is_signed_out: bool,
    /// When the login ends.
    pub(super) login_until: Option<Instant>,
    cookie: Secret,
}

/// The body of a login.
#[derive(Deserialize)]
pub(super) struct Login {
    scheme: String,
    user: String,
    password: String,
}

fn random() -> Option<Secret> {
    let mut random = Secret::default();
    getrandom::fill(&mut random).ok()?;
    Some(random)
}

fn hash(parts: &[&[u8]]) -> Secret {
    let mut hash = Sha256::new();
    for part in parts {
        hash.update(part);
    }
    hash.finalize().into()
}

impl ConsoleSessions {
    pub(super) fn new(port: u16, login: Duration) -> Self {
        Self {
            login,
            cookie: format!("roo-console-{port}"),
            key: random(),
            known: Mutex::default(),
        }
    }

    /// Finds out who sends a request.
    pub(super) fn find(
        &self,
        admin: &Admin,
        caller: &Caller,
        headers: &HeaderMap,
    ) -> ConsoleSession {
        let sent = self.sent(headers);
        let now = Instant::now();
        let known = sent.and_then(|cookie| {
            let mut all = self.known.lock();
            all.retain(|_, known| known.until > now);
            all.get(&hash(&[&cookie])).cloned()
        });
        let mut principal = authorization::connected(admin, caller, headers);
        authorization::add_ids(
            &mut principal,
            known.iter().flat_map(|known| known.ids.clone()),
        );
        principal.ids = principal
            .ids
            .iter()
            .filter(|id| id.scheme != SUPER)
            .cloned()
            .collect();
        let writing = known.as_ref().and_then(|known| known.writing_until);
        let writing = writing.and_then(|until| until.checked_duration_since(now));
        let cookie = sent.or_else(random).unwrap_or_default();
        ConsoleSession {
            user: user(&principal.ids),
            refusal: access::check_nodes(&admin.current_config(), &principal).err(),
            knows_digest: access::admits_anonymous(&admin.current_config())
                && access::check_address(&principal).is_ok(),
            writing_ms: writing.and_then(|left| i64::try_from(left.as_millis()).ok()),
            new_cookie: sent.is_none().then(|| self.set_cookie(caller, &cookie)),
            is_signed_out: sent.is_some() && known.is_none(),
            login_until: known.filter(|it| !it.ids.is_empty()).map(|it| it.until),
            principal,
            cookie,
        }
    }

    /// The cookie in a request.
    fn sent(&self, headers: &HeaderMap) -> Option<Secret> {
        let lines = headers.get_all(COOKIE).iter();
        let lines = lines.filter_map(|line| line.to_str().ok());
        let mut cookies = lines.flat_map(|line| line.split(';'));
        cookies.find_map(|cookie| {
            let (name, value) = cookie.trim().split_once('=')?;
            let value = (name == self.cookie).then_some(value)?;
            BASE64_URL_SAFE_NO_PAD.decode(value).ok()?.try_into().ok()
        })
    }

    fn set_cookie(&self, caller: &Caller, cookie: &Secret) -> HeaderValue {
        let value = BASE64_URL_SAFE_NO_PAD.encode(cookie);
        let secure = if caller.uses_tls { "; Secure" } else { "" };
        let name = &self.cookie;
        let text = format!("{name}={value}; Path=/console; HttpOnly; SameSite=Strict{secure}");
        HeaderValue::from_str(&text).unwrap_or_else(|_| HeaderValue::from_static(""))
    }

    /// What a page must send with each change.
    pub(super) fn token(&self, session: &ConsoleSession) -> Option<String> {
        let key = self.key.as_ref()?;
        Some(BASE64_URL_SAFE_NO_PAD.encode(hash(&[key, &session.cookie])))
    }

    pub(super) fn has_token(&self, session: &ConsoleSession, headers: &HeaderMap) -> bool {
        let (token, sent) = (self.token(session), headers.get("x-csrf-token"));
        let both = token.zip(sent);
        // Without a cookie, the token can't belong to it.
        session.new_cookie.is_none()
            && both.is_some_and(|(token, sent)| is_same(token.as_bytes(), sent.as_bytes()))
    }

    /// Checks a login, and returns the cookie for it.
    pub(super) fn log_in(
        &self,
        admin: &Admin,
        caller: &Caller,
        session: &ConsoleSession,
        login: &Login,
    ) -> Result<HeaderValue, Problem> {
        let throttle = &admin.shared.clients.login_throttle;
        throttle
            .count_console(session.principal.address.ip(), Instant::now())
            .map_err(login_problem)?;
        if is_superuser(admin, login) {
            let text =
                "The console never acts as the superuser. Log in as another user, or use roo.";
            return Err(Problem::forbidden(text));
        }
        let ids = prove(admin, session, login).map_err(login_problem)?;
        // A cookie that somebody else knows must not become that of a login.
        let cookie = random()
            .ok_or_else(|| Problem::internal("The server can't generate random numbers."))?;
        self.forget(session);
        self.remember(&cookie, ids);
        Ok(self.set_cookie(caller, &cookie))
    }

    fn remember(&self, cookie: &Secret, ids: Vec<Id>) {
        let mut known = self.known.lock();
        if known.len() >= CONSOLE_LOGINS {
            // Anybody can turn the switch for changes on. That must not end logins.
            let oldest = known
                .iter()
                .min_by_key(|(_, known)| (!known.ids.is_empty(), known.until));
            if let Some(oldest) = oldest.map(|(cookie, _)| *cookie) {
                known.remove(&oldest);
            }
        }
        let new = SessionEntry {
            ids,
            until: Instant::now() + self.login,
            writing_until: None,
        };
        known.insert(hash(&[cookie]), new);
    }

    pub(super) fn forget(&self, session: &ConsoleSession) {
        self.known.lock().remove(&hash(&[&session.cookie]));
    }

    /// Turns the switch for changes on or off, and returns for how long it's on, in ms.
    pub(super) fn allow_writing(&self, session: &ConsoleSession, on: bool) -> Option<i64> {
        let hashed = hash(&[&session.cookie]);
        if on && !self.known.lock().contains_key(&hashed) {
            self.remember(&session.cookie, Vec::new());
        }
        let mut known = self.known.lock();
        if let Some(known) = known.get_mut(&hashed) {
            known.writing_until = on.then(|| Instant::now() + WRITING);
        }
        on.then(|| i64::try_from(WRITING.as_millis()).unwrap_or(i64::MAX))
    }
}

/// Unlike the API's, this doesn't make a browser ask for a password itself.
fn login_problem(denied: Denied) -> Problem {
    match denied {
        Denied::Wrong => {
            let text = "The user or the password is wrong.";
            Problem::new(StatusCode::UNAUTHORIZED, "AUTH_FAILED", text)
        }
        Denied::TooLong => {
            Problem::bad_request("The user and the password are longer than 16 KiB.")
        }
        Denied::TooMany(wait) => {
            let text = "There were too many attempts to log in. Wait a minute, then try again.";
            Problem::throttled(text).with_header(RETRY_AFTER, (wait.as_secs() + 1).into())
        }
    }
}

/// Whether somebody tries to log in as the superuser, whatever the password: otherwise, this would
/// tell whether it's right.
fn is_superuser(admin: &Admin, login: &Login) -> bool {
    let auth = &admin.config.auth;
    let digest = auth.super_digest.as_deref();
    let digest = digest.and_then(|digest| digest.split(':').next());
    match login.scheme.as_str() {
        "digest" => digest == login.user.split(':').next(),
        SASL => login.user == SUPER || auth.super_users.contains(&login.user),
        _ => false,
    }
}

/// The identities that a login proves.
fn prove(admin: &Admin, session: &ConsoleSession, login: &Login) -> Result<Vec<Id>, Denied> {
    let authenticator = admin.authenticator(session.principal.address.ip());
    let ids = match login.scheme.as_str() {
        "digest" if !login.user.is_empty() && !login.user.contains(':') => {
            authenticator.digest(&format!("{}:{}", login.user, login.password))
        }
        SASL => authenticator.jaas_user(&login.user, &login.password),
        _ => Err(Denied::Wrong),
    };
    ids.inspect_err(|denied| {
        authenticator.record_failure(*denied);
        tracing::warn!(from = %session.principal.address, "a login to the console has failed");
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn crowds_without_a_login_do_not_end_logins() {
        let sessions = ConsoleSessions::new(1, WRITING);
        let login = Secret::default();
        sessions.remember(&login, vec![Id::new(SASL, "ann")]);
        for _ in 0..=CONSOLE_LOGINS {
            sessions.remember(&random().unwrap(), Vec::new());
        }
        let known = sessions.known.lock();
        assert_eq!(known.len(), CONSOLE_LOGINS);
        assert!(known.contains_key(&hash(&[&login])));
    }
}
