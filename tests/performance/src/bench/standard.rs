//! `--standard`: the benchmarks of the ZooKeeper paper (Hunt et al., USENIX ATC 2010, section 5),
//! and YCSB's workloads A to D. They have no goals.
//!
//! docs/internals/benchmarks/standard.md lists the differences from the originals; change it with the parameters here.

use anyhow::{Context as _, Result};

use super::figures::Figures;
use super::goals::RATE;
use super::servers::{Kind, Server};
use super::{Run, load};

/// The sizes of the ensembles in figure 5. Table 2 lacks the last one.
pub(super) const SIZES: [u32; 5] = [3, 5, 7, 9, 13];
/// Figure 5. The JVM has the most time to compile its code before the slowest load.
pub(super) const READ_PERCENTS: [u32; 6] = [100, 80, 60, 40, 20, 0];
/// Table 2.
pub(super) const WORKERS: [u32; 3] = [1, 10, 20];
/// Table 3.
pub(super) const CLIENTS: [u32; 3] = [50, 100, 200];
/// An eighth of the numbers in table 3, so the last one is the paper's first.
pub(super) const BARRIERS: [u32; 4] = [25, 50, 100, 200];

pub(super) const BARRIERS_ROW: &str = "paper-barriers";
/// The rows, which are named after their workloads.
pub(super) const YCSB: [&str; 4] = ["ycsb-a", "ycsb-b", "ycsb-c", "ycsb-d"];
const YCSB_RECORDS: u32 = 100_000;

/// The rows that share the ensemble of three.
pub(super) const THREE_ROWS: &[&str] =
    &["paper-3", BARRIERS_ROW, YCSB[0], YCSB[1], YCSB[2], YCSB[3]];

pub(super) const READ_P99: &str = "reads, p99, us";
pub(super) const WRITE_P99: &str = "writes, p99, us";

/// Whether a row belongs to these benchmarks.
pub(super) fn has_row(row: &str) -> bool {
    THREE_ROWS.contains(&row) || SIZES.iter().any(|size| paper_row(*size) == row)
}

/// The row with figure 5 and table 2 for one size of the ensemble.
pub(super) fn paper_row(servers: u32) -> String {
    format!("paper-{servers}")
}

/// The name of a point of figure 5.
pub(super) fn throughput(read_percent: u32) -> String {
    format!("per second with {read_percent} % reads")
}

/// The name of a cell of table 2.
pub(super) fn creates(workers: u32) -> String {
    format!("creates per second with {workers} workers")
}

/// The name of a cell of table 3.
pub(super) fn barrier_seconds(clients: u32, barriers: u32) -> String {
    format!("seconds for {barriers} barriers with {clients} clients")
}

/// Starts an ensemble, and measures all chosen rows that need its size.
pub(super) fn measure<const SERVERS: u32>(
    run: &Run<'_>,
    kind: Kind,
    figures: &mut Figures,
) -> Result<()> {
    let settings = ["globalOutstandingLimit=2000"];
    let server = Server::start(run.args, kind, SERVERS as usize, &settings)?;
    // All JVMs compile their code on the same cores. RooKeeper would only fill the disk meanwhile.
    let compilers = if kind == Kind::Apache { SERVERS } else { 1 };
    let seconds = run.args.warm_up * f64::from(compilers);
    let warm_up = format!("read-write -c 50 -d 10 --read-percent 80 --warm-up 0 -t {seconds}");
    load::run(run.args, &server, &warm_up).context("warm-up")?;
    let mut ensemble = Ensemble {
        run,
        server,
        figures,
    };
    let row = paper_row(SERVERS);
    if run.wants(&row) {
        ensemble.saturate(&row);
        if SIZES[..4].contains(&SERVERS) {
            ensemble.create_and_delete(&row);
        }
    }
    if SERVERS == 3 {
        if run.wants(BARRIERS_ROW) {
            ensemble.pass_barriers();
        }
        // YCSB comes last, because its records stay; D, which adds to them, is its last workload.
        for row in YCSB.into_iter().filter(|row| run.wants(row)) {
            ensemble.ycsb(row);
        }
    }
    Ok(())
}

/// A running ensemble, and where its results go.
struct Ensemble<'a> {
    run: &'a Run<'a>,
    server: Server,
    figures: &'a mut Figures,
}

impl Ensemble<'_> {
    /// Figure 5 and table 1.
    fn saturate(&mut self, row: &str) {
        let (depth, seconds) = (self.scaled(100), self.run.args.seconds());
        for percent in READ_PERCENTS {
            let options = format!(
                "read-write -c 250 -d {depth} --read-percent {percent} -t {seconds} --root /paper"
            );
            self.load(row, &options, &[(&throughput(percent), "/per_second")]);
        }
    }

    /// Table 2.
    fn create_and_delete(&mut self, row: &str) {
        let seconds = self.run.args.seconds();
        for workers in WORKERS {
            let options = format!("create-delete -c {workers} --warm-up 0.5 -t {seconds}");
            self.load(row, &options, &[(&creates(workers), "/per_second")]);
        }
    }

    /// Table 3.
    fn pass_barriers(&mut self) {
        // The warm-up had no watches, lists or ephemeral nodes.
        let warm_up = format!("barriers -c 50 -n {}", self.scaled(100));
        self.load(BARRIERS_ROW, &warm_up, &[]);
        for clients in CLIENTS {
            for barriers in BARRIERS {
                let options = format!("barriers -c {clients} -n {}", self.scaled(barriers));
                let name = barrier_seconds(clients, barriers);
                let result = (name.as_str(), "/extra/seconds_per_client");
                self.load(BARRIERS_ROW, &options, &[result]);
            }
        }
    }

    fn ycsb(&mut self, row: &str) {
        let (keys, seconds) = (self.run.scaled(YCSB_RECORDS), self.run.args.seconds());
        let options =
            format!("{row} -c 50 -d 10 -t {seconds} --keys {keys} --value-size 1000 --root /ycsb");
        let mut results = vec![(RATE, "/per_second"), (READ_P99, "/reads/p99_us")];
        if row != "ycsb-c" {
            results.push((WRITE_P99, "/writes/p99_us"));
        }
        self.load(row, &options, &results);
    }

    /// Runs a load. `results` has the names of its figures, and their JSON pointers in its report.
    fn load(&mut self, row: &str, options: &str, results: &[(&str, &str)]) {
        let kind = self.server.kind;
        let what = format!("{row}: {options}");
        self.figures.attempt(kind, &what, |figures| {
            let outcome = load::run(self.run.args, &self.server, options)?;
            for (name, pointer) in results {
                let value = outcome.field(pointer)?;
                eprintln!("  {row}: {name}: {value:.2}");
                figures.add(row, kind, name, value);
            }
            Ok(())
        });
    }

    /// Like [`Run::scaled`], for small numbers.
    #[expect(clippy::cast_possible_truncation, reason = "float casts saturate")]
    fn scaled(&self, number: u32) -> u32 {
        (f64::from(number) * self.run.args.scale).ceil() as u32
    }
}
