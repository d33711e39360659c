//! Settings for SASL authentication between the servers of an ensemble, by password or Kerberos.

use roo_kerberos::principal::Principal;
use roo_sasl::{Credentials, Users};

use super::auth::{KerberosLogin, section};
use super::read::{Read, flag};
use super::table::settings;

settings! {
    /// The settings of logins between servers.
    #[derive(Clone, Debug)]
    pub struct PeerLoginConfig {
        /// The users as which other servers may log in to this one, from the JAAS file.
        users: Users = Users::default(),
        /// The credentials with which this server logs in to others, from the JAAS file.
        own: Option<Credentials> = None,
        /// With Kerberos, the service for which other servers need a ticket, instead of `users`.
        kerberos: Option<KerberosLogin> = None,
        /// With Kerberos, the identity with which this server logs in to others, instead of `own`.
        /// It's set even if this server doesn't log in yet, because its peers have similar
        /// principals.
        own_kerberos: Option<KerberosLogin> = None,
    }
    keys {
        /// Lets other servers log in with a password or with Kerberos. Needs a JAAS file
        /// (`java.security.auth.login.config`).
        "quorum.auth.enableSasl".protecting() => is_enabled: bool = false, flag;
        /// Logs in to other servers, and accepts only those that know the password or have the key.
        "quorum.auth.learnerRequireSasl".protecting() => logs_in: bool = false, flag;
        /// Refuses servers that don't log in.
        "quorum.auth.serverRequireSasl".protecting() => is_required: bool = false, flag;
        /// Section of the JAAS file with the name and password of this server, or its principal and
        /// keytab.
        "quorum.auth.learner.saslLoginContext" => own_section: String =
            "QuorumLearner".into(), section, "QuorumLearner";
        /// Section of the JAAS file with the names and passwords of the servers that may log in, or
        /// the principal and keytab for their tickets.
        "quorum.auth.server.saslLoginContext" => users_section: String =
            "QuorumServer".into(), section, "QuorumServer";
        /// With Kerberos, the principal in the section `QuorumServer` of the other servers. `_HOST`
        /// stands for the host in a server's `server.N` line.
        "quorum.auth.kerberos.servicePrincipal" => service_principal: String =
            "zkquorum/localhost".into(), service_principal, "zkquorum/localhost";
        /// Only `false` is supported with Kerberos between servers: the `server.N` lines must have
        /// the host names that are in the principals.
        "kerberos.canonicalizeHostNames" => canonicalizes_hosts: bool = false, flag;
    }
}

/// The principal of the server on `host`. `None` unless `pattern` has the form `SERVICE/HOST`, with or
/// without a realm.
pub fn service_on(pattern: &str, host: &str) -> Option<Principal> {
    let principal = Principal::parse(pattern).ok()?;
    match principal.components() {
        [service, any] if any == "_HOST" => {
            Principal::of_service(service, host, principal.realm()).ok()
        }
        [_, _] => Some(principal),
        _ => None,
    }
}

fn service_principal(text: &str, default: String) -> Read<String> {
    let pattern = section(text, default)?;
    match service_on(&pattern, "localhost") {
        Some(_) => Ok(pattern),
        None => Err("a principal with a host, such as zookeeper/_HOST".into()),
    }
}
