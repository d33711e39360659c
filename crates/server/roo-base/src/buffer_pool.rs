//! Empty buffers that one thread keeps for reuse.

use roo_proto::ids::Time;

use crate::limits;

/// Saves a busy thread an allocation for each reply.
///
/// A reused buffer never shrinks, so occasional large replies, such as those to `mntr`, would
/// enlarge one buffer after the other for hours. The pool is therefore emptied at regular intervals.
#[derive(Debug, Default)]
pub struct BufferPool {
    buffers: Vec<Vec<u8>>,
    emptied_at: Time,
}

impl BufferPool {
    /// Returns an empty buffer, which has no capacity if the pool is empty.
    #[inline]
    pub fn take(&mut self) -> Vec<u8> {
        self.buffers.pop().unwrap_or_default()
    }

    /// Keeps a buffer without its content, unless it's too large or the pool is full.
    #[inline]
    pub fn put(&mut self, mut buffer: Vec<u8>) {
        if (1..=limits::SPARE_BUFFER_BYTES).contains(&buffer.capacity())
            && self.buffers.len() < limits::SPARE_BUFFERS
        {
            buffer.clear();
            self.buffers.push(buffer);
        }
    }

    /// Frees all buffers if [`limits::SPARE_BUFFER_LIFETIME_MS`] has passed since it last did.
    #[inline]
    pub fn expire(&mut self, now: Time) {
        if now.millis_since(self.emptied_at) >= limits::SPARE_BUFFER_LIFETIME_MS {
            self.buffers.clear();
            self.emptied_at = now;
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
        pool.put(vec![7; limits::SPARE_BUFFER_BYTES + 1]);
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
