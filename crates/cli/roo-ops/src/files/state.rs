//! `roo snapshot state`: shows the data that a server would start with, without starting one. It
//! writes nothing, so it's safe to use on a backup.

use std::io::Write;
use std::path::{Path, PathBuf};

use anyhow::Result;
use clap::Args;
use roo_backup::moment::Moment;
use roo_history::history::History;
use roo_history::snapshot::LoadSettings;
use roo_store::data_dir::files_dir;
use serde_json::json;

use super::Report;
use super::snapshot::print_content;
use crate::encryption::KeyArguments;

/// Arguments of `roo snapshot state`.
#[derive(Args, Debug)]
pub(super) struct StateArguments {
    /// The data directory, or a copy of it.
    dir: PathBuf,
    /// The directory with the logs, if dataLogDir is set.
    #[arg(long, value_name = "DIR")]
    logs: Option<PathBuf>,
    /// Print one JSON object per line.
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    keys: KeyArguments,
}

impl StateArguments {
    /// Prints the data. Returns `false` if a damaged snapshot had to be skipped.
    pub(super) fn run(&self, out: &mut dyn Write) -> Result<bool> {
        let logs = self.logs.as_ref().unwrap_or(&self.dir);
        let mut report = Report::new(out, self.json, self.keys.disk()?);
        show(&files_dir(&self.dir), &files_dir(logs), &mut report)
    }
}

/// Prints the newest valid snapshot with the later changes from the logs applied. Returns `false`
/// if a damaged snapshot had to be skipped.
pub(super) fn show(snapshots: &Path, logs: &Path, report: &mut Report<'_>) -> Result<bool> {
    let history = History::open(&report.disk, snapshots, logs, LoadSettings::for_tools());
    let replay = history.state_at(Moment::Latest)?;
    print_content(&replay.state, report)?;
    let (path, records, last) = (&replay.origin, replay.records, replay.state.last_zxid());
    report.line(
        || {
            let path = path.display();
            let changes = roo_units::count(records, "change");
            format!("the data at {last}: {path} and {changes} from the logs after it")
        },
        || json!({ "snapshot": path, "records": records, "last": last.to_string() }),
    )?;
    if let Some(error) = &replay.skipped {
        report.record_damage(path, error)?;
    }
    Ok(report.is_intact)
}
