//! The send queue of a link between a learner and its leader, limited in bytes. Threads that must
//! not block add messages without waiting; senders of bulk data, such as snapshots, wait for room.
//! A single task, the writer, sends the messages in batches.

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
    max_bytes: usize,
    max_bulk_bytes: usize,
    state: Mutex<State>,
    drained: Condvar,
}

struct State {
    messages: VecDeque<PeerMessage>,
    bytes: usize,
    /// The number of batches that the writer has taken.
    batches_taken: u64,
    /// Whether the writer must send a batch, even an empty one.
    is_keep_alive_due: bool,
    status: QueueState,
    writer: Option<Waker>,
    /// See [`SendQueue::on_space`].
    on_space: Option<Box<dyn FnOnce() + Send>>,
}

enum QueueState {
    Open,
    /// The queue accepts nothing more. Contains the reason for closing, which is sent to the peer.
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
    Stalled,
}

/// Why a message was not accepted.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum PushError {
    Gone,
    /// The queue is full; contains the number of bytes in it.
    Full(usize),
}

impl SendQueue {
    pub(crate) fn new(max_bytes: usize, max_bulk_bytes: usize) -> Self {
        Self {
            max_bytes,
            max_bulk_bytes,
            state: Mutex::new(State {
                messages: VecDeque::new(),
                bytes: 0,
                batches_taken: 0,
                is_keep_alive_due: false,
                status: QueueState::Open,
                writer: None,
                on_space: None,
            }),
            drained: Condvar::new(),
        }
    }

    /// Adds messages, until one doesn't fit.
    pub(crate) fn push(&self, messages: Vec<PeerMessage>) -> Result<(), PushError> {
        let mut state = self.state.lock();
        if !matches!(state.status, QueueState::Open) {
            return Err(PushError::Gone);
        }
        for message in messages {
            let bytes = message_size::of(&message);
            if state.bytes > 0 && state.bytes + bytes > self.max_bytes {
                return Err(PushError::Full(state.bytes));
            }
            state.append(message, bytes);
        }
        wake_writer(state);
        Ok(())
    }

    /// Makes the writer send an empty batch, unless there are messages.
    pub(crate) fn keep_alive(&self) {
        let mut state = self.state.lock();
        state.is_keep_alive_due = true;
        wake_writer(state);
    }

    /// Adds a message, after waiting for room.
    pub(crate) fn push_bulk(
        &self,
        message: PeerMessage,
        timeout: Duration,
    ) -> Result<(), BulkError> {
        let bytes = message_size::of(&message);
        let fits =
            |queued_bytes: usize| queued_bytes == 0 || queued_bytes + bytes <= self.max_bulk_bytes;
        let mut state = self.wait_until(fits, timeout)?;
        state.append(message, bytes);
        wake_writer(state);
        Ok(())
    }

    /// Whether the queue has room for bulk data; `None` if it accepts nothing more.
    pub(crate) fn has_space(&self) -> Option<bool> {
        let state = self.state.lock();
        matches!(state.status, QueueState::Open).then_some(state.bytes <= self.max_bulk_bytes)
    }

    /// Calls `notify` as soon as the queue has room for bulk data. It replaces an earlier callback.
    pub(crate) fn on_space(&self, notify: Box<dyn FnOnce() + Send>) {
        let mut state = self.state.lock();
        state.on_space = Some(notify);
        self.notify_if_space(state);
    }

    fn notify_if_space(&self, mut state: MutexGuard<'_, State>) {
        if state.bytes <= self.max_bulk_bytes
            && let Some(notify) = state.on_space.take()
        {
            drop(state);
            notify();
        }
    }

    /// Waits until `fits` accepts the number of queued bytes. Fails if the queue is closed, or if
    /// the writer takes nothing for `timeout`.
    fn wait_until(
        &self,
        fits: impl Fn(usize) -> bool,
        timeout: Duration,
    ) -> Result<MutexGuard<'_, State>, BulkError> {
        let mut state = self.state.lock();
        while matches!(state.status, QueueState::Open) && !fits(state.bytes) {
            let taken = state.batches_taken;
            let timed_out = self.drained.wait_for(&mut state, timeout).timed_out();
            if timed_out && state.batches_taken == taken && !fits(state.bytes) {
                return Err(BulkError::Stalled);
            }
        }
        match state.status {
            QueueState::Open => Ok(state),
            QueueState::Closing(_) | QueueState::Gone => Err(BulkError::Gone),
        }
    }

    /// Accepts nothing more; the writer sends the remaining messages and then `reason`.
    pub(crate) fn close(&self, reason: String) {
        self.end(QueueState::Closing(reason), |_| {});
    }

    /// Like [`SendQueue::close`], but drops the remaining messages.
    pub(crate) fn discard_and_close(&self, reason: String) {
        self.end(QueueState::Closing(reason), State::clear);
    }

    /// Drops the remaining messages and ends the writer.
    pub(crate) fn abandon(&self) {
        self.end(QueueState::Gone, State::clear);
    }

    fn end(&self, end: QueueState, cleanup: impl FnOnce(&mut State)) {
        let mut state = self.state.lock();
        cleanup(&mut state);
        // Keep the first reason, even if the link is abandoned later.
        if matches!(state.status, QueueState::Open) {
            state.status = end;
        }
        wake_writer(state);
        self.drained.notify_all();
    }

    /// Takes the next messages: at least one, and up to [`BATCH_BYTES`].
    pub(crate) fn poll_batch(&self, context: &mut Context<'_>) -> Poll<Batch> {
        let mut state = self.state.lock();
        if !std::mem::take(&mut state.is_keep_alive_due) && state.messages.is_empty() {
            state.messages.shrink_to(IDLE_CAPACITY);
            return match std::mem::replace(&mut state.status, QueueState::Gone) {
                QueueState::Open => {
                    state.status = QueueState::Open;
                    state.writer = Some(context.waker().clone());
                    Poll::Pending
                }
                QueueState::Closing(reason) => Poll::Ready(Batch::Close(reason)),
                QueueState::Gone => Poll::Ready(Batch::End),
            };
        }
        let mut batch = Vec::with_capacity(state.messages.len().min(IDLE_CAPACITY));
        let mut taken = 0;
        while let Some(message) = state.messages.front() {
            let bytes = message_size::of(message);
            if taken > 0 && taken + bytes > BATCH_BYTES {
                break;
            }
            taken += bytes;
            if let Some(message) = state.messages.pop_front() {
                batch.push(message);
            }
        }
        state.bytes -= taken;
        state.batches_taken += 1;
        self.notify_if_space(state);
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

/// Wakes the writer task. Releases the lock first, because the writer needs it.
fn wake_writer(mut state: MutexGuard<'_, State>) {
    let writer = state.writer.take();
    drop(state);
    if let Some(writer) = writer {
        writer.wake();
    }
}
