//! Builds the rustls configuration for incoming connections.

use std::sync::Arc;

use rustls::ServerConfig;
use rustls::server::{NoServerSessionStorage, WebPkiClientVerifier};
use rustls::version::{TLS12, TLS13};

use crate::error::{TlsError, Warning};
use crate::files::Files;
use crate::identity;
use crate::reload::{BuildOutput, Tls};
use crate::settings::{ClientAuth, Side, TlsSettings};
use crate::suites::offer;
use crate::trust::Trust;
use crate::verify::ClientVerifier;

/// A server's TLS configuration.
pub type ServerTls = Tls<ServerConfig>;

impl ServerTls {
    /// Reads all files. The warnings name settings that have no effect.
    pub fn load(settings: TlsSettings) -> Result<(Self, Vec<Warning>), TlsError> {
        Self::load_with(settings, Side::Server, build)
    }
}

fn build(settings: &TlsSettings, files: &Files) -> Result<BuildOutput<ServerConfig>, TlsError> {
    let mut warnings = Vec::new();
    let offer = offer(settings, &[&TLS13], &mut warnings)?;
    let provider = Arc::new(offer.provider);
    let Some(key_store) = &files.key_store else {
        let text = "a server needs a key store with its certificate and private key";
        return Err(TlsError::new("keyStore.location", text));
    };
    let identity = identity::load(key_store, &provider)?;
    warnings.extend_from_slice(&identity.warnings);
    if !identity.is_usable_by(Side::Server) {
        let text = "the certificate is only valid for clients, so clients will refuse this server; \
                    use one whose extended key usage includes serverAuth";
        warnings.push(Warning::new("keyStore.location", text));
    }
    if offer.versions.contains(&&TLS12) {
        identity.check_tls12()?;
    }
    if settings.allows_reverse_lookup && settings.checks_client_names {
        // Compat: C-166 in differences.md: no reverse DNS lookups: the owner of an address can make
        // them return any name.
        let text = "reverse lookups aren't supported: the certificates of clients must contain \
                    their addresses";
        warnings.push(Warning::new("allowReverseDnsLookup", text));
    }
    let mut items = identity.items.clone();
    let verifier = match settings.client_auth {
        ClientAuth::None => WebPkiClientVerifier::no_client_auth(),
        auth @ (ClientAuth::Want | ClientAuth::Need) => {
            let trust = Trust::load(settings, files, &mut warnings)?;
            items.extend_from_slice(&trust.items);
            let is_mandatory = auth == ClientAuth::Need;
            Arc::new(ClientVerifier::new(trust, is_mandatory, &provider))
        }
    };
    let client_verifier = verifier.offer_client_auth().then(|| Arc::clone(&verifier));
    let certificate = identity.key.cert.first().cloned();
    let mut config = ServerConfig::builder_with_provider(provider)
        .with_protocol_versions(&offer.versions)
        .map_err(|error| TlsError::new("enabledProtocols", error.to_string()))?
        .with_client_cert_verifier(verifier)
        .with_cert_resolver(identity.resolver(&settings.endorsements));
    // Disable session resumption: it would keep accepting a client whose certificate has expired or
    // whose CA is no longer trusted. Connections are long-lived, so full handshakes cost little.
    config.session_storage = Arc::new(NoServerSessionStorage {});
    config.send_tls13_tickets = 0;
    Ok(BuildOutput {
        config,
        client_verifier,
        certificate,
        items,
        warnings,
    })
}
