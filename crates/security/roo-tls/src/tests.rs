//! Handshakes in memory, with certificates that are made for each test.

mod chains;
mod constraints;
mod descriptions;
mod handshakes;
mod identities;
mod kinds;
mod pss;
mod reloads;
mod renewals;
mod revocations;
mod stores;

use std::fs;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::{ClientConfig, ClientConnection, Connection, Error, ServerConfig, ServerConnection};
use tempfile::TempDir;

use crate::pki::{Authority, IssuedCertificate};
use crate::validity::Validity;
use crate::{ClientTls, PasswordSource, ServerTls, StoreSettings, TlsSettings, subject};

const YEAR: Duration = Duration::from_secs(365 * 86_400);

/// Valid from 2000 to 2100.
fn valid() -> Validity {
    Validity {
        from: UNIX_EPOCH + YEAR * 30,
        to: UNIX_EPOCH + YEAR * 130,
    }
}

fn expired() -> Validity {
    Validity {
        from: UNIX_EPOCH + YEAR * 30,
        to: UNIX_EPOCH + YEAR * 31,
    }
}

/// An authority, and a folder with what it issues.
struct Pki {
    authority: Authority,
    dir: TempDir,
}

impl Pki {
    fn new() -> Self {
        let authority = Authority::create("CN=Example CA,O=Example", valid()).unwrap();
        let dir = tempfile::tempdir().unwrap();
        Self { authority, dir }
    }

    fn write(&self, name: &str, content: impl AsRef<[u8]>) -> PathBuf {
        let path = self.dir.path().join(name);
        fs::write(&path, content).unwrap();
        path
    }

    /// A store without a password.
    fn store(&self, name: &str, content: impl AsRef<[u8]>) -> Option<StoreSettings> {
        Some(StoreSettings::at(self.write(name, content)))
    }

    fn client(&self, subject: &str) -> IssuedCertificate {
        self.authority.client(subject, valid()).unwrap()
    }

    /// A server for `localhost` that trusts this authority.
    fn server_settings(&self) -> TlsSettings {
        let issued = self.authority.server(&["localhost", "127.0.0.1"], valid());
        TlsSettings {
            key_store: self.store("server.pem", issued.unwrap().key_store()),
            trust_store: self.store("trust.pem", self.authority.certificate()),
            ..TlsSettings::default()
        }
    }

    /// A client that trusts this authority.
    fn client_settings(&self, issued: Option<&IssuedCertificate>) -> TlsSettings {
        TlsSettings {
            key_store: issued.and_then(|issued| self.store("client.pem", issued.key_store())),
            trust_store: self.store("trust.pem", self.authority.certificate()),
            ..TlsSettings::default()
        }
    }
}

fn server(settings: TlsSettings) -> ServerTls {
    let (server, warnings) = ServerTls::load(settings).unwrap();
    assert_eq!(warnings, []);
    server
}

fn client(settings: TlsSettings) -> ClientTls {
    let (client, warnings) = ClientTls::load(settings).unwrap();
    assert_eq!(warnings, []);
    client
}

/// Connects both sides and returns the client's subject, if the client has shown a certificate.
/// An error is that of the side that refuses.
fn handshake(server: &ServerTls, client: &ClientTls, name: &str) -> Result<Option<String>, Error> {
    let server = connect(server.config(), client.config(), name)?;
    let certificates = server.peer_certificates().unwrap_or_default();
    Ok(certificates.first().map(|own| subject(own).unwrap()))
}

/// Connects both sides and returns the server's.
fn connect(
    server: Arc<ServerConfig>,
    client: Arc<ClientConfig>,
    name: &str,
) -> Result<Connection, Error> {
    let name = ServerName::try_from(name.to_owned()).unwrap();
    let mut client = Connection::from(ClientConnection::new(client, name).unwrap());
    let mut server = Connection::from(ServerConnection::new(server).unwrap());
    while transfer(&mut client, &mut server)? + transfer(&mut server, &mut client)? > 0 {}
    assert!(!client.is_handshaking() && !server.is_handshaking());
    Ok(server)
}

fn transfer(from: &mut Connection, to: &mut Connection) -> Result<usize, Error> {
    let mut bytes = Vec::new();
    while from.wants_write() {
        from.write_tls(&mut bytes).unwrap();
    }
    let mut rest = &bytes[..];
    while !rest.is_empty() {
        to.read_tls(&mut rest).unwrap();
        to.process_new_packets()?;
    }
    Ok(bytes.len())
}

fn certificate(pem: &str) -> CertificateDer<'static> {
    CertificateDer::from_pem_slice(pem.as_bytes()).unwrap()
}
