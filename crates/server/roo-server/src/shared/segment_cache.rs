//! Passes saved segments of the change buffer from the thread that reads them to the I/O threads, which
//! must not wait for the disk.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use parking_lot::{Condvar, Mutex};
use roo_state::change_buffer::{Parts, Segment};

/// No further segment is loaded while those that nobody has read yet take this much memory.
const MAX_BYTES: usize = 2 << 20;

/// Readers ask again, so further requests are simply dropped.
const MAX_REQUESTS: usize = 64;

/// How long a segment stays, unless it has been read and its memory is needed.
const LIFETIME: Duration = Duration::from_millis(250);

struct Loaded {
    segment: Segment,
    parts: Parts,
    at: Instant,
    was_read: bool,
}

#[derive(Default)]
struct Queues {
    requests: VecDeque<(Segment, Parts)>,
    loaded: Vec<Loaded>,
    is_woken: bool,
}

impl Queues {
    fn find(&mut self, wanted: &Segment, parts: Parts) -> Option<&mut Loaded> {
        self.loaded
            .iter_mut()
            .find(|it| it.segment.location == wanted.location && it.parts >= parts)
    }

    fn is_full(&self) -> bool {
        let bytes = |Loaded { segment, .. }: &Loaded| {
            segment.events.as_ref().map_or(0, |it| it.memory())
                + segment.contents.as_ref().map_or(0, |it| it.len())
        };
        self.loaded.iter().map(bytes).sum::<usize>() >= MAX_BYTES
    }
}

#[derive(Default)]
pub(crate) struct SegmentCache {
    queues: Mutex<Queues>,
    woken: Condvar,
}

impl SegmentCache {
    /// A [`roo_state::change_buffer::SegmentLoader`].
    pub(crate) fn load(&self, wanted: &Segment, parts: Parts) -> Option<Segment> {
        let mut queues = self.queues.lock();
        let found = queues.find(wanted, parts).map(|it| {
            it.was_read = true;
            it.segment.clone()
        });
        let is_requested = queues
            .requests
            .iter()
            .any(|it| (it.0.location, it.1) == (wanted.location, parts));
        if found.is_none() && !is_requested && queues.requests.len() < MAX_REQUESTS {
            queues.requests.push_back((wanted.clone(), parts));
        }
        drop(queues);
        self.wake();
        found
    }

    /// The next segment to load, if there is room for it.
    pub(crate) fn next_request(&self) -> Option<(Segment, Parts)> {
        let mut queues = self.queues.lock();
        queues.loaded.retain(|it| it.at.elapsed() < LIFETIME);
        while queues.is_full() {
            let oldest = queues.loaded.iter().position(|it| it.was_read)?;
            queues.loaded.remove(oldest);
        }
        loop {
            let (segment, parts) = queues.requests.pop_front()?;
            if queues.find(&segment, parts).is_none() {
                return Some((segment, parts));
            }
        }
    }

    pub(crate) fn insert(&self, segment: Segment, parts: Parts) {
        self.queues.lock().loaded.push(Loaded {
            segment,
            parts,
            at: Instant::now(),
            was_read: false,
        });
    }

    /// Tells the thread that it may have work.
    pub(crate) fn wake(&self) {
        self.queues.lock().is_woken = true;
        self.woken.notify_one();
    }

    pub(crate) fn wait(&self, timeout: Duration) {
        let mut queues = self.queues.lock();
        self.woken
            .wait_while_for(&mut queues, |it| !it.is_woken, timeout);
        queues.is_woken = false;
    }
}
