//! `e2e backup`: an ensemble saves its changes in MinIO while clients write. Servers and the
//! storage are killed, and their disks are full for a while. In the end, the backup must have every
//! change, and the digests in it must match.

use std::fs;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result};
use clap::Args;
use roo_testkit::cluster::Cluster;
use roo_testkit::servers::{free_address, output_of, pause, roo_binary};
use roo_testkit::wait::Wait;
use roo_testkit::writers::SessionMode;

use crate::minio::{Minio, PASSWORD, USER};
use crate::scenario::{AllowedErrors, Ensemble, Scenario, in_work_dir, step};
use crate::small_disk::SmallDisk;

/// Arguments of `e2e backup`.
#[derive(Args, Debug)]
pub(crate) struct BackupArgs {
    /// How often to repeat all faults
    #[arg(long, default_value_t = 1)]
    rounds: u32,
}

const URL: &str = "s3://bucket/zk";
/// How long a fault lasts.
const FAULT: Duration = Duration::from_secs(2);

/// Runs the test.
pub(crate) fn run(arguments: &BackupArgs) -> Result<()> {
    let lines = [
        "backup.intervalMs=200",
        "snapCount=5000",
        "preAllocSize=1024",
    ];
    let scenario = Scenario::new()
        .settings(&lines)
        .allow(AllowedErrors::AllButPanics);
    in_work_dir("backup", |dir| {
        // A server and the storage have small disks of their own, which must outlive them.
        let mut disks = Vec::new();
        scenario.stopped().run_in(dir, |ensemble| {
            for path in [ensemble.cluster[0].data_dir(), &dir.join("minio")] {
                disks.extend(SmallDisk::mount(path, 300 << 20).ok());
            }
            back_up(ensemble, &disks, arguments.rounds)
        })
    })
}

fn back_up(ensemble: &mut Ensemble, disks: &[SmallDisk], rounds: u32) -> Result<()> {
    let mut store = Minio::start(&ensemble.dir.join("minio"), free_address()?)?;
    let credentials = ensemble.dir.join("credentials");
    let endpoint = format!("http://{}", store.address);
    let text = format!(
        "AWS_ACCESS_KEY_ID={USER}\nAWS_SECRET_ACCESS_KEY={PASSWORD}\nAWS_ENDPOINT={endpoint}\n"
    );
    fs::write(&credentials, text)?;
    let file = format!("backup.credentialsFile={}", credentials.display());
    ensemble
        .cluster
        .launch(&[&format!("backup.url={URL}"), &file])?;
    ensemble.cluster.await_ready()?;
    ensemble.under_load(&[SessionMode::ShortLived], |it, _| {
        (0..rounds).try_for_each(|_| faults(&mut it.cluster, &mut store, disks))
    })?;
    ensemble.write_at(&[0])?;
    let last = ensemble.ledger.acknowledged.last().context("no write")?;
    let backup = |command: &str, rest: &[&str]| {
        let mut roo = Command::new(roo_binary());
        roo.args(["backup", command, URL]).args(rest);
        output_of(roo.arg("--credentials").arg(&credentials)).map(drop)
    };
    let show = || backup("show", &[&format!("/{last}")]);
    let what = "the backup has the last write";
    step(what, || Wait::DEFAULT.every_ms(200).until_ok(what, show))?;
    backup("check", &[])?;
    backup(
        "diff",
        &["--server", &ensemble.cluster[1].address().to_string()],
    )
}

fn faults(cluster: &mut Cluster, store: &mut Minio, disks: &[SmallDisk]) -> Result<()> {
    for index in 0..cluster.size() {
        cluster[index].kill()?;
        pause(FAULT);
        cluster[index].restart()?;
        cluster.await_ready()?;
    }
    println!("ok every server was killed");
    store.process.kill()?;
    pause(FAULT);
    *store = Minio::start(&store.dir, store.address)?;
    println!("ok the storage was killed");
    let [server_disk, store_disk] = disks else {
        println!("full disks are left out: this user can't mount file systems");
        return Ok(());
    };
    let full = store_disk.fill()?;
    pause(FAULT);
    fs::remove_file(full)?;
    println!("ok the storage's disk was full");
    let (full, server) = (server_disk.fill()?, &mut cluster[0]);
    // It may survive, if it doesn't need more space meanwhile.
    let _ = Wait::at_most(2 * FAULT).until_some("the server ends", || server.server()?.ended());
    fs::remove_file(full)?;
    server.kill()?;
    server.restart()?;
    println!("ok a server's disk was full");
    cluster.await_ready()
}
