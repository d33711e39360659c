//! Logins between servers, with passwords or with Kerberos (Java: `quorum.auth.*`).
//!
//! The SASL tokens travel within the handshake. For passwords, RooKeeper servers use SCRAM-SHA-256
//! among themselves; Apache ZooKeeper servers only know DIGEST-MD5 (see `apache::login`). For
//! Kerberos, both use GSSAPI, with the help of [`tickets`]. All three mechanisms authenticate both
//! sides.

pub mod tickets;

use std::io;
use std::sync::Arc;

use bytes::Bytes;
use roo_kerberos::principal::Principal;
use roo_proto::ensemble::{Ensemble, Member};
use roo_proto::ids::ServerId;
use roo_sasl::{
    ClientExchange, Credentials, SaslError, SaslServer, ServerExchange, Service, Step, Users,
};

use crate::events::RefusalReason;
use crate::refusal::{Refusal, RefusalLog, RefusedPeer};
use crate::secret::{self, Nonce};
use tickets::{CachedTicket, Context, Tickets, now};

/// How servers log in to each other.
#[derive(Clone, Debug)]
pub struct Logins {
    /// Checks the passwords or tickets of others.
    server: Arc<SaslServer>,
    /// This server's Kerberos principals. Another server's principal must match one of them in
    /// service and realm. `None` with passwords.
    principals: Option<Vec<Principal>>,
    /// Whether others must log in. Key `quorum.auth.serverRequireSasl`.
    pub(crate) are_required: bool,
    /// `None` if this server doesn't log in to others. Key `quorum.auth.learnerRequireSasl`.
    own: Option<OwnCredentials>,
}

/// What this server logs in with.
#[derive(Clone, Debug)]
pub enum OwnCredentials {
    /// A name and a password, which the other server must know, too.
    Password(Credentials),
    /// A Kerberos ticket for the other server.
    Kerberos(Arc<Tickets>),
}

/// The protocol of the dialled server.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Protocol {
    Grpc,
    Apache,
}

impl Logins {
    /// Configures password logins: other servers log in as one of `users`.
    ///
    /// # Errors
    ///
    /// If the system can't provide random numbers.
    pub fn with_passwords(
        users: Users,
        are_required: bool,
        own: Option<OwnCredentials>,
    ) -> io::Result<Self> {
        Ok(Self {
            server: Arc::new(SaslServer::new(Service::SERVERS, users, secret::nonce()?)),
            principals: None,
            are_required,
            own,
        })
    }

    /// Configures Kerberos logins: other servers log in with tickets that `server` accepts.
    /// `server` must return full principal names, because each is checked for the host of a member,
    /// and for the service and realm of one of `principals`.
    #[must_use]
    pub const fn with_kerberos(
        server: Arc<SaslServer>,
        principals: Vec<Principal>,
        are_required: bool,
        own: Option<OwnCredentials>,
    ) -> Self {
        Self {
            server,
            principals: Some(principals),
            are_required,
            own,
        }
    }

    /// Prepares for the login of a server that has connected. `caller` names it in messages.
    pub(crate) fn begin_accept<'l>(&'l self, caller: &'l str, random: Nonce) -> CallerLogin<'l> {
        CallerLogin {
            exchange: ServerExchange::new(Arc::clone(&self.server), random).with_time(now()),
            principals: self.principals.as_deref(),
            caller,
        }
    }

    /// Records that this server won't log in any more.
    pub(crate) fn log_out(&self) {
        if let Some(OwnCredentials::Kerberos(tickets)) = &self.own {
            tickets.log_out();
        }
    }
}

/// The host in a member's principal. Of several addresses, Apache's servers use the last one.
pub(crate) fn host_of(member: &Member) -> &str {
    member.addresses.last().map_or("", |address| &address.host)
}

pub(crate) fn is_member_host(ensemble: &Ensemble, host: &str) -> bool {
    let mut addresses = ensemble.members.values().flat_map(|it| &it.addresses);
    addresses.any(|address| address.host.eq_ignore_ascii_case(host))
}

/// Begins to log in to a server on `host`. Returns `None` if this server has no credentials. This
/// may wait for a KDC, so call it before connecting.
///
/// # Errors
///
/// A short reason for the failure. A missing ticket is also reported to `refusal_log`.
pub(crate) async fn begin(
    logins: &Logins,
    (to, host): (ServerId, &str),
    protocol: Protocol,
    context: &Context,
    refusal_log: &RefusalLog,
) -> Result<Option<OwnLogin>, String> {
    let Some(own) = &logins.own else {
        return Ok(None);
    };
    let random = secret::nonce().map_err(|error| error.to_string())?;
    let (mut exchange, ticket) = match (own, protocol) {
        (OwnCredentials::Password(own), Protocol::Grpc) => {
            (ClientExchange::scram_sha_256(own.clone(), random), None)
        }
        (OwnCredentials::Password(own), Protocol::Apache) => {
            let exchange = ClientExchange::digest_md5(Service::SERVERS, own.clone(), random);
            (exchange, None)
        }
        (OwnCredentials::Kerberos(tickets), _) => match tickets.get(context, host).await {
            Ok((credential, ticket)) => {
                let exchange = ClientExchange::gssapi(credential, now(), random);
                (exchange, Some(ticket))
            }
            Err(why) => {
                refusal_log.report(&RefusedPeer::Server(to), no_ticket(to, &why));
                return Err("there is no Kerberos ticket for it".into());
            }
        },
    };
    let first = match exchange.step(&[]).map_err(|error| error.to_string())? {
        Step::Continue(token)
        | Step::Done {
            token: Some(token), ..
        } => token.into(),
        Step::Done { token: None, .. } => Bytes::new(),
    };
    Ok(Some(OwnLogin {
        exchange,
        first_token: first,
        is_done: false,
        ticket,
    }))
}

/// The login of a server that has connected.
pub(crate) struct CallerLogin<'l> {
    exchange: ServerExchange,
    principals: Option<&'l [Principal]>,
    caller: &'l str,
}

impl CallerLogin<'_> {
    /// Answers a token. The last step also checks that the caller may be a server.
    pub(crate) fn step(&mut self, ensemble: &Ensemble, token: &[u8]) -> Result<Step, Refusal> {
        let step = self.exchange.step(token);
        let step = step.map_err(|error| inbound_failure(self.caller, &error))?;
        if let (Step::Done { identity, .. }, Some(own)) = (&step, self.principals) {
            authorize(identity, own, ensemble).map_err(|why| Refusal {
                reason: RefusalReason::WrongLogin,
                text: format!(
                    "{} is refused: it has logged in as {identity}, but {why}",
                    self.caller
                ),
            })?;
        }
        Ok(step)
    }
}

/// Checks that a principal belongs to a server of the ensemble. A valid ticket isn't enough,
/// because every user of the realm can get one. Java: `SaslQuorumServerCallbackHandler`.
fn authorize(name: &str, own: &[Principal], ensemble: &Ensemble) -> Result<(), String> {
    let principal = Principal::parse(name).map_err(|error| format!("that is {error}"))?;
    let [service, host] = principal.components() else {
        return Err("a server needs a principal of the form SERVICE/HOST".into());
    };
    // Compat: C-301 in differences.md: (the hosts of the current members count, in upper or lower
    // case)
    if !is_member_host(ensemble, host) {
        return Err(format!("no server.N line here names the host {host}"));
    }
    // Compat: C-300 in differences.md: (Apache ZooKeeper doesn't check the service and the realm)
    let has_same_service_and_realm = |own: &Principal| {
        own.components().first() == Some(service) && own.realm() == principal.realm()
    };
    if own.iter().any(has_same_service_and_realm) {
        return Ok(());
    }
    let mut own: Vec<String> = own.iter().map(Principal::to_string).collect();
    own.dedup();
    Err(format!(
        "a server needs the same service and realm as {}",
        own.join(" or ")
    ))
}

/// An outgoing login in progress, from this server to another one.
pub(crate) struct OwnLogin {
    exchange: ClientExchange,
    pub(crate) first_token: Bytes,
    is_done: bool,
    /// The ticket that it uses, with Kerberos.
    ticket: Option<Arc<CachedTicket>>,
}

impl OwnLogin {
    /// Records that the other server has refused this login. It may have a new key, so the ticket
    /// is replaced.
    pub(crate) fn on_rejected(&self) {
        if let Some(ticket) = &self.ticket {
            ticket.renew();
        }
    }

    /// Processes a token from the other server, and returns the token to send back, if any.
    pub(crate) fn respond(&mut self, token: &[u8]) -> Result<Option<Bytes>, SaslError> {
        match self.exchange.step(token)? {
            Step::Continue(token) => Ok(Some(token.into())),
            Step::Done { token, .. } => {
                self.is_done = true;
                Ok(token.map(Bytes::from))
            }
        }
    }

    /// Checks the other server's final token, with which it authenticates itself.
    pub(crate) fn finish(&mut self, last: &[u8]) -> Result<(), SaslError> {
        if !self.is_done {
            self.respond(last)?;
        }
        if self.is_done {
            Ok(())
        } else {
            Err(SaslError::UnprovenServer)
        }
    }
}

/// Explains why the login of a server that has connected failed.
pub(crate) fn inbound_failure(caller: &str, error: &SaslError) -> Refusal {
    let text = format!(
        "{caller} is refused: {error}; compare the section QuorumLearner of its JAAS file with \
             the section QuorumServer of this server's"
    );
    Refusal::new(RefusalReason::WrongLogin, text)
}

/// Explains that the dialled server doesn't accept this server's login.
pub(crate) fn rejected(to: ServerId, endpoint: &str) -> Refusal {
    let text = format!(
        "server {} at {endpoint} refuses the login of this server: compare the section \
             QuorumLearner of this server's JAAS file with the section QuorumServer of its file; its \
             log has the reason",
        to.0
    );
    Refusal::new(RefusalReason::WrongLogin, text)
}

/// Explains why this server doesn't trust the server to which it has logged in.
pub(crate) fn outbound_failure(to: ServerId, endpoint: &str, error: &SaslError) -> Refusal {
    let text = format!(
        "the login at server {} at {endpoint} failed: {error}; compare the section QuorumServer \
             of its JAAS file with the section QuorumLearner of this server's",
        to.0
    );
    Refusal::new(RefusalReason::WrongLogin, text)
}

/// Explains that the dialled server doesn't answer the login.
pub(crate) fn unanswered(to: ServerId, endpoint: &str) -> Refusal {
    let text = format!(
        "server {} at {endpoint} is not trusted: it does not answer the login; set \
             quorum.auth.enableSasl=true on every server before \
             quorum.auth.learnerRequireSasl=true on this one",
        to.0
    );
    Refusal::new(RefusalReason::NoLogin, text)
}

/// Explains why this server can't begin a login with Kerberos.
fn no_ticket(to: ServerId, why: &str) -> Refusal {
    let text = format!(
        "cannot log in to server {} without a Kerberos ticket: {why}",
        to.0
    );
    Refusal::new(RefusalReason::NoLogin, text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_service_on_the_host_of_a_member_is_a_server() {
        let ensemble = Ensemble::parse("server.1=zk1:1:2\nserver.2=ZK2:1:2").unwrap();
        let own = ["zkquorum/zk1@X", "learner/zk1@X"].map(|name| Principal::parse(name).unwrap());
        for server in ["learner/zk2@X", "zkquorum/zk2@X", "learner/zk1@X"] {
            assert_eq!(authorize(server, &own, &ensemble), Ok(()));
        }
        for (stranger, reason) in [
            ("learner@X", "SERVICE/HOST"),
            ("learner/zk2/more@X", "SERVICE/HOST"),
            ("learner/zk3@X", "names the host zk3"),
            ("learner/zk2.evil@X", "names the host zk2.evil"),
            ("HTTP/zk2@X", "as zkquorum/zk1@X or learner/zk1@X"),
            ("learner/zk2@Y", "the same service and realm"),
        ] {
            let why = authorize(stranger, &own, &ensemble).unwrap_err();
            assert!(why.contains(reason), "{stranger}: {why}");
        }
    }
}
