//! A TLS configuration that can be reloaded when its key stores or trust stores change.

use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;

use parking_lot::RwLock;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::danger::ClientCertVerifier;

use crate::error::{TlsError, Warning};
use crate::files::{Files, StoreFile};
use crate::lifetime::LoadedItem;
use crate::settings::{PasswordSource, Side, TlsSettings};

/// A rustls configuration and its metadata, as returned by a [`Build`] function.
pub(crate) struct BuildOutput<C> {
    pub(crate) config: C,
    /// A server's verifier for client certificates, if it requests them.
    pub(crate) client_verifier: Option<Arc<dyn ClientCertVerifier>>,
    pub(crate) certificate: Option<CertificateDer<'static>>,
    pub(crate) items: Vec<LoadedItem>,
    pub(crate) warnings: Vec<Warning>,
}

/// Builds a configuration from settings and the files that they name.
pub(crate) type Build<C> = fn(&TlsSettings, &Files) -> Result<BuildOutput<C>, TlsError>;

/// A rustls configuration `C`, which [`Tls::reload`] rebuilds when its files have changed.
pub struct Tls<C> {
    settings: TlsSettings,
    side: Side,
    build: Build<C>,
    state: RwLock<State<C>>,
}

struct State<C> {
    config: Arc<C>,
    client_verifier: Option<Arc<dyn ClientCertVerifier>>,
    certificate: Option<CertificateDer<'static>>,
    items: Arc<[LoadedItem]>,
    key_store: Option<StoreFile>,
    fingerprint: [u8; 32],
    /// The fingerprint and error of the last failed reload, so that polling doesn't decrypt the
    /// same invalid files again.
    failed_reload: Option<([u8; 32], TlsError)>,
}

impl<C> fmt::Debug for Tls<C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Tls").field(&self.settings).finish()
    }
}

impl<C> Tls<C> {
    pub(crate) fn load_with(
        settings: TlsSettings,
        side: Side,
        build: Build<C>,
    ) -> Result<(Self, Vec<Warning>), TlsError> {
        let files = Files::read(&settings, side)?;
        let built = build(&settings, &files)?;
        let state = RwLock::new(State {
            config: Arc::new(built.config),
            client_verifier: built.client_verifier,
            certificate: built.certificate,
            items: built.items.into(),
            fingerprint: files.fingerprint(),
            key_store: files.key_store,
            failed_reload: None,
        });
        let tls = Self {
            settings,
            side,
            build,
            state,
        };
        Ok((tls, built.warnings))
    }

    pub fn settings(&self) -> &TlsSettings {
        &self.settings
    }

    /// The configuration for new connections.
    pub fn config(&self) -> Arc<C> {
        Arc::clone(&self.state.read().config)
    }

    /// Whether a handshake would accept a client with this certificate chain. The caller must have
    /// checked that the client has the private key.
    pub fn accepts_client(&self, chain: &[CertificateDer<'_>]) -> bool {
        let verifier = self.state.read().client_verifier.clone();
        let inputs = verifier.zip(chain.split_first());
        inputs.is_some_and(|(verifier, (leaf, intermediates))| {
            let verified = verifier.verify_client_cert(leaf, intermediates, UnixTime::now());
            verified.is_ok()
        })
    }

    /// This side's certificate, if it has one.
    pub fn certificate(&self) -> Option<CertificateDer<'static>> {
        self.state.read().certificate.clone()
    }

    /// The certificates and revocation lists in use, beginning with this side's own chain.
    pub fn items(&self) -> Arc<[LoadedItem]> {
        Arc::clone(&self.state.read().items)
    }

    /// Reads the files again, and returns whether they have changed. If the new files can't be
    /// used, the old configuration stays, and each call returns the same error until the files
    /// change again. Unchanged files are only read and hashed, not parsed.
    pub fn reload(&self) -> Result<bool, TlsError> {
        self.rebuild(Files::read(&self.settings, self.side)?)
    }

    /// Like [`Self::reload`], but keeps this side's certificate and key.
    pub fn reload_trust(&self) -> Result<bool, TlsError> {
        let mut files = Files::read(&self.settings, self.side)?;
        files.key_store.clone_from(&self.state.read().key_store);
        self.rebuild(files)
    }

    fn rebuild(&self, files: Files) -> Result<bool, TlsError> {
        let fingerprint = files.fingerprint();
        {
            let mut state = self.state.write();
            if state.fingerprint == fingerprint {
                state.failed_reload = None;
                return Ok(false);
            }
            if let Some((failed_reload, error)) = &state.failed_reload
                && *failed_reload == fingerprint
            {
                return Err(error.clone());
            }
        }
        // Without the lock: decrypting a store may take a second.
        let built = (self.build)(&self.settings, &files);
        let mut state = self.state.write();
        match built {
            Ok(built) => {
                *state = State {
                    config: Arc::new(built.config),
                    client_verifier: built.client_verifier,
                    certificate: built.certificate,
                    items: built.items.into(),
                    fingerprint,
                    failed_reload: None,
                    key_store: files.key_store,
                };
                Ok(true)
            }
            Err(error) => {
                state.failed_reload = Some((fingerprint, error.clone()));
                Err(error)
            }
        }
    }

    /// All files that this side reads.
    pub fn files(&self) -> Vec<PathBuf> {
        let mut files = Vec::new();
        let settings = &self.settings;
        let stores = [
            settings.key_store_of(self.side),
            settings.trust_store_of(self.side),
        ];
        let stores = stores.into_iter().flatten().map(|(store, _)| store);
        for store in stores.chain(&settings.local_server) {
            files.push(store.path.clone());
            if let PasswordSource::File(path) = &store.password {
                files.push(path.clone());
            }
        }
        files.extend(self.settings.key_file.iter().cloned());
        files.extend(self.settings.crl_files.iter().cloned());
        files
    }
}
