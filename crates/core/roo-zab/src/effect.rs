//! Effects: the actions that Zab, the election and replication protocol, requests from its caller,
//! such as sending a message or writing to the log. Zab does no I/O itself. The caller executes the
//! effects immediately and in order.
//!
//! A *lineage* lists a history's epochs with a random token for each, which shows whether equal
//! zxids name the same records.

use alloc::sync::Arc;
use alloc::vec::Vec;
use core::fmt;
use core::net::IpAddr;

use roo_proto::ensemble::{Ensemble, Member};
use roo_proto::ids::{ServerId, Zxid};
use roo_proto::lineage::{Ancestry, Lineage};
use roo_proto::recovery::{Recovering, WitnessedZxids};

use crate::batch::Batch;
use crate::epoch::EpochKind;
use crate::message::{LinkId, Message, Notification, TransferReason};
use crate::proposal::Proposal;

/// How a learner's lag affects its clients. See [`crate::Status::lag_ms`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum LagLevel {
    /// It's less than `syncLimit`.
    #[default]
    Short,
    /// The server should get no new clients. It keeps those that it has, because they may be behind
    /// the same slow link, and have no better server.
    Long,
    /// The server's own disk has caused a long lag, so it serves no clients.
    DiskBound,
}

/// A handover that this server has completed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Handover {
    /// The epoch in which it was the leader.
    pub epoch: u32,
    pub to: ServerId,
    pub reason: TransferReason,
}

/// The server's role, as far as clients are concerned.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Role {
    /// No leader, or not synchronised yet: the server must not serve clients.
    Looking,
    /// The server leads an epoch that a quorum has adopted.
    Leading { epoch: u32 },
    /// The server follows a leader and is synchronised.
    Learning {
        leader: ServerId,
        link: LinkId,
        epoch: u32,
        /// Whether the server is an observer, which doesn't acknowledge proposals.
        observer: bool,
    },
}

/// What an unproven learner says about itself, for the command that would admit it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Applicant {
    pub is_observer: bool,
    /// The peer port and the election port in its own `server.N` line, if it has one.
    pub ports: Option<(u16, Option<u16>)>,
    /// The host in that line, if it's one IP address. A stranger's text has no place in a command.
    pub host: Option<IpAddr>,
    /// The client port and the secure one in that line.
    pub client_ports: [Option<u16>; 2],
}

impl Applicant {
    pub(crate) fn new(id: ServerId, is_observer: bool, configured: Option<&Ensemble>) -> Self {
        let member = configured.and_then(|it| it.members.get(&id));
        let address = member.and_then(|it| it.addresses.first());
        let host = address.and_then(|it| it.host.parse::<IpAddr>().ok());
        let clients = member.map(|it| [&it.client, &it.secure_client]);
        Self {
            is_observer,
            ports: address.map(|it| (it.peer_port, it.election_port)),
            host: host.filter(|it| !it.is_unspecified()),
            client_ports: clients.map_or_default(|all| all.map(|it| Some(it.as_ref()?.port))),
        }
    }
}

/// Why a link was closed, for logs and metrics.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum CloseReason {
    /// The learner connected to a server that doesn't lead.
    NotLeading,
    /// The server's role has ended.
    RoleChanged,
    /// The peer was silent for too long.
    Silent,
    /// The learner didn't acknowledge the oldest proposal in time.
    SlowAck,
    /// The peer sent a packet that isn't allowed at this point.
    UnexpectedPacket,
    /// The learner's history is ahead of the leader's, which still collects its quorum.
    LearnerAhead,
    /// The leader's epoch is older than one that was already accepted.
    StaleEpoch,
    /// The learner has accepted a later epoch than the leader's.
    EpochAhead,
    /// The learner's active ensemble is newer than the leader's.
    ConfigAhead,
    /// At least one proposal is missing.
    Gap,
    /// The rest of the log that a learner is receiving has been purged, or can't be read.
    LogUnavailable,
    /// The learner can't truncate its log as the leader demands, and reconnects for a snapshot.
    NeedsSnapshot,
    /// The leader lacks records that may have been acknowledged. The learner reconnects for a
    /// snapshot.
    LostCommits,
    /// The same peer has opened a newer link.
    Replaced,
    /// The peer's older link still works.
    StillConnected,
    /// The learner has no credentials, and no listed address vouches for it.
    Unproven(Applicant),
    /// The learner has sent too many requests at once.
    TooManyRequests,
    /// The learner must reconnect in another role.
    Reconfigured,
    /// The leader has named a successor.
    SteppingDown(TransferReason),
}

impl CloseReason {
    /// What the operator should know if the link was closed over a conflict of epochs. The text
    /// follows the reason in a log line.
    #[must_use]
    pub const fn epoch_advice(self) -> Option<&'static str> {
        if matches!(self, Self::StaleEpoch) {
            Some(
                "this server joins when a new leader is elected; if its acceptedEpoch was edited or \
                 its data directory was restored from a backup, move the directory away, and it \
                 copies everything from the leader",
            )
        } else if matches!(self, Self::EpochAhead) {
            Some(
                "if it keeps trying, an election begins a later epoch; if it still can't join after \
                 that, stop that server and run `roo recover zoo.cfg --rejoin` there, so that it \
                 copies the leader's data",
            )
        } else {
            None
        }
    }
}

impl fmt::Display for CloseReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::NotLeading => "this server isn't the leader",
            Self::RoleChanged => "this server's role has changed",
            Self::Silent => "it stopped responding",
            Self::SlowAck => "it didn't acknowledge a write in time",
            Self::UnexpectedPacket => "it sent an unexpected message",
            Self::LearnerAhead => "it has newer data than this leader",
            Self::StaleEpoch => "its epoch is older than this server's acceptedEpoch",
            Self::EpochAhead => "it has accepted a later epoch than this leader's",
            Self::ConfigAhead => "it has a newer list of servers",
            Self::Gap => "a write is missing",
            Self::LogUnavailable => {
                "it needs a snapshot, because older logs are no longer available"
            }
            Self::NeedsSnapshot => "this server needs a snapshot",
            Self::LostCommits => "it lacks writes that may have been acknowledged",
            Self::Replaced => "it has reconnected",
            Self::StillConnected => "it is already connected",
            Self::Unproven(_) => "it isn't listed at its address",
            Self::TooManyRequests => "it sent too many requests at once",
            Self::Reconfigured => "the membership has changed",
            Self::SteppingDown(_) => "the leader is stepping down",
        })
    }
}

/// An action that the caller of [`crate::Zab::handle`] must execute.
#[derive(Clone, Debug)]
pub enum Effect {
    /// Change the links to other servers.
    Link(LinkEffect),
    /// Send a packet.
    Send { link: LinkId, message: Message },
    /// Append records to the log. [`crate::Event::LogDurable`] follows.
    Append {
        /// Its zxids are higher than all previous ones.
        batch: Batch,
    },
    /// Change a file, in order with the records of the log.
    File(FileEffect),
    /// Receive the snapshot that follows `Snap`. Once it's complete and durable, replace log and
    /// state. If the snapshot is older than the end of the log, first persist that this server is
    /// recovering. [`crate::Event::SnapshotInstalled`] or [`crate::Event::SnapshotFailed`] follows.
    InstallSnapshot {
        link: LinkId,
        /// The zxid in the `Snap` packet.
        zxid: Zxid,
    },
    /// Send the `Snap` packet and a snapshot of the applied state, which must include everything
    /// delivered so far. [`crate::Event::SnapshotSent`] follows.
    SendSnapshot { link: LinkId },
    /// Read records from the log for a learner. One or more [`crate::Event::HistoryRead`] follow.
    ReadHistory(HistoryJob),
    /// Apply a committed transaction that the state doesn't include yet.
    Deliver {
        /// The transaction. Zxids are in order and without gaps.
        proposal: Proposal,
    },
    /// The server's role has changed. Before `Leading` and `Learning`,
    /// everything committed has been delivered. If the state's zxid is lower than `epoch << 32`,
    /// raise it to that.
    RoleChanged { role: Role },
    /// The answer to [`crate::Event::ConfirmLeadership`]: a quorum still followed this leader after
    /// the `count` oldest pending requests were made. Requests remain unanswered if the role
    /// changes.
    LeadershipConfirmed {
        /// The number of requests that this answers.
        count: usize,
    },
}

/// Changes to the links to other servers.
#[derive(Clone, Debug)]
pub enum LinkEffect {
    /// Send an election message. It replaces an unsent older one to the same peer.
    Notify {
        /// The receiver, never this server itself.
        to: ServerId,
        notification: Notification,
    },
    /// Dial a peer's leader port. [`crate::Event::LinkOpened`] or [`crate::Event::LinkClosed`]
    /// follows.
    Open {
        /// A new id. Dialled links have even ids, accepted links have odd ones.
        link: LinkId,
        to: ServerId,
    },
    /// Find out whether an address in one of these `server.N` lines vouches for the caller of a link.
    /// [`crate::Event::LinkVerified`] follows, unless the link closes.
    Verify { link: LinkId, lines: Vec<Member> },
    /// Close a link. [`crate::Event::LinkClosed`] may or may not follow.
    Close { link: LinkId, why: CloseReason },
    /// Report [`crate::Event::LinkHasSpace`] as soon as the link's queue is short, unless the link closes.
    AwaitSpace { link: LinkId },
    /// Replace the connection to a peer's election port. [`crate::Event::Reachable`] follows as
    /// soon as a new one is open.
    Redial { peer: ServerId },
    /// Connect to the members of an ensemble that is known only from election messages, and change
    /// nothing else. [`FileEffect::Activate`] follows if a leader confirms the ensemble.
    Connect { ensemble: Arc<Ensemble> },
}

/// Changes to files, except for appended records.
#[derive(Clone, Debug)]
pub enum FileEffect {
    /// Remove all records after `after` from the log. The state includes none of them.
    /// [`crate::Event::Truncated`] follows.
    Truncate {
        /// The last zxid to keep.
        after: Zxid,
    },
    /// Write an epoch. The current epoch also ends a recovery, in the same write.
    /// [`crate::Event::EpochDurable`] follows.
    PersistEpoch {
        which: EpochKind,
        /// The new value of the file.
        epoch: u32,
    },
    /// The history continues with this lineage. Write it with the next current epoch, or before the
    /// first record of an epoch, whichever comes first.
    StageLineage(Lineage),
    /// Describes the snapshot of the [`Effect::InstallSnapshot`] that follows. Writes nothing.
    ExpectSnapshot {
        /// The lineage to store with the snapshot.
        lineage: Lineage,
        /// Decides whether the replaced files are deleted, kept for a while, or reported as lost.
        ancestry: Ancestry,
    },
    /// Persist that this server is recovering: it may have lost data, and counts towards no quorum.
    BeginRecovery(Recovering),
    /// Durably record that an operator has told this server to trust the data that it has.
    ForceRecovery,
    /// Write how far this server and the other voters have come, without a sync. Earlier records
    /// must be durable first.
    RecordProgress {
        /// This server's history is committed up to here.
        commit_mark: Zxid,
        /// For each other voter, a committed zxid that it's known to have had on disk.
        witnessed: WitnessedZxids,
    },
    /// Write a proposed ensemble to `.dynamic.next`. This must be durable before the ensemble's
    /// record is, and before any epoch that is written later.
    PersistNextEnsemble { ensemble: Arc<Ensemble> },
    /// Remove the file from [`Self::PersistNextEnsemble`]: its ensemble will never be committed.
    /// This must be durable before any record or epoch that is written later. Otherwise the
    /// ensemble could come back after a restart, long after its record was replaced.
    ForgetNextEnsemble,
    /// Activate an ensemble: connect to its members, write the dynamic configuration, and show it
    /// in /zookeeper/config. The file must be durable before any record that is appended later.
    /// Otherwise this server could acknowledge records in the new ensemble and then return to the
    /// old one.
    Activate { ensemble: Arc<Ensemble> },
}

/// The records that a learner needs: from the last one at or before `from` to `upto`. If the log
/// may lack any of them, the answer is [`crate::event::History::Unavailable`].
#[derive(Clone, Copy, Debug)]
pub struct HistoryJob {
    /// The learner's link.
    pub link: LinkId,
    pub from: Zxid,
    pub upto: Zxid,
    pub purpose: HistoryPurpose,
}

/// Why a leader starts a [`HistoryJob`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HistoryPurpose {
    /// The learner has received nothing yet, so it can still get a snapshot instead.
    Begin,
    /// The learner has already received a snapshot or earlier records, so the requested records
    /// must be read even if a snapshot would be cheaper.
    Continue,
}
