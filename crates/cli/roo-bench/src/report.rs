//! The results of a run, as a line of a table and as JSON.

use std::collections::BTreeMap;
use std::io::{self, Write};

use hdrhistogram::Histogram;
use roo_proto::error_code::ErrorCode;
use serde::Serialize;

use super::clock::seconds;
use super::options::BenchArgs;
use super::process::Usage;
use super::tally::Tally;
use super::timeline::{Slice, Timeline};
use super::workload::Workload;

/// The results of a run. The field names are those of the JSON output.
#[derive(Clone, Debug, Serialize)]
pub(super) struct Report {
    pub(super) workload: String,
    pub(super) connections: u32,
    pub(super) depth: u32,
    pub(super) value_size: usize,
    pub(super) rate: Option<f64>,
    pub(super) seconds: f64,
    pub(super) requests: u64,
    pub(super) per_second: f64,
    pub(super) latency: Latency,
    pub(super) reads: Option<Latency>,
    pub(super) writes: Option<Latency>,
    /// The number of replies with each error code.
    pub(super) errors: BTreeMap<i32, u64>,
    /// Connections that the server closed during the run.
    pub(super) disconnects: u64,
    /// Requests without a reply because their connection was closed.
    pub(super) unanswered: u64,
    /// With `--rate`: the number of requests that were due but never sent.
    pub(super) overdue: u64,
    pub(super) megabytes_received_per_second: f64,
    pub(super) generator_cpu_seconds: f64,
    pub(super) server: Option<Server>,
    /// Results that only some workloads have.
    pub(super) extra: BTreeMap<&'static str, f64>,
    /// The times of named events, such as `last_change`, in seconds of the machine's monotonic
    /// clock. Only useful for comparing the reports of several generators.
    pub(super) instants: BTreeMap<&'static str, f64>,
    /// Latency over the time of the run, if requested.
    pub(super) timeline: Option<Vec<Slice>>,
}

/// Latencies in microseconds.
#[derive(Clone, Copy, Debug, Serialize)]
pub(super) struct Latency {
    pub(super) mean_us: f64,
    pub(super) p50_us: f64,
    pub(super) p90_us: f64,
    pub(super) p99_us: f64,
    pub(super) p99_9_us: f64,
    pub(super) max_us: f64,
}

/// The server's resource usage during the measurement.
#[derive(Clone, Copy, Debug, Serialize)]
pub(super) struct Server {
    pub(super) cpu_seconds: f64,
    pub(super) requests_per_cpu_second: f64,
    pub(super) rss_bytes: u64,
    pub(super) rss_bytes_peak: u64,
}

/// The resource usage between two times.
#[derive(Clone, Copy, Debug)]
pub(super) struct ResourceUsage {
    pub(super) elapsed_ns: u64,
    pub(super) generator_cpu_ns: u64,
    /// The server's CPU time during the interval and its memory at the end, if it's a local
    /// process.
    pub(super) server: Option<Usage>,
}

impl Report {
    #[expect(clippy::cast_precision_loss, reason = "for people to read")]
    pub(super) fn new(
        workload: Workload,
        args: &BenchArgs,
        tally: &Tally,
        usage: ResourceUsage,
    ) -> Self {
        let mut all = tally.reads.clone();
        // Both histograms have the same bounds, so adding them cannot fail.
        let _ = all.add(&tally.writes);
        let requests = all.len();
        let elapsed = seconds(usage.elapsed_ns).max(1e-9);
        let server = usage.server.map(|usage| Server {
            cpu_seconds: seconds(usage.cpu_ns),
            requests_per_cpu_second: requests as f64 / seconds(usage.cpu_ns).max(0.01),
            rss_bytes: usage.rss_bytes,
            rss_bytes_peak: usage.rss_bytes_peak,
        });
        Self {
            workload: workload.name(),
            connections: args.connections,
            depth: args.depth,
            value_size: args.value_size,
            rate: args.rate,
            seconds: elapsed,
            requests,
            per_second: requests as f64 / elapsed,
            latency: Latency::of(&all),
            reads: (!tally.reads.is_empty()).then(|| Latency::of(&tally.reads)),
            writes: (!tally.writes.is_empty()).then(|| Latency::of(&tally.writes)),
            errors: tally.errors.clone(),
            disconnects: tally.disconnects,
            unanswered: tally.unanswered,
            overdue: tally.overdue,
            megabytes_received_per_second: tally.bytes_received as f64 / 1e6 / elapsed,
            generator_cpu_seconds: seconds(usage.generator_cpu_ns),
            server,
            extra: BTreeMap::new(),
            instants: BTreeMap::new(),
            timeline: tally.timeline.as_ref().map(Timeline::slices),
        }
    }

    /// Whether there were any errors.
    pub(super) fn has_errors(&self) -> bool {
        !self.errors.is_empty() || self.disconnects > 0
    }

    pub(super) fn write_table_head(out: &mut impl Write) -> io::Result<()> {
        writeln!(
            out,
            "{:<17} {:>12} {:>10} {:>9} {:>9} {:>9} {:>9} {:>9} {:>7} {:>10} {:>8} {:>7}",
            "workload",
            "conn x depth",
            "req/s",
            "p50 us",
            "p90 us",
            "p99 us",
            "p99.9 us",
            "max us",
            "errors",
            "req/cpu-s",
            "rss MB",
            "gen cpu"
        )
    }

    /// Writes the main results in one line, and others in lines below it.
    #[expect(clippy::cast_precision_loss, reason = "for people to read")]
    pub(super) fn write_table_line(&self, out: &mut impl Write) -> io::Result<()> {
        let latency = self.latency;
        let errors = self.errors.values().sum::<u64>() + self.unanswered;
        let (efficiency, rss) = match self.server {
            Some(server) => (
                format!("{:.0}", server.requests_per_cpu_second),
                format!("{:.1}", server.rss_bytes as f64 / 1e6),
            ),
            None => ("-".to_owned(), "-".to_owned()),
        };
        writeln!(
            out,
            "{:<17} {:>12} {:>10.0} {:>9.0} {:>9.0} {:>9.0} {:>9.0} {:>9.0} {:>7} {:>10} {:>8} {:>6.0}%",
            self.workload,
            format!("{} x {}", self.connections, self.depth),
            self.per_second,
            latency.p50_us,
            latency.p90_us,
            latency.p99_us,
            latency.p99_9_us,
            latency.max_us,
            errors,
            efficiency,
            rss,
            100.0 * self.generator_cpu_seconds / self.seconds,
        )?;
        for (code, count) in &self.errors {
            let name = ErrorCode(*code).name();
            writeln!(out, "    {count} replies with error {code} ({name})")?;
        }
        if self.disconnects > 0 {
            writeln!(
                out,
                "    {} connections lost, {} requests without a reply",
                self.disconnects, self.unanswered
            )?;
        }
        if self.overdue > 0 {
            writeln!(
                out,
                "    {} requests were due but never sent: the rate is too high",
                self.overdue
            )?;
        }
        for (name, value) in &self.extra {
            let decimals = usize::from(value.fract() != 0.0);
            writeln!(out, "    {name}: {value:.decimals$}")?;
        }
        Ok(())
    }
}

impl Latency {
    #[expect(clippy::cast_precision_loss, reason = "for people to read")]
    pub(super) fn of(histogram: &Histogram<u64>) -> Self {
        let quantile_us = |quantile| histogram.value_at_quantile(quantile) as f64 / 1e3;
        Self {
            mean_us: histogram.mean() / 1e3,
            p50_us: quantile_us(0.5),
            p90_us: quantile_us(0.9),
            p99_us: quantile_us(0.99),
            p99_9_us: quantile_us(0.999),
            max_us: histogram.max() as f64 / 1e3,
        }
    }
}
