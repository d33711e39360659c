//! Large reply bodies that many connections can send without each making a copy.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

/// A node's encoded data or child list. Its size is counted once in `total`, until the last
/// reference is dropped.
#[derive(Debug)]
pub(crate) struct SharedBody {
    bytes: Vec<u8>,
    total: Arc<AtomicUsize>,
}

impl SharedBody {
    /// Adds the length of `bytes` to `total` until they are dropped.
    #[must_use]
    pub(crate) fn new(mut bytes: Vec<u8>, total: &Arc<AtomicUsize>) -> Arc<Self> {
        bytes.shrink_to_fit();
        total.fetch_add(bytes.len(), Ordering::Relaxed);
        let total = Arc::clone(total);
        Arc::new(Self { bytes, total })
    }

    #[must_use]
    pub(crate) fn bytes(&self) -> &[u8] {
        &self.bytes
    }
}

impl Drop for SharedBody {
    fn drop(&mut self) {
        self.total.fetch_sub(self.bytes.len(), Ordering::Relaxed);
    }
}

/// The shared bodies in a connection's output.
#[derive(Debug, Default)]
pub(crate) struct SharedOutput {
    /// Each body, with the offset in the connection's output buffer at which it's inserted.
    bodies: VecDeque<(usize, Arc<SharedBody>)>,
    /// How many bytes of the first body have been sent.
    sent: usize,
    unsent: usize,
}

impl SharedOutput {
    /// Inserts a body at offset `at` of the connection's output buffer. Offsets must not decrease.
    pub(crate) fn push(&mut self, at: usize, body: Arc<SharedBody>) {
        self.unsent += body.bytes.len();
        self.bodies.push_back((at, body));
    }

    /// Adjusts the offsets after `count` sent bytes have been removed from the output buffer.
    pub(crate) fn shift(&mut self, count: usize) {
        self.bodies.iter_mut().for_each(|(at, _)| *at -= count);
    }

    /// The memory of the list, without the bodies.
    pub(crate) fn memory(&self) -> usize {
        self.bodies.capacity() * size_of::<(usize, Arc<SharedBody>)>()
    }

    /// The bytes of the bodies that wait to be sent.
    #[must_use]
    pub(crate) const fn unsent(&self) -> usize {
        self.unsent
    }

    /// The unsent output as non-empty slices: the connection's `buffer` from offset `from` on,
    /// interleaved with the shared bodies.
    pub(crate) fn pieces<'a>(
        &'a self,
        buffer: &'a [u8],
        mut from: usize,
    ) -> impl Iterator<Item = &'a [u8]> {
        let bodies = self.bodies.iter().map(|(at, body)| (*at, body.bytes()));
        let mut sent = self.sent;
        let pairs = bodies
            .chain([(buffer.len(), &[][..])])
            .map(move |(at, body)| {
                let before = buffer.get(std::mem::replace(&mut from, at)..at);
                [before, body.get(std::mem::take(&mut sent)..)]
            });
        pairs.flatten().flatten().filter(|piece| !piece.is_empty())
    }

    /// Skips `count` bytes that have been sent, and advances `from`, the offset in the connection's
    /// output buffer.
    pub(crate) fn advance(&mut self, from: &mut usize, mut count: usize) {
        while let Some((at, body)) = self.bodies.front()
            && *from + count > *at
        {
            count -= at - *from;
            *from = *at;
            let taken = count.min(body.bytes.len() - self.sent);
            count -= taken;
            self.sent += taken;
            self.unsent -= taken;
            if self.sent == body.bytes.len() {
                self.sent = 0;
                self.bodies.pop_front();
                if self.bodies.is_empty() {
                    self.bodies.shrink_to(4);
                }
            }
        }
        *from += count;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn output_is_the_same_however_much_the_socket_takes() {
        for step in 1..16 {
            let total = Arc::default();
            let body = SharedBody::new(b"123".to_vec(), &total);
            let mut output = SharedOutput::default();
            for at in [2, 3, 5] {
                output.push(at, Arc::clone(&body));
            }
            drop(body);
            assert_eq!(total.load(Ordering::Relaxed), 3);
            let (mut from, mut sent) = (0, Vec::<u8>::new());
            while from < 5 || output.unsent() > 0 {
                let before = sent.len();
                sent.extend(output.pieces(b"abcde", from).flatten().take(step));
                output.advance(&mut from, sent.len() - before);
            }
            assert_eq!(sent, b"ab123c123de123");
            assert_eq!(total.load(Ordering::Relaxed), 0);
        }
    }
}
