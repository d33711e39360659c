//! Loads and a hanging disk, whose causes the console must name, and what the console costs.

use std::fs;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::mpsc::{self, RecvTimeoutError, Sender};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use roo_testkit::cluster::{Cluster, Member};
use roo_testkit::servers::cpu_time;
use roo_testkit::session::Session;
use roo_testkit::wire::{self, op};

/// How often a load sends its requests.
const INTERVAL: Duration = Duration::from_millis(250);

/// A server's syncs hang while this file exists.
pub(super) fn stall_file(member: &Member) -> PathBuf {
    member.data_dir().with_extension("stall")
}

/// A load runs until its sender is dropped.
#[derive(Default)]
pub(super) struct Incidents {
    writes: Option<Sender<()>>,
    flood: Option<Sender<()>>,
    /// When a measurement began, and each server's CPU time then.
    measurement: Option<(Instant, Vec<Duration>)>,
}

impl Incidents {
    /// Returns whether this request of the browser's program is known. `other` is a follower, and not
    /// the server whose console is `shown`.
    pub(super) fn handle(
        &mut self,
        request: &str,
        cluster: &Cluster,
        (shown, other): (usize, usize),
    ) -> Result<bool> {
        // The console's own server has none of the load.
        let third = 3 - shown - other;
        if let Some(top) = request.strip_prefix("write to ") {
            let path = format!("{top}/queue");
            let requests = vec![(op::SET_DATA, wire::set(&path, b"1")); 2];
            self.writes = Some(start(cluster[third].address(), "writer", path, requests));
        } else if request == "flood the ensemble" {
            let path = "/config/flags".to_owned();
            let requests = vec![(op::GET_DATA, wire::read(&path)); 1000];
            self.flood = Some(start(cluster[other].address(), "flooder", path, requests));
        } else if request == "stop the load" {
            (self.writes, self.flood) = (None, None);
        } else if request == "let the disk of another server hang" {
            fs::write(stall_file(&cluster[other]), "")?;
        } else if request == "let the disk respond" {
            fs::remove_file(stall_file(&cluster[other]))?;
        } else if request == "begin to measure" {
            self.measurement = Some((Instant::now(), cpu_times(cluster)?));
        } else if let Some(what) = request.strip_prefix("print the CPU time of ") {
            let (began, before) = self.measurement.take().context("nothing is measured")?;
            let after = cpu_times(cluster)?;
            let [own, flooded, third] = [shown, other, third]
                .map(|at| 100.0 * (after[at] - before[at]).div_duration_f64(began.elapsed()));
            println!(
                "  {what}: {own:.2} % of a core on the console's server, {flooded:.2} % on the \
                 flood's, {third:.2} % on the third"
            );
        } else {
            return Ok(false);
        }
        Ok(true)
    }
}

fn cpu_times(cluster: &Cluster) -> Result<Vec<Duration>> {
    let members = cluster.members.iter();
    members
        .map(|member| cpu_time(member.running()?.pid()))
        .collect()
}

/// Creates a node and its parent, and keeps sending requests as a user.
fn start(
    server: SocketAddr,
    user: &'static str,
    path: String,
    requests: Vec<(i32, Vec<u8>)>,
) -> Sender<()> {
    let (sender, stopped) = mpsc::channel();
    let waits = move |time| stopped.recv_timeout(time) == Err(RecvTimeoutError::Timeout);
    thread::spawn(move || {
        let run = || -> Result<()> {
            let mut session = Session::open(server)?;
            session.auth("digest", &format!("{user}:secret"))?;
            session.ensure_node(path.rsplit_once('/').context("no parent")?.0)?;
            session.ensure_node(&path)?;
            loop {
                let began = Instant::now();
                for (xid, (op, body)) in (1..).zip(&requests) {
                    session.send(xid, *op, body)?;
                }
                for (xid, _) in (1..).zip(&requests) {
                    session.receive(xid)?;
                }
                if !waits(INTERVAL.saturating_sub(began.elapsed())) {
                    return session.close();
                }
            }
        };
        // A server closes its connections while it catches up, for example after its disk has hung.
        while let Err(error) = run() {
            println!("  the {user} connects again: {error:#}");
            if !waits(INTERVAL) {
                break;
            }
        }
    });
    sender
}
