//! Settings for continuous backups to a directory or to object storage.

use std::path::PathBuf;
use std::time::Duration;

use roo_backup::error::BackupError;
use roo_backup::location::{Credentials, Location};
use roo_backup::retention::Retention;

use super::read::{Read, file, limit, within};
use super::table::settings;

settings! {
    /// The settings for continuous backups.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct BackupSettings {
        /// Whether backups run at a low CPU priority. Tests turn this off, so that other programs
        /// can't starve them.
        has_low_priority: bool = true,
    }
    keys {
        /// Directory or URL in which the servers save all changes, so that any moment can be
        /// restored: `s3://BUCKET/PREFIX` (also for MinIO and others), `gs://BUCKET/PREFIX` or
        /// `az://CONTAINER/PREFIX`. Set the same on every server.
        /// Object storage needs a build with the feature `cloud`.
        "backup.url" => location: Option<Location> = None, location, "none: no backups";
        /// File with the storage's credentials, in lines such as `AWS_ACCESS_KEY_ID=...`. By default,
        /// the server takes these variables from its environment.
        "backup.credentialsFile" => credentials_file: Option<PathBuf> = None,
            file, "none";
        /// Time in ms between two uploads. If all servers are lost, so are the changes since the
        /// last one.
        "backup.intervalMs" => interval: Duration = Duration::from_secs(5), interval, "5000";
        /// How long to keep backups. The first period includes every moment, the others one
        /// snapshot for each hour, day or week (`hourly`, `daily`, `weekly`).
        "backup.retention" => retention: Retention = Retention::default(),
            |text, _| text.parse().map_err(Into::into), "24h:hourly,30d:daily";
        /// Bytes of old logs that the server keeps because they aren't saved yet. Beyond that, or
        /// if the disk is almost full, it removes them, and the backup has a gap.
        "backup.maxUnsavedBytes" => max_unsaved_bytes: u64 = 4294967296, limit;
    }
}

impl BackupSettings {
    /// The credentials for the storage.
    ///
    /// # Errors
    /// If `backup.credentialsFile` can't be read.
    pub fn credentials(&self) -> Result<Credentials, BackupError> {
        let found = Credentials::from_env();
        match &self.credentials_file {
            Some(file) => found.with_file(file),
            None => Ok(found),
        }
    }
}

fn location(text: &str, _: Option<Location>) -> Read<Option<Location>> {
    let location = Location::parse(text).map(Some);
    location.map_err(|_| {
        "a directory, s3://BUCKET/PREFIX, gs://BUCKET/PREFIX or az://CONTAINER/PREFIX".into()
    })
}

fn interval(text: &str, _: Duration) -> Read<Duration> {
    within(100..=3_600_000_u64)(text, 0).map(Duration::from_millis)
}
