//! Settings of the admin server, which serves HTTP for operators, probes and monitoring.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use roo_tls::ServerTls;

use super::read::{Read, ceiling, flag, list, millis, one_of, within};
use super::table::settings;

/// What the web console may do.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ConsoleMode {
    Off,
    /// The console is read-only.
    #[default]
    Read,
    /// The console can also change nodes and end sessions.
    Write,
}

const CONSOLE_MODES: [(&str, ConsoleMode); 3] = [
    ("off", ConsoleMode::Off),
    ("read", ConsoleMode::Read),
    ("write", ConsoleMode::Write),
];

settings! {
    /// The settings of the admin server.
    #[derive(Clone, Debug)]
    pub struct AdminConfig {
        /// The address on which the admin server listens; `None` if it's off.
        address: Option<SocketAddr> = None,
        /// Whether the operator has chosen the port, so that the server must not start without it.
        is_port_chosen: bool = false,
        /// The loaded TLS certificates; `None` without HTTPS.
        certificates: Option<Arc<ServerTls>> = None,
    }
    keys {
        /// Refuses to start unless clients and servers need TLS and credentials. The admin port then
        /// has no console and no API, and only probes and metrics work there without credentials.
        "security.strict".protecting() => is_strict: bool = false, flag;
        /// Starts the admin server, which answers operators over HTTP.
        "admin.enableServer" => is_enabled: bool = true, flag;
        /// Address on which the admin server listens. Anyone who can connect can read the server's
        /// status and metrics.
        "admin.serverAddress", "127.0.0.1";
        /// Port of the admin server. If the default port is taken, the server runs without it; if an
        /// explicitly configured port is taken, startup fails.
        "admin.serverPort" => port: u16 = 8080, within(0..=u16::MAX);
        /// Additional host names that the admin server accepts without HTTPS, separated by commas; `*`
        /// for all. It refuses unknown names, which a web site could use to reach it through a
        /// browser.
        "admin.allowedHosts" => allowed_hosts: Vec<String> = Vec::new(), list, "none";
        /// URL path prefix for commands.
        "admin.commandURL" => command_url: String = "/commands".into(), url, "/commands";
        /// Time in ms after which the admin server closes an idle connection, or one whose client
        /// doesn't read its answer.
        "admin.idleTimeout" => idle_timeout: Duration = Duration::from_secs(30), timeout, "30000";
        /// Accepts HTTP and HTTPS on the same port. Uses the files in `ssl.quorum.*`.
        "admin.portUnification".protecting() => port_unification: bool = false, flag;
        /// Accepts only HTTPS. Uses the files, versions and cipher suites in `ssl.quorum.*`.
        "admin.forceHttps".protecting() => force_https: bool = false, flag;
        /// Requires every caller to present a certificate from a CA in
        /// `ssl.quorum.trustStore.location`. Needs `admin.forceHttps=true`.
        "admin.needClientAuth".protecting() => need_client_auth: bool = false, flag;
        /// Takes the address of a caller who logs in to the admin server with `ip` from the header
        /// `X-Forwarded-For`. Only set this if all requests come through a proxy that adds it.
        "IPAuthenticationProvider.usexforwardedfor" => trusts_forwarded_for: bool = false, flag;
        /// Time in ms between two uses of the command `restore`. For `snapshot`, it's a thousandth
        /// of this, as in Apache's server.
        "admin.rateLimiterIntervalInMS" => rate_limit: Duration = Duration::from_secs(300),
            millis, "300000";
        /// Starts the API for clients at `/v1`. They have the same permissions as on the client port.
        /// `false` also closes `admin.api.securePort`.
        "admin.api.enabled" => api: Option<bool> = None, |text, _| flag(text, true).map(Some),
            "true if only this machine reaches the admin server, and `clientPort` is set";
        /// Port for the API alone, with HTTPS. It has the address, the certificates and the rules of
        /// `secureClientPort`, and also works with `security.strict`.
        "admin.api.securePort" => api_secure_port: Option<u16> = None,
            |text, _| within(1..=u16::MAX)(text, 0).map(Some), "none";
        /// Web sites whose pages may use the API, such as `https://app.example.com`, separated by
        /// commas.
        "admin.api.allowedOrigins" => api_origins: Vec<String> = Vec::new(), origins, "none";
        /// Watches and sessions over HTTP that may be open at the same time. One address gets at most
        /// half of them.
        "admin.api.maxStreams" => api_max_streams: usize = 50000, within(2..=100_000_000);
        /// Watches in one session over WebSocket. 0 means no limit.
        "admin.api.maxWatchesPerSession" => api_max_watches: usize = 1000, ceiling;
        /// Allows the command `snapshot`.
        "admin.snapshot.enabled" => snapshot_enabled: bool = true, flag;
        /// Whether everybody who may change every node can use the command `restore`, or nobody.
        "admin.restore.enabled" => restore_enabled: Option<bool> = None,
            |text, _| flag(text, true).map(Some), "only for superusers and the admin token";
        /// The web console below `/console/`: `off`, `read` to look at everything, or `write` to change
        /// nodes and end sessions as well, once enabled on the page.
        "console" => console: ConsoleMode = ConsoleMode::Read, one_of(CONSOLE_MODES), "read";
        /// How long a login to the console lasts, in ms.
        "console.loginMs" => console_login: Duration = Duration::from_secs(12 * 3600),
            |text, _| within(1000..=2_592_000_000_u64)(text, 0).map(Duration::from_millis),
            "43200000";
        /// Nodes whose data the console hides, as paths with `*` for any text, separated by commas.
        "console.mask" => console_mask: Vec<String> = vec!["*password*".into(), "*secret*".into()],
            list, "`*password*,*secret*`";
    }
}

impl AdminConfig {
    /// Whether any connection uses HTTPS.
    #[must_use]
    pub const fn uses_tls(&self) -> bool {
        self.port_unification || self.force_https
    }
}

/// Parses a URL path, and removes trailing slashes.
fn url(text: &str, _: String) -> Read<String> {
    let path = text.trim_end_matches('/');
    let is_path = path.starts_with('/') && path.bytes().all(|byte| byte.is_ascii_graphic());
    (is_path && !path.contains(['?', '#', '%']))
        .then(|| path.into())
        .ok_or_else(|| "a path such as /commands".into())
}

/// Parses a comma-separated list of origins, as browsers send them in the header `Origin`.
fn origins(text: &str, _: Vec<String>) -> Read<Vec<String>> {
    let origins = text.split(',').map(str::trim).filter(|it| !it.is_empty());
    let origins: Vec<String> = origins.map(str::to_ascii_lowercase).collect();
    let is_origin = |origin: &String| {
        let host = origin.split_once("://").map_or("", |(_, host)| host);
        !host.is_empty() && !host.contains(['/', '*', '?', '#', '@'])
    };
    let are_valid = origins.iter().all(is_origin);
    let expected = "origins such as https://app.example.com, without a path or *";
    are_valid.then_some(origins).ok_or_else(|| expected.into())
}

/// Parses the idle timeout in ms. 0 selects the default, whereas Apache's server would never close
/// idle connections.
fn timeout(text: &str, default: Duration) -> Read<Duration> {
    let time = millis(text, default)?;
    Ok(if time.is_zero() { default } else { time })
}
