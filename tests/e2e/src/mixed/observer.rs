//! `roo observe`: an observer that the ensemble doesn't list serves clients and saves a backup, while
//! leaders fail and it is restarted itself.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Instant;

use anyhow::{Context, Result, ensure};
use roo_testkit::servers::{Kind, Server, free_port, roo_binary};
use roo_testkit::session::Session;
use roo_testkit::writers::OUTAGE_WAIT;

use super::LOAD;
use crate::scenario::Ensemble;
use crate::scenario::digests;

/// Counts the writes through the observer.
const COUNTER: &str = "/counter";

struct Observer {
    data_dir: PathBuf,
    backup: PathBuf,
    port: u16,
    server: Server,
}

pub(super) fn scenario(ensemble: &mut Ensemble) -> Result<()> {
    if !has_apache(ensemble) {
        println!("skipped: an unlisted observer needs a member that runs Apache ZooKeeper");
        return Ok(());
    }
    let mut observer = Observer::start(ensemble)?;
    println!("ok {}", observer.introduction()?);
    let mut session = observer.open()?;
    session.create(COUNTER, b"0")?;
    session.close()?;
    let mut count = 0;
    ensemble.under_load(LOAD, |ensemble, load| {
        for candidate in ensemble.candidates() {
            let leader = ensemble.lead(candidate)?;
            let what = format!("{} leads and is killed", ensemble.name(leader));
            ensemble.step(&what, |ensemble| {
                observer.write(ensemble, &mut count)?;
                ensemble.cluster[leader].kill()?;
                let began = Instant::now();
                // Without a member that runs Apache ZooKeeper, the observer waits.
                if !has_apache(ensemble) {
                    ensemble.cluster[leader].restart()?;
                }
                observer.write(ensemble, &mut count)?;
                let pause = began.elapsed().as_millis();
                if !ensemble.cluster[leader].is_running() {
                    ensemble.cluster[leader].restart()?;
                }
                ensemble.settle()?;
                load.await_writes()?;
                Ok(format!(", the observer writes again after {pause} ms"))
            })?;
        }
        Ok(())
    })?;
    let observer = observer.restart(ensemble)?;
    observer.write(ensemble, &mut count)?;
    println!("ok the observer is killed and comes back");
    observer.await_backup(count)?;
    println!("ok the observer has saved a backup");
    let mut all = ensemble.cluster.addresses();
    all.push(observer.server.address);
    // Earlier digests may be those of a fuzzy snapshot.
    let since = ensemble.record_digest(observer.open()?, "/observed-digests")?;
    digests::agree(&all, since)
}

fn has_apache(ensemble: &Ensemble) -> bool {
    ensemble.cluster.running().any(|it| !it.is_ours())
}

impl Observer {
    fn start(ensemble: &Ensemble) -> Result<Self> {
        let dir = &ensemble.dir;
        let (data_dir, backup) = (dir.join("observer"), dir.join("backup"));
        let port = free_port()?;
        let mut observer = Self {
            server: launch(ensemble, &data_dir, &backup, port)?,
            data_dir,
            backup,
            port,
        };
        observer.server.await_word("srvr", "Mode: observer\n")?;
        Ok(observer)
    }

    /// Kills the observer and starts it with the same command.
    fn restart(self, ensemble: &Ensemble) -> Result<Self> {
        self.server.kill()?;
        let mut server = launch(ensemble, &self.data_dir, &self.backup, self.port)?;
        server.await_word("srvr", "Mode: observer\n")?;
        Ok(Self { server, ..self })
    }

    /// What the observer has said at its first start.
    fn introduction(&mut self) -> Result<String> {
        self.server
            .await_line(&["Server ", " observes the ensemble of servers "])
    }

    /// Opens a session as soon as the observer serves.
    fn open(&self) -> Result<Session> {
        Session::open_soon(self.server.address).context("the observer serves nobody")
    }

    /// Writes through the observer, and reads the new value from every server. The connection ends
    /// when the observer loses its leader.
    fn write(&self, ensemble: &Ensemble, count: &mut u32) -> Result<()> {
        *count += 1;
        let text = count.to_string();
        let session = OUTAGE_WAIT.poll("the observer accepts a write", || {
            let mut session = self.open()?;
            Ok(session.set(COUNTER, text.as_bytes()).map(|_| session))
        })?;
        session.close()?;
        let running = ensemble
            .servers()
            .filter(|it| ensemble.cluster[*it].is_running());
        for server in running {
            let mut session = ensemble.open(server)?;
            session.sync()?;
            let found = session.get(COUNTER)?;
            ensure!(
                found == text.as_bytes(),
                "{} lacks a write",
                ensemble.name(server)
            );
            session.close()?;
        }
        Ok(())
    }

    /// Waits until the last write is in the backup.
    fn await_backup(&self, count: u32) -> Result<()> {
        let wanted = format!("\"{count}\"");
        let mut command = Command::new(roo_binary());
        command
            .args(["backup", "show"])
            .arg(&self.backup)
            .arg(COUNTER);
        OUTAGE_WAIT.poll("the backup has the last write", || {
            let shown = command.output()?;
            let has_it = String::from_utf8_lossy(&shown.stdout).contains(&wanted);
            Ok(has_it.then_some(()).ok_or(format!("it has {shown:?}")))
        })
    }
}

/// Runs `roo observe` with the address of one server.
fn launch(ensemble: &Ensemble, data_dir: &Path, backup: &Path, port: u16) -> Result<Server> {
    let mut command = Command::new(roo_binary());
    command
        .arg("observe")
        .arg(ensemble.cluster[0].address().to_string());
    command.arg("--data-dir").arg(data_dir);
    command.args(["--client-port", &port.to_string()]);
    command.args([
        "-DclientPortAddress=127.0.0.1",
        "-Dadmin.enableServer=false",
    ]);
    command.args(["-D4lw.commands.whitelist=*"]);
    command.arg(format!("-Dbackup.url={}", backup.display()));
    Server::run(command, Kind::Roo, data_dir, port)
}
