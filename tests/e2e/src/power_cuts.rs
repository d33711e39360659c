//! Cuts the power of a device with ext4 or XFS while a server writes to a filled log on it. No
//! acknowledged write may be lost, and Apache ZooKeeper must find the same data afterwards.

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::thread;

use anyhow::{Context as _, Result, ensure};
use roo_testkit::disk::volume::{Device, EXT4, Volume, XFS};
use roo_testkit::disk::{files_by_zxid, used_length};
use roo_testkit::servers::{Kind, Server, root};
use roo_testkit::session::Session;
use roo_testkit::wait::Wait;

const CUTS: usize = 8;
const CLIENTS: usize = 16;
const SETTINGS: &[&str] = &["forceSync=yes", "preAllocSize=1024", "snapCount=4000"];

pub(crate) fn run() -> Result<()> {
    for (name, mkfs) in [("ext4", EXT4), ("xfs", XFS)] {
        let dir = root().join("target/e2e/power-cuts").join(name);
        let (volume, data) = (Volume::new(&dir, Device::Cached, mkfs)?, dir.join("data"));
        let mut acknowledged = [0; CLIENTS];
        for _ in 0..CUTS {
            let server = start(Kind::Roo, &data, &acknowledged)?;
            let old_logs = files_by_zxid(&data, "log")?;
            thread::scope(|scope| {
                let address = server.address;
                for (client, last) in acknowledged.iter_mut().enumerate() {
                    scope.spawn(move || write(Session::open(address)?, client, last));
                }
                let is_filled = Wait::DEFAULT
                    .every_ms(100)
                    .until("a filled log is in use", || {
                        let log = files_by_zxid(&data, "log")?.pop().context("no log")?;
                        Ok(!old_logs.contains(&log)
                            && fs::metadata(&log)?.blocks() * 512
                                > used_length(&fs::read(&log)?) as u64 + (1 << 20))
                    });
                is_filled.and(volume.cut_power()).and(server.kill())
            })?;
            volume.reboot()?;
        }
        for kind in [Kind::Roo, Kind::Apache] {
            start(kind, &data, &acknowledged)?.stop()?;
        }
        println!(
            "{name}: {CUTS} power cuts lost none of {} writes",
            acknowledged.iter().sum::<u64>()
        );
    }
    Ok(())
}

/// Counts up in the client's node until the server fails.
fn write(mut session: Session, client: usize, acknowledged: &mut u64) -> Result<()> {
    loop {
        session.set(
            &format!("/{client}"),
            format!("{:3000}", *acknowledged + 1).as_bytes(),
        )?;
        *acknowledged += 1;
    }
}

/// Starts a server, and checks that it has each client's last acknowledged write, or the next one.
fn start(kind: Kind, data: &Path, acknowledged: &[u64]) -> Result<Server> {
    let server = Server::start(kind, data, SETTINGS)?;
    let mut session = Session::open(server.address)?;
    for (client, last) in acknowledged.iter().enumerate() {
        let path = format!("/{client}");
        session.try_create(&path, b"0")?;
        let found: u64 = String::from_utf8(session.get(&path)?)?.trim().parse()?;
        ensure!(
            [*last, last + 1].contains(&found),
            "{path} is {found}, but {last} was acknowledged"
        );
    }
    Ok(server)
}
