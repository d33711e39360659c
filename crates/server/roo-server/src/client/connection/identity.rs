//! What a client has proven about itself. Checking the proofs is up to `login` and the TLS handshake.

use std::sync::Arc;
use std::time::Duration;

use roo_credentials::trust_store::Login;
use roo_proto::acl::Id;
use roo_proto::ids::WallTime;
use roo_sasl::{SaslError, SaslServer, ServerExchange, Step};

use crate::client::membership::Membership;
use crate::shared::tenants::Tenants;

/// The memory of an identity, with its copy in an index.
const ID_BYTES: usize = 320;

#[derive(Debug)]
pub(crate) struct Identity {
    ids: Arc<[Id]>,
    /// Whether the client has logged in with the admin token.
    has_token: bool,
    certificate: Certificate,
    /// The state of the client's SASL login. A connection gets only one attempt.
    sasl: Option<Box<ServerExchange>>,
    /// The cached tenants of `ids`; `None` until a limit is first checked.
    membership: Option<Box<Membership>>,
}

/// The use of the client's certificate, in an ensemble of `roo init`.
#[derive(Debug)]
enum Certificate {
    None,
    /// It must be checked again before the first request. At the TLS handshake, the server may not
    /// have caught up yet.
    Provisional(Arc<Login>),
    Confirmed(Arc<Login>),
}

impl Identity {
    pub(super) const fn new(ids: Arc<[Id]>) -> Self {
        Self {
            ids,
            has_token: false,
            certificate: Certificate::None,
            sasl: None,
            membership: None,
        }
    }

    /// The client's proven identities.
    pub(crate) const fn ids(&self) -> &Arc<[Id]> {
        &self.ids
    }

    pub(crate) const fn has_token(&self) -> bool {
        self.has_token
    }

    pub(super) fn memory(&self) -> usize {
        self.ids.len() * ID_BYTES
    }

    /// Records a login. `ids` includes the earlier identities.
    pub(crate) fn on_login(&mut self, ids: Vec<Id>) {
        self.ids = ids.into();
    }

    /// Records an attempt to log in with the admin token. A failed one undoes an earlier login.
    pub(crate) const fn on_token_proof(&mut self, is_accepted: bool) {
        self.has_token = is_accepted;
    }

    /// Records what the TLS handshake has proven. `ids` includes the earlier identities.
    pub(crate) fn on_tls_handshake(&mut self, ids: Vec<Id>, login: Option<Arc<Login>>) {
        self.certificate = login.map_or(Certificate::None, Certificate::Provisional);
        self.ids = ids.into();
    }

    pub(crate) const fn certificate_login(&self) -> Option<&Arc<Login>> {
        match &self.certificate {
            Certificate::None => None,
            Certificate::Provisional(login) | Certificate::Confirmed(login) => Some(login),
        }
    }

    pub(crate) const fn needs_certificate_check(&self) -> bool {
        matches!(self.certificate, Certificate::Provisional(_))
    }

    pub(crate) fn confirm_certificate(&mut self) {
        if let Certificate::Provisional(login) = &self.certificate {
            self.certificate = Certificate::Confirmed(Arc::clone(login));
        }
    }

    /// Handles a token of the SASL exchange, which the first one begins.
    pub(crate) fn advance_sasl_exchange(
        &mut self,
        server: &Arc<SaslServer>,
        token: &[u8],
        now: WallTime,
    ) -> Result<Step, SaslError> {
        let exchange = match &mut self.sasl {
            Some(exchange) => exchange,
            none => {
                let mut random = [0; 32];
                getrandom::fill(&mut random).map_err(|_| SaslError::NoRandomNumbers)?;
                let now = Duration::from_millis(now.0.try_into().unwrap_or_default());
                let exchange = ServerExchange::new(Arc::clone(server), random);
                none.insert(Box::new(exchange.with_time(now)))
            }
        };
        exchange.step(token)
    }

    /// Whether the SASL exchange has compared `user` with the password that `server` has.
    pub(crate) fn has_used_password_of(&self, server: &SaslServer, user: &str) -> bool {
        let used = self.sasl.as_ref().map(|it| it.users().password(user));
        used == Some(server.users().password(user))
    }

    /// The client's tenants, as of the last [`Self::update_membership`].
    pub(crate) fn membership(&self) -> Option<&Membership> {
        self.membership.as_deref()
    }

    /// Finds the client's tenants again if `tenants` or its identities have changed. Returns them
    /// in that case.
    #[inline]
    pub(crate) fn update_membership(&mut self, tenants: &Arc<Tenants>) -> Option<&Membership> {
        let is_cached = self.membership.as_ref().is_some_and(|cached| {
            Arc::ptr_eq(&cached.tenants, tenants) && Arc::ptr_eq(&cached.ids, &self.ids)
        });
        if is_cached {
            return None;
        }
        self.membership = Some(Box::new(Membership::of(tenants, &self.ids)));
        self.membership()
    }
}
