//! Sets up SASL authentication for clients, with passwords and optionally Kerberos.

use std::io;
use std::sync::Arc;
use std::sync::mpsc::Sender;

use roo_base::thread::spawn;
use roo_config::ServerConfig;
use roo_sasl::{SaslServer, Service};

use super::StartError;
use crate::security::kerberos::KeytabFile;

/// The SASL server, if SASL is configured; and with Kerberos, a handle that keeps the keytab's
/// reload thread running until it's dropped.
pub(super) type Logins = (Option<Arc<SaslServer>>, Option<Sender<()>>);

pub(super) fn logins(config: &ServerConfig) -> Result<Logins, StartError> {
    let Some(login) = &config.auth.login else {
        return Ok((None, None));
    };
    let mut random = [0; 32];
    getrandom::fill(&mut random).map_err(io::Error::from)?;
    let mut server = SaslServer::new(Service::CLIENTS, login.users.clone(), random);
    let mut keytab = None;
    if let Some(kerberos) = &config.auth.kerberos {
        let (file, kerberos) = KeytabFile::open(kerberos, &config.auth)?;
        server = server.with_kerberos(kerberos);
        keytab = Some(file);
    }
    let server = Arc::new(server);
    // Derive the SCRAM keys in the background. That takes milliseconds per user, for which the
    // first login attempt would otherwise block an I/O thread while it holds the state's lock.
    let prepared = Arc::clone(&server);
    spawn("passwords", move || prepared.prepare())?;
    let watch = keytab.map(|file| file.watch(Arc::clone(&server)));
    Ok((Some(server), watch.transpose()?))
}
