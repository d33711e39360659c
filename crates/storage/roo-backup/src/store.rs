//! Uploads, lists, downloads and deletes the objects of a backup.
//!
//! An object appears complete or not at all. Uploading it again is harmless, because its name
//! includes its digest.

use std::future::ready;
use std::io;
use std::iter;
use std::path::{Path as FilePath, PathBuf};
use std::sync::Arc;

use futures_util::{StreamExt, TryStreamExt, stream};
use object_store::local::LocalFileSystem;
use object_store::path::Path;
use object_store::{ObjectMeta, ObjectStore, ObjectStoreExt};
use roo_proto::ids::{WallTime, Zxid};
use roo_store::disk::{Disk, DiskFile, OpenMode, OsDisk, read_full_at};
use roo_store::error::IoContext;
use roo_store::file_name::Compression;
use tokio::task::spawn_blocking;

use crate::catalogue::{Catalogue, History};
use crate::directory::Directory;
use crate::error::BackupError;
use crate::location::{Credentials, Location};
use crate::object::{Digest, Hasher, LOGS, SNAPSHOTS, Segment, Snapshot};

/// Larger objects are uploaded and downloaded in parts of this size. Only one part is in memory at
/// a time.
const PART: usize = 8 << 20;
/// The number of parts to aim for at most, safely below S3's limit of 10,000.
const MAX_PARTS: u64 = 9_000;

/// A handle to the storage of a backup: a directory or a bucket.
#[derive(Clone, Debug)]
pub struct Store {
    objects: Arc<dyn ObjectStore>,
    prefix: String,
    /// Writes the objects if they're in a directory.
    directory: Option<Directory>,
    /// The backup's location, for messages.
    url: String,
}

impl Store {
    /// Opens a backup for reading. Doesn't connect to it yet.
    ///
    /// # Errors
    /// If the directory doesn't exist, a credential is invalid, or a bucket needs the feature
    /// `cloud`.
    #[cfg_attr(not(feature = "cloud"), expect(unused_variables))]
    pub fn open(location: &Location, credentials: &Credentials) -> Result<Self, BackupError> {
        let url = location.to_string();
        let failed = storage_error("open", &url);
        match location {
            Location::Directory(path) => {
                let root = OsDisk.canonical(path).at("open", path)?;
                let objects = LocalFileSystem::new_with_prefix(&root).map_err(failed)?;
                Ok(Self {
                    directory: Some(Directory::new(&root)),
                    ..Self::new(Arc::new(objects), "", &url)
                })
            }
            #[cfg(feature = "cloud")]
            Location::Bucket {
                cloud,
                bucket,
                prefix,
            } => {
                let objects = crate::cloud::connect(*cloud, bucket, credentials).map_err(failed)?;
                Ok(Self::new(objects, prefix, &url))
            }
            #[cfg(not(feature = "cloud"))]
            Location::Bucket { .. } => Err(BackupError::NoCloud(url.clone())),
        }
    }

    /// Opens a backup for writing; creates the directory if it doesn't exist.
    ///
    /// # Errors
    /// If the directory can't be created, or a credential is invalid.
    pub fn create(location: &Location, credentials: &Credentials) -> Result<Self, BackupError> {
        if let Location::Directory(path) = location {
            // Only the owner may read the data.
            OsDisk.create_dir_all(path).at("create", path)?;
        }
        Self::open(location, credentials)
    }

    /// Opens a backup for a server that saves its changes. A missing directory is only created if
    /// the server has never used it (`was_used` is false); otherwise its disk probably isn't
    /// mounted.
    ///
    /// # Errors
    /// If the directory has disappeared or can't be created, or a credential is invalid.
    pub fn open_for_server(
        location: &Location,
        credentials: &Credentials,
        was_used: bool,
    ) -> Result<Self, BackupError> {
        if let Location::Directory(path) = location {
            let directory = Directory::new(path);
            if was_used {
                directory.require_marker()?;
            } else {
                directory.create_with_marker()?;
            }
        }
        Self::open(location, credentials)
    }

    /// Checks that the backup's directory still exists. Does nothing for a bucket.
    ///
    /// # Errors
    /// If it has disappeared, for example because its disk isn't mounted any more.
    pub async fn require_directory(&self) -> Result<(), BackupError> {
        match self.directory.clone() {
            Some(directory) => spawn_blocking(move || directory.require_marker()).await?,
            None => Ok(()),
        }
    }

    /// A backup in any implementation of object storage. `url` names it in messages.
    #[must_use]
    pub fn new(objects: Arc<dyn ObjectStore>, prefix: &str, url: &str) -> Self {
        Self {
            objects,
            prefix: prefix.to_owned(),
            directory: None,
            url: url.to_owned(),
        }
    }

    /// Where the backup is, for messages.
    #[must_use]
    pub fn url(&self) -> &str {
        &self.url
    }

    fn storage_error(&self, action: &'static str) -> impl Fn(object_store::Error) -> BackupError {
        storage_error(action, &self.url)
    }

    pub(crate) fn path(&self, cluster_id: u64, kind: &str, name: &str) -> Path {
        Path::from(format!("{}/{cluster_id:016x}/{kind}/{name}", self.prefix))
    }

    /// Lists all snapshots and segments in the backup.
    ///
    /// # Errors
    /// If the storage fails.
    pub async fn catalogue(&self) -> Result<Catalogue, BackupError> {
        let prefix = Path::from(self.prefix.clone());
        let mut catalogue = Catalogue::new(&self.url);
        let mut found = self.objects.list(Some(&prefix));
        while let Some(object) = found.try_next().await.map_err(self.storage_error("list"))? {
            let parts = object.location.prefix_match(&prefix);
            let parts: Vec<_> = parts.into_iter().flatten().collect();
            let [cluster_id, kind, name] = parts.as_slice() else {
                continue;
            };
            let is_number = cluster_id.as_ref().len() == 16;
            let cluster_id = u64::from_str_radix(cluster_id.as_ref(), 16).ok();
            let Some(cluster_id) = cluster_id.filter(|_| is_number) else {
                continue;
            };
            match kind.as_ref() {
                SNAPSHOTS => {
                    let snapshot = Snapshot::parse(name.as_ref(), object.size);
                    catalogue.history_mut(cluster_id).snapshots.extend(snapshot);
                }
                LOGS => {
                    let segment = Segment::parse(name.as_ref(), object.size);
                    catalogue.history_mut(cluster_id).segments.extend(segment);
                }
                _ => {}
            }
        }
        catalogue.sort();
        Ok(catalogue)
    }

    /// Lists all snapshots of a cluster, but only the segments that begin at or after its second
    /// newest snapshot. That is enough to find where uploading must continue.
    ///
    /// # Errors
    /// If the storage fails.
    pub async fn list_tail(&self, cluster_id: u64) -> Result<History, BackupError> {
        let mut end = History::new(cluster_id);
        let prefix = self.path(cluster_id, SNAPSHOTS, "");
        let mut found = self.objects.list(Some(&prefix));
        while let Some(object) = found.try_next().await.map_err(self.storage_error("list"))? {
            let name = object.location.filename().unwrap_or_default();
            end.snapshots.extend(Snapshot::parse(name, object.size));
        }
        end.sort();
        let from = end.snapshots.iter().rev().take(2).next_back();
        if let Some(from) = from.map(|snapshot| snapshot.zxid) {
            end.segments = self.segments_after(cluster_id, from).await?;
        }
        Ok(end)
    }

    /// The segments of a cluster whose range begins at or after a zxid, in order.
    ///
    /// # Errors
    /// If the storage fails.
    pub async fn segments_after(
        &self,
        cluster_id: u64,
        after: Zxid,
    ) -> Result<Vec<Segment>, BackupError> {
        let prefix = self.path(cluster_id, LOGS, "");
        let offset = self.path(cluster_id, LOGS, &Segment::name_prefix(after));
        let found = self.objects.list_with_offset(Some(&prefix), &offset);
        let segments = found.try_filter_map(|object| ready(Ok(parse_segment(&object))));
        let segments = segments.try_collect::<Vec<_>>().await;
        let mut segments = segments.map_err(self.storage_error("list"))?;
        segments.sort_by_key(|segment| (segment.after, segment.last));
        Ok(segments)
    }

    /// Uploads a segment.
    ///
    /// # Errors
    /// If the storage fails. The segment may have been stored nevertheless.
    pub async fn put_segment(
        &self,
        cluster_id: u64,
        segment: &Segment,
        content: Vec<u8>,
    ) -> Result<(), BackupError> {
        let path = self.path(cluster_id, LOGS, &segment.name());
        if let Some(directory) = self.directory.clone() {
            let content = iter::once(Ok(content));
            return spawn_blocking(move || directory.put(path.as_ref(), content)).await?;
        }
        let put = self.objects.put(&path, content.into()).await;
        put.map(|_| ()).map_err(self.storage_error("write to"))
    }

    /// Uploads a snapshot from a file.
    ///
    /// # Errors
    /// If the file can't be read or the storage fails.
    pub async fn put_snapshot(
        &self,
        cluster_id: u64,
        snapshot: &Snapshot,
        file: SourceFile,
    ) -> Result<(), BackupError> {
        let path = self.path(cluster_id, SNAPSHOTS, &snapshot.name());
        let part = usize::try_from(snapshot.len / MAX_PARTS).unwrap_or(usize::MAX);
        let part = part.max(PART);
        if let Some(directory) = self.directory.clone() {
            let offsets = (0..snapshot.len).step_by(part);
            let content = offsets.map(move |offset| file.read(offset, part));
            return spawn_blocking(move || directory.put(path.as_ref(), content)).await?;
        }
        if snapshot.len <= part as u64 {
            let content = file.read(0, part)?;
            let put = self.objects.put(&path, content.into()).await;
            return put.map(|_| ()).map_err(self.storage_error("write to"));
        }
        let failed = self.storage_error("write to");
        let mut upload = self.objects.put_multipart(&path).await.map_err(&failed)?;
        let mut offset = 0;
        let sent = loop {
            if offset >= snapshot.len {
                break upload.complete().await.map(|_| ()).map_err(&failed);
            }
            let content = match file.read(offset, part) {
                Ok(content) => content,
                Err(error) => break Err(error),
            };
            offset += content.len() as u64;
            if let Err(error) = upload.put_part(content.into()).await {
                break Err(failed(error));
            }
        };
        if sent.is_err() {
            // If this fails, the storage keeps the parts until it cleans up, but shows no object.
            let _ = upload.abort().await;
        }
        sent
    }

    /// Deletes snapshots, and the segments that end at or before a zxid. Returns the number of
    /// deleted objects.
    ///
    /// # Errors
    /// If the storage fails. Some of the objects may be left.
    pub async fn delete(
        &self,
        cluster_id: u64,
        snapshots: &[Snapshot],
        logs_upto: Zxid,
    ) -> Result<usize, BackupError> {
        let names = snapshots.iter().map(Snapshot::name);
        let names = names.map(|name| Ok(self.path(cluster_id, SNAPSHOTS, &name)));
        let names: Vec<_> = names.collect();
        let prefix = self.path(cluster_id, LOGS, "");
        let logs = self.objects.list(Some(&prefix));
        let logs = logs.try_filter_map(move |object| {
            let is_old = parse_segment(&object).is_some_and(|segment| segment.last <= logs_upto);
            ready(Ok(is_old.then_some(object.location)))
        });
        let paths = stream::iter(names).chain(logs).boxed();
        let mut deleted = self.objects.delete_stream(paths);
        let mut count = 0;
        while let Some(outcome) = deleted.next().await {
            match outcome {
                Ok(_) => count += 1,
                // Another server has deleted it.
                Err(object_store::Error::NotFound { .. }) => {}
                Err(error) => return Err(self.storage_error("delete objects of")(error)),
            }
        }
        Ok(count)
    }

    /// Downloads an object to a new file, and checks its digest. It uses one request per part, so
    /// that a large object doesn't run into the request timeout.
    pub(crate) async fn get(
        &self,
        path: &Path,
        (digest, len): (Digest, u64),
        disk: &dyn Disk,
        target: &FilePath,
    ) -> Result<(), BackupError> {
        let mut file = disk.open(target, OpenMode::Create).at("create", target)?;
        let mut hasher = Hasher::default();
        let mut offset = 0;
        while offset < len {
            let part = offset..len.min(offset + PART as u64);
            let bytes = self.objects.get_range(path, part).await;
            let bytes = bytes.map_err(self.storage_error("read"))?;
            if bytes.is_empty() {
                break;
            }
            hasher.update(&bytes);
            file.write_at(offset, &bytes).at("write", target)?;
            offset += bytes.len() as u64;
        }
        if hasher.finish() != digest {
            return Err(BackupError::Damaged {
                object: format!("{path} in {}", self.url),
                what: "its digest doesn't match its name".into(),
            });
        }
        file.sync_data().at("sync", target)?;
        Ok(())
    }
}

fn storage_error(action: &'static str, url: &str) -> impl Fn(object_store::Error) -> BackupError {
    let url = url.to_owned();
    move |source| BackupError::Storage {
        action,
        url: url.clone(),
        source: Box::new(source),
    }
}

fn parse_segment(object: &ObjectMeta) -> Option<Segment> {
    Segment::parse(object.location.filename()?, object.size)
}

/// A file to upload.
pub struct SourceFile {
    path: PathBuf,
    file: Box<dyn DiskFile>,
}

impl SourceFile {
    /// Opens a file.
    ///
    /// # Errors
    /// If it can't be opened.
    pub fn open(disk: &dyn Disk, path: &FilePath) -> Result<Self, BackupError> {
        let file = disk.open(path, OpenMode::Read).at("open", path)?;
        let path = path.to_path_buf();
        Ok(Self { path, file })
    }

    fn read(&self, offset: u64, limit: usize) -> Result<Vec<u8>, BackupError> {
        let len = self.file.size().at("read the size of", &self.path)?;
        let left = usize::try_from(len.saturating_sub(offset)).unwrap_or(limit);
        let mut content = vec![0; limit.min(left)];
        let filled = read_full_at(self.file.as_ref(), offset, &mut content);
        let filled = filled.at("read", &self.path)?;
        content.truncate(filled);
        if filled == 0 {
            let error = io::Error::from(io::ErrorKind::UnexpectedEof);
            return Err(error).at("read", &self.path)?;
        }
        Ok(content)
    }

    /// Describes the file as a snapshot. Reads all of it for its digest.
    ///
    /// # Errors
    /// If it can't be read.
    pub fn describe(
        &self,
        zxid: Zxid,
        time: WallTime,
        compression: Compression,
    ) -> Result<Snapshot, BackupError> {
        let len = self.file.size().at("read the size of", &self.path)?;
        let mut hasher = Hasher::default();
        let mut offset = 0;
        while offset < len {
            let content = self.read(offset, 1 << 20)?;
            hasher.update(&content);
            offset += content.len() as u64;
        }
        Ok(Snapshot {
            zxid,
            time,
            compression,
            digest: hasher.finish(),
            len,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_part_takes_no_more_memory_than_the_rest_of_its_file() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("snapshot");
        std::fs::write(&path, b"one two").unwrap();
        let file = SourceFile::open(&OsDisk, &path).unwrap();
        assert_eq!(file.read(0, 3).unwrap(), b"one");
        let rest = file.read(4, PART).unwrap();
        assert_eq!((&rest[..], rest.capacity()), (&b"two"[..], 3));
        file.read(7, PART).unwrap_err();
    }
}
