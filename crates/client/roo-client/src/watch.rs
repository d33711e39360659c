//! Watches: futures for one event, and streams of events.

use std::future::Future;
use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll};

use futures_core::Stream;
use tokio::sync::{mpsc, oneshot};

use crate::event::{
    BufferedEvent, EventMemory, EventSender, HeldEvent, WatchEnd, WatchEvent, Watcher,
};
use crate::hub::WeakCommands;
use crate::session::{Event, WatcherId};

/// A one-shot watch: a future that resolves to its event. It survives reconnects, and then also
/// reports a change made while the client was disconnected. Dropping it removes the watch.
#[derive(Debug)]
#[must_use = "dropping a watch removes it"]
pub struct OneshotWatch {
    id: WatcherId,
    event: oneshot::Receiver<Result<WatchEvent, WatchEnd>>,
    commands: WeakCommands,
}

impl OneshotWatch {
    pub(crate) fn new(id: WatcherId, commands: WeakCommands) -> (Self, Watcher) {
        let (sender, event) = oneshot::channel();
        let watch = Self {
            id,
            event,
            commands,
        };
        (watch, Watcher::One(sender))
    }

    pub(crate) const fn id(&self) -> WatcherId {
        self.id
    }
}

impl Future for OneshotWatch {
    type Output = Result<WatchEvent, WatchEnd>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        if self.event.is_terminated() {
            return Poll::Ready(Err(WatchEnd::Closed));
        }
        Pin::new(&mut self.event)
            .poll(cx)
            .map(|fired| fired.unwrap_or(Err(WatchEnd::Closed)))
    }
}

impl Drop for OneshotWatch {
    fn drop(&mut self) {
        let is_pending = !self.event.is_terminated()
            && matches!(
                self.event.try_recv(),
                Err(oneshot::error::TryRecvError::Empty)
            );
        if is_pending {
            self.commands.send_event(Event::Unwatch(self.id));
        }
    }
}

/// The events of a persistent watch, as a `Stream` or with [`WatchStream::next`]. It survives
/// reconnects and reports each as [`crate::EventKind::Gap`]. Dropping it removes the watch.
#[derive(Debug)]
#[must_use = "dropping a watch removes it"]
pub struct WatchStream {
    id: WatcherId,
    events: mpsc::Receiver<BufferedEvent>,
    end: Arc<OnceLock<WatchEnd>>,
    commands: WeakCommands,
}

impl WatchStream {
    pub(crate) fn new(
        id: WatcherId,
        (buffer_max, memory): (usize, Option<EventMemory>),
        commands: WeakCommands,
    ) -> (Self, Watcher) {
        let (sender, events) = mpsc::channel(buffer_max.max(1));
        let end = Arc::new(OnceLock::new());
        let watcher = Watcher::Stream {
            events: EventSender { sender, memory },
            end: Arc::clone(&end),
        };
        let stream = Self {
            id,
            events,
            end,
            commands,
        };
        (stream, watcher)
    }

    pub(crate) const fn id(&self) -> WatcherId {
        self.id
    }

    /// Returns the next event, or `None` after the last one; [`WatchStream::end`] then says why.
    /// This method is cancel-safe.
    pub async fn next(&mut self) -> Option<WatchEvent> {
        self.events.recv().await.map(|(event, _)| event)
    }

    /// Like [`WatchStream::next`], but also returns the event's reservation in the memory budget
    /// [`crate::Options::with_event_memory`]. Keep the reservation for as long as you keep the event.
    #[doc(hidden)]
    #[cfg(feature = "internals")]
    pub async fn next_held(&mut self) -> Option<(WatchEvent, Option<HeldEvent>)> {
        self.events.recv().await
    }

    /// Returns the next event if one is buffered.
    pub fn try_next(&mut self) -> Option<WatchEvent> {
        self.events.try_recv().ok().map(|(event, _)| event)
    }

    /// Why the stream has ended, or will end after its buffered events; `None` while the watch is
    /// active.
    #[must_use]
    pub fn end(&self) -> Option<WatchEnd> {
        match self.end.get() {
            Some(end) => Some(*end),
            None => self.events.is_closed().then_some(WatchEnd::Closed),
        }
    }
}

impl Stream for WatchStream {
    type Item = WatchEvent;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<WatchEvent>> {
        let next = self.events.poll_recv(cx);
        next.map(|next| next.map(|(event, _)| event))
    }
}

impl Drop for WatchStream {
    fn drop(&mut self) {
        if self.end().is_none() {
            self.commands.send_event(Event::Unwatch(self.id));
        }
    }
}
