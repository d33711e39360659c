//! Certificates for scenarios with TLS.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};

use anyhow::Result;
use roo_tls::pki::Authority;
use roo_tls::validity::Validity;

/// The PEM files of a CA, of all servers on this machine, and of a client.
pub(crate) struct Certificates {
    pub(crate) ca: PathBuf,
    pub(crate) server: PathBuf,
    pub(crate) client: PathBuf,
}

impl Certificates {
    pub(crate) fn create(dir: &Path) -> Result<Self> {
        let [ca, server, client] = ["ca.pem", "server.pem", "client.pem"].map(|it| dir.join(it));
        let authority = authority("CN=Interop CA")?;
        let hosts = ["localhost", "127.0.0.1"];
        let alice = authority.client("CN=alice,O=Interop", always())?;
        fs::create_dir_all(dir)?;
        fs::write(&ca, authority.certificate())?;
        fs::write(&server, authority.server(&hosts, always())?.key_store())?;
        fs::write(&client, alice.key_store())?;
        Ok(Self { ca, server, client })
    }

    /// The lines of zoo.cfg for the servers' stores, whose keys begin with `ssl` or `ssl.quorum`.
    pub(crate) fn lines(&self, prefix: &str) -> String {
        let (own, ca) = (self.server.display(), self.ca.display());
        format!("{prefix}.keyStore.location={own}\n{prefix}.trustStore.location={ca}\n")
    }
}

pub(crate) fn authority(subject: &str) -> Result<Authority> {
    Ok(Authority::create(subject, always())?)
}

pub(crate) fn always() -> Validity {
    Validity {
        from: UNIX_EPOCH,
        to: UNIX_EPOCH + 36_500 * Duration::from_secs(86_400),
    }
}
