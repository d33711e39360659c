//! Several operations in one request: atomic changes, and reads in one round trip.

use std::borrow::Cow;

use roo_proto::acl::Acl;
use roo_proto::keeper::KeeperOp;
use roo_proto::request::{Create, MultiOp, MultiReadOp, RequestAcl};
use roo_proto::stat::Stat;

use crate::error::{ErrorKind, Result};
use crate::types::{CreateOptions, Created, Node, Version};

/// Changes to apply atomically. They are applied in order, and later ones see the effects
/// of earlier ones.
///
/// ```
/// use roo_client::{Multi, NodeKind, Version};
/// let transfer = Multi::new()
///     .check("/account", 7)
///     .set("/account", "90", 7)
///     .create("/account/log-", "-10", NodeKind::PersistentSequential)
///     .delete("/account/pending", Version::Any);
/// assert_eq!(transfer.len(), 4);
/// ```
#[derive(Clone, Debug, Default)]
#[must_use = "does nothing until passed to Client::multi"]
pub struct Multi(Vec<Op>);

#[derive(Clone, Debug)]
enum Op {
    Create {
        path: String,
        data: Vec<u8>,
        options: CreateOptions,
    },
    Set {
        path: String,
        data: Vec<u8>,
        version: i32,
    },
    Delete {
        path: String,
        version: i32,
    },
    Check {
        path: String,
        version: i32,
    },
    RaiseVersion {
        path: String,
        data: Option<Vec<u8>>,
        version: i32,
    },
    RaiseSequence {
        path: String,
        next: i32,
    },
}

impl Multi {
    /// Creates an empty list of operations.
    pub const fn new() -> Self {
        Self(Vec::new())
    }

    /// Adds the creation of a node, like [`crate::Client::create`].
    pub fn create(
        mut self,
        path: &str,
        data: impl AsRef<[u8]>,
        options: impl Into<CreateOptions>,
    ) -> Self {
        self.0.push(Op::Create {
            path: path.to_owned(),
            data: data.as_ref().to_vec(),
            options: options.into(),
        });
        self
    }

    /// Adds an operation that sets a node's data, like [`crate::Client::set`].
    pub fn set(mut self, path: &str, data: impl AsRef<[u8]>, version: impl Into<Version>) -> Self {
        self.0.push(Op::Set {
            path: path.to_owned(),
            data: data.as_ref().to_vec(),
            version: version.into().wire(),
        });
        self
    }

    /// Adds the deletion of a node, like [`crate::Client::delete`].
    pub fn delete(mut self, path: &str, version: impl Into<Version>) -> Self {
        self.0.push(Op::Delete {
            path: path.to_owned(),
            version: version.into().wire(),
        });
        self
    }

    /// Adds a check that fails unless the node exists and has this version. It needs permission to
    /// read the node.
    pub fn check(mut self, path: &str, version: impl Into<Version>) -> Self {
        self.0.push(Op::Check {
            path: path.to_owned(),
            version: version.into().wire(),
        });
        self
    }

    /// Adds a [`KeeperOp::RaiseVersion`].
    pub(crate) fn raise_version(mut self, path: &str, data: Option<&[u8]>, version: i32) -> Self {
        let (path, data) = (path.to_owned(), data.map(<[u8]>::to_vec));
        self.0.push(Op::RaiseVersion {
            path,
            data,
            version,
        });
        self
    }

    /// Adds a [`KeeperOp::RaiseSequence`].
    pub(crate) fn raise_sequence(mut self, path: &str, next: i32) -> Self {
        let path = path.to_owned();
        self.0.push(Op::RaiseSequence { path, next });
        self
    }

    /// The number of operations.
    #[must_use]
    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// Whether there are no operations.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn append(&mut self, mut other: Self) {
        self.0.append(&mut other.0);
    }

    /// The path of the operation at this index.
    pub(crate) fn path(&self, index: usize) -> Option<&str> {
        self.0.get(index).map(|op| match op {
            Op::Create { path, .. }
            | Op::Set { path, .. }
            | Op::Delete { path, .. }
            | Op::RaiseVersion { path, .. }
            | Op::RaiseSequence { path, .. }
            | Op::Check { path, .. } => path.as_str(),
        })
    }

    /// Whether the operation at `index` creates a sequential node.
    pub(crate) fn is_sequential(&self, index: usize) -> bool {
        matches!(self.0.get(index), Some(Op::Create { options, .. }) if options.kind.is_sequential())
    }

    /// Converts the operations to their protocol form. `to_server_path` converts a caller's path to
    /// the path on the server; its second argument says whether the node is sequential. An error
    /// contains the index of the invalid operation.
    pub(crate) fn wire(
        &self,
        to_server_path: impl for<'p> Fn(&'p str, bool) -> Result<Cow<'p, str>, ErrorKind>,
    ) -> Result<Vec<MultiOp<'_>>, (usize, ErrorKind)> {
        let ops = self.0.iter().enumerate();
        ops.map(|(index, op)| {
            let sequential =
                matches!(op, Op::Create { options, .. } if options.kind.is_sequential());
            let path = self.path(index).unwrap_or_default();
            let path = to_server_path(path, sequential).map_err(|kind| (index, kind))?;
            Ok(match op {
                Op::Create { data, options, .. } => {
                    let create = create(path, data, options).map_err(|kind| (index, kind))?;
                    MultiOp::Create(create)
                }
                Op::Set { data, version, .. } => MultiOp::SetData {
                    path,
                    data: Some(data),
                    version: *version,
                },
                Op::Delete { version, .. } => MultiOp::Delete {
                    path,
                    version: *version,
                },
                Op::RaiseVersion { data, version, .. } => MultiOp::Keeper(KeeperOp::RaiseVersion {
                    path,
                    version: *version,
                    data: data.as_deref(),
                }),
                Op::RaiseSequence { next, .. } => {
                    MultiOp::Keeper(KeeperOp::RaiseSequence { path, next: *next })
                }
                Op::Check { version, .. } => MultiOp::Check {
                    path,
                    version: *version,
                },
            })
        })
        .collect()
    }
}

/// Encodes a create.
pub(crate) fn create<'a>(
    path: Cow<'a, str>,
    data: &'a [u8],
    options: &'a CreateOptions,
) -> Result<Create<'a>, ErrorKind> {
    let (op, flags) = options.kind.wire();
    let ttl = options.kind.ttl_ms().ok_or_else(|| {
        ErrorKind::BadArguments("the TTL must be between 1 ms and 2^40 - 1 ms".into())
    })?;
    Ok(Create {
        op,
        path: Some(path),
        data: (!options.no_data).then_some(data),
        acl: Some(acl(&options.acl)),
        flags,
        ttl,
    })
}

/// Encodes an access control list.
pub(crate) fn acl(list: &[Acl]) -> Vec<RequestAcl<'_>> {
    list.iter()
        .map(|acl| RequestAcl {
            perms: acl.perms,
            scheme: Some(acl.id.scheme.as_str().into()),
            id: Some(acl.id.id.as_str().into()),
        })
        .collect()
}

/// The result of one operation in a multi.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum OpResult {
    /// The node was created.
    Created(Created),
    /// The data was set. Contains the node's new metadata.
    Set(Stat),
    /// The node was deleted.
    Deleted,
    /// The check succeeded.
    Checked,
}

/// Reads that all see the same state of the tree. Requires ZooKeeper 3.6 or later.
#[derive(Clone, Debug, Default)]
#[must_use = "does nothing until passed to Client::multi_read"]
pub struct MultiRead(Vec<ReadOp>);

#[derive(Clone, Debug)]
enum ReadOp {
    Get(String),
    Children(String),
}

impl MultiRead {
    /// Creates an empty list of reads.
    pub const fn new() -> Self {
        Self(Vec::new())
    }

    /// Adds a read of a node, like [`crate::Client::get`].
    pub fn get(mut self, path: &str) -> Self {
        self.0.push(ReadOp::Get(path.to_owned()));
        self
    }

    /// Adds a read of a node's list of children, like [`crate::Client::children`].
    pub fn children(mut self, path: &str) -> Self {
        self.0.push(ReadOp::Children(path.to_owned()));
        self
    }

    /// The number of reads.
    #[must_use]
    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// Whether there are no reads.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The path of the read at this index.
    pub(crate) fn path(&self, index: usize) -> Option<&str> {
        self.0.get(index).map(|op| match op {
            ReadOp::Get(path) | ReadOp::Children(path) => path.as_str(),
        })
    }

    /// Converts the reads to their protocol form. `to_server_path` converts a caller's path to the
    /// path on the server. An error contains the index of the invalid read.
    pub(crate) fn wire(
        &self,
        to_server_path: impl for<'p> Fn(&'p str) -> Result<Cow<'p, str>, ErrorKind>,
    ) -> Result<Vec<MultiReadOp<'_>>, (usize, ErrorKind)> {
        let ops = self.0.iter().enumerate();
        ops.map(|(index, op)| {
            let path = self.path(index).unwrap_or_default();
            let path = Some(to_server_path(path).map_err(|kind| (index, kind))?);
            Ok(match op {
                ReadOp::Get(_) => MultiReadOp::GetData { path },
                ReadOp::Children(_) => MultiReadOp::GetChildren { path },
            })
        })
        .collect()
    }
}

/// The result of one read in a multi-read.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ReadResult {
    /// The node's data and metadata.
    Node(Node),
    /// The names of the node's children, unordered.
    Children(Vec<String>),
}
