//! `e2e upgrade`: the servers of a running ensemble are replaced by those of another build one by
//! one, and back again, while clients write. No acknowledged write and no session may be lost.
//! If the builds can't talk to each other, all servers are upgraded at once instead.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::Result;
use clap::Args;
use roo_testkit::cluster::Cluster;
use roo_testkit::servers::Kind;

use crate::scenario::{in_work_dir, step, while_writing};

/// Arguments of `e2e upgrade`.
#[derive(Args, Debug)]
pub(crate) struct UpgradeArgs {
    /// The program `roo` of the other build, usually of the previous version.
    #[arg(long, value_name = "PROGRAM")]
    old: PathBuf,
    /// The number of servers.
    #[arg(long, default_value_t = 3)]
    servers: usize,
    /// The other build has an older major version of the peer protocol: check that
    /// it's rejected, and then upgrade all servers at once.
    #[arg(long)]
    incompatible: bool,
}

/// Runs the test.
pub(crate) fn run(arguments: &UpgradeArgs) -> Result<()> {
    // There is only one, so it may stay in memory.
    let old: &'static Path = Box::leak(fs::canonicalize(&arguments.old)?.into_boxed_path());
    let old = Kind::OtherRoo(old);
    in_work_dir("upgrade", |dir| {
        let cluster = Cluster::builder(dir).servers(old, arguments.servers);
        while_writing(cluster.start()?, |cluster| {
            if arguments.incompatible {
                step("one server is rejected", || replace_one(cluster))?;
                return step("all at once", || replace_at_once(cluster));
            }
            step("to this build", || replace_all(cluster, Kind::Roo))?;
            step("back", || replace_all(cluster, old))
        })
    })
}

fn replace_all(cluster: &mut Cluster, kind: Kind) -> Result<()> {
    for server in 0..cluster.size() {
        cluster[server].replace(kind)?;
        cluster.await_ready()?;
    }
    Ok(())
}

fn replace_one(cluster: &mut Cluster) -> Result<()> {
    cluster[0].replace(Kind::Roo)?;
    let advice = ["of the peer protocol", "upgrade it"];
    cluster[0].server()?.await_line(&advice)?;
    Ok(())
}

fn replace_at_once(cluster: &mut Cluster) -> Result<()> {
    for member in &mut cluster.members {
        member.stop()?;
    }
    for member in &mut cluster.members {
        member.replace(Kind::Roo)?;
    }
    cluster.await_ready()
}
