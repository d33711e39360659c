//! A per-thread pool of reusable output buffers, and a timer for periodically freeing their memory.

use roo_proto::ids::Time;

use crate::limits;

/// Maximum number of buffers in a pool.
const MAX_POOLED_BUFFERS: usize = 128;

/// Buffers with a larger capacity are freed instead of pooled.
const MAX_POOLED_CAPACITY: usize = 256 * 1024;

/// Maximum total capacity of a pool, which no budget counts.
const MAX_POOL_BYTES: usize = 2 * 1024 * 1024;

/// Tells a thread when to free the unused capacity of the buffers that it reuses.
///
/// Otherwise each buffer would keep the size of its largest batch, and rare events, such as a
/// follower that catches up, would enlarge one buffer after the other for hours.
#[derive(Debug, Default)]
pub struct ShrinkTimer {
    next: Time,
}

impl ShrinkTimer {
    /// Returns true at most once per [`limits::SPARE_BUFFER_LIFETIME`].
    #[inline]
    pub fn is_due(&mut self, now: Time) -> bool {
        let is_due = now >= self.next;
        if is_due {
            self.next = now.after(limits::SPARE_BUFFER_LIFETIME);
        }
        is_due
    }
}

/// A pool of empty buffers, which saves a busy thread an allocation for each reply.
#[derive(Debug, Default)]
pub struct BufferPool {
    buffers: Vec<Vec<u8>>,
    /// The total capacity of `buffers`.
    bytes: usize,
    timer: ShrinkTimer,
}

impl BufferPool {
    /// Returns an empty buffer, which has no capacity if the pool is empty.
    #[inline]
    pub fn take(&mut self) -> Vec<u8> {
        let buffer = self.buffers.pop().unwrap_or_default();
        self.bytes -= buffer.capacity();
        buffer
    }

    /// Clears a buffer and returns it to the pool, unless it's too large or the pool is full.
    #[inline]
    pub fn put(&mut self, mut buffer: Vec<u8>) {
        if (1..=MAX_POOLED_CAPACITY).contains(&buffer.capacity())
            && self.buffers.len() < MAX_POOLED_BUFFERS
            && self.bytes < MAX_POOL_BYTES
        {
            self.bytes += buffer.capacity();
            buffer.clear();
            self.buffers.push(buffer);
        }
    }

    /// Frees all buffers if [`limits::SPARE_BUFFER_LIFETIME`] has passed since it last did.
    #[inline]
    pub fn expire(&mut self, now: Time) {
        if self.timer.is_due(now) {
            self.bytes = 0;
            self.buffers.clear();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_buffer_is_reused_without_its_content() {
        let mut pool = BufferPool::default();
        pool.expire(Time(60_000));
        pool.put(vec![7; 100]);
        pool.put(Vec::new());
        pool.put(vec![7; MAX_POOLED_CAPACITY + 1]);
        pool.expire(Time(60_001));
        let buffer = pool.take();
        assert_eq!((buffer.len(), buffer.capacity()), (0, 100));
    }

    #[test]
    fn occasional_large_replies_do_not_add_up() {
        const CLIENTS: usize = 20;
        const LARGE: usize = 50_000;
        let mut pool = BufferPool::default();
        for (minute, receiver) in (0..).zip(0..CLIENTS) {
            pool.expire(Time(minute * 60_000));
            let mut replies = [(); CLIENTS].map(|()| pool.take());
            for (client, reply) in replies.iter_mut().enumerate() {
                reply.resize(if client == receiver { LARGE } else { 100 }, 0);
            }
            let bytes: usize = replies.iter().map(Vec::capacity).sum();
            assert!(bytes < 2 * LARGE, "{bytes} bytes in minute {minute}");
            for reply in replies {
                pool.put(reply);
            }
        }
    }
}
