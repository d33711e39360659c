//! Settings for exporting metrics. Java: `MetricsProvider`.

use std::sync::Arc;

use roo_tls::ServerTls;

use super::read::{Read, flag, one_of, within};
use super::table::settings;

/// The kind of exporter that `metricsProvider.className` selects.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MetricsProvider {
    /// Metrics are only available through admin commands.
    Default,
    /// Metrics are also served to Prometheus on a dedicated port.
    Prometheus,
}

const PROVIDERS: [(&str, MetricsProvider); 3] = [
    (
        "org.apache.zookeeper.metrics.prometheus.PrometheusMetricsProvider",
        MetricsProvider::Prometheus,
    ),
    (
        "org.apache.zookeeper.metrics.impl.DefaultMetricsProvider",
        MetricsProvider::Default,
    ),
    (
        "org.apache.zookeeper.metrics.impl.NullMetricsProvider",
        MetricsProvider::Default,
    ),
];

settings! {
    /// The settings of metrics.
    #[derive(Clone, Debug)]
    pub struct MetricsSettings {
        /// The loaded TLS certificates; `None` without HTTPS.
        certificates: Option<Arc<ServerTls>> = None,
    }
    keys {
        /// Java class that exports metrics.
        /// `org.apache.zookeeper.metrics.prometheus.PrometheusMetricsProvider` serves them on a port
        /// of their own, at `/metrics`; `mntr` then has the same names and values.
        "metricsProvider.className" => provider: MetricsProvider = MetricsProvider::Default,
            one_of(PROVIDERS), "org.apache.zookeeper.metrics.impl.DefaultMetricsProvider";
        /// Address of the port for Prometheus.
        "metricsProvider.httpHost" => host: String = "0.0.0.0".into(),
            |text, _| Ok(text.into()), "0.0.0.0";
        /// Port for Prometheus without TLS. -1 means none.
        "metricsProvider.httpPort" => port: Option<u16> = Some(7000),
            port_or_none, "7000; none with `metricsProvider.httpsPort`";
        /// Port for Prometheus with TLS. It may be the same as `metricsProvider.httpPort`.
        "metricsProvider.httpsPort".protecting() => secure_port: Option<u16> = None,
            port_or_none, "-1: none";
        /// File with the private key and the certificates for that port. New contents take effect at
        /// once.
        "metricsProvider.ssl.keyStore.location".store_without_password_file(), "none";
        /// File with the certificates of the CAs that issue the callers' certificates.
        "metricsProvider.ssl.trustStore.location".store_without_password_file(), "none";
        /// Requires a certificate from every caller with TLS. Needs a trust store.
        "metricsProvider.ssl.need.client.auth".protecting() => needs_certificate: bool = true, flag;
        /// Asks for a certificate even if none is required, and refuses an invalid one. Has no effect
        /// without a trust store.
        "metricsProvider.ssl.want.client.auth" => wants_certificate: bool = true, flag;
        /// TLS versions that callers may use, separated by commas.
        "metricsProvider.ssl.enabledProtocols", "TLSv1.2,TLSv1.3";
        /// Cipher suites by their Java names, separated by commas.
        "metricsProvider.ssl.ciphersuites", "all safe ones";
        /// Exports metrics about the process, `process_*` and `jvm_*`.
        "metricsProvider.exportJvmInfo" => exports_process: bool = true, flag;
    }
}

fn port_or_none(text: &str, _: Option<u16>) -> Read<Option<u16>> {
    let port = within(-1..=i32::from(u16::MAX))(text, 0)?;
    Ok(u16::try_from(port).ok())
}
