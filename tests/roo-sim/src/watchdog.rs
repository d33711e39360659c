//! Ends the simulator if a seed never ends, and says which one it was. Otherwise an endless loop would
//! stop a search without a report, or use up the machine's memory.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

/// The longest seeds take about a minute without optimisation.
const TIMEOUT: Duration = Duration::from_mins(10);
const MAX_MEMORY_KB_PER_SEED: usize = 2 << 20;

/// The seeds that are running, and when each began.
static RUNNING: Mutex<BTreeMap<u64, Instant>> = Mutex::new(BTreeMap::new());

fn running() -> MutexGuard<'static, BTreeMap<u64, Instant>> {
    RUNNING.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Runs a seed under the watchdog.
pub(crate) fn watch<T>(seed: u64, run: impl FnOnce() -> T) -> T {
    running().insert(seed, Instant::now());
    let result = run();
    running().remove(&seed);
    result
}

/// Starts the watchdog's thread. `mode` is the option that selects the kind of run.
pub(crate) fn start(mode: &'static str, jobs: usize) {
    std::thread::spawn(move || {
        loop {
            std::thread::park_timeout(Duration::from_millis(500));
            let oldest = running().clone().into_iter().min_by_key(|it| it.1);
            if let Some((seed, began)) = oldest
                && (began.elapsed() > TIMEOUT || memory_kb() > Some(jobs * MAX_MEMORY_KB_PER_SEED))
            {
                println!(
                    "seed {seed}: endless run: it takes too much time or memory\n  \
                     again: cargo xtask sim{mode} --seed {seed}"
                );
                std::process::exit(1);
            }
        }
    });
}

/// The resident memory of this process; `None` on other systems than Linux.
fn memory_kb() -> Option<usize> {
    let status = std::fs::read_to_string("/proc/self/status").ok()?;
    let (_, rest) = status.split_once("VmRSS:")?;
    rest.split_whitespace().next()?.parse().ok()
}
