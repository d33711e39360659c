//! The links of a server: their ids and queues. Each link ends with exactly one `LinkClosed`, or
//! with none if the server closed it itself.

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use parking_lot::Mutex;
use roo_proto::ids::ServerId;
use roo_replica::peer_message::PeerMessage;
use roo_zab::message::LinkId;
use tokio::sync::Semaphore;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::message_size;
use super::queue::{BulkError, PushError, SendQueue};
use crate::events::{LinkGone, PeerEvent, PeerEvents, Permit};
use crate::limits::RECEIVING_INTERVAL;
use crate::parameters::Parameters;

/// One end of a link.
pub(crate) struct Link {
    pub(crate) id: LinkId,
    pub(crate) peer: ServerId,
    pub(crate) queue: SendQueue,
    /// This server has closed the link: queued messages are still sent, received ones are dropped.
    pub(crate) closing: CancellationToken,
    /// The link is broken in both directions.
    pub(crate) gone: CancellationToken,
    budget: Arc<Semaphore>,
    receive_bytes: usize,
    live: AtomicBool,
}

pub(crate) struct Registry {
    events: Arc<dyn PeerEvents>,
    links: Mutex<HashMap<LinkId, Arc<Link>>>,
    next_accepted: AtomicU64,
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
}

impl ProgressReporter {
    /// Names the link, also for the clones of this reporter.
    pub(crate) fn attach(&self, link: LinkId) {
        self.link.get_or_init(|| link);
    }

    pub(crate) fn on_bytes(&mut self) {
        let now = Instant::now();
        if let Some(link) = self.link.get().filter(|_| now >= self.next_at) {
            self.next_at = now + RECEIVING_INTERVAL;
            self.events.on_receiving(*link);
        }
    }
}

/// Why a link ends.
pub(crate) enum LinkEnd {
    /// This server has closed it.
    Closing,
    /// The connection is lost, or the peer has closed its side.
    Lost(String),
    /// The peer has sent this, which violates the protocol.
    ProtocolError(String),
}

impl LinkEnd {
    fn broken() -> Self {
        Self::Lost("it is broken".into())
    }

    /// The peer has closed its side without a reason.
    pub(crate) fn by_peer() -> Self {
        Self::Lost("the peer has ended it".into())
    }
}

impl Link {
    fn new(id: LinkId, peer: ServerId, parameters: &Parameters) -> Self {
        let receive_bytes = parameters
            .receive_bytes
            .clamp(1, u32::MAX as usize)
            .min(Semaphore::MAX_PERMITS);
        Self {
            id,
            peer,
            queue: SendQueue::new(parameters.send_queue_bytes, parameters.bulk_bytes),
            closing: CancellationToken::new(),
            gone: CancellationToken::new(),
            budget: Arc::new(Semaphore::new(receive_bytes)),
            receive_bytes,
            live: AtomicBool::new(true),
        }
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
                tracing::warn!("closing link {id} to server {peer}: it sent {what}");
            }
        }
    }

    /// Ends a link that can't go on. Its task reports that.
    fn cut(&self, why: &str) {
        self.queue.cut(why.to_owned());
        self.gone.cancel();
    }
}

impl Registry {
    pub(crate) fn new(events: Arc<dyn PeerEvents>, parameters: &Parameters) -> Self {
        Self {
            events,
            links: Mutex::default(),
            next_accepted: AtomicU64::new(1),
            max_message_bytes: parameters.max_message_bytes,
            bulk_timeout: parameters.bulk_timeout,
        }
    }

    pub(crate) fn dial(&self, id: LinkId, peer: ServerId, parameters: &Parameters) -> Arc<Link> {
        assert!(
            id.0.is_multiple_of(2),
            "dialled links have even ids: {id:?}"
        );
        let link = Arc::new(Link::new(id, peer, parameters));
        let old = self.links.lock().insert(id, Arc::clone(&link));
        assert!(old.is_none(), "the id of a link is used twice: {id:?}");
        link
    }

    pub(crate) fn reporter(&self, link: Option<LinkId>) -> ProgressReporter {
        ProgressReporter {
            events: Arc::clone(&self.events),
            link: Arc::new(link.map(OnceLock::from).unwrap_or_default()),
            next_at: Instant::now(),
        }
    }

    pub(crate) fn opened(&self, link: &Link) {
        if link.live.load(Ordering::Acquire) {
            self.events.deliver(PeerEvent::LinkOpened { link: link.id });
        }
    }

    pub(crate) fn accept(&self, peer: ServerId, parameters: &Parameters) -> Arc<Link> {
        let id = LinkId(self.next_accepted.fetch_add(2, Ordering::Relaxed));
        let link = Arc::new(Link::new(id, peer, parameters));
        self.links.lock().insert(id, Arc::clone(&link));
        self.events
            .deliver(PeerEvent::LinkAccepted { link: id, peer });
        link
    }

    /// Delivers messages, once the receive budget has room for all of them.
    pub(crate) async fn receive(
        &self,
        link: &Link,
        messages: Vec<PeerMessage>,
    ) -> Result<(), LinkEnd> {
        let bytes = messages.iter().map(message_size::of).sum::<usize>();
        let bytes = u32::try_from(bytes.min(link.receive_bytes)).unwrap_or(u32::MAX);
        let budget = Arc::clone(&link.budget).acquire_many_owned(bytes);
        let budget = link.unless_ended(budget).await?;
        let mut budget = budget.map_err(|_| LinkEnd::broken())?;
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
        if !link.live.load(Ordering::Acquire) {
            return Err(LinkEnd::Closing);
        }
        self.events.deliver_all(events);
        Ok(())
    }

    /// Ends a link whose connection is lost.
    pub(crate) fn lose(&self, link: &Link) {
        link.queue.abandon();
        self.report_end(link);
        link.gone.cancel();
    }

    /// Ends a link and tells the peer why.
    pub(crate) fn give_up(&self, link: &Link, why: String) {
        link.queue.cut(why);
        self.report_end(link);
    }

    fn report_end(&self, link: &Link) {
        let known = self.links.lock().remove(&link.id).is_some();
        link.live.store(false, Ordering::Release);
        if known {
            self.events.deliver(PeerEvent::LinkClosed { link: link.id });
        }
    }

    /// The peer of a link.
    pub(crate) fn peer(&self, id: LinkId) -> Option<ServerId> {
        self.link(id).map(|link| link.peer)
    }

    /// The server at the other end of the last link that this server has dialled, if that's open.
    pub(crate) fn followed(&self) -> Option<ServerId> {
        let links = self.links.lock();
        let dialled = links.values().filter(|link| link.id.0.is_multiple_of(2));
        dialled.max_by_key(|link| link.id.0).map(|link| link.peer)
    }

    fn link(&self, id: LinkId) -> Option<Arc<Link>> {
        self.links.lock().get(&id).map(Arc::clone)
    }

    pub(crate) fn send(&self, id: LinkId, messages: Vec<PeerMessage>) {
        let Some(link) = self.link(id) else {
            return;
        };
        if !messages.iter().all(|message| self.fits(&link, message)) {
            return;
        }
        if let Err(PushError::Full(bytes)) = link.queue.push(messages) {
            // Only the links' own threads may report events.
            tracing::warn!(
                "server {} is too slow, {bytes} bytes are waiting for it: closing link {}",
                link.peer.0,
                id.0
            );
            link.cut("the send queue is full");
        }
    }

    pub(crate) fn send_bulk(&self, id: LinkId, message: PeerMessage) -> Result<(), LinkGone> {
        let link = self.link(id).ok_or(LinkGone)?;
        if !self.fits(&link, &message) {
            return Err(LinkGone);
        }
        let pushed = link.queue.push_bulk(message, self.bulk_timeout);
        self.close_if_stuck(&link, pushed)
    }

    pub(crate) fn has_space(&self, id: LinkId) -> Result<bool, LinkGone> {
        let link = self.link(id).ok_or(LinkGone)?;
        link.queue.has_space().ok_or(LinkGone)
    }

    /// Closes a link whose peer has stopped reading, so that it doesn't block the sender or hold
    /// its data.
    fn close_if_stuck(&self, link: &Link, result: Result<(), BulkError>) -> Result<(), LinkGone> {
        if result == Err(BulkError::Stuck) {
            tracing::warn!(
                "server {} has not received anything for {:?}: closing link {}",
                link.peer.0,
                self.bulk_timeout,
                link.id.0
            );
            link.cut("nothing is taken");
        }
        result.map_err(|_| LinkGone)
    }

    fn fits(&self, link: &Link, message: &PeerMessage) -> bool {
        let bytes = message_size::of(message);
        if bytes <= self.max_message_bytes {
            return true;
        }
        tracing::error!(
            "a message of {bytes} bytes for server {} exceeds the limit of {} bytes, closing link {}: \
             raise jute.maxbuffer on all servers",
            link.peer.0,
            self.max_message_bytes,
            link.id.0
        );
        link.cut("a message is too long");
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
    link.live.store(false, Ordering::Release);
    // Safety of order: the writer cancels `gone` when it has emptied a closed queue. A reader that
    // saw that first would reset the connection, and the peer could miss the last messages.
    link.closing.cancel();
    link.queue.close(why.to_owned());
}
