//! Reads the three files that version 0.3.0 had instead of `roo.meta`.

use std::path::{Path, PathBuf};

use super::Meta;
use crate::data_dir::DataDir;
use crate::disk::Disk;
use crate::error::StoreError;
use crate::metadata_file::{Fields, ReadFile};
use crate::{ensemble_file, small_file};

/// In `dataDir`, it has a subset of the keys of `roo.meta`. Beside the logs, it has the pair id.
pub(crate) const IDENTITY: &str = "roo.identity";
const ENSEMBLE: &str = "roo.ensemble";
const BACKUP: &str = "roo.backup";

pub(super) fn read(
    read_file: ReadFile<'_>,
    data_dir: &Path,
) -> Result<Option<(Meta, PathBuf)>, StoreError> {
    let [identity, ensemble, backup] = [IDENTITY, ENSEMBLE, BACKUP].map(|it| data_dir.join(it));
    let Some(bytes) = read_file(&identity)? else {
        return Ok(None);
    };
    let mut meta = Meta::decode(&bytes, &identity)?;
    if let Some(bytes) = read_file(&ensemble)? {
        let parse = |fields: Fields<'_>| ensemble_file::parse(fields.text()).ok();
        meta.cluster.ensembles = Fields::decode(&bytes, &ensemble, 0, parse)?;
        meta.cluster.was_member = true;
    }
    meta.cluster.backup = read_file(&backup)?.and_then(|it| String::from_utf8(it).ok());
    Ok(Some((meta, identity)))
}

/// Removes the files, once their successors are durable.
pub(crate) fn remove(disk: &dyn Disk, dir: &DataDir) -> Result<(), StoreError> {
    let in_data_dir = [IDENTITY, ENSEMBLE, BACKUP].map(|it| dir.root().join(it));
    let mut paths = in_data_dir.into_iter().chain([dir.logs.join(IDENTITY)]);
    paths.try_for_each(|path| small_file::remove(disk, &path))
}
