//! Empties the data directory of an ensemble's member, for `roo recover --rejoin`, so that the
//! server can join like a new one and get its data from the leader. The old logs and snapshots are
//! *retired*: moved aside rather than deleted.

use std::path::{Path, PathBuf};

use super::history_replacement::{move_logs, move_snapshots};
use crate::data_dir::DataDir;
use crate::disk::{Disk, small_file};
use crate::error::{IoContext, StoreError};
use crate::metadata::{ensemble_file, meta_file, syntax};
use crate::replaced_files::{Reason, ReplacedFiles};

/// Moves the data to `version-2.retired-DATE`, and forgets the history and the ensemble to which it
/// belonged. `myid` and the secrets stay. Returns the new directories.
///
/// # Errors
/// If a disk operation fails. The call can then be repeated.
pub fn retire(disk: &dyn Disk, dir: &DataDir, date: &str) -> Result<Vec<PathBuf>, StoreError> {
    // With this file, the emptied server would vote as if it had lost nothing.
    dir.remove_initialize(disk)?;
    let mut kept = ReplacedFiles::new(disk, dir, Reason::Retired, date)?;
    // Safety of order: while `roo.state` is there, a start notices that the history is incomplete.
    move_snapshots(disk, dir, |_| true, &mut kept)?;
    move_logs(disk, dir, |_| true, &mut kept)?;
    for (from, to) in [
        (&dir.snapshots, &mut kept.snapshots),
        (&dir.logs, &mut kept.logs),
    ] {
        for file in disk
            .list(from)
            .at("list", from)?
            .iter()
            .filter(|it| !it.is_dir)
        {
            to.move_in(disk, from, &from.join(&file.name))?;
        }
    }
    small_file::remove(
        disk,
        &syntax::staged_path(&dir.root().join(meta_file::NAME)),
    )?;
    for name in [
        ensemble_file::FALLBACK_FILE,
        ensemble_file::FALLBACK_NEXT_FILE,
        meta_file::NAME,
    ] {
        small_file::remove(disk, &dir.root().join(name))?;
    }
    Ok(kept
        .created_dirs()
        .into_iter()
        .map(Path::to_path_buf)
        .collect())
}
