//! Passes messages from other servers to the *inbox*, the input queue of the replica thread. The
//! *slices* (parts) of a leader's snapshot bypass that thread and go to the storage thread.
//!
//! A *link* is the connection between a learner and its leader. Its *window* limits the bytes that
//! have been received but not yet processed.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{self, Receiver, Sender};

use bytes::Bytes;
use parking_lot::Mutex;
use roo_base::fatal::fatal_with;
use roo_peer::{Asker, ClientPortNumbers, ClusterId, PeerEvent, PeerEvents, RefusalReason};
use roo_proto::ids::ServerId;
use roo_replica::event::Event;
use roo_replica::peer_message::PeerMessage;
use roo_store::repair::salvage;
use roo_telemetry::counters::Counters;
use roo_telemetry::stats::in_ms;
use roo_zab::message::{LinkId, PeerKind};
use tokio::sync::oneshot;
use tokio::task::spawn_blocking;

use crate::replication::{forced_recovery, salvage_thread};
use crate::shared::inbox::Input;
use crate::shared::peer_table::Refusal;
use crate::shared::{Shared, credentials};
use crate::storage::host::{SlicePart, or_abort};

/// The maximum number of concurrent queries from other servers. Further ones are refused.
const MAX_CONCURRENT_QUERIES: usize = 4;

/// Exit code of a server that cannot listen for other servers. Java: `ExitCode`.
pub const PEER_PORT_EXIT: i32 = 14;

/// Passes the slices of a snapshot from the leader's link to the storage thread. There is only one
/// such link at a time.
#[derive(Debug, Default)]
pub struct SliceChannel(Mutex<Option<OpenTransfer>>);

#[derive(Debug)]
struct OpenTransfer {
    link: LinkId,
    sender: Sender<SlicePart>,
    /// `None` after [`SliceChannel::take`] has handed it out.
    receiver: Option<Receiver<SlicePart>>,
}

impl SliceChannel {
    /// Opens the channel for a link that this server has dialled. Newer links have higher ids.
    fn open(&self, link: LinkId) {
        let mut open = self.0.lock();
        if open.as_ref().is_none_or(|older| older.link < link) {
            // Limit: what is in this channel is bounded by the link's window.
            let (sender, receiver) = mpsc::channel();
            *open = Some(OpenTransfer {
                link,
                sender,
                receiver: Some(receiver),
            });
        }
    }

    /// The receiver for the slices of a link; `None` if the link is closed or the receiver was
    /// already taken.
    pub(crate) fn take(&self, link: LinkId) -> Option<Receiver<SlicePart>> {
        let mut open = self.0.lock();
        let of_link = open.as_mut().filter(|open| open.link == link);
        of_link.and_then(|open| open.receiver.take())
    }

    /// Closes the channel of a link, so that its receiver stops waiting.
    pub fn end(&self, link: LinkId) {
        self.0.lock().take_if(|open| open.link == link);
    }

    /// Closes the channel of any link.
    pub fn end_all(&self) {
        *self.0.lock() = None;
    }

    fn send(&self, link: LinkId, part: SlicePart) {
        let open = self.0.lock();
        let sent = match open.as_ref().filter(|open| open.link == link) {
            Some(open) => open.sender.send(part).is_ok(),
            None => false,
        };
        if !sent {
            tracing::debug!(?link, "an unexpected snapshot chunk");
        }
    }
}

pub struct PeerInbox {
    shared: Arc<Shared>,
    pub slices: Arc<SliceChannel>,
    /// How many queries of other servers are being answered.
    running_queries: Arc<AtomicUsize>,
}

impl PeerInbox {
    #[must_use]
    pub fn new(shared: Arc<Shared>) -> Self {
        Self {
            shared,
            slices: Arc::default(),
            running_queries: Arc::default(),
        }
    }

    fn set_reachable(&self, peer: ServerId, reachable: bool) {
        let now = self.shared.clock.now();
        self.shared
            .ensemble
            .peers
            .lock()
            .set_reachable(peer, reachable, now);
    }

    fn on_accepted(&self, link: LinkId, peer: ServerId, has_credentials: bool) -> roo_zab::Event {
        self.shared.ensemble.peers.lock().add_link(link, peer);
        match has_credentials {
            true => roo_zab::Event::LinkAccepted { link, peer },
            false => roo_zab::Event::LinkClaimed { link, peer },
        }
    }

    fn on_verified(&self, link: LinkId, is_vouched: bool) -> roo_zab::Event {
        if is_vouched {
            self.shared.ensemble.peers.lock().end_wait(link);
        }
        roo_zab::Event::LinkVerified { link, is_vouched }
    }

    fn record_refusal(&self, peer: Option<ServerId>, reason: RefusalReason, text: String) {
        let at = self.shared.clock.now();
        let peers = &self.shared.ensemble.peers;
        if !peers
            .lock()
            .record_refusal(peer, Refusal { reason, text, at })
        {
            Counters::inc(&self.shared.stats.counters.refused_peers);
        }
    }

    /// Converts an event for the replica; `None` if it isn't for the replica.
    fn to_input(&self, event: PeerEvent) -> Option<Input> {
        let (event, permit) = match event {
            PeerEvent::Received {
                link,
                message,
                permit,
            } => {
                let event = match message {
                    PeerMessage::Zab(message) => {
                        Event::Zab(roo_zab::Event::Received { link, message })
                    }
                    PeerMessage::ToLeader(message) => Event::FromLearner { link, message },
                    PeerMessage::ToLearner(message) => Event::FromLeader { link, message },
                    PeerMessage::Snapshot(part) => {
                        self.slices.send(link, SlicePart { part, permit });
                        return None;
                    }
                };
                (event, Some(permit))
            }
            PeerEvent::Notified {
                from,
                notification,
                permit,
            } => {
                let event = roo_zab::Event::Notified { from, notification };
                (Event::Zab(event), Some(permit))
            }
            PeerEvent::KeepAlive { link, permit } => {
                (Event::Zab(roo_zab::Event::KeepAlive { link }), Some(permit))
            }
            PeerEvent::Reachable { peer, took } => {
                let connect_ms = in_ms(took);
                self.set_reachable(peer, true);
                (
                    Event::Zab(roo_zab::Event::Reachable { peer, connect_ms }),
                    None,
                )
            }
            PeerEvent::Unreachable { peer } => {
                self.set_reachable(peer, false);
                (Event::Zab(roo_zab::Event::Unreachable { peer }), None)
            }
            PeerEvent::LinkAccepted {
                link,
                peer,
                has_credentials,
            } => (
                Event::Zab(self.on_accepted(link, peer, has_credentials)),
                None,
            ),
            PeerEvent::LinkVerified { link, is_vouched } => {
                (Event::Zab(self.on_verified(link, is_vouched)), None)
            }
            PeerEvent::LinkOpened { link } => {
                self.slices.open(link);
                (Event::Zab(roo_zab::Event::LinkOpened { link }), None)
            }
            PeerEvent::LinkClosed { link } => {
                self.slices.end(link);
                self.shared.ensemble.peers.lock().remove_link(link);
                (Event::Zab(roo_zab::Event::LinkClosed { link }), None)
            }
            PeerEvent::ListenFailed { error } => fatal_with(PEER_PORT_EXIT, &error.to_string()),
            // The transport has already logged the refusal.
            PeerEvent::Refused { peer, reason, text } => {
                self.record_refusal(peer, reason, text);
                (Event::Zab(roo_zab::Event::Refused { peer: peer? }), None)
            }
        };
        Some(Input::Peer { event, permit })
    }
}

impl PeerEvents for PeerInbox {
    fn deliver(&self, event: PeerEvent) {
        if let Some(input) = self.to_input(event) {
            self.shared.inbox.push(input);
        }
    }

    fn deliver_all(&self, events: Vec<PeerEvent>) {
        let inputs = events.into_iter().filter_map(|event| self.to_input(event));
        self.shared.inbox.push_all(&mut inputs.collect());
    }

    fn on_space(&self, link: LinkId) {
        let event = Event::Zab(roo_zab::Event::LinkHasSpace { link });
        self.shared.inbox.push(Input::Event(event));
    }

    fn on_receiving(&self, link: LinkId, bytes: usize) {
        let event = Event::Zab(roo_zab::Event::Receiving { link, bytes });
        self.shared.inbox.push(Input::Event(event));
    }

    fn on_handshake(
        &self,
        peer: ServerId,
        link: Option<LinkId>,
        cluster_id: Option<ClusterId>,
        kind: PeerKind,
    ) {
        let view = &self.shared.ensemble;
        let ensemble = Arc::clone(&view.active.lock());
        let event = or_abort(
            view.cluster_id
                .on_handshake(peer, link, cluster_id, &ensemble),
        );
        view.kinds.lock().insert(peer, kind);
        if let Some(event) = event {
            self.shared.inbox.push(Input::Event(Event::Zab(event)));
        }
    }

    fn on_client_ports(&self, peer: ServerId, ports: ClientPortNumbers) {
        let peers = &self.shared.ensemble.peers;
        peers.lock().set_client_ports(peer, ports);
    }

    fn on_query(&self, asker: Asker, query: Bytes, response: oneshot::Sender<Bytes>) {
        let shared = Arc::clone(&self.shared);
        let running = Arc::clone(&self.running_queries);
        if running.fetch_add(1, Ordering::Relaxed) >= MAX_CONCURRENT_QUERIES {
            running.fetch_sub(1, Ordering::Relaxed);
            Counters::inc(&self.shared.stats.counters.questions);
            return;
        }
        // Don't block the links' async threads, on which replication depends.
        spawn_blocking(move || {
            let peer = asker.id;
            // With `reconfigEnabled`, anybody may follow the leader, and then needs the session keys.
            let answer = if !asker.is_proven && !shared.config.lock().reconfig_enabled {
                // These reveal no data, and the order to recover is fetched from the asker's address.
                forced_recovery::respond(&shared, peer, &query)
            } else if salvage::Source::accepts(&query) {
                salvage_thread::answer(&shared, peer, &query)
            } else if query == super::key_exchange::QUERY {
                Some(super::key_exchange::respond(&shared))
            } else if query == super::older_sessions::QUERY {
                Some(query.to_vec())
            } else {
                credentials::respond(&shared, peer, &query)
                    .or_else(|| forced_recovery::respond(&shared, peer, &query))
                    .or_else(|| Some(shared.console()?.respond(&query)))
            };
            // The server that asked may have closed the connection.
            let _ = response.send(answer.unwrap_or_default().into());
            running.fetch_sub(1, Ordering::Relaxed);
        });
    }
}

#[cfg(test)]
mod tests {
    use tokio::runtime::Builder;
    use tokio::sync::oneshot::error::TryRecvError;

    use super::*;
    use crate::shared::ConsoleHooks;
    use crate::testing::TestServer;

    const LINK: LinkId = LinkId(2);

    #[test]
    fn slices_of_a_broken_link_are_not_awaited() {
        let way = SliceChannel::default();
        way.open(LINK);
        // The link's end overtakes the leader's packet that announces the snapshot.
        way.end(LINK);
        assert!(way.take(LINK).is_none());
    }

    #[test]
    fn waiting_for_slices_ends_when_the_link_breaks() {
        let way = SliceChannel::default();
        for end in [|way: &SliceChannel| way.end(LINK), SliceChannel::end_all] {
            way.open(LINK);
            let slices = way.take(LINK).unwrap();
            assert!(way.take(LINK).is_none());
            end(&way);
            assert!(slices.recv().is_err());
        }
    }

    #[test]
    fn a_newer_link_replaces_the_older_one_whose_late_messages_are_ignored() {
        let way = SliceChannel::default();
        way.open(LINK);
        let slices = way.take(LINK).unwrap();
        way.open(LinkId(4));
        assert!(slices.recv().is_err());
        way.open(LINK);
        way.end(LINK);
        assert!(way.take(LinkId(4)).is_some());
    }

    /// A console that echoes each query, but not while `gate` is locked.
    #[derive(Default)]
    struct EchoConsole {
        gate: Mutex<()>,
    }

    impl ConsoleHooks for EchoConsole {
        fn tick(&self) {}

        fn run_command(self: Arc<Self>, _: crate::shared::ConsoleCommand) -> Result<(), String> {
            Ok(())
        }

        fn respond(&self, query: &[u8]) -> Vec<u8> {
            let _gate = self.gate.lock();
            query.to_vec()
        }
    }

    #[test]
    fn a_query_is_refused_while_too_many_are_being_answered() {
        let server = TestServer::start(|_| {});
        let shared = &server.admin().shared;
        let console = Arc::new(EchoConsole::default());
        let hooks = Arc::downgrade(&console);
        shared.console.set(hooks).unwrap();
        let inbox = PeerInbox::new(Arc::clone(shared));
        let runtime = Builder::new_current_thread().build().unwrap();
        let query = Bytes::from_static(b"query");
        let ask = || {
            let _context = runtime.enter();
            let (sender, response) = oneshot::channel();
            inbox.on_query(
                Asker {
                    id: ServerId(2),
                    is_proven: true,
                },
                query.clone(),
                sender,
            );
            response
        };

        let gate = console.gate.lock();
        let accepted: Vec<_> = (0..MAX_CONCURRENT_QUERIES).map(|_| ask()).collect();
        assert_eq!(ask().try_recv(), Err(TryRecvError::Closed));
        drop(gate);
        for response in accepted {
            assert_eq!(response.blocking_recv().unwrap(), query);
        }
        assert_eq!(shared.stats.counters.questions.load(Ordering::Relaxed), 1);
        // This waits for the tasks, which count as running until just after they have responded.
        drop(runtime);
        assert_eq!(inbox.running_queries.load(Ordering::Relaxed), 0);
    }
}
