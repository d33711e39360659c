//! Accepts connections, distributes them to the I/O threads, and closes those that never start a
//! session.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::os::fd::AsRawFd;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use mio::net::TcpStream;
use roo_config::port::Port;
use roo_proto::acl::Id;
use roo_proto::ids::Time;
use roo_telemetry::counters::Counters;
use roo_telemetry::stats::ConnectionStats;
use rustix::process::{Resource, getrlimit};
use thiserror::Error;

use super::{ACCEPT_RETRY_DELAY, Sockets, slot_of, tls};
use crate::client::connection::{Connection, Phase, Socket};
use crate::client::stream::Stream;
use crate::client::transport::Transport;
use crate::security::auth;
use crate::shared::io_handle::{ClientInfo, ConnectionKey, NO_SESSION, PendingChanges};
use crate::shared::local::{Origin, ServerEnd};

/// The maximum number of connections accepted on a port in one round of the event loop.
const ACCEPTS_PER_ROUND: usize = 32;

/// File descriptors reserved for logs, snapshots and links to other servers.
const RESERVED_DESCRIPTORS: u64 = 64;

/// The limit that a new connection would exceed.
#[derive(Clone, Copy, Debug, Error)]
enum ConnectionLimit {
    #[error(
        "the server is close to its open file limit; raise the limit (LimitNOFILE or ulimit \
         -n), or set maxCnxns"
    )]
    OpenFiles,
    #[error(
        "this address already has {0} connections, the limit set by maxClientCnxns; look for a \
         client that opens too many, or raise the limit"
    )]
    PerAddress(usize),
    #[error(
        "there are already {0} connections, the limit set by maxCnxns; `roo client list` shows who \
         has them"
    )]
    Total(usize),
}

/// Whether enough descriptors are left. The system assigns the lowest free number, so a high one
/// means that many are in use.
fn has_free_descriptors(stream: &TcpStream) -> bool {
    let Some(limit) = getrlimit(Resource::Nofile).current else {
        return true;
    };
    let number = u64::try_from(stream.as_raw_fd()).unwrap_or(0);
    number + RESERVED_DESCRIPTORS.min(limit / 4) < limit
}

impl Sockets {
    pub(super) fn accept(&mut self, port: Port, now: Time) {
        for _ in 0..ACCEPTS_PER_ROUND {
            let Some(listener) = self.listeners.get(port) else {
                return;
            };
            match listener.accept() {
                Ok((stream, peer)) => {
                    // An IPv6 socket reports IPv4 clients with mapped addresses.
                    let peer = SocketAddr::new(peer.ip().to_canonical(), peer.port());
                    let admitted = if has_free_descriptors(&stream) {
                        self.admit(peer.ip())
                    } else {
                        Err(ConnectionLimit::OpenFiles)
                    };
                    if let Err(why) = admitted {
                        self.refuse(peer.ip(), why, now);
                        continue;
                    }
                    let target = self.next_io % self.shared.clients.io.len();
                    self.next_io = self.next_io.wrapping_add(1);
                    if target == self.index {
                        self.add(stream, peer, port, now);
                    } else if let Some(io) = self.shared.clients.io.get(target) {
                        io.add_arrivals(|arrivals| arrivals.sockets.push((stream, peer, port)));
                    }
                }
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => return,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                // macOS reports this for a connection that was reset while it waited.
                Err(error) if error.kind() == io::ErrorKind::ConnectionAborted => {}
                Err(error) => {
                    tracing::warn!("cannot accept connections: {error}; trying again");
                    self.accept_at = Some(now.after(ACCEPT_RETRY_DELAY));
                    return;
                }
            }
        }
        self.accept_at = Some(now);
    }

    /// Counts a new connection against `maxClientCnxns` and `maxCnxns`.
    fn admit(&self, address: IpAddr) -> Result<(), ConnectionLimit> {
        let (address_limit, limit) = (self.config.max_client_cnxns, self.config.max_cnxns);
        let mut by_address = self.shared.clients.by_address.lock();
        let count = by_address.get(&address).copied().unwrap_or(0);
        if address_limit > 0 && count >= address_limit {
            return Err(ConnectionLimit::PerAddress(address_limit));
        }
        if limit > 0 && by_address.values().sum::<usize>() >= limit {
            return Err(ConnectionLimit::Total(limit));
        }
        by_address.insert(address, count + 1);
        Ok(())
    }

    /// Logs why a client was refused, unless there have been many of these lines recently.
    fn refuse(&self, address: IpAddr, why: ConnectionLimit, now: Time) {
        Counters::inc(&self.shared.stats.counters.connection_rejected);
        let Some(skipped) = self.refusals.admit(now) else {
            return;
        };
        if skipped > 0 {
            tracing::warn!("refused {skipped} more connections that aren't in this log");
        }
        tracing::warn!(%address, "refused a connection: {why}");
    }

    /// Decrements the number of connections from `address`.
    pub(super) fn release_address(&self, address: IpAddr) {
        let mut by_address = self.shared.clients.by_address.lock();
        if let Some(count) = by_address.get_mut(&address) {
            *count -= 1;
            if *count == 0 {
                by_address.remove(&address);
            }
        }
    }

    /// Applies what other threads have requested: new client ports after a reconfiguration,
    /// reloaded settings, or draining because the server is stopping.
    pub(super) fn apply_pending_changes(&mut self) {
        let PendingChanges {
            ports,
            config,
            drain,
        } = std::mem::take(&mut *self.io_handle().pending_changes.lock());
        if let Some(done) = drain {
            self.begin_drain(done);
        }
        if let Some(config) = config {
            self.config = config;
        }
        if self.drain.is_none() {
            for changes in ports {
                self.change_ports(&changes);
            }
        }
    }

    /// Handles the new connections, closed ports and ready in-process streams that other threads
    /// have queued for this thread.
    pub(super) fn handle_arrivals(&mut self, now: Time) {
        let Some(mut arrivals) = self.io_handle().take_arrivals() else {
            return;
        };
        if self.drain.is_some() {
            arrivals.sockets.clear();
            arrivals.local.clear();
        }
        for (stream, peer, port) in arrivals.sockets {
            self.add(stream, peer, port, now);
        }
        // Safety of order: close ports after adding the new sockets, which may have been accepted
        // on those ports.
        for port in arrivals.closed {
            self.end_connections(port);
        }
        for (end, origin) in arrivals.local {
            match self.admit(origin.address.ip()) {
                Ok(()) => self.add_local(end, origin, now),
                Err(why) => self.refuse(origin.address.ip(), why, now),
            }
        }
        for slot in arrivals.ready {
            // The slot may have been reused by now. A spurious wake-up is harmless.
            if let Some(conn) = self.connections.get_mut(slot) {
                conn.socket.on_wake();
            }
            self.enqueue(slot);
        }
    }

    /// Chooses plaintext or TLS for a new connection; `None` if it must be refused.
    fn transport(&self, port: Port, peer: SocketAddr) -> Option<Transport> {
        let Some(acceptor) = &self.shared.clients.tls else {
            return (port == Port::Client).then_some(Transport::Plain);
        };
        let counters = &self.shared.stats.counters;
        if port == Port::Client {
            if self.config.client_tls.port_unification {
                return Some(Transport::Undetermined);
            }
            tls::count_plaintext(counters, peer);
            return Some(Transport::Plain);
        }
        if acceptor.is_full() {
            Counters::inc(&counters.tls_handshake_exceeded);
            return None;
        }
        match acceptor.accept() {
            Ok(tls) => Some(Transport::Tls(Box::new(tls))),
            Err(error) => {
                tracing::error!(%peer, %error, "refused a connection: cannot begin a TLS handshake");
                None
            }
        }
    }

    fn add(&mut self, mut stream: TcpStream, peer: SocketAddr, port: Port, now: Time) {
        let Some(transport) = self.transport(port, peer) else {
            self.release_address(peer.ip());
            return;
        };
        if let Err(error) = self.prepare_socket(&mut stream) {
            tracing::warn!(%peer, %error, "refused a connection: cannot configure its socket");
            self.release_address(peer.ip());
            return;
        }
        let stats = ConnectionStats::new(peer, now);
        let is_secure = matches!(transport, Transport::Tls(_));
        stats.is_secure.store(is_secure, Ordering::Relaxed);
        let ids = [auth::address_id(peer.ip())].into();
        self.register_connection(Stream::Socket(stream), transport, ids, stats, now);
    }

    /// Adds a connection from inside the process.
    fn add_local(&mut self, end: ServerEnd, origin: Origin, now: Time) {
        let mut stats = ConnectionStats::new(origin.address, now);
        stats.is_local = true;
        stats.is_secure.store(origin.is_secure, Ordering::Relaxed);
        let mut ids = vec![auth::address_id(origin.address.ip())];
        for id in origin.ids {
            auth::add_id(&mut ids, id);
        }
        self.register_connection(Stream::Local(end), Transport::Plain, ids.into(), stats, now);
    }

    fn register_connection(
        &mut self,
        mut stream: Stream,
        transport: Transport,
        ids: Arc<[Id]>,
        stats: ConnectionStats,
        now: Time,
    ) {
        self.generation = ConnectionKey::next_generation(self.generation);
        let entry = self.connections.vacant_entry();
        let (slot, peer) = (entry.key(), stats.peer);
        if let Err(error) = stream.register(&self.registry, slot) {
            tracing::warn!(%peer, %error, "refused a connection: cannot watch its socket");
            self.release_address(peer.ip());
            return;
        }
        let socket = Socket::new(stream, transport);
        let stats = Arc::new(stats);
        let key = ConnectionKey {
            io: self.index,
            slot: slot_of(slot),
            generation: self.generation,
        };
        self.shared
            .clients
            .connections
            .lock()
            .insert(key.conn().0, Arc::clone(&stats));
        let new = Connection::new(socket, peer, self.generation, Arc::clone(&ids), stats);
        entry.insert(new);
        let mut io_shared = self.shared.clients.io[self.index].shared.lock();
        while io_shared.clients.len() <= slot {
            io_shared.clients.push(ClientInfo {
                generation: 0,
                session: NO_SESSION,
                ids: Arc::from([]),
                id_index: None,
                has_overflowed: false,
                last_active: now,
                touched: false,
            });
        }
        if let Some(peer) = io_shared.clients.get_mut(slot) {
            peer.generation = self.generation;
            peer.session = NO_SESSION;
            peer.set_ids(ids);
            peer.last_active = now;
            peer.has_overflowed = false;
        }
        drop(io_shared);
        let deadline = now.after(Duration::from_millis(
            self.config.sessionless_cnxn_timeout_ms,
        ));
        self.sessionless
            .push_back((deadline, slot, self.generation));
        self.enqueue(slot);
    }

    fn prepare_socket(&self, stream: &mut TcpStream) -> io::Result<()> {
        stream.set_nodelay(true)?;
        if self.config.client_tcp_keep_alive {
            socket2::SockRef::from(&*stream).set_keepalive(true)?;
        }
        Ok(())
    }

    /// Moves the connections that have missed their handshake deadline to `overdue`.
    pub(super) fn find_overdue(&mut self, now: Time) {
        while let Some((deadline, slot, generation)) = self.sessionless.front().copied()
            && deadline <= now
        {
            self.sessionless.pop_front();
            if let Some(conn) = self.connections.get_mut(slot)
                && conn.generation == generation
                && conn.phase() == Phase::AwaitHandshake
            {
                conn.socket.assume_readable();
                self.overdue.push((slot, generation));
                self.enqueue(slot);
            }
        }
    }

    pub(super) fn expire_sessionless(&mut self) {
        let (connections, counters) = (&mut self.connections, &self.shared.stats.counters);
        self.overdue.retain(|(slot, generation)| {
            let conn = connections.get_mut(*slot);
            let Some(conn) = conn.filter(|conn| {
                conn.generation == *generation && conn.phase() == Phase::AwaitHandshake
            }) else {
                return false;
            };
            if !conn.socket.is_readable() {
                Counters::inc(&counters.sessionless_connections_expired);
                conn.kill();
            }
            conn.socket.is_readable()
        });
    }
}
