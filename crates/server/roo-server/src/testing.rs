//! Test support for this crate and others: in-process servers, their configuration, and TLS
//! certificates.
//!
//! This module isn't behind a Cargo feature, because `cargo test` would then compile the server and
//! everything above it a second time. The linker leaves it out of `roo`.
#![allow(clippy::unwrap_used)]

mod log;

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::ops::Deref;
use std::path::{Path, PathBuf};
use std::time::SystemTime;
use std::{fs, thread};

use roo_config::ServerConfig;
use roo_config::backup::BackupSettings;
use roo_tls::pki::{Authority, IssuedCertificate};
use roo_tls::validity::Validity;
use roo_tls::{StoreSettings, TlsSettings};
use tempfile::TempDir;

use crate::admin::Admin;
use crate::server::RunningServer;
use crate::shared::inbox::Input;

pub use log::{has_logged, show_log};

/// A loopback address with port 0, for which the system picks a free port.
pub const FREE: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 0);

/// The configuration of a server that has its files in `dir`, listens on a free port, and answers
/// every four-letter word.
pub fn local(dir: &Path) -> ServerConfig {
    show_log();
    ServerConfig {
        client_address: Some(FREE),
        data_dir: dir.to_path_buf(),
        data_log_dir: dir.to_path_buf(),
        io_threads: 1,
        pre_alloc_size: 0,
        four_letter_words: vec!["*".into()],
        backup: BackupSettings {
            has_low_priority: false,
            ..BackupSettings::default()
        },
        ..ServerConfig::default()
    }
}

/// Makes a server a member of an ensemble. `peers` are the addresses of servers 1, 2 and so on.
pub fn join(config: &mut ServerConfig, id: usize, peers: &[SocketAddr]) {
    let mut settings = roo_config::parse::Settings::default();
    let peers = (1..).zip(peers).map(|(id, peer)| format!("{id}={peer}"));
    settings.option("--peers", "peers", &peers.collect::<Vec<_>>().join(","));
    settings.option("--id", "id", &id.to_string());
    config.ensemble = settings.config().unwrap().ensemble;
}

/// A standalone server with a directory of its own. Dropping it stops the server.
pub struct TestServer {
    /// The address for clients.
    pub address: SocketAddr,
    running: Option<RunningServer>,
    _dir: TempDir,
}

impl TestServer {
    /// Starts a server with the configuration from [`local`], as modified by `change`.
    pub fn start(change: impl FnOnce(&mut ServerConfig)) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let mut config = local(dir.path());
        change(&mut config);
        let running = RunningServer::start(config).unwrap();
        Self {
            address: running.address().unwrap(),
            running: Some(running),
            _dir: dir,
        }
    }
}

impl Deref for TestServer {
    type Target = RunningServer;

    fn deref(&self) -> &RunningServer {
        self.running.as_ref().unwrap()
    }
}

impl Drop for TestServer {
    /// Stops the server before its directory is removed. Otherwise, a failed write would end the
    /// whole test process.
    fn drop(&mut self) {
        // If the test has panicked, stopping the server might hang.
        if let Some(running) = self.running.take_if(|_| !thread::panicking()) {
            running.stop();
        }
    }
}

/// A test CA, and a directory with `trust.pem`, `server.pem` for localhost, and the client
/// certificate `alice.pem`.
pub struct Pki {
    /// The issuer of these certificates.
    pub authority: Authority,
    dir: TempDir,
}

impl Pki {
    /// Creates a new authority and the files.
    pub fn create() -> Self {
        let authority = Authority::create("CN=Test CA", days(30)).unwrap();
        let server = authority.server(&["localhost", "127.0.0.1"], days(30));
        let alice = authority.client("alice", days(30));
        let dir = tempfile::tempdir().unwrap();
        let pki = Self { authority, dir };
        fs::write(pki.path("trust.pem"), pki.authority.certificate()).unwrap();
        pki.put("server.pem", &server.unwrap());
        pki.put("alice.pem", &alice.unwrap());
        pki
    }

    /// The path of the file `name` in the certificates' directory.
    pub fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    /// Writes a key store.
    pub fn put(&self, name: &str, issued: &IssuedCertificate) {
        fs::write(self.path(name), issued.key_store()).unwrap();
    }

    /// Settings that trust the authority, with this key store.
    pub fn settings(&self, key_store: &str) -> TlsSettings {
        TlsSettings {
            key_store: Some(StoreSettings::at(self.path(key_store))),
            ..self.client_with(None)
        }
    }

    /// The settings of a client with this subject, or without a certificate.
    pub fn client(&self, subject: Option<&str>) -> TlsSettings {
        let issued = subject.map(|it| self.authority.client(it, days(30)).unwrap());
        self.client_with(issued.as_ref())
    }

    /// The settings of a client with this certificate, or without one.
    pub fn client_with(&self, issued: Option<&IssuedCertificate>) -> TlsSettings {
        let key_store = issued.map(|issued| {
            self.put("client.pem", issued);
            StoreSettings::at(self.path("client.pem"))
        });
        TlsSettings {
            key_store,
            trust_store: Some(StoreSettings::at(self.path("trust.pem"))),
            ..TlsSettings::default()
        }
    }
}

/// A validity period of `days` days for a certificate, which began an hour ago.
#[allow(clippy::disallowed_methods)] // Certificates need the time.
pub fn days(days: u32) -> Validity {
    Validity::days(SystemTime::now(), days)
}

/// Queues `work` for the replica thread, for example to block that thread.
pub fn run_on_replica_thread(admin: &Admin, work: impl FnOnce() + Send + 'static) {
    admin.shared.inbox.push(Input::Query(Box::new(|_| work())));
}
