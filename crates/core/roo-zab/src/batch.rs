//! A batch: consecutive transactions in one buffer, which the log, the recent history in memory and
//! all links to other servers share.
//!
//! The buffer has the records, and then the length of each but the last as a big-endian `u32`. So a
//! single record is a batch as it is.

use alloc::sync::Arc;
use alloc::vec::Vec;
use core::ops::Range;

use bytes::Bytes;
use roo_proto::chunk_pool::ChunkPool;
use roo_proto::ensemble::Ensemble;
use roo_proto::ids::Zxid;
use roo_proto::knob::Knob;

use crate::proposal::Proposal;

/// The limits for a batch with several records. Each record keeps the whole buffer in memory.
const MAX_BYTES: usize = 32 << 10;
const MAX_RECORDS: u32 = 256;

const LENGTH_BYTES: usize = size_of::<u32>();

/// One or more transactions of the same epoch. A reconfiguration is always alone.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Batch {
    first: Zxid,
    /// The number of records after the first.
    more: u32,
    buffer: Bytes,
    ensemble: Option<Arc<Ensemble>>,
}

impl From<Proposal> for Batch {
    fn from(proposal: Proposal) -> Self {
        Self {
            first: proposal.zxid,
            more: 0,
            buffer: proposal.txn,
            ensemble: proposal.ensemble,
        }
    }
}

impl Batch {
    /// The inverse of [`Self::into_parts`]; `None` if the parts don't form a batch.
    #[must_use]
    pub fn from_parts(parts: Proposal, more: u32) -> Option<Self> {
        let this = Self {
            more,
            ..parts.into()
        };
        this.first.counter().checked_add(more)?;
        let is_valid = more < MAX_RECORDS
            && (more == 0 || this.ensemble.is_none())
            && this.buffer.len() >= more as usize * LENGTH_BYTES
            && this.lengths().sum::<usize>() <= this.bytes();
        is_valid.then_some(this)
    }

    /// For sending: the first zxid with the whole buffer, and the number of records after the first.
    #[must_use]
    pub fn into_parts(self) -> (Proposal, u32) {
        (
            Proposal {
                zxid: self.first,
                txn: self.buffer,
                ensemble: self.ensemble,
            },
            self.more,
        )
    }

    #[must_use]
    pub const fn first(&self) -> Zxid {
        self.first
    }

    #[must_use]
    pub const fn last(&self) -> Zxid {
        Zxid(self.first.0 + self.more as i64)
    }

    /// The number of records.
    #[must_use]
    pub const fn count(&self) -> usize {
        self.more as usize + 1
    }

    /// The total size of the records.
    #[must_use]
    pub const fn bytes(&self) -> usize {
        self.buffer.len() - self.more as usize * LENGTH_BYTES
    }

    /// The new ensemble, if this is a reconfiguration.
    #[must_use]
    pub const fn ensemble(&self) -> Option<&Arc<Ensemble>> {
        self.ensemble.as_ref()
    }

    fn lengths(&self) -> impl Iterator<Item = usize> {
        self.buffer[self.bytes()..]
            .as_chunks()
            .0
            .iter()
            .map(|it| u32::from_be_bytes(*it) as usize)
    }

    #[inline]
    fn spans(&self) -> impl Iterator<Item = (Zxid, Range<usize>)> {
        let (mut lengths, mut start) = (self.lengths(), 0);
        (0..self.more + 1).map(move |index| {
            let end = lengths
                .next()
                .map_or_else(|| self.bytes(), |length| start + length);
            (
                Zxid(self.first.0 + i64::from(index)),
                core::mem::replace(&mut start, end)..end,
            )
        })
    }

    /// Each record with its zxid.
    #[inline]
    pub fn records(&self) -> impl Iterator<Item = (Zxid, &[u8])> {
        self.spans().map(|(zxid, span)| (zxid, &self.buffer[span]))
    }

    /// Splits the batch without copying it.
    #[inline]
    pub fn proposals(&self) -> impl Iterator<Item = Proposal> {
        self.spans().map(|(zxid, span)| Proposal {
            zxid,
            txn: self.buffer.slice(span),
            ensemble: self.ensemble.clone(),
        })
    }
}

/// Collects the records of the next batch.
#[derive(Debug, Default)]
pub struct BatchBuilder {
    first: Zxid,
    count: u32,
    records: Vec<u8>,
    lengths: Vec<u8>,
    ensemble: Option<Arc<Ensemble>>,
    pool: ChunkPool,
}

impl BatchBuilder {
    /// The number of records so far.
    #[must_use]
    pub const fn count(&self) -> u32 {
        self.count
    }

    /// Whether a record of about `bytes` may be added, provided that it's no reconfiguration.
    #[must_use]
    pub fn has_room(&self, bytes: usize) -> bool {
        let max_bytes = Knob::new("batch bytes", MAX_BYTES, 200).get();
        self.count < MAX_RECORDS && self.records.len() + bytes <= max_bytes
    }

    /// Adds the record that `encode` appends.
    ///
    /// # Panics
    /// If it can't be in one batch with the earlier ones.
    #[inline]
    pub fn push(
        &mut self,
        zxid: Zxid,
        ensemble: Option<Arc<Ensemble>>,
        encode: impl FnOnce(&mut Vec<u8>),
    ) {
        if self.count == 0 {
            (self.first, self.ensemble) = (zxid, ensemble);
        } else {
            assert!(
                ensemble.is_none() && self.ensemble.is_none(),
                "a reconfiguration in a batch"
            );
            assert_eq!(
                zxid.0,
                self.first.0 + i64::from(self.count),
                "a gap in a batch"
            );
        }
        let start = self.records.len();
        encode(&mut self.records);
        let length = u32::try_from(self.records.len() - start).expect("requests are limited");
        self.lengths.extend_from_slice(&length.to_be_bytes());
        self.count += 1;
    }

    /// Takes the batch, unless it's empty.
    #[inline]
    pub fn finish(&mut self) -> Option<Batch> {
        let more = core::mem::take(&mut self.count).checked_sub(1)?;
        self.records
            .extend_from_slice(&self.lengths[..more as usize * LENGTH_BYTES]);
        // A buffer that is mostly full isn't worth copying.
        let buffer = if self.records.len() > MAX_BYTES / 2 {
            let mut records = core::mem::replace(
                &mut self.records,
                Vec::with_capacity(MAX_BYTES + MAX_RECORDS as usize * LENGTH_BYTES),
            );
            records.shrink_to_fit();
            records.into()
        } else {
            self.pool.copy(&self.records)
        };
        self.records.clear();
        self.lengths.clear();
        Some(Batch {
            first: self.first,
            more,
            buffer,
            ensemble: self.ensemble.take(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_batch_survives_sending_and_wrong_counts_are_refused() {
        let records: [(Zxid, &[u8]); 3] = [(Zxid(5), b"first"), (Zxid(6), b""), (Zxid(7), b"last")];
        let mut builder = BatchBuilder::default();
        for (zxid, record) in records {
            builder.push(zxid, None, |out| out.extend(record));
        }
        let (parts, more) = builder.finish().unwrap().into_parts();
        assert_eq!(builder.finish(), None);
        let batch = Batch::from_parts(parts.clone(), more).unwrap();
        assert!(batch.records().eq(records));
        assert_eq!((batch.last(), batch.bytes()), (Zxid(7), 9));
        for wrong in [3, 5, u32::MAX] {
            assert_eq!(Batch::from_parts(parts.clone(), wrong), None);
        }
        let (zxid, ensemble) = (Zxid(i64::MAX), Some(Arc::default()));
        for wrong in [
            Proposal {
                zxid,
                ..parts.clone()
            },
            Proposal { ensemble, ..parts },
        ] {
            assert_eq!(Batch::from_parts(wrong, more), None);
        }
    }
}
