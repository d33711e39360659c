//! The send queue of a link, limited in bytes. Threads that must not block add messages without
//! waiting; bulk senders wait for room. A single task sends the messages in batches.

use std::collections::VecDeque;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use parking_lot::{Condvar, Mutex, MutexGuard};
use roo_replica::peer_message::PeerMessage;

use super::message_size;
use crate::limits::BATCH_BYTES;

/// How many messages an empty queue keeps room for. A learner that catches up needs many more.
const IDLE_CAPACITY: usize = 512;

pub(crate) struct SendQueue {
    limit: usize,
    bulk_limit: usize,
    state: Mutex<State>,
    drained: Condvar,
}

struct State {
    messages: VecDeque<PeerMessage>,
    bytes: usize,
    /// The number of batches that the writer has taken.
    taken: u64,
    end: QueueState,
    writer: Option<Waker>,
}

enum QueueState {
    Open,
    /// The queue accepts nothing more. Contains the reason for the peer.
    Closing(String),
    Gone,
}

/// What the writer takes from the queue.
#[derive(Debug)]
pub(crate) enum Batch {
    Messages(Vec<PeerMessage>),
    /// The reason for closing; `End` follows.
    Close(String),
    End,
}

/// Why bulk data was not accepted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum BulkError {
    Gone,
    /// The peer hasn't read anything for too long.
    Stuck,
}

/// Why a message was not accepted.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum PushError {
    Gone,
    /// The queue is full; contains the number of bytes in it.
    Full(usize),
}

impl SendQueue {
    pub(crate) fn new(limit: usize, bulk_limit: usize) -> Self {
        Self {
            limit,
            bulk_limit,
            state: Mutex::new(State {
                messages: VecDeque::new(),
                bytes: 0,
                taken: 0,
                end: QueueState::Open,
                writer: None,
            }),
            drained: Condvar::new(),
        }
    }

    /// Adds messages, until one doesn't fit.
    pub(crate) fn push(&self, messages: Vec<PeerMessage>) -> Result<(), PushError> {
        let mut state = self.state.lock();
        if !matches!(state.end, QueueState::Open) {
            return Err(PushError::Gone);
        }
        for message in messages {
            let bytes = message_size::of(&message);
            if state.bytes > 0 && state.bytes + bytes > self.limit {
                return Err(PushError::Full(state.bytes));
            }
            state.append(message, bytes);
        }
        wake_writer(state);
        Ok(())
    }

    /// Adds a message, after waiting for room.
    pub(crate) fn push_bulk(
        &self,
        message: PeerMessage,
        timeout: Duration,
    ) -> Result<(), BulkError> {
        let bytes = message_size::of(&message);
        let fits = |waiting: usize| waiting == 0 || waiting + bytes <= self.bulk_limit;
        let mut state = self.wait_until(fits, timeout)?;
        state.append(message, bytes);
        wake_writer(state);
        Ok(())
    }

    /// Whether the queue has room for bulk data; `None` if it accepts nothing more.
    pub(crate) fn has_space(&self) -> Option<bool> {
        let state = self.state.lock();
        matches!(state.end, QueueState::Open).then_some(state.bytes <= self.bulk_limit)
    }

    /// Waits until `fits` returns true, as long as the peer keeps reading.
    fn wait_until(
        &self,
        fits: impl Fn(usize) -> bool,
        timeout: Duration,
    ) -> Result<MutexGuard<'_, State>, BulkError> {
        let mut state = self.state.lock();
        while matches!(state.end, QueueState::Open) && !fits(state.bytes) {
            let taken = state.taken;
            let timed_out = self.drained.wait_for(&mut state, timeout).timed_out();
            if timed_out && state.taken == taken && !fits(state.bytes) {
                return Err(BulkError::Stuck);
            }
        }
        match state.end {
            QueueState::Open => Ok(state),
            QueueState::Closing(_) | QueueState::Gone => Err(BulkError::Gone),
        }
    }

    /// Accepts nothing more; the writer sends the remaining messages and then `reason`.
    pub(crate) fn close(&self, reason: String) {
        self.end(QueueState::Closing(reason), |_| {});
    }

    /// Like [`SendQueue::close`], but drops the remaining messages.
    pub(crate) fn cut(&self, reason: String) {
        self.end(QueueState::Closing(reason), State::clear);
    }

    /// Drops the remaining messages and ends the writer.
    pub(crate) fn abandon(&self) {
        self.end(QueueState::Gone, State::clear);
    }

    fn end(&self, end: QueueState, first: impl FnOnce(&mut State)) {
        let mut state = self.state.lock();
        first(&mut state);
        // Keep the first reason, even if the link is abandoned later.
        if matches!(state.end, QueueState::Open) {
            state.end = end;
        }
        wake_writer(state);
        self.drained.notify_all();
    }

    /// Takes the next messages: at least one, and up to [`BATCH_BYTES`].
    pub(crate) fn poll_batch(&self, context: &mut Context<'_>) -> Poll<Batch> {
        let mut state = self.state.lock();
        if state.messages.is_empty() {
            state.messages.shrink_to(IDLE_CAPACITY);
            return match std::mem::replace(&mut state.end, QueueState::Gone) {
                QueueState::Open => {
                    state.end = QueueState::Open;
                    state.writer = Some(context.waker().clone());
                    Poll::Pending
                }
                QueueState::Closing(reason) => Poll::Ready(Batch::Close(reason)),
                QueueState::Gone => Poll::Ready(Batch::End),
            };
        }
        let mut batch = Vec::new();
        let mut taken = 0;
        while let Some(message) = state.messages.front() {
            let bytes = message_size::of(message);
            if taken > 0 && taken + bytes > BATCH_BYTES {
                break;
            }
            taken += bytes;
            batch.extend(state.messages.pop_front());
        }
        state.bytes -= taken;
        state.taken += 1;
        drop(state);
        self.drained.notify_all();
        Poll::Ready(Batch::Messages(batch))
    }
}

impl State {
    fn append(&mut self, message: PeerMessage, bytes: usize) {
        self.messages.push_back(message);
        self.bytes += bytes;
    }

    fn clear(&mut self) {
        self.messages.clear();
        self.bytes = 0;
    }
}

/// Releases the lock first, because the writer needs it.
fn wake_writer(mut state: MutexGuard<'_, State>) {
    let writer = state.writer.take();
    drop(state);
    if let Some(writer) = writer {
        writer.wake();
    }
}
