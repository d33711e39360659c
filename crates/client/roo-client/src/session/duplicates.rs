//! Recognises events that a server replays although they have already arrived.
//!
//! If the last packet before a connection was lost was a watch event, more events of the same
//! transaction may have been lost. So the session asks the next server to replay the whole
//! transaction, and drops the events that it has already delivered.

use std::collections::BTreeMap;

use roo_proto::ids::Zxid;

use crate::event::EventKind;

/// The watch events received for the most recent transaction that triggered a watch.
#[derive(Debug, Default)]
pub(super) struct LastEvents {
    zxid: Zxid,
    /// How often each event has arrived, by event kind and path. A set isn't enough, since a multi
    /// can trigger the same event several times.
    counts: BTreeMap<(u8, String), Count>,
}

#[derive(Debug, Default)]
struct Count {
    delivered: usize,
    on_this_connection: usize,
}

impl LastEvents {
    /// If `zxid` is newer than the tracked transaction, clears the counts and tracks `zxid`
    /// instead.
    pub(super) fn advance_to(&mut self, zxid: Zxid) {
        if zxid > self.zxid {
            self.zxid = zxid;
            self.counts.clear();
        }
    }

    pub(super) fn on_reconnect(&mut self) {
        for count in self.counts.values_mut() {
            count.on_this_connection = 0;
        }
    }

    /// Records an event, and returns whether it has arrived on an earlier connection.
    pub(super) fn is_duplicate(&mut self, zxid: Zxid, kind: EventKind, path: &str) -> bool {
        if zxid != self.zxid {
            return false;
        }
        let count = self.counts.entry((kind as u8, path.to_owned()));
        let count = count.or_default();
        count.on_this_connection += 1;
        let is_duplicate = count.on_this_connection <= count.delivered;
        count.delivered = count.delivered.max(count.on_this_connection);
        is_duplicate
    }
}
