//! The directory that `roo init` or `roo join` creates on a host. ADR 0062 says why every host has
//! the CA's key.

use std::fmt::Display;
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
/// The name for which `roo cert client` issues [`OPERATOR_SUBJECT`].
pub const OPERATOR_NAME: &str = "operator";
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

    fn error(&self, action: &str, name: &str, error: &dyn Display) -> io::Error {
        io::Error::other(format!(
            "cannot {action} {}: {error}",
            self.path(name).display()
        ))
    }

    fn authority(&self) -> io::Result<Authority> {
        Authority::from_pem(&self.read(CA)?, &self.read(CA_KEY)?)
            .map_err(|error| self.error("use", CA_KEY, &error))
    }

    /// Issues the operator's certificate, and the server's for `names`.
    ///
    /// # Errors
    /// If a file can't be read or written, or the CA's files don't belong together.
    pub fn issue(&self, names: &[String], expiry: SystemTime) -> io::Result<()> {
        let authority = self.authority()?;
        // Beginning with the CA keeps a certificate valid even if this host's clock is ahead.
        let from = describe(authority.certificate())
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
    /// Like [`Self::issue`], and if the server's file isn't one that the CA has issued for a server.
    pub fn renew(&self, now: SystemTime, lifetime: Duration) -> io::Result<bool> {
        let key_store = self.read(SERVER)?;
        let current = describe(&key_store).map_err(|error| self.error("use", SERVER, &error))?;
        if current.valid.to >= now + lifetime / 2 {
            return Ok(false);
        }
        let refuse = |reason: &dyn Display| {
            let advice = "replace it with a file from `roo cert server` for this host's names";
            self.error("renew", SERVER, &format_args!("{reason}; {advice}"))
        };
        let verified = self.authority()?.verify(&key_store);
        let verified = verified.map_err(|error| refuse(&error))?;
        let current = verified.description();
        if !current.is_for_servers {
            return Err(refuse(&"it belongs to a client"));
        }
        self.issue(&current.names, now + lifetime)?;
        Ok(true)
    }
}

#[cfg(test)]
mod tests {
    use std::time::UNIX_EPOCH;

    use super::*;

    #[test]
    fn a_server_only_renews_a_servers_certificate_from_its_own_ca() {
        const YEAR: Duration = Duration::from_secs(365 * 86_400);
        let (old, now) = (Validity::days(UNIX_EPOCH + YEAR, 1), UNIX_EPOCH + 2 * YEAR);
        let [ca, namesake] = [(); 2].map(|()| Authority::create("CA", old).unwrap());
        let temporary = tempfile::tempdir().unwrap();
        let dir = HostDir(temporary.path().into());
        dir.write(CA, ca.certificate()).unwrap();
        dir.write(CA_KEY, &ca.key()).unwrap();
        let [own, forged] = [&ca, &namesake].map(|it| it.server(&["zk1"], old).unwrap());
        for (text, reason) in [
            (forged.key_store(), "didn't issue"),
            (forged.key + &own.certificates, "doesn't match"),
            (ca.client("app", old).unwrap().key_store(), "to a client"),
        ] {
            dir.write(SERVER, &text).unwrap();
            let error = dir.renew(now, YEAR).unwrap_err().to_string();
            assert!(error.contains(reason), "{error}");
            assert_eq!(dir.read(SERVER).unwrap(), text);
            assert!(!dir.path(OPERATOR).exists());
        }
        dir.write(SERVER, &own.key_store()).unwrap();
        assert!(dir.renew(now, YEAR).unwrap());
        let renewed = describe(&dir.read(SERVER).unwrap()).unwrap();
        assert_eq!(renewed.names, ["zk1"]);
        assert!(!dir.renew(now, YEAR).unwrap());
    }
}
