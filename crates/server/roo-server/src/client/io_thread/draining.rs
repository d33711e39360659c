//! Closes all connections before the server stops, without losing a reply.
//!
//! The thread stops accepting connections and serving requests. Each connection is closed once its
//! requests in progress are answered. Its socket then lingers until the client closes it, too:
//! otherwise the client's next bytes would cause a reset, which destroys replies that are still on
//! their way.

use std::io::{self, Read as _};
use std::sync::mpsc::Sender;
use std::time::Duration;

use roo_proto::ids::Time;

use super::Sockets;
use crate::client::connection::{Connection, Phase};
use crate::client::listener::Listeners;
use crate::client::stream::Stream;
use crate::shared::io_handle::NO_SESSION;

/// How long a stopping server waits for an idle client to close its side of the connection.
const IDLE_LINGER: Duration = Duration::from_millis(100);

/// Time between two checks of the lingering sockets.
pub(super) const INTERVAL: Duration = Duration::from_millis(5);

/// The progress of a thread that closes its connections.
pub(super) struct Drain {
    /// Dropped when all connections are closed.
    done: Option<Sender<()>>,
    /// When the thread stops waiting for idle clients.
    idle_deadline: Time,
    /// The rounds of the event loop since draining began. A connection that closes in the first
    /// round had no requests in progress, and counts as idle.
    rounds: u64,
    lingering: Vec<LingeringStream>,
}

struct LingeringStream {
    stream: Stream,
    is_idle: bool,
}

impl LingeringStream {
    /// Discards input, and returns whether the stream must stay open.
    fn should_keep_open(&mut self, scratch: &mut [u8], waits_for_idle: bool) -> bool {
        match self.stream.read(scratch) {
            // An in-process stream: the HTTP gateway needs time to forward its last replies.
            _ if self.stream.is_local() => return waits_for_idle,
            Ok(0) => return false,
            Ok(_) => self.is_idle = false,
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
            Err(error) => return error.kind() == io::ErrorKind::Interrupted,
        }
        !self.is_idle || waits_for_idle
    }
}

impl Sockets {
    pub(super) fn begin_drain(&mut self, done: Sender<()>) {
        self.listeners = Listeners::default();
        self.drain = Some(Drain {
            done: Some(done),
            idle_deadline: Time(0),
            rounds: 0,
            lingering: Vec::new(),
        });
    }

    /// Stops serving requests, and ends the connections that have none in progress.
    pub(super) fn advance_drain(&mut self, now: Time) {
        let Some(drain) = &mut self.drain else {
            return;
        };
        drain.rounds += 1;
        let waits_for_idle = now < drain.idle_deadline;
        let scratch = &mut self.arena;
        drain
            .lingering
            .retain_mut(|it| it.should_keep_open(scratch, waits_for_idle));
        if self.connections.is_empty() && drain.lingering.is_empty() {
            drain.done.take();
        }
        let mut ended = Vec::new();
        for (slot, conn) in &mut self.connections {
            match conn.phase() {
                Phase::Flushing | Phase::Dead => {}
                // The answer to a four-letter word closes its connection.
                Phase::AwaitAnswer if conn.session.id() == NO_SESSION => {}
                _ if conn.in_flight.is_empty() => {
                    conn.end();
                    ended.push(slot);
                }
                _ => conn.await_answer(),
            }
        }
        for slot in ended {
            self.enqueue(slot);
        }
        // Schedule all connections at once, because only those that close in the first round count
        // as idle.
        self.scheduler.admit(usize::MAX);
    }

    /// Keeps the stream of a closed connection open, if the server is stopping.
    pub(super) fn linger(&mut self, conn: Connection) {
        if let Some(drain) = self.drain.as_mut().filter(|_| !conn.socket.is_at_eof()) {
            drain.idle_deadline = self.shared.clock.now().after(IDLE_LINGER);
            drain.lingering.push(LingeringStream {
                stream: conn.socket.into_stream(),
                is_idle: drain.rounds <= 1,
            });
        }
    }
}
