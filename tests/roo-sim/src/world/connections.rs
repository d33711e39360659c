//! The connections of a link: their delays and bandwidth, and how they stall and end.

use std::sync::Arc;

use roo_zab::Event;

use crate::network::{Connection, InFlight, Packet, StreamId};

use super::{SimEvent, World};

/// How many permits the receiver of a link has.
const RECEIVE_BUDGET: usize = 16;
/// The transport doesn't report smaller reads.
const MIN_PROGRESS_BYTES: usize = 256;
/// How much data the routers of a slow link hold in front of a heartbeat.
const ROUTER_BYTES: usize = 32 << 10;
/// How long a link can outlive its heartbeat connection.
const FLUSH_US: u64 = 1_000_000;

impl World {
    /// A link's bandwidth in bytes per millisecond, if it's limited now.
    pub(super) fn bandwidth(&self, number: usize) -> Option<usize> {
        let link = self.network.links.get(&number)?;
        let of_servers = [0, 1].map(|side| self.servers[link.server(side)].bandwidth);
        let own = link.bandwidth.filter(|_| self.is_stormy);
        of_servers.into_iter().flatten().chain(own).min()
    }

    /// Sends a packet to one end of a link, on the connection that carries its kind.
    pub(super) fn push(&mut self, number: usize, side: usize, packet: Packet) {
        let [data, heartbeats] = StreamId::both(number, side);
        match &packet {
            Packet::Data(message) if message.is_heartbeat() => self.push_on(heartbeats, packet),
            Packet::Closed => {
                self.push_on(data, Packet::Closed);
                self.push_on(heartbeats, Packet::Closed);
            }
            _ => self.push_on(data, packet),
        }
    }

    fn push_on(&mut self, id: StreamId, packet: Packet) {
        let us = self.delay() + self.router_delay(id);
        let Some(stream) = self.network.stream(id) else {
            return;
        };
        if stream.is_lossy && !matches!(packet, Packet::Closed) {
            return;
        }
        stream.push(InFlight::new(self.now + us, packet));
        if stream.queue.len() == 1 {
            self.wake(id);
        }
    }

    /// How long a heartbeat waits behind the other connection's data, in microseconds.
    fn router_delay(&mut self, id: StreamId) -> u64 {
        let [data, _] = StreamId::both(id.link, id.side);
        match (self.bandwidth(id.link), self.network.stream(data)) {
            (Some(bandwidth), Some(stream)) if id != data => {
                (stream.bytes.min(ROUTER_BYTES) * 1000 / bandwidth) as u64
            }
            _ => 0,
        }
    }

    /// Schedules the next step of a stream's first packet.
    fn wake(&mut self, id: StreamId) {
        if let Some(at) = self.network.stream(id).and_then(|it| it.next_at()) {
            self.after(at.saturating_sub(self.now), SimEvent::Packet(id));
        }
    }

    /// Delivers the packets that a partition, a stall, a pause or back-pressure has held back.
    pub fn resume_links(&mut self) {
        for id in self.network.stream_ids() {
            self.wake(id);
        }
    }

    pub(super) fn on_packet(&mut self, id: StreamId) {
        let Some((other, end)) = self.network.ends(id) else {
            return;
        };
        let process = &mut self.servers[end.server];
        if self.network.is_blocked(other, end.server) || process.paused {
            return;
        }
        let is_data = id.connection == Connection::Data;
        let (link, permits) = &process.budget;
        if is_data && *link == end.id && Arc::strong_count(permits) > RECEIVE_BUDGET {
            process.is_throttled = true;
            return;
        }
        let bandwidth = self.bandwidth(id.link).filter(|_| is_data);
        let (now, step_ms) = (self.now, self.options.heartbeat_ms().div_ceil(2));
        let stream = self.network.stream(id);
        let Some((bytes, packet)) = stream.and_then(|it| it.advance(now, bandwidth, step_ms))
        else {
            return;
        };
        self.wake(id);
        if is_data {
            self.report_space(id);
        }
        if is_data && bytes >= MIN_PROGRESS_BYTES && self.network.links[&id.link].apache.is_none() {
            let link = end.id;
            self.give(end.server, Event::Receiving { link, bytes });
        }
        // That event may have ended the link, or the server.
        if self.network.stream(id).is_none() {
            return;
        }
        match packet {
            None => {}
            Some(Packet::Opened(cluster_id)) => {
                self.handshake(end.server, other, Some(end.id), cluster_id);
                self.give(end.server, Event::LinkOpened { link: end.id });
            }
            Some(Packet::Closed) => self.end_connection(id),
            Some(Packet::Data(message)) => {
                self.count_catch_up(id.link, &message);
                self.receive_message(end.server, end.id, message);
            }
            Some(Packet::Apache(bytes)) => self.receive_bytes(id.link, id.side, &bytes),
        }
    }

    /// The receiver of a stream learns that its connection has ended.
    fn end_connection(&mut self, id: StreamId) {
        let StreamId { link, side, .. } = id;
        if id.connection == Connection::Data {
            return self.abort_link(link, side);
        }
        if let Some(stream) = self.network.stream(id) {
            stream.lose_after(0);
        }
        self.cut(id.reverse());
        self.after(FLUSH_US, SimEvent::LinkAborted { link, side });
    }

    /// The transport at one end gives up a link.
    pub(super) fn abort_link(&mut self, number: usize, side: usize) {
        if self
            .network
            .links
            .get(&number)
            .is_some_and(|it| !it.deaf[side])
        {
            self.cut_both(number, 1 - side);
            self.lose_link(number, side);
        }
    }

    /// One end has died: some of its last packets are lost, then the peer learns of it.
    pub(super) fn break_link(&mut self, number: usize, side: usize) {
        self.cut_both(number, 1 - side);
        if let Some(end) = self.network.links.get(&number).and_then(|l| l.ends[side]) {
            self.network.forget(end.server, end.id);
        }
    }

    /// Resets one connection: each end receives some of the packets in flight, then learns of it.
    pub fn reset_connection(&mut self) {
        let Some(id) = self.any_stream() else { return };
        for id in [id, id.reverse()] {
            let StreamId { link, side, .. } = id;
            self.cut(id);
            if id.connection == Connection::Data {
                let us = self.delay();
                self.after(us, SimEvent::LinkLost { link, side });
            }
        }
    }

    /// Holds up one direction of one connection, for up to twice `syncLimit`.
    pub fn stall_connection(&mut self) {
        let Some(id) = self.any_stream() else { return };
        let ticks = self.rng.pick(&[1, 2 * self.options.sync_limit]);
        let until = self.now + self.rng.below(ticks * self.options.tick_ms * 1000);
        if let Some(stream) = self.network.stream(id) {
            stream.stalled_until = until;
            self.wake(id);
        }
    }

    fn any_stream(&mut self) -> Option<StreamId> {
        let all = self.network.stream_ids();
        all.get(self.rng.index(all.len())).copied()
    }

    fn cut_both(&mut self, number: usize, side: usize) {
        for id in StreamId::both(number, side) {
            self.cut(id);
        }
    }

    /// Ends a stream after some of its packets.
    fn cut(&mut self, id: StreamId) {
        if let Some(stream) = self.network.stream(id).filter(|it| !it.is_lossy) {
            stream.lose_after(self.rng.index(stream.queue.len() + 1));
            self.push_on(id, Packet::Closed);
        }
    }

    /// Twice a tick, RooKeeper's transport probes its connections, and closes those on which nothing
    /// has arrived for `syncLimit`.
    pub(super) fn probe_connections(&mut self) {
        self.after(self.options.tick_ms * 500, SimEvent::Probe);
        for id in self.network.stream_ids() {
            let Some((other, end)) = self.network.ends(id) else {
                continue;
            };
            if self.network.links[&id.link].apache.is_some() || self.servers[end.server].paused {
                continue;
            }
            self.check_queue(id);
            // In the other seeds, a pause stops the replica, but not its transport.
            let is_stopped = self.servers[other].paused && self.options.seed.is_multiple_of(2);
            let is_silent = is_stopped || self.network.is_blocked(other, end.server);
            let Some(stream) = self.network.stream(id) else {
                continue;
            };
            let is_idle = is_silent || stream.stalled_until > self.now;
            stream.idle_probes = if is_idle { stream.idle_probes + 1 } else { 0 };
            if stream.idle_probes == 2 * (self.options.sync_limit + 1) {
                self.counts.reach("idle connection");
                self.end_connection(id);
            }
        }
    }
}
