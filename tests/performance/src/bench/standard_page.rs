//! The tables and charts for the ZooKeeper paper's benchmarks and for YCSB.

use std::fs;

use anyhow::{Context as _, Result};
use roo_testkit::servers::root;

use super::goals::RATE;
use super::page;
use super::record::Record;
use super::servers::Kind;
use super::standard::{
    BARRIERS, BARRIERS_ROW, CLIENTS, READ_P99, READ_PERCENTS, SIZES, WORKERS, WRITE_P99, YCSB,
    barrier_seconds, creates, paper_row, throughput,
};
use super::table::number;
use crate::chart::bars::{Comparison, Panel};
use crate::chart::{self, Chart, Line, Scale};

const PAGE: &str = "docs/internals/benchmarks/standard.md";
const NOT_MEASURED: &str = "No results have been recorded yet.";

/// The paper's table 1: requests per second with only reads and with only writes, by `SIZES`.
const TABLE_1: [[f64; 2]; 5] = [
    [87e3, 21e3],
    [165e3, 18e3],
    [257e3, 14e3],
    [296e3, 12e3],
    [460e3, 8e3],
];
/// The paper's table 2: creates per second, by `WORKERS` and `SIZES`.
const TABLE_2: [[f64; 4]; 3] = [
    [776.0, 748.0, 758.0, 711.0],
    [2074.0, 1832.0, 1572.0, 1540.0],
    [2740.0, 2336.0, 1934.0, 1890.0],
];
/// The first line of the paper's table 3: seconds for 200 barriers, by `CLIENTS`.
const TABLE_3: [f64; 3] = [9.4, 19.8, 41.0];

/// The text between a pair of markers, and the chart that it shows.
struct Section {
    /// The name of the marker and of the chart's file.
    name: &'static str,
    text: String,
    /// `None` until there are results.
    svg: Option<String>,
}

/// Writes the page's tables and charts.
pub(super) fn draw(record: &Record) -> Result<()> {
    for section in sections(record) {
        if let Some(svg) = &section.svg {
            let path = root().join(section.chart_path());
            fs::write(&path, svg).with_context(|| path.display().to_string())?;
        }
        page::put(PAGE, section.name, &section.text)?;
    }
    Ok(())
}

/// The sections that have results, for the terminal.
pub(super) fn as_text(record: &Record) -> String {
    let measured = sections(record).into_iter().filter(|it| it.svg.is_some());
    let is_table = |line: &&str| line.starts_with('|');
    let tables = measured.map(|section| {
        let lines: Vec<&str> = section.text.lines().filter(is_table).collect();
        format!("{}\n{}\n\n", section.name, lines.join("\n"))
    });
    tables.collect()
}

fn sections(record: &Record) -> [Section; 4] {
    [saturation, create_rates, barriers, ycsb].map(|section| section(record))
}

impl Section {
    fn chart_path(&self) -> String {
        format!("docs/internals/benchmarks/{}.svg", self.name)
    }
}

/// A table whose lines compare both servers.
struct Table<'a> {
    record: &'a Record,
    lines: String,
    /// The rows that it has results of.
    rows: Vec<String>,
}

impl<'a> Table<'a> {
    fn new(record: &'a Record) -> Self {
        Self {
            record,
            lines: String::new(),
            rows: Vec::new(),
        }
    }

    /// Adds a line, if either server has the result. `rest` is the text of the last column.
    fn line(
        &mut self,
        labels: &str,
        (row, figure): (&str, &str),
        text: fn(f64) -> String,
        rest: &str,
    ) {
        let values = [Kind::Roo, Kind::Apache].map(|kind| self.record.median(row, kind, figure));
        if values != [None, None] {
            let [roo, apache] = values.map(|value| value.map_or("-".to_owned(), text));
            self.lines += &format!("| {labels} | {roo} | {apache} | {rest} |\n");
            self.rows.push(row.to_owned());
        }
    }

    fn rows(&self) -> Vec<&str> {
        self.rows.iter().map(String::as_str).collect()
    }

    /// Puts the chart above the table. `heads` are those of the columns beside the servers' own.
    fn section(&self, name: &'static str, heads: [&str; 3], svg: String) -> Section {
        if self.rows.is_empty() {
            let text = NOT_MEASURED.to_owned();
            return Section {
                name,
                text,
                svg: None,
            };
        }
        let sources = self.record.sources(&self.rows());
        let ([first, second, last], [roo, apache]) = (heads, sources.names());
        let text = format!(
            "![A chart of RooKeeper beside Apache ZooKeeper. The table below has figures.]({name}.svg)\n\n\
             | {first} | {second} | {roo} | {apache} | {last} |\n|---|---|--:|--:|--:|\n{}\n{}",
            self.lines,
            sources.circumstances()
        );
        Section {
            name,
            text,
            svg: Some(svg),
        }
    }
}

/// A chart with a line for each server and each of `series`. `key` gives the row and the figure for
/// a series and a value of `xs`.
fn line_chart(
    record: &Record,
    [title, x, y]: [&str; 3],
    (series, xs): (&[u32], &[u32]),
    key: fn(u32, u32) -> (String, String),
) -> String {
    let lines = |kind, name: &str| {
        let line = |&series: &u32| {
            let point = |&x: &u32| {
                let (row, figure) = key(series, x);
                Some((f64::from(x), record.median(&row, kind, &figure)?))
            };
            let mut points: Vec<(f64, f64)> = xs.iter().filter_map(point).collect();
            points.sort_by(|a, b| a.0.total_cmp(&b.0));
            let name = format!("{name}, {series}");
            Line { name, points }
        };
        series.iter().map(line).collect()
    };
    chart::svg(&[Chart {
        title: title.to_owned(),
        x: page::axis(x, Scale::Linear),
        y: page::axis(&format!("{y} (logarithmic)"), Scale::Log),
        lines: lines(Kind::Roo, "RooKeeper"),
        baselines: lines(Kind::Apache, "Apache"),
        bands: Vec::new(),
    }])
}

/// Figure 5 and table 1.
fn saturation(record: &Record) -> Section {
    let mut table = Table::new(record);
    for (column, (what, percent)) in [("reads", 100), ("writes", 0)].into_iter().enumerate() {
        for (size, paper) in SIZES.into_iter().zip(TABLE_1) {
            let key = (&*paper_row(size), &*throughput(percent));
            table.line(
                &format!("{what} | {size}"),
                key,
                number,
                &number(paper[column]),
            );
        }
    }
    let title = "Saturated ensembles of 3 to 13 servers; higher is better";
    let texts = [title, "reads, % of the requests", "requests per second"];
    let key = |size, percent| (paper_row(size), throughput(percent));
    let svg = line_chart(record, texts, (&SIZES, &READ_PERCENTS), key);
    table.section("throughput", ["per second", "servers", "the paper"], svg)
}

/// Table 2.
fn create_rates(record: &Record) -> Section {
    let mut table = Table::new(record);
    for (workers, papers) in WORKERS.into_iter().zip(TABLE_2) {
        for (size, paper) in SIZES.into_iter().zip(papers) {
            let key = (&*paper_row(size), &*creates(workers));
            table.line(&format!("{workers} | {size}"), key, number, &number(paper));
        }
    }
    let title = "1, 10 and 20 workers that wait for each create; higher is better";
    let texts = [title, "servers", "creates per second"];
    let key = |workers, size| (paper_row(size), creates(workers));
    let svg = line_chart(record, texts, (&WORKERS, &SIZES), key);
    table.section("creates", ["workers", "servers", "the paper"], svg)
}

/// Table 3.
fn barriers(record: &Record) -> Section {
    let mut table = Table::new(record);
    let seconds = |value| format!("{} s", number(value));
    for (clients, paper) in CLIENTS.into_iter().zip(TABLE_3) {
        for count in BARRIERS {
            let key = (BARRIERS_ROW, &*barrier_seconds(clients, count));
            let paper = if count == 200 {
                format!("{paper:.1} s")
            } else {
                String::new()
            };
            table.line(&format!("{clients} | {count}"), key, seconds, &paper);
        }
    }
    let title = "50, 100 and 200 clients pass double barriers; lower is better";
    let key = |clients, count| (BARRIERS_ROW.to_owned(), barrier_seconds(clients, count));
    let svg = line_chart(
        record,
        [title, "barriers", "seconds"],
        (&CLIENTS, &BARRIERS),
        key,
    );
    table.section("barriers", ["clients", "barriers", "the paper"], svg)
}

fn ycsb(record: &Record) -> Section {
    let ms: fn(f64) -> String = |us| format!("{} ms", number(us / 1e3));
    let figures = [
        (
            RATE,
            "requests per second",
            number as fn(f64) -> String,
            "higher",
        ),
        (READ_P99, "read latency, p99", ms, "lower"),
        (WRITE_P99, "write latency, p99", ms, "lower"),
    ];
    let (mut table, mut panels) = (Table::new(record), Vec::new());
    for (figure, title, text, better) in figures {
        for (row, letter) in YCSB.into_iter().zip('A'..) {
            table.line(&format!("{title} | {letter}"), (row, figure), text, better);
            if let Some(values) = record.pair(row, figure)
                && (figure == RATE || letter == 'A')
            {
                panels.push(Panel {
                    title: format!("Workload {letter}"),
                    detail: format!("{title}; {better} is better"),
                    bars: values.map(|value| (value, text(value))),
                });
            }
        }
    }
    let sources = record.sources(&table.rows());
    let comparison = Comparison {
        names: sources.names(),
        panels,
        note: format!(
            "Three servers and the load generator share {}.",
            sources.machine()
        ),
    };
    table.section(
        "ycsb",
        ["figure", "workload", "better is"],
        comparison.svg(),
    )
}

#[cfg(test)]
mod tests {
    use super::super::record::RunResults;
    use super::*;

    #[test]
    fn the_page_shows_the_recorded_results() {
        let read = |name: &str| fs::read_to_string(root().join(name)).ok();
        for section in sections(&Record::read().unwrap()) {
            let expected = format!("<!-- bench: {} -->\n\n{}\n", section.name, section.text);
            assert!(
                read(PAGE).unwrap().contains(&expected)
                    && read(&section.chart_path()) == section.svg,
                "{PAGE} or a chart is out of date: run cargo xtask gen"
            );
        }
    }

    #[test]
    fn a_partial_run_fills_only_its_cells() {
        let mut run = RunResults::default();
        run.figures
            .add("paper-5", Kind::Roo, &throughput(0), 1234.0);
        let [saturation, others @ ..] = sections(&Record { runs: vec![run] });
        let line = "--:|\n| writes | 5 | 1,234 | - | 18,000 |\n\n";
        assert!(saturation.text.contains(line), "{}", saturation.text);
        assert!(others.iter().all(|section| section.text == NOT_MEASURED));
    }
}
