//! Updates docs/internals/benchmarks.md and its charts. Only the parts between markers are replaced,
//! so the other text stays.

use std::fs;
use std::path::PathBuf;

use anyhow::{Context as _, Result};

use super::figures::{Figures, Spread};
use super::record::Record;
use super::streams::TIMELINE_ROW;
use super::table::number;
use super::{BenchArgs, machine, table};
use crate::chart::{Axis, Chart, Scale};
use roo_testkit::servers::root;

/// The page with the goals.
pub(super) const PAGE: &str = "docs/internals/benchmarks.md";
const PICTURES: &str = "docs/internals/benchmarks";
const END: &str = "<!-- bench: end -->";

/// The circumstances of a run, one sentence per line.
pub(super) fn circumstances(args: &BenchArgs, fsync: Spread) -> Result<Vec<String>> {
    let command: Vec<String> = std::env::args().skip(1).collect();
    let mut lines = vec![
        format!(
            "Version {} was measured on {} with `cargo xtask {}`, on {}, which servers and load \
             generator share.",
            args.version()?,
            machine::day()?,
            command.join(" "),
            machine::size()?
        ),
        format!(
            "Rounds per load: {}, of {} s each. Appending 1 KB with fsync took {} us (min - median \
             - max). Load average at the end: {:.1}.",
            args.rounds(),
            args.seconds(),
            [fsync.min, fsync.median, fsync.max].map(number).join(" - "),
            machine::load_average()
        ),
    ];
    #[expect(
        clippy::float_cmp,
        reason = "it is the default, or something else was said"
    )]
    if args.scale != 1.0 {
        lines.push(format!(
            "This was only a trial: large numbers were multiplied by {}.",
            args.scale
        ));
    }
    Ok(lines)
}

/// Writes a table of goals for each recorded run.
pub(super) fn write_goals(record: &Record) -> Result<()> {
    let mut text = String::new();
    let picture = format!("{TIMELINE_ROW}.svg");
    for run in &record.runs {
        let Some(table) = table::as_markdown(run) else {
            continue;
        };
        text += &format!("{}\n\n{table}\n", run.circumstances.join("\n"));
        if run.figures.has(TIMELINE_ROW) && root().join(PICTURES).join(&picture).exists() {
            text += &format!("![Latency of sets over time](benchmarks/{picture})\n\n");
        }
    }
    put(PAGE, "goals", &text)
}

/// Draws the latency over time, if the run has measured it. Its points aren't recorded.
pub(super) fn draw_timeline(figures: &Figures) -> Result<()> {
    if figures.lines().is_empty() {
        return Ok(());
    }
    let chart = Chart {
        title: "set, 50 connections x depth 10: latency over time, last round".to_owned(),
        x: axis("seconds", Scale::Linear),
        y: axis("us", Scale::Log),
        lines: figures.lines().to_vec(),
        baselines: Vec::new(),
        bands: Vec::new(),
    };
    draw(TIMELINE_ROW, &[chart]).map(drop)
}

/// An axis of a chart.
pub(super) fn axis(label: &str, scale: Scale) -> Axis {
    Axis {
        label: label.to_owned(),
        scale,
    }
}

/// Writes a chart and returns the reference to it for the page.
pub(super) fn draw(name: &str, charts: &[Chart]) -> Result<String> {
    let dir = root().join(PICTURES);
    fs::create_dir_all(&dir).with_context(|| dir.display().to_string())?;
    let path: PathBuf = dir.join(format!("{name}.svg"));
    fs::write(&path, crate::chart::svg(charts)).with_context(|| path.display().to_string())?;
    Ok(format!("benchmarks/{name}.svg"))
}

/// Replaces the text between a marker and the next end marker.
pub(super) fn put(page: &'static str, mark: &str, text: &str) -> Result<()> {
    let path = root().join(page);
    let old = fs::read_to_string(&path).context(page)?;
    fs::write(&path, replaced(&old, mark, text).context(page)?).context(page)
}

fn replaced(page: &str, mark: &str, text: &str) -> Result<String> {
    let begin = format!("<!-- bench: {mark} -->");
    let missing = || format!("the lines {begin} and {END} are missing");
    let (before, rest) = page.split_once(&begin).with_context(missing)?;
    let (_, after) = rest.split_once(END).with_context(missing)?;
    Ok(format!(
        "{before}{begin}\n\n{}\n\n{END}{after}",
        text.trim()
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_outside_the_markers_is_kept() {
        let page = "# A\n<!-- bench: x -->\nold\n<!-- bench: end -->\nB\n";
        let expected = "# A\n<!-- bench: x -->\n\nnew\n\n<!-- bench: end -->\nB\n";
        assert_eq!(replaced(page, "x", "new\n").unwrap(), expected);
        assert!(replaced(page, "y", "new").is_err());
    }
}
