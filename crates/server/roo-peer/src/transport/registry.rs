//! The table of a server's links (connections between a learner and its leader), with their ids and
//! queues. Links that this server dials have even ids, accepted ones odd ids. Each link ends with
//! exactly one `LinkClosed` event, or with none if the server closed it itself.

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use parking_lot::Mutex;
use roo_proto::ids::ServerId;
use roo_replica::peer_message::PeerMessage;
use roo_zab::instances::ProcessId;
use roo_zab::message::LinkId;
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::admission::Claimant;
use super::message_size;
use super::queue::{BulkError, PushError, SendQueue};
use crate::events::{LinkGone, PeerEvent, PeerEvents, Permit};
use crate::limits::RECEIVING_INTERVAL;
use crate::parameters::Parameters;

/// One of a link's connections. A link to an Apache ZooKeeper server only has the first.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Channel {
    Data,
    Heartbeats,
}

/// Pairs the two connections of an accepted link: the dialling process, and its id for the link.
pub(crate) type PairingKey = (ProcessId, LinkId);

/// What a keep-alive takes of the receive budget, in bytes.
const KEEP_ALIVE_BYTES: usize = 128;

/// One end of a link.
pub(crate) struct Link {
    pub(crate) id: LinkId,
    pub(crate) peer: ServerId,
    /// Set for an accepted link whose caller has no credentials.
    pub(crate) claimant: Option<Claimant>,
    /// Whether a listed address has vouched for `claimant`.
    is_vouched: AtomicBool,
    /// The messages to send, for each [`Channel`].
    queues: [SendQueue; 2],
    /// Whether heartbeats have their own connection.
    separates_heartbeats: AtomicBool,
    /// Set while an accepted link waits for its heartbeat connection.
    pairing_key: Mutex<Option<PairingKey>>,
    /// This server has closed the link: queued messages are still sent, received ones are dropped.
    pub(crate) closing: CancellationToken,
    /// The link is broken in both directions.
    pub(crate) gone: CancellationToken,
    /// Limits the received bytes that wait to be processed: `receive_bytes` permits, one per byte,
    /// for each [`Channel`].
    budgets: [Arc<Semaphore>; 2],
    receive_bytes: usize,
    /// False once the link has been removed from the registry; no more messages are delivered then.
    is_registered: AtomicBool,
}

pub(crate) struct Registry {
    events: Arc<dyn PeerEvents>,
    links: Mutex<HashMap<LinkId, Arc<Link>>>,
    next_accepted_id: AtomicU64,
    /// Notified when a link gets its [`PairingKey`].
    pairing: Notify,
    max_message_bytes: usize,
    bulk_timeout: Duration,
}

/// Reports that a link is receiving; see [`PeerEvents::on_receiving`].
#[derive(Clone)]
pub(crate) struct ProgressReporter {
    events: Arc<dyn PeerEvents>,
    /// Empty until the connection is known to carry a link.
    link: Arc<OnceLock<LinkId>>,
    next_at: Instant,
    unreported_bytes: usize,
}

impl ProgressReporter {
    /// Sets the link to report on, for this reporter and all its clones.
    pub(crate) fn attach(&self, link: LinkId) {
        self.link.get_or_init(|| link);
    }

    pub(crate) fn on_bytes(&mut self, bytes: usize) {
        self.unreported_bytes = self.unreported_bytes.saturating_add(bytes);
        let now = Instant::now();
        if let Some(link) = self.link.get().filter(|_| now >= self.next_at) {
            self.next_at = now + RECEIVING_INTERVAL;
            self.events
                .on_receiving(*link, std::mem::take(&mut self.unreported_bytes));
        }
    }
}

/// Why a link ends.
pub(crate) enum LinkEnd {
    /// This server has closed it.
    Closing,
    /// The connection is lost, or the peer has closed its side.
    Lost(String),
    /// The peer has violated the protocol. Contains a description of what it sent.
    ProtocolError(String),
}

impl LinkEnd {
    fn broken() -> Self {
        Self::Lost("it is broken".into())
    }

    /// The peer has closed its side without a reason.
    pub(crate) fn by_peer() -> Self {
        Self::Lost("the peer closed it".into())
    }
}

impl Link {
    fn new(
        id: LinkId,
        peer: ServerId,
        claimant: Option<Claimant>,
        parameters: &Parameters,
    ) -> Self {
        let receive_bytes = parameters
            .receive_bytes
            .clamp(1, u32::MAX as usize)
            .min(Semaphore::MAX_PERMITS);
        Self {
            id,
            peer,
            claimant,
            is_vouched: AtomicBool::new(false),
            queues: [(); 2]
                .map(|()| SendQueue::new(parameters.send_queue_bytes, parameters.bulk_bytes)),
            separates_heartbeats: AtomicBool::new(false),
            pairing_key: Mutex::default(),
            closing: CancellationToken::new(),
            gone: CancellationToken::new(),
            budgets: [(); 2].map(|()| Arc::new(Semaphore::new(receive_bytes))),
            receive_bytes,
            is_registered: AtomicBool::new(true),
        }
    }

    pub(crate) const fn queue(&self, channel: Channel) -> &SendQueue {
        &self.queues[channel as usize]
    }

    /// Sends heartbeats on their own connection from now on.
    pub(crate) fn separate_heartbeats(&self) {
        self.separates_heartbeats.store(true, Ordering::Release);
    }

    /// Waits until the receive budget has room for `bytes`, or is unused.
    async fn reserve(
        &self,
        channel: Channel,
        bytes: usize,
    ) -> Result<OwnedSemaphorePermit, LinkEnd> {
        let bytes = u32::try_from(bytes.min(self.receive_bytes)).unwrap_or(u32::MAX);
        let permit = Arc::clone(&self.budgets[channel as usize]).acquire_many_owned(bytes);
        let permit = self.unless_ended(permit).await?;
        if !self.is_registered.load(Ordering::Acquire) {
            return Err(LinkEnd::Closing);
        }
        permit.map_err(|_| LinkEnd::broken())
    }

    /// Waits for `work`, unless the link is closed or breaks first.
    pub(crate) async fn unless_ended<T>(
        &self,
        work: impl Future<Output = T>,
    ) -> Result<T, LinkEnd> {
        tokio::select! {
            biased;
            () = self.closing.cancelled() => Err(LinkEnd::Closing),
            () = self.gone.cancelled() => Err(LinkEnd::broken()),
            done = work => Ok(done),
        }
    }

    pub(crate) fn log_end(&self, end: &LinkEnd) {
        let (id, peer) = (self.id.0, self.peer.0);
        match end {
            LinkEnd::Closing => {}
            LinkEnd::Lost(why) => tracing::debug!("link {id} to server {peer} has ended: {why}"),
            LinkEnd::ProtocolError(what) => {
                tracing::warn!(name: "peers.invalid_message", "closing link {id} to server {peer}: it sent {what}");
            }
        }
    }

    /// Aborts the link and discards its queued messages. The link's task then reports `LinkClosed`.
    pub(crate) fn abort(&self, why: &str) {
        self.queue(Channel::Data).discard_and_close(why.to_owned());
        self.gone.cancel();
    }
}

impl Registry {
    pub(crate) fn new(events: Arc<dyn PeerEvents>, parameters: &Parameters) -> Self {
        Self {
            events,
            links: Mutex::default(),
            next_accepted_id: AtomicU64::new(1),
            pairing: Notify::new(),
            max_message_bytes: parameters.max_message_bytes,
            bulk_timeout: parameters.bulk_timeout,
        }
    }

    pub(crate) fn register_dialled(
        &self,
        id: LinkId,
        peer: ServerId,
        parameters: &Parameters,
    ) -> Arc<Link> {
        assert!(
            id.0.is_multiple_of(2),
            "dialled links have even ids: {id:?}"
        );
        let link = Arc::new(Link::new(id, peer, None, parameters));
        let old = self.links.lock().insert(id, Arc::clone(&link));
        assert!(old.is_none(), "the id of a link is used twice: {id:?}");
        link
    }

    pub(crate) fn reporter(&self, link: Option<LinkId>) -> ProgressReporter {
        ProgressReporter {
            events: Arc::clone(&self.events),
            link: Arc::new(link.map(OnceLock::from).unwrap_or_default()),
            next_at: Instant::now(),
            unreported_bytes: 0,
        }
    }

    pub(crate) fn report_opened(&self, link: &Link) {
        if link.is_registered.load(Ordering::Acquire) {
            self.events.deliver(PeerEvent::LinkOpened { link: link.id });
        }
    }

    pub(crate) fn register_accepted(
        &self,
        peer: ServerId,
        claimant: Option<Claimant>,
        parameters: &Parameters,
    ) -> Arc<Link> {
        let id = LinkId(self.next_accepted_id.fetch_add(2, Ordering::Relaxed));
        let link = Arc::new(Link::new(id, peer, claimant, parameters));
        self.links.lock().insert(id, Arc::clone(&link));
        self.events.deliver(PeerEvent::LinkAccepted {
            link: id,
            peer,
            has_credentials: claimant.is_none(),
        });
        link
    }

    pub(crate) fn report_verified(&self, link: &Link, is_vouched: bool) {
        link.is_vouched.store(is_vouched, Ordering::Release);
        if link.is_registered.load(Ordering::Acquire) {
            let link = link.id;
            self.events
                .deliver(PeerEvent::LinkVerified { link, is_vouched });
        }
    }

    /// Whether an address has vouched for a process on a link that is still open.
    pub(crate) fn has_vouched_link(&self, peer: ServerId, process: ProcessId) -> bool {
        self.links.lock().values().any(|link| {
            let is_same = link.claimant.is_some_and(|it| it.process == Some(process));
            link.peer == peer && is_same && link.is_vouched.load(Ordering::Acquire)
        })
    }

    /// Lets the heartbeat connection with this key join an accepted link.
    pub(crate) fn expect_heartbeats(&self, link: &Link, key: PairingKey) {
        link.separate_heartbeats();
        *link.pairing_key.lock() = Some(key);
        self.pairing.notify_waiters();
    }

    /// Waits for the link that a heartbeat connection of `peer` belongs to. Only one can claim it.
    pub(crate) async fn claim_heartbeats(&self, peer: ServerId, key: PairingKey) -> Arc<Link> {
        let claim = |link: &&Arc<Link>| {
            link.peer == peer && link.pairing_key.lock().take_if(|it| *it == key).is_some()
        };
        loop {
            let changed = self.pairing.notified();
            if let Some(link) = self.links.lock().values().find(claim) {
                return Arc::clone(link);
            }
            changed.await;
        }
    }

    pub(crate) async fn report_keep_alive(&self, link: &Link) -> Result<(), LinkEnd> {
        let permit = Permit::new(link.reserve(Channel::Heartbeats, KEEP_ALIVE_BYTES).await?);
        self.events.deliver(PeerEvent::KeepAlive {
            link: link.id,
            permit,
        });
        Ok(())
    }

    /// Delivers messages, once the receive budget has room for all of them.
    pub(crate) async fn receive(
        &self,
        link: &Link,
        channel: Channel,
        messages: Vec<PeerMessage>,
    ) -> Result<(), LinkEnd> {
        let bytes = messages.iter().map(message_size::of).sum::<usize>();
        let mut budget = link.reserve(channel, bytes).await?;
        let mut events = Vec::with_capacity(messages.len());
        for message in messages {
            let part = message_size::of(&message).min(budget.num_permits());
            let permit = budget.split(part).ok_or_else(LinkEnd::broken)?;
            events.push(PeerEvent::Received {
                link: link.id,
                message,
                permit: Permit::new(permit),
            });
        }
        self.events.deliver_all(events);
        Ok(())
    }

    pub(crate) fn keep_alive(&self) {
        self.links
            .lock()
            .values()
            .for_each(|link| link.queue(Channel::Heartbeats).keep_alive());
    }

    /// Ends a link whose connection is lost.
    pub(crate) fn on_connection_lost(&self, link: &Link) {
        link.queues.iter().for_each(SendQueue::abandon);
        self.report_end(link);
        link.gone.cancel();
    }

    /// Ends a link and tells the peer why.
    pub(crate) fn abort_with_reason(&self, link: &Link, why: String) {
        link.queue(Channel::Data).discard_and_close(why);
        self.report_end(link);
    }

    fn report_end(&self, link: &Link) {
        let was_registered = self.links.lock().remove(&link.id).is_some();
        link.is_registered.store(false, Ordering::Release);
        if was_registered {
            self.events.deliver(PeerEvent::LinkClosed { link: link.id });
        }
    }

    /// The leader that this server follows: the peer of the newest open link that it has dialled.
    pub(crate) fn followed_leader(&self) -> Option<ServerId> {
        let links = self.links.lock();
        let dialled = links.values().filter(|link| link.id.0.is_multiple_of(2));
        dialled.max_by_key(|link| link.id.0).map(|link| link.peer)
    }

    pub(crate) fn link(&self, id: LinkId) -> Option<Arc<Link>> {
        self.links.lock().get(&id).map(Arc::clone)
    }

    pub(crate) fn send(&self, id: LinkId, mut messages: Vec<PeerMessage>) {
        let Some(link) = self.link(id) else {
            return;
        };
        if !messages
            .iter()
            .all(|message| self.check_message_size(&link, message))
        {
            return;
        }
        let separates = link.separates_heartbeats.load(Ordering::Acquire);
        let heartbeats = messages
            .extract_if(.., |it| separates && it.is_heartbeat())
            .collect();
        let push = |channel, messages: Vec<_>| match messages.is_empty() {
            true => Ok(()),
            false => link.queue(channel).push(messages),
        };
        if let Err(PushError::Full(bytes)) =
            push(Channel::Data, messages).and_then(|()| push(Channel::Heartbeats, heartbeats))
        {
            // This runs on the caller's thread, so `LinkClosed` is left to the link's own task.
            tracing::warn!(
                name: "peers.too_slow",
                "server {} is too slow, {bytes} bytes are waiting for it: closing link {}",
                link.peer.0,
                id.0
            );
            link.abort("the send queue is full");
        }
    }

    pub(crate) fn send_bulk(&self, id: LinkId, message: PeerMessage) -> Result<(), LinkGone> {
        let link = self.link(id).ok_or(LinkGone)?;
        if !self.check_message_size(&link, &message) {
            return Err(LinkGone);
        }
        let pushed = link
            .queue(Channel::Data)
            .push_bulk(message, self.bulk_timeout);
        self.close_if_stalled(&link, pushed)
    }

    pub(crate) fn has_space(&self, id: LinkId) -> Result<bool, LinkGone> {
        let link = self.link(id).ok_or(LinkGone)?;
        link.queue(Channel::Data).has_space().ok_or(LinkGone)
    }

    pub(crate) fn await_space(&self, id: LinkId) {
        if let Some(link) = self.link(id) {
            let events = Arc::clone(&self.events);
            link.queue(Channel::Data)
                .on_space(Box::new(move || events.on_space(id)));
        }
    }

    /// Closes a link whose peer has stopped reading, so that it doesn't block the sender or hold
    /// its data.
    fn close_if_stalled(&self, link: &Link, result: Result<(), BulkError>) -> Result<(), LinkGone> {
        if result == Err(BulkError::Stalled) {
            tracing::warn!(
                name: "peers.stalled",
                "server {} has not received anything for {:?}: closing link {}",
                link.peer.0,
                self.bulk_timeout,
                link.id.0
            );
            link.abort("the peer isn't reading");
        }
        result.map_err(|_| LinkGone)
    }

    /// Whether a message is within the size limit. If not, aborts the link.
    fn check_message_size(&self, link: &Link, message: &PeerMessage) -> bool {
        let bytes = message_size::of(message);
        if bytes <= self.max_message_bytes {
            return true;
        }
        tracing::error!(
            name: "peers.message_too_large",
            "a message of {bytes} bytes for server {} exceeds the limit of {} bytes, closing link {}: \
             raise jute.maxbuffer on all servers",
            link.peer.0,
            self.max_message_bytes,
            link.id.0
        );
        link.abort("a message is too long");
        false
    }

    /// Closes a link on behalf of the server.
    pub(crate) fn close(&self, id: LinkId, why: &str) {
        if let Some(link) = self.links.lock().remove(&id) {
            close(&link, why);
        }
    }

    pub(crate) fn close_all(&self, why: &str) {
        for (_, link) in self.links.lock().drain() {
            close(&link, why);
        }
    }
}

fn close(link: &Link, why: &str) {
    link.is_registered.store(false, Ordering::Release);
    // Safety of order: the writer cancels `gone` when it has emptied a closed queue. A reader that
    // saw that first would reset the connection, and the peer could miss the last messages.
    link.closing.cancel();
    link.queue(Channel::Data).close(why.to_owned());
}
