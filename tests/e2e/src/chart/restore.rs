//! A new release starts from a backup, with the arguments of the chart's init container.

use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use roo_testkit::cluster::{Cluster, Member};
use roo_testkit::servers::{Kind, Server, roo_binary};
use roo_testkit::session::Session;

use super::{KEPT, Pods, REQUIRED, configuration, template};

/// A node that the backup lacks.
const LATER: &str = "/later";

pub(super) fn run(dir: &Path, backup: &Path) -> Result<()> {
    let mut cluster = Cluster::builder(dir).prepare()?;
    let pods = Pods::prepare(&cluster, dir)?;
    let objects = template(&format!("{REQUIRED},restore.from={}", backup.display()))?;
    let init = |member: &Member| start_init_container(&objects, &pods, member);
    let skips = |member: &Member, reason: &str| {
        let output = finish(init(member)?)?;
        let line = output.lines().last().unwrap_or_default();
        let is_skipped = line.starts_with("nothing was restored") && line.contains(reason);
        ensure!(is_skipped, "{output}");
        Ok(())
    };
    for member in &cluster.members {
        member.create_data_dir()?;
        pods.configure(member, &configuration(&objects)?)?;
    }

    skips(&cluster.members[1], "only the first pod")?;
    cluster.members[1].restart()?;
    // The server that doesn't answer could have data.
    let mut first = init(&cluster.members[0])?;
    first.await_line(&["waiting to learn"])?;
    cluster.members[2].restart()?;
    let output = finish(first)?;
    ensure!(output.contains("\nrestored "), "{output}");
    cluster.members[0].restart()?;
    cluster.await_ready()?;
    Session::open_soon(cluster.members[2].address())?.create(LATER, b"")?;
    require_nodes(&cluster)?;

    cluster.members[0].stop()?;
    let data_dir = cluster.members[0].data_dir().display().to_string();
    skips(&cluster.members[0], &format!("{data_dir} already has data"))?;

    // The first pod loses its volume while the ensemble has no quorum.
    cluster.members[0].wipe()?;
    cluster.members[1].stop()?;
    let third = pods.tls_address(2);
    skips(&cluster.members[0], &format!("{third} already has data"))?;
    cluster.members[0].restart()?;
    cluster.members[1].restart()?;
    cluster.await_ready()?;
    require_nodes(&cluster)
}

fn require_nodes(cluster: &Cluster) -> Result<()> {
    for address in cluster.addresses() {
        let mut session = Session::open_soon(address)?;
        for path in [KEPT, LATER] {
            let exists = session.synced(|session| session.exists(path))?;
            ensure!(exists, "{address} lacks {path}");
        }
    }
    Ok(())
}

fn start_init_container(objects: &str, pods: &Pods, member: &Member) -> Result<Server> {
    let (_, container) = objects
        .split_once("- name: restore\n")
        .context("no init container")?;
    let data_dir = member.data_dir().display();
    let mut lines = container.lines();
    let arguments = lines.find_map(|line| line.trim().strip_prefix("args: "));
    let mut arguments = pods
        .with_own_files(arguments.context("no arguments")?)
        .replace("$(POD_NAME)", &format!("zk-rookeeper-{}", member.id - 1))
        .replace("--bootstrap=/data", &format!("--bootstrap={data_dir}"));
    for pod in [1, 2] {
        let address =
            format!("zk-rookeeper-{pod}.zk-rookeeper-headless.default.svc.cluster.local:2281");
        arguments = arguments.replace(&address, &pods.tls_address(pod));
    }
    let mut command = Command::new(roo_binary());
    command.args(serde_json::from_str::<Vec<String>>(&arguments)?);
    let log = member.data_dir().with_file_name("init.log");
    std::fs::write(&log, "")?;
    Server::run(command, Kind::Roo, &log, 0)
}

/// Waits until an init container has succeeded, and returns its output.
fn finish(mut container: Server) -> Result<String> {
    let status = container.await_end()?;
    ensure!(status.success(), "{status}: {}", container.output());
    Ok(container.output())
}
