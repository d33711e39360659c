//! The `storm` workload: many sessions watch a node's children, and list them again after each
//! event, while a writer keeps creating and deleting one child. With `--watch-data`, they watch the
//! node's data instead. The reported latencies are those of a bystander: an unrelated client that
//! writes and reads another node.
//!
//! The watchers share one thread, and the writer and the bystander each have their own. The last
//! change makes the list two children longer than it was at first. So a watcher only needs the
//! length in the first four bytes of a reply to know that it's up to date, even if it runs in
//! another process (`storm-watchers`).

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::{Result, anyhow, ensure};

use super::clock::{self, now_ns};
use super::connection::{Message, REPLY_TIMEOUT};
use super::report::Report;
use super::sessions::{SessionPool, Targets};
use super::setup::SetupSession;
use super::tally::{Tally, TallyOptions};
use super::wire::{Mode, NO_NODE, NODE_EXISTS, Template, Watch, jute_len, op};
use super::workload::{Layout, Workload, value};
use super::{Bench, SECONDS_DEFAULT};

const CHANGES_PER_SECOND: f64 = 20.0;
const BYSTANDER_PAUSE_NS: u64 = 5_000_000;
/// Each tick checks a share of the watchers, so that every watcher is checked once a second. A
/// watcher that has lost its connection thus reconnects within a second, as Java's clients do.
const TICKS_PER_SECOND: usize = 20;
const TICK: Duration = Duration::from_millis(50);

/// The requests of a storm.
struct Requests {
    path: String,
    watches_data: bool,
    read: Template,
    /// The two writes that the writer alternates between; the second undoes the first.
    changes: [Template; 2],
    /// The final write. It is sent after `changes[0]`, and brings the list or the data to
    /// `final_length`.
    last_change: Template,
    final_length: i32,
}

impl Requests {
    /// Creates the storm's nodes, and builds the requests.
    fn prepare(layout: &Layout, watches_data: bool, setup: &mut SetupSession) -> Result<Self> {
        let path = format!("{}/storm", layout.root);
        let create = |path: &str, data: &[u8]| Template::create(path, data, Mode::Persistent);
        let node = create(&path, &value(layout.value_size));
        setup.run([node.frame(0, &[])], &[NODE_EXISTS])?;
        if watches_data {
            let set = |extra_bytes| Template::set(&path, &value(layout.value_size + extra_bytes));
            setup.run([set(0).frame(0, &[])], &[])?;
            return Ok(Self {
                watches_data,
                read: Template::read(op::GET_DATA, &path, Watch::Yes),
                changes: [set(1), set(0)],
                last_change: set(2),
                final_length: jute_len(layout.value_size + 2),
                path,
            });
        }
        // Pad each child's name to 60 bytes: 52 here, and 8 digits in place of `#`.
        let child = create(&format!("{path}/{:-<52}#", "member"), b"");
        let children = (0..layout.children).map(|number| child.frame(0, &[number]));
        setup.run(children, &[NODE_EXISTS])?;
        let [member, last] = ["member", "last"].map(|name| format!("{path}/{name:-<60}"));
        let leftovers = [&member, &last].map(|path| Template::delete(path).frame(0, &[]));
        setup.run(leftovers, &[NO_NODE])?;
        Ok(Self {
            watches_data,
            read: Template::read(op::GET_CHILDREN, &path, Watch::Yes),
            changes: [create(&member, b""), Template::delete(&member)],
            last_change: create(&last, b""),
            final_length: jute_len(layout.children as usize + 2),
            path,
        })
    }
}

#[derive(Clone, Copy, Default)]
struct Watcher {
    /// Whether the watcher has read the node, and received no event since.
    has_watch: bool,
    is_up_to_date: bool,
    zxid: i64,
    reconnections: usize,
}

/// All watchers of this process. The tag of a request says whether it's a read.
struct Watchers<'a> {
    pool: SessionPool<bool>,
    states: Vec<Watcher>,
    requests: &'a Requests,
    targets: &'a Targets,
    ticks: usize,
    next_tick_ns: u64,
    reads: u32,
    /// The latest time at which a watcher became up to date.
    up_to_date_ns: Option<u64>,
}

impl Watchers<'_> {
    /// Runs the watchers until `is_done` holds for each one whose session hasn't expired. Stops
    /// early if `has_failed` is set, or if no read completes for twice the reply timeout.
    fn run(&mut self, is_done: fn(&Watcher) -> bool, has_failed: &AtomicBool) -> Result<()> {
        let mut notified = Vec::new();
        let mut last_read = (self.reads, now_ns());
        loop {
            self.pool.poll_once(TICK, |index, message| {
                let state = &mut self.states[index];
                match message {
                    Message::Reply { request, head } if request.tag => {
                        ensure!(head.err == 0, "the server returned error {}", head.err);
                        (state.has_watch, state.zxid) = (true, head.zxid);
                        self.reads = self.reads.saturating_add(1);
                        if head.first_body_int == Some(self.requests.final_length) {
                            state.is_up_to_date = true;
                            self.up_to_date_ns = Some(now_ns());
                        }
                    }
                    Message::WatchEvent => {
                        state.has_watch = false;
                        notified.push(index);
                    }
                    _ => {}
                }
                Ok(())
            })?;
            notified.drain(..).try_for_each(|index| self.read(index))?;
            let now = now_ns();
            if now < self.next_tick_ns {
                continue;
            }
            self.tick(now)?;
            let mut all = self.states.iter().zip(&self.pool.connections);
            if last_read.0 != self.reads {
                last_read = (self.reads, now);
            }
            if all.all(|(state, connection)| is_done(state) || connection.is_expired())
                || Duration::from_nanos(now - last_read.1) > 2 * REPLY_TIMEOUT
                || has_failed.load(Ordering::Relaxed)
            {
                return Ok(());
            }
        }
    }

    fn read(&mut self, index: usize) -> Result<()> {
        self.pool.send(index, &self.requests.read, true)
    }

    /// Sends pings, and lets watchers without a connection try the next server.
    fn tick(&mut self, now: u64) -> Result<()> {
        self.ticks += 1;
        self.next_tick_ns = now + clock::ns(TICK.as_secs_f64());
        for index in (self.ticks % TICKS_PER_SECOND..self.states.len()).step_by(TICKS_PER_SECOND) {
            let (state, connection) = (&mut self.states[index], &mut self.pool.connections[index]);
            if !connection.is_lost() || connection.is_expired() {
                connection.keep_alive(now);
                self.pool.flush(index, now)?;
                continue;
            }
            state.reconnections += 1;
            let (zxid, has_watch) = (state.zxid, state.has_watch);
            let number = index + state.reconnections;
            self.pool.resume(index, self.targets, number, zxid)?;
            if has_watch {
                let Requests {
                    path, watches_data, ..
                } = self.requests;
                let watch = Template::set_watch(zxid, path, *watches_data);
                self.pool.send(index, &watch, false)?;
            } else {
                self.read(index)?;
            }
        }
        Ok(())
    }

    fn count(&self, predicate: impl Fn(usize) -> bool) -> f64 {
        let counted = (0..self.states.len()).filter(|index| predicate(*index));
        f64::from(u32::try_from(counted.count()).unwrap_or(u32::MAX))
    }
}

/// Sends a request on the only connection of a pool, and returns its latency.
fn call(pool: &mut SessionPool<()>, request: &Template) -> Result<u64> {
    let began_ns = now_ns();
    pool.send(0, request, ())?;
    while pool.connections[0].in_flight() > 0 {
        let had_activity = pool.poll_once(REPLY_TIMEOUT, |_, message| {
            if let Message::Reply { head, .. } = message {
                ensure!(head.err == 0, "the server returned error {}", head.err);
            }
            Ok(())
        })?;
        ensure!(had_activity, "no reply for {REPLY_TIMEOUT:?}");
    }
    let is_lost = pool.connections[0].is_lost();
    ensure!(!is_lost, "the first server has closed a connection");
    Ok(now_ns() - began_ns)
}

/// Makes one change per interval until `end_ns`, never more than one at a time, and then makes the
/// final change. Returns the number of periodic changes, and the time at which the final one began.
fn run_writer(
    pool: &mut SessionPool<()>,
    requests: &Requests,
    (start_ns, end_ns): (u64, u64),
    interval_ns: u64,
) -> Result<(u32, u64)> {
    let mut count = 0_u32;
    while let due_ns = start_ns + u64::from(count) * interval_ns
        && due_ns.max(now_ns()) < end_ns
    {
        pool.keep_alive_until(due_ns)?;
        call(pool, &requests.changes[count as usize % 2])?;
        count += 1;
    }
    if count.is_multiple_of(2) {
        call(pool, &requests.changes[0])?;
    }
    let last_ns = now_ns();
    call(pool, &requests.last_change)?;
    Ok((count, last_ns))
}

/// Writes and reads `root` until `end_ns`, and returns the latencies.
fn run_bystander(pool: &mut SessionPool<()>, root: &str, end_ns: u64) -> Result<Tally> {
    let write = Template::set(root, b"bystander");
    let read = Template::read(op::GET_DATA, root, Watch::No);
    let mut tally = Tally::new(TallyOptions::default(), 0)?;
    while now_ns() < end_ns {
        tally.writes.saturating_record(call(pool, &write)?);
        tally.reads.saturating_record(call(pool, &read)?);
        pool.keep_alive_until(now_ns() + BYSTANDER_PAUSE_NS)?;
    }
    Ok(tally)
}

impl Bench {
    pub(super) fn measure_storm(&self, layout: &Layout) -> Result<Report> {
        let (args, targets) = (&self.args, &self.targets);
        let mut setup = SetupSession::connect(&targets.servers[0])?;
        let requests = Requests::prepare(layout, args.watch_data, &mut setup)?;
        setup.close()?;
        let mut watchers = Watchers {
            pool: SessionPool::open_all(targets, args.connections, args.session_timeout_ms)?,
            states: vec![Watcher::default(); args.connections as usize],
            requests: &requests,
            targets,
            ticks: 0,
            next_tick_ns: 0,
            reads: 0,
            up_to_date_ns: None,
        };
        (0..watchers.states.len()).try_for_each(|index| watchers.read(index))?;
        watchers.run(|state| state.has_watch, &AtomicBool::new(false))?;
        watchers.reads = 0;
        let mut report = if layout.workload == Workload::Storm {
            self.cause_storm(layout, &mut watchers)?
        } else {
            let from = self.sample()?;
            watchers.run(|state| state.is_up_to_date, &AtomicBool::new(false))?;
            let tally = Tally::new(TallyOptions::default(), 0)?;
            Report::new(
                layout.workload,
                args,
                &tally,
                self.usage(from, self.sample()?),
            )
        };
        let (states, connections) = (&watchers.states, &watchers.pool.connections);
        let up_to_date_ns = watchers.up_to_date_ns.unwrap_or_else(now_ns);
        report.extra.extend([
            ("reads_of_watchers", f64::from(watchers.reads)),
            (
                "reconnected",
                watchers.count(|it| states[it].reconnections > 0),
            ),
            (
                "sessions_lost",
                watchers.count(|it| connections[it].is_expired()),
            ),
            (
                "not_up_to_date",
                watchers.count(|it| !states[it].is_up_to_date),
            ),
        ]);
        let up_to_date = clock::seconds(up_to_date_ns);
        report.instants.insert("up_to_date", up_to_date);
        watchers.pool.close();
        Ok(report)
    }

    /// Runs the writer and the bystander on their own threads, while this thread runs the watchers.
    fn cause_storm(&self, layout: &Layout, watchers: &mut Watchers<'_>) -> Result<Report> {
        let (args, requests) = (&self.args, watchers.requests);
        let open = || SessionPool::open_all(&self.targets, 1, args.session_timeout_ms);
        let (mut writer, mut bystander) = (open()?, open()?);
        let interval_ns = clock::ns(1.0 / args.rate.unwrap_or(CHANGES_PER_SECOND));
        let from = self.sample()?;
        let end_ns = from.now_ns + clock::ns(args.seconds.unwrap_or(SECONDS_DEFAULT).min(1e6));
        let has_failed = AtomicBool::new(false);
        let (watched, changed, tally) = std::thread::scope(|scope| {
            let changed = scope.spawn(|| {
                run_writer(&mut writer, requests, (from.now_ns, end_ns), interval_ns)
                    .inspect_err(|_| has_failed.store(true, Ordering::Relaxed))
            });
            let tally = scope.spawn(|| run_bystander(&mut bystander, &layout.root, end_ns));
            let watched = watchers.run(|state| state.is_up_to_date, &has_failed);
            (watched, changed.join(), tally.join())
        });
        watched?;
        let died = |_| anyhow!("a load generator thread panicked");
        let ((changes, last_ns), tally) = (changed.map_err(died)??, tally.map_err(died)??);
        let usage = self.usage(from, self.sample()?);
        writer.close();
        bystander.close();
        let mut report = Report::new(layout.workload, args, &tally, usage);
        let due = (end_ns - from.now_ns).div_ceil(interval_ns.max(1));
        let up_to_date_ns = watchers.up_to_date_ns.unwrap_or_else(now_ns);
        report.extra.extend([
            ("changes", f64::from(changes)),
            (
                "changes_due",
                f64::from(u32::try_from(due).unwrap_or(u32::MAX)),
            ),
            (
                "up_to_date_after_ms",
                1e3 * clock::seconds(up_to_date_ns.saturating_sub(last_ns)),
            ),
        ]);
        let last_change = clock::seconds(last_ns);
        report.instants.insert("last_change", last_change);
        let latencies = [
            ("read_p99_us", report.reads),
            ("write_p99_us", report.writes),
        ];
        for (name, latency) in latencies {
            report.extra.extend(latency.map(|it| (name, it.p99_us)));
        }
        Ok(report)
    }
}
