//! Batches *linearizable* reads, which must see every write that was committed before they arrived.
//! They wait in their connections' input buffers until the leader has confirmed a *read index*: the
//! zxid that this server's state must have reached. The I/O thread requests one read index for all
//! its waiting reads, and then serves them itself.

use std::io;
use std::sync::atomic::Ordering;
use std::time::Duration;

use mio::Events;
use roo_replica::event::Event;
use slab::Slab;

use super::{IoThread, PollPlan, Sockets};
use crate::client::connection::Connection;
use crate::shared::inbox::Input;
use crate::shared::io_handle::{ConnectionKey, IoHandle};

/// How many rounds an I/O thread delays a request for a read index while more reads arrive: the
/// request costs as much as dozens of reads.
const READ_INDEX_DELAY: u32 = 8;

impl IoThread {
    /// Waits for socket events or the outbox, unless there is work already. First requests a read
    /// index if one is due, unless more reads are arriving that could share it.
    pub(super) fn poll(&mut self, polled: &mut Events, poll_plan: &PollPlan) {
        if !poll_plan.is_read_index_due {
            self.poll_for(polled, poll_plan.timeout);
            return;
        }
        self.poll_for(polled, Duration::ZERO);
        let has_more_work = poll_plan.busy || !polled.is_empty();
        self.sockets.request_read_index(has_more_work);
        if !has_more_work {
            self.poll_for(polled, poll_plan.timeout);
        }
    }

    fn poll_for(&mut self, polled: &mut Events, timeout: Duration) {
        if let Err(error) = self.poll.poll(polled, Some(timeout))
            && error.kind() != io::ErrorKind::Interrupted
        {
            tracing::error!("cannot wait for client sockets: {error}");
        }
    }
}

impl Sockets {
    /// Requests a read index for all waiting connections. While `has_more_work` is set, postpones
    /// that for up to `READ_INDEX_DELAY` rounds.
    fn request_read_index(&mut self, has_more_work: bool) {
        if has_more_work && self.read_index_delay < READ_INDEX_DELAY {
            self.read_index_delay += 1;
            return;
        }
        self.read_index_delay = 0;
        let connections = &mut self.connections;
        let request = self.read_indexes.next_request(|conn| {
            if let Some(conn) = find(connections, ConnectionKey::of(conn)) {
                conn.waits.on_read_index_requested(conn.input.len());
            }
        });
        if let Some(request) = request {
            self.shared
                .inbox
                .push(Input::Event(Event::ReadIndexRequested(request)));
        }
    }

    /// Wakes the connections whose read index has been confirmed.
    pub(super) fn wake_confirmed_reads(&mut self, io: &IoHandle) {
        let number = io.read_index.load(Ordering::SeqCst);
        for conn in self.read_indexes.confirmed(number) {
            let key = ConnectionKey::of(conn);
            let Some(conn) = find(&mut self.connections, key) else {
                continue;
            };
            conn.waits.on_read_index_confirmed();
            self.scheduler.wake(key.slot as usize);
        }
    }
}

/// The connection with this key, if it's still open.
fn find(connections: &mut Slab<Connection>, key: ConnectionKey) -> Option<&mut Connection> {
    let conn = connections.get_mut(key.slot as usize);
    conn.filter(|conn| conn.generation == key.generation)
}
