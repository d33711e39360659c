//! Parses the metrics settings: validates the ports for Prometheus, and loads their certificates.

use roo_tls::ClientAuth;

use super::{ConfigResult, Settings};
use crate::metrics::{MetricsProvider, MetricsSettings};

const HTTP_PORT: &str = "metricsProvider.httpPort";
const HTTPS_PORT: &str = "metricsProvider.httpsPort";
const PREFIX: &str = "metricsProvider.ssl.";

impl Settings {
    /// Reads the settings of metrics, and the certificates for HTTPS.
    pub(super) fn metrics(&mut self) -> ConfigResult<MetricsSettings> {
        let mut metrics = MetricsSettings::read(&self.values)?;
        let mut settings = self.ssl_keys(PREFIX)?.into_settings();
        if metrics.provider != MetricsProvider::Prometheus {
            return Ok(metrics);
        }
        if metrics.secure_port.is_none() {
            if metrics.port.is_none() {
                let problem = format!("Prometheus needs a port: set this key or {HTTPS_PORT}");
                return Err(self.custom_error(HTTP_PORT, problem));
            }
            if let Some(key) = self.values.set.keys().find(|key| key.starts_with(PREFIX)) {
                self.warnings.push(format!(
                    "{key} has no effect, and Prometheus connects without TLS: set {HTTPS_PORT}"
                ));
            }
            return Ok(metrics);
        }
        if self.text(HTTP_PORT).is_none() {
            metrics.port = None;
        }
        // Allow TLS 1.2 and 1.3, unless `enabledProtocols` says otherwise.
        settings.protocol = Some("TLS".into());
        settings.client_auth = if metrics.needs_certificate {
            ClientAuth::Need
        } else if metrics.wants_certificate && settings.trust_store.is_some() {
            ClientAuth::Want
        } else {
            ClientAuth::None
        };
        if settings.client_auth == ClientAuth::Need {
            if settings.trust_store.is_none() {
                let problem = format!(
                    "name the CA of the callers' certificates, or set \
                     {PREFIX}need.client.auth=false"
                );
                return Err(self.custom_error(&format!("{PREFIX}trustStore.location"), problem));
            }
            if metrics.port.is_some() {
                self.warnings.push(format!(
                    "{HTTP_PORT} serves the metrics without TLS, and so to callers without a \
                     certificate: remove it once Prometheus uses HTTPS"
                ));
            }
        }
        let tls = self.server_tls(PREFIX, settings);
        metrics.certificates = Some(tls.map_err(|error| self.tls_error(PREFIX, error))?);
        Ok(metrics)
    }
}
