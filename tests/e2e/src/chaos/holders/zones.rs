//! The holders. Each server has a *zone* with one holder of each kind, whose connections can be
//! stalled together with the server's links.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::Duration;

use anyhow::Result;
use roo_testkit::cluster::Cluster;
use roo_testkit::process::Process;
use roo_testkit::proxy::Proxy;
use roo_testkit::random::Random;
use roo_testkit::servers::{hosts, output_of, pause, roo_binary, root};
use rustix::process::{Pid, Signal, kill_process};

use crate::scenario::Ensemble;

/// The files with the output of the holders of the lock, and of the leadership.
pub(super) const RECORDS: [&str; 2] = ["lock.out", "leader.out"];

/// While this file exists, the holder of the lock keeps working.
pub(super) const BUSY: &str = "busy";

/// The file with the zone of the lock's last holder.
const HOLDER: &str = "holder";

/// Shell scripts that run `$WORK` in the ways in which real ones start their work.
const SCRIPTS: [&str; 5] = [
    r#"eval "$WORK""#,
    r#"trap '' TERM; eval "$WORK""#,
    r#"timeout 1h sh -c "$WORK""#,
    r#"sh -c "$WORK" & exit 0"#,
    r#"(setsid sh -c "trap '' TERM; $WORK" &)"#,
];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    Lock,
    Elect,
    /// The program `leader` of the book.
    Example,
}

struct Holder {
    kind: Kind,
    zone: usize,
    /// The connection string.
    servers: String,
    process: Option<Process>,
}

/// The holders, which are started again when they have ended.
struct Holders {
    all: Vec<Holder>,
    dir: PathBuf,
    /// The range of their session timeouts, in ms.
    timeouts: (u64, u64),
    random: Random,
    /// Why a holder couldn't be started.
    error: Option<anyhow::Error>,
}

pub(super) struct Zones {
    holders: Arc<Mutex<Holders>>,
    /// For each zone, its proxy to each server.
    proxies: Vec<Vec<Proxy>>,
    /// The connection string without proxies.
    servers: String,
}

impl Zones {
    pub(super) fn start(
        cluster: &Cluster,
        dir: &Path,
        timeouts: (u64, u64),
        random: Random,
    ) -> Result<Self> {
        let (mut all, mut proxies) = (Vec::new(), Vec::new());
        for zone in 0..cluster.size() {
            let own = cluster.addresses().into_iter().map(Proxy::start);
            let own = own.collect::<Result<Vec<_>, _>>()?;
            let servers = hosts(&Vec::from_iter(own.iter().map(|it| it.address)));
            all.extend([Kind::Lock, Kind::Elect, Kind::Example].map(|kind| Holder {
                kind,
                zone,
                servers: servers.clone(),
                process: None,
            }));
            proxies.push(own);
        }
        let holders = Arc::new(Mutex::new(Holders {
            all,
            dir: dir.to_owned(),
            timeouts,
            random,
            error: None,
        }));
        lock(&holders).restart()?;
        let weak = Arc::downgrade(&holders);
        thread::spawn(move || {
            while let Some(holders) = weak.upgrade() {
                let mut holders = lock(&holders);
                holders.error = holders.restart().err().or(holders.error.take());
                drop(holders);
                pause(Duration::from_millis(5));
            }
        });
        Ok(Self {
            holders,
            proxies,
            servers: hosts(&cluster.addresses()),
        })
    }

    pub(super) fn path(&self, name: &str) -> PathBuf {
        lock(&self.holders).dir.join(name)
    }

    /// The zone of the lock's last holder.
    pub(super) fn of_holder(&self) -> Option<usize> {
        fs::read_to_string(self.path(HOLDER))
            .ok()?
            .trim()
            .parse()
            .ok()
    }

    /// Separates a zone from the others for some time. Its clients still reach its server.
    pub(super) fn cut_off(
        &self,
        ensemble: &mut Ensemble,
        zone: usize,
        time: Duration,
    ) -> Result<()> {
        let crosses = |from: usize, to: usize| (from == zone) != (to == zone);
        ensemble.cluster.around(zone).for_each(Proxy::stall);
        for (from, proxies) in self.proxies.iter().enumerate() {
            let proxies = proxies
                .iter()
                .enumerate()
                .filter(|(to, _)| crosses(from, *to));
            proxies.for_each(|(_, proxy)| proxy.stall());
        }
        pause(time);
        self.proxies.iter().flatten().for_each(Proxy::open);
        ensemble.heal()
    }

    /// Sends a signal to the commands in the zone of the lock's holder, and CONT after some time.
    pub(super) fn signal(&self, signal: Signal, time: Duration) -> Result<()> {
        let zone = self.of_holder().unwrap_or(0);
        let send = |signal| {
            // With the mutex, no process is reaped, so its id can't have been reused.
            let holders = lock(&self.holders);
            let commands = holders
                .all
                .iter()
                .filter(|it| it.zone == zone && it.kind != Kind::Example);
            let mut processes = commands.filter_map(|it| it.process.as_ref());
            processes.try_for_each(|it| kill_process(Pid::from_child(it), signal))
        };
        send(signal)?;
        pause(time);
        Ok(send(Signal::CONT)?)
    }

    pub(super) fn ask_to_hand_over(&self) {
        let mut command = Command::new(roo_binary());
        // This fails while there is no leader.
        let _ = output_of(command.args(["-s", &self.servers, "elect", "/leader", "--hand-over"]));
    }

    /// The lines in which holders say that they had to stop.
    pub(super) fn stops(&self) -> Result<Vec<String>> {
        if let Some(error) = lock(&self.holders).error.take() {
            return Err(error);
        }
        let is_stop = |line: &&str| {
            ["the program was", "starting again: hold"]
                .iter()
                .any(|it| line.contains(it))
        };
        let mut stops = Vec::new();
        for name in RECORDS {
            let text = fs::read_to_string(self.path(name))?;
            stops.extend(text.lines().filter(is_stop).map(str::to_owned));
        }
        Ok(stops)
    }
}

fn lock(holders: &Mutex<Holders>) -> MutexGuard<'_, Holders> {
    holders.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Holders {
    fn restart(&mut self) -> Result<()> {
        for holder in &mut self.all {
            if let Some(process) = &mut holder.process
                && process.try_wait()?.is_none()
            {
                continue;
            }
            holder.process = None;
            let mut command = holder.command(&mut self.random, self.timeouts);
            command
                .env("ROO_SERVERS", &holder.servers)
                .current_dir(&self.dir);
            let output = self
                .dir
                .join(RECORDS[usize::from(holder.kind != Kind::Lock)]);
            holder.process = Some(Process::spawn_logged(&mut command, &output)?);
        }
        Ok(())
    }
}

impl Holder {
    fn command(&self, random: &mut Random, timeouts: (u64, u64)) -> Command {
        const RECORD: &str = "echo working in term $TOKEN";
        let mut command = Command::new(roo_binary());
        let work = match self.kind {
            Kind::Example => return Command::new(root().join("target/debug/leader")),
            Kind::Lock => {
                command.args(["lock", "/lock"]);
                let zone = self.zone;
                format!(
                    "echo {zone} > {HOLDER}; while {RECORD}; [ -e {BUSY} ]; do sleep 0.02; done"
                )
            }
            Kind::Elect => {
                command.args(["elect", "/leader", "--again", "--pause=10ms"]);
                format!("while {RECORD}; do sleep 0.02; done")
            }
        };
        let timeout = random.between(timeouts.0, timeouts.1);
        command.arg(format!("--session-timeout={timeout}ms"));
        if random.one_in(2) {
            command.arg(format!("--grace={}ms", random.between(0, timeout / 6)));
        }
        command.args([
            "--fencing-env=TOKEN",
            "--",
            "sh",
            "-c",
            random.pick(&SCRIPTS),
        ]);
        command.env("WORK", work);
        command
    }
}
