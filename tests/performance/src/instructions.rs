//! `cargo xtask instructions`: counts with callgrind how many instructions the server needs for
//! each kind of request. Unlike times, these counts depend little on how busy the machine is, so
//! they show which change has made a request more expensive. `tests/performance/instructions.tsv`
//! contains the expected counts.
//!
//! A server runs under callgrind with one I/O thread. `roo bench` sends first few and then many
//! requests of a kind, ten at a time on each connection. Dividing the difference of the counts by
//! the difference of the numbers of requests removes the cost of starting and cleaning up.
//! Instructions in the kernel aren't counted.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::fs;

use std::process::Command;

use anyhow::{Context, Result, bail, ensure};
use roo_testkit::cluster::{Cluster, Profile};
use roo_testkit::servers::{Kind, hosts, output_of, roo_binary, root, value_of};
use roo_testkit::session::Session;
use roo_testkit::wait::Wait;
use roo_testkit::wire::{Encoder, op};

/// The kinds of requests: the names in the file, and the workloads of `roo bench`.
const KINDS: &[(&str, &str)] = &[
    ("get", "read"),
    ("exists", "exists"),
    ("children", "list"),
    ("set", "write"),
    ("create and delete", "churn"),
    ("ephemeral", "create-ephemeral"),
    ("sequential", "create-seq"),
    ("multi", "multi5"),
];

/// Options of `roo bench`, and the numbers of requests in the two measurements.
type Load = (&'static str, [u64; 2]);

const ONE_CLIENT: Load = ("-c 1 -d 10 --keys 100", [500, 3_500]);
const BUSY_CLIENTS: Load = ("-c 50 -d 10", [2_000, 32_000]);

/// The maximum increase over the expected count, in percent.
const TOLERANCE: f64 = 5.0;

/// Arguments of `cargo xtask instructions`.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct InstructionsArgs {
    /// Lower the counts in tests/performance/instructions.tsv to the measured ones
    #[arg(long)]
    update: bool,
}

/// Counts the instructions, and compares them with the file or updates the file.
pub(crate) fn run(arguments: &InstructionsArgs) -> Result<()> {
    ensure!(
        Command::new("valgrind").arg("--version").output().is_ok(),
        "valgrind is needed to count instructions: install it (Debian: valgrind)"
    );
    let compiler = compiler()?;
    let mut counts = count_all()?;
    let file = root().join("tests/performance/instructions.tsv");
    let text = fs::read_to_string(&file).with_context(|| file.display().to_string())?;
    let (compiled_by, before) = parse(&text)?;
    let worse = compare(&before, &counts);
    if arguments.update {
        // With the same compiler, the expected counts only go down.
        for (name, count) in counts.iter_mut().filter(|_| compiled_by == compiler) {
            *count = before.get(name).map_or(*count, |it| *it.min(count));
        }
        return Ok(fs::write(&file, text_of(&compiler, &counts))?);
    }
    if compiled_by != compiler {
        println!(
            "NOT COMPARED: the file was made with {compiled_by}, this is {compiler}; \
             `cargo xtask instructions --update` on the commit before the change, then compare"
        );
        return Ok(());
    }
    ensure!(
        worse == 0,
        "{worse} kinds of requests need more instructions"
    );
    Ok(())
}

type Counts = BTreeMap<String, u64>;

/// Prints the old and new counts, and returns how many kinds have become too expensive.
fn compare(before: &Counts, now: &Counts) -> usize {
    println!("request            instructions   before   change");
    let mut worse = 0;
    for (name, count) in now {
        let Some(base) = before.get(name) else {
            println!("{name:<18} {count:>12}        -");
            continue;
        };
        let change = percent(*base, *count);
        let mark = if change > TOLERANCE {
            worse += 1;
            "  MORE"
        } else if change < -TOLERANCE {
            "  less: write it down with `cargo xtask instructions --update`"
        } else {
            ""
        };
        println!("{name:<18} {count:>12} {base:>8} {change:>+7.1} %{mark}");
    }
    worse
}

#[allow(clippy::cast_precision_loss)] // The counts are far below 2^52.
fn percent(base: u64, now: u64) -> f64 {
    (now as f64 / base.max(1) as f64 - 1.0) * 100.0
}

fn compiler() -> Result<String> {
    let output = Command::new("rustc").arg("--version").output()?;
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    let version = text.split_whitespace().nth(1).unwrap_or_default();
    Ok(format!("rustc {version} {}", std::env::consts::ARCH))
}

fn text_of(compiler: &str, counts: &Counts) -> String {
    let mut text = format!(
        "# Instructions of the server per request, without the kernel's, counted by callgrind.\n\
         # 100 bytes of data, 10 requests at a time. `cargo xtask instructions --update`\n\
         # {compiler}\n"
    );
    for (name, count) in counts {
        let _ = writeln!(text, "{name}\t{count}");
    }
    text
}

/// Parses the file: the compiler version and the counts.
fn parse(text: &str) -> Result<(String, Counts)> {
    let mut compiler = String::new();
    let mut counts = Counts::new();
    for (number, line) in text.lines().enumerate() {
        if let Some(comment) = line.strip_prefix("# ") {
            comment.clone_into(&mut compiler);
            continue;
        }
        let read = |line: &str| -> Option<(String, u64)> {
            let (name, count) = line.split_once('\t')?;
            Some((name.to_owned(), count.parse().ok()?))
        };
        let Some((name, count)) = read(line) else {
            bail!(
                "tests/performance/instructions.tsv, line {}: a name, a tab and a number are expected",
                number + 1
            );
        };
        counts.insert(name, count);
    }
    Ok((compiler, counts))
}

fn count_all() -> Result<Counts> {
    let (mut counts, mut servers) = (Counts::new(), CountedServers::start(1, 1)?);
    for (name, workload) in KINDS {
        counts.insert((*name).into(), servers.count(workload, ONE_CLIENT)?);
    }
    drop(servers);
    for (name, size) in [("set, 50 x 10", 1), ("set, three servers", 3)] {
        counts.insert(
            name.into(),
            CountedServers::start(size, 1)?.count("write", BUSY_CLIENTS)?,
        );
    }
    let mut servers = CountedServers::start(1, 32)?;
    counts.insert(
        "set, 32 threads".into(),
        servers.count("write", BUSY_CLIENTS)?,
    );
    // Each thread gets one of these sessions, with a recursive watch that no write triggers.
    let mut watchers = Vec::new();
    for index in 0..32 {
        let mut session = Session::open(servers.cluster[0].address())?;
        session.call_ok(
            "addWatch",
            op::ADD_WATCH,
            &Encoder::new().text(&format!("/{index:x<index$}")).int(1).0,
        )?;
        watchers.push(session);
    }
    counts.insert(
        "set, 32 watchers".into(),
        servers.count("write", BUSY_CLIENTS)?,
    );
    Ok(counts)
}

/// Servers that run under callgrind.
struct CountedServers {
    cluster: Cluster,
    dumps: u32,
}

impl CountedServers {
    fn start(size: usize, io_threads: usize) -> Result<Self> {
        let threads = format!("ioThreads={io_threads}");
        let settings = [
            &threads,
            "maxClientCnxns=0",
            "admin.enableServer=false",
            "minSessionTimeout=600000",
            "maxSessionTimeout=600000",
        ];
        let dir = root().join(format!("target/instructions/{size}-{io_threads}"));
        let mut cluster = Cluster::builder(&dir)
            .servers(Kind::Roo, size)
            .profile(Profile::Production)
            .settings(&settings)
            .prepare()?;
        for member in &mut cluster.members {
            if size == 1 {
                member.list.clear();
            }
            member.create_data_dir()?;
            member.configure(&[])?;
            let mut callgrind = Command::new("valgrind");
            callgrind.args([
                "--tool=callgrind",
                &format!(
                    "--callgrind-out-file={}",
                    member.data_dir().join("counts").display()
                ),
            ]);
            callgrind
                .arg(roo_binary())
                .arg("server")
                .arg(member.config_file());
            member.spawn(callgrind)?;
        }
        for address in cluster.addresses() {
            Wait::DEFAULT.poll("it serves", || Ok(Session::open(address)))?;
        }
        Ok(Self { cluster, dumps: 0 })
    }

    /// The instructions of all servers per request.
    fn count(&mut self, workload: &str, (options, requests): Load) -> Result<u64> {
        let mut totals = [0; 2];
        for (total, requests) in totals.iter_mut().zip(requests) {
            self.control("--zero")?;
            let arguments = format!(
                "bench {workload} {options} --value-size 100 -n {requests} -s {}",
                hosts(&self.cluster.addresses())
            );
            output_of(Command::new(roo_binary()).args(arguments.split(' ')))?;
            self.control("--dump")?;
            self.dumps += 1;
            for member in &self.cluster.members {
                let text =
                    fs::read_to_string(member.data_dir().join(format!("counts.{}", self.dumps)))?;
                *total += value_of(&text, "summary: ")?.parse::<u64>()?;
            }
        }
        Ok(totals[1].saturating_sub(totals[0]) / (requests[1] - requests[0]))
    }

    fn control(&self, order: &str) -> Result<()> {
        for member in &self.cluster.members {
            output_of(
                Command::new("callgrind_control")
                    .args([order, &member.running()?.pid().to_string()]),
            )?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn written_texts_round_trip() {
        let counts = Counts::from([("get".to_owned(), 1_200), ("set".to_owned(), 11_000)]);
        let (compiler, read) = parse(&text_of("rustc 1.95.0 x86_64", &counts)).unwrap();
        assert_eq!((compiler.as_str(), read), ("rustc 1.95.0 x86_64", counts));
        assert!(parse("get 12").is_err());
    }

    #[test]
    fn only_increases_above_five_percent_fail() {
        let before = Counts::from([("get".to_owned(), 1_000), ("set".to_owned(), 10_000)]);
        let now = |get, set| Counts::from([("get".to_owned(), get), ("set".to_owned(), set)]);
        assert_eq!(compare(&before, &now(1_049, 9_000)), 0);
        assert_eq!(compare(&before, &now(1_051, 10_000)), 1);
    }
}
