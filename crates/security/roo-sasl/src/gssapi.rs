//! The SASL mechanism GSSAPI (RFC 4752): a Kerberos login, then one signed message in each
//! direction that negotiates a security layer. Like Apache ZooKeeper, the server only offers "no
//! security layer".

use std::time::Duration;

use roo_kerberos::acceptor::Acceptor;
use roo_kerberos::context::Context;
use roo_kerberos::initiator::{Credential, Initiator};
use roo_kerberos::random::Random as Generator;

use crate::principal::NameRules;
use crate::{Random, SaslError, Step};

/// The bit for "no security layer" in the mask of layers.
const NO_SECURITY_LAYER: u8 = 1;
/// The server's offer: the mask of security layers, then the maximum message size in three bytes.
const OFFER: &[u8] = &[NO_SECURITY_LAYER, 1, 0, 0];

/// How clients log in with Kerberos.
#[derive(Debug)]
pub struct Kerberos {
    /// Verifies the clients' tickets.
    pub acceptor: Acceptor,
    /// Maps the clients' principals to user names.
    pub names: NameRules,
}

/// The server's state after it has accepted a client's ticket.
#[derive(Debug)]
pub(crate) struct ServerLogin {
    name: String,
    context: Context,
    has_sent_offer: bool,
}

impl Kerberos {
    /// Verifies a client's ticket. Returns the state of the login, and the token to send back.
    pub(crate) fn start(
        &self,
        token: &[u8],
        now: Duration,
        random: Random,
    ) -> Result<(ServerLogin, Vec<u8>), SaslError> {
        let accepted = self
            .acceptor
            .accept(token, now, &mut Generator::new(random))?;
        let mut login = ServerLogin {
            name: self.names.name(&accepted.client.to_string()),
            context: accepted.context,
            has_sent_offer: accepted.reply.is_none(),
        };
        let reply = match accepted.reply {
            Some(reply) => reply,
            None => login.context.wrap(OFFER),
        };
        Ok((login, reply))
    }
}

impl ServerLogin {
    /// Processes a client's token. Returns the next state (`None` once the login is done) and the
    /// step.
    pub(crate) fn step(mut self, token: &[u8]) -> Result<(Option<Self>, Step), SaslError> {
        if !self.has_sent_offer {
            if !token.is_empty() {
                return Err(SaslError::Malformed("expected an empty token"));
            }
            self.has_sent_offer = true;
            let offer = self.context.wrap(OFFER);
            return Ok((Some(self), Step::Continue(offer)));
        }
        let choice = self.context.unwrap(token)?;
        // The chosen layer is followed by a maximum message size and an authorization id. Like
        // Apache ZooKeeper, ignore that id: the identity comes from the ticket.
        if choice.len() < OFFER.len() || choice.first() != Some(&NO_SECURITY_LAYER) {
            return Err(SaslError::Malformed(
                "the client requires a SASL security layer, which isn't supported",
            ));
        }
        let step = Step::Done {
            token: None,
            identity: self.name,
        };
        Ok((None, step))
    }
}

/// The client's state during a login.
#[derive(Debug)]
pub(crate) enum ClientLogin {
    /// Nothing has been sent. Contains the ticket, and the current time since the Unix epoch.
    Start(Credential, Duration),
    /// Awaits the server's AP-REP.
    Initiated(Initiator),
    /// Awaits the server's offer of security layers.
    Ready(Context),
}

impl ClientLogin {
    /// Answers a token of the server. `name` is the client's principal. Returns the next state
    /// (`None` once the login is done) and the step.
    pub(crate) fn step(
        self,
        name: &str,
        random: Random,
        token: &[u8],
    ) -> Result<(Option<Self>, Step), SaslError> {
        let (next, reply) = match self {
            Self::Start(credential, now) => {
                let mut random = Generator::new(random);
                let (initiator, token) = Initiator::start(&credential, now, &mut random)?;
                (Self::Initiated(initiator), token)
            }
            Self::Initiated(initiator) => (Self::Ready(initiator.finish(token)?), Vec::new()),
            Self::Ready(mut context) => {
                let offer = context.unwrap(token)?;
                if offer
                    .first()
                    .is_none_or(|layers| layers & NO_SECURITY_LAYER == 0)
                {
                    return Err(SaslError::Malformed(
                        "the server requires a SASL security layer, which isn't supported",
                    ));
                }
                let choice = [&[NO_SECURITY_LAYER, 0, 0, 0], name.as_bytes()].concat();
                let step = Step::Done {
                    token: Some(context.wrap(&choice)),
                    identity: name.to_owned(),
                };
                return Ok((None, step));
            }
        };
        Ok((Some(next), Step::Continue(reply)))
    }
}
