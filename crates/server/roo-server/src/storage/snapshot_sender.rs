//! Sends snapshots to learners. Each has its own thread and its own snapshot of the state, so a slow
//! learner delays neither the others nor this server's snapshot files.
//!
//! The threads never use the disk. They end with their links, so a server that stops doesn't join
//! them.

use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Instant;

use bytes::Bytes;
use crc32fast::Hasher;
use roo_base::thread::spawn;
use roo_peer::{LinkGone, PeerLinks};
use roo_replica::event::Event;
use roo_replica::peer_message::{PeerMessage, SnapshotPart};
use roo_state::snapshot::SnapshotMeta;
use roo_telemetry::counters::Counters;
use roo_zab::effect::CloseReason;
use roo_zab::message::LinkId;

use crate::shared::inbox::Input;
use crate::shared::storage_context::StorageContext;
use crate::storage::snapshot_slices::{Slices, StateReplaced};

/// Bytes of a snapshot sent to a learner in one message.
const SNAPSHOT_PART_BYTES: usize = 256 * 1024;

/// With this many snapshots in progress, only voters get another one, since the quorum may need them.
/// Each voter has only one link, so the total stays bounded. Java: `LearnerSyncThrottler`.
const MAX_TRANSFERS: usize = 32;

pub(crate) struct SnapshotSender {
    shared: Arc<StorageContext>,
    links: Arc<PeerLinks>,
    threads: Vec<JoinHandle<()>>,
}

impl SnapshotSender {
    pub(crate) const fn new(shared: Arc<StorageContext>, links: Arc<PeerLinks>) -> Self {
        Self {
            shared,
            links,
            threads: Vec::new(),
        }
    }

    /// Starts to send the current state to a learner. Doesn't block.
    pub(crate) fn start(&mut self, link: LinkId) {
        let links = Arc::clone(&self.links);
        self.start_with(link, move |message| links.send_bulk(link, message));
    }

    fn start_with(
        &mut self,
        link: LinkId,
        send: impl Fn(PeerMessage) -> Result<(), LinkGone> + Send + 'static,
    ) {
        self.threads.retain(|thread| !thread.is_finished());
        let (shared, links) = (Arc::clone(&self.shared), Arc::clone(&self.links));
        let work = move || send_snapshot(&shared, &links, link, send);
        let ensemble = &self.shared.ensemble;
        let peer = ensemble.peers.lock().peer(link);
        let is_voter = peer.is_some_and(|peer| ensemble.active.lock().is_voter(peer));
        let started = if is_voter || self.threads.len() < MAX_TRANSFERS {
            spawn("transfer", work).map_err(|error| format!("cannot start a thread: {error}"))
        } else {
            Err("too many are being sent".to_owned())
        };
        match started {
            Ok(thread) => self.threads.push(thread),
            Err(why) => {
                let learner = ensemble.peers.lock().peer_name(link);
                tracing::warn!("{learner} has to wait for a snapshot: {why}; it will retry");
                reject_learner(&self.shared, &self.links, link);
            }
        }
    }
}

/// Sends the current state slice by slice, and tells the replica how that ended.
fn send_snapshot(
    shared: &StorageContext,
    links: &PeerLinks,
    link: LinkId,
    send: impl Fn(PeerMessage) -> Result<(), LinkGone>,
) {
    let began = Instant::now();
    let slices = Slices::begin(shared, SNAPSHOT_PART_BYTES);
    let zxid = slices.meta.zxid;
    let learner = shared.ensemble.peers.lock().peer_name(link);
    match stream(slices, send) {
        Ok(bytes) => {
            Counters::inc(&shared.stats.counters.snap_count);
            let ms = began.elapsed().as_millis();
            tracing::info!(%zxid, bytes, ms, "snapshot sent to {learner}");
            let event = roo_zab::Event::SnapshotSent { link, zxid };
            shared.inbox.push(Input::Event(Event::Zab(event)));
        }
        Err(SendError) => {
            tracing::warn!(%zxid, "{learner} disconnected while it received a snapshot");
            reject_learner(shared, links, link);
        }
    }
}

/// Closes the link of a learner that doesn't get its snapshot. The learner connects again.
fn reject_learner(shared: &StorageContext, links: &PeerLinks, link: LinkId) {
    links.close(link, CloseReason::RoleChanged);
    // The transport doesn't report links that this server closes itself.
    shared.ensemble.peers.lock().remove_link(link);
    let event = roo_zab::Event::LinkClosed { link };
    shared.inbox.push(Input::Event(Event::Zab(event)));
}

/// The learner has disconnected, or the state was replaced.
struct SendError;

impl From<LinkGone> for SendError {
    fn from(_: LinkGone) -> Self {
        Self
    }
}

impl From<StateReplaced> for SendError {
    fn from(_: StateReplaced) -> Self {
        Self
    }
}

/// Sends a whole snapshot and returns its size in bytes.
fn stream(
    mut slices: Slices<'_>,
    send: impl Fn(PeerMessage) -> Result<(), LinkGone>,
) -> Result<u64, SendError> {
    let SnapshotMeta { zxid, digest, .. } = slices.meta;
    send(PeerMessage::Zab(roo_zab::Message::Snap { zxid }))?;
    let mut checksum = Hasher::new();
    let mut length = 0;
    while let Some(bytes) = slices.next()? {
        checksum.update(bytes);
        length += bytes.len() as u64;
        for part in bytes.chunks(SNAPSHOT_PART_BYTES) {
            let bytes = Bytes::copy_from_slice(part);
            let slice = SnapshotPart::Slice(bytes);
            send(PeerMessage::Snapshot(slice))?;
        }
    }
    let crc32 = checksum.finalize();
    let end = SnapshotPart::End {
        length,
        crc32,
        digest,
    };
    send(PeerMessage::Snapshot(end))?;
    Ok(length)
}

#[cfg(test)]
mod tests {
    use std::ops::ControlFlow;
    use std::sync::mpsc::{self, Receiver};

    use roo_peer::{Joiners, Parameters};
    use roo_proto::ensemble::Ensemble;
    use roo_proto::ids::ServerId;
    use roo_testkit::wait::WAIT_TIMEOUT;

    use super::*;
    use crate::replication::peer_inbox::PeerInbox;
    use crate::server::RunningServer;
    use crate::storage::snapshot_thread::SnapshotThread;

    fn sender(server: &RunningServer) -> SnapshotSender {
        let shared = &server.admin().shared;
        let parameters = Parameters {
            joiners: Joiners::Admitted,
            ..Parameters::with_defaults(ServerId(1))
        };
        let events = Arc::new(PeerInbox::new(Arc::clone(shared)));
        let links = PeerLinks::start(parameters, &Ensemble::default(), None, events).unwrap();
        SnapshotSender::new(shared.storage_context(), Arc::new(links))
    }

    /// A learner that has read only the first message; `None` if it's rejected.
    fn stalled_learner(sender: &mut SnapshotSender, link: u64) -> Option<Receiver<PeerMessage>> {
        let (messages, learner) = mpsc::sync_channel(0);
        sender.start_with(LinkId(link), move |it| messages.send(it).or(Err(LinkGone)));
        learner
            .recv_timeout(WAIT_TIMEOUT)
            .is_ok()
            .then_some(learner)
    }

    #[test]
    fn stalled_learners_delay_neither_a_voter_nor_a_snapshot_file() {
        let dir = tempfile::tempdir().unwrap();
        let server = RunningServer::for_test(dir.path());
        let mut sender = sender(&server);
        let learners = (0..100).map_while(|link| stalled_learner(&mut sender, link));
        let mut learners: Vec<_> = learners.collect();
        assert_eq!(learners.len(), MAX_TRANSFERS);

        let view = &server.admin().shared.ensemble;
        let members = "server.1=a:1\nserver.2=b:1\nserver.3=c:1:2:observer";
        view.activate(&Arc::new(Ensemble::parse(members).unwrap()), None);
        view.peers.lock().add_link(LinkId(102), ServerId(2));
        view.peers.lock().add_link(LinkId(103), ServerId(3));
        assert!(stalled_learner(&mut sender, 103).is_none());
        learners.push(stalled_learner(&mut sender, 102).expect("voters have no limit"));

        let expected: Vec<_> = learners.pop().unwrap().iter().collect();
        assert!(matches!(
            expected.last(),
            Some(PeerMessage::Snapshot(SnapshotPart::End { .. }))
        ));
        let thread = SnapshotThread {
            shared: Arc::clone(&sender.shared),
            inbox: mpsc::channel().1,
        };
        let file = thread.write(|_| ControlFlow::Continue(())).unwrap();
        assert!(file.is_some());
        for learner in learners {
            assert_eq!(learner.iter().collect::<Vec<_>>(), expected);
        }
        server.stop();
    }

    #[test]
    fn a_learner_that_disconnects_before_its_snapshot_leaves_nothing_behind() {
        let dir = tempfile::tempdir().unwrap();
        let server = RunningServer::for_test(dir.path());
        let mut sender = sender(&server);
        let peers = &server.admin().shared.ensemble.peers;
        // The link has already ended.
        let link = LinkId(7);
        peers.lock().add_link(link, ServerId(2));
        sender.start(link);
        sender.threads.pop().unwrap().join().unwrap();
        assert_eq!(peers.lock().peer_name(link), "another server");
        server.stop();
    }
}
