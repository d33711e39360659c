//! Runs one cell: writes a history, causes the fault, and reads from every server that serves.

use std::fmt;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use roo_testkit::cluster::{Cluster, Member};
use roo_testkit::disk::{copy_dir, files_by_zxid};
use roo_testkit::servers::Kind;
use roo_testkit::session::Session;
use roo_testkit::wait::{WAIT_TIMEOUT, Wait, wait_until};

use super::cell::{Cell, Fault};
use super::damage::{Age, InjectedFault, inject};
use crate::scenario::Ledger;

/// Long sessions don't expire meanwhile, so each log ends with an acknowledged write.
const LINES: &[&str] = &["tickTime=500", "maxSessionTimeout=60000", "preAllocSize=64"];

/// The server that takes no part in the first epoch, and is the one that may be behind.
const THIRD: usize = 2;

/// With this `snapCount`, a server takes a snapshot after at most as many writes.
const FREQUENT: usize = 40;
/// With this one, it takes none.
const NEVER: usize = 100_000;

/// So many writes fill more than a block of the log.
const BATCH: usize = 8;

/// How long a server that has a reason to wait is watched, in case it serves all the same: two
/// ticks, in which it repeats its vote several times.
const GRACE: Duration = Duration::from_secs(1);

/// What our server logs when the servers that run might lack a write.
const WAITING: &str = "the ensemble waits";

/// What Apache's server logs when it fails to lead or to follow, and how often it may do so in a row.
const FAILED_ATTEMPT: [&str; 2] = ["Exception when following", "Unexpected exception"];
const ATTEMPTS: usize = 10;

/// The result of a cell, the best first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Outcome {
    /// All servers end up serving all acknowledged writes, also after another restart.
    Correct,
    /// The damaged server ends, or fails to join again and again.
    NeedsOperator,
    /// A server has served a tree without an acknowledged write.
    WrongData,
    /// In the end, even the intact server that had all acknowledged writes lacks one.
    LostWrite,
}

impl fmt::Display for Outcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Correct => "correct",
            Self::NeedsOperator => "needs an operator",
            Self::WrongData => "serves wrong data",
            Self::LostWrite => "loses an acknowledged write",
        })
    }
}

/// What a server does after a start.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    /// It serves. The number counts the acknowledged writes that are missing or wrong.
    Serves {
        wrong: usize,
    },
    Waits,
    Ended,
    /// It runs, but can't join the others.
    Stuck,
}

pub(super) struct Trial {
    cell: Cell,
    cluster: Cluster,
    ledger: Ledger,
    outcome: Outcome,
    /// What was seen, for the report.
    events: Vec<String>,
}

fn failed_attempts(member: &Member) -> usize {
    let log = member.output();
    let count = |text| log.matches(text).count();
    FAILED_ATTEMPT.into_iter().map(count).sum()
}

impl Trial {
    pub(super) fn new(kind: Kind, cell: Cell, dir: &Path) -> Result<Self> {
        Ok(Self {
            cell,
            cluster: Cluster::builder(dir)
                .servers(kind, 3)
                .settings(LINES)
                .prepare()?,
            ledger: Ledger::default(),
            outcome: Outcome::Correct,
            events: Vec::new(),
        })
    }

    /// Returns the outcome, and what the servers did.
    pub(super) fn run(mut self, library: &Path) -> Result<(Outcome, String)> {
        self.first_epoch().context("in the first epoch")?;
        let (victim, intact) = self.second_epoch().context("in the second epoch")?;
        let fault = inject(self.cell, &self.cluster[victim], library)?;
        self.start_damaged(victim, &fault)?;
        if self.cell.situation.is_behind {
            self.cluster[intact].restart()?;
        }
        let mut state = self.await_repair(victim, &fault)?;
        self.note("then", state);
        if matches!(state, State::Serves { .. }) {
            self.check(intact)?;
            self.cluster[victim].kill()?;
            self.cluster[victim].restart_with(&fault.environment)?;
            state = self.observe(victim, |_| false)?;
            self.note("after a restart", state);
        }
        if !matches!(state, State::Serves { .. }) {
            self.outcome = self.outcome.max(Outcome::NeedsOperator);
            self.cluster[victim].kill()?;
        }
        self.check(THIRD)?;
        if self.check(intact)? > 0 {
            self.outcome = Outcome::LostWrite;
        }
        Ok((self.outcome, self.events.join(", ")))
    }

    fn launch(&mut self, servers: &[usize], snap_count: usize) -> Result<()> {
        for server in servers {
            self.cluster[*server].launch(&[&format!("snapCount={snap_count}")])?;
        }
        self.cluster.await_ready()
    }

    /// Kills servers at the same moment, so that none reacts to the end of another.
    fn kill(&mut self, servers: &[usize]) -> Result<()> {
        for server in servers {
            self.cluster[*server].freeze()?;
        }
        let kill = |server: &usize| self.cluster[*server].kill();
        servers.iter().try_for_each(kill)
    }

    fn session(&self, server: usize) -> Result<Session> {
        Session::open(self.cluster[server].address())
    }

    fn write(&mut self, session: &mut Session, count: usize) -> Result<()> {
        (0..count).try_for_each(|_| self.ledger.write(session))
    }

    /// Waits until a server's log has the last write, which a quorum of others may have acknowledged.
    fn await_logged(&self, server: usize) -> Result<()> {
        let last = Ledger::value(self.ledger.acknowledged.last().context("no write")?);
        let has_it = |log: Vec<u8>| log.windows(last.len()).any(|bytes| bytes == last);
        wait_until("the last write is logged", || {
            let newest = files_by_zxid(self.cluster[server].data_dir(), "log")?.pop();
            Ok(newest.map(fs::read).transpose()?.is_some_and(has_it))
        })
    }

    /// Copies the directories of the first two servers, each while its process is stopped.
    fn copy(&mut self, age: Age) -> Result<()> {
        for member in &mut self.cluster.members[..THIRD] {
            member.freeze()?;
            copy_dir(member.data_dir(), &age.copy_of(member.data_dir()))?;
            member.thaw()?;
        }
        Ok(())
    }

    /// The logs or snapshots of the first two servers.
    fn files(&self, kind: &str) -> Result<Vec<Vec<PathBuf>>> {
        let files = |member: &Member| files_by_zxid(member.data_dir(), kind);
        self.cluster.members[..THIRD].iter().map(files).collect()
    }

    /// Leaves two servers with three snapshots or more, and a log that has grown since the last
    /// snapshot and the copy.
    fn first_epoch(&mut self) -> Result<()> {
        self.launch(&[0, 1], FREQUENT)?;
        let mut session = Session::open_soon(self.cluster[0].address())?;
        let began = Instant::now();
        while began.elapsed() < WAIT_TIMEOUT {
            let before = self.files("log")?;
            let has_snapshots = self.files("snapshot")?.iter().all(|all| all.len() >= 3);
            if has_snapshots {
                self.copy(Age::PreviousEpoch)?;
            }
            self.write(&mut session, BATCH)?;
            if has_snapshots && before == self.files("log")? {
                return self.kill(&[0, 1]);
            }
        }
        bail!("the servers take too few or too many snapshots")
    }

    /// Writes a new log, and ends with the situation of the cell. Returns the server that gets the
    /// fault, which isn't running, and the intact one that has all writes.
    fn second_epoch(&mut self) -> Result<(usize, usize)> {
        self.launch(&[0, 1], NEVER)?;
        self.launch(&[THIRD], NEVER)?;
        let leader = self.cluster.await_leader()?;
        ensure!(leader != THIRD, "the leader has changed");
        let follower = 1 - leader;
        let (victim, intact) = if self.cell.situation.was_leader {
            (leader, follower)
        } else {
            (follower, leader)
        };
        let mut session = self.session(leader)?;
        self.write(&mut session, BATCH)?;
        self.await_logged(victim)?;
        self.copy(Age::Recent)?;
        if self.cell.situation.is_behind {
            self.kill(&[THIRD])?;
            self.write(&mut session, BATCH)?;
            self.kill(&[victim, intact])?;
            self.cluster[THIRD].restart()?;
            let third = self.cluster[THIRD].server()?;
            third.await_word("ruok", "imok")?;
        } else {
            self.write(&mut session, BATCH)?;
            self.await_logged(victim)?;
            self.kill(&[victim])?;
            ensure!(self.check(intact)? == 0, "a write is lost without a fault");
        }
        Ok((victim, intact))
    }

    /// Starts the damaged server. If it serves, it gets enough writes for a snapshot.
    fn start_damaged(&mut self, victim: usize, fault: &InjectedFault) -> Result<()> {
        let member = &mut self.cluster[victim];
        member.configure(&[&format!("snapCount={FREQUENT}")])?;
        member.restart_with(&fault.environment)?;
        let is_behind = self.cell.situation.is_behind;
        let may_wait = |member: &Member| {
            fault.has_failed_a_write() || (is_behind && member.output().contains(WAITING))
        };
        let state = self.observe(victim, may_wait)?;
        self.note("at first", state);
        if let State::Serves { .. } = state
            && let Ok(mut session) = self.session(victim)
        {
            let is_full = self.cell.fault == Fault::FullDisk;
            // The fault may interrupt the writes; only acknowledged ones count.
            let _ = self.write(&mut session, if is_full { 2 * FREQUENT } else { 1 });
        }
        Ok(())
    }

    /// Observes the damaged server when all others run. A full disk gets room first, and a server
    /// that it has ended is started again, as a service manager would do.
    fn await_repair(&mut self, victim: usize, fault: &InjectedFault) -> Result<State> {
        if self.cell.fault != Fault::FullDisk {
            return self.observe(victim, |_| false);
        }
        fault.free_space()?;
        if !fault.has_failed_a_write() {
            self.events.push("no write failed".to_owned());
        }
        if self.observe(victim, |_| false)? == State::Ended {
            self.cluster[victim].kill()?;
            self.cluster[victim].restart()?;
        }
        self.observe(victim, |_| false)
    }

    fn note(&mut self, when: &str, state: State) {
        let what = match state {
            State::Serves { wrong: 0 } => "serves".to_owned(),
            State::Serves { wrong } => {
                format!("lacks {wrong} of {}", self.ledger.acknowledged.len())
            }
            State::Waits => "waits".to_owned(),
            State::Ended => "has ended".to_owned(),
            State::Stuck => "can't join".to_owned(),
        };
        self.events.push(format!("{when} {what}"));
    }

    /// Waits until an intact server serves, and returns how many writes it lacks.
    fn check(&mut self, server: usize) -> Result<usize> {
        let began = Instant::now();
        loop {
            match self.observe(server, |_| false)? {
                State::Serves { wrong } => return Ok(wrong),
                // The damaged server may have caused that.
                State::Stuck if began.elapsed() < WAIT_TIMEOUT => {}
                state => bail!("the intact server {} doesn't serve: {state:?}", server + 1),
            }
        }
    }

    /// Waits until a server serves or clearly doesn't, and records wrong data.
    fn observe(&mut self, server: usize, may_wait: impl Fn(&Member) -> bool) -> Result<State> {
        let attempts = failed_attempts(&self.cluster[server]);
        let mut waiting_since = None;
        let events = self.events.join(", ");
        let what = format!("server {} serves or ends, after: {events}", server + 1);
        Wait::DEFAULT.every_ms(100).until_some(&what, || {
            if let Ok(wrong) = self.count_wrong(server) {
                if wrong > 0 {
                    self.outcome = self.outcome.max(Outcome::WrongData);
                }
                return Ok(Some(State::Serves { wrong }));
            }
            let member = &mut self.cluster[server];
            if member.server()?.ended()?.is_some() {
                return Ok(Some(State::Ended));
            }
            if may_wait(member) && waiting_since.get_or_insert_with(Instant::now).elapsed() > GRACE
            {
                return Ok(Some(State::Waits));
            }
            Ok((failed_attempts(member) >= attempts + ATTEMPTS).then_some(State::Stuck))
        })
    }

    /// Reads all acknowledged nodes from a server. Fails if it doesn't serve.
    fn count_wrong(&self, server: usize) -> Result<usize> {
        let mode = self.cluster[server].mode();
        ensure!(mode.is_some(), "it doesn't serve");
        Ok(self.ledger.lost_at(self.cluster[server].address())?.len())
    }
}
