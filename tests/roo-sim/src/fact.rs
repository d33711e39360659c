//! What the checkers see of a run: which server led, proposed and applied what, and what is safe on
//! which disk. The simulator reports these facts, not the code under test.

use std::collections::{HashMap, HashSet};
use std::hash::{BuildHasherDefault, Hasher};

use std::sync::Arc;

use roo_proto::ensemble::Ensemble;
use roo_proto::ids::{ServerId, Zxid};

/// A set of transactions.
pub type EntrySet = HashSet<Entry, BuildHasherDefault<FactHasher>>;
/// Values by transaction.
pub type EntryMap<T> = HashMap<Entry, T, BuildHasherDefault<FactHasher>>;
/// Values by zxid.
pub type ZxidMap<T> = HashMap<Zxid, T, BuildHasherDefault<FactHasher>>;

/// A fast hasher for numbers that no attacker chooses.
#[derive(Clone, Debug, Default)]
pub struct FactHasher(u64);

impl Hasher for FactHasher {
    fn finish(&self) -> u64 {
        self.0
    }

    fn write(&mut self, bytes: &[u8]) {
        for byte in bytes {
            self.write_u64(u64::from(*byte));
        }
    }

    fn write_u64(&mut self, value: u64) {
        self.0 = (self.0.rotate_left(5) ^ value).wrapping_mul(0x517C_C1B7_2722_0A95);
    }

    fn write_i64(&mut self, value: i64) {
        self.write_u64(value.cast_unsigned());
    }
}

/// A transaction: its zxid and its content, which is unique.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Entry {
    pub zxid: Zxid,
    /// Identifies the content.
    pub id: u64,
}

impl Entry {
    /// The transaction with this epoch, counter and content.
    pub const fn new(epoch: u32, counter: u32, id: u64) -> Self {
        Self {
            zxid: Zxid::new(epoch, counter),
            id,
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Fact {
    /// A server became the primary of an epoch, with this initial history.
    Established {
        server: ServerId,
        epoch: u32,
        /// Everything that the server holds.
        history: Vec<Entry>,
    },
    /// A primary assigned a zxid to a transaction.
    Broadcast {
        /// The primary.
        server: ServerId,
        epoch: u32,
        entry: Entry,
    },
    /// A server begins to serve in an epoch. Everything in its state counts as delivered.
    Serving {
        server: ServerId,
        epoch: u32,
        /// Its state.
        history: Vec<Entry>,
    },
    /// A serving server applied another transaction.
    Delivered {
        server: ServerId,
        /// The epoch in which it serves.
        epoch: u32,
        entry: Entry,
    },
    /// A server that doesn't serve yet has applied another transaction, and may reply to its client.
    AppliedEarly {
        server: ServerId,
        /// Its state.
        history: Vec<Entry>,
    },
    /// The whole log of a server that serves in an epoch.
    LogIs {
        server: ServerId,
        epoch: u32,
        log: Vec<Entry>,
    },
    /// A serving server appended another record.
    Logged {
        server: ServerId,
        epoch: u32,
        entry: Entry,
    },
    /// A voter's disk holds exactly this history, and still would after a crash.
    DurableIs {
        server: ServerId,
        history: Vec<Entry>,
    },
    /// A server has lost its disk.
    DiskLost { server: ServerId },
    /// A voter's disk holds another transaction.
    Durable { server: ServerId, entry: Entry },
    /// A primary assigned a zxid to a change of the ensemble.
    Reconfigures {
        /// The transaction.
        entry: Entry,
        /// The ensemble that was in force.
        before: Arc<Ensemble>,
        /// The new ensemble.
        after: Arc<Ensemble>,
    },
    /// An ensemble is in force at a server, from its start or from now on.
    InForce {
        server: ServerId,
        /// The run of the server's process.
        life: u64,
        ensemble: Arc<Ensemble>,
    },
    /// A server leads and needs quorums of these ensembles. Without any, it doesn't lead.
    Leads {
        server: ServerId,
        epoch: u32,
        /// The ensemble in force, and a proposed one.
        ensembles: Vec<Arc<Ensemble>>,
    },
    /// A server has durably promised not to follow a leader of an earlier epoch.
    Promised { server: ServerId, epoch: u32 },
    /// A server no longer serves.
    Stopped { server: ServerId },
}
