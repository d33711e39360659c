//! `e2e commands`: runs each command of `roo` that changes data or members while a real application
//! works. The application is the judge: it must keep what it has acknowledged, and accept new data, a new
//! schema and a restart.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use roo_testkit::cluster::{Cluster, Member};
use roo_testkit::servers::{Kind, empty_dir, hosts, output_of, roo_binary, root};
use roo_testkit::wait::Wait;
use serde_json::Value;

use super::{SYSTEMS, Trial, login_settings};

/// Arguments of `e2e commands`.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct CommandsArgs {
    /// The applications to run; by default all of them
    #[arg(value_name = "NAME", value_parser = APPLICATIONS.map(|(name, _)| name))]
    names: Vec<String>,
}

/// Each with the subtrees that get deleted. They belong to what it calls "kept".
const APPLICATIONS: [(&str, &[&str]); 4] = [
    ("ClickHouse", &["/kept"]),
    ("Curator", &["/kept"]),
    (
        "Kafka",
        &["/kafka/brokers/topics/kept", "/kafka/config/changes"],
    ),
    ("Solr", &["/configs/kept.AUTOCREATED"]),
];

/// The command lines before and after `TOP` is deleted. `SAVED` is a new name.
const REPAIRS: [(&str, &str); 5] = [
    ("", "undo TOP"),
    ("backup save SAVED", "restore SAVED TOP --apply"),
    ("export TOP SAVED", "import SAVED TOP --merge"),
    ("cp -r --skip-ephemerals TOP /SAVED", "mv /SAVED TOP"),
    (
        "migrate copy --once HOSTSTOP HOSTS/SAVED",
        "migrate copy --once HOSTS/SAVED HOSTSTOP",
    ),
];

const SUPERUSER: &str =
    "DigestAuthenticationProvider.superDigest=super:D/InIHSb7yEEbrWz8b9l71RjZJU=";

/// Runs the applications.
pub(crate) fn run(arguments: &CommandsArgs) -> Result<()> {
    for (name, subtrees) in APPLICATIONS {
        if !arguments.names.is_empty() && !arguments.names.iter().any(|it| it == name) {
            continue;
        }
        let dir = root().join("target/e2e/commands").join(name);
        let context = || format!("{name}: logs are in {}", dir.display());
        check(name, subtrees, false, &dir).with_context(context)?;
        if name == "Curator" {
            // With client ports in the list, Curator passes each new one to Java's `updateServerList`.
            check(name, &[], true, &dir).with_context(context)?;
        }
    }
    Ok(())
}

fn check(name: &str, subtrees: &[&str], lists_ports: bool, dir: &Path) -> Result<()> {
    empty_dir(dir)?;
    let system = SYSTEMS
        .iter()
        .find(|it| it.class == name)
        .context("no such system")?;
    let [provider, login] = login_settings(system, dir)?;
    let builder = Cluster::builder(&dir.join("servers")).servers(Kind::Roo, 5);
    let mut cluster = builder
        .settings(&[&provider, &login, SUPERUSER])
        .prepare()?;
    let line = if lists_ports {
        Member::full_line
    } else {
        Member::line
    };
    let list = Vec::from_iter(cluster.members[..3].iter().map(|it| line(it, it.role)));
    for member in &mut cluster.members[..3] {
        member.list.clone_from(&list);
        member.launch(&[])?;
    }
    cluster.settle(Wait::DEFAULT)?;
    let operator = Operator {
        dir: dir.into(),
        servers: cluster.addresses()[..3].into(),
    };
    let mut application = Trial::start(system, dir, &operator.servers)?;
    extend(&mut application, "its start")?;
    change_members(&operator, &mut cluster, &mut application)?;
    if name == "Curator" {
        application.send("undisturbed", "has kept its session and its lock")?;
    }
    for (number, repair) in REPAIRS.iter().enumerate().filter(|_| !subtrees.is_empty()) {
        for (part, top) in subtrees.iter().enumerate() {
            operator.delete_and_repair(top, *repair, &format!("saved-{number}-{part}"))?;
        }
        // Solr has lost no ephemeral node, and needs minutes to recover if all its sessions end at once.
        if name != "Solr" {
            operator.end_sessions()?;
        }
        extend(&mut application, repair.1)?;
    }
    application.send("fail", "replaces its own leader")?;
    extend(&mut application, "a restart")?;
    application.send("finish", "has everything that it acknowledged")
}

/// Adds a fourth server, lets the clients reconnect, and then replaces and removes it after it has died.
fn change_members(
    operator: &Operator,
    cluster: &mut Cluster,
    application: &mut Trial,
) -> Result<()> {
    for (at, command) in [(3, "member add"), (4, "member replace 4")] {
        let line = cluster[at].full_line(cluster[at].role);
        cluster[at].list = [&cluster[0].list[..], std::slice::from_ref(&line)].concat();
        cluster[at].create_data_dir()?;
        cluster[at].launch(&[])?;
        operator.run(&format!("{command} {line}"))?;
        extend(application, command)?;
        for old in (0..3).filter(|_| at == 3) {
            cluster[old].stop()?;
            cluster[old].restart()?;
            cluster.settle(Wait::DEFAULT)?;
        }
        cluster[at].kill()?;
        cluster.settle(Wait::DEFAULT)?;
        extend(application, "the new server's death")?;
    }
    operator.run("member remove 5")?;
    extend(application, "member remove")
}

/// Runs `roo` as the superuser.
struct Operator {
    dir: PathBuf,
    servers: Vec<SocketAddr>,
}

impl Operator {
    fn command(&self, line: &str) -> Command {
        let mut roo = Command::new(roo_binary());
        roo.args(line.split(' ')).current_dir(&self.dir);
        roo.env("ROO_SERVERS", hosts(&self.servers))
            .env("ROO_AUTH", "digest:super:test");
        roo
    }

    fn run(&self, line: &str) -> Result<String> {
        output_of(&mut self.command(line))
    }

    fn delete_and_repair(
        &self,
        top: &str,
        (before, after): (&str, &str),
        name: &str,
    ) -> Result<()> {
        for line in [before, "deleteall TOP", after] {
            let line = line
                .replace("HOSTS", &hosts(&self.servers))
                .replace("TOP", top)
                .replace("SAVED", name);
            match line.split(' ').next() {
                Some("") => {}
                Some("undo") => self.undo(&line)?,
                _ => drop(self.run(&line)?),
            }
        }
        Ok(())
    }

    /// Chooses the deletion that has removed the top node.
    fn undo(&self, line: &str) -> Result<()> {
        let ask = |options: &str| -> Result<Value> {
            let output = self.command(&format!("{line} --json{options}")).output()?;
            serde_json::from_slice(&output.stdout).with_context(|| format!("{output:?}"))
        };
        let listed = ask("")?;
        let mut deletions = listed["deletions"].as_array().into_iter().flatten();
        let zxid = deletions
            .find(|it| it["is_complete"] == true)
            .and_then(|it| it["zxid"].as_str());
        let done = ask(&format!(
            " --yes --zxid {}",
            zxid.with_context(|| listed.to_string())?
        ))?;
        ensure!(done["is_restored"] == true, "{done}");
        Ok(())
    }

    /// Makes the application set its watches and ephemeral nodes again, as the book advises. Unlike after
    /// a restart, it still remembers versions and sequence numbers.
    fn end_sessions(&self) -> Result<()> {
        let list = self.run("session list --json")?;
        for session in list.split('"').filter(|it| it.starts_with("0x")) {
            // It may have ended meanwhile.
            self.command(&format!("session kill {session}")).output()?;
        }
        Ok(())
    }
}

/// Lets the application change its schema, add data, and check all of it.
fn extend(application: &mut Trial, after: &str) -> Result<()> {
    application.send("extend", &format!("works after {after}"))
}
