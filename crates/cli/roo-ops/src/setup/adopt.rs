//! `roo init --adopt` and `roo join --adopt`: give certificates and TLS settings to a running
//! server that wasn't set up by these commands. Operators adopt an ensemble one server at a time.
//!
//! The server keeps its `zoo.cfg`, its environment and its supervisor. The command adds lines to
//! that file, and asks the server to restart itself. An adopted server talks to the others without
//! TLS until they are adopted, too.

use std::fs;
use std::io::Write as _;
use std::net::{Ipv4Addr, SocketAddr};
use std::num::NonZeroU16;
use std::os::unix::fs::{MetadataExt as _, chown, fchown, symlink};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use roo_client::Reconfig;
use roo_command::connect::{self, ConnectArguments};
use roo_command::failure::Failure;
use roo_command::terminal;
use roo_config::dynamic::without_keys;
use roo_credentials::host_dir::{CONFIG, HostDir};
use roo_proto::ensemble::{Ensemble, is_wildcard};
use roo_status::status::Product;
use roo_store::metadata::ensemble_file::FALLBACK_FILE;
use tempfile::NamedTempFile;

use super::HostArguments;
use super::files::read_config;
use crate::administration::link::ServerLink;
use crate::ensemble::survey;
use crate::registry;

/// The server that is being adopted.
pub(super) struct Adoption {
    pub(super) id: i64,
    pub(super) members: Vec<i64>,
    file: PathBuf,
    plain_address: SocketAddr,
    /// The user and the group of its data.
    owner: Option<(u32, u32)>,
}

fn plain_client(mut address: SocketAddr) -> ConnectArguments {
    if address.ip().is_unspecified() {
        address.set_ip(Ipv4Addr::LOCALHOST.into());
    }
    ConnectArguments {
        server: Some(address.to_string()),
        connect_timeout: Some(Duration::from_secs(10)),
        ..ConnectArguments::default()
    }
}

/// Completes a directory whose command was interrupted right after it had changed `zoo.cfg`.
pub(super) fn link_config(dir: &HostDir, file: &Path) -> Result<()> {
    if !dir.is_complete() && read_config(file)?.pki.dir.as_ref() == Some(&dir.0) {
        symlink(fs::canonicalize(file)?, dir.path(CONFIG))?;
        roo_os::disk::sync_dir(&dir.0)?;
    }
    Ok(())
}

/// Adds the lines to an adopted server's `zoo.cfg` again if a tool has put the old file back, and then fails
/// with what to do. Without a leader, that server can't be asked to restart.
pub(super) fn restore_lines(host: &mut HostArguments) -> Result<()> {
    let file = host.dir().config_path();
    let is_own = |it: &PathBuf| fs::canonicalize(it).is_ok_and(|it| it == file);
    if host.adopt.as_ref().is_some_and(is_own) && read_config(&file)?.pki.dir.is_none() {
        if let Some(adoption) = Adoption::read(host)? {
            adoption.write_config(host)?;
        }
        bail!(
            "{} had lost pki.dir, so the other servers refuse this one. It has the lines again: restart this \
             server as usual",
            file.display()
        );
    }
    Ok(())
}

/// Fails if a parent of `dir` is private to another user than the server's.
fn check_reachable(dir: &Path, user: u32) -> Result<(), Failure> {
    let is_closed = |it: &&Path| {
        user != 0 && fs::metadata(it).is_ok_and(|it| it.uid() != user && it.mode() & 0o011 == 0)
    };
    dir.ancestors()
        .skip(1)
        .find(is_closed)
        .map_or(Ok(()), |parent| {
            Err(Failure::usage(format!(
                "the server's user can't enter {}; choose another --dir",
                parent.display()
            )))
        })
}

impl Adoption {
    /// With `--adopt`, checks the server and its ensemble, and adds the server's address and ports to `host`.
    pub(super) fn examine(host: &mut HostArguments, is_first: bool) -> Result<Option<Self>> {
        let Some(mut adoption) = Self::read(host)? else {
            return Ok(None);
        };
        let connect = plain_client(adoption.plain_address);
        if let Some(ensemble) =
            connect::block_on(check_running(&connect, &adoption.file, is_first))?
        {
            adoption.members = ensemble.members.keys().map(|it| it.0).collect();
        }
        Ok(Some(adoption))
    }

    /// The part of [`Self::examine`] that only needs the files.
    fn read(host: &mut HostArguments) -> Result<Option<Self>> {
        let Some(file) = &host.adopt else {
            return Ok(None);
        };
        let refuse = |why: &str| Failure::usage(format!("cannot adopt this server: {why}"));
        let (config, file) = (read_config(file)?, fs::canonicalize(file)?);
        let member = config.ensemble.as_ref();
        let member = member.ok_or_else(|| {
            refuse("it's standalone; stop it, and run `roo init --from-backup` with its dataDir")
        })?;
        let has_tls = config.client_tls.is_used()
            || member.tls.encryption().is_some()
            || config.admin.uses_tls();
        ensure!(
            !has_tls,
            refuse("it already uses TLS, and its certificates would stop working")
        );
        ensure!(
            !config.skip_acl,
            refuse("every client would be a superuser, so remove skipACL first")
        );
        ensure!(
            config.admin_requests,
            refuse("remove adminRequests=false first")
        );
        let plain_address = config
            .client_address
            .ok_or_else(|| refuse("it has no clientPort"))?;
        let address = member.my_member().and_then(|it| it.addresses.first());
        let address = address.ok_or_else(|| refuse("it isn't a member of its ensemble"))?;
        if !is_wildcard(&address.host) {
            host.host.retain(|it| *it != address.host);
            host.host.insert(0, address.host.clone());
        }
        if let Some(port) = address.election_port.and_then(NonZeroU16::new) {
            ensure!(
                *host.join_port.get_or_insert(port) == port,
                refuse("--join-port must be the second port of its server.N line")
            );
        }
        NamedTempFile::new_in(file.parent().unwrap_or(&file))
            .with_context(|| format!("cannot change {}; use sudo", file.display()))?;
        let members = member.ensemble.members.keys().map(|it| it.0).collect();
        let owner = roo_store::data_dir::owner(&config.data_dir);
        owner.map_or(Ok(()), |(user, _)| check_reachable(&host.dir().0, user))?;
        Ok(Some(Self {
            id: member.me.0,
            members,
            file,
            plain_address,
            owner,
        }))
    }

    /// Gives the directory to the server's user, and adds the lines to `zoo.cfg`.
    pub(super) fn write_config(&self, host: &HostArguments) -> Result<()> {
        let (dir, mut lines) = (host.dir(), host.security_lines());
        let is_root = rustix::process::geteuid().is_root();
        if let Some((user, group)) = self.owner.filter(|_| is_root) {
            for entry in fs::read_dir(&dir.0)? {
                std::os::unix::fs::lchown(entry?.path(), Some(user), Some(group))?;
            }
            chown(&dir.0, Some(user), Some(group))?;
        }
        lines.set("clientPort", self.plain_address.port());
        if !self.plain_address.ip().is_unspecified() {
            lines.set("clientPortAddress", self.plain_address.ip());
        }
        let config = read_config(&self.file)?;
        // With `pki.dir`, the server looks for this file in that directory instead of `dataDir`.
        if let Ok(members) = fs::read_to_string(config.data_dir.join(FALLBACK_FILE))
            && !dir.is_complete()
        {
            dir.write(FALLBACK_FILE, &members)?;
        }
        if !config.allows_word("peer") {
            lines.set(
                "4lw.commands.whitelist",
                config.four_letter_words.join(",") + ",peer",
            );
        }
        host.apply_defines(&mut lines)?;
        let (defines, old) = (host.defines()?, fs::metadata(&self.file)?);
        let is_replaced =
            |key: &str| lines.0.contains_key(key) || defines.iter().any(|it| it.0 == key);
        let mut draft = NamedTempFile::new_in(self.file.parent().unwrap_or(&self.file))?;
        draft.write_all(&without_keys(&fs::read(&self.file)?, is_replaced))?;
        write!(draft, "\n# Added by --adopt.\n{}", lines.to_text())?;
        draft.as_file().set_permissions(old.permissions())?;
        if is_root {
            fchown(&draft, Some(old.uid()), Some(old.gid()))?;
        }
        draft.as_file().sync_all()?;
        read_config(draft.path())?;
        let name = self.file.display();
        draft
            .persist(&self.file)
            .with_context(|| format!("cannot replace {name}"))?;
        roo_os::disk::sync_dir(self.file.parent().unwrap_or(&self.file))?;
        terminal::print_stderr(format_args!(
            "Added lines to the end of {name}. If a tool writes that file, give it those lines, too."
        ));
        link_config(&dir, &self.file)
    }
}

/// Checks that the server runs with `file`, and that its ensemble can do without it for a moment.
async fn check_running(
    connect: &ConnectArguments,
    file: &Path,
    is_first: bool,
) -> Result<Option<Ensemble>, Failure> {
    let health = survey::query_ensemble(connect).await?;
    let statuses = || {
        health
            .servers
            .iter()
            .filter_map(|it| Some(&it.probed()?.status))
    };
    let problem = if statuses().any(|it| it.product == Product::Apache) {
        "some servers still run Apache ZooKeeper; finish the migration first"
    } else if is_first && statuses().any(|it| it.secure_client_port.is_some()) {
        "another server already has TLS; if it was adopted, run `roo token create` there, and `roo join TOKEN --adopt` here"
    } else if health.in_sync != Some(health.voters) {
        "it must restart, so all voters must be running and in sync; see `roo status`"
    } else {
        ServerLink::ask_any::<()>(connect, "adopt", &[("file", &file.to_string_lossy())]).await?;
        return Ok(health.ensemble);
    };
    Err(Failure::failed(format!(
        "cannot adopt this server: {problem}"
    )))
}

/// Asks the server to restart with its new settings, unless it has them.
pub(super) async fn restart(dir: &HostDir) -> Result<(), Failure> {
    let file = dir.config_path();
    let Some(address) = read_config(&file)?.client_address else {
        return Ok(());
    };
    ServerLink::ask_any(
        &plain_client(address),
        "adopt",
        &[("file", &file.to_string_lossy()), ("restart", "true")],
    )
    .await
}

/// Returns the servers that aren't adopted yet. After the last one, removes the plain ports from the `server.N`
/// lines, because Curator would switch to them even if it uses TLS. The ports stay open.
pub(super) async fn complete(
    client: &roo_client::Client,
    mut ensemble: Ensemble,
) -> Result<Vec<String>, Failure> {
    let registry = registry::read(client).await?;
    let remaining = Vec::from_iter(registry.keyless_members().map(|id| id.to_string()));
    if remaining.is_empty() && ensemble.members.values().any(|it| it.client.is_some()) {
        for member in ensemble.members.values_mut() {
            member.client = None;
        }
        let lines = Vec::from_iter(ensemble.dynamic_file_text().lines()).join(",");
        client
            .reconfig(Reconfig::Members(lines), Some(ensemble.version))
            .await?;
    }
    Ok(remaining)
}
