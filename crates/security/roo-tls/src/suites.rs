//! Maps Java's names of TLS versions and cipher suites to rustls's.

use rustls::crypto::{CryptoProvider, aws_lc_rs};
use rustls::version::{TLS12, TLS13};
use rustls::{SupportedCipherSuite, SupportedProtocolVersion};

use crate::error::{TlsError, Warning};
use crate::settings::TlsSettings;

/// The cipher suites and TLS versions that are enabled for handshakes.
pub(crate) struct Offer {
    pub(crate) provider: CryptoProvider,
    pub(crate) versions: Vec<&'static SupportedProtocolVersion>,
}

/// Selects the configured cipher suites and versions; `default` applies if no version is
/// configured. Unsupported entries in a list cause a warning, or an error if no supported entry is
/// left.
pub(crate) fn offer(
    settings: &TlsSettings,
    default: &[&'static SupportedProtocolVersion],
    warnings: &mut Vec<Warning>,
) -> Result<Offer, TlsError> {
    let mut provider = aws_lc_rs::default_provider();
    if !settings.cipher_suites.is_empty() {
        let supported = &provider.cipher_suites;
        let find = |name: &str| supported.iter().find(|suite| java_name(**suite) == name);
        let key = "ciphersuites";
        provider.cipher_suites = resolve_names(key, &settings.cipher_suites, warnings, |name| {
            find(name).copied().into_iter().collect()
        })
        .map_err(|error| {
            let supported: Vec<String> = supported.iter().map(|suite| java_name(*suite)).collect();
            TlsError::new(key, format!("{error}. Supported: {}", supported.join(", ")))
        })?;
    }
    let mut versions = versions(settings, default, warnings)?;
    let suites = &provider.cipher_suites;
    versions.retain(|version| suites.iter().any(|suite| suite.version() == *version));
    if versions.is_empty() {
        let text = "all cipher suites in the list belong to a version of TLS that isn't enabled. \
                    Add the version to enabledProtocols, or another suite";
        return Err(TlsError::new("ciphersuites", text));
    }
    Ok(Offer { provider, versions })
}

fn versions(
    settings: &TlsSettings,
    default: &[&'static SupportedProtocolVersion],
    warnings: &mut Vec<Warning>,
) -> Result<Vec<&'static SupportedProtocolVersion>, TlsError> {
    let (key, names) = match (&settings.enabled_protocols[..], &settings.protocol) {
        ([], None) => return Ok(default.to_vec()),
        ([], Some(protocol)) => ("protocol", std::slice::from_ref(protocol)),
        (list, _) => ("enabledProtocols", list),
    };
    resolve_names(key, names, warnings, |name| match name {
        "TLSv1.2" => vec![&TLS12],
        "TLSv1.3" => vec![&TLS13],
        "TLS" => vec![&TLS12, &TLS13],
        _ => Vec::new(),
    })
    .map_err(|error| TlsError::new(key, format!("{error}. Supported: TLSv1.2, TLSv1.3")))
}

/// Resolves `names` with `find`, and removes duplicates. `key` is the setting to name in warnings.
fn resolve_names<T: PartialEq>(
    key: &'static str,
    names: &[String],
    warnings: &mut Vec<Warning>,
    find: impl Fn(&str) -> Vec<T>,
) -> Result<Vec<T>, String> {
    let mut chosen = Vec::new();
    let mut unsupported = Vec::new();
    for name in names.iter().map(|name| name.trim()) {
        let found = find(name);
        if found.is_empty() {
            unsupported.push(name);
        }
        for found in found {
            if !chosen.contains(&found) {
                chosen.push(found);
            }
        }
    }
    let text = format!("unsupported: {}", unsupported.join(", "));
    if chosen.is_empty() {
        return Err(text);
    }
    if !unsupported.is_empty() {
        warnings.push(Warning::new(key, text));
    }
    Ok(chosen)
}

/// A suite's name in Java, which has the prefix `TLS_` where rustls has `TLS13_`.
fn java_name(suite: SupportedCipherSuite) -> String {
    format!("{:?}", suite.suite()).replacen("TLS13_", "TLS_", 1)
}
