//! The queries with which servers fetch intact records from each other to rebuild a damaged log (a
//! *salvage*), and their answers. Numbers are big-endian.
//!
//! ```text
//! query  := PREFIX | 0                         answer := PREFIX | status
//! query  := PREFIX | 1 | zxid i64 | skip i32   answer := PREFIX | records, as in a plain log
//! ```
//!
//! An answer leaves out the first `skip` bytes of the records, and may end within one.
//!
//! A *position* is a server's current epoch and last zxid. A *run* is a sequence of intact records
//! with consecutive zxids. A *lineage* lists a server's epochs with a random token for each, which
//! shows whether equal zxids on two servers name the same record.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

use roo_proto::ids::{ServerId, Zxid};
use roo_proto::jute::{Reader, put_count, put_i32, put_i64};
use roo_proto::knob::Knob;
use roo_proto::recovery::Position;

use super::Host;
use super::damaged_log::Run;
use crate::disk::Disk;
use crate::history::HistoryRecord;
use crate::log::record::{Frame, RECORD_HEADER_LEN, RECORD_OVERHEAD, encode_record, unframe};

/// Distinguishes these messages from other queries between servers, and from an empty answer.
const PREFIX: &[u8] = b"salvage";
const STATUS: u8 = 0;
const RECORDS: u8 = 1;
/// The most bytes of records in an answer. The links allow 1 MiB.
const ANSWER_BYTES: Knob = Knob::new("salvage answer", 512 << 10, 200);
/// How many runs on each side of a hole are compared with a peer's records.
const NEIGHBOURS: usize = 2;

/// The [`Status::progress`] of each server.
pub(super) type Progress = BTreeMap<ServerId, i64>;

/// How far a server has come.
#[derive(Clone, Debug, Default)]
pub(super) struct Status {
    /// The position with which it could lead now.
    pub(super) position: Position,
    /// The highest position that it had reached before the damage.
    pub(super) wanted: Position,
    /// The position that it would have with its rebuilt log.
    pub(super) rebuilt: Position,
    /// The tokens of the epochs in its lineage.
    pub(super) tokens: BTreeMap<u32, u64>,
    /// Grows whenever it gets further in its logs.
    pub(super) progress: i64,
    /// The progress of each server when this one last ran out of records to fetch.
    pub(super) exhausted_at: Progress,
}

impl Status {
    /// Whether this server has heard from `me`, and can't get further with the `current` offers.
    pub(super) fn is_exhausted(&self, me: ServerId, current: &Progress) -> bool {
        let is_current = |(id, seen)| current.get(id).is_none_or(|now| now == seen);
        self.exhausted_at.contains_key(&me) && self.exhausted_at.iter().all(is_current)
    }

    /// Whether this server has begun to offer records, and its `epoch` may be the one with `token`.
    pub(super) fn may_offer(&self, epoch: u32, token: Option<&u64>) -> bool {
        let tokens = self.tokens.get(&epoch).zip(token);
        self.progress > 0 && tokens.is_none_or(|(own, wanted)| own == wanted)
    }

    fn encode(&self, out: &mut Vec<u8>) {
        for position in [self.position, self.wanted, self.rebuilt] {
            put_i32(out, position.epoch.cast_signed());
            put_i64(out, position.zxid.0);
        }
        put_count(out, self.tokens.len());
        for (epoch, token) in &self.tokens {
            put_i32(out, epoch.cast_signed());
            put_i64(out, token.cast_signed());
        }
        put_i64(out, self.progress);
        for (id, progress) in &self.exhausted_at {
            put_i64(out, id.0);
            put_i64(out, *progress);
        }
    }

    fn decode(bytes: &[u8]) -> Option<Self> {
        let mut reader = Reader::new(bytes);
        let mut position = || {
            let (epoch, zxid) = (reader.i32().ok()?.cast_unsigned(), Zxid(reader.i64().ok()?));
            Some(Position { epoch, zxid })
        };
        let (position, wanted, rebuilt) = (position()?, position()?, position()?);
        let mut tokens = BTreeMap::new();
        for _ in 0..reader.i32().ok()? {
            let epoch = reader.i32().ok()?.cast_unsigned();
            tokens.insert(epoch, reader.i64().ok()?.cast_unsigned());
        }
        let progress = reader.i64().ok()?;
        let entry = || Some((ServerId(reader.i64().ok()?), reader.i64().ok()?));
        let exhausted_at = std::iter::from_fn(entry).collect();
        Some(Self {
            position,
            wanted,
            rebuilt,
            tokens,
            progress,
            exhausted_at,
        })
    }
}

/// The status and the intact records that a server offers. Any thread may answer queries from it.
#[derive(Default)]
pub struct Source(Mutex<Offer>);

#[derive(Default)]
struct Offer {
    status: Status,
    runs: Vec<Run>,
    was_queried: bool,
}

impl Source {
    /// Whether a query from another server belongs to a salvage.
    #[must_use]
    pub fn accepts(query: &[u8]) -> bool {
        query.starts_with(PREFIX)
    }

    /// Answers another server's query; `None` if it's invalid.
    #[must_use]
    pub fn answer(&self, disk: &dyn Disk, query: &[u8]) -> Option<Vec<u8>> {
        let mut query = Reader::new(query.strip_prefix(PREFIX)?);
        let mut answer = PREFIX.to_vec();
        self.lock().was_queried = true;
        match query.u8().ok()? {
            STATUS => self.lock().status.encode(&mut answer),
            RECORDS => {
                let first = Zxid(query.i64().ok()?);
                let skip = usize::try_from(query.i32().ok()?).ok()?;
                let mut records = Vec::new();
                for (_, payload) in self.read(disk, first) {
                    encode_record(&mut records, &payload);
                }
                let rest = records.get(skip..)?;
                answer.extend_from_slice(rest.get(..ANSWER_BYTES.get()).unwrap_or(rest));
            }
            _ => return None,
        }
        Some(answer)
    }

    /// Whether another server has asked for help since the last call.
    #[must_use]
    pub fn take_request(&self) -> bool {
        std::mem::take(&mut self.lock().was_queried)
    }

    pub(super) fn set_status(&self, status: &Status) {
        self.lock().status.clone_from(status);
    }

    pub(super) fn offer(&self, run: Run) {
        self.lock().runs.push(run);
    }

    pub(super) fn clear(&self) {
        *self.lock() = Offer::default();
    }

    /// The highest zxid on offer.
    pub(super) fn last(&self) -> Zxid {
        self.lock()
            .runs
            .iter()
            .map(|run| run.last)
            .max()
            .unwrap_or_default()
    }

    /// The record `first` and the rest of its run; nothing if it isn't on offer.
    pub(super) fn read(&self, disk: &dyn Disk, first: Zxid) -> Vec<HistoryRecord> {
        let contains = |run: &&Run| (run.first..=run.last).contains(&first);
        let run = self.lock().runs.iter().find(contains).cloned();
        run.map(|run| run.read(disk, first)).unwrap_or_default()
    }

    /// The first and last zxids of the runs around `zxid`, in its epoch.
    pub(super) fn neighbours(&self, zxid: Zxid) -> Vec<Zxid> {
        let offer = self.lock();
        let ends = offer.runs.iter().flat_map(|run| [run.first, run.last]);
        let mut ends: Vec<Zxid> = ends.filter(|end| end.epoch() == zxid.epoch()).collect();
        ends.sort_unstable();
        ends.dedup();
        let middle = ends.partition_point(|end| *end < zxid);
        ends.truncate(middle + 2 * NEIGHBOURS);
        ends.split_off(middle.saturating_sub(2 * NEIGHBOURS))
    }

    fn lock(&self) -> MutexGuard<'_, Offer> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

pub(super) fn query_status(host: &dyn Host, peer: ServerId) -> Option<Status> {
    let answer = host.query(peer, [PREFIX, &[STATUS]].concat())?;
    Status::decode(answer.strip_prefix(PREFIX)?)
}

/// Returns a peer's record `first`, if it has that, and some that follow; `None` without an answer.
pub(super) fn query_records(
    host: &dyn Host,
    peer: ServerId,
    first: Zxid,
    max_payload: usize,
) -> Option<Vec<HistoryRecord>> {
    let mut bytes = Vec::new();
    while let Frame::Incomplete { .. } = unframe(&bytes, max_payload) {
        let mut query = [PREFIX, &[RECORDS]].concat();
        put_i64(&mut query, first.0);
        put_count(&mut query, bytes.len());
        match host.query(peer, query)?.strip_prefix(PREFIX)? {
            [] => break,
            part => bytes.extend_from_slice(part),
        }
    }
    let (mut records, mut rest, mut expected) = (Vec::new(), bytes.as_slice(), first);
    while let Frame::Record { payload_len, zxid } = unframe(rest, max_payload)
        && zxid == expected
    {
        records.push((zxid, rest[RECORD_HEADER_LEN..][..payload_len].to_vec()));
        rest = &rest[payload_len + RECORD_OVERHEAD..];
        expected = zxid.next();
    }
    Some(records)
}
