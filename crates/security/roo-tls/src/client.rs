//! Builds the rustls configuration for outgoing connections.

use std::sync::Arc;

use rustls::ClientConfig;
use rustls::client::Resumption;
use rustls::version::{TLS12, TLS13};

use crate::error::{TlsError, Warning};
use crate::files::Files;
use crate::identity;
use crate::reload::{BuildOutput, Tls};
use crate::settings::{Side, TlsSettings};
use crate::suites::offer;
use crate::trust::Trust;
use crate::verify::ServerVerifier;

/// A client's TLS configuration. Without a key store, the client has no certificate.
pub type ClientTls = Tls<ClientConfig>;

impl ClientTls {
    /// Reads all files. The warnings name settings that have no effect.
    pub fn load(settings: TlsSettings) -> Result<(Self, Vec<Warning>), TlsError> {
        Self::load_with(settings, Side::Client, build)
    }
}

fn build(settings: &TlsSettings, files: &Files) -> Result<BuildOutput<ClientConfig>, TlsError> {
    let mut warnings = Vec::new();
    // Compat: C-161 in differences.md: also offer TLS 1.2, the only default of Apache ZooKeeper
    // servers before 3.9.
    let offer = offer(settings, &[&TLS12, &TLS13], &mut warnings)?;
    let provider = Arc::new(offer.provider);
    let key_store = files.key_store.as_ref();
    let identity = key_store.map(|store| identity::load(store, &provider));
    let identity = identity.transpose()?;
    let trust = Trust::load(settings, files, &mut warnings)?;
    let own = identity.iter().flat_map(|it| &it.items);
    let items = own.chain(&trust.items).cloned().collect();
    if settings.allows_reverse_lookup && settings.checks_server_names {
        // Compat: C-166 in differences.md: no reverse DNS lookups: the owner of an address can make
        // them return any name.
        let text = "reverse lookups aren't supported: connect to a name or an address that's in \
                    the server's certificate";
        warnings.push(Warning::new("allowReverseDnsLookup", text));
    }
    let verifier = ServerVerifier::new(trust, settings.checks_server_names, &provider);
    let builder = ClientConfig::builder_with_provider(provider)
        .with_protocol_versions(&offer.versions)
        .map_err(|error| TlsError::new("enabledProtocols", error.to_string()))?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier));
    let certificate = identity
        .as_ref()
        .and_then(|it| it.key.cert.first().cloned());
    let mut config = match identity {
        Some(identity) => {
            // Clients offer both versions by default, and servers choose the newer one.
            if !offer.versions.contains(&&TLS13) {
                identity.check_tls12()?;
            }
            if !identity.is_usable_by(Side::Client) {
                let text = "the certificate isn't valid for clients, so servers that ask for one \
                            will refuse it; name one with the extended key usage clientAuth in \
                            the setting client.keyStore.location with the same prefix";
                warnings.push(Warning::new(identity.setting, text));
            }
            warnings.extend_from_slice(&identity.warnings);
            builder.with_client_cert_resolver(identity.resolver(&settings.endorsements))
        }
        None => builder.with_no_client_auth(),
    };
    // RooKeeper servers don't resume sessions either, because that would skip certificate checks.
    config.resumption = Resumption::disabled();
    Ok(BuildOutput {
        config,
        client_verifier: None,
        certificate,
        items,
        warnings,
    })
}
