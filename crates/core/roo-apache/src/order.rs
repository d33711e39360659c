//! Answers an Apache learner's writes and syncs in the order of its requests.
//!
//! An Apache learner compares each commit and each answer to a sync with its oldest pending request
//! only. If the commit of a later write arrived before the answer to a sync, the learner would
//! never answer that write's client, nor any later write. Our leader may emit them in that order,
//! because it only answers a sync when it has applied the preceding writes. So the commit is held
//! back here.

use alloc::collections::VecDeque;

use roo_proto::ids::{SessionId, Zxid};
use roo_zab::{Message, Proposal};

/// What identifies a request: its session and cxid.
pub(super) type RequestId = (SessionId, i32);

/// A learner's pending requests, and the commits that are held back.
#[derive(Clone, Debug, Default)]
pub(super) struct ReplyOrder {
    /// The learner's writes that aren't committed, each with the number of syncs before it.
    writes: VecDeque<(RequestId, u64)>,
    /// How many syncs the learner has sent on this link.
    syncs: u64,
    /// How many of the learner's syncs have been answered.
    answered_syncs: u64,
    /// The proposals that aren't committed.
    proposals: VecDeque<(Zxid, Option<RequestId>)>,
    /// The commits that haven't been sent.
    commits: VecDeque<(Message, Option<RequestId>)>,
}

impl ReplyOrder {
    /// The learner has sent a sync.
    pub(super) const fn on_sync_request(&mut self) {
        self.syncs += 1;
    }

    /// The learner has sent a write.
    pub(super) fn on_write_request(&mut self, request: RequestId) {
        self.writes.push_back((request, self.syncs));
    }

    /// A sync is being answered.
    pub(super) const fn on_sync_answered(&mut self) {
        self.answered_syncs += 1;
    }

    /// A proposal is being sent.
    pub(super) fn on_proposal(&mut self, proposal: &Proposal) {
        let request = request_id_of(proposal);
        self.proposals.push_back((proposal.zxid, request));
    }

    /// Queues a COMMIT, or an INFORM for an observer. [`ReplyOrder::next_commit`] returns it when
    /// it may be sent.
    pub(super) fn queue_commit(&mut self, message: Message) {
        let request = if let Message::Inform(proposal)
        | Message::InformAndActivate { proposal, .. } = &message
        {
            request_id_of(proposal)
        } else if let Message::Commit { zxid } | Message::CommitAndActivate { zxid, .. } = &message
        {
            self.take_committed(*zxid)
        } else {
            None
        };
        self.commits.push_back((message, request));
    }

    /// Forgets the proposals up to `zxid`, and returns the request that caused the one at `zxid`.
    fn take_committed(&mut self, zxid: Zxid) -> Option<RequestId> {
        while let Some((proposed, request)) = self.proposals.front().copied()
            && proposed <= zxid
        {
            self.proposals.pop_front();
            if proposed == zxid {
                return request;
            }
        }
        None
    }

    /// The next commit, unless a sync must be answered before it.
    pub(super) fn next_commit(&mut self) -> Option<Message> {
        let (_, request) = self.commits.front()?;
        if let Some((write, syncs)) = self.writes.front()
            && *request == Some(*write)
        {
            if *syncs > self.answered_syncs {
                return None;
            }
            self.writes.pop_front();
        }
        self.commits.pop_front().map(|(message, _)| message)
    }
}

/// The request that caused a proposal. A transaction begins with that request's session and cxid.
fn request_id_of(proposal: &Proposal) -> Option<RequestId> {
    let (session, rest) = proposal.txn.split_first_chunk()?;
    let cxid = rest.first_chunk()?;
    let session = SessionId(i64::from_be_bytes(*session));
    Some((session, i32::from_be_bytes(*cxid)))
}
