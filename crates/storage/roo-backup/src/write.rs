//! Restores a backup: downloads the snapshot and the log segments of a [`Plan`], and writes them as
//! a data directory from which a server can start.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use roo_proto::ids::{WallTime, Zxid};
use roo_store::data_dir::VERSION_DIR;
use roo_store::disk::{Disk, small_file};
use roo_store::error::IoContext;
use roo_store::file_name::{TEMPORARY_PREFIX, list_logs, list_snapshots, snapshot_name};
use roo_store::log::MAX_PAYLOAD;
use roo_store::log::reader::FileReader;
use roo_store::log::record::{Batch, payload_time};
use roo_store::log::writer::{LogOptions, LogWriter};
use roo_store::replaced_files::ReplacedDir;

use crate::error::BackupError;
use crate::moment::Moment;
use crate::object::{LOGS, SNAPSHOTS, Segment};
use crate::plan::{Cut, Plan};
use crate::store::{Store, object_path};

/// Records are written in batches of about this size.
const BATCH_BYTES: usize = 1 << 20;
/// A new log begins after this many bytes.
const LOG_BYTES: u64 = 1 << 30;

/// What a data directory holds after [`Plan::write`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogEnd {
    /// The zxid of the last restored change.
    pub zxid: Zxid,
    /// The time of the last restored change.
    pub time: WallTime,
    /// The number of transactions after the snapshot.
    pub records: u64,
}

impl Plan {
    /// Writes `version-2` in `data_dir`, with the snapshot and a log that ends exactly at the
    /// wanted moment. The log is encrypted if new files on `disk` are. The snapshot is renamed to
    /// its final name last, so a server never starts from an unfinished directory.
    ///
    /// # Errors
    /// If the directory has data, an object is damaged, or the storage or disk fails.
    pub async fn write(
        &self,
        store: &Store,
        disk: &Arc<dyn Disk>,
        data_dir: &Path,
    ) -> Result<LogEnd, BackupError> {
        let dir = data_dir.join(VERSION_DIR);
        disk.create_dir_all(&dir).at("create", &dir)?;
        let has_logs = !list_logs(disk.as_ref(), &dir)?.is_empty();
        if has_logs || !list_snapshots(disk.as_ref(), &dir)?.is_empty() {
            return Err(BackupError::NotEmpty(dir.display().to_string()));
        }
        let Self {
            cluster_id: history,
            snapshot,
            ..
        } = self;
        let name = snapshot_name(snapshot.zxid, snapshot.compression);
        let temporary = dir.join(format!("{TEMPORARY_PREFIX}{name}"));
        let object = object_path(*history, SNAPSHOTS, &snapshot.name());
        let content = (snapshot.digest, snapshot.len);
        store
            .get(&object, content, disk.as_ref(), &temporary)
            .await?;
        let mut log = LogBuilder::new(self, disk, &dir);
        for segment in &self.segments {
            let object = object_path(*history, LOGS, &segment.name());
            let (content, path) = ((segment.digest, segment.len), &log.download_path);
            store.get(&object, content, disk.as_ref(), path).await?;
            log.add(segment)?;
        }
        let written = log.finish()?;
        let path = dir.join(name);
        disk.rename(&temporary, &path).at("rename", &temporary)?;
        disk.sync_dir(&dir).at("sync", &dir)?;
        disk.sync_dir(data_dir).at("sync", data_dir)?;
        Ok(written)
    }
}

/// Joins downloaded segments into the log of the restored directory.
struct LogBuilder<'a> {
    disk: &'a Arc<dyn Disk>,
    writer: LogWriter,
    /// Where segments are downloaded to.
    download_path: PathBuf,
    moment: Moment,
    batch: Batch,
    written: LogEnd,
    /// Finds the best end of the log for a requested time, although transaction times may be out of
    /// order.
    cut: Cut,
    /// The best end found so far. Records written after it are truncated by [`Self::finish`].
    end: LogEnd,
}

impl<'a> LogBuilder<'a> {
    fn new(plan: &Plan, disk: &'a Arc<dyn Disk>, dir: &Path) -> Self {
        let options = LogOptions {
            preallocate: 0,
            size_limit: LOG_BYTES,
            ..LogOptions::default()
        };
        let written = LogEnd {
            zxid: plan.snapshot.zxid,
            time: plan.snapshot.time,
            records: 0,
        };
        Self {
            disk,
            writer: LogWriter::new(Arc::clone(disk), dir.to_path_buf(), options),
            download_path: dir.join(format!("{TEMPORARY_PREFIX}segment")),
            moment: plan.moment,
            batch: Batch::new(),
            written,
            cut: Cut::default(),
            end: written,
        }
    }

    /// Appends the transactions of a downloaded segment that haven't been written yet.
    fn add(&mut self, segment: &Segment) -> Result<(), BackupError> {
        let damaged = |what: String| BackupError::Damaged {
            object: segment.name(),
            what,
        };
        if segment.after > self.written.zxid {
            let what = format!("changes after {} are missing before it", self.written.zxid);
            return Err(damaged(what));
        }
        let mut reader = FileReader::open(self.disk.as_ref(), &self.download_path, MAX_PAYLOAD)?;
        let mut last = segment.after;
        while let Some(record) = reader.next_record()? {
            last = record.zxid;
            if matches!(self.moment, Moment::Zxid(until) if record.zxid > until) {
                return self.flush();
            }
            if record.zxid <= self.written.zxid {
                continue;
            }
            let time = payload_time(record.payload).unwrap_or_default();
            self.batch.push(record.payload);
            self.written = LogEnd {
                zxid: record.zxid,
                time,
                records: self.written.records + 1,
            };
            let is_before = !matches!(self.moment, Moment::Time(until) if time > until);
            if self.cut.push(if is_before { 1 } else { -1 }) {
                self.end = self.written;
            }
            if self.batch.bytes().len() >= BATCH_BYTES {
                self.flush()?;
            }
        }
        if last != segment.last {
            return Err(damaged(format!("it ends at {last}")));
        }
        self.flush()
    }

    fn flush(&mut self) -> Result<(), BackupError> {
        if let Some((first, _)) = self.batch.range() {
            self.writer.append(first, self.batch.bytes())?;
            self.writer.sync()?;
            self.batch.clear();
        }
        Ok(())
    }

    /// Removes the transactions after the wanted time.
    fn finish(mut self) -> Result<LogEnd, BackupError> {
        if self.end != self.written {
            let mut discard = ReplacedDir::deleting();
            self.writer
                .truncate(self.end.zxid, MAX_PAYLOAD, &mut discard)?;
        }
        small_file::remove(self.disk.as_ref(), &self.download_path)?;
        Ok(self.end)
    }
}

#[cfg(test)]
pub(crate) mod tests;
