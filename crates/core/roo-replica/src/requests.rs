//! Limits for requests from learners to their leader.
//!
//! A learner sends at most half of what the leader accepts, and queues the rest until it receives
//! answers. The queue is bounded by the limits for the learner's clients.
//!
//! A learner can only exceed the leader's limit if it violates the protocol, or if its link breaks
//! repeatedly with many requests in transit. The leader then closes the link.

use alloc::collections::{BTreeMap, VecDeque};

use roo_proto::acl::Id;
use roo_proto::ids::ServerId;

use crate::peer_message::ToLeader;

/// The fixed memory charge for a request in bytes, excluding its body. It accounts for the queue
/// entry, the transaction and the log records.
pub(crate) const REQUEST_BYTES: usize = 256;

/// The memory in bytes that a request takes at the leader until it's answered.
pub(crate) fn request_size(message: &ToLeader) -> usize {
    match message {
        ToLeader::Request(request) => {
            let id_size = |id: &Id| id.scheme.len() + id.id.len() + size_of::<Id>();
            REQUEST_BYTES + request.body.len() + request.ids.iter().map(id_size).sum::<usize>()
        }
        ToLeader::Sync | ToLeader::ReadIndex { .. } | ToLeader::Revalidate { .. } => REQUEST_BYTES,
        // The leader doesn't queue these, or has another limit for them.
        ToLeader::Renew { .. }
        | ToLeader::Touched { .. }
        | ToLeader::WatchesEnded { .. }
        | ToLeader::Digest { .. }
        | ToLeader::DigestMismatch => 0,
    }
}

/// Whether there is room for a request. A single request always fits.
const fn fits(used: usize, bytes: usize, limit: usize) -> bool {
    used == 0 || used.saturating_add(bytes) <= limit
}

/// A learner's requests to its leader.
#[derive(Debug, Default)]
pub(crate) struct OutgoingRequests {
    /// The size of the unanswered requests.
    bytes: usize,
    /// Requests that haven't been sent yet, oldest first. All requests go through this queue, so
    /// that a request to resume a session can't overtake that session's earlier writes.
    queued: VecDeque<ToLeader>,
}

impl OutgoingRequests {
    /// Adds a request. [`OutgoingRequests::next`] returns it as soon as there is room.
    pub(crate) fn push(&mut self, message: ToLeader) {
        self.queued.push_back(message);
    }

    /// Returns the next request that can be sent.
    pub(crate) fn next(&mut self, limit: usize) -> Option<ToLeader> {
        let bytes = request_size(self.queued.front()?);
        if bytes > 0 && !fits(self.bytes, bytes, limit / 2) {
            return None;
        }
        self.bytes += bytes;
        self.queued.pop_front()
    }

    /// Notes that a request of this size has been answered.
    pub(crate) fn answered(&mut self, bytes: usize) {
        self.bytes = self.bytes.saturating_sub(bytes);
    }
}

/// The total size in bytes of each learner's unanswered requests, as tracked by the leader. It's
/// kept per server rather than per link, so that reconnecting doesn't bypass the limit.
#[derive(Debug, Default)]
pub(crate) struct UnansweredRequests(BTreeMap<ServerId, usize>);

impl UnansweredRequests {
    /// Adds a request. Returns false if there is no room for it.
    pub(crate) fn try_reserve(&mut self, learner: ServerId, bytes: usize, limit: usize) -> bool {
        let unanswered = self.0.entry(learner).or_insert(0);
        let fits = fits(*unanswered, bytes, limit);
        if fits {
            *unanswered += bytes;
        }
        fits
    }

    /// Notes that a request of this size has been answered.
    pub(crate) fn answered(&mut self, learner: ServerId, bytes: usize) {
        if let Some(unanswered) = self.0.get_mut(&learner) {
            *unanswered = unanswered.saturating_sub(bytes);
            if *unanswered == 0 {
                self.0.remove(&learner);
            }
        }
    }
}
