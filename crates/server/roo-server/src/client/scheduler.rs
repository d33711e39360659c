//! Decides which connections an I/O thread serves in each round of its event loop. Each round has a
//! fixed budget for expensive work, its *slice*, which bounds the delay for cheap requests (ADR
//! 0046).
//!
//! Each ready connection gets a *light turn* for cheap requests, in order of arrival. If it needs
//! more, it's *deferred*, and later gets a *full turn*, which is charged to that round's slice.
//! While no connection is deferred, ready connections use the slice directly.

use std::collections::{BTreeSet, VecDeque};

use roo_base::limits;
use roo_proto::ids::Time;

/// Work of all full turns of a round, in units of about 10 ns.
const SLICE_WORK: usize = 50_000;

/// The half-life with which a connection's recorded work (its usage) decays.
const USAGE_HALF_LIFE_MS: u64 = 1000;

/// TLS handshakes that an I/O thread advances before it serves other clients: each takes about a
/// millisecond.
const HANDSHAKES_PER_ROUND: usize = 2;

/// The run queues of one I/O thread. They identify connections by their slot in the thread's table.
/// If a slot is reused, the new connection may get a harmless extra turn.
#[derive(Debug, Default)]
pub(crate) struct Scheduler {
    slots: Vec<SlotState>,
    woken: VecDeque<usize>,
    handshakes: VecDeque<usize>,
    /// The deferred connections as (ticket, slot). Tickets are sequence numbers, so the oldest is
    /// first.
    by_age: BTreeSet<(u64, usize)>,
    /// The deferred connections as (usage, ticket, slot), so the one with the least recent work is
    /// first.
    by_usage: BTreeSet<(usize, u64, usize)>,
    next_ticket: u64,
    /// Whether this round uses `by_age`. Rounds alternate between `by_usage`, which favours clients
    /// that cause little work, and `by_age`, which prevents starvation.
    serves_oldest: bool,
    /// Whether this round has no slice.
    is_paused: bool,
    /// The connections of this round.
    round: Vec<usize>,
    /// The work that is left of this round's slice.
    slice: usize,
    /// The number of half-lives of usage since the start.
    epoch: u64,
}

#[derive(Clone, Copy, Debug, Default)]
struct SlotState {
    is_woken: bool,
    is_handshaking: bool,
    is_deferred: bool,
    is_in_round: bool,
    /// The connection's recent work, decayed up to `epoch`.
    usage: usize,
    epoch: u64,
    /// The connection's (usage, ticket) when it was last deferred.
    rank: (usize, u64),
}

impl Scheduler {
    /// The state of a slot, with its usage up to date.
    fn state(&mut self, slot: usize) -> &mut SlotState {
        if self.slots.len() <= slot {
            self.slots.resize(slot + 1, SlotState::default());
        }
        let state = &mut self.slots[slot];
        if state.epoch != self.epoch {
            let halvings = u32::try_from(self.epoch - state.epoch).unwrap_or(u32::MAX);
            state.usage = state.usage.checked_shr(halvings).unwrap_or(0);
            state.epoch = self.epoch;
        }
        state
    }

    /// Queues a connection for a light turn, unless it's part of this round.
    pub(crate) fn wake(&mut self, slot: usize) {
        let state = self.state(slot);
        if !state.is_in_round && !std::mem::replace(&mut state.is_woken, true) {
            self.woken.push_back(slot);
        }
    }

    /// Queues a connection for the next step of its TLS handshake.
    pub(crate) fn wake_for_handshake(&mut self, slot: usize) {
        if !std::mem::replace(&mut self.state(slot).is_handshaking, true) {
            self.handshakes.push_back(slot);
        }
    }

    /// Queues a connection for a full turn.
    pub(crate) fn defer(&mut self, slot: usize) {
        let ticket = self.next_ticket;
        let state = self.state(slot);
        if !state.is_deferred {
            state.rank = (state.usage, ticket);
            self.next_ticket += 1;
            self.put_back(slot);
        }
    }

    /// Inserts a connection into the deferred queues with its existing rank, so that it keeps its
    /// position.
    pub(crate) fn put_back(&mut self, slot: usize) {
        let state = self.state(slot);
        state.is_deferred = true;
        let (usage, ticket) = state.rank;
        self.by_age.insert((ticket, slot));
        self.by_usage.insert((usage, ticket, slot));
    }

    /// Forgets the usage of a connection that is closed.
    pub(crate) fn forget(&mut self, slot: usize) {
        self.state(slot).usage = 0;
    }

    /// Whether no connection can get a turn now.
    #[must_use]
    pub(crate) fn is_idle(&self) -> bool {
        self.round.is_empty()
            && self.woken.is_empty()
            && self.handshakes.is_empty()
            && (self.is_paused || !self.has_deferred())
    }

    /// Whether a connection waits for a full turn.
    #[must_use]
    pub(crate) fn has_deferred(&self) -> bool {
        !self.by_age.is_empty()
    }

    /// Whether the queue for full turns is too long to clear within a few rounds.
    #[must_use]
    pub(crate) fn is_overloaded(&self) -> bool {
        self.by_age.len() > limits::ROUND_CONNECTIONS
    }

    /// Chooses the connections that are read in a round.
    pub(crate) fn begin_round(&mut self, now: Time) {
        self.epoch = self.epoch.max(now.0 / USAGE_HALF_LIFE_MS);
        self.slice = SLICE_WORK;
        self.is_paused = false;
        self.serves_oldest = !self.serves_oldest;
        self.admit(limits::ROUND_CONNECTIONS);
        for _ in 0..HANDSHAKES_PER_ROUND {
            if let Some(slot) = self.handshakes.pop_front() {
                self.state(slot).is_handshaking = false;
                self.add_to_round(slot);
            }
        }
    }

    /// Allows only light turns in the round that has just begun. The order of full turns stays as it is.
    pub(crate) const fn pause_full_turns(&mut self) {
        (self.slice, self.is_paused) = (0, true);
        self.serves_oldest = !self.serves_oldest;
    }

    /// Adds woken connections to the round until it has `max`.
    pub(crate) fn admit(&mut self, max: usize) {
        while self.round.len() < max
            && let Some(slot) = self.woken.pop_front()
        {
            self.state(slot).is_woken = false;
            self.add_to_round(slot);
        }
    }

    fn add_to_round(&mut self, slot: usize) {
        if !std::mem::replace(&mut self.state(slot).is_in_round, true) {
            self.round.push(slot);
        }
    }

    /// The connections of this round.
    #[must_use]
    pub(crate) fn round(&self) -> &[usize] {
        &self.round
    }

    /// The work that is left of the slice, if no deferred connection needs it.
    #[must_use]
    pub(crate) fn unused_budget(&self) -> Option<usize> {
        (self.slice > 0 && !self.has_deferred()).then_some(self.slice)
    }

    /// Adds the next deferred connection to the round. Returns (slot, work budget).
    pub(crate) fn next_full_turn(&mut self) -> Option<(usize, usize)> {
        if self.slice == 0 {
            return None;
        }
        let slot = if self.serves_oldest {
            self.by_age.first()?.1
        } else {
            self.by_usage.first()?.2
        };
        let state = self.state(slot);
        state.is_deferred = false;
        let (usage, ticket) = state.rank;
        self.by_age.remove(&(ticket, slot));
        self.by_usage.remove(&(usage, ticket, slot));
        self.add_to_round(slot);
        Some((slot, self.slice))
    }

    /// Adds the work of a turn to the connection's usage. With `is_full`, also subtracts it from
    /// the round's slice.
    pub(crate) fn charge(&mut self, slot: usize, work: usize, is_full: bool) {
        let state = self.state(slot);
        state.usage = state.usage.saturating_add(work);
        if is_full {
            self.slice = self.slice.saturating_sub(work);
        }
    }

    /// Ends the round, and returns its connections.
    pub(crate) fn end_round(&mut self) -> Vec<usize> {
        let round = std::mem::take(&mut self.round);
        for slot in &round {
            self.state(*slot).is_in_round = false;
        }
        round
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Ten such turns fill a slice.
    const COST: usize = SLICE_WORK / 10;

    /// Runs a round, and returns the order of service.
    fn round(scheduler: &mut Scheduler, now_ms: u64) -> Vec<usize> {
        scheduler.begin_round(Time(now_ms));
        while let Some((slot, _)) = scheduler.next_full_turn() {
            scheduler.charge(slot, COST, true);
        }
        scheduler.end_round()
    }

    /// Connections 1 to 1,000 are deferred, and each has had a turn before.
    fn storm() -> Scheduler {
        let mut scheduler = Scheduler::default();
        for slot in 1..=1000 {
            scheduler.charge(slot, COST, false);
            scheduler.defer(slot);
        }
        scheduler
    }

    #[test]
    fn a_light_turn_comes_first_and_a_round_has_one_slice() {
        let mut scheduler = storm();
        // Its past doesn't matter, and it may be deferred itself.
        scheduler.charge(900, 1000 * COST, false);
        scheduler.wake(900);
        assert_eq!(
            round(&mut scheduler, 0),
            [900, 1, 2, 3, 4, 5, 6, 7, 8, 9, 10]
        );
    }

    #[test]
    fn a_pause_allows_only_light_turns_and_keeps_the_order() {
        let mut scheduler = storm();
        scheduler.defer(2000);
        scheduler.wake(0);
        scheduler.begin_round(Time(0));
        scheduler.pause_full_turns();
        assert_eq!(scheduler.next_full_turn(), None);
        assert_eq!(scheduler.end_round(), [0]);
        assert!(scheduler.is_idle());
        assert_eq!(round(&mut scheduler, 1)[0], 1);
        assert_eq!(round(&mut scheduler, 1)[0], 2000);
    }

    #[test]
    fn modest_connections_overtake_and_old_usage_is_forgotten() {
        let mut scheduler = storm();
        scheduler.charge(0, 1000 * COST, false);
        let later = 20 * USAGE_HALF_LIFE_MS;
        round(&mut scheduler, later);
        scheduler.defer(0);
        assert_eq!(round(&mut scheduler, later)[..2], [0, 11]);
    }

    #[test]
    fn a_greedy_connection_does_not_starve() {
        let mut scheduler = storm();
        scheduler.charge(0, 1_000_000 * COST, false);
        scheduler.defer(0);
        let mut turns = 0;
        while let served = round(&mut scheduler, 0)
            && !served.contains(&0)
        {
            turns += served.len();
            assert!(turns <= 2000, "each is served twice at most");
            served.into_iter().for_each(|slot| scheduler.defer(slot));
        }
        assert!(turns >= 1000);
    }

    #[test]
    fn an_unfinished_request_keeps_its_place() {
        let mut scheduler = storm();
        for _ in 0..2 {
            scheduler.begin_round(Time(0));
            assert_eq!(scheduler.next_full_turn(), Some((1, SLICE_WORK)));
            scheduler.charge(1, SLICE_WORK, true);
            scheduler.put_back(1);
            assert_eq!(scheduler.end_round(), [1]);
        }
    }

    #[test]
    fn light_turns_and_handshakes_are_limited_separately() {
        let mut scheduler = Scheduler::default();
        (1000..2000).for_each(|slot| scheduler.wake_for_handshake(slot));
        (0..1000).for_each(|slot| scheduler.wake(slot));
        let handshakes = 1000..1000 + HANDSHAKES_PER_ROUND;
        let expected = (0..limits::ROUND_CONNECTIONS).chain(handshakes);
        assert_eq!(round(&mut scheduler, 0), expected.collect::<Vec<_>>());
    }
}
