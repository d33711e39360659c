//! Allocates small buffers from larger chunks, to avoid calls to the allocator.
//!
//! Allocators are slow if one thread allocates memory and another frees it, especially if the
//! buffers are too large for the allocator's caches; glibc's limit is 1,032 bytes. Pooling requests
//! and log records, together with sharing a request's data with its transaction, gave 15 % more 1
//! KB writes per second of CPU time (`roo bench write -c 50 -d 10`).

use alloc::collections::VecDeque;

use bytes::{Bytes, BytesMut};

/// The size of a chunk in bytes.
const CHUNK_BYTES: usize = 32 << 10;

/// How many full chunks to keep for reuse.
const KEPT_CHUNKS: usize = 16;

/// Buffers above this size are allocated separately, because they would use up chunks too quickly.
const MAX_POOLED_BYTES: usize = 4 << 10;

/// Copies bytes into shared chunks. Each returned buffer keeps its whole chunk allocated, so use
/// this for bytes that are freed soon, or at about the same time.
#[derive(Debug)]
pub struct ChunkPool {
    chunk: BytesMut,
    /// Full chunks, oldest first.
    full: VecDeque<BytesMut>,
}

impl ChunkPool {
    /// Returns an empty pool.
    #[must_use]
    pub fn new() -> Self {
        Self {
            chunk: BytesMut::with_capacity(CHUNK_BYTES),
            full: VecDeque::new(),
        }
    }

    /// Returns a copy of `bytes`.
    pub fn copy(&mut self, bytes: &[u8]) -> Bytes {
        if bytes.len() > MAX_POOLED_BYTES {
            return Bytes::copy_from_slice(bytes);
        }
        if !self.chunk.try_reclaim(bytes.len()) {
            self.change_chunk();
        }
        self.chunk.extend_from_slice(bytes);
        self.chunk.split().freeze()
    }

    /// Switches to the oldest full chunk if all of its buffers have been freed, or else to a new
    /// one.
    fn change_chunk(&mut self) {
        let is_free = self
            .full
            .front_mut()
            .is_some_and(|oldest| oldest.try_reclaim(CHUNK_BYTES));
        let next = if is_free { self.full.pop_front() } else { None };
        let next = next.unwrap_or_else(|| BytesMut::with_capacity(CHUNK_BYTES));
        let full = core::mem::replace(&mut self.chunk, next);
        self.full.push_back(full);
        if self.full.len() > KEPT_CHUNKS {
            self.full.pop_front();
        }
    }
}

impl Default for ChunkPool {
    fn default() -> Self {
        Self::new()
    }
}

#[cfg(test)]
mod tests {
    use alloc::vec::Vec;

    use super::*;

    #[test]
    fn small_pieces_share_a_chunk_and_large_ones_do_not() {
        let mut pool = ChunkPool::new();
        let (one, large, two) = (
            pool.copy(b"one"),
            pool.copy(&[7; CHUNK_BYTES]),
            pool.copy(b"two"),
        );
        assert_eq!((&*one, &*two), (&b"one"[..], &b"two"[..]));
        assert_eq!(one.as_ptr_range().end, two.as_ptr());
        assert_eq!(large, [7; CHUNK_BYTES][..]);
    }

    /// Allocates and frees some chunks full of pieces; returns whether one of the pieces is at
    /// `first`.
    fn comes_to(pool: &mut ChunkPool, first: *const u8, chunks: usize) -> bool {
        let mut pieces =
            (0..chunks * CHUNK_BYTES / MAX_POOLED_BYTES).map(|_| pool.copy(&[1; MAX_POOLED_BYTES]));
        pieces.any(|piece| piece.as_ptr() == first)
    }

    #[test]
    fn chunks_without_pieces_are_reused() {
        let mut pool = ChunkPool::new();
        let mut pieces: Vec<Bytes> = (0..4 * CHUNK_BYTES / MAX_POOLED_BYTES)
            .map(|_| pool.copy(&[0; MAX_POOLED_BYTES]))
            .collect();
        let first = pieces[0].as_ptr();
        // Keep the last chunk's pieces: the pool is still using that chunk.
        pieces.drain(..3 * CHUNK_BYTES / MAX_POOLED_BYTES);
        assert!(comes_to(&mut pool, first, 2));
    }

    #[test]
    fn chunks_with_pieces_are_not_reused() {
        let mut pool = ChunkPool::new();
        let kept = pool.copy(b"kept");
        assert!(!comes_to(&mut pool, kept.as_ptr(), 2 * KEPT_CHUNKS));
        assert_eq!(kept, b"kept"[..]);
    }
}
