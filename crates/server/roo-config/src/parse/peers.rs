//! Parses the settings with which the servers of an ensemble authenticate each other: TLS and SASL.

use roo_credentials::host_dir::HostDir;
use roo_credentials::trust_store::TrustStore;
use roo_kerberos::system::krb5_conf;
use roo_sasl::jaas::Login;
use roo_tls::Pinning;

use super::login::JAAS_FILE;
use super::{ConfigResult, Settings};
use crate::ServerConfig;
use crate::peer_certificates::PeerCertificates;
use crate::peer_login::PeerLoginConfig;
use crate::peer_tls::{PREFIX, PeerTlsConfig};

const ENABLE_SASL: &str = "quorum.auth.enableSasl";
const LEARNER_REQUIRE_SASL: &str = "quorum.auth.learnerRequireSasl";
const SERVER_REQUIRE_SASL: &str = "quorum.auth.serverRequireSasl";

impl Settings {
    /// Reads the certificates, passwords and keytabs for other servers.
    pub(super) fn peer_security(&mut self, config: &mut ServerConfig) -> ConfigResult<()> {
        let mut tls = PeerTlsConfig::read(&self.values)?;
        tls.ssl = self.ssl_with_java_defaults(PREFIX)?;
        let login = self.peer_login(config)?;
        self.load_trust_store(config, &mut tls)?;
        let Some(member) = &mut config.ensemble else {
            return Ok(());
        };
        // Compat: C-203 in differences.md: - releases of Apache ZooKeeper before 3.9 only use TLS
        // 1.2. Among RooKeeper servers, the result is TLS 1.3.
        if member.apache {
            tls.ssl.allow_tls_1_2_by_default();
        }
        let mut warnings = Vec::new();
        let loaded = PeerCertificates::load(&tls, member.me, member.my_member(), &mut warnings);
        member.certificates = loaded.map_err(|error| self.tls_error(PREFIX, error))?;
        self.warn_of_tls(PREFIX, &warnings);
        member.tls = tls;
        member.login = login;
        Ok(())
    }

    /// With `pki.dir`, reads the registry, whose keys then replace the CA and the host names between servers.
    fn load_trust_store(
        &self,
        config: &mut ServerConfig,
        tls: &mut PeerTlsConfig,
    ) -> ConfigResult<()> {
        let Some(dir) = config.pki.dir.clone() else {
            return Ok(());
        };
        let error = |problem: &str| self.custom_error("pki.dir", problem);
        let member = config
            .ensemble
            .as_ref()
            .ok_or_else(|| error("this needs server.N lines and standaloneEnabled=false"))?;
        let conflicts = [
            (
                config.skip_acl,
                "every client would be a superuser: remove skipACL",
            ),
            (member.apache, "this needs peer.apache=false"),
            (
                !tls.requires_peer_certificate(),
                "this needs sslQuorum=true and ssl.quorum.clientAuth=need, without portUnification",
            ),
            (
                tls.ssl.crl || tls.ssl.ocsp,
                "a host is revoked by its removal: remove ssl.quorum.crl and ssl.quorum.ocsp",
            ),
        ];
        if let Some((_, problem)) = conflicts.iter().find(|it| it.0) {
            return Err(error(problem));
        }
        let trust = TrustStore::load(HostDir(dir), member.me, &member.ensemble);
        let trust = trust.map_err(|problem| error(&problem.to_string()))?;
        tls.ssl.pinning = Some(Pinning::CheckedByCaller);
        tls.ssl.endorsements = trust.registry().endorsements(&trust.key.id());
        tls.checks_names = false;
        config.pki.trust = Some(trust.into());
        config.pki.shared_settings = self.shared();
        Ok(())
    }

    fn peer_login(&self, config: &ServerConfig) -> ConfigResult<PeerLoginConfig> {
        let mut login = PeerLoginConfig::read(&self.values)?;
        // As in Apache's server, each key requires the previous one. Servers that required logins
        // without logging in themselves couldn't connect to each other.
        let prerequisites = [
            (
                login.logs_in && !login.is_enabled,
                LEARNER_REQUIRE_SASL,
                ENABLE_SASL,
            ),
            (
                login.is_required && !login.logs_in,
                SERVER_REQUIRE_SASL,
                LEARNER_REQUIRE_SASL,
            ),
        ];
        if let Some((_, key, other)) = prerequisites.iter().find(|(is_missing, ..)| *is_missing) {
            return Err(self.custom_error(key, format!("it also needs {other}=true")));
        }
        if !login.is_enabled || config.ensemble.is_none() {
            return Ok(login);
        }
        let section = &login.users_section;
        let inbound = self.peer_section(config, section)?;
        if let Some(options) = &inbound.kerberos {
            login.kerberos = Some(self.kerberos(section, options)?);
        } else if inbound.users.is_empty() {
            let problem = format!("the section {section} has no user: add an option user_NAME");
            return Err(self.jaas_error(JAAS_FILE, problem));
        } else {
            login.users = inbound.users;
        }
        if login.logs_in || login.kerberos.is_some() {
            let section = &login.own_section;
            let outbound = self.peer_section(config, section)?;
            if let Some(options) = &outbound.kerberos {
                login.own_kerberos = Some(self.kerberos(section, options)?);
            } else if outbound.credentials.is_none() {
                let problem = format!("the section {section} has no username and password");
                return Err(self.jaas_error(JAAS_FILE, problem));
            } else if login.logs_in {
                login.own = outbound.credentials;
            }
        }
        self.check_peer_kerberos(config, &login)?;
        Ok(login)
    }

    /// Refuses settings that need DNS to find a principal or a KDC. With them, the server would
    /// start, but never join its ensemble.
    // Compat: C-304 in differences.md: Apache's server can look up KDCs and canonical host names in
    // DNS.
    fn check_peer_kerberos(
        &self,
        config: &ServerConfig,
        login: &PeerLoginConfig,
    ) -> ConfigResult<()> {
        if login.canonicalizes_hosts && login.kerberos.is_some() {
            let problem = "RooKeeper doesn't look up canonical names: write the hosts of the \
                           principals in the server.N lines, and remove this key";
            return Err(self.custom_error("kerberos.canonicalizeHostNames", problem));
        }
        let Some(outbound) = login.own_kerberos.as_ref().filter(|_| login.logs_in) else {
            return Ok(());
        };
        let realm = outbound.principal.realm();
        let conf = krb5_conf(config.auth.krb5_conf.as_deref());
        if conf.kdcs(realm).is_empty() {
            let problem = format!(
                "krb5.conf names no KDC for the realm {realm}, and RooKeeper doesn't look for KDCs \
                 in DNS: add a line kdc = HOST for it below [realms], or set \
                 java.security.krb5.conf to a file that has one"
            );
            return Err(self.jaas_error(LEARNER_REQUIRE_SASL, problem));
        }
        Ok(())
    }

    fn peer_section(&self, config: &ServerConfig, section: &str) -> ConfigResult<Login> {
        let Some(path) = &config.auth.jaas_file else {
            let problem = format!("it needs a JAAS file: set {JAAS_FILE}");
            return Err(self.jaas_error(ENABLE_SASL, problem));
        };
        let login = self.jaas_file(path)?.login(section);
        let login = login.map_err(|error| self.jaas_error(JAAS_FILE, error.to_string()))?;
        let missing = || self.jaas_error(JAAS_FILE, format!("the file has no section {section}"));
        login.ok_or_else(missing)
    }
}

#[cfg(test)]
mod tests;
