//! Sets up the logins between the servers of an ensemble, and gets this server's Kerberos tickets.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::mpsc::Sender;

use roo_config::auth::{AuthSettings, KerberosLogin};
use roo_config::peer_login::{PeerLoginConfig, service_on};
use roo_kerberos::Timestamp;
use roo_kerberos::initiator::Credential;
use roo_kerberos::random::Random;
use roo_kerberos::system::{self, Source};
use roo_peer::login::tickets::{TicketError, TicketEvent, TicketSource, Tickets};
use roo_peer::login::{Logins, OwnCredentials};
use roo_sasl::{SaslServer, Service, Users};
use roo_telemetry::audit::AuditLog;
use roo_telemetry::audit::line::Outcome;

use crate::security::kerberos::KeytabFile;
use crate::start_error::StartError;

/// Sets up authentication between servers. Returns the logins (`None` if they are disabled) and,
/// with Kerberos, a handle that keeps the keytab's reload thread running until it's dropped.
// Compat: C-302 in differences.md: unlike Apache, the server starts even if no KDC is reachable.
pub(crate) fn start(
    config: &PeerLoginConfig,
    auth: &AuthSettings,
    audit_log: Option<&Arc<AuditLog>>,
    for_clients: Option<&SaslServer>,
) -> Result<(Option<Logins>, Option<Sender<()>>), StartError> {
    if !config.is_enabled {
        return Ok((None, None));
    }
    let own = match config.own_kerberos.as_ref().filter(|_| config.logs_in) {
        Some(login) => {
            let source = Box::new(KdcClient {
                login: login.clone(),
                service: config.service_principal.clone(),
                krb5_conf: auth.krb5_conf.clone(),
                audit_log: audit_log.cloned(),
            });
            Some(OwnCredentials::Kerberos(Arc::new(Tickets::new(source))))
        }
        None => config.own.clone().map(OwnCredentials::Password),
    };
    let Some(login) = &config.kerberos else {
        let logins = Logins::with_passwords(config.users.clone(), config.is_required, own);
        let logins = logins.map_err(roo_peer::StartError::Random)?;
        return Ok((Some(logins), None));
    };
    let (file, mut kerberos) = KeytabFile::open(login, auth)?;
    // The rules that map principals to names are meant for clients. Between servers, they could map
    // any principal to a server's name.
    kerberos.names.rules.clear();
    if let Some(for_clients) = for_clients.and_then(SaslServer::kerberos) {
        kerberos.acceptor.share_replay_cache(&for_clients.acceptor);
    }
    let random = random().map_err(roo_peer::StartError::Random)?;
    let server = SaslServer::new(Service::SERVERS, Users::default(), random);
    let server = Arc::new(server.with_kerberos(kerberos));
    let keytab = file.watch(Arc::clone(&server))?;
    let principals = [login].into_iter().chain(&config.own_kerberos);
    let principals = principals.map(|login| login.principal.clone()).collect();
    let logins = Logins::with_kerberos(server, principals, config.is_required, own);
    Ok((Some(logins), Some(keytab)))
}

fn random() -> io::Result<[u8; 32]> {
    let mut random = [0; 32];
    getrandom::fill(&mut random)?;
    Ok(random)
}

/// Fetches Kerberos tickets, with a new login at a KDC for each one. It reads the keytab and
/// `krb5.conf` each time, so changing them needs no restart.
#[derive(Debug)]
struct KdcClient {
    login: KerberosLogin,
    /// The principal of other servers, which may contain `_HOST`.
    service: String,
    krb5_conf: Option<PathBuf>,
    audit_log: Option<Arc<AuditLog>>,
}

impl TicketSource for KdcClient {
    fn fetch(&self, host: &str, now: Timestamp) -> Result<Credential, TicketError> {
        let service = service_on(&self.service, host)
            .ok_or_else(|| TicketError::InvalidHost(host.to_owned()))?;
        let source = Source::Keytab {
            path: self.login.keytab.clone(),
            client: self.login.principal.clone(),
        };
        let conf = system::krb5_conf(self.krb5_conf.as_deref());
        let mut random = Random::new(random().map_err(TicketError::Random)?);
        let ticket = system::ticket(&conf, &source, &service, now, &mut random);
        ticket.map_err(TicketError::Kerberos)
    }

    // Compat: C-303 in differences.md: we audit the ticket for each member; Apache audits each
    // section of the JAAS file.
    fn record(&self, event: TicketEvent, has_succeeded: bool) {
        let operation = match event {
            TicketEvent::Login => "login",
            TicketEvent::Renewal => "ticketRenewal",
            TicketEvent::Logout => "logout",
        };
        let result = match has_succeeded {
            true => Outcome::Success,
            false => Outcome::Failure,
        };
        if let Some(log) = &self.audit_log {
            log.log_server_login(&self.login.principal.to_string(), operation, result);
        }
    }
}
