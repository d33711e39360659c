//! Writes the directory of a new member.

use std::fs::DirBuilder;
use std::net::TcpListener;
use std::os::unix::fs::DirBuilderExt as _;

use anyhow::{Context as _, Result, ensure};
use roo_config::exposure::is_loopback;
use roo_config::parse::Settings;
use roo_config::pki::PkiSettings;
use roo_credentials::host_dir::{
    CA, CA_KEY, CLIENT_CONFIG, CONFIG, DATA, HostDir, OPERATOR, OPERATOR_NAME, OPERATOR_SUBJECT,
    SECRET, SERVER,
};
use roo_credentials::join::Grant;
use roo_proto::ensemble::{host_and_port, is_wildcard};
use roo_shell::failure::Failure;
use roo_shell::terminal;
use roo_tls::pki::is_host;
use rustix::system::uname;

use super::HostArguments;
use crate::cert::now;

/// `zoo.cfg` before it has been checked.
const DRAFT: &str = "zoo.cfg.new";

impl HostArguments {
    /// The name by which the other servers reach this one.
    pub(super) fn name(&self) -> String {
        self.host
            .first()
            .cloned()
            .unwrap_or_else(|| uname().nodename().to_string_lossy().into_owned())
    }

    /// The value of this server's `server.N` line.
    pub(super) fn spec(&self) -> String {
        format!(
            "{}:{}",
            host_and_port(&self.name(), self.peer_port.get()),
            self.join_port
        )
    }

    /// Checks the options, and returns listeners on the server's ports.
    pub(super) fn check(&self) -> Result<Vec<TcpListener>> {
        let name = self.name();
        for host in self.host.iter().chain([&name]) {
            ensure!(
                is_host(host) && !is_wildcard(host),
                Failure::usage(format!(
                    "--host: {host:?} isn't a name or an address that others can connect to"
                ))
            );
        }
        // The name becomes the subject of the server's certificate, which can also log in as a client.
        ensure!(
            name != OPERATOR_NAME,
            Failure::usage(format!(
                "--host: {name:?} is the superuser's name; use the host's full name or its address"
            ))
        );
        ensure!(
            self.define.iter().all(|it| it.contains('=')),
            Failure::usage("-D: expected KEY=VALUE")
        );
        let interfaces = if is_loopback(&name) {
            [name.as_str(); 2]
        } else {
            ["::", "0.0.0.0"]
        };
        let ports = [
            ("client", self.client_port),
            ("peer", self.peer_port),
            ("join", self.join_port),
        ];
        let listen = |(option, port): (&str, std::num::NonZeroU16)| {
            let [first, second] = interfaces.map(|it| (it, port.get()));
            TcpListener::bind(first)
                .or_else(|_| TcpListener::bind(second))
                .with_context(|| format!("cannot listen on port {port} (see --{option}-port)"))
        };
        ports.into_iter().map(listen).collect()
    }

    /// Says which options differ from the existing `zoo.cfg`, which the operator may have edited.
    pub(super) fn warn_of_ignored_options(&self) -> Result<()> {
        let config = self.dir().read(CONFIG)?;
        let plain = self.plain_port.map(|port| format!("clientPort={port}"));
        for line in self
            .define
            .iter()
            .chain(&plain)
            .filter(|it| !config.contains(it.trim_start_matches("zookeeper.")))
        {
            let key = line.split('=').next().unwrap_or_default();
            terminal::print_stderr(format_args!(
                "roo: options only apply to the first run: to set {key}, edit {}",
                self.dir().path(CONFIG).display()
            ));
        }
        Ok(())
    }

    pub(super) fn write_files(&self, grant: &Grant) -> Result<()> {
        let (dir, name) = (self.dir(), self.name());
        let local = host_and_port(
            if is_loopback(&name) {
                &name
            } else {
                "localhost"
            },
            self.client_port.get(),
        );
        let client = format!("server={local}\nca={CA}\ncert={OPERATOR}\n");
        for (file, text) in [
            (CA, &grant.ca),
            (CA_KEY, &grant.ca_key),
            (SECRET, &grant.secret),
            (CLIENT_CONFIG, &client),
            (DRAFT, &self.config(grant)),
        ] {
            dir.write(file, text)?;
        }
        let data = HostDir(dir.path(DATA));
        DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(&data.0)?;
        data.write("myid", &format!("{}\n", grant.id))?;
        let others = self
            .host
            .iter()
            .skip(1)
            .cloned()
            .chain(["localhost", "127.0.0.1", "::1"].map(Into::into));
        let names: Vec<String> = [name].into_iter().chain(others).collect();
        dir.issue(&names, now() + PkiSettings::default().lifetime)?;
        // After an invalid -D, the command can be repeated with a corrected one.
        let mut settings = Settings::default();
        let config = settings
            .read_file(&dir.path(DRAFT))
            .and_then(|()| settings.config());
        let config = config.map_err(|error| Failure::usage(error.to_string()))?;
        ensure!(
            config.allows_word("peer"),
            Failure::usage("4lw.commands.whitelist must include peer")
        );
        dir.issue(&names, now() + config.pki.lifetime)?;
        std::fs::rename(dir.path(DRAFT), dir.path(CONFIG))?;
        Ok(std::fs::File::open(&dir.0)?.sync_all()?)
    }

    fn config(&self, grant: &Grant) -> String {
        let (dir, name) = (
            self.dir().0.display().to_string().replace('\\', "\\\\"),
            self.name(),
        );
        let (id, client_port, join_port) = (grant.id, self.client_port, self.join_port);
        let listen = |key| {
            if is_loopback(&name) {
                format!("{key}={name}\n")
            } else {
                String::new()
            }
        };
        let access = match self.plain_port.or(grant.plain_port) {
            Some(port) => format!("clientPort={port}\n{}", listen("clientPortAddress")),
            None => "security.strict=true\n".into(),
        };
        let (interface, on_all) = (listen("secureClientPortAddress"), !is_loopback(&name));
        let mut text = format!(
            "id={id}
dataDir={dir}/data
tickTime=2000
initLimit=10
syncLimit=5

# Clients log in with a certificate from `roo cert client NAME`.
secureClientPort={client_port}
{interface}{access}ssl.keyStore.location={dir}/{SERVER}
ssl.trustStore.location={dir}/{CA}
X509AuthenticationProvider.superUser={OPERATOR_SUBJECT}

# Servers need a certificate and the shared secret.
sslQuorum=true
ssl.quorum.keyStore.location={dir}/{SERVER}
ssl.quorum.trustStore.location={dir}/{CA}
peer.secretFile={dir}/{SECRET}
peer.apache=false
quorumListenOnAllIPs={on_all}

# The server renews its certificate, lets hosts join, and keeps the list of members up to date.
pki.dir={dir}
pki.joinPort={join_port}
standaloneEnabled=false
reconfigEnabled=true
"
        );
        for (id, spec) in grant.members.iter().chain([(&id, &self.spec())]) {
            text.push_str(&format!("server.{id}={spec}\n"));
        }
        for line in &self.define {
            text.push_str(&format!("{}\n", line.trim_start_matches("zookeeper.")));
        }
        text
    }
}
