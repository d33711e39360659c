//! Collects the messages to other servers and the storage jobs that the replica (the server's state
//! machine, which does no I/O) has requested, and decides when to release them.
//!
//! They are usually released at the end of each iteration of the replica loop. New proposals may be
//! held back briefly, so that more writes share their sync; see [`crate::group_commit`].

use std::time::Duration;

use roo_proto::ids::Zxid;
use roo_replica::peer_message::PeerMessage;
use roo_store::injected_bugs::{self, Bug};
use roo_zab::message::{LinkId, Message};

use crate::group_commit::{AdaptiveGroupCommit, Messages, can_hold, take_non_proposals};
use crate::worker::Job;

/// The replica's pending messages and jobs. `S` is the source of a snapshot, as in [`Job`].
#[derive(Debug)]
pub struct Outbox<S> {
    /// Grouped by link, so that a link wakes up once for all of its messages.
    pub messages: Messages,
    pub jobs: Vec<Job<S>>,
    group_commit: AdaptiveGroupCommit,
}

/// The decision to keep the proposals and the jobs in the [`Outbox`].
#[derive(Debug)]
pub struct Hold {
    /// The caller must call [`Outbox::hold`] again within this time.
    pub timeout: Duration,
    /// The messages that aren't proposals, which the caller must send now.
    pub other_messages: Messages,
}

impl<S> Default for Outbox<S> {
    fn default() -> Self {
        Self {
            messages: Vec::new(),
            jobs: Vec::new(),
            group_commit: AdaptiveGroupCommit::default(),
        }
    }
}

impl<S> Outbox<S> {
    pub fn push_message(&mut self, link: LinkId, message: PeerMessage) {
        if matches!(message, PeerMessage::Zab(Message::Durable { .. })) {
            self.group_commit.on_announcement(self.last_record());
        }
        match self.messages.iter_mut().find(|(to, _)| *to == link) {
            Some((_, queue)) => queue.push(message),
            None => self.messages.push((link, vec![message])),
        }
    }

    /// Records that all writes up to `applied` have been answered; see
    /// [`AdaptiveGroupCommit::on_commit`].
    pub fn on_commit(&mut self, applied: Zxid, max_delay: Duration, now: Duration) {
        self.group_commit
            .on_commit(applied, self.last_record(), max_delay, now);
    }

    /// Decides whether the proposals of a leader or standalone server wait for more writes. If not, the
    /// caller sends all messages, and then queues the jobs from [`Self::release_jobs`].
    ///
    /// `max_delay` is the duration of one sync. `now` is only called if proposals could wait.
    pub fn hold(&mut self, max_delay: Duration, now: impl FnOnce() -> Duration) -> Option<Hold> {
        if max_delay.is_zero() {
            return None;
        }
        let timeout = self
            .group_commit
            .delay(self.last_record()?, max_delay, now())?;
        let keeps_order = self.messages.iter().all(|(_, queue)| can_hold(queue))
            || injected_bugs::has(Bug::OvertakenProposals);
        (keeps_order && self.jobs.iter().all(Job::can_share_sync)).then(|| Hold {
            timeout,
            other_messages: take_non_proposals(&mut self.messages),
        })
    }

    /// Releases the pending jobs. The caller must drain the returned vector.
    pub fn release_jobs(&mut self) -> &mut Vec<Job<S>> {
        if let Some(last) = self.last_record() {
            self.group_commit.on_release(last);
        }
        &mut self.jobs
    }

    fn last_record(&self) -> Option<Zxid> {
        Some(self.jobs.iter().rev().find_map(Job::batch)?.last())
    }
}
