//! `e2e backup`: an ensemble saves its changes in MinIO while clients write. Servers and the
//! storage are killed, and their disks are full for a while. In the end, the backup must have every
//! change, and the digests in it must match.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result};
use clap::Args;
use roo_testkit::cluster::Cluster;
use roo_testkit::servers::{free_address, output_of, pause, roo_binary};
use roo_testkit::wait::Wait;
use roo_testkit::writers::{SessionMode, Writers};

use crate::minio::{Minio, PASSWORD, USER};
use crate::scenario::{in_work_dir, step};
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
    in_work_dir("backup", |dir| run_in(dir, arguments.rounds))
}

fn run_in(dir: &Path, rounds: u32) -> Result<()> {
    let mut cluster = Cluster::builder(dir).prepare()?;
    // A server and the storage have small disks of their own.
    let small = SmallDisk::mount(cluster[0].data_dir(), 300 << 20).ok();
    let store_dir = dir.join("minio");
    let store_disk = SmallDisk::mount(&store_dir, 300 << 20).ok();
    if small.is_none() || store_disk.is_none() {
        println!("full disks are left out: this user can't mount file systems");
    }
    let store = Minio::start(&store_dir, free_address()?)?;
    let credentials = dir.join("credentials");
    let endpoint = format!("http://{}", store.address);
    let text = format!(
        "AWS_ACCESS_KEY_ID={USER}\nAWS_SECRET_ACCESS_KEY={PASSWORD}\nAWS_ENDPOINT={endpoint}\n"
    );
    fs::write(&credentials, text)?;
    let file = format!("backup.credentialsFile={}", credentials.display());
    let url = format!("backup.url={URL}");
    let lines = [
        &url,
        &file,
        "backup.intervalMs=200",
        "snapCount=5000",
        "preAllocSize=1024",
    ];
    cluster.launch(&lines)?;
    cluster.await_ready()?;
    let mut fixture = Fixture {
        cluster,
        store,
        credentials,
        small,
        store_disk,
    };
    fixture.run_scenario(rounds)
}

struct Fixture {
    cluster: Cluster,
    store: Minio,
    credentials: PathBuf,
    small: Option<SmallDisk>,
    store_disk: Option<SmallDisk>,
}

impl Fixture {
    fn run_scenario(&mut self, rounds: u32) -> Result<()> {
        let servers = self.cluster.addresses();
        let faults = |_: &Writers| (0..rounds).try_for_each(|_| self.faults());
        let writes = Writers::run(&servers, &[SessionMode::ShortLived], faults)?;
        let last = writes.last_path().context("nothing was written")?;
        let show = || self.roo(&["backup", "show", URL, &last]);
        let what = "the backup has the last write";
        step(what, || Wait::DEFAULT.every_ms(200).until_ok(what, show))?;
        println!("{}", writes.verify(&servers, None)?);
        self.roo(&["backup", "check", URL])?;
        self.roo(&["backup", "diff", URL, "--server", &servers[1].to_string()])
    }

    fn faults(&mut self) -> Result<()> {
        for index in 0..self.cluster.size() {
            self.cluster[index].kill()?;
            pause(FAULT);
            self.cluster[index].restart()?;
            self.cluster.await_ready()?;
        }
        println!("ok every server was killed");
        self.store.process.kill()?;
        pause(FAULT);
        self.store = Minio::start(&self.store.dir, self.store.address)?;
        println!("ok the storage was killed");
        if let Some(disk) = &self.store_disk {
            let full = disk.fill()?;
            pause(FAULT);
            fs::remove_file(full)?;
            println!("ok the storage's disk was full");
        }
        if let Some(disk) = &self.small {
            let full = disk.fill()?;
            let server = &mut self.cluster[0];
            // It may survive, if it doesn't need more space meanwhile.
            let has_ended = || server.server()?.ended();
            let _ = Wait::at_most(2 * FAULT).until_some("the server ends", has_ended);
            fs::remove_file(full)?;
            server.kill()?;
            server.restart()?;
            self.cluster.await_ready()?;
            println!("ok a server's disk was full");
        }
        Ok(())
    }

    /// Runs a command on the backup; it must succeed.
    fn roo(&self, arguments: &[&str]) -> Result<()> {
        let mut roo = Command::new(roo_binary());
        let roo = roo.args(arguments).arg("--credentials");
        output_of(roo.arg(&self.credentials)).map(drop)
    }
}
