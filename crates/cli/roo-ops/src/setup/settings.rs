//! Builds the `zoo.cfg` that `roo init` or `roo join` writes for a new server. A joining host
//! *inherits* the settings of an existing member, except for addresses and paths that don't work on
//! it. The operator's `-D` options override inherited settings.

use std::collections::BTreeMap;
use std::fs;
use std::net::TcpListener;
use std::path::Path;

use anyhow::{Result, bail};
use roo_command::failure::Failure;
use roo_command::terminal;
use roo_config::exposure::is_loopback;
use roo_credentials::host_dir::{CA, DATA, SECRET, SERVER};
use roo_credentials::join::{Grant, SharedSettings};

use super::HostArguments;

/// Values by their keys.
#[derive(Default)]
pub(super) struct Lines(pub(super) BTreeMap<String, String>);

impl Lines {
    pub(super) fn set(&mut self, key: &str, value: impl ToString) {
        self.0.insert(key.into(), value.to_string());
    }

    pub(super) fn to_text(&self) -> String {
        let line = |(key, value): (&String, &String)| {
            format!(
                "{key}={}\n",
                value.replace('\\', "\\\\").replace('\n', "\\n")
            )
        };
        self.0.iter().map(line).collect()
    }

    /// Leaves out the keys that begin with `prefix`, because `key` can't be used here, and says so.
    fn leave_out(&mut self, key: &str, prefix: &str, why: &str) {
        terminal::print_stderr(format_args!(
            "roo: couldn't take over {key}={}: {why}. Set it in this host's zoo.cfg",
            self.0[key]
        ));
        self.0.retain(|it, _| !it.starts_with(prefix));
    }
}

impl HostArguments {
    /// The keys and values of the `-D` options.
    pub(super) fn defines(&self) -> Result<Vec<(&str, &str)>> {
        let mut pairs = Vec::new();
        for define in &self.define {
            let Some((key, value)) = define.trim_start_matches("zookeeper.").split_once('=') else {
                bail!(Failure::usage("-D: expected KEY=VALUE"));
            };
            pairs.push((key.trim(), value.trim()));
        }
        Ok(pairs)
    }

    /// The settings that make a server a member of an ensemble of `roo init`.
    pub(super) fn security_lines(&self) -> Lines {
        let (mut lines, dir) = (Lines::default(), self.dir());
        for prefix in ["ssl", "ssl.quorum"] {
            lines.set(
                &format!("{prefix}.keyStore.location"),
                dir.path(SERVER).display(),
            );
            lines.set(
                &format!("{prefix}.trustStore.location"),
                dir.path(CA).display(),
            );
        }
        lines.set("secureClientPort", self.client_port());
        if is_loopback(&self.name()) {
            lines.set("secureClientPortAddress", self.name());
        }
        lines.set("sslQuorum", true);
        lines.set("peer.apache", false);
        lines.set("pki.dir", dir.0.display());
        lines.set("pki.joinPort", self.join_port());
        lines.set("standaloneEnabled", false);
        lines.set("reconfigEnabled", true);
        lines
    }

    /// Applies the `-D` options. One without a value removes its key.
    pub(super) fn apply_defines(&self, lines: &mut Lines) -> Result<()> {
        for (key, value) in self.defines()? {
            if value.is_empty() {
                lines.0.remove(key);
            } else {
                lines.set(key, value);
            }
        }
        Ok(())
    }

    /// The whole configuration of a new member.
    pub(super) fn member_lines(&self, grant: &Grant) -> Result<Lines> {
        let (mut lines, dir, name) = (self.security_lines(), self.dir(), self.name());
        if grant.settings.values.is_empty() {
            for (key, value) in [
                ("tickTime", "2000"),
                ("initLimit", "10"),
                ("syncLimit", "5"),
                ("security.strict", "true"),
            ] {
                lines.set(key, value);
            }
        }
        lines.0.extend(self.inherit(&grant.settings)?.0);
        if let Some(port) = self.plain_port {
            lines.0.remove("security.strict");
            lines.set("clientPort", port);
        }
        lines.set("id", grant.id);
        lines.set("dataDir", dir.path(DATA).display());
        lines.set("quorumListenOnAllIPs", !is_loopback(&name));
        if grant.secret.is_some() {
            lines.set("peer.secretFile", dir.path(SECRET).display());
        }
        for (id, spec) in grant.members.iter().chain([(&grant.id, &self.spec())]) {
            lines.set(&format!("server.{id}"), spec);
        }
        self.apply_defines(&mut lines)?;
        if !lines.0.contains_key("clientPort") {
            lines.0.remove("clientPortAddress");
        } else if is_loopback(&name) {
            lines.0.entry("clientPortAddress".into()).or_insert(name);
        }
        Ok(lines)
    }

    /// Adapts another host's settings to this one. Protections are never left out: if one of them needs a
    /// missing file, checking the configuration fails.
    fn inherit(&self, shared: &SharedSettings) -> Result<Lines> {
        let (dir, defines) = (self.dir(), self.defines()?);
        let relocate = |value: &str| match shared.dir.as_str() {
            "" => value.to_owned(),
            theirs => value.replace(
                &format!("{}/", theirs.trim_end_matches('/')),
                &dir.path("").to_string_lossy(),
            ),
        };
        let values = shared
            .values
            .iter()
            .filter(|(key, _)| defines.iter().all(|it| it.0 != *key));
        let mut lines = Lines(
            values
                .map(|(key, value)| (key.clone(), relocate(value)))
                .collect(),
        );
        if self.plain_port.is_some() {
            lines.0.remove("clientPort");
        }
        for (number, (theirs, content)) in shared.crls.iter().enumerate() {
            let (path, copy) = (relocate(theirs), dir.path(&format!("revoked-{number}.crl")));
            if let Some(paths) = lines
                .0
                .get_mut("ssl.crl.files")
                .filter(|_| !Path::new(&path).exists())
            {
                fs::write(&copy, content)?;
                *paths = paths.replace(&path, &copy.to_string_lossy());
                terminal::print_stderr(format_args!(
                    "roo: copied the revocation list {theirs} to {}; keep it up to date there",
                    copy.display()
                ));
            }
        }
        self.leave_out_unusable(&mut lines);
        Ok(lines)
    }

    /// Corrects or leaves out the addresses, ports and paths that don't work on this host.
    fn leave_out_unusable(&self, lines: &mut Lines) {
        for key in [
            "clientPortAddress",
            "admin.serverAddress",
            "metricsProvider.httpHost",
        ] {
            if lines
                .0
                .get(key)
                .is_some_and(|address| TcpListener::bind((address.as_str(), 0)).is_err())
            {
                terminal::print_stderr(format_args!(
                    "roo: {key} is another host's address, so this host uses {}",
                    self.name()
                ));
                lines.set(key, self.name());
            }
        }
        let ports = [
            ("clientPort", "clientPort"),
            ("admin.serverPort", "admin.serverPort"),
            ("admin.api.securePort", "admin.api.securePort"),
            ("metricsProvider.httpPort", "metricsProvider."),
            ("metricsProvider.httpsPort", "metricsProvider."),
        ];
        for (key, prefix) in ports {
            if let Some(Err(error)) = lines
                .0
                .get(key)
                .and_then(|it| Some(self.listen(it.parse().ok()?)))
            {
                lines.leave_out(key, prefix, &error.to_string());
            }
        }
        for (key, prefix) in [
            ("audit.file", "audit.file"),
            ("backup.url", "backup."),
            ("backup.credentialsFile", "backup."),
        ] {
            let path = lines
                .0
                .get(key)
                .map(|it| Path::new(it.trim_start_matches("file://")));
            // The credentials file must exist. The server creates the other paths, so only their
            // parents must.
            let needed = path.and_then(|it| {
                if key == "backup.credentialsFile" {
                    Some(it)
                } else {
                    it.parent()
                }
            });
            if let Some(missing) = needed.filter(|it| it.is_absolute() && !it.exists()) {
                let why = format!("{} doesn't exist here", missing.display());
                lines.leave_out(key, prefix, &why);
            }
        }
    }
}
