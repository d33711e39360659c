//! Writes a list of changes to the server, packed into multis (atomic transactions) that fit the
//! packet limit.

use bytes::Bytes;
use roo_proto::acl::Acl;
use roo_proto::path;

use crate::client::Client;
use crate::error::{Error, ErrorKind, Result};
use crate::multi::Multi;
use crate::types::{CreateOptions, NodeKind, Version};

/// A change to one node.
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(missing_docs)] // The fields are the arguments of the client's operations.
pub enum Change {
    /// Creates the node; without data (null) if `data` is `None`.
    Create {
        data: Option<Bytes>,
        acl: Vec<Acl>,
        kind: NodeKind,
    },
    /// Replaces the data.
    Set { data: Bytes, version: Version },
    /// Replaces the ACL. A multi can't do that, so this takes a request of its own.
    SetAcl { acl: Vec<Acl>, version: Version },
    /// Deletes the node.
    Delete { version: Version },
    /// Fails unless the node has this version.
    Check { version: Version },
    /// Raises the version by setting the data `count` times.
    AdvanceVersion { data: Bytes, count: u32 },
    /// Raises the number of the next sequential child, by creating and deleting a child with this
    /// name `count` times.
    AdvanceSequence { child: String, count: u32 },
}

impl Change {
    /// Returns the multi operations that make this change, and how many times to repeat them.
    fn operations(&self, path: &str) -> (Multi, u32) {
        let ops = Multi::new();
        match self {
            Self::Create { data, acl, kind } => {
                let mut options = CreateOptions::new(*kind, acl.clone());
                options.no_data = data.is_none();
                let data = data.as_deref().unwrap_or_default();
                (ops.create(path, data, options), 1)
            }
            Self::Set { data, version } => (ops.set(path, data, *version), 1),
            Self::SetAcl { .. } => (ops, 0),
            Self::Delete { version } => (ops.delete(path, *version), 1),
            Self::Check { version } => (ops.check(path, *version), 1),
            Self::AdvanceVersion { data, count } => (ops.set(path, data, Version::Any), *count),
            Self::AdvanceSequence { child, count } => {
                let child = path::join(path, child);
                let ops = ops.create(&child, "", NodeKind::Persistent);
                (ops.delete(&child, Version::Any), *count)
            }
        }
    }
}

/// How many transactions [`write()`] may use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Atomicity {
    /// A single transaction, so that all changes take effect or none. This rules out
    /// [`Change::SetAcl`].
    Single,
    /// As many transactions as necessary, each within the client's packet limit and the given
    /// limits.
    Split {
        /// The maximum number of operations per transaction.
        max_ops: usize,
        /// The maximum size of a transaction in bytes. A single change may exceed it.
        max_bytes: usize,
    },
}

impl Atomicity {
    /// Splits the changes into transactions of at most `max_ops` operations.
    #[must_use]
    pub const fn split(max_ops: usize) -> Self {
        let max_bytes = usize::MAX;
        Self::Split { max_ops, max_bytes }
    }
}

/// Why [`write()`] stopped, and how far it got.
#[derive(Clone, Debug)]
pub struct PartialWrite {
    /// The number of changes that were made. See also [`Error::outcome_unknown`].
    pub done: usize,
    /// The index of the change that failed, or of the first one in a request that failed as a
    /// whole.
    pub failed: usize,
    /// The path of the change at the index `failed`.
    pub path: String,
    /// The error of the failed request.
    pub error: Error,
}

impl From<PartialWrite> for Error {
    fn from(partial: PartialWrite) -> Self {
        partial.error
    }
}

/// Checks that a change fits into one of the client's requests, without sending anything.
///
/// # Errors
/// `TooLarge`.
pub fn check_size(client: &Client, path: &str, change: &Change) -> Result<()> {
    let bytes = client.multi_bytes(&change.operations(path).0);
    let limit = client.packet_bytes_max();
    if bytes > limit {
        return Err(Error::new(ErrorKind::TooLarge { bytes, limit }, "multi").at(path));
    }
    Ok(())
}

/// Makes the changes in order. `progress` gets the number of changes that each request has
/// completed.
///
/// # Errors
/// Like [`Client::multi`] and [`Client::set_acl`]; `TooLarge` if the changes of one transaction
/// exceed the client's packet limit.
pub async fn write(
    client: &Client,
    changes: &[(String, Change)],
    atomicity: Atomicity,
    progress: impl FnMut(usize),
) -> Result<(), PartialWrite> {
    let (max_ops, max_bytes) = match atomicity {
        Atomicity::Single => (usize::MAX, usize::MAX),
        Atomicity::Split { max_ops, max_bytes } => {
            (max_ops, max_bytes.min(client.packet_bytes_max()))
        }
    };
    let header_bytes = client.multi_bytes(&Multi::new());
    let mut batch = Batch {
        client,
        changes,
        progress,
        done: 0,
        ops: Multi::new(),
        change_indexes: Vec::new(),
        bytes: 0,
    };
    for (index, (path, change)) in changes.iter().enumerate() {
        if let Change::SetAcl { acl, version } = change {
            if atomicity == Atomicity::Single {
                let kind = ErrorKind::BadArguments("a transaction can't set an ACL".into());
                return Err(batch.failure(index, Error::new(kind, "multi").at(path)));
            }
            batch.send(index).await?;
            let set = client.set_acl(path, acl, *version).await;
            set.map_err(|error| batch.failure(index, error))?;
            batch.send(index + 1).await?;
            continue;
        }
        let (ops, count) = change.operations(path);
        let bytes = client.multi_bytes(&ops).saturating_sub(header_bytes);
        for ops in std::iter::repeat_n(ops, count as usize) {
            let total_ops = batch.ops.len() + ops.len();
            if total_ops > max_ops || header_bytes + batch.bytes + bytes > max_bytes {
                batch.send(index).await?;
            }
            batch.ops.append(ops);
            batch.change_indexes.resize(batch.ops.len(), index);
            batch.bytes += bytes;
        }
    }
    batch.send(changes.len()).await
}

/// The next transaction of a write.
struct Batch<'a, P> {
    client: &'a Client,
    changes: &'a [(String, Change)],
    progress: P,
    /// The number of changes that earlier requests have completed.
    done: usize,
    ops: Multi,
    /// For each operation, the index of its change.
    change_indexes: Vec<usize>,
    /// The encoded size of the operations.
    bytes: usize,
}

impl<P: FnMut(usize)> Batch<'_, P> {
    /// Sends the operations, if there are any. That completes the changes before the index `end`.
    async fn send(&mut self, end: usize) -> Result<(), PartialWrite> {
        let ops = std::mem::take(&mut self.ops);
        if !ops.is_empty() {
            if let Err(error) = self.client.multi(ops).await {
                let failed = self.change_indexes.get(error.failed_op().unwrap_or(0));
                return Err(self.failure(failed.copied().unwrap_or(self.done), error));
            }
        }
        (self.progress)(end - self.done);
        self.change_indexes.clear();
        (self.done, self.bytes) = (end, 0);
        Ok(())
    }

    fn failure(&self, failed: usize, error: Error) -> PartialWrite {
        let path = self.changes.get(failed).map(|(path, _)| path.clone());
        PartialWrite {
            done: self.done,
            failed,
            path: path.unwrap_or_default(),
            error,
        }
    }
}
