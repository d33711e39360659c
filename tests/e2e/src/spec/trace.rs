//! Traces: lines with the steps of `roo_zab::trace`, which become a module for `spec/Trace.tla`.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;
use std::fs;
use std::path::Path;

use anyhow::{Context, Result, bail, ensure};

use super::tlc::{Check, Outcome};

/// The value of `logLevel` that makes a server log its steps, and how these lines begin.
pub(crate) const LOG_LEVEL: &str = "info,roo_zab::trace=trace";
const LOG_PREFIX: &str = " TRACE step ";

/// The steps that make up most of a trace, in the order in which they depend on each other.
const BROADCAST: [&str; 5] = ["propose", "log", "ack", "deliver", "confirm"];
/// How many of them are checked one by one at each end of a run of such steps.
const KEPT_STEPS: usize = 100;
/// `spec/Zxids.tla` has room for counters below this.
const MAX_NUMBER: u32 = 1_000_000;

#[derive(Clone, Debug, PartialEq, Eq)]
struct Step {
    server: u32,
    kind: String,
    numbers: Vec<u32>,
}

impl Step {
    fn parse(line: &str) -> Result<Self> {
        let words: Vec<&str> = line.split_whitespace().collect();
        let [server, kind, numbers @ ..] = &words[..] else {
            bail!("it has no action");
        };
        let numbers = numbers.iter().map(|number| number.parse());
        let numbers: Vec<u32> = numbers.collect::<Result<_, _>>()?;
        let fits = numbers.iter().all(|number| *number < MAX_NUMBER);
        ensure!(fits, "numbers must be below {MAX_NUMBER}");
        Ok(Self {
            server: server.parse()?,
            kind: (*kind).to_owned(),
            numbers,
        })
    }

    fn broadcast_rank(&self) -> Option<usize> {
        BROADCAST.iter().position(|kind| *kind == self.kind)
    }
}

/// The steps of all servers in one run.
#[derive(Debug)]
pub(super) struct Trace {
    pub(super) name: String,
    steps: Vec<Step>,
}

impl Trace {
    /// Reads a file with one step per line. Comments begin with `#`.
    pub(super) fn read(path: &Path) -> Result<Self> {
        let text = fs::read_to_string(path);
        let text = text.with_context(|| format!("cannot read {}", path.display()))?;
        let name = path.file_stem().unwrap_or_default().to_string_lossy();
        Self::parse(&name, text.lines().filter(|line| !line.starts_with('#')))
    }

    fn parse<'a>(name: &str, lines: impl Iterator<Item = &'a str>) -> Result<Self> {
        let parse =
            |line| Step::parse(line).with_context(|| format!("{name}: invalid step {line:?}"));
        let steps: Vec<Step> = lines.map(parse).collect::<Result<_>>()?;
        ensure!(!steps.is_empty(), "{name}: the trace is empty");
        Ok(Self {
            name: name.to_owned(),
            steps: shorten(&steps),
        })
    }

    pub(super) fn servers(&self) -> BTreeSet<u32> {
        self.steps.iter().map(|step| step.server).collect()
    }
}

/// Replaces the middle of each long run of broadcast steps with each server's last step of each
/// kind. That step covers the earlier ones, so a valid trace stays valid.
fn shorten(steps: &[Step]) -> Vec<Step> {
    let mut kept = Vec::new();
    for run in steps.chunk_by(|a, b| a.broadcast_rank().and(b.broadcast_rank()).is_some()) {
        let (head, rest) = run.split_at(run.len().min(KEPT_STEPS));
        let (middle, tail) = rest.split_at(rest.len().saturating_sub(KEPT_STEPS));
        let keyed = middle
            .iter()
            .map(|step| ((step.broadcast_rank(), step.server), step));
        let last: BTreeMap<_, _> = keyed.collect();
        kept.extend(head.iter().chain(last.into_values()).chain(tail).cloned());
    }
    kept
}

/// The check for traces of the same servers, against the specification with this bug.
pub(super) fn check(traces: &[Trace], bug: &str, expected: Outcome) -> Check {
    let mut rows = Vec::new();
    let mut epochs = 1;
    for trace in traces {
        let mut row = format!("[name |-> {:?}, steps |-> <<", trace.name);
        for (at, step) in trace.steps.iter().enumerate() {
            let comma = if at == 0 { "" } else { "," };
            let _ = write!(row, "{comma}\n<<{}, {:?}", step.server, step.kind);
            for number in &step.numbers {
                let _ = write!(row, ", {number}");
            }
            row.push_str(">>");
            if ["start", "recover", "nominate"].contains(&step.kind.as_str()) {
                epochs = epochs.max(step.numbers.first().copied().unwrap_or(0));
            }
        }
        rows.push(row + ">>]");
    }
    let servers: BTreeSet<u32> = traces.iter().flat_map(Trace::servers).collect();
    let steps: usize = traces.iter().map(|trace| trace.steps.len()).sum();
    let what = match traces {
        [trace] if bug == "none" => format!("trace {}", trace.name),
        [trace] => format!("trace {} with the bug", trace.name),
        _ => format!("{} traces of {} servers", traces.len(), servers.len()),
    };
    Check {
        name: format!("{what}, {steps} steps"),
        module: "Trace",
        config: format!(
            "SPECIFICATION TraceSpec\n\
             CONSTANTS Servers = {servers:?} MaxEpoch = {epochs} Bug = {bug:?}\n\
             Candidates = {{}} Fragile = {{}} Faults = {{}} MaxRecords = 0 MaxFaults = 0\n\
             INVARIANTS TraceOneLeaderPerEpoch TraceLeaderCompleteness TraceDurability\n"
        ),
        recorded: Some(format!(
            "---- MODULE Recorded ----\nTraces == <<\n{}>>\n====\n",
            rows.join(",\n")
        )),
        expected,
    }
}

/// Validates the steps in the logs of all servers of an ensemble, which ran on this machine.
pub(crate) fn validate_logs(logs: &[String]) -> Result<()> {
    // A server logs a step before it acts on it, so causes have earlier times than their effects.
    let lines = logs.iter().flat_map(|log| log.lines());
    let mut steps: Vec<_> = lines
        .filter_map(|line| line.split_once(LOG_PREFIX))
        .collect();
    steps.sort_by_key(|(time, _)| *time);
    let trace = Trace::parse("chaos", steps.iter().map(|(_, step)| *step))?;
    println!("the servers have logged {} steps", steps.len());
    check(&[trace], "none", Outcome::Holds).run()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_broadcast_keeps_its_ends_and_the_last_steps_between_them() {
        let write = |n| [format!("1 propose 1 {n}"), format!("2 log 1 {n}")];
        let lines = (1..=1000)
            .flat_map(write)
            .chain(["2 nominate 2".to_owned()]);
        let lines: Vec<String> = lines.collect();
        let trace = Trace::parse("test", lines.iter().map(String::as_str)).unwrap();
        assert_eq!(trace.steps.len(), 2 * KEPT_STEPS + 3);
        let expected = [
            "2 log 1 50",
            "1 propose 1 950",
            "2 log 1 950",
            "1 propose 1 951",
        ];
        let expected = expected.map(|line| Step::parse(line).unwrap());
        assert_eq!(trace.steps[KEPT_STEPS - 1..KEPT_STEPS + 3], expected);
    }
}
