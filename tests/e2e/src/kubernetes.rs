//! `e2e kubernetes`: the Helm chart on a real Kubernetes. The ensemble is upgraded, scaled and
//! damaged while clients write through its service, and no acknowledged write and no session may be
//! lost.
//!
//! `tests/e2e/kubernetes/cluster.sh` starts the cluster, and this program again on its node.

mod host;
mod phases;
mod release;

use std::env;
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use clap::{Args, ValueEnum};
use roo_testkit::servers::{empty_dir, output_of, roo_binary, root};
use roo_testkit::writers::{SessionMode, Writers};

use crate::minio::{Minio, PASSWORD, USER};
use crate::scenario::step;
use release::{Release, kubectl};

/// Arguments of `e2e kubernetes`.
#[derive(Args, Debug)]
pub(crate) struct KubernetesArgs {
    /// Run only these phases, after a new installation.
    phases: Vec<Phase>,
    /// The program `roo` to upgrade from [default: this build].
    #[arg(long, value_name = "PROGRAM")]
    old: Option<PathBuf>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Phase {
    /// Change the image, the leader first.
    Upgrade,
    /// Grow to five servers and shrink to three, twice.
    Scale,
    /// Turn TLS on.
    Tls,
    /// Delete the leader's pod with its volume.
    LostVolume,
    /// Restore the backup into a new release.
    Restore,
    /// Enlarge the volumes, uninstall the chart, and install it again.
    Reinstall,
    /// Grow another release from one server to three, and shrink it to two.
    Small,
}

/// The variable with the node's address, which is only set on the node.
const NODE: &str = "ROO_TEST_NODE";
/// A directory in the node's memory.
const DIR: &str = "/run/test";
const BACKUP: &str = "s3://bucket/zk";

/// Runs the test.
pub(crate) fn run(arguments: &KubernetesArgs) -> Result<()> {
    if let Ok(node) = env::var(NODE) {
        return on_node(arguments, node.parse()?).inspect_err(|_| release::print_diagnosis());
    }
    let before = host::state()?;
    let mut cluster = Command::new(script("cluster.sh"));
    cluster
        .arg(env::current_exe()?)
        .args(env::args_os().skip(1));
    let status = cluster.status().context("start cluster.sh")?;
    step("the host is unchanged", || host::compare(&before))?;
    ensure!(status.success(), "the test has failed: {status}");
    Ok(())
}

fn script(name: &str) -> PathBuf {
    root().join("tests/e2e/kubernetes").join(name)
}

fn on_node(arguments: &KubernetesArgs, node: IpAddr) -> Result<()> {
    let has = |phase| arguments.phases.is_empty() || arguments.phases.contains(&phase);
    step("prepare the cluster", || prepare(arguments.old.as_deref()))?;
    let storage = SocketAddr::new(node, 9000);
    let _minio = Minio::start(&Path::new(DIR).join("minio"), storage)?;
    let credentials = [
        ("AWS_ACCESS_KEY_ID", USER.to_owned()),
        ("AWS_SECRET_ACCESS_KEY", PASSWORD.to_owned()),
        ("AWS_ENDPOINT", format!("http://{storage}")),
    ];
    let zk = Release::new("zk", &credentials);
    let tag = if has(Phase::Upgrade) { "old" } else { "new" };
    let values = format!("image.tag={tag},config.backup.url={BACKUP}");
    step("install", || zk.install(&values))?;

    let modes = [SessionMode::Slow, SessionMode::Idle];
    let writes = Writers::run(&[zk.service()?], &modes, |writers| {
        let mut chosen = Phase::value_variants().iter().filter(|phase| has(**phase));
        chosen.try_for_each(|phase| match phase {
            Phase::Upgrade => phases::upgrade(&zk, writers),
            Phase::Scale => phases::scale(&zk, writers),
            Phase::Tls => phases::turn_on_tls(&zk, writers),
            Phase::LostVolume => phases::lose_volume(&zk, writers),
            // These come when the clients have stopped.
            Phase::Restore | Phase::Reinstall | Phase::Small => Ok(()),
        })
    })?;
    let last = writes.last_path().context("nothing was written")?;
    println!("{}", writes.verify(&zk.servers()?, None)?);

    if has(Phase::Restore) {
        let copy = Release::new("copy", &credentials);
        step("restore", || phases::restore(&zk, &copy, &last))?;
    }
    if has(Phase::Tls) {
        step("close port 2181", || phases::close_plaintext(&zk))?;
    }
    if has(Phase::Reinstall) {
        step("reinstall", || phases::reinstall(&zk, &last))?;
    }
    if has(Phase::Small) {
        let small = Release::new("small", &[]);
        step("one, three and two servers", || phases::scale_small(&small))?;
    }
    Ok(())
}

/// Removes what an earlier run has left in this cluster, and provides images and volumes.
fn prepare(old: Option<&Path>) -> Result<()> {
    let namespace = release::NAMESPACE;
    kubectl(&format!("delete namespace {namespace} --ignore-not-found"))?;
    kubectl("delete persistentvolumes --all")?;
    kubectl(&format!("create namespace {namespace}"))?;
    empty_dir(Path::new(DIR))?;
    let new = roo_binary();
    for (tag, program) in [("old", old.unwrap_or(&new)), ("new", &new)] {
        let mut image = Command::new(script("image.sh"));
        image.arg(format!("localhost/rookeeper:{tag}"));
        output_of(image.arg(program).arg("roo"))?;
    }
    // Five servers, one replacement, and three for each of the other releases.
    release::create_volumes(12)
}
