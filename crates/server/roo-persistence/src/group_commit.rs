//! Adaptive group commit: holds back new proposals briefly, so that the writes of synchronous
//! clients (which wait for each reply) share one disk sync (ADR 0047).
//!
//! Without this, those clients split into two alternating groups: while one group's writes are
//! synced, the other's arrive, and have to wait for two syncs. The leader holds the proposals back
//! from its followers as well as from its own log, so that all servers sync the same batch.

use std::time::Duration;

use roo_proto::ids::Zxid;
use roo_replica::peer_message::PeerMessage;
use roo_zab::message::{LinkId, Message};

/// The maximum of `credit`, a score of how well waiting works. A wait earns one point if all
/// answered clients send their next write in time, and costs two otherwise. When the points run
/// out, waiting is paused.
const MAX_CREDIT: u32 = 8;

/// The first pause lasts for this many commits, and each further one twice as long, up to the
/// maximum.
const FIRST_PAUSE: u32 = 8;
const MAX_PAUSE: u32 = 512;

/// A batch of at least this many proposals is released at once. Holding it back would leave the
/// disk idle while the CPU works.
const FULL_GROUP: i64 = 100;

/// Decides how long proposals are held back. It counts proposals by subtracting their zxids. Moments, such
/// as `now`, are durations since a fixed point of a monotonic clock.
#[derive(Debug, Default)]
pub struct AdaptiveGroupCommit {
    applied: Zxid,
    /// The last proposal that has been released to the log and the followers.
    released: Zxid,
    /// The zxid that proposals will reach if every client that just got a reply sends another
    /// write, and the deadline for those writes.
    expected: Option<(Zxid, Duration)>,
    /// The last proposal at the time when the leader announced that its log is durable. From then
    /// on, followers can reply to their clients, whose next writes may arrive before the leader
    /// itself commits. `expected` is counted from here, so that the leader doesn't wait for writes
    /// that it already has.
    before_announcement: Option<Zxid>,
    /// Since when proposals have been held back.
    held_since: Option<Duration>,
    credit: u32,
    /// The number of commits until proposals may be held back again.
    pause_left: u32,
    /// The length of the latest pause, in commits.
    pause_length: u32,
}

impl AdaptiveGroupCommit {
    /// Records that all writes up to `applied` have been answered. `held` is the last proposal that
    /// is being held back, if any. `max_delay` is how long to wait for the answered clients' next
    /// writes: the duration of one sync.
    pub fn on_commit(
        &mut self,
        applied: Zxid,
        held: Option<Zxid>,
        max_delay: Duration,
        now: Duration,
    ) {
        let before = std::mem::replace(&mut self.applied, applied);
        if applied <= before {
            return;
        }
        self.pause_left = self.pause_left.saturating_sub(1);
        let held = self.before_announcement.take().or(held);
        let proposed = held.unwrap_or(applied).max(self.released).max(applied);
        let from = self.expected.map_or(proposed, |(zxid, _)| zxid);
        let answered = applied.0.saturating_sub(before.0);
        self.expected = Some((Zxid(from.0.saturating_add(answered)), now + max_delay));
    }

    /// Records that the leader has sent [`Message::Durable`], which lets followers reply to their
    /// clients. `held` is the last proposal that is being held back, if any.
    pub fn on_announcement(&mut self, held: Option<Zxid>) {
        self.before_announcement
            .get_or_insert(held.unwrap_or(self.released));
    }

    /// How much longer the proposals up to `held` should wait. The total is at most three times
    /// `max_delay`, even if nothing is committed.
    pub fn delay(&mut self, held: Zxid, max_delay: Duration, now: Duration) -> Option<Duration> {
        let is_full = held.0.saturating_sub(self.released.0) >= FULL_GROUP;
        if self.pause_left > 0 || max_delay.is_zero() || is_full {
            return None;
        }
        let mut until = self.held_since.unwrap_or(now) + 3 * max_delay;
        // While earlier proposals are uncommitted, the disks are busy, so holding back new ones
        // costs nothing. Otherwise, wait only for the expected writes.
        if self.released <= self.applied {
            let (expected, deadline) = self.expected?;
            if held >= expected {
                self.record_outcome(true);
                return None;
            }
            until = until.min(deadline);
        }
        if now >= until {
            self.record_outcome(false);
            return None;
        }
        self.held_since.get_or_insert(now);
        Some(until - now)
    }

    fn record_outcome(&mut self, has_helped: bool) {
        if self.held_since.take().is_none() {
            return;
        }
        if has_helped {
            self.credit = (self.credit + 1).min(MAX_CREDIT);
            if self.credit == MAX_CREDIT {
                self.pause_length = 0;
            }
        } else if let Some(credit) = self.credit.checked_sub(2) {
            self.credit = credit;
        } else {
            self.pause_length = (2 * self.pause_length).clamp(FIRST_PAUSE, MAX_PAUSE);
            self.pause_left = self.pause_length;
        }
    }

    /// Records that the proposals up to `zxid` have been released to the log and the followers.
    pub const fn on_release(&mut self, zxid: Zxid) {
        self.released = zxid;
        self.expected = None;
        self.held_since = None;
    }
}

/// The outgoing messages of one iteration of the replica loop, for each link.
pub type Messages = Vec<(LinkId, Vec<PeerMessage>)>;

/// Whether the proposals in `messages` can be held back while the other messages are sent. Only
/// commits of earlier proposals may overtake them: to a learner, that looks as if the writes had
/// reached the leader a little later.
#[must_use]
pub fn can_hold(messages: &[PeerMessage]) -> bool {
    let mut first = None;
    messages.iter().all(|message| match (message, first) {
        (PeerMessage::Zab(Message::Proposal(batch)), _) => {
            first.get_or_insert(batch.first());
            true
        }
        (_, None) => true,
        (PeerMessage::Zab(Message::Commit { zxid } | Message::Durable { zxid }), Some(first)) => {
            *zxid < first
        }
        (_, Some(_)) => false,
    })
}

/// Removes and returns all messages other than proposals.
pub fn take_non_proposals(messages: &mut Messages) -> Messages {
    let is_other = |it: &mut PeerMessage| !matches!(it, PeerMessage::Zab(Message::Proposal(_)));
    let mut others = Messages::new();
    for (link, queue) in messages {
        others.push((*link, queue.extract_if(.., is_other).collect()));
    }
    others
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use roo_replica::peer_message::ToLearner;
    use roo_zab::Proposal;

    use super::*;

    const SYNC: Duration = Duration::from_millis(2);
    const STEP: Duration = Duration::from_micros(50);

    /// Simulates a disk and clients for 100,000 steps, and returns the sorted latencies. `due` has
    /// the step of each client's first write. `next(sent, answered)` returns the step of its next
    /// write.
    fn latencies(
        max_delay: Duration,
        mut due: Vec<u32>,
        mut next: impl FnMut(u32, u32) -> u32,
    ) -> Vec<u32> {
        let (mut group_commit, start) = (AdaptiveGroupCommit::default(), Duration::ZERO);
        let (mut writes, mut latencies) = (Vec::new(), Vec::new());
        let zxid = |count: usize| Zxid(i64::try_from(count).unwrap());
        let (mut released, mut sync) = (0, None);
        for step in 0..100_000 {
            let now = start + STEP * step;
            writes.extend(due.extract_if(.., |at| *at <= step));
            let held = (writes.len() > released).then(|| zxid(writes.len()));
            if let Some((upto, _)) = sync.take_if(|(_, end)| *end == step) {
                for at in &writes[latencies.len()..upto] {
                    latencies.push(step - at);
                    due.push(next(*at, step).max(step + 1));
                }
                group_commit.on_commit(zxid(upto), held, max_delay, now);
            }
            if let Some(held) = held
                && group_commit.delay(held, max_delay, now).is_none()
            {
                group_commit.on_release(held);
                released = writes.len();
            }
            if sync.is_none() && released > latencies.len() {
                sync = Some((released, step + 40));
            }
        }
        latencies.sort_unstable();
        latencies
    }

    #[test]
    fn clients_that_wait_for_their_replies_share_a_sync() {
        for (clients, median_without, most) in [(1, 40, 40), (8, 70, 46), (50, 70, 46)] {
            let median = |max_delay| {
                let mut count = 0;
                let all = latencies(max_delay, (0..clients).collect(), |_, now| {
                    count += 1;
                    now + 2 + count % 5
                });
                all[all.len() / 2]
            };
            assert!(median(Duration::ZERO) >= median_without);
            assert!(median(SYNC) <= most, "{clients}: {}", median(SYNC));
        }
    }

    #[test]
    fn writes_at_random_times_hardly_pay_for_it() {
        for interval in [200, 800, 2000, 8000] {
            let mean = |max_delay| {
                let mut random = 1_u32;
                let first = (0..20).map(|client| client * interval / 20).collect();
                let all = latencies(max_delay, first, |due, _| {
                    random = random.wrapping_mul(1_664_525).wrapping_add(1_013_904_223);
                    due + 130 + (random >> 8) % (2 * interval)
                });
                f64::from(all.iter().sum::<u32>()) / all.len() as f64
            };
            let ratio = mean(SYNC) / mean(Duration::ZERO);
            assert!(ratio < 1.03, "{interval}: {ratio}");
        }
    }

    #[test]
    fn proposals_are_passed_on_even_if_nothing_is_committed() {
        let (mut group_commit, now) = (AdaptiveGroupCommit::default(), Duration::ZERO);
        group_commit.on_release(Zxid(1));
        assert_eq!(group_commit.delay(Zxid(2), SYNC, now), Some(3 * SYNC));
        assert_eq!(group_commit.delay(Zxid(3), SYNC, now + 3 * SYNC), None);
    }

    #[test]
    fn a_followers_client_that_returns_before_the_commit_is_not_waited_for() {
        let (mut group_commit, now) = (AdaptiveGroupCommit::default(), Duration::ZERO);
        group_commit.on_release(Zxid(1));
        group_commit.on_announcement(None);
        group_commit.on_commit(Zxid(1), Some(Zxid(2)), SYNC, now);
        assert_eq!(group_commit.delay(Zxid(2), SYNC, now), None);
    }

    #[test]
    fn deep_pipelines_keep_the_disk_busy() {
        let (mut group_commit, now) = (AdaptiveGroupCommit::default(), Duration::ZERO);
        group_commit.on_release(Zxid(500));
        assert_eq!(group_commit.delay(Zxid(1000), SYNC, now), None);
        group_commit.on_release(Zxid(1000));
        group_commit.on_commit(Zxid(1000), None, SYNC, now);
        assert_eq!(group_commit.delay(Zxid(1500), SYNC, now), None);
    }

    #[test]
    fn only_commits_of_earlier_proposals_overtake() {
        let proposal = PeerMessage::Zab(Message::Proposal(
            Proposal {
                zxid: Zxid(5),
                txn: Bytes::new(),
                ensemble: None,
            }
            .into(),
        ));
        let commit = |zxid| PeerMessage::Zab(Message::Commit { zxid: Zxid(zxid) });
        let other = PeerMessage::ToLearner(ToLearner::SyncDone);
        assert!(can_hold(&[other.clone(), proposal.clone(), commit(4)]));
        assert!(!can_hold(&[proposal.clone(), commit(5)]));
        assert!(!can_hold(&[proposal, other]));
    }
}
