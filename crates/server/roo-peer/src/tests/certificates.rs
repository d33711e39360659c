//! Authorities and certificates for tests, which create them anew each time.

use std::fs;
use std::path::PathBuf;
use std::time::{Duration, UNIX_EPOCH};

use roo_tls::pki::{Authority, IssuedCertificate};
use roo_tls::validity::Validity;
use roo_tls::{ClientTls, ServerTls, StoreSettings, TlsSettings};

/// An authority that all servers of a test trust.
pub(super) struct Trusted(pub(super) Authority);

/// The configurations of one server.
pub(super) type Configurations = (ServerTls, ClientTls);

impl Trusted {
    pub(super) fn new() -> Self {
        Self(Authority::create("CN=Test authority", always()).unwrap())
    }

    /// A server whose certificate has these names.
    pub(super) fn server(&self, names: &[&str]) -> Configurations {
        self.server_until(names, always())
    }

    pub(super) fn server_until(&self, names: &[&str], validity: Validity) -> Configurations {
        self.load(&self.0.server(names, validity).unwrap())
    }

    /// A server that trusts this authority.
    pub(super) fn load(&self, issued: &IssuedCertificate) -> Configurations {
        let directory = tempfile::tempdir().unwrap();
        let store = |name: &str, content: &str| {
            let path: PathBuf = directory.path().join(name);
            fs::write(&path, content).unwrap();
            Some(StoreSettings::at(path))
        };
        let settings = TlsSettings {
            key_store: store("own.pem", &issued.key_store()),
            trust_store: store("trusted.pem", self.0.certificate()),
            checks_server_names: false,
            ..TlsSettings::default()
        };
        let (server, _) = ServerTls::load(settings.clone()).unwrap();
        let (client, _) = ClientTls::load(settings).unwrap();
        (server, client)
    }
}

/// From the beginning of time until this day.
pub(super) fn until_day(day: u32) -> Validity {
    Validity {
        from: UNIX_EPOCH,
        to: UNIX_EPOCH + Duration::from_secs(86_400) * day,
    }
}

/// For a hundred years.
pub(super) fn always() -> Validity {
    until_day(36_500)
}
