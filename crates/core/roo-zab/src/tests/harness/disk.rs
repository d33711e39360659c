//! A server's disk, and the operations on it.

use std::sync::Arc;
use std::vec::Vec;

use roo_proto::ensemble::Ensemble;
use roo_proto::ids::Zxid;
use roo_proto::lineage::Lineage;
use roo_proto::recovery::{Cause, Position, Recovering, WitnessedZxids};

use crate::effect::FileEffect;
use crate::epoch::EpochKind;
use crate::message::LinkId;
use crate::{Event, Proposal};

/// The contents of a disk.
#[derive(Clone)]
pub(crate) struct Disk {
    pub(crate) accepted: u32,
    pub(crate) current: u32,
    /// The whole history. The log contains the records from index `log_from` on, the snapshot
    /// contains the earlier ones.
    pub(crate) history: Vec<Proposal>,
    pub(crate) log_from: usize,
    /// The snapshot's zxid, which may be the first zxid of an epoch.
    pub(crate) snapshot: Zxid,
    pub(crate) ensemble: Arc<Ensemble>,
    pub(crate) next: Option<Arc<Ensemble>>,
    /// Whether the server has served in `ensemble`. If not, `ensemble` comes from its
    /// configuration.
    pub(crate) has_served: bool,
    pub(super) commit_mark: Zxid,
    pub(crate) lineage: Lineage,
    pub(super) witnessed: WitnessedZxids,
    pub(crate) recovering: Option<Recovering>,
}

impl Disk {
    pub(crate) fn last(&self) -> Zxid {
        let last = self.history.last().map_or(Zxid::ZERO, |record| record.zxid);
        last.max(self.snapshot)
    }

    fn install(&mut self, zxid: Zxid, history: Vec<Proposal>) {
        if zxid < self.last() {
            let highest_known_position = Position {
                epoch: self.current,
                zxid: self.last(),
            };
            self.recovering = Some(
                Recovering {
                    cause: Cause::OldSnapshot,
                    highest_known_position,
                }
                .merged_with(self.recovering),
            );
        }
        self.history = history;
        self.log_from = self.history.len();
        self.snapshot = zxid;
    }

    pub(super) fn execute(&mut self, op: Op) -> Option<Event> {
        Some(match op {
            Op::Append(proposal) => {
                let zxid = proposal.zxid;
                let last = self.last();
                assert!(zxid > last, "the log goes back from {last} to {zxid}");
                self.history.push(proposal);
                Event::LogDurable { upto: zxid }
            }
            Op::File(FileEffect::PersistEpoch { which, epoch }) => {
                match which {
                    EpochKind::Accepted => self.accepted = epoch,
                    EpochKind::Current => (self.current, self.recovering) = (epoch, None),
                }
                Event::EpochDurable { which, epoch }
            }
            Op::File(FileEffect::Truncate { after }) => {
                self.history.retain(|record| record.zxid <= after);
                self.log_from = self.log_from.min(self.history.len());
                Event::Truncated { last: after }
            }
            Op::File(
                FileEffect::StageLineage(lineage) | FileEffect::ExpectSnapshot { lineage, .. },
            ) => {
                self.lineage = lineage;
                return None;
            }
            Op::File(FileEffect::BeginRecovery(recovering)) => {
                self.recovering = Some(recovering.merged_with(self.recovering));
                return None;
            }
            Op::File(FileEffect::ForceRecovery) => {
                self.recovering = None;
                return None;
            }
            Op::File(FileEffect::RecordProgress {
                commit_mark,
                witnessed,
            }) => {
                (self.commit_mark, self.witnessed) = (commit_mark, witnessed);
                return None;
            }
            Op::Install(link, zxid, history) => {
                self.install(zxid, history);
                Event::SnapshotInstalled {
                    link,
                    zxid,
                    proposed: None,
                }
            }
            Op::Failed(link) => Event::SnapshotFailed { link },
            Op::File(FileEffect::PersistNextEnsemble { ensemble }) => {
                self.next = Some(ensemble);
                return None;
            }
            Op::File(FileEffect::ForgetNextEnsemble) => {
                self.next = None;
                return None;
            }
            Op::File(FileEffect::Activate { ensemble }) => {
                self.ensemble = ensemble;
                self.has_served = true;
                return None;
            }
        })
    }
}

#[derive(Clone, Debug)]
pub(super) enum Op {
    Append(Proposal),
    File(FileEffect),
    Install(LinkId, Zxid, Vec<Proposal>),
    Failed(LinkId),
}

impl Op {
    /// Whether it writes nothing by itself, and so takes no time.
    pub(super) const fn is_instant(&self) -> bool {
        matches!(
            self,
            Self::File(FileEffect::StageLineage(_) | FileEffect::ExpectSnapshot { .. })
        )
    }
}
