//! The directory that `roo init` or `roo join` creates on a host. ADR 0062 says why every host has
//! the CA's key.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use roo_tls::describe;
use roo_tls::pki::{Authority, Validity};
use tempfile::NamedTempFile;

/// The server's configuration. It's written last, so the other files are complete if it exists.
pub const CONFIG: &str = "zoo.cfg";
/// The settings with which `roo` connects as the operator.
pub const CLIENT_CONFIG: &str = "client.cfg";
/// The server's data directory.
pub const DATA: &str = "data";
/// The CA's certificate.
pub const CA: &str = "ca.pem";
/// The CA's private key.
pub const CA_KEY: &str = "ca-key.pem";
/// The server's key and certificate.
pub const SERVER: &str = "server.pem";
/// The operator's key and certificate.
pub const OPERATOR: &str = "operator.pem";
/// The shared secret between servers.
pub const SECRET: &str = "roo.secret";
/// The subject of the operator's certificate, who is the superuser.
pub const OPERATOR_SUBJECT: &str = "CN=operator";

/// The directory that the systemd unit may write.
const SYSTEM_DIR: &str = "/var/lib/rookeeper";

/// The path of the directory.
#[derive(Clone, Debug)]
pub struct HostDir(pub PathBuf);

impl HostDir {
    /// `$ROO_DIR`; or else the system's directory, for those who may use it; or else one in `$HOME`.
    #[must_use]
    pub fn from_environment() -> Self {
        let variable = |name| {
            std::env::var_os(name)
                .filter(|it| !it.is_empty())
                .map(PathBuf::from)
        };
        let is_system = rustix::process::geteuid().is_root()
            || rustix::fs::access(SYSTEM_DIR, rustix::fs::Access::WRITE_OK).is_ok();
        let home = variable("HOME")
            .filter(|_| !is_system)
            .map(|home| home.join(".rookeeper"));
        Self(
            variable("ROO_DIR")
                .or(home)
                .unwrap_or_else(|| Path::new(SYSTEM_DIR).join("ensemble")),
        )
    }

    /// The path of a file in the directory.
    #[must_use]
    pub fn path(&self, name: &str) -> PathBuf {
        self.0.join(name)
    }

    /// Whether `roo init` or `roo join` has written all files.
    #[must_use]
    pub fn is_complete(&self) -> bool {
        self.path(CONFIG).exists() && self.path(CLIENT_CONFIG).exists()
    }

    /// Reads a file.
    ///
    /// # Errors
    /// With a message that names the file.
    pub fn read(&self, name: &str) -> io::Result<String> {
        fs::read_to_string(self.path(name)).map_err(|error| self.error("read", name, &error))
    }

    /// Replaces a file atomically and durably. Only its owner can read it.
    ///
    /// # Errors
    /// With a message that names the file.
    pub fn write(&self, name: &str, text: &str) -> io::Result<()> {
        let write = || {
            let mut file = NamedTempFile::new_in(&self.0)?;
            file.write_all(text.as_bytes())?;
            file.as_file().sync_all()?;
            file.persist(self.path(name))?;
            File::open(&self.0)?.sync_all()
        };
        write().map_err(|error| self.error("write", name, &error))
    }

    fn error(&self, action: &str, name: &str, error: &dyn std::error::Error) -> io::Error {
        io::Error::other(format!(
            "cannot {action} {}: {error}",
            self.path(name).display()
        ))
    }

    /// Issues the operator's certificate, and the server's for `names`.
    ///
    /// # Errors
    /// If a file can't be read or written, or the CA's files don't belong together.
    pub fn issue(&self, names: &[String], expiry: SystemTime) -> io::Result<()> {
        let ca = self.read(CA)?;
        let authority = Authority::from_pem(&ca, &self.read(CA_KEY)?)
            .map_err(|error| self.error("use", CA_KEY, &error))?;
        // Beginning with the CA keeps a certificate valid even if this host's clock is ahead.
        let from = describe(&ca)
            .map_err(|error| self.error("use", CA, &error))?
            .valid
            .from;
        let validity = Validity { from, to: expiry };
        let names: Vec<&str> = names.iter().map(String::as_str).collect();
        // The server's comes last, because it decides when both are renewed.
        for (name, issued) in [
            (OPERATOR, authority.client(OPERATOR_SUBJECT, validity)),
            (SERVER, authority.server(&names, validity)),
        ] {
            self.write(
                name,
                &issued
                    .map_err(|error| self.error("issue", name, &error))?
                    .key_store(),
            )?;
        }
        Ok(())
    }

    /// Renews both certificates if less than half of `lifetime` is left, and returns whether it has.
    ///
    /// # Errors
    /// Like [`Self::issue`].
    pub fn renew(&self, now: SystemTime, lifetime: Duration) -> io::Result<bool> {
        let current =
            describe(&self.read(SERVER)?).map_err(|error| self.error("use", SERVER, &error))?;
        let is_due = current.valid.to < now + lifetime / 2;
        if is_due {
            self.issue(&current.names, now + lifetime)?;
        }
        Ok(is_due)
    }
}
