//! Settings for the authentication of clients.

use std::collections::BTreeSet;
use std::fmt;
use std::path::PathBuf;

use roo_kerberos::principal::Principal;
use roo_proto::acl::Id;
use roo_sasl::jaas::Login;
use roo_sasl::principal::parse_rules;

use super::read::{Expected, Read, file, flag, list, lower_case_flag, text_or_none};
use super::table::settings;

/// The authentication scheme of clients that log in with SASL.
pub const SASL: &str = "sasl";
/// The scheme of clients with a certificate.
pub const X509: &str = "x509";
/// The scheme with which a client states the name of the ensemble that it expects to reach.
pub const ENSEMBLE: &str = "ensemble";

/// The hash function that turns passwords into ids. It must be the same on every server of an
/// ensemble.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DigestAlgorithm {
    Md5,
    Sha1,
    Sha224,
    Sha256,
    Sha384,
    Sha512,
}

/// The server's identity in Kerberos.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KerberosLogin {
    /// The service that clients need a ticket for.
    pub principal: Principal,
    /// The file with the principal's keys.
    pub keytab: PathBuf,
}

settings! {
    /// The settings for authentication.
    #[derive(Clone, PartialEq, Eq)]
    pub struct AuthSettings {
        /// The schemes that `authProvider.N` and ports with TLS add.
        added_schemes: BTreeSet<String> = BTreeSet::new(),
        /// How clients log in, from the JAAS file; `None` without SASL.
        login: Option<Login> = None,
        /// The server's identity in Kerberos, from the JAAS file.
        kerberos: Option<KerberosLogin> = None,
        /// Names of the scheme `sasl` that may do everything.
        super_users: BTreeSet<String> = BTreeSet::new(),
    }
    keys {
        /// Enables the authentication scheme `digest`.
        "DigestAuthenticationProvider.enabled" => digest_enabled: bool = true, flag;
        /// Digest of the administrator, as `super:HASH`. A client with this user and password may
        /// do everything.
        "DigestAuthenticationProvider.superDigest" => super_digest: Option<String> = None,
            super_digest, "none";
        /// Hash function of the scheme `digest`: MD5, SHA1, SHA-224, SHA-256, SHA-384 or SHA-512.
        "DigestAuthenticationProvider.digestAlg" => algorithm: DigestAlgorithm = DigestAlgorithm::Sha1,
            algorithm, "SHA1";
        /// Refuses all requests of clients that haven't authenticated.
        "enforce.auth.enabled".protecting() => is_enforced: bool = false, flag;
        /// Accepted authentication schemes, separated by commas. Required with
        /// `enforce.auth.enabled`.
        "enforce.auth.schemes".protecting() => enforced_schemes: Vec<String> = Vec::new(),
            list, "none";
        /// Adds an authentication scheme, by the name of its Java class:
        /// `org.apache.zookeeper.server.auth.SASLAuthenticationProvider`,
        /// `...X509AuthenticationProvider` or `...EnsembleAuthenticationProvider`. N is any text. A
        /// port with TLS adds `x509` as well.
        "authProvider.N", "none";
        /// JAAS file with the users that may log in with SASL. Usually set as an argument, in
        /// `JVMFLAGS`, as for Apache's server.
        "java.security.auth.login.config".protecting() => jaas_file: Option<PathBuf> = None,
            file, "none";
        /// Section of the JAAS file for clients that log in.
        "sasl.serverconfig".protecting() => sasl_section: String = "Server".into(), section, "Server";
        /// Refuses all requests of clients that haven't logged in with SASL.
        "sessionRequireClientSASLAuth".protecting() => requires_sasl: bool = false, flag;
        /// Keeps the connections of clients whose login has failed, but without an identity.
        "allowSaslFailedClients" => keeps_failed_logins: bool = false, flag;
        /// After ten wrong passwords for a user from one address, delays each login of this user from
        /// there by a second. For the scheme `digest`, all passwords but the first one count.
        "loginThrottle.enabled" => throttles_logins: bool = true, flag;
        /// Name of a SASL user that may do everything. For more users, add keys such as
        /// `superUser.2`.
        "superUser", "none";
        /// Password of the SASL user `super`, instead of the one in the JAAS file.
        "SASLAuthenticationProvider.superPassword" => sasl_super_password: Option<String> = None,
            text_or_none, "none";
        /// Id that matches every SASL user in ACLs.
        "letAnySaslUserDoX" => any_sasl_user: Option<String> = None, text_or_none, "none";
        /// Rules that turn Kerberos principals into names, as in Hadoop.
        "security.auth_to_local" => name_rules: String = "DEFAULT".into(), rules, "DEFAULT";
        /// Removes the host from the names of Kerberos clients: `hbase/host1@REALM` becomes
        /// `hbase@REALM`.
        "kerberos.removeHostFromPrincipal" => removes_host: bool = false, lower_case_flag;
        /// Removes the realm from the names of Kerberos clients: `alice@REALM` becomes `alice`.
        "kerberos.removeRealmFromPrincipal" => removes_realm: bool = false, lower_case_flag;
        /// File with the default Kerberos realm, instead of `/etc/krb5.conf`.
        "java.security.krb5.conf" => krb5_conf: Option<PathBuf> = None, file, "none";
        /// Default Kerberos realm, instead of the one in that file.
        "java.security.krb5.realm" => krb5_realm: Option<String> = None, text_or_none, "none";
        /// Names of this ensemble, separated by commas. Connections of clients that expect another
        /// name, with the scheme `ensemble`, are closed.
        "ensembleAuthName" => ensemble_names: Vec<String> = Vec::new(), list, "none";
    }
}

impl AuthSettings {
    /// Whether clients can use a scheme to authenticate, and in ACLs.
    #[must_use]
    pub fn has_scheme(&self, scheme: &str) -> bool {
        match scheme {
            "ip" => true,
            "digest" => self.digest_enabled,
            _ => self.added_schemes.contains(scheme),
        }
    }

    /// Whether a client with these identities has authenticated as `enforce.auth.*` demands.
    #[must_use]
    pub fn accepts(&self, ids: &[Id]) -> bool {
        let has_required_scheme = |id: &Id| self.enforced_schemes.contains(&id.scheme);
        !self.is_enforced || ids.iter().any(has_required_scheme)
    }

    /// Whether authentication is enforced, and SASL is one of the accepted schemes.
    #[must_use]
    pub fn enforces_sasl(&self) -> bool {
        self.is_enforced && self.enforced_schemes.iter().any(|scheme| scheme == SASL)
    }
}

impl fmt::Debug for AuthSettings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("AuthSettings")
            .field("digest_enabled", &self.digest_enabled)
            .field("algorithm", &self.algorithm)
            .field("super_digest", &self.super_digest.as_ref().map(|_| "***"))
            .field("login", &self.login)
            .finish_non_exhaustive()
    }
}

fn rules(text: &str, default: String) -> Read<String> {
    match parse_rules(text) {
        Ok(rules) if rules.is_empty() => Ok(default),
        Ok(_) => Ok(text.to_owned()),
        Err(error) => Err(format!("rules such as RULE:[1:$1]s/A/B/ DEFAULT ({error})").into()),
    }
}

/// Parses the name of a JAAS section; an empty text selects the default.
pub(super) fn section(text: &str, default: String) -> Read<String> {
    Ok(text_or_none(text, None)?.unwrap_or(default))
}

fn super_digest(text: &str, _: Option<String>) -> Read<Option<String>> {
    if text.is_empty() || text.contains(':') {
        return text_or_none(text, None);
    }
    Err("super:HASH".into())
}

/// Finds an algorithm by its name in the Java cryptography architecture, ignoring case.
fn algorithm(text: &str, _: DigestAlgorithm) -> Read<DigestAlgorithm> {
    Ok(match text.to_ascii_uppercase().as_str() {
        "MD5" => DigestAlgorithm::Md5,
        "SHA1" | "SHA-1" | "SHA" => DigestAlgorithm::Sha1,
        "SHA-224" | "SHA224" => DigestAlgorithm::Sha224,
        "SHA-256" | "SHA256" => DigestAlgorithm::Sha256,
        "SHA-384" | "SHA384" => DigestAlgorithm::Sha384,
        "SHA-512" | "SHA512" => DigestAlgorithm::Sha512,
        _ => {
            return Err(Expected::OneOf(vec![
                "MD5", "SHA1", "SHA-224", "SHA-256", "SHA-384", "SHA-512",
            ]));
        }
    })
}
