//! Checks the options of `roo init` and `roo join`, and writes the new server's directory with its
//! credentials and `zoo.cfg`. That file comes last, because it marks the directory as complete. If
//! the command is repeated later, its options must match the existing files.

use std::fs::{self, DirBuilder};
use std::io;
use std::net::TcpListener;
use std::num::NonZeroU16;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::Path;

use anyhow::{Context as _, Result, bail, ensure};
use roo_command::failure::Failure;
use roo_command::terminal;
use roo_config::exposure::is_loopback;
use roo_config::parse::Settings;
use roo_config::pki::PkiSettings;
use roo_config::{ServerConfig, encryption_keys, properties};
use roo_credentials::host_dir::{
    CA, CLIENT_CONFIG, CONFIG, DATA, HostDir, OPERATOR, OPERATOR_NAME, SECRET, SERVER,
};
use roo_credentials::join::Grant;
use roo_history::replay::Replay;
use roo_proto::ensemble::{host_and_port, is_wildcard};
use roo_store::data_dir::VERSION_DIR;
use roo_tls::pki::{HostKey, is_host};
use rustix::system::uname;

use super::HostArguments;
use super::adopt::Adoption;
use crate::backup_source::summary;
use crate::cert::now;
use crate::restore::bootstrap;

/// `zoo.cfg` before it has been checked.
const DRAFT: &str = "zoo.cfg.new";

/// The options of the first run that leave no trace in `zoo.cfg`, one in each line.
pub(super) const FIRST_OPTIONS: &str = "first-options";

/// Reads a configuration as its server would.
pub(super) fn read_config(file: &Path) -> Result<ServerConfig, Failure> {
    Settings::of_server(file)
        .and_then(|mut it| it.config())
        .map_err(|error| Failure::usage(error.to_string()))
}

fn ignored_option(option: &str, remedy: &str) -> Failure {
    Failure::usage(format!(
        "{option} would have no effect, because this host is already set up: {remedy}"
    ))
}

impl HostArguments {
    pub(super) fn client_port(&self) -> u16 {
        self.client_port.map_or(2281, NonZeroU16::get)
    }

    pub(super) fn peer_port(&self) -> u16 {
        self.peer_port.map_or(2888, NonZeroU16::get)
    }

    pub(super) fn join_port(&self) -> u16 {
        self.join_port.map_or(3888, NonZeroU16::get)
    }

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
            host_and_port(&self.name(), self.peer_port()),
            self.join_port()
        )
    }

    /// Checks the options, and that the server's ports are free. Returns listeners on the client port
    /// and on the peer port, which the ensemble probes before it admits a host.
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
        self.defines()?;
        let mut ports = vec![("client", self.client_port())];
        if self.adopt.is_none() {
            ports.extend([("peer", self.peer_port()), ("join", self.join_port())]);
        }
        let listen = |(option, port)| {
            self.listen(port).with_context(|| format!("cannot listen on port {port} (see --{option}-port, or --adopt for a server that is running)"))
        };
        let mut listeners = ports.into_iter().map(listen).collect::<Result<Vec<_>>>()?;
        // Close the join port. A token may list this address for a host that has died, and the request
        // would wait for an answer from this process.
        listeners.truncate(2);
        Ok(listeners)
    }

    pub(super) fn listen(&self, port: u16) -> io::Result<TcpListener> {
        if is_loopback(&self.name()) {
            return TcpListener::bind((self.name(), port));
        }
        TcpListener::bind(("::", port)).or_else(|_| TcpListener::bind(("0.0.0.0", port)))
    }

    /// On a host that is set up, fails if an option asks for something else than the host has. `others` are those
    /// for [`FIRST_OPTIONS`].
    pub(super) fn check_repeated_options(&self, others: &[String]) -> Result<()> {
        let (dir, file) = (self.dir(), self.dir().config_path());
        let start_over = format!(
            "leave it out or, to start over without this server's data, delete {}",
            dir.0.display()
        );
        if let Ok(first) = dir.read(FIRST_OPTIONS)
            && let Some(new) = others
                .iter()
                .find(|option| first.lines().all(|it| it != *option))
        {
            bail!(ignored_option(new, &start_over));
        }
        ensure!(
            self.adopt
                .as_ref()
                .is_none_or(|it| fs::canonicalize(it).is_ok_and(|it| it == file)),
            ignored_option("--adopt", &start_over)
        );

        let lines = properties::parse(&fs::read(&file)?).unwrap_or_default();
        let value = |key| {
            lines
                .iter()
                .rfind(|it| it.key.trim_start_matches("zookeeper.") == key)
                .map_or("", |it| &it.value)
        };
        let ports = [
            ("--client-port", "secureClientPort", self.client_port),
            ("--join-port", "pki.joinPort", self.join_port),
            ("--plain-port", "clientPort", self.plain_port),
        ];
        let ports = ports
            .into_iter()
            .filter_map(|(option, key, port)| Some((option.to_owned(), key, port?.to_string())));
        let defines = self
            .defines()?
            .into_iter()
            .map(|(key, it)| (format!("-D{key}"), key, it.to_owned()));
        if let Some((option, key, _)) = ports
            .chain(defines)
            .find(|(_, key, wanted)| value(*key) != wanted)
        {
            bail!(ignored_option(
                &option,
                &format!("set {key} in {}", file.display())
            ));
        }

        self.check_repeated_address(&read_config(&file)?)
    }

    fn check_repeated_address(&self, config: &ServerConfig) -> Result<()> {
        let (member, names) = (
            &config.ensemble,
            roo_tls::describe(&self.dir().read(SERVER)?)?.names,
        );
        if let Some((id, address)) = member
            .as_ref()
            .and_then(|it| Some((it.me.0, it.my_member()?.addresses.first()?)))
        {
            let (host, port) = (
                self.host
                    .first()
                    .filter(|_| self.adopt.is_none())
                    .unwrap_or(&address.host),
                self.peer_port.map_or(address.peer_port, NonZeroU16::get),
            );
            let remedy = format!(
                "to change its address, start it without that option, and run `roo member replace {id} {id}={}:{}`",
                host_and_port(host, port),
                config.pki.join_port
            );
            ensure!(*host == address.host, ignored_option("--host", &remedy));
            ensure!(
                port == address.peer_port,
                ignored_option("--peer-port", &remedy)
            );
            ensure!(
                self.host.iter().all(|it| it == host || names.contains(it)),
                ignored_option(
                    "--host",
                    "to get more names, let it join again with --replace"
                )
            );
        }
        Ok(())
    }

    /// Writes all files, with `zoo.cfg` last. After an error in the settings, the command can be repeated.
    pub(super) fn write_files(
        &self,
        grant: &Grant,
        key: &HostKey,
        adoption: Option<&Adoption>,
        backup: Option<Replay>,
    ) -> Result<()> {
        let (dir, name) = (self.dir(), self.name());
        let local = host_and_port(
            if is_loopback(&name) {
                &name
            } else {
                "localhost"
            },
            self.client_port(),
        );
        dir.write(
            CLIENT_CONFIG,
            &format!("server={local}\nca={CA}\ncert={OPERATOR}\n"),
        )?;
        dir.write_ca_keys(&grant.registry, &grant.ca_keys)?;
        dir.write_registry(&grant.registry)?;
        dir.renew(
            &grant.registry,
            key,
            &[],
            now(),
            PkiSettings::default().lifetime,
        )?;
        if let Some(adoption) = adoption {
            return adoption.write_config(self);
        }
        if let Some(secret) = &grant.secret {
            dir.write(SECRET, secret)?;
        }
        let data = HostDir(dir.path(DATA));
        DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(&data.0)?;
        data.write("myid", &format!("{}\n", grant.id))?;
        dir.write(DRAFT, &self.member_lines(grant)?.to_text())?;
        let advice = if grant.settings.values.is_empty() {
            ""
        } else {
            ". If that setting is the ensemble's, copy the file that it needs to this host, or override it with \
             -DKEY=VALUE; then run this command again"
        };
        let unusable = |error: &dyn std::fmt::Display| Failure::usage(format!("{error}{advice}"));
        let config = read_config(&dir.path(DRAFT)).map_err(|it| unusable(&it))?;
        let disk = encryption_keys::disk(&config).map_err(|it| unusable(&it))?;
        ensure!(
            config.allows_word("peer"),
            Failure::usage("4lw.commands.whitelist must include peer")
        );
        let files = config.data_dir.join(VERSION_DIR);
        ensure!(
            !files.exists(),
            Failure::usage(format!(
                "{} already has data; use --adopt for a running server, or --from-backup with an empty dataDir. If an \
                 interrupted attempt has left it, delete it",
                files.display()
            ))
        );
        dir.renew(&grant.registry, key, &[], now(), config.pki.lifetime)?;
        if let Some(mut replay) = backup {
            terminal::print_stderr(format_args!("Restoring {}", summary(&replay)));
            bootstrap::install(&mut replay.state, &config.data_dir, &disk)?;
        }
        fs::rename(dir.path(DRAFT), dir.path(CONFIG))?;
        Ok(roo_os::disk::sync_dir(&dir.0)?)
    }
}
