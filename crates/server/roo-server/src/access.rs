//! Decides who a caller is and what it may do, for every port that serves clients or operators.
//!
//! A port collects what it knows about a caller in a [`Principal`], with identities from [`login`]
//! and from `TlsAcceptor`. The functions here make all decisions, except those about single nodes,
//! which `roo_state::access` makes for the same identities. [`crate::security`] checks credentials.
//! ADR 0035 has the reasons.
//!
//! Other servers aren't principals: `roo-peer` admits members, and these may do everything.

pub mod login;

use std::net::SocketAddr;
use std::sync::Arc;

use roo_config::ServerConfig;
use roo_config::auth::{SASL, X509};
use roo_credentials::admin_token::TOKEN_FILE;
use roo_proto::acl::{Id, PERM_ADMIN, PERM_CREATE, PERM_DELETE, PERM_READ, PERM_WRITE};
use roo_proto::ids::SessionId;
use roo_proto::op_code;
use roo_state::state::State;
use roo_state::tree::{NodeId, ROOT};
use roo_telemetry::audit::line::Outcome;
use roo_telemetry::audit::request;
use roo_tls::ClientAuth;
use thiserror::Error;

use crate::shared::Shared;

/// The scheme of the identity that every ACL permits.
pub const SUPER: &str = "super";

/// A caller: where it connects from, and the identities with which it has authenticated.
#[derive(Clone, Debug)]
pub struct Principal {
    pub port: Port,
    /// The caller's address. Behind a trusted proxy, this is the original sender's address.
    pub address: SocketAddr,
    pub location: Location,
    /// Whether the caller uses TLS.
    pub is_secure: bool,
    /// Whether the caller has proved that it can read the server's admin token.
    pub has_token: bool,
    /// Its identities, including that of its address.
    pub ids: Arc<[Id]>,
}

/// Where a request arrives.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Port {
    /// `clientPort` or `secureClientPort`.
    Client,
    /// The admin port, with its commands, the console and `/v1`.
    Admin,
}

/// Where a caller is. This only ever restricts it, because a proxy makes any caller look local.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Location {
    /// On this machine.
    Local,
    Remote,
    /// Behind a proxy that the operator doesn't trust, so its address is unknown.
    BehindProxy,
}

/// The permissions that an admin command requires. A command reveals or destroys nothing that a
/// client with these permissions couldn't read or delete itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Right {
    /// None: the command applies the caller's ACLs itself.
    Login,
    /// All permissions on the root.
    ChangeRoot,
    /// All permissions on the root, and permission to read every node.
    SeeAll,
    /// All permissions on every node.
    ChangeAll,
    /// [`Self::Superuser`], because no client could undo the writes of others without a trace.
    /// [`Self::ChangeAll`] if the operator has enabled the command `restore`.
    Restore,
    /// More than any ACL can grant: the caller must be a superuser, or have the admin token.
    Superuser,
}

/// Why a caller is refused, and what it can do about that.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum Refusal {
    #[error(
        "this server requires a login with one of the schemes in enforce.auth.schemes, or as a \
         superuser"
    )]
    LoginRequired,
    #[error(
        "this server's clients need a certificate: use HTTPS with one that the client port accepts \
         (see admin.needClientAuth), or log in as a superuser"
    )]
    CertificateRequired,
    #[error(
        "this needs a login: as a superuser, as a user of the JAAS file, or with a client certificate"
    )]
    Untrusted,
    #[error(
        "the request comes through a proxy, so the sender's address is unknown: set \
         IPAuthenticationProvider.usexforwardedfor=true if all requests do"
    )]
    UnknownProxy,
    #[error(
        "the ACL of / doesn't give you all permissions: log in as a user who has them, or as a \
         superuser"
    )]
    RootProtected,
    #[error("this needs the operator's credentials, because it bypasses ACLs")]
    NodesProtected,
    #[error("this needs the operator's credentials, or another superuser's")]
    SuperuserRequired,
    #[error("the API is off (admin.api.enabled=false)")]
    ApiDisabled,
    #[error(
        "the API is off because this server has no clientPort, so its clients need TLS: to let \
         everybody who can reach this port use the API, set admin.api.enabled=true"
    )]
    ApiWithoutTls,
    #[error(
        "the API is off because other machines can reach this port: to let them use the API, set \
         admin.api.enabled=true"
    )]
    ApiExposed,
}

impl Location {
    /// The location of a caller that connects from `address` without a proxy.
    #[must_use]
    pub const fn of(address: SocketAddr) -> Self {
        if is_loopback(address) {
            Self::Local
        } else {
            Self::Remote
        }
    }
}

const fn is_loopback(address: SocketAddr) -> bool {
    address.ip().to_canonical().is_loopback()
}

impl Principal {
    pub(crate) fn has_scheme(&self, scheme: &str) -> bool {
        self.ids.iter().any(|id| id.scheme == scheme)
    }

    /// Whether the caller has an identity that the operator has given it.
    ///
    /// `digest` identities don't count, because anybody can make one up. An ACL that names one
    /// proves nothing either: where everybody may create nodes, an attacker can create that ACL.
    fn has_issued_identity(&self) -> bool {
        self.ids.iter().any(|id| match id.scheme.as_str() {
            SUPER | X509 => true,
            // Without a provider for the scheme, clients that log in have no name.
            SASL => !id.id.is_empty(),
            _ => false,
        })
    }

    /// Records that the caller has the admin token. Its identity is for the audit log; no ACL can name it.
    pub fn add_token(&mut self) {
        self.has_token = true;
        self.ids = self
            .ids
            .iter()
            .cloned()
            .chain([Id::new("token", TOKEN_FILE)])
            .collect();
    }

    /// Whether the caller may read a node and list its children.
    #[must_use]
    pub fn may_read(&self, state: &State, node: NodeId) -> bool {
        state.permits(state.tree.acl_id(node), PERM_READ, &self.ids)
    }

    /// Writes an audit line about the caller's admin command. `session` is 0 if the caller has
    /// none.
    pub fn audit(&self, shared: &Shared, session: SessionId, command: &str, outcome: Outcome) {
        let client = request::Client {
            session,
            ids: &self.ids,
            address: self.address.ip(),
        };
        if let Some(audit) = shared.audit() {
            audit.log_admin_command(&client, command, outcome);
        }
    }
}

/// Whether a client with the identities `ids` may send operation `op` on the client port. If not,
/// its connection is closed.
#[must_use]
pub fn is_request_allowed(config: &ServerConfig, ids: &[Id], op: i32, has_token: bool) -> bool {
    // An adopted ensemble may enforce a scheme that its operators' certificates don't have.
    // `roo backup save` sends a sync request before its admin command.
    config.auth.accepts(ids)
        || (config.pki.trust.is_some() && ids.iter().any(|id| id.scheme == SUPER))
        || (has_token
            && matches!(
                op,
                op_code::ADMIN | op_code::SYNC | op_code::PING | op_code::CLOSE_SESSION
            ))
}

/// Checks that the API (`/v1`) is enabled. Its callers get ordinary sessions, whose
/// requests are checked by [`is_request_allowed`].
///
/// # Errors
/// If the API is disabled. By default, it's only enabled if everybody who can reach it could also
/// use the client port without TLS.
pub fn check_api(config: &ServerConfig) -> Result<(), Refusal> {
    match config.admin.api {
        Some(false) => Err(Refusal::ApiDisabled),
        _ if admits_anonymous(config) => Ok(()),
        _ if config.admin.address.is_some_and(is_loopback) => Err(Refusal::ApiWithoutTls),
        _ => Err(Refusal::ApiExposed),
    }
}

/// Checks that a caller's address is known, which the API's sessions need.
///
/// # Errors
/// If the caller is behind an untrusted proxy.
pub const fn check_address(principal: &Principal) -> Result<(), Refusal> {
    match principal.location {
        Location::BehindProxy => Err(Refusal::UnknownProxy),
        Location::Local | Location::Remote => Ok(()),
    }
}

/// Whether the admin port serves callers without an operator-issued identity. It does if
/// `admin.api.enabled=true`, or if everybody who can reach it could also use the client port
/// without TLS.
#[must_use]
pub fn admits_anonymous(config: &ServerConfig) -> bool {
    let is_local = config.admin.address.is_some_and(is_loopback);
    config.admin.api == Some(true) || (is_local && config.client_address.is_some())
}

/// Checks that a caller may use nodes, as far as their ACLs permit.
///
/// # Errors
/// If the server wouldn't serve it as a client.
pub fn check_nodes(config: &ServerConfig, principal: &Principal) -> Result<(), Refusal> {
    check_credentials(config, principal)?;
    if principal.port == Port::Client || principal.has_issued_identity() {
        return Ok(());
    }
    check_address(principal)?;
    if admits_anonymous(config) {
        Ok(())
    } else {
        Err(Refusal::Untrusted)
    }
}

/// Checks that a caller may see the server's settings, and the addresses and sessions of its clients.
/// Programs on this machine may, because health checks in containers have no login.
///
/// # Errors
/// If the caller is elsewhere, and may not use nodes.
pub fn check_details(config: &ServerConfig, principal: &Principal) -> Result<(), Refusal> {
    if principal.has_token || principal.location == Location::Local {
        return Ok(());
    }
    check_nodes(config, principal)
}

/// Checks that a caller may run an admin command that requires `right`.
///
/// # Errors
/// If the caller lacks the required credentials or permissions.
pub fn check_command(
    config: &ServerConfig,
    state: &State,
    principal: &Principal,
    right: Right,
) -> Result<(), Refusal> {
    if principal.has_token {
        // A user who can read the token can read the data files, too.
        return Ok(());
    }
    let needs_superuser = match right {
        // Compat: C-240 in differences.md: Apache lets every login restore unless an ACL forbids it.
        // A temporary server has no admin token.
        Right::Restore => config.admin.restore_enabled.is_none() && !config.is_temporary,
        other => other == Right::Superuser,
    };
    if needs_superuser && !principal.has_scheme(SUPER) {
        return Err(Refusal::SuperuserRequired);
    }
    // Compat: C-240 in differences.md: Apache accepts `ip` and `digest` logins for these commands
    // from anywhere.
    check_nodes(config, principal)?;
    // ACLs alone can't keep strangers out: many trees give everybody all permissions.
    if !principal.has_issued_identity() && !is_open_for_commands(config, principal) {
        return Err(Refusal::Untrusted);
    }
    if right == Right::Login {
        return Ok(());
    }
    let (ids, root) = (&principal.ids, state.tree.acl_id(ROOT));
    let all = [PERM_READ, PERM_WRITE, PERM_CREATE, PERM_DELETE, PERM_ADMIN];
    if !all.iter().all(|perm| state.permits(root, *perm, ids)) {
        return Err(Refusal::RootProtected);
    }
    // Compat: C-211 in differences.md: Apache only checks the permissions on the root.
    let may_access_other_nodes = match right {
        Right::Login | Right::ChangeRoot | Right::Superuser => true,
        Right::SeeAll => state.may_read_snapshot(ids),
        Right::ChangeAll | Right::Restore => state.permits_everything(ids),
    };
    may_access_other_nodes
        .then_some(())
        .ok_or(Refusal::NodesProtected)
}

/// Whether commands need no login: on a server for tests, and on the quick start's admin port.
fn is_open_for_commands(config: &ServerConfig, principal: &Principal) -> bool {
    match principal.port {
        Port::Client => config.is_temporary,
        Port::Admin => is_on_local_admin_port(config, principal),
    }
}

/// Whether the admin port only listens on loopback, and no proxy has named a remote caller.
fn is_on_local_admin_port(config: &ServerConfig, principal: &Principal) -> bool {
    !config.admin.is_strict
        && config.admin.address.is_some_and(is_loopback)
        && principal.location == Location::Local
}

/// Checks that a caller has the login and the certificate that clients need. A superuser needs
/// neither.
// Compat: C-216 in differences.md: Apache's AdminServer ignores `enforce.auth.*`.
fn check_credentials(config: &ServerConfig, principal: &Principal) -> Result<(), Refusal> {
    if principal.has_scheme(SUPER) {
        return Ok(());
    }
    if !config.auth.accepts(&principal.ids) {
        return Err(Refusal::LoginRequired);
    }
    // On the client port, the TLS handshake has already checked the certificate.
    let is_checked = principal.port == Port::Client || config.admin.api == Some(true);
    if !is_checked && !principal.has_scheme(X509) && needs_certificate(config, principal) {
        return Err(Refusal::CertificateRequired);
    }
    Ok(())
}

/// Whether all client ports that the caller can reach require a certificate.
fn needs_certificate(config: &ServerConfig, principal: &Principal) -> bool {
    let is_reachable = |plain| !is_loopback(plain) || is_on_local_admin_port(config, principal);
    let tls = config.client_tls.certificates.as_ref();
    tls.is_some_and(|tls| tls.settings().client_auth == ClientAuth::Need)
        && !config.client_address.is_some_and(is_reachable)
}

#[cfg(test)]
mod tests {
    use roo_state::rules::Rules;

    use super::*;

    #[test]
    fn strangers_are_not_trusted_whatever_their_address_and_the_password_that_they_invent() {
        let mut config = ServerConfig::default();
        config.admin.api = Some(true);
        let state = State::new(Rules::default(), 0);
        for port in [Port::Client, Port::Admin] {
            let check = |location, scheme: &str, name: &str| {
                let principal = Principal {
                    port,
                    address: ([10, 0, 0, 1], 1).into(),
                    location,
                    is_secure: false,
                    has_token: false,
                    ids: [Id::new("ip", "10.0.0.1"), Id::new(scheme, name)].into(),
                };
                check_command(&config, &state, &principal, Right::ChangeAll)
            };
            for (scheme, name) in [("digest", "super:hash"), ("sasl", ""), ("ip", "127.0.0.1")] {
                let remote = check(Location::Remote, scheme, name);
                assert_eq!(remote, Err(Refusal::Untrusted), "{scheme}:{name}");
                assert_eq!(check(Location::Local, scheme, name), remote);
            }
            for (scheme, name) in [("super", ""), ("sasl", "ann"), ("x509", "CN=ann")] {
                assert_eq!(check(Location::Remote, scheme, name), Ok(()), "{scheme}");
            }
        }
    }
}
