//! The leader's thread that reads the transaction log for learners that need to catch up.
//!
//! A learner receives nothing while it loads a snapshot, which can take minutes. So this thread
//! never blocks on one learner, and leaves it to Zab to close the links of unresponsive ones.
//! Transfers proceed round-robin, one part at a time, both while their log is verified and while
//! it's sent.

use std::ops::ControlFlow;
use std::sync::Arc;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError};
use std::time::{Duration, Instant};

use bytes::Bytes;
use roo_base::limits;
use roo_base::thread::{LONG_STEP, pulse};
use roo_peer::PeerLinks;
use roo_persistence::clones::without_foreign_ensemble;
use roo_replica::event::Event;
use roo_replica::peer_message::proposal_of;
use roo_store::error::StoreError;
use roo_store::history::{self, Check, CheckedReader, HistoryReader};
use roo_zab::effect::{HistoryJob, HistoryPurpose};
use roo_zab::event::History;
use roo_zab::message::LinkId;

use crate::shared::Shared;
use crate::shared::inbox::Input;

/// Bytes of the log read for a learner at a time.
const HISTORY_PART_BYTES: usize = 1024 * 1024;

/// How often the server checks whether a learner has room for more of the log.
const HISTORY_POLL: Duration = Duration::from_millis(2);

/// How long this thread waits for the replica thread to handle a part before it reads the next.
const REPLICA_TIMEOUT: Duration = Duration::from_secs(1);

/// The thread that reads the log for learners.
pub(crate) struct HistoryThread {
    /// Provides the files, and the replica's inbox to which the records are sent.
    pub shared: Arc<Shared>,
    /// The links to the learners.
    pub links: Arc<PeerLinks>,
}

/// The transfer of a range of the log to one learner.
struct Transfer {
    job: HistoryJob,
    /// `None` before the first part.
    reader: Option<CheckedReader>,
    /// Set until the whole log has been checked. Nothing is sent before that.
    check: Option<CheckLimits>,
}

/// Limits on the size of the log and on the time to verify it. Beyond them, the learner gets a
/// snapshot instead.
#[derive(Clone, Copy)]
struct CheckLimits {
    snapshot_size_factor: f64,
    /// The maximum size of the log to send; `None` until the first part is checked.
    max_bytes: Option<u64>,
    arrived: Instant,
    timeout: Duration,
}

impl HistoryThread {
    /// Runs until the sender is dropped.
    pub(crate) fn run(self, jobs: &Receiver<HistoryJob>) {
        // Limit: each link has at most one transfer.
        let mut transfers: Vec<Transfer> = Vec::new();
        let mut wait = limits::LONG_WAIT;
        loop {
            pulse(wait + LONG_STEP);
            let job = jobs.recv_timeout(wait);
            pulse(LONG_STEP);
            match job {
                Ok(job) => {
                    // A snapshot may have made the link's earlier transfer pointless.
                    transfers.retain(|it| it.job.link != job.link);
                    transfers.push(Transfer::new(job, &self.shared));
                }
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => return,
            }
            wait = HISTORY_POLL;
            transfers.retain_mut(|transfer| match self.links.has_space(transfer.job.link) {
                Ok(true) => {
                    wait = Duration::ZERO;
                    self.send_part(transfer).is_continue()
                }
                has_space => has_space.is_ok(),
            });
            if transfers.is_empty() {
                wait = limits::LONG_WAIT;
            }
        }
    }

    /// Checks or sends the next part of a transfer. Breaks after the last part.
    fn send_part(&self, transfer: &mut Transfer) -> ControlFlow<()> {
        let HistoryJob { link, upto, .. } = transfer.job;
        let history = transfer.read(&self.shared).unwrap_or_else(|error| {
            self.log_error(link, &error);
            Some(History::Unavailable)
        });
        let Some(history) = history else {
            return ControlFlow::Continue(());
        };
        let has_more = matches!(history, History::Records { end: false, .. });
        let event = roo_zab::Event::HistoryRead {
            link,
            upto,
            history,
        };
        self.shared.inbox.push(Input::Event(Event::Zab(event)));
        if !has_more {
            return ControlFlow::Break(());
        }
        self.await_replica();
        ControlFlow::Continue(())
    }

    /// Waits until the replica thread has handled the last part. Otherwise, parts would pile up in
    /// its inbox while the link still seems to have room.
    fn await_replica(&self) {
        let (done, handled) = mpsc::sync_channel::<()>(0);
        self.shared
            .inbox
            .push(Input::Query(Box::new(move |_| drop(done))));
        // The replica may have stopped.
        let _ = handled.recv_timeout(REPLICA_TIMEOUT);
    }

    fn log_error(&self, link: LinkId, error: &StoreError) {
        if error.is_missing() {
            // Logs can be purged while they are being read. Their content is in a snapshot.
            tracing::info!(%error, "a learner needed a log that was purged; sending a snapshot");
        } else if self.links.has_space(link).is_err() {
            // If this server has lost its leadership, its log may have been truncated while it was
            // being read.
            tracing::info!(%error, "a learner left before it had read the log");
        } else {
            tracing::error!(%error, "cannot read the log for a learner; sending a snapshot");
            if error.is_damage() {
                self.shared.scrub.request();
            }
        }
    }
}

impl Transfer {
    fn new(job: HistoryJob, shared: &Shared) -> Self {
        let config = Arc::clone(&shared.config.lock());
        let member = config.ensemble.as_ref();
        let member = member.filter(|_| job.purpose == HistoryPurpose::Begin);
        let check = member.map(|member| {
            // The learner receives nothing during the check, and reconnects after initLimit. So the
            // check must end sooner, or the learner would never make progress.
            let init_ms = member.init_limit.saturating_mul(config.tick_time_ms);
            CheckLimits {
                snapshot_size_factor: member.snapshot_size_factor,
                max_bytes: None,
                arrived: Instant::now(),
                timeout: Duration::from_millis(init_ms / 2),
            }
        });
        let reader = None;
        Self { job, reader, check }
    }

    /// Reads the next part. Returns `None` if it was only checked.
    fn read(&mut self, shared: &Shared) -> Result<Option<History>, StoreError> {
        if self.reader.is_none() {
            let HistoryJob { from, upto, .. } = self.job;
            let max_record = shared.config.lock().max_record_bytes();
            let (disk, dir) = (&shared.disk, &shared.dir);
            self.reader = HistoryReader::open_checked(disk, dir, from, upto, max_record)?;
        }
        let Some(reader) = &mut self.reader else {
            return Ok(Some(History::Unavailable));
        };
        if let Some(check) = &mut self.check {
            match check.next_part(reader, shared)? {
                Check::Unfinished => {}
                Check::Passed => (self.reader, self.check) = (None, None),
                Check::Failed => return Ok(Some(History::Unavailable)),
            }
            return Ok(None);
        }
        let Some((records, end)) = reader.next_records(HISTORY_PART_BYTES)? else {
            return Ok(Some(History::Unavailable));
        };
        let records = records.into_iter();
        let records = records.map(|(zxid, record)| proposal_of(zxid, Bytes::from(record)));
        let current = Arc::clone(&shared.ensemble.active.lock());
        let config = Arc::clone(&shared.config.lock());
        let next = config
            .ensemble
            .as_ref()
            .and_then(|it| it.next_ensemble.as_ref());
        let records = records
            .map(|it| without_foreign_ensemble(it, &current, next))
            .collect();
        Ok(Some(History::Records { records, end }))
    }
}

impl CheckLimits {
    fn next_part(&mut self, log: &mut CheckedReader, shared: &Shared) -> Result<Check, StoreError> {
        let (disk, snapshots) = (shared.disk.as_ref(), &shared.dir.snapshots);
        let max_bytes = match self.max_bytes {
            Some(bytes) => bytes,
            None => history::log_transfer_limit(disk, snapshots, self.snapshot_size_factor)?,
        };
        self.max_bytes = Some(max_bytes);
        log.check_part(|bytes| {
            let is_short = bytes <= history::MIN_LOG_TRANSFER_LIMIT;
            bytes <= max_bytes && (is_short || self.arrived.elapsed() < self.timeout)
        })
    }
}

#[cfg(test)]
mod tests {
    use roo_proto::ids::Zxid;
    use roo_testkit::session::Session;

    use super::*;
    use crate::server::RunningServer;

    #[test]
    fn the_check_of_a_log_reads_one_part_in_each_turn() {
        let dir = tempfile::tempdir().unwrap();
        let server = RunningServer::for_test(dir.path());
        let shared = &server.admin().shared;
        let mut client = Session::open(server.address().unwrap()).unwrap();
        let from = shared.state.read().last_zxid();
        // Two of these fill a part.
        for path in ["/a", "/b", "/c", "/d", "/e", "/f"] {
            client.create(path, &vec![7; 600_000]).unwrap();
        }
        let turns = |bytes, records: i64| {
            let job = HistoryJob {
                link: LinkId(1),
                from,
                upto: Zxid(from.0 + records),
                purpose: HistoryPurpose::Begin,
            };
            let mut transfer = Transfer::new(job, shared);
            transfer.check = Some(CheckLimits {
                snapshot_size_factor: 0.33,
                max_bytes: bytes,
                arrived: Instant::now(),
                timeout: Duration::ZERO,
            });
            let read = |turn| Some((turn, transfer.read(shared).unwrap()?));
            let (turn, history) = (1..10).find_map(read).unwrap();
            let History::Records { records, .. } = history else {
                return (turn, None);
            };
            (turn, Some(records[0].zxid))
        };
        assert_eq!(turns(None, 6), (4, Some(from)));
        assert_eq!(turns(Some(2_000_000), 6), (2, None));
        assert_eq!(turns(None, 7), (4, None));
        server.stop();
    }
}
