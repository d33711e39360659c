//! The state machines for the server's and the client's side of a SASL exchange. The server detects
//! the mechanism from the client's first token.

use std::sync::Arc;
use std::time::Duration;

use roo_kerberos::constant_time_eq;
use roo_kerberos::initiator::Credential;

use crate::digest_md5;
use crate::gssapi::{self, Kerberos};
use crate::mechanism::{Mechanism, SaslError, Step};
use crate::scram;
use crate::users::{Credentials, Users};
use crate::{Random, Service};

/// Maximum size in bytes of a token, except for one with a Kerberos ticket. From RFC 2831.
const MAX_TOKEN: usize = 4096;

/// What all exchanges of a server have in common.
#[derive(Debug)]
pub struct SaslServer {
    service: Service,
    users: Users,
    scram: scram::Keys,
    kerberos: Option<Arc<Kerberos>>,
}

impl SaslServer {
    /// Creates a server at which `users` log in to `service` with their passwords. `random` is the
    /// secret from which SCRAM salts are derived, also for unknown users, so that a salt doesn't
    /// reveal whether a user exists.
    #[must_use]
    pub fn new(service: Service, users: Users, random: Random) -> Self {
        let scram = scram::Keys::new(random);
        Self {
            service,
            users,
            scram,
            kerberos: None,
        }
    }

    /// Lets clients log in with Kerberos, too.
    #[must_use]
    pub fn with_kerberos(self, kerberos: Kerberos) -> Self {
        Self {
            kerberos: Some(Arc::new(kerberos)),
            ..self
        }
    }

    /// Precomputes the SCRAM-SHA-256 keys of all users, which takes milliseconds per user.
    /// Otherwise this happens during the first SCRAM login.
    pub fn prepare(&self) {
        self.scram.prepare(&self.users);
    }

    /// How clients log in with Kerberos, if they can.
    #[must_use]
    pub fn kerberos(&self) -> Option<&Kerberos> {
        self.kerberos.as_deref()
    }

    /// The users who log in with a password.
    #[must_use]
    pub const fn users(&self) -> &Users {
        &self.users
    }

    /// A server for other users, which shares everything else with this one.
    #[must_use]
    pub fn with_users(&self, users: Users) -> Self {
        Self {
            kerberos: self.kerberos.clone(),
            ..Self::new(self.service, users, self.scram.secret)
        }
    }
}

/// The server's side of one exchange. A connection needs a new one for each attempt.
#[derive(Debug)]
pub struct ServerExchange {
    server: Arc<SaslServer>,
    random: Random,
    now: Duration,
    state: ServerState,
}

#[derive(Debug)]
enum ServerState {
    Start,
    DigestMd5,
    Scram(Box<scram::Challenge>),
    Gssapi(Box<gssapi::ServerLogin>),
    Over,
}

impl ServerExchange {
    /// Creates an exchange that expects the client's first token.
    #[must_use]
    pub fn new(server: Arc<SaslServer>, random: Random) -> Self {
        Self {
            server,
            random,
            now: Duration::ZERO,
            state: ServerState::Start,
        }
    }

    /// Sets the current time since the Unix epoch. Required for validating Kerberos tickets.
    #[must_use]
    pub fn with_time(self, now: Duration) -> Self {
        Self { now, ..self }
    }

    /// The users that the server had when the exchange began.
    #[must_use]
    pub fn users(&self) -> &Users {
        &self.server.users
    }

    /// Whether the exchange has succeeded or failed.
    #[must_use]
    pub fn is_over(&self) -> bool {
        matches!(self.state, ServerState::Over)
    }

    /// Answers a client's token.
    ///
    /// # Errors
    /// When the exchange has failed. It can't be continued.
    pub fn step(&mut self, token: &[u8]) -> Result<Step, SaslError> {
        let state = std::mem::replace(&mut self.state, ServerState::Over);
        let max = match state {
            // Kerberos tickets can contain long lists of groups.
            ServerState::Start if self.server.kerberos.is_some() => roo_kerberos::MAX_TOKEN,
            _ => MAX_TOKEN,
        };
        if token.len() > max {
            return Err(SaslError::Malformed("it is too long"));
        }
        let server = self.server.as_ref();
        match state {
            ServerState::Start => self.start(token),
            ServerState::DigestMd5 => {
                let nonce = digest_md5::nonce(&self.random);
                digest_md5::verify(server.service, &server.users, &nonce, token)
            }
            ServerState::Scram(challenge) => server.scram.verify(&server.users, &challenge, token),
            ServerState::Gssapi(login) => {
                let (next, step) = login.step(token)?;
                if let Some(login) = next {
                    self.state = ServerState::Gssapi(Box::new(login));
                }
                Ok(step)
            }
            ServerState::Over => Err(SaslError::Over),
        }
    }

    fn start(&mut self, token: &[u8]) -> Result<Step, SaslError> {
        let mechanism = Mechanism::of_first_token(token);
        let mechanism = mechanism.ok_or(SaslError::Malformed("unknown mechanism"))?;
        let server = self.server.as_ref();
        let (state, reply) = match (mechanism, &server.kerberos) {
            (Mechanism::DigestMd5, _) if !server.users.is_empty() => {
                let nonce = digest_md5::nonce(&self.random);
                let reply = digest_md5::challenge(server.service, &nonce);
                (ServerState::DigestMd5, reply.into_bytes())
            }
            (Mechanism::ScramSha256, _) if !server.users.is_empty() => {
                let challenge = server.scram.challenge(&self.random, token)?;
                let reply = challenge.text().as_bytes().to_vec();
                (ServerState::Scram(Box::new(challenge)), reply)
            }
            (Mechanism::Gssapi, Some(kerberos)) => {
                let (login, reply) = kerberos.start(token, self.now, self.random)?;
                (ServerState::Gssapi(Box::new(login)), reply)
            }
            _ => return Err(SaslError::Unavailable(mechanism)),
        };
        self.state = state;
        Ok(Step::Continue(reply))
    }
}

/// The client's side of one exchange.
#[derive(Debug)]
pub struct ClientExchange {
    credentials: Credentials,
    random: Random,
    state: ClientState,
}

#[derive(Debug)]
enum ClientState {
    StartDigestMd5(Service),
    DigestMd5(Service),
    /// Awaits the server's final DIGEST-MD5 token, which must equal this string.
    DigestMd5Proof(String),
    StartScram,
    Scram,
    /// Awaits the server's final SCRAM token, which must equal this string.
    ScramProof(String),
    Gssapi(Box<gssapi::ClientLogin>),
    Over,
}

impl ClientExchange {
    /// Logs in with DIGEST-MD5, which every ZooKeeper server understands.
    #[must_use]
    pub fn digest_md5(service: Service, credentials: Credentials, random: Random) -> Self {
        Self {
            credentials,
            random,
            state: ClientState::StartDigestMd5(service),
        }
    }

    /// Logs in with SCRAM-SHA-256, which only RooKeeper understands.
    #[must_use]
    pub fn scram_sha_256(credentials: Credentials, random: Random) -> Self {
        Self {
            credentials,
            random,
            state: ClientState::StartScram,
        }
    }

    /// Logs in with a Kerberos ticket to the server. `now` is the time since 1970.
    #[must_use]
    pub fn gssapi(ticket: Credential, now: Duration, random: Random) -> Self {
        let credentials = Credentials {
            user: ticket.client.to_string(),
            password: String::new(),
        };
        let login = gssapi::ClientLogin::Start(ticket, now);
        Self {
            credentials,
            random,
            state: ClientState::Gssapi(Box::new(login)),
        }
    }

    /// Processes a token from the server. Pass an empty token first, to get the client's initial
    /// token.
    ///
    /// # Errors
    /// When the exchange has failed. It can't be continued.
    pub fn step(&mut self, token: &[u8]) -> Result<Step, SaslError> {
        let state = std::mem::replace(&mut self.state, ClientState::Over);
        if token.len() > MAX_TOKEN {
            return Err(SaslError::Malformed("it is too long"));
        }
        let (state, reply) = match state {
            ClientState::StartDigestMd5(service) => (ClientState::DigestMd5(service), Vec::new()),
            ClientState::DigestMd5(service) => {
                let cnonce = digest_md5::nonce(&self.random);
                let reply = digest_md5::respond(service, &self.credentials, &cnonce, token)?;
                (ClientState::DigestMd5Proof(reply.expected), reply.token)
            }
            ClientState::StartScram => {
                let first = scram::client_first(&self.credentials, &self.random);
                (ClientState::Scram, first.into_bytes())
            }
            ClientState::Scram => {
                let reply = scram::respond(&self.credentials, &self.random, token)?;
                (ClientState::ScramProof(reply.expected), reply.token)
            }
            ClientState::DigestMd5Proof(expected) | ClientState::ScramProof(expected) => {
                return self.finish(&expected, token);
            }
            ClientState::Gssapi(login) => {
                let (next, step) = login.step(&self.credentials.user, self.random, token)?;
                if let Some(login) = next {
                    self.state = ClientState::Gssapi(Box::new(login));
                }
                return Ok(step);
            }
            ClientState::Over => return Err(SaslError::Over),
        };
        self.state = state;
        Ok(Step::Continue(reply))
    }

    fn finish(&self, expected: &str, token: &[u8]) -> Result<Step, SaslError> {
        if !constant_time_eq(expected.as_bytes(), token) {
            return Err(SaslError::UnprovenServer);
        }
        Ok(Step::Done {
            token: None,
            identity: self.credentials.user.clone(),
        })
    }
}

#[cfg(test)]
mod tests;
