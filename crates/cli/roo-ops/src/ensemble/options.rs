//! The ports and settings of servers that `roo` starts on this machine.

use anyhow::{Context, Result, bail, ensure};
use clap::Args;
use roo_command::failure::Failure;

/// The number of servers, unless the user chooses it.
pub(super) const DEFAULT_SERVERS: u16 = 3;

/// The maximum number of local servers. A request for more is probably a mistake.
const SERVERS_MAX: u16 = 15;

/// Configuration keys that `-D` can't set because `roo` sets them, each with a hint for the user.
const RESERVED_KEYS: [(&str, &str); 8] = [
    ("clientPort", "use --client-port"),
    ("admin.serverPort", "use --admin-port"),
    ("clientPortAddress", "they listen only on 127.0.0.1"),
    ("quorumListenOnAllIPs", "they listen only on 127.0.0.1"),
    ("dataDir", "each of them gets a directory"),
    ("dataLogDir", "each of them gets a directory"),
    ("id", "they are numbered from 1"),
    ("peers", "use --peer-port of roo ensemble up"),
];

/// Pairs of a key that makes the server open another port, and the key for that port's bind
/// address. These ports listen on all interfaces by default, so `roo` restricts them to loopback.
const ADDRESS_KEYS: [(&str, &str); 2] = [
    ("secureClientPort", "secureClientPortAddress"),
    ("metricsProvider.className", "metricsProvider.httpHost"),
];

/// Ports and settings. Server 1 gets the given ports, and the others the following ones.
#[derive(Args, Debug, Default)]
pub struct ServerOptions {
    /// Client port of server 1; the others get the following ports [default: as before, or
    /// free ones from 2181]
    #[arg(long, value_name = "FIRST")]
    pub client_port: Option<u16>,
    /// Peer port of server 1 [default: as before, or free ones from 2888]
    #[arg(long, value_name = "FIRST")]
    pub peer_port: Option<u16>,
    /// Admin port of server 1; 0 chooses free ones [default: from 8080, if they are free]
    #[arg(long, value_name = "FIRST")]
    pub admin_port: Option<u16>,
    /// Set a configuration key on all servers: -Dzookeeper.KEY=VALUE
    #[arg(short = 'D', value_name = "KEY=VALUE")]
    pub define: Vec<String>,
}

impl ServerOptions {
    /// Checks the number of servers, if it's given, and the settings.
    pub(super) fn check(&self, servers: Option<u16>) -> Result<(), Failure> {
        let valid = self.validate(servers);
        valid.map_err(|error| Failure::usage(error.to_string()))
    }

    /// Refuses unknown keys. Nobody reads the warnings of a test's server.
    pub(super) fn check_spelling(&self) -> Result<(), Failure> {
        match self
            .keys()
            .find_map(|key| Some((key, roo_config::keys::hint_if_unknown(key)?)))
        {
            Some((key, hint)) => Err(Failure::usage(format!("unknown setting {key}{hint}"))),
            None => Ok(()),
        }
    }

    fn validate(&self, servers: Option<u16>) -> Result<()> {
        ensure!(
            servers != Some(0),
            "an ensemble needs at least one server; use 1, 3, 5, ..."
        );
        ensure!(
            servers.is_none_or(|servers| servers <= SERVERS_MAX),
            "at most {SERVERS_MAX} servers are supported here, because each one slows down every write"
        );
        for key in self.keys() {
            if let Some((_, advice)) = RESERVED_KEYS.iter().find(|(reserved, _)| *reserved == key) {
                bail!("-D{key} cannot be set for these servers: {advice}");
            }
        }
        Ok(())
    }

    fn keys(&self) -> impl Iterator<Item = &str> {
        self.define.iter().map(|define| {
            let (name, _) = define.split_once('=').unwrap_or((define, ""));
            name.trim_prefix("zookeeper.")
        })
    }

    /// The settings as arguments of `roo server`. They must come last, to take precedence.
    pub(super) fn arguments(&self) -> impl Iterator<Item = String> {
        let opened = ADDRESS_KEYS.iter();
        let opened = opened.filter(|(port, _)| self.keys().any(|key| key == *port));
        let loopback = opened.map(|(_, address)| format!("-D{address}=127.0.0.1"));
        loopback.chain(self.define.iter().map(|define| format!("-D{define}")))
    }
}

/// Returns the port of server `id`, counting up from `first`, the port of server 1. If `first` is 0
/// (any free port), the result is 0 for every server.
pub(super) fn port_of(id: u16, first: u16) -> Result<u16> {
    if first == 0 {
        return Ok(0);
    }
    let port = first.checked_add(id.saturating_sub(1));
    port.with_context(|| format!("server {id} would need a port above 65535; start below {first}"))
}
