//! Executes [`FileEffect`]s: the changes to files, other than appending to the log, that the
//! consensus protocol Zab requests. Epochs and ensembles are each stored in several files. These
//! are written in the order that [`roo_store::invariants`] requires, so that a crash in between is
//! safe.
//!
//! A *recovery* lasts from when a server finds that it may have lost data until it has a leader's
//! data and epoch. The *cluster id* tells this ensemble's data from another's.

use roo_proto::ensemble::Ensemble;
use roo_proto::ids::WallTime;
use roo_proto::lineage::Branch;
use roo_proto::recovery::{Cause, Recovering};
use roo_store::error::StoreError;
use roo_store::injected_bugs::{self, Bug};
use roo_store::metadata::epoch_file::EpochFile;
use roo_zab::Event;
use roo_zab::effect::FileEffect;
use roo_zab::epoch::EpochKind;

use super::{Completion, EnsembleChange, FatalError, Host, StorageWorker};
use crate::membership::warn_of_config_mismatch;

impl StorageWorker {
    /// Executes an effect. Unless it can share a sync, all earlier records must be durable.
    pub(super) fn change_files(
        &mut self,
        effect: FileEffect,
        host: &mut impl Host,
    ) -> Result<Option<Completion>, FatalError> {
        match effect {
            FileEffect::PersistEpoch { which, epoch } => {
                match which {
                    EpochKind::Accepted => self.store.persist_epoch(EpochFile::Accepted, epoch)?,
                    EpochKind::Current => self.adopt_epoch(epoch, host)?,
                }
                // A standalone server has no Zab that could wait for the event.
                let completion = Completion::Event(Event::EpochDurable { which, epoch });
                return Ok(self.config.member.is_some().then_some(completion));
            }
            FileEffect::Truncate { after } => {
                self.truncate(after, host)?;
                return Ok(Some(Completion::Event(Event::Truncated { last: after })));
            }
            FileEffect::Activate { ensemble } => {
                self.activate(&ensemble, host)?;
                return Ok(Some(Completion::Activated(ensemble)));
            }
            FileEffect::StageLineage(lineage) => self.store.stage_lineage(lineage),
            FileEffect::ExpectSnapshot { lineage, ancestry } => {
                self.expected_snapshot = (lineage, ancestry)
            }
            FileEffect::BeginRecovery(recovering) => self.begin_recovery(recovering, host.now())?,
            FileEffect::ForceRecovery => self.store.force_recovery(host.now())?,
            FileEffect::RecordProgress {
                commit_mark,
                witnessed,
            } => self.progress = Some((commit_mark, witnessed)),
            FileEffect::PersistNextEnsemble { ensemble } => {
                self.record_ensemble(EnsembleChange::Propose(&ensemble), host)?
            }
            FileEffect::ForgetNextEnsemble => {
                self.record_ensemble(EnsembleChange::Withdraw, host)?
            }
        }
        Ok(None)
    }

    /// Stores the current epoch, which also ends a recovery.
    fn adopt_epoch(&mut self, epoch: u32, host: &mut impl Host) -> Result<(), StoreError> {
        let recovering = self.store.health().recovering;
        // Safety of order: the id is saved with the epoch (invariant *Cluster id first*).
        if !injected_bugs::has(Bug::LateClusterId) {
            self.cluster_id.stage();
        }
        self.store.persist_epoch(EpochFile::Current, epoch)?;
        self.cluster_id.set_lineage(self.store.lineage());
        host.update_durable_log(|log| log.on_current_epoch(epoch));
        if let Some(start) = self.store.lineage().last_branch()
            && let Some(branch) = start.branch.filter(|_| start.epoch == epoch)
            && branch != Branch::FirstStart
        {
            tracing::info!(
                epoch,
                cause = branch.name(),
                "the ensemble continues from zxid {} on a new timeline",
                start.predecessor
            );
        }
        if let Some(Recovering { cause, .. }) = recovering.filter(|it| it.cause != Cause::Empty) {
            tracing::info!(
                cause = cause.name(), last = %self.store.last(),
                "this server has recovered"
            );
        }
        Ok(())
    }

    fn begin_recovery(&mut self, recovering: Recovering, now: WallTime) -> Result<(), FatalError> {
        let store = &mut self.store;
        let finding = if recovering.cause == Cause::Divergence {
            "the data differs from that of most other servers, according to the digests".to_owned()
        } else {
            format!(
                "the files have been rolled back: the log ends with {}, but another server knows that it had {}",
                store.last(),
                recovering.highest_known_position.zxid
            )
        };
        store
            .begin_recovery(recovering, &finding, now)
            .map_err(|error| FatalError::WrongData(error.to_string()))?;
        if store
            .health()
            .recovering
            .is_some_and(|it| !it.cause.is_fault())
        {
            tracing::info!(highest_known_position = %recovering.highest_known_position, "this server's data directory has been emptied or restored");
        } else {
            tracing::error!(
                name: "peers.recovering_from_damage",
                cause = recovering.cause.name(),
                "{finding}. This server is recovering: it gets the right data from the leader, and \
                 doesn't count towards a quorum until then"
            );
        }
        Ok(())
    }

    /// Records the new active ensemble, and checks that this server can play its role in it.
    fn activate(&mut self, ensemble: &Ensemble, host: &mut impl Host) -> Result<(), FatalError> {
        let Some(member) = self.config.member.clone() else {
            return Ok(());
        };
        if member.is_unlisted_observer && ensemble.is_voter(member.me) {
            return Err(FatalError::WrongRole(format!(
                "the ensemble has a new server {}, and this observer has the same ID: give it a \
                 different ID",
                member.me.0
            )));
        }
        let own_line = member
            .configured
            .as_ref()
            .and_then(|it| it.members.get(&member.me));
        if let (Some(own), Some(current)) = (own_line, ensemble.members.get(&member.me))
            && own.addresses != current.addresses
            && ensemble.supersedes_line(member.me, own)
        {
            return Err(FatalError::WrongRole(format!(
                "this server was replaced by server.{}={current}: leave it stopped or, if this is \
                 that host, correct its line in zoo.cfg",
                member.me.0
            )));
        }
        self.record_ensemble(EnsembleChange::Activate(ensemble), host)?;
        if !self.keeps_log && ensemble.is_voter(member.me) {
            return Err(FatalError::WrongRole(
                "this server votes in the ensemble from now on, and as an observer with \
                 syncEnabled=false it has kept no log: start it again with its new role"
                    .into(),
            ));
        }
        let configured = member.configured.filter(|_| !member.is_unlisted_observer);
        if let Some(configured) = configured {
            warn_of_config_mismatch(&configured, ensemble, member.me);
        }
        Ok(())
    }

    /// Durably records a change of the ensemble, before any later transaction can be durable.
    pub(super) fn record_ensemble(
        &mut self,
        change: EnsembleChange<'_>,
        host: &mut impl Host,
    ) -> Result<(), FatalError> {
        let dynamic = self.config.member.as_ref().filter(|it| it.reconfig_enabled);
        let is_dynamic = dynamic.is_some();
        let is_late = injected_bugs::has(Bug::LateDynamicConfig);
        // Safety of order: see the invariant *Dynamic configuration first*.
        if is_dynamic && !is_late {
            host.write_dynamic_config(change)
                .map_err(FatalError::Ensemble)?;
        }
        let stored = self.store.change_ensembles(|stored| match change {
            EnsembleChange::Propose(ensemble) => stored.proposed = Some(ensemble.clone()),
            EnsembleChange::Withdraw => stored.proposed = None,
            EnsembleChange::Activate(ensemble) => {
                stored.activate(ensemble);
                // Remember that these server lists aren't newer than the active ensemble. A
                // container may regenerate zoo.cfg from one of them after its servers are gone, and
                // a start must not mistake that for a pending change.
                if let Some(member) = dynamic {
                    for list in member
                        .pending_list
                        .iter()
                        .chain([&member.ensemble, ensemble])
                    {
                        stored.earlier_lists.insert_list(list);
                    }
                }
            }
        });
        stored.map_err(|error| FatalError::Ensemble(error.into()))?;
        if is_dynamic && is_late {
            host.write_dynamic_config(change)
                .map_err(FatalError::Ensemble)?;
        }
        Ok(())
    }
}
