//! Finds the longest pauses: for each server, one thread keeps reading and another one keeps writing.
//! A further thread only sleeps. If that one wakes up late, the machine has stalled, or had no free core.

use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use anyhow::{Result, anyhow};
use roo_testkit::servers::pause;
use roo_testkit::session::Session;

/// Pauses up to this long are measured; a longer one fails the row.
const LONGEST_PAUSE: Duration = Duration::from_secs(60);
const NODE: &str = "/prober";
const INTERVAL: Duration = Duration::from_millis(2);
/// Shorter waits aren't kept.
const NOTABLE: Duration = Duration::from_millis(2);

type Span = (Instant, Instant);
type Probe = JoinHandle<Result<Vec<Span>>>;

pub(super) struct Prober {
    stops: Arc<AtomicBool>,
    reads: Vec<Probe>,
    writes: Vec<Probe>,
    sleeps: Vec<Probe>,
    phases: Vec<(&'static str, Instant)>,
}

/// The longest wait of one kind.
pub(super) struct Pause {
    pub(super) ms: f64,
    /// For how long the sleeping thread was overdue meanwhile.
    stalled_ms: f64,
}

pub(super) struct Phase {
    name: &'static str,
    seconds: f64,
    pub(super) read: Pause,
    pub(super) write: Pause,
}

impl fmt::Display for Phase {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            name,
            seconds,
            read,
            write,
        } = self;
        write!(
            f,
            "during {name} ({seconds:.0} s), the longest read took {:.0} ms and the longest write \
             {:.0} ms; the machine stalled for {:.0} and {:.0} ms of that",
            read.ms, write.ms, read.stalled_ms, write.stalled_ms
        )
    }
}

impl Prober {
    pub(super) fn start(servers: &[SocketAddr], phase: &'static str) -> Result<Self> {
        let stops = Arc::new(AtomicBool::new(false));
        let (mut reads, mut writes) = (Vec::new(), Vec::new());
        for server in servers {
            let mut writer = Session::open(*server)?;
            writer.silence_timeout = LONGEST_PAUSE;
            writer.ensure_node(NODE)?;
            let mut reader = Session::open(*server)?;
            reader.silence_timeout = LONGEST_PAUSE;
            reads.push(probe(&stops, move || reader.get(NODE).map(drop)));
            writes.push(probe(&stops, move || writer.set(NODE, b"").map(drop)));
        }
        let sleeps = vec![probe(&stops, || Ok(()))];
        let phases = vec![(phase, Instant::now())];
        Ok(Self {
            stops,
            reads,
            writes,
            sleeps,
            phases,
        })
    }

    pub(super) fn begin(&mut self, phase: &'static str) {
        self.phases.push((phase, Instant::now()));
    }

    pub(super) fn finish(self) -> Result<Vec<Phase>> {
        self.stops.store(true, Ordering::Relaxed);
        let (reads, writes, stalls) = (join(self.reads)?, join(self.writes)?, join(self.sleeps)?);
        let ends = self
            .phases
            .iter()
            .skip(1)
            .map(|(_, at)| *at)
            .chain([Instant::now()]);
        let phases = self.phases.iter().zip(ends).map(|(&(name, from), to)| {
            let longest = |spans: &[Span]| {
                let within = spans.iter().filter(|span| (from..to).contains(&span.0));
                let (a, b) = within
                    .max_by_key(|(a, b)| *b - *a)
                    .map_or((from, from), |it| *it);
                let stalled = stalls
                    .iter()
                    .map(|(c, d)| b.min(*d).saturating_duration_since(a.max(*c)));
                Pause {
                    ms: (b - a).as_secs_f64() * 1e3,
                    stalled_ms: stalled.sum::<Duration>().as_secs_f64() * 1e3,
                }
            };
            let seconds = (to - from).as_secs_f64();
            Phase {
                name,
                seconds,
                read: longest(&reads),
                write: longest(&writes),
            }
        });
        Ok(phases.collect())
    }
}

/// Repeats a request, and keeps the times from when it was due until it was answered.
fn probe(
    stops: &Arc<AtomicBool>,
    mut request: impl FnMut() -> Result<()> + Send + 'static,
) -> Probe {
    // The thread also ends if the prober is dropped.
    let stops = Arc::downgrade(stops);
    thread::spawn(move || {
        let mut spans = Vec::new();
        while stops
            .upgrade()
            .is_some_and(|it| !it.load(Ordering::Relaxed))
        {
            let due = Instant::now() + INTERVAL;
            pause(INTERVAL);
            request()?;
            if due.elapsed() > NOTABLE {
                spans.push((due, Instant::now()));
            }
        }
        Ok(spans)
    })
}

fn join(probes: Vec<Probe>) -> Result<Vec<Span>> {
    let mut spans = Vec::new();
    for probe in probes {
        spans.extend(probe.join().map_err(|_| anyhow!("a prober panicked"))??);
    }
    Ok(spans)
}
