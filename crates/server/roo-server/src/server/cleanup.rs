//! Purges a data directory from outside its server, as `zkCleanup.sh` does. The server may be running.

use std::error::Error;
use std::path::PathBuf;
use std::time::Duration;

use roo_backup::location::Location;
use roo_backup::store::Store;
use roo_config::{ServerConfig, encryption_keys};
use roo_proto::ids::Zxid;
use roo_store::data_dir::DataDir;
use roo_store::disk::Disk;
use roo_store::metadata::meta_file::Meta;
use roo_store::purge::{self, Exemptions, UnsavedLogs};
use tokio::runtime::Builder;
use tokio::time::timeout;

use super::StartError;

/// How long the backup's storage has to say what it holds.
const LISTING_TIMEOUT: Duration = Duration::from_secs(60);

/// What [`purge_data`] has done.
#[derive(Debug)]
pub struct Purged {
    pub files: Vec<PathBuf>,
    pub warnings: Vec<String>,
}

/// Deletes all but the `retain` newest snapshots and their logs. Like the server's own purge, it keeps
/// the logs that the continuous backup hasn't saved, up to their limit.
///
/// # Errors
/// If a file can't be read or removed.
pub fn purge_data(config: &ServerConfig, retain: usize) -> Result<Purged, StartError> {
    let disk = encryption_keys::disk(config)?;
    let mut warnings = Vec::new();
    let unsaved = config.backup.location.as_ref().map(|location| UnsavedLogs {
        after: last_saved(config, disk.as_ref(), location).unwrap_or_else(|error| {
            warnings.push(format!(
                "old logs are kept, because it's unknown which ones the backup {location} has: {error}"
            ));
            Zxid::ZERO
        }),
        max_bytes: config.backup.max_unsaved_bytes,
    });
    let exemptions = Exemptions {
        unsaved,
        ..Exemptions::default()
    };
    let dir = DataDir::unlocked(&config.data_dir, &config.data_log_dir);
    let retain = retain.max(purge::MIN_RETAINED);
    let report = purge::purge(disk.as_ref(), &dir, retain, exemptions)?;
    if report.unsaved > 0 {
        warnings.push(format!(
            "to keep space free on the disk, this has removed {} that the backup may not have: \
             check it with `roo backup list`",
            roo_units::count(report.unsaved, "log")
        ));
    }
    let files = report.files;
    Ok(Purged { files, warnings })
}

/// The last zxid of this directory's history that the backup can restore.
fn last_saved(
    config: &ServerConfig,
    disk: &dyn Disk,
    location: &Location,
) -> Result<Zxid, Box<dyn Error>> {
    let Some(meta) = Meta::read(disk, &config.data_dir)? else {
        return Ok(Zxid::ZERO);
    };
    let runtime = Builder::new_current_thread().enable_all().build()?;
    let saved = runtime.block_on(async {
        let store = Store::open(location, &config.backup.credentials()?)?;
        let history = timeout(LISTING_TIMEOUT, store.list_tail(meta.cluster.id.id)).await??;
        Ok(history.end().unwrap_or(Zxid::ZERO))
    });
    // A storage that hangs must not keep the command from ending.
    runtime.shutdown_background();
    saved
}
