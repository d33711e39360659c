//! `e2e upgrade`: the servers of a running ensemble are replaced by those of another build one by
//! one, and back again, while clients write. No acknowledged write and no session may be lost.
//!
//! This also covers the files with keys, which `old_files.rs` can't have in the repository.

use std::ffi::OsString;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Result, ensure};
use clap::Args;
use roo_testkit::cluster::{Cluster, Member};
use roo_testkit::servers::{Kind, free_port, output_of, roo_binary};
use roo_testkit::wait::Wait;

use crate::scenario::{Scenario, USUAL_LOAD, step};

/// Arguments of `e2e upgrade`.
#[derive(Args, Debug)]
pub(crate) struct UpgradeArgs {
    /// The program `roo` of the other build, usually of the previous version.
    #[arg(long, value_name = "PROGRAM")]
    old: PathBuf,
    /// The number of servers.
    #[arg(long, default_value_t = 3)]
    servers: usize,
    /// Create the ensemble with `roo init`, and issue and revoke certificates in each stage.
    #[arg(long, conflicts_with = "servers")]
    secure: bool,
}

/// Runs the test.
pub(crate) fn run(arguments: &UpgradeArgs) -> Result<()> {
    // There are only two, so they may stay in memory.
    let [old, new] = [fs::canonicalize(&arguments.old)?, roo_binary()]
        .map(|it| &*Box::leak(it.into_boxed_path()));
    let scenario = Scenario::new().servers(Kind::OtherRoo(old), arguments.servers);
    scenario.stopped().run("upgrade", |ensemble| {
        let mut hosts = None;
        if arguments.secure {
            hosts = Some(Hosts::create(&mut ensemble.cluster, &ensemble.dir, old)?);
        } else {
            ensemble.cluster.launch(&[])?;
            ensemble.cluster.await_ready()?;
        }
        ensemble.under_load(USUAL_LOAD, |ensemble, load| {
            let all = Vec::from_iter(ensemble.servers());
            let mut replace = |servers: &[usize], program| {
                replace_servers(&mut ensemble.cluster, servers, program)?;
                load.await_writes()?;
                let hosts = hosts.as_mut();
                hosts.map_or(Ok(()), |it| it.check(&ensemble.cluster, servers[0]))
            };
            for (what, program) in [("to this build", new), ("back", old)] {
                step(what, || {
                    all.iter().try_for_each(|it| replace(&[*it], program))
                })?;
            }
            // No server can get its keys from another one, so they must come from the old files.
            step("all at once", || replace(&all, new))
        })
    })
}

fn replace_servers(cluster: &mut Cluster, servers: &[usize], program: &'static Path) -> Result<()> {
    servers.iter().try_for_each(|it| cluster[*it].stop())?;
    for server in servers {
        let member = &mut cluster[*server];
        if let Some(first) = member.command_line.first_mut() {
            *first = program.into();
        }
        member.replace(Kind::OtherRoo(program))?;
    }
    cluster.await_ready()
}

/// The certificates that the hosts of `roo init` have issued. The writers use the plain ports.
struct Hosts {
    dir: PathBuf,
    /// The number of pairs of a valid and a revoked certificate.
    issued: usize,
}

impl Hosts {
    /// Runs `roo init` and `roo join`. Later starts repeat these commands.
    fn create(cluster: &mut Cluster, dir: &Path, program: &Path) -> Result<Self> {
        let token = dir.join("token");
        for member in &mut cluster.members {
            member.use_host_layout();
            let options = [
                if member.id == 1 { "init" } else { "join" }.to_owned(),
                format!("--dir={}", host_dir(member).display()),
                format!("--token-file={}", token.display()),
                "--host=127.0.0.1".to_owned(),
                format!("--plain-port={}", member.address().port()),
                format!("--peer-port={}", member.peers().port()),
                format!("--client-port={}", free_port()?),
                format!("--join-port={}", free_port()?),
                "-Dadmin.enableServer=false".to_owned(),
                "-D4lw.commands.whitelist=*".to_owned(),
            ];
            member.command_line = vec![program.into()];
            member.command_line.extend(options.map(OsString::from));
            member.restart()?;
            Wait::DEFAULT.until("the host is a member", || {
                member.check()?;
                Ok(token.exists() && (member.id == 1 || member.output().contains("Joined as")))
            })?;
        }
        let mut hosts = Self {
            dir: dir.to_owned(),
            issued: 0,
        };
        hosts.await_voters(cluster)?;
        hosts.check(cluster, 0)?;
        Ok(hosts)
    }

    fn await_voters(&self, cluster: &Cluster) -> Result<()> {
        Wait::DEFAULT.until("all hosts are voters", || {
            let config = self.roo(&cluster[0], "config")?;
            Ok(config.matches(":participant").count() == cluster.size())
        })
    }

    /// Lets a host issue two certificates and revoke one. Every server must then accept exactly the
    /// valid ones of all stages.
    fn check(&mut self, cluster: &Cluster, issuer: usize) -> Result<()> {
        let (issuer, new) = (&cluster[issuer], self.issued);
        self.roo(issuer, &format!("cert client valid-{new}"))?;
        self.roo(issuer, &format!("cert client revoked-{new}"))?;
        self.roo(issuer, &format!("cert revoke revoked-{new}"))?;
        self.issued += 1;
        for member in &cluster.members {
            for number in 0..self.issued {
                Wait::DEFAULT.until("a revoked certificate is refused", || {
                    let answer = self.as_client(member, &format!("revoked-{number}"), "ping");
                    Ok(answer.is_err_and(|it| it.to_string().contains("certificate is revoked")))
                })?;
                let name = format!("valid-{number}");
                let identity = self.as_client(member, &name, "whoami")?;
                ensure!(identity.contains(&name), "{name} is {identity}");
            }
        }
        Ok(())
    }

    /// Sends a command to one server, with a client's certificate.
    fn as_client(&self, member: &Member, name: &str, line: &str) -> Result<String> {
        let mut options = member.command_line.iter().filter_map(|it| it.to_str());
        let port = options.find_map(|it| it.strip_prefix("--client-port="));
        let server = format!("127.0.0.1:{}", port.unwrap_or_default());
        let login = format!("--client-configuration client-{name}.cfg");
        self.roo(member, &format!("-s {server} {login} {line}"))
    }

    /// Runs a command on a host, with the program of its server.
    fn roo(&self, member: &Member, line: &str) -> Result<String> {
        let mut command = Command::new(&member.command_line[0]);
        command.env("ROO_DIR", host_dir(member));
        output_of(command.args(line.split(' ')).current_dir(&self.dir))
    }
}

fn host_dir(member: &Member) -> PathBuf {
    member.data_dir().with_file_name("")
}
