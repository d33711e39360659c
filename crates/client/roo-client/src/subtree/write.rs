//! Writes a list of changes to the server, packed into multis (atomic transactions) that fit the
//! packet limit.

use std::collections::HashMap;

use bytes::Bytes;
use futures_util::future::join_all;
use roo_proto::acl::Acl;
use roo_proto::stat::Stat;

use super::counters::{self, RestoreSupport, next_sequence};
use super::{Entry, EntryRef};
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
    /// Creates a copy of a node, with its versions and its sequence counter.
    /// [`RestoreSupport::warnings`] names the exceptions.
    Restore(Entry),
    /// Replaces the data of a node with the version `from`, and gives it the later version `to`.
    RaiseVersion { data: Bytes, from: i32, to: i32 },
    /// Makes sure that no sequential child gets a number below `next`.
    RaiseSequence { next: i32 },
}

/// Ignores `NoAuth` from the writes that raise a node's counters. Its ACL may forbid them, and the
/// other nodes must still be restored. `RestoreSupport::warnings` tells the user.
fn unless_forbidden(result: Result<()>) -> Result<()> {
    match result {
        Err(error) if *error.kind() == ErrorKind::NoAuth => Ok(()),
        other => other,
    }
}

fn create_options(data: Option<&[u8]>, acl: &[Acl], kind: NodeKind) -> CreateOptions {
    let mut options = CreateOptions::new(kind, acl.to_vec());
    options.no_data = data.is_none();
    options
}

impl Change {
    /// The change that keeps an `existing` node from using the sequence numbers of its `original` again;
    /// `None` if it's past them.
    #[must_use]
    pub fn raise_sequence(original: &Stat, existing: &Stat) -> Option<Self> {
        let next = next_sequence(original);
        (existing.ephemeral_owner == 0 && next_sequence(existing) < next)
            .then_some(Self::RaiseSequence { next })
    }

    /// The changes for a node that exists again with this `data`, and stays. It gets the sequence counter
    /// of its `original`, and if their data is the same, also the version.
    pub fn catch_up(
        original: EntryRef<'_>,
        data: Option<&[u8]>,
        existing: &Stat,
    ) -> impl Iterator<Item = Self> + use<> {
        let data = data.unwrap_or_default();
        let is_behind = (0..original.stat.version).contains(&existing.version)
            && existing.ephemeral_owner == 0
            && original.data.unwrap_or_default() == data;
        let version = is_behind
            .then(|| Self::overwrite(Bytes::copy_from_slice(data), &original.stat, existing));
        version
            .into_iter()
            .chain(Self::raise_sequence(&original.stat, existing))
    }

    /// The change that gives an `existing` node the `data` of its `original`, and its version if that is
    /// later.
    #[must_use]
    pub fn overwrite(data: Bytes, original: &Stat, existing: &Stat) -> Self {
        let (from, to) = (existing.version, original.version);
        if (0..to).contains(&from) {
            return Self::RaiseVersion { data, from, to };
        }
        let version = from.into();
        Self::Set { data, version }
    }

    /// The parts of a multi that make this change, except for its sequence counter.
    fn operations(&self, path: &str, support: RestoreSupport) -> Multi {
        let ops = Multi::new();
        let create = |data: Option<&[u8]>, acl, kind| {
            Multi::new().create(
                path,
                data.unwrap_or_default(),
                create_options(data, acl, kind),
            )
        };
        let sets_version = support.sets_version(self.restored_bytes(path));
        match self {
            Self::Create { data, acl, kind } => create(data.as_deref(), acl, *kind),
            Self::Restore(node) if node.stat.version != 0 && sets_version => create(
                None,
                &node.acl,
                node.view().kind_or_persistent(),
            )
            .raise_version(path, node.data.as_deref(), node.stat.version),
            Self::Restore(node) => create(
                node.data.as_deref(),
                &node.acl,
                node.view().kind_or_persistent(),
            ),
            Self::RaiseVersion { data, from, to } if sets_version && *to > from + 1 => {
                ops.check(path, *from).raise_version(path, Some(data), *to)
            }
            Self::RaiseVersion { data, from, .. } => ops.set(path, data, *from),
            Self::Set { data, version } => ops.set(path, data, *version),
            Self::Delete { version } => ops.delete(path, *version),
            Self::Check { version } => ops.check(path, *version),
            Self::SetAcl { .. } | Self::RaiseSequence { .. } => ops,
        }
    }

    /// The size of the request if this change restores something, and otherwise 0.
    pub(super) fn restored_bytes(&self, path: &str) -> usize {
        match self {
            Self::Restore(node) => node.request_bytes(path),
            Self::RaiseVersion { data, .. } => counters::request_bytes(path, data, &[]),
            Self::RaiseSequence { .. } => counters::request_bytes(path, &[], &[]),
            _ => 0,
        }
    }

    /// The sequence counter that this change must set, if creating its `plain_children` doesn't.
    fn next_sequence(&self, plain_children: i32) -> Option<i32> {
        match self {
            Self::Restore(node) => {
                Some(next_sequence(&node.stat)).filter(|it| *it > plain_children)
            }
            Self::RaiseSequence { next } => Some(*next),
            _ => None,
        }
    }

    /// Sends a plain request in place of [`Self::operations`].
    async fn send_alone(&self, client: &Client, path: &str) -> Result<()> {
        match self {
            Self::SetAcl { acl, version } => client.set_acl(path, acl, *version).await.map(drop),
            Self::RaiseVersion { data, from, .. } => client.set(path, data, *from).await.map(drop),
            Self::Restore(node) => {
                let (data, kind) = (node.data.as_deref(), node.view().kind_or_persistent());
                let options = create_options(data, &node.acl, kind);
                client
                    .create(path, data.unwrap_or_default(), options)
                    .await
                    .map(drop)
            }
            _ => Ok(()),
        }
    }

    /// Raises the counters that the change's transaction couldn't set.
    async fn finish(
        &self,
        client: &Client,
        path: &str,
        next: Option<i32>,
        support: RestoreSupport,
    ) -> Result<()> {
        let (data, from, to) = match self {
            Self::Restore(node) => (
                node.data.as_deref().unwrap_or_default(),
                0,
                node.stat.version,
            ),
            Self::RaiseVersion { data, from, to } => (&data[..], from + 1, *to),
            _ => (&[][..], 0, 0),
        };
        if let Some(next) = next.filter(|_| !support.has_extension) {
            unless_forbidden(counters::repeat_children(client, path, next).await)?;
        }
        let bytes = self.restored_bytes(path);
        if !support.sets_version(bytes) && support.can_raise_version(bytes, to.abs_diff(from)) {
            unless_forbidden(counters::repeat_data(client, path, data, (from, to)).await)?;
        }
        match self {
            Self::Restore(node) => counters::repeat_acl(client, path, node).await,
            _ => Ok(()),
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
    // The headers of a multi and of its end, which a plain request doesn't have.
    const MULTI_BYTES: usize = 18;
    let ops = change.operations(path, RestoreSupport::default());
    let may_go_alone = change.restored_bytes(path) > 0;
    let bytes = client
        .multi_bytes(&ops)
        .saturating_sub(usize::from(may_go_alone) * MULTI_BYTES);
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
        support: RestoreSupport::default(),
        changes,
        plain_children: count_plain_children(changes),
        progress,
        done: 0,
        ops: Multi::new(),
        change_indexes: Vec::new(),
        bytes: 0,
    };
    if changes.iter().any(|(path, it)| it.restored_bytes(path) > 0) {
        let support = RestoreSupport::probe(client).await;
        batch.support = support.map_err(|error| batch.failure(0, error))?;
    }
    for (index, (path, change)) in changes.iter().enumerate() {
        let (sets_acl, restored) = (
            matches!(change, Change::SetAcl { .. }),
            change.restored_bytes(path),
        );
        if atomicity != Atomicity::Single && (sets_acl || !batch.support.fits_multi(restored)) {
            batch.send(index).await?;
            let sent = change.send_alone(client, path).await;
            sent.map_err(|error| batch.failure(index, error))?;
            batch.send(index + 1).await?;
            continue;
        }
        if sets_acl {
            let kind = ErrorKind::BadArguments("a transaction can't set an ACL".into());
            return Err(batch.failure(index, Error::new(kind, "multi").at(path)));
        }
        let ops = change.operations(path, batch.support);
        let mut bytes = client.multi_bytes(&ops).saturating_sub(header_bytes);
        if batch.next_sequence(path, change).is_some() {
            // The server turns this operation into three.
            bytes += 3 * client.multi_bytes(&Multi::new().raise_sequence(path, 0));
        }
        if batch.ops.len() + ops.len() > max_ops || header_bytes + batch.bytes + bytes > max_bytes {
            batch.send(index).await?;
        }
        batch.push(index, ops);
        batch.bytes += bytes;
    }
    batch.send(changes.len()).await
}

/// For each parent, the number of restored children that have no sequence number. If they explain its whole
/// counter, no application has seen a number, so the counter needn't be raised ahead of them.
fn count_plain_children(changes: &[(String, Change)]) -> HashMap<&str, i32> {
    let mut counts = HashMap::new();
    for (path, change) in changes {
        if let (Change::Restore(_), Some((parent, name))) = (change, roo_proto::path::split(path))
            && !roo_proto::path::looks_sequential(name)
        {
            *counts.entry(parent).or_insert(0) += 1;
        }
    }
    counts
}

/// The next transaction of a write.
struct Batch<'a, P> {
    client: &'a Client,
    support: RestoreSupport,
    changes: &'a [(String, Change)],
    plain_children: HashMap<&'a str, i32>,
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
    fn next_sequence(&self, path: &str, change: &Change) -> Option<i32> {
        change.next_sequence(self.plain_children.get(path).copied().unwrap_or(0))
    }

    fn push(&mut self, index: usize, ops: Multi) {
        self.ops.append(ops);
        self.change_indexes.resize(self.ops.len(), index);
    }

    /// Sends the operations, if there are any. That completes the changes before the index `end`.
    async fn send(&mut self, end: usize) -> Result<(), PartialWrite> {
        const CONCURRENT_NODES: usize = 32;
        let (client, support, start) = (self.client, self.support, self.done);
        let changes = self.changes.get(start..end).unwrap_or_default();
        // Each restored child advances its parent's counter, so the counters come last. They can't wait
        // for a later transaction, because an application could draw a number in between.
        for (index, (path, change)) in (start..).zip(changes) {
            if let Some(next) = self
                .next_sequence(path, change)
                .filter(|_| support.has_extension)
            {
                self.push(index, Multi::new().raise_sequence(path, next));
            }
        }
        let ops = std::mem::take(&mut self.ops);
        if !ops.is_empty()
            && let Err(error) = client.multi(ops).await
        {
            let failed = self.change_indexes.get(error.failed_op().unwrap_or(0));
            return Err(self.failure(failed.copied().unwrap_or(start), error));
        }
        (self.progress)(end - start);
        self.change_indexes.clear();
        (self.done, self.bytes) = (end, 0);
        for (first, part) in (start..)
            .step_by(CONCURRENT_NODES)
            .zip(changes.chunks(CONCURRENT_NODES))
        {
            let finished =
                join_all(part.iter().map(|(path, it)| {
                    it.finish(client, path, self.next_sequence(path, it), support)
                }));
            for (index, result) in (first..).zip(finished.await) {
                result.map_err(|error| self.failure(index, error))?;
            }
        }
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
