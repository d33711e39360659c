//! Faults: what goes wrong, when, and how it's repaired.

use std::io;

use roo_zab::message::{PeerState, TransferReason};
use roo_zab::{Event, Zab};

use crate::invariants::is_quorum;
use crate::world::{SimEvent, World};

/// The ways in which a disk fails.
pub const DISK_ERRORS: [io::ErrorKind; 2] = [io::ErrorKind::StorageFull, io::ErrorKind::Other];

/// A fault or its repair. Servers are counted from 0.
#[derive(Clone, Debug)]
pub enum Fault {
    /// A process starts.
    Start { server: usize },
    /// A process crashes, at once or after a few more effects; or all of them crash.
    Crash,
    /// A process is paused for a while.
    Pause,
    /// A paused process resumes.
    Resume { server: usize, life: u64 },
    /// Packets between some servers are held back for a while.
    Partition,
    /// The packets flow again.
    Heal { ways: Vec<(usize, usize)> },
    /// One direction of a connection carries nothing for a while.
    ConnectionStall,
    /// A connection is reset.
    Reset,
    /// A clock runs at another rate, and the wall clock jumps by up to a day.
    Skew,
    /// A disk fails after a few more steps, which ends its process.
    DiskFailure,
    /// A disk does nothing for a while.
    Stall,
    /// A server's files are damaged silently.
    Rot,
    /// A server's tree changes without a transaction.
    WrongTree,
    /// A server's files are copied, so that they can come back later.
    Copy,
    /// A process crashes, unless it has done so already.
    End { server: usize, life: u64 },
    /// A server loses its disk, and comes back with an empty one.
    Wipe,
    /// A server writes a snapshot and purges old files.
    Snapshot,
    /// A server begins to check its files.
    Scrub,
    /// An operator ends a client's session.
    KillSession,
    /// An operator changes the ensemble.
    Reconfigure,
    /// An operator transfers the leadership.
    Transfer,
    /// An operator changes the server list in a server's configuration and restarts it.
    Relist,
}

impl World {
    /// Schedules the first fault of each kind that this seed has.
    pub fn schedule_faults(&mut self) {
        for fault in [
            Fault::Crash,
            Fault::Pause,
            Fault::Partition,
            Fault::Reset,
            Fault::ConnectionStall,
            Fault::Skew,
            Fault::DiskFailure,
            Fault::Stall,
            Fault::Rot,
            Fault::Copy,
            Fault::Snapshot,
            Fault::Reconfigure,
            Fault::Relist,
            Fault::Wipe,
            Fault::Transfer,
            Fault::WrongTree,
            Fault::Scrub,
            Fault::KillSession,
        ] {
            self.schedule_next(fault);
        }
    }

    fn rate(&self, fault: &Fault) -> u64 {
        let options = &self.options;
        match fault {
            Fault::Crash => options.crashes,
            Fault::Pause => options.pauses,
            Fault::Partition => options.partition_rate().0,
            // Half of them hit a heartbeat connection.
            Fault::Reset => 2 * options.resets,
            Fault::ConnectionStall => options.connection_stalls,
            Fault::Skew => options.skews,
            Fault::DiskFailure => options.disk_failures,
            Fault::Stall => options.stalls,
            Fault::Rot => options.rot,
            Fault::WrongTree => options.wrong_trees,
            Fault::Copy if options.rot > 0 => 2_000,
            Fault::Snapshot => options.snapshots,
            Fault::Scrub => options.scrubs,
            Fault::KillSession => options.session_kills,
            Fault::Reconfigure => options.reconfigurations,
            // Apache's packets have no room for the list in a learner's configuration.
            Fault::Relist if options.apache_links > 0 => 0,
            Fault::Relist => options.relistings,
            Fault::Wipe => options.wipes,
            Fault::Transfer => options.transfers,
            Fault::Start { .. }
            | Fault::Resume { .. }
            | Fault::Heal { .. }
            | Fault::Copy
            | Fault::End { .. } => 0,
        }
    }

    fn schedule_next(&mut self, fault: Fault) {
        self.schedule_at_rate(self.rate(&fault), SimEvent::Fault(fault));
    }

    /// Schedules an event that happens `rate` times in 1000 seconds on average.
    pub(crate) fn schedule_at_rate(&mut self, rate: u64, event: SimEvent) {
        if let Some(most) = 2_000_000_000_u64.checked_div(rate) {
            let us = self.rng.below(most);
            self.after(us, event);
        }
    }

    pub(crate) fn on_fault(&mut self, fault: Fault) {
        if !self.is_stormy && !matches!(fault, Fault::Start { .. }) {
            return;
        }
        self.schedule_next(fault.clone());
        match fault {
            Fault::Start { server } => self.start(server),
            Fault::Crash => self.begin_crash(),
            Fault::Pause => self.begin_pause(),
            Fault::Resume { server, life } => {
                if self.servers[server].life == life {
                    self.resume(server);
                }
            }
            Fault::Partition => self.begin_partition(),
            Fault::Heal { ways } => self.heal(&ways),
            Fault::Reset => self.reset_connection(),
            Fault::ConnectionStall => self.stall_connection(),
            Fault::Skew => self.skew(),
            Fault::DiskFailure => {
                let server = self.rng.index(self.servers.len());
                let kind = self.rng.pick(&DISK_ERRORS);
                let step = self.rng.below(8);
                let disk = &self.servers[server].storage.host.disk;
                disk.fail_from(disk.steps() + step, kind);
            }
            Fault::Rot => self.rot(),
            Fault::WrongTree => self.change_tree(),
            Fault::Stall => {
                let server = self.victim();
                self.servers[server].stalled_until = self.now + self.rng.below(2_000_000);
            }
            Fault::Copy => self.copy_files(),
            Fault::End { server, life } => {
                if self.servers[server].life == life {
                    self.crash(server);
                }
            }
            Fault::Snapshot => self.take_snapshot(),
            Fault::Scrub => self.begin_scrub(),
            Fault::KillSession => self.kill_session(),
            Fault::Reconfigure => self.reconfigure(),
            Fault::Relist => self.relist(),
            Fault::Wipe => self.wipe(),
            Fault::Transfer => {
                let server = self.rng.index(self.servers.len());
                let to = self.servers[server].id;
                if let Some(leader) = self.leader() {
                    let reason = TransferReason::Requested;
                    self.give(leader, Event::TransferLeadership { to, reason });
                }
            }
        }
    }

    fn skew(&mut self) {
        let server = self.rng.index(self.servers.len());
        let rate = self.rng.between(800, 1250);
        let now = self.now;
        self.servers[server].clock.set_rate(now, rate);
        let day_ms = 86_400_000;
        let ahead = self.rng.below(2 * day_ms).cast_signed() - day_ms.cast_signed();
        self.servers[server].wall_ahead_ms = ahead;
        self.rearm(server);
    }

    fn begin_crash(&mut self) {
        if self.rng.chance(self.options.crash_all) {
            for server in 0..self.servers.len() {
                self.crash(server);
            }
            return;
        }
        let server = self.victim();
        if self.servers[server].paused || self.rng.chance(300) {
            if self.rng.chance(self.options.clean_stops) && self.servers[server].storage.close() {
                self.counts.reach("clean stop");
            }
            self.crash(server);
        } else if self.servers[server].is_up() {
            self.servers[server].crash_in = Some(self.rng.below(10));
        } else {
            self.end_on_disk(server);
        }
    }

    /// Any server, but the leader more often, because it has the most to lose.
    pub(crate) fn victim(&mut self) -> usize {
        match self.leader() {
            Some(leader) if self.rng.chance(300) => leader,
            _ => self.rng.index(self.servers.len()),
        }
    }

    fn begin_pause(&mut self) {
        let server = self.victim();
        if self.servers[server].is_up() && !self.servers[server].paused {
            self.servers[server].paused = true;
            let life = self.servers[server].life;
            let us = self.rng.below(self.options.pause_max_ms * 1000);
            self.after(us, SimEvent::Fault(Fault::Resume { server, life }));
        }
    }

    /// Separates two groups, one pair, one direction of a pair, or one server from all others.
    fn begin_partition(&mut self) {
        let count = self.servers.len();
        let mut ways = Vec::new();
        let (a, b) = (self.victim(), self.rng.index(count));
        match self.rng.below(4) {
            0 => {
                let group = self.rng.next_u64();
                let side = |server: usize| group >> (server % 64) & 1;
                for from in 0..count {
                    for to in 0..count {
                        if side(from) != side(to) {
                            ways.push((from, to));
                        }
                    }
                }
            }
            1 => ways.extend([(a, b), (b, a)]),
            2 => ways.push((a, b)),
            _ => {
                for other in 0..count {
                    ways.extend([(a, other), (other, a)]);
                }
            }
        }
        ways.retain(|(from, to)| from != to);
        let flaps = if self.rng.chance(200) { 4 } else { 1 };
        let longest = self.options.partition_rate().1 * 1000;
        for _ in 0..flaps {
            let us = self.rng.below(longest);
            for (from, to) in &ways {
                self.network.block(*from, *to);
            }
            let ways = ways.clone();
            self.after(us, SimEvent::Fault(Fault::Heal { ways }));
        }
        self.notice(&ways, false);
    }

    /// When a path closes, only some servers notice at once; the others just hear nothing.
    fn notice(&mut self, ways: &[(usize, usize)], open: bool) {
        for (from, to) in ways {
            if self.servers[*from].is_up() && (open || self.rng.chance(300)) {
                self.way(*from, *to, open);
            }
        }
    }

    pub(crate) fn block(&mut self, ways: &[(usize, usize)]) {
        for (from, to) in ways {
            self.network.block(*from, *to);
        }
        self.notice(ways, false);
    }

    pub(crate) fn heal(&mut self, ways: &[(usize, usize)]) {
        for (from, to) in ways {
            self.network.unblock(*from, *to);
        }
        let open: Vec<(usize, usize)> = ways
            .iter()
            .flat_map(|(a, b)| [(*a, *b), (*b, *a)])
            .filter(|(a, b)| !self.network.is_blocked(*a, *b) && !self.network.is_blocked(*b, *a))
            .collect();
        self.notice(&open, true);
        self.resume_links();
    }

    fn take_snapshot(&mut self) {
        let server = self.rng.index(self.servers.len());
        self.snapshot(server);
    }

    /// After the storm, breaks servers until the next [`Self::calm`]: as many as leave a quorum of
    /// intact ones, or fewer. Returns them.
    pub fn break_minority(&mut self) -> Vec<usize> {
        let mut broken = Vec::new();
        for _ in 0..self.servers.len() {
            let server = self.victim();
            let remains = |id| {
                let at = self.position(id);
                at.filter(|at| *at != server && !broken.contains(at))
                    .is_some_and(|at| self.is_intact(at) && self.servers[at].health.has_served)
            };
            if !broken.contains(&server) && is_quorum(self.invariants.durability.active(), remains)
            {
                broken.push(server);
                self.break_server(server);
            }
        }
        broken
    }

    /// After the storm, leaves only the links of one voter, until the next [`Self::calm`]. All servers
    /// must be intact and serve, because a candidate only fetches recent records.
    pub fn leave_one_hub(&mut self) {
        let (count, hub) = (self.servers.len(), self.rng.index(self.options.voters));
        let pairs = (0..count).flat_map(|from| (0..count).map(move |to| (from, to)));
        let is_cut = |(from, to): &(usize, usize)| from != to && *from != hub && *to != hub;
        let ways: Vec<_> = pairs.filter(is_cut).collect();
        self.block(&ways);
    }

    fn break_server(&mut self, server: usize) {
        let process = &mut self.servers[server];
        // Apache's packets can't tell a follower to lead.
        let hands_over =
            |zab: &Zab| self.options.apache_links == 0 || zab.state() != PeerState::Leading;
        let may_hang = process.zab().is_some_and(hands_over);
        match self.rng.below(4) {
            0 if may_hang => process.stalled_until = u64::MAX,
            1 if process.is_up() => process.paused = true,
            2 => {
                let others = (0..self.servers.len()).filter(|other| *other != server);
                let ways = others.flat_map(|other| [(server, other), (other, server)]);
                let ways: Vec<_> = ways.collect();
                self.block(&ways);
            }
            _ => {
                process.back_at = u64::MAX;
                self.crash(server);
            }
        }
    }

    /// Ends the storm: repairs everything except files, and starts every server.
    pub fn calm(&mut self) {
        self.is_stormy = false;
        self.network.unblock_all();
        let now = self.now;
        for server in 0..self.servers.len() {
            let process = &mut self.servers[server];
            (process.crash_in, process.stalled_until) = (None, 0);
            if process.back_at == u64::MAX {
                process.back_at = 0;
            }
            self.servers[server].clock.set_rate(now, 1000);
            let disk = &self.servers[server].storage.host.disk;
            disk.fail_from(u64::MAX, io::ErrorKind::Other);
            if self.servers[server].paused {
                self.resume(server);
            }
        }
        self.settle_lists();
        for server in 0..self.servers.len() {
            if self.servers[server].is_up() {
                self.rearm(server);
            } else {
                self.start(server);
            }
        }
        self.resume_links();
        for a in 0..self.servers.len() {
            for b in 0..self.servers.len() {
                if a != b {
                    self.way(a, b, true);
                }
            }
        }
    }
}
