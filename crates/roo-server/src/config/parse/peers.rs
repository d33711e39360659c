//! How the servers of an ensemble prove to each other who they are.

use roo_sasl::jaas::Login;
use roo_tls::TlsError;

use super::login::JAAS_FILE;
use super::{Parsed, Settings};
use crate::config::ServerConfig;
use crate::config::peer_login::PeerLoginConfig;
use crate::peer_tls::PeerCertificates;

const ENABLE: &str = "quorum.auth.enableSasl";
const LEARNER: &str = "quorum.auth.learnerRequireSasl";
const SERVER: &str = "quorum.auth.serverRequireSasl";

impl Settings {
    /// Reads the certificates and passwords for other servers.
    pub(super) fn peer_security(&mut self, config: &mut ServerConfig) -> Parsed<()> {
        let mut tls = self.peer_tls_config()?;
        let login = self.peer_login(config)?;
        let Some(member) = &mut config.ensemble else {
            return Ok(());
        };
        if member.apache {
            tls.accept_old_releases();
        }
        let mut warnings = Vec::new();
        let loaded = PeerCertificates::load(&tls, member.me, member.my_member(), &mut warnings);
        member.certificates = loaded.map_err(|TlsError { key, problem }| {
            self.refusal(&format!("ssl.quorum.{key}"), problem)
        })?;
        for warning in warnings {
            let text = format!("ssl.quorum.{}: {warning}", warning.key);
            self.warnings.push(text);
        }
        member.tls = tls;
        member.login = login;
        Ok(())
    }

    fn peer_login(&self, config: &ServerConfig) -> Parsed<PeerLoginConfig> {
        let mut login = PeerLoginConfig::read(&self.values)?;
        // Apache's server has the same rules: a server that must log in to others, but doesn't,
        // couldn't join them.
        let needs = [
            (login.logs_in && !login.is_enabled, LEARNER, ENABLE),
            (login.is_required && !login.logs_in, SERVER, LEARNER),
        ];
        if let Some((_, key, other)) = needs.iter().find(|(is_missing, ..)| *is_missing) {
            return Err(self.refusal(key, format!("it also needs {other}=true")));
        }
        if !login.is_enabled || config.ensemble.is_none() {
            return Ok(login);
        }
        let section = &login.users_section;
        login.users = self.peer_section(config, section)?.users;
        if login.users.is_empty() {
            let problem = format!("the section {section} has no user: add an option user_NAME");
            return Err(self.unusable(JAAS_FILE, problem));
        }
        if login.logs_in {
            let section = &login.own_section;
            login.own = self.peer_section(config, section)?.credentials;
            if login.own.is_none() {
                let problem = format!("the section {section} has no username and password");
                return Err(self.unusable(JAAS_FILE, problem));
            }
        }
        Ok(login)
    }

    fn peer_section(&self, config: &ServerConfig, section: &str) -> Parsed<Login> {
        let Some(path) = &config.auth.jaas_file else {
            let problem = format!("it needs a JAAS file: set {JAAS_FILE}");
            return Err(self.unusable(ENABLE, problem));
        };
        let login = self.jaas_file(path)?.login(section);
        let login = login.map_err(|error| self.unusable(JAAS_FILE, error.to_string()))?;
        let problem = match login {
            Some(login) if login.kerberos.is_none() => return Ok(login),
            Some(_) => {
                format!("the section {section} uses Kerberos, which RooKeeper doesn't support yet")
            }
            None => format!("the file has no section {section}"),
        };
        Err(self.unusable(JAAS_FILE, problem))
    }
}

#[cfg(test)]
mod tests;
