//! Batches linearizable reads into numbered rounds that share one read-index request.
//!
//! The read index is the last zxid that may be committed; a read is served once the local state has
//! reached it. One round is open at a time. Reads that arrive meanwhile join the next round,
//! because the open one's index may miss a write that completed before they arrived.

use alloc::collections::VecDeque;
use alloc::vec::Vec;

use roo_proto::ids::{ServerId, Zxid};
use roo_state::state::State;
use roo_zab::message::LinkId;

use crate::effect::Effect;
use crate::event::ReadIndexRequest;

/// A round number that is never answered, for reads that wait until there is a leader.
pub(crate) const NO_LEADER_ROUND: u64 = u64::MAX;

/// The origin of a read-index request.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Requester {
    /// This server's own reads, and their round.
    Round(u64),
    /// A learner, and its number for the request.
    Learner {
        link: LinkId,
        peer: ServerId,
        id: u64,
    },
}

/// The rounds of this server's own reads.
#[derive(Debug)]
pub(crate) struct Rounds {
    /// The last round for which a read index was requested. New reads belong to the next one.
    pub(crate) requested: u64,
    /// The last round for which the leader has returned a read index.
    ///
    /// Invariant: equals `requested`, or is one less. On a learner this depends on the leader's
    /// messages, so it's only asserted on a leader.
    pub(crate) answered: u64,
    /// The highest read index that the leader has returned.
    index: Zxid,
    /// Whether reads are waiting for the next round.
    pub(crate) waiting: bool,
    /// Read-index requests from I/O threads, each with its round.
    pub(crate) thread_requests: VecDeque<(u64, ReadIndexRequest)>,
}

impl Rounds {
    pub(crate) const fn new() -> Self {
        Self {
            requested: 0,
            answered: 0,
            index: Zxid::ZERO,
            waiting: false,
            thread_requests: VecDeque::new(),
        }
    }

    /// Resets the rounds when the leader is lost. The I/O threads' requests wait for the next
    /// leader.
    pub(crate) fn suspend(&mut self) {
        let mut thread_requests = core::mem::take(&mut self.thread_requests);
        thread_requests
            .iter_mut()
            .for_each(|(round, _)| *round = NO_LEADER_ROUND);
        *self = Self {
            thread_requests,
            ..Self::new()
        };
    }

    /// Returns the round for a new read, and whether to begin it now.
    pub(crate) const fn join(&mut self) -> (u64, bool) {
        self.waiting = true;
        (self.requested + 1, self.requested == self.answered)
    }

    /// Starts the next round with all waiting reads, and returns its number.
    pub(crate) const fn begin(&mut self) -> u64 {
        self.requested += 1;
        self.waiting = false;
        self.requested
    }

    /// Stores the leader's answer. Returns whether reads are waiting for the next round.
    pub(crate) fn answer(&mut self, round: u64, index: Zxid) -> bool {
        self.answered = self.answered.max(round);
        self.index = self.index.max(index);
        self.waiting
    }

    /// Whether the leader has answered this round.
    pub(crate) const fn is_answered(&self, round: u64) -> bool {
        round <= self.answered
    }

    /// Whether the state has reached the read index.
    pub(crate) fn is_index_applied(&self, state: &State) -> bool {
        self.index <= state.last_zxid()
    }

    /// Tells the I/O threads which of their requests are confirmed. Their reads aren't ordered by
    /// the replica's request queue, so even a leader must first apply everything that was committed
    /// when they sent the request.
    pub(crate) fn confirm_thread_requests(&mut self, state: &State, effects: &mut Vec<Effect>) {
        if self.thread_requests.is_empty() || !self.is_index_applied(state) {
            return;
        }
        let answered = self.answered;
        while let Some((_, request)) = self
            .thread_requests
            .pop_front_if(|(round, _)| *round <= answered)
        {
            effects.push(Effect::ReadIndexConfirmed(request));
        }
    }
}
