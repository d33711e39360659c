//! The results that users see first: tables in the book, and the figures and charts of the READMEs.

use std::fs;

use anyhow::{Context as _, Result};
use roo_testkit::servers::root;
use serde::Deserialize;

use super::goals::{
    BINARY, CHANGES, FIRST_RESPONSE, P50, P99, PER_CPU, RATE, READ_P99, RSS_EMPTY, SESSIONS_LOST,
    UP_TO_DATE, WRITE_P99,
};
use super::page;
use super::record::{Record, Sources};
use super::table::number;
use crate::chart::bars::{Comparison, Panel};

const PAGE: &str = "docs/book/src/performance.md";

/// The texts for each language. They have their own file because source files are ASCII.
const READMES: &str = include_str!("../../readmes.json");

/// The lines of [`VOLUMES`] that the READMEs show, in the order of the chart's panels.
const HEADLINES: [(&str, &str); 3] = [
    ("volumes-links-50x1", RATE),
    ("volumes-links-random", P50),
    ("volumes-links-random", P99),
];

/// The texts for one README and its chart.
#[derive(Deserialize)]
struct Texts {
    /// The README's path.
    readme: String,
    /// How the README's line with the figures begins.
    label: String,
    /// The rest of that line. `{roo0}` and `{apache0}` stand for the values of the first panel.
    figures: String,
    /// The chart's path.
    chart: String,
    /// Each panel's title, and the line below it.
    panels: [(String, String); HEADLINES.len()],
    /// The line below the chart. `{cores}` stands for the machine's number of cores.
    note: String,
}

/// A line of the table.
struct Line {
    /// The row and the figure, as in the table of goals.
    key: (&'static str, &'static str),
    title: &'static str,
    setup: &'static str,
}

const fn line(key: (&'static str, &'static str), title: &'static str, setup: &'static str) -> Line {
    Line { key, title, setup }
}

/// What most users run.
#[rustfmt::skip]
const VOLUMES: &[Line] = &[
    line(("volumes-50x1", RATE), "Writes per second", "50 clients"),
    line(("volumes-50x1", P99), "Write latency, p99", "50 clients"),
    line(("volumes-random", P99), "Write latency, p99", "1,000 a second"),
    line(("volumes-links-50x1", RATE), "Writes per second", "50 clients, 1 ms between the servers"),
    line(("volumes-links-random", P50), "Write latency, median", "1,000 a second, 1 ms between the servers"),
    line(("volumes-links-random", P99), "Write latency, p99", "1,000 a second, 1 ms between the servers"),
];

/// A library delays the syncs.
#[rustfmt::skip]
const CLOUD: &[Line] = &[
    line(("cloud-set-50x10", RATE), "Writes per second", "50 busy clients"),
    line(("cloud-read90-50x10", RATE), "Requests per second", "90 % reads"),
    line(("cloud-set-8x1", P50), "Write latency, median", "8 clients"),
    line(("cloud-set-8x1", P99), "Write latency, p99", "8 clients"),
    line(("sync-ensemble", P99), "Write latency, p99", "1,000 writes a second at random times"),
    line(("sync-links", P99), "Write latency, p99", "the same, with 1 ms between the servers"),
];

/// The machine's own disk.
#[rustfmt::skip]
const LOCAL: &[Line] = &[
    line(("get-50x10", PER_CPU), "Reads per CPU-second", "one server"),
    line(("tls-get-50x10", PER_CPU), "Reads per CPU-second", "one server, TLS"),
    line(("ensemble-get-50x10", PER_CPU), "Reads per CPU-second", "three servers"),
    line(("set-50x10", PER_CPU), "Writes per CPU-second", "one server"),
    line(("tls-set-50x10", PER_CPU), "Writes per CPU-second", "one server, TLS"),
    line(("ensemble-set-50x10", PER_CPU), "Writes per CPU-second", "three servers"),
    line(("set-50x10", RATE), "Writes per second", "one server"),
    line(("ensemble-set-50x10", RATE), "Writes per second", "three servers"),
    line(("create-8x1", P50), "Create latency, median", "one server"),
    line(("create-8x1", P99), "Create latency, p99", "one server"),
    line(("ensemble-set-8x1", P50), "Write latency, median", "three servers"),
    line(("ensemble-set-8x1", P99), "Write latency, p99", "three servers"),
    line(("fanout", P50), "Time to notify 1,000 watchers", "one server"),
    line(("start", RSS_EMPTY), "Memory", "empty server"),
    line(("start", FIRST_RESPONSE), "Time to start", "empty server"),
    line(("start", BINARY), "Size of the program", "Apache's without the JVM"),
];

const ONE_STORM: &str = "one server, 5,000 watchers";
const LARGE_STORM: &str = "three servers, 39,000 watchers";

/// What a watch storm does to other clients.
#[rustfmt::skip]
const STORM: &[Line] = &[
    line(("storm", WRITE_P99), "Another client's writes, p99", ONE_STORM),
    line(("storm", READ_P99), "Another client's reads, p99", ONE_STORM),
    line(("storm", CHANGES), "Changes that get through", ONE_STORM),
    line(("storm", UP_TO_DATE), "Time until all watchers are up to date", ONE_STORM),
    line(("ensemble-storm", WRITE_P99), "Another client's writes, p99", LARGE_STORM),
    line(("ensemble-storm", READ_P99), "Another client's reads, p99", LARGE_STORM),
    line(("ensemble-storm", CHANGES), "Changes that get through", LARGE_STORM),
    line(("ensemble-storm", UP_TO_DATE), "Time until all watchers are up to date", LARGE_STORM),
    line(("ensemble-storm", SESSIONS_LOST), "Sessions lost", LARGE_STORM),
];

impl Line {
    /// Formats a result with its unit.
    fn text(&self, value: f64) -> String {
        match self.key.1 {
            P50 | P99 => format!("{} ms", number(value / 1e3)),
            FIRST_RESPONSE | READ_P99 | WRITE_P99 => format!("{} ms", number(value)),
            UP_TO_DATE => format!("{} s", number(value)),
            CHANGES => format!("{value:.0} %"),
            SESSIONS_LOST => format!("{value:.0}"),
            RSS_EMPTY | BINARY => format!("{} MB", number(value)),
            _ => number(value),
        }
    }

    fn better(&self) -> &'static str {
        match self.key.1 {
            PER_CPU | RATE | CHANGES => "higher",
            _ => "lower",
        }
    }
}

/// Makes the tables, the charts and the READMEs' figures from the recorded results.
pub(super) fn draw(record: &Record) -> Result<()> {
    for (name, content) in readmes_and_charts(record)? {
        fs::write(root().join(&name), content).context(name)?;
    }
    page::put(PAGE, "summary", &tables(record))
}

/// A line with RooKeeper's result and Apache ZooKeeper's.
type Measured = (&'static Line, [f64; 2]);

/// The lines that have been measured with both servers.
fn measured(record: &Record, lines: &'static [Line]) -> Vec<Measured> {
    let with_values = |line: &'static Line| Some((line, record.pair(line.key.0, line.key.1)?));
    lines.iter().filter_map(with_values).collect()
}

fn sources<'a>(record: &'a Record, lines: &[Measured]) -> Sources<'a> {
    let rows: Vec<&str> = lines.iter().map(|(line, _)| line.key.0).collect();
    record.sources(&rows)
}

/// The tables that have results, and how they were measured.
fn tables(record: &Record) -> String {
    let (mut text, mut all) = (String::new(), Vec::new());
    for (heading, lines) in [
        ("Three servers on cloud volumes", VOLUMES),
        ("Three servers with 2 ms per sync", CLOUD),
        ("With a fast local disk", LOCAL),
        ("In a watch storm", STORM),
    ] {
        let lines = measured(record, lines);
        if !lines.is_empty() {
            text += &format!("## {heading}\n\n{}\n", table(record, &lines));
        }
        all.extend(lines);
    }
    text + &sources(record, &all).circumstances()
}

fn table(record: &Record, lines: &[Measured]) -> String {
    let names = sources(record, lines).names().join(" | ");
    let mut text = format!("| figure | setup | {names} | better is |\n|---|---|--:|--:|---|\n");
    for (line, values) in lines {
        let [roo, apache] = values.map(|value| line.text(value));
        let (title, setup, better) = (line.title, line.setup, line.better());
        text += &format!("| {title} | {setup} | {roo} | {apache} | {better} |\n");
    }
    text
}

/// The path of each README and chart, and the content that it should have.
fn readmes_and_charts(record: &Record) -> Result<Vec<(String, String)>> {
    let volumes = measured(record, VOLUMES);
    let mut lines = Vec::new();
    for key in HEADLINES {
        let found = volumes.iter().find(|(line, _)| line.key == key);
        lines.push(*found.with_context(|| format!("{key:?} isn't recorded for both servers"))?);
    }
    let mut files = Vec::new();
    for texts in serde_json::from_str::<Vec<Texts>>(READMES).context("readmes.json")? {
        files.push((texts.chart.clone(), chart(record, &lines, &texts)));
        files.push((
            texts.readme.clone(),
            readme(&lines, &texts).context(texts.readme)?,
        ));
    }
    Ok(files)
}

fn readme(lines: &[Measured], texts: &Texts) -> Result<String> {
    let mut new = format!("{}{}", texts.label, texts.figures);
    for (index, (line, [roo, apache])) in lines.iter().enumerate() {
        new = new.replace(&format!("{{roo{index}}}"), &line.text(*roo));
        new = new.replace(&format!("{{apache{index}}}"), &line.text(*apache));
    }
    let page = fs::read_to_string(root().join(&texts.readme))?;
    let old = page.lines().find(|line| line.starts_with(&texts.label));
    let old = old.with_context(|| format!("no line begins with {:?}", texts.label))?;
    Ok(page.replace(old, &new))
}

fn chart(record: &Record, lines: &[Measured], texts: &Texts) -> String {
    let sources = sources(record, lines);
    let machine = sources.machine();
    let cores = machine.split(" cores").next().unwrap_or_default();
    let panels = lines.iter().zip(texts.panels.clone());
    let panels = panels.map(|((line, values), (title, detail))| Panel {
        title,
        detail,
        bars: values.map(|value| (value, line.text(value))),
    });
    let comparison = Comparison {
        names: sources.names(),
        panels: panels.collect(),
        note: texts.note.replace("{cores}", cores),
    };
    comparison.svg()
}

#[cfg(test)]
mod tests {
    use super::super::goals::GOALS;
    use super::*;

    #[test]
    fn every_line_is_measured() {
        for line in VOLUMES.iter().chain(CLOUD).chain(LOCAL).chain(STORM) {
            let is_goal = GOALS.iter().any(|goal| (goal.row, goal.figure) == line.key);
            assert!(is_goal, "{:?}", line.key);
        }
    }

    #[test]
    fn the_book_and_the_readmes_show_the_recorded_results() {
        let record = Record::read().unwrap();
        let read = |name: &str| fs::read_to_string(root().join(name)).unwrap();
        let stale = "is out of date: run cargo xtask gen";
        assert!(read(PAGE).contains(&tables(&record)), "{PAGE} {stale}");
        for (name, content) in readmes_and_charts(&record).unwrap() {
            assert!(read(&name) == content, "{name} {stale}");
        }
    }
}
