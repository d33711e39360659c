//! Events: the input of Zab, the election and replication protocol. Zab does no I/O, so its caller
//! reports as an event that a message has arrived, a write has reached the disk, or time has
//! passed.
//!
//! A *link* is the connection between a leader and a learner (a follower or an observer). A *lease*
//! is the time for which a server may keep serving its clients without hearing from a leader.

use alloc::boxed::Box;
use alloc::sync::Arc;
use alloc::vec::Vec;

use roo_proto::ensemble::{Ensemble, Member};
use roo_proto::ids::{ServerId, Zxid};

use crate::batch::Batch;
use crate::epoch::EpochKind;
use crate::forced_recovery::Order;
use crate::message::{LinkId, Message, Notification, TransferReason};
use crate::proposal::Proposal;

/// Records read from the log on disk, for a learner that needs more than memory holds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum History {
    /// Records in order. The first one is the last record at or before the requested zxid: it shows
    /// whether the learner's history is a prefix.
    Records {
        records: Vec<Proposal>,
        /// Whether the records reach [`crate::effect::HistoryJob::upto`], so that no more follow.
        end: bool,
    },
    /// The log may lack some of the records, or a snapshot would be cheaper.
    Unavailable,
}

/// Something that has happened, for [`crate::Zab::handle`].
#[derive(Clone, Debug)]
pub enum Event {
    /// The connection to a peer's election port is open, so the peer will receive notifications.
    Reachable {
        peer: ServerId,
        /// How long it took to open, in ms.
        connect_ms: u64,
    },
    /// The connection to a peer's election port is closed, and retrying hasn't worked yet. This
    /// server won't vote for the peer until it's reachable again.
    Unreachable { peer: ServerId },
    /// A peer is running, but it has refused this server, or this server has refused it.
    Refused { peer: ServerId },
    /// An election message has arrived.
    Notified {
        /// The sender.
        from: ServerId,
        notification: Notification,
    },
    /// A learner has dialled this server, and presented a secret, a certificate or a login.
    LinkAccepted {
        link: LinkId,
        /// The learner.
        peer: ServerId,
    },
    /// A learner without such credentials has dialled this server.
    LinkClaimed {
        link: LinkId,
        /// The server that it claims to be.
        peer: ServerId,
    },
    /// The answer to [`crate::effect::LinkEffect::Verify`].
    LinkVerified { link: LinkId, is_vouched: bool },
    /// `roo member` is waiting for this server, which therefore counts as listed for `initLimit`.
    MemberExpected { id: ServerId, line: Box<Member> },
    /// [`crate::effect::LinkEffect::Open`] has succeeded.
    LinkOpened {
        /// The id from the effect.
        link: LinkId,
    },
    /// A link was closed, couldn't be opened, or was refused by the peer.
    LinkClosed { link: LinkId },
    /// A packet has arrived.
    Received { link: LinkId, message: Message },
    /// Bytes have arrived on a link's data connection. Their message may be incomplete, or not for Zab.
    Receiving { link: LinkId, bytes: usize },
    /// The peer's replica has sent a heartbeat of its own: it asks for a lease, or is busy with a long step.
    KeepAlive { link: LinkId },
    /// The answer to [`crate::effect::LinkEffect::AwaitSpace`].
    LinkHasSpace { link: LinkId },
    /// The leader's replica proposes transactions, beginning with the zxid from [`crate::Zab::next_zxid`].
    Propose { batch: Batch },
    /// The leader's replica needs confirmation that this server still leads.
    ConfirmLeadership,
    /// The leader should begin a round of pings before its next heartbeat.
    PingNow,
    /// An operator wants another server to lead, for example before this one is restarted. Ignored
    /// unless this server leads and `to` is a synchronised voter that could be elected. Dropped if
    /// that server doesn't answer within the heartbeat timeout.
    TransferLeadership {
        to: ServerId,
        reason: TransferReason,
    },
    /// The time from [`crate::Zab::next_deadline`] has come.
    DeadlineReached,
    /// This server was suspended, for example by a stopped process or a VM migration. Messages that
    /// arrived in the meantime are still unread, so no peer counts as silent for the next tick.
    ProcessPaused,
    /// All appended records up to `upto` are durable.
    LogDurable {
        /// The last durable record.
        upto: Zxid,
    },
    /// The epoch from [`crate::effect::FileEffect::PersistEpoch`] is durable.
    EpochDurable {
        which: EpochKind,
        /// The new value of the file.
        epoch: u32,
    },
    /// [`crate::effect::FileEffect::Truncate`] is done and durable.
    Truncated {
        /// The last zxid in the log.
        last: Zxid,
    },
    /// An operator has accepted that writes may be lost. Only a server in an election obeys.
    ForceRecovery(Box<Order>),
    /// A comparison of digests has shown that this server's tree differs from a quorum's, so its
    /// data must be replaced.
    Diverged,
    /// The history of the process that a link has reached began independently of this server's, so
    /// equal zxids name different records. It's reported before the link opens.
    UnrelatedHistory { link: LinkId },
    /// [`crate::Effect::InstallSnapshot`] is done and durable: the snapshot has replaced log and
    /// state.
    SnapshotInstalled {
        link: LinkId,
        /// The state's zxid.
        zxid: Zxid,
        /// An ensemble that only the snapshot has revealed. It's stored as the proposed one.
        proposed: Option<Arc<Ensemble>>,
    },
    /// [`crate::Effect::InstallSnapshot`] has failed; log and state are unchanged.
    SnapshotFailed { link: LinkId },
    /// [`crate::Effect::SendSnapshot`] is done: the `Snap` packet and the whole snapshot are in the
    /// link's queue.
    SnapshotSent {
        link: LinkId,
        /// The zxid of the state that was sent.
        zxid: Zxid,
    },
    /// Some of the records for [`crate::Effect::ReadHistory`]. The caller sends more when the
    /// link's queue has room again.
    HistoryRead {
        link: LinkId,
        /// The job's [`crate::effect::HistoryJob::upto`]. It grows with each job on a link, so it
        /// tells them apart.
        upto: Zxid,
        /// The records, if the log has them.
        history: History,
    },
}
