//! RooKeeper's extension for following a subtree: a client asks for the changes after a zxid, with
//! their data, with [`op_code::FEED`]. Each reply says up to which zxid the client has all changes,
//! and any server can continue from there. So a client gets every change exactly once, at its own
//! pace.
//!
//! - **Detection.** Servers without this extension close the connection of a client that sends this
//!   request, so clients first read [`ANNOUNCEMENT`] on each connection.
//! - **Restores.** Zxids repeat after a backup is restored, so each one in a reply comes with a
//!   [`Fingerprint`]. The client sends it back, and gets [`Status::Gone`] unless the server has the
//!   same one for that zxid.
//! - **Waiting.** The server answers at once. A persistent recursive watch tells the client when to
//!   ask again. Watches don't report changes of ACLs, so clients should also ask every few seconds.
//! - **Listing.** Ask with [`NOW`], read the subtree with ordinary requests, and then apply the
//!   changes from that first position on, until a reply has the status [`Status::Current`]. Every
//!   change has the whole node, so the result is the subtree at the last position. While doing so,
//!   ignore a parent's stat if the parent is missing.
//! - **ACLs.** Changes are reported if the client could read the node at the time. If it could only
//!   read the parent, it gets creations and deletions without the node. Content is also withheld if
//!   the node's latest ACL denies it. When a node becomes readable, its children aren't reported
//!   again.
//! - **`/zookeeper`.** Servers update quota usage, and sometimes `/zookeeper/config`, without a
//!   transaction. The feed doesn't have these changes.

use alloc::borrow::Cow;
use alloc::vec::Vec;

use crate::acl::{self, Acl};
use crate::ids::Zxid;
use crate::jute::{self, DecodeError, Reader, Result};
use crate::stat::Stat;
use crate::{frame, op_code};

/// A virtual node for detecting the feed. It isn't in the tree, but clients can read it if the
/// server supports the feed and its change buffer is enabled.
pub const ANNOUNCEMENT: &str = "/keeper/rookeeper/feed";

/// The value of [`FeedRequest::after`] that asks only for the server's current position.
pub const NOW: Zxid = Zxid(-1);

/// Tells apart histories that have reached the same zxid in different ways. It's opaque to clients:
/// only a server can compare two of them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Fingerprint(pub u64);

impl Fingerprint {
    fn decode(r: &mut Reader<'_>) -> Result<Self> {
        Ok(Self(r.i64()? as u64))
    }

    /// Appends the fingerprint to a request or a reply.
    pub fn encode(self, out: &mut Vec<u8>) {
        jute::put_i64(out, self.0 as i64);
    }
}

/// A request for the changes at and below a path.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FeedRequest<'a> {
    /// The top of the subtree, which doesn't have to exist.
    pub path: Cow<'a, str>,
    /// The client has all changes up to this transaction.
    pub after: Zxid,
    /// [`FeedReply::resume`] of the previous reply; otherwise empty.
    pub resume: &'a [u8],
    /// The maximum size of the reply's changes in bytes, which the server caps at 512 KiB. A single
    /// larger change is still returned.
    pub max_bytes: i32,
    /// The fingerprint of `after`. Without one, the server only checks that its history has a
    /// transaction with that zxid.
    pub fingerprint: Option<Fingerprint>,
}

impl<'a> FeedRequest<'a> {
    /// Decodes the body of a request.
    pub fn decode(body: &'a [u8]) -> Result<Self> {
        let mut r = Reader::new(body);
        Ok(Self {
            path: r.required_string()?,
            after: Zxid(r.i64()?),
            resume: r.buffer()?.unwrap_or_default(),
            max_bytes: r.i32()?,
            fingerprint: match r.remaining() {
                [] => None,
                _ => Some(Fingerprint::decode(&mut r)?),
            },
        })
    }

    /// Encodes a complete frame: length, header with `xid`, and body.
    pub fn encode_frame(&self, out: &mut Vec<u8>, xid: i32) {
        let mark = frame::begin(out);
        jute::put_i32(out, xid);
        jute::put_i32(out, op_code::FEED);
        jute::put_string(out, &self.path);
        jute::put_i64(out, self.after.0);
        jute::put_buffer(out, Some(self.resume));
        jute::put_i32(out, self.max_bytes);
        if let Some(fingerprint) = self.fingerprint {
            fingerprint.encode(out);
        }
        frame::end(out, mark);
    }
}

/// How a client continues after a reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Status {
    /// The client has every change that the server has applied.
    Current = 0,
    /// There may be more changes: ask again at once. This reply can be empty.
    More = 1,
    /// The server no longer has all changes after the requested zxid, or its history doesn't
    /// contain that transaction. The reply is empty, and the client must read the subtree again.
    Gone = 2,
    /// The server hasn't reached the requested zxid. The reply has no changes.
    Behind = 3,
}

/// What has happened to a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ChangeKind {
    /// The node was created.
    Created = 1,
    /// The node was deleted.
    Deleted = 2,
    /// The node's data was set.
    DataChanged = 3,
    /// The node's ACL was set.
    AclChanged = 4,
}

impl ChangeKind {
    /// The kind with this number.
    #[must_use]
    pub fn from_code(code: u8) -> Option<Self> {
        [
            Self::Created,
            Self::Deleted,
            Self::DataChanged,
            Self::AclChanged,
        ]
        .into_iter()
        .find(|it| *it as u8 == code)
    }
}

/// A node right after a change. Its stat tells whether it's ephemeral. As with other reads,
/// containers and nodes with a time to live look like persistent ones.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FeedNode<'a> {
    /// The data; null and empty data are different.
    pub data: Option<&'a [u8]>,
    /// The metadata.
    pub stat: Stat,
    /// The ACL as getACL shows it to this client.
    pub acl: Vec<Acl>,
}

/// One change of one node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FeedChange<'a> {
    /// The transaction's zxid. All changes of a multi, or of the end of a session, share it.
    pub zxid: Zxid,
    /// The fingerprint of `zxid`. Those of all changes are encoded at the end of the reply.
    pub fingerprint: Fingerprint,
    /// What has happened.
    pub kind: ChangeKind,
    /// The node's whole path.
    pub path: Cow<'a, str>,
    /// `None` if the node was deleted, or if the client may not read it.
    pub node: Option<FeedNode<'a>>,
    /// The parent's stat after a creation or deletion, if it's in the subtree and the client may
    /// read it.
    pub parent: Option<Stat>,
}

/// The reply to a [`FeedRequest`]: a batch of changes, oldest first.
///
/// A transaction can be too large for one reply. Then the last changes have a higher zxid than
/// `position`, and the client holds them back until a later reply completes the transaction.
/// Servers delete the nodes of a session in different orders, so only the same server can continue
/// within a transaction; other servers resend it from its start.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FeedReply<'a> {
    /// The changes.
    pub changes: Vec<FeedChange<'a>>,
    /// How to continue.
    pub status: Status,
    /// The `after` for the next request. It's unchanged with [`Status::Gone`] and
    /// [`Status::Behind`].
    pub position: Zxid,
    /// Whether this reply continues the incomplete transaction of the previous reply. If not, the
    /// client must drop the changes that it has held back.
    pub continues: bool,
    /// The next request's `resume`; empty unless the reply ends within a transaction.
    pub resume: &'a [u8],
    /// The fingerprint of `position`.
    pub fingerprint: Fingerprint,
}

impl<'a> FeedReply<'a> {
    /// Decodes the body of a reply.
    pub fn decode(body: &'a [u8]) -> Result<Self> {
        let mut r = Reader::new(body);
        let mut changes = Vec::new();
        for _ in 0..r.count(15)?.unwrap_or(0) {
            changes.push(FeedChange::decode(&mut r)?);
        }
        let mut reply = Self {
            changes,
            status: match r.u8()? {
                0 => Status::Current,
                1 => Status::More,
                2 => Status::Gone,
                3 => Status::Behind,
                _ => return Err(DecodeError::Invalid("the status of a feed")),
            },
            position: Zxid(r.i64()?),
            continues: r.bool()?,
            resume: r.buffer()?.unwrap_or_default(),
            fingerprint: Fingerprint::decode(&mut r)?,
        };
        for change in &mut reply.changes {
            change.fingerprint = Fingerprint::decode(&mut r)?;
        }
        Ok(reply)
    }
}

impl<'a> FeedChange<'a> {
    fn decode(r: &mut Reader<'a>) -> Result<Self> {
        Ok(Self {
            zxid: Zxid(r.i64()?),
            fingerprint: Fingerprint::default(),
            kind: ChangeKind::from_code(r.u8()?)
                .ok_or(DecodeError::Invalid("the kind of a change"))?,
            path: r.required_string()?,
            node: r.bool()?.then(|| FeedNode::decode(r)).transpose()?,
            parent: r.bool()?.then(|| Stat::decode(r)).transpose()?,
        })
    }
}

impl<'a> FeedNode<'a> {
    fn decode(r: &mut Reader<'a>) -> Result<Self> {
        Ok(Self {
            data: r.buffer()?,
            stat: Stat::decode(r)?,
            acl: acl::decode_list(r)?,
        })
    }
}
