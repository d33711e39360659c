//! Many sessions on one thread: opens them, keeps them alive with pings, and closes them. The
//! latency of opening a session counts as a write, that of a ping as a read.

use std::net::IpAddr;
use std::time::Duration;

use anyhow::{Result, ensure};
use mio::{Events, Poll, Token};

use super::clock::now_ns;
use super::connection::{Connection, Message, REPLY_TIMEOUT, event_queue, is_disconnect, wait};
use super::tally::{Tally, TallyOptions};
use super::tls::Target;
use super::wire::Template;

/// Concurrent handshakes. This is enough for a server to batch them, and below the default backlog
/// of Apache ZooKeeper, 50 connections. With a full backlog the system would retry the connection
/// after 1 to 30 seconds, while existing sessions expire.
const HANDSHAKES_MAX: usize = 40;
/// Interval at which idle sessions are checked.
const TICK_NS: u64 = 200_000_000;

/// The servers, and the local addresses to connect from; if there are none, the system chooses.
#[derive(Clone, Debug)]
pub(super) struct Targets {
    pub(super) servers: Vec<Target>,
    pub(super) from: Vec<IpAddr>,
}

impl Targets {
    /// Starts a connection. `index` selects the server and the local address, round-robin.
    pub(super) fn open<T: Copy>(&self, index: usize, timeout_ms: i32) -> Result<Connection<T>> {
        let server = &self.servers[index % self.servers.len()];
        let from = self.from.get(index % self.from.len().max(1)).copied();
        Connection::open(server, from, timeout_ms, now_ns())
    }
}

/// Sessions with a common event queue. The caller attaches a `T` to each request.
pub(super) struct SessionPool<T> {
    poll: Poll,
    events: Events,
    buffer: Vec<u8>,
    pub(super) connections: Vec<Connection<T>>,
    /// The error of the first connection that was lost.
    first_disconnect: Option<anyhow::Error>,
    pub(super) tally: Tally,
}

impl<T: Copy> SessionPool<T> {
    pub(super) fn new() -> Result<Self> {
        let (poll, events) = event_queue()?;
        Ok(Self {
            poll,
            events,
            buffer: vec![0; 256 * 1024],
            connections: Vec::new(),
            first_disconnect: None,
            tally: Tally::new(TallyOptions::default(), 0)?,
        })
    }

    /// Opens `count` sessions, and fails unless the servers accept them all.
    pub(super) fn open_all(targets: &Targets, count: u32, timeout_ms: i32) -> Result<Self> {
        let mut pool = Self::new()?;
        pool.open(targets, count as usize, timeout_ms)?;
        pool.first_disconnect.take().map_or(Ok(pool), Err)
    }

    /// Opens `count` sessions, or as many as the servers accept.
    pub(super) fn open(&mut self, targets: &Targets, count: usize, timeout_ms: i32) -> Result<()> {
        let mut handshakes = Vec::new();
        while self.connections.len() < count || !handshakes.is_empty() {
            while self.connections.len() < count && handshakes.len() < HANDSHAKES_MAX {
                let index = self.connections.len();
                handshakes.push(index);
                self.add(targets.open(index, timeout_ms)?)?;
            }
            let had_activity = self.poll_once(REPLY_TIMEOUT, |_, _| Ok(()))?;
            ensure!(had_activity, "no session was opened in {REPLY_TIMEOUT:?}");
            handshakes.retain(|&index| {
                let connection = &self.connections[index];
                !connection.is_ready() && !connection.is_lost()
            });
        }
        Ok(())
    }

    /// Takes over a connection.
    pub(super) fn add(&mut self, mut connection: Connection<T>) -> Result<()> {
        connection.register(self.poll.registry(), Token(self.connections.len()))?;
        self.connections.push(connection);
        Ok(())
    }

    /// Removes all connections, so that they can join other event queues.
    pub(super) fn take_connections(&mut self) -> Result<Vec<Connection<T>>> {
        for connection in &mut self.connections {
            connection.deregister(self.poll.registry())?;
        }
        Ok(std::mem::take(&mut self.connections))
    }

    /// Keeps the sessions alive until `end_ns`, ignoring everything that they receive.
    pub(super) fn keep_alive_until(&mut self, end_ns: u64) -> Result<()> {
        let mut next_tick_ns = 0;
        loop {
            let now = now_ns();
            if now >= end_ns {
                return Ok(());
            }
            if now >= next_tick_ns {
                next_tick_ns = now + TICK_NS;
                for index in 0..self.connections.len() {
                    self.connections[index].keep_alive(now);
                    self.flush(index, now)?;
                }
            }
            let pause = end_ns.min(next_tick_ns).saturating_sub(now);
            self.poll_once(Duration::from_nanos(pause), |_, _| Ok(()))?;
        }
    }

    /// Replaces the lost connection at `index` with a new one that resumes its session.
    /// `target_index` selects the server, and `zxid` is the last one that the session has seen.
    /// Does nothing if connecting fails at once.
    pub(super) fn resume(
        &mut self,
        index: usize,
        targets: &Targets,
        target_index: usize,
        zxid: i64,
    ) -> Result<()> {
        let lost = &mut self.connections[index];
        if let Ok(mut connection) = targets.open(target_index, lost.timeout_ms()) {
            connection.resume(lost, zxid);
            connection.register(self.poll.registry(), Token(index))?;
            *lost = connection;
        }
        Ok(())
    }

    /// Sends a request, unless the connection is lost. The template must have no `#` placeholders.
    pub(super) fn send(&mut self, index: usize, request: &Template, tag: T) -> Result<()> {
        let (now, connection) = (now_ns(), &mut self.connections[index]);
        if !connection.is_lost() {
            connection.queue(now, |out, xid| {
                request.push(out, xid, &[]);
                tag
            });
        }
        self.flush(index, now)
    }

    /// Sends what a connection has queued.
    pub(super) fn flush(&mut self, index: usize, now_ns: u64) -> Result<()> {
        let result = self.connections[index].flush(now_ns);
        self.handle_disconnect(index, result)
    }

    /// Waits for the sockets once, and passes on replies and watch events with the index of their
    /// connection. Returns `false` if nothing has happened within `timeout`.
    pub(super) fn poll_once(
        &mut self,
        timeout: Duration,
        mut on_message: impl FnMut(usize, Message<T>) -> Result<()>,
    ) -> Result<bool> {
        wait(&mut self.poll, &mut self.events, Some(timeout))?;
        // Polling is edge-triggered: if the end of the stream arrives together with data, no
        // further event reports it. So read twice from a socket that the server has closed.
        let ready = self.events.iter().flat_map(|event| {
            std::iter::repeat_n(event.token().0, 1 + usize::from(event.is_read_closed()))
        });
        let ready: Vec<usize> = ready.collect();
        for &index in &ready {
            let (connection, tally) = (&mut self.connections[index], &mut self.tally);
            let result = connection.receive(&mut self.buffer, |message| {
                let (latencies, since_ns) = match message {
                    Message::Connected { started_ns } => (&mut tally.writes, started_ns),
                    Message::Pong { sent_ns } => (&mut tally.reads, sent_ns),
                    other => return on_message(index, other),
                };
                latencies.saturating_record(now_ns() - since_ns);
                Ok(())
            });
            let result = result.and_then(|()| connection.flush(now_ns()));
            self.handle_disconnect(index, result)?;
        }
        Ok(!ready.is_empty())
    }

    /// If `result` is a disconnect, counts it and marks the connection as lost. Returns any other
    /// error, which ends the run.
    fn handle_disconnect(&mut self, index: usize, result: Result<()>) -> Result<()> {
        match result {
            Err(error) if is_disconnect(&error) => {
                self.tally.disconnects += 1;
                self.tally.unanswered += self.connections[index].mark_lost();
                self.first_disconnect.get_or_insert(error);
                Ok(())
            }
            result => result,
        }
    }

    /// Closes the sessions: first sends all requests, then waits for each session.
    pub(super) fn close(mut self) {
        for connection in &mut self.connections {
            connection.queue_close();
            // The connection may have been closed already, and the session with it.
            let _ = connection.flush(now_ns());
        }
        for connection in self.connections {
            let _ = connection.finish();
        }
    }
}
