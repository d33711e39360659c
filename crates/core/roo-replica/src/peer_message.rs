//! The messages on the link between a learner and its leader: Zab's packets and those of the
//! replicas. They arrive in order, except that [heartbeats](PeerMessage::is_heartbeat) use a
//! separate connection and may overtake the others.
//!
//! A *lease* is the time for which a server may keep serving its clients without hearing from a
//! leader. A *slice* is one part of a snapshot that the leader sends.

use alloc::sync::Arc;
use alloc::vec::Vec;

use bytes::Bytes;
use roo_proto::acl::Id;
use roo_proto::ensemble::Ensemble;
use roo_proto::ids::{SessionId, Time, Zxid};
use roo_proto::op_code;
use roo_proto::txn::{self, Txn};
use roo_zab::Proposal;

/// A message on a link. Java: `QuorumPacket`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PeerMessage {
    /// A packet of Zab 1.0, except for the election.
    Zab(roo_zab::Message),
    /// A part of the snapshot that follows `Snap`.
    Snapshot(SnapshotPart),
    /// A message from a learner's replica to the leader's.
    ToLeader(ToLeader),
    /// A message from the leader's replica to a learner's.
    ToLearner(ToLearner),
}

impl PeerMessage {
    /// Whether RooKeeper servers send this on a link's heartbeat connection, where no data delays it.
    /// Messages on one connection keep their order, but may overtake those on the other.
    #[must_use]
    pub const fn is_heartbeat(&self) -> bool {
        matches!(
            self,
            Self::Zab(roo_zab::Message::Ping { .. } | roo_zab::Message::Pong { .. })
                | Self::ToLeader(ToLeader::Touched { .. } | ToLeader::Renew { .. })
                | Self::ToLearner(ToLearner::Renewed { .. } | ToLearner::SessionEnded { .. })
        )
    }
}

/// A part of a snapshot. The parts arrive in order, and the snapshot is complete only with its
/// [`SnapshotPart::End`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SnapshotPart {
    /// Bytes of a snapshot's body, in the format of snapshot files without header and trailer.
    Slice(Bytes),
    /// The end of a snapshot.
    End {
        /// The total length of the slices in bytes.
        length: u64,
        /// The CRC-32 (IEEE) of all slices.
        crc32: u32,
        /// The tree's digest, unless digests are disabled.
        digest: Option<u64>,
    },
}

/// A message from a learner to its leader.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ToLeader {
    /// A write for the leader to turn into a transaction. Java: REQUEST.
    Request(ForwardedRequest),
    /// A request for an answer when everything proposed so far is committed. Java: REQUEST of type
    /// sync.
    Sync,
    /// A client wants to resume this session. Java: REVALIDATE.
    Revalidate {
        session: SessionId,
        /// The timeout negotiated with the client in ms.
        timeout_ms: i32,
    },
    /// A session's connection has ended, and got no watch events after `zxid`.
    WatchesEnded { session: SessionId, zxid: Zxid },
    /// The sessions whose clients have sent something since the last `Pong`, with their timeouts in
    /// ms. Sent before each `Pong`.
    Touched { sessions: Vec<(SessionId, i32)> },
    /// A request to renew the learner's lease from `at`, by the learner's clock. Earlier messages
    /// have reported all client activity up to that time. Only sent to a leader that grants leases.
    Renew { at: Time },
    /// A request for the read index: the zxid that a linearizable read must see.
    ReadIndex {
        /// The learner's number for the request.
        id: u64,
    },
    /// The answer to `DigestRequest`.
    Digest {
        zxid: Zxid,
        /// `None` if digests are disabled.
        digest: Option<u64>,
    },
    /// The learner's tree doesn't match a record. Only for a leader that has sent `DigestRequest`.
    DigestMismatch,
}

/// A client's request that its server forwards to the leader.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ForwardedRequest {
    /// The client's session.
    pub session: SessionId,
    /// Whether the session is known to be global. Apache's packets and version 0.5 can't say so,
    /// and then the session may be a local one of the learner.
    pub is_global: bool,
    /// The xid that the client gave the request.
    pub cxid: i32,
    /// The operation code. `op_code::CREATE_SESSION` creates a session; its body is the timeout
    /// (i32, ms).
    pub op: i32,
    /// The request without its header.
    pub body: Bytes,
    /// The identities of the client's connection.
    pub ids: Arc<[Id]>,
}

/// A message from a leader to a learner.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ToLearner {
    /// The answer to the oldest `Sync`, sent after the commits that it waited for.
    SyncDone,
    /// The answer to `Revalidate`. If the session is alive, the learner now owns it.
    Revalidated {
        session: SessionId,
        valid: bool,
        /// The last zxid proposed before this answer. Transactions up to it belong to requests that
        /// the session sent through another server, even if the cxids match.
        after: Zxid,
        /// From the `WatchesEnded` of the session's previous connection, if there was one.
        notified_upto: Option<Zxid>,
    },
    /// The answer to `Renew`. The leader was still the leader after the request arrived.
    Renewed { at: Time },
    /// A session has ended, and later lease renewals don't cover it. The transaction that ends it
    /// may reach the learner much later.
    SessionEnded { session: SessionId },
    /// The answer to `ReadIndex`. The leader was still the leader after the request arrived.
    ReadIndexed {
        /// The number of the request.
        id: u64,
        zxid: Zxid,
    },
    /// A request for the digest at this zxid. Only for a learner that runs RooKeeper, which gets
    /// the first one before UPTODATE.
    DigestRequest { zxid: Zxid },
    /// The verdict on the learner's digest at this zxid. The leader sends a new verdict if answers
    /// from other servers change the result.
    DigestVerdict { zxid: Zxid, verdict: Verdict },
}

/// The result of comparing a server's digest with the others'.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// The digest matches a quorum's or, as long as no quorum agrees, the leader's.
    Confirmed,
    /// The digest differs, but the server keeps its data: either no quorum agrees on a digest, or a
    /// connected server can't compare digests.
    Disputed,
    /// A quorum agrees on a different digest. The server must replace its data.
    Diverged,
}

/// Restores the proposal from a record in the log.
#[must_use]
pub fn proposal_of(zxid: Zxid, record: Bytes) -> Proposal {
    let is_reconfig = record
        .get(txn::HEADER_SIZE - 4..txn::HEADER_SIZE)
        .is_some_and(|op| op == op_code::RECONFIG.to_be_bytes());
    let ensemble = if is_reconfig {
        txn::decode_record(&record)
            .ok()
            .and_then(|(_, txn, _)| ensemble_of(&txn))
    } else {
        None
    };
    Proposal {
        zxid,
        txn: record,
        ensemble,
    }
}

/// The ensemble in a reconfiguration.
pub(crate) fn ensemble_of(txn: &Txn) -> Option<Arc<Ensemble>> {
    let Txn::Reconfig {
        data: Some(text), ..
    } = txn
    else {
        return None;
    };
    let text = core::str::from_utf8(text).ok()?;
    Ensemble::parse(text).ok().map(Arc::new)
}
