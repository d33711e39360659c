//! A disk whose logs and snapshots are encrypted.
//!
//! The keys are attached to the disk because all code that opens a log or snapshot needs the disk
//! anyway. So no caller can forget to pass the keys and write an unencrypted file.

use std::sync::Arc;

use crate::disk::Disk;
use crate::disk::layer::DiskLayer;
use crate::keys::Keys;

/// Wraps a disk and adds encryption keys. All file operations are delegated unchanged.
pub struct EncryptedDisk {
    disk: Arc<dyn Disk>,
    keys: Keys,
}

impl EncryptedDisk {
    #[must_use]
    pub fn new(disk: Arc<dyn Disk>, keys: Keys) -> Self {
        Self { disk, keys }
    }
}

impl DiskLayer for EncryptedDisk {
    fn inner(&self) -> &dyn Disk {
        self.disk.as_ref()
    }

    fn own_keys(&self) -> Option<&Keys> {
        Some(&self.keys)
    }
}
