//! The simulated world: the clock, the event queue, and the network between the processes. Events
//! happen in one thread, ordered by virtual time, then by when they were scheduled.

mod clones;
mod cluster_ids;
mod connections;
mod disks;
pub(crate) mod ensembles;
mod event_queue;
mod flow_control;
pub mod names;
mod outboxes;
pub mod scrubs;
mod servers;
mod starts;
mod wires;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use bytes::Bytes;
use roo_proto::ensemble::Ensemble;
use roo_proto::ids::{ServerId, SessionId, Time};
use roo_proto::recovery::ClusterId;
use roo_replica::event::{ConnId, Event as ReplicaEvent};
use roo_zab::effect::Role;
use roo_zab::message::LinkId;
use roo_zab::{Event, Proposal};

use crate::clients::{Client, ClientConn};
use crate::fact::{Entry, Fact};
use crate::faults::Fault;
use crate::invariants::{Invariants, Violation};
use crate::network::{Network, StreamId};
use crate::options::Options;
use crate::oracle::Oracle;
use crate::process::{Clock, Process};
use crate::recipes::workload::Shared;
use crate::rng::Rng;
use crate::storage::{self};
use crate::users::{UserEvent, Users};

use event_queue::EventQueue;

/// A scheduled event. Servers are counted from 0. `life` tells one run of a process from the next,
/// so that events of an earlier run are dropped.
#[derive(Clone, Debug)]
pub enum SimEvent {
    /// A packet reaches one end of a link.
    Packet(StreamId),
    /// The transports probe their connections.
    Probe,
    /// Another part of the log may be read for a learner.
    ReadLog {
        server: usize,
        life: u64,
        link: LinkId,
    },
    /// An end gives up a link whose heartbeat connection has ended.
    LinkAborted {
        link: usize,
        side: usize,
    },
    /// A dialled server learns of the link.
    Dialled {
        link: usize,
    },
    /// An end learns that its link is gone.
    LinkLost {
        link: usize,
        side: usize,
    },
    /// An election message arrives.
    Election {
        from: usize,
        to: usize,
    },
    /// A server notices that the path to another one has opened or closed.
    PathChanged {
        at: usize,
        life: u64,
        peer: usize,
        open: bool,
    },
    Deadline {
        server: usize,
        life: u64,
    },
    /// The disk has finished the jobs of a lane.
    Disk {
        server: usize,
        life: u64,
        lane: usize,
    },
    /// A leader has held back its proposals for long enough.
    HoldEnded {
        server: usize,
    },
    /// Another part of a snapshot can be sent.
    Slice {
        server: usize,
        life: u64,
        link: LinkId,
    },
    /// A server handles the events that it has collected.
    Batch {
        server: usize,
        life: u64,
    },
    /// An event that a server sends to itself.
    Loopback {
        server: usize,
        life: u64,
        event: Event,
    },
    /// A snapshot is queued for the disk; the replica may then take another.
    SnapshotEnded {
        server: usize,
        life: u64,
    },
    /// A server writes more of its own snapshot.
    OwnSlice {
        server: usize,
        life: u64,
    },
    /// A server's scrub takes its next step.
    Scrub {
        server: usize,
        life: u64,
    },
    /// A server's I/O thread learns that its nth read-index request was answered.
    ReadIndexConfirmed {
        server: usize,
        life: u64,
        nth: u64,
    },
    /// A client takes its turn.
    ClientTurn {
        client: usize,
    },
    /// A client's packet reaches the server.
    ClientUp {
        conn: ConnId,
    },
    /// A server's bytes reach the client.
    ClientDown {
        conn: ConnId,
    },
    /// A server learns that a client has disconnected.
    ClientGone {
        server: usize,
        life: u64,
        conn: ConnId,
    },
    /// Something happens to a user.
    User(UserEvent),
    /// Transactions are proposed.
    Workload,
    /// A fault begins or ends.
    Fault(Fault),
}

/// How often things happened, for the report and to check that seeds exercise them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    pub happenings: u64,
    pub proposals: u64,
    pub committed: u64,
    pub epochs: u64,
    pub crashes: u64,
    pub truncations: u64,
    pub snapshots_installed: u64,
    pub histories_read: u64,
    pub refused_starts: u64,
    pub reconfigurations: u64,
    pub local_sessions: u64,
    pub upgrades: u64,
    pub read_only_answers: u64,
    pub answers_of_leaders: u64,
    pub apache_links: u64,
    /// Rare branches, by name.
    pub reached: BTreeMap<&'static str, u64>,
}

impl Counts {
    /// Adds the counts of another run.
    pub fn add(&mut self, other: &Self) {
        self.happenings += other.happenings;
        self.proposals += other.proposals;
        self.committed += other.committed;
        self.epochs += other.epochs;
        self.crashes += other.crashes;
        self.truncations += other.truncations;
        self.snapshots_installed += other.snapshots_installed;
        self.histories_read += other.histories_read;
        self.refused_starts += other.refused_starts;
        self.reconfigurations += other.reconfigurations;
        self.local_sessions += other.local_sessions;
        self.upgrades += other.upgrades;
        self.read_only_answers += other.read_only_answers;
        self.answers_of_leaders += other.answers_of_leaders;
        self.apache_links += other.apache_links;
        for (branch, count) in &other.reached {
            *self.reached.entry(branch).or_default() += count;
        }
    }

    /// Counts a rare branch.
    pub fn reach(&mut self, branch: &'static str) {
        *self.reached.entry(branch).or_default() += 1;
    }
}

#[derive(Debug)]
pub struct World {
    /// The seed's options.
    pub options: Options,
    /// The source of randomness.
    pub rng: Rng,
    /// Virtual time, microseconds.
    pub now: u64,
    queue: EventQueue,
    pub network: Network,
    pub servers: Vec<Process>,
    /// One for each process if names have several addresses; see [`crate::twins`]. Otherwise empty.
    pub transports: Vec<names::Transport>,
    pub(crate) invariants: Invariants,
    /// The first violation.
    pub violation: Option<Violation>,
    pub counts: Counts,
    /// Whether faults still happen.
    pub is_stormy: bool,
    /// A number that makes the next transaction unique.
    pub next_entry: u64,
    /// A hash over everything that happened: equal for equal runs.
    pub trace: u64,
    /// What the servers have done, with [`Options::is_traced`].
    pub steps: Vec<roo_zab::trace::Step>,
    /// Whether to print every event.
    pub is_verbose: bool,
    /// The clients, their connections, and the model that checks their replies.
    pub clients: Vec<Client>,
    pub conns: BTreeMap<ConnId, ClientConn>,
    pub oracle: Oracle,
    /// What each server's clock showed when a leader applied the end of a session.
    pub session_ends: BTreeMap<SessionId, Vec<Time>>,
    /// The text of each ensemble that a client was shown, by version.
    pub shown: BTreeMap<i64, String>,
    /// The id of the next connection.
    pub next_conn: u64,
    /// The full servers that have led, with the epoch.
    led: BTreeSet<(usize, u32)>,
    /// The cluster id of each epoch's leader.
    cluster_ids: BTreeMap<u32, ClusterId>,
    /// Whether emptied servers have begun a second history; see [`crate::lost_majority`]. The checkers
    /// that assume a single history are off then.
    pub has_two_histories: bool,
    /// Whether a quorum has needed an empty voter that has the file `initialize`, or sends Apache's
    /// packets. No server can then tell an uncommitted end of its log from lost writes.
    has_trusted_empty_voter: bool,
    /// The new cluster ids of servers that kept their data but lost their id before all others had settled
    /// theirs. If such a server leads, its id may spread, and a server with the old one then sees another history.
    replacement_cluster_ids: BTreeSet<u64>,
    /// Whether clients have stopped sending requests.
    pub is_quiet: bool,
    /// Whether the faults have gone beyond what the protocol promises to tolerate. That ends the run.
    pub is_beyond_model: bool,
    /// Processes that run the real client.
    pub users: Users,
    /// The list of servers that the operator wants in every configuration.
    pub plan: Option<Ensemble>,
    /// What the users' recipes share with their checker, if recipes are checked.
    pub recipes: Option<Arc<Shared>>,
}

impl World {
    /// Creates the world of a seed, with every server about to start.
    pub fn new(options: Options) -> Self {
        #[cfg(feature = "injected-bugs")]
        roo_store::injected_bugs::set(match options.bug {
            Some(crate::injected_bugs::BugLocation::Store(bug)) => Some(bug),
            _ => None,
        });
        #[cfg(debug_assertions)]
        roo_proto::knob::set_seed(options.knobs, options.exempt_knobs);
        let mut rng = Rng::new(options.seed);
        let count = options.voters + options.observers + options.spares;
        let first = Arc::new(ensembles::first(&options));
        let servers = (0..count)
            .map(|at| {
                let id = ServerId(i64::try_from(at).unwrap_or(0) + 1);
                let known = ensembles::known_by(id, &first, &options);
                Process::new(id, &options, Clock::new(rng.below(1 << 40)), known)
            })
            .collect();
        let mut world = Self {
            rng,
            now: 0,
            queue: EventQueue::default(),
            network: Network::new(count),
            servers,
            transports: Vec::new(),
            invariants: Invariants::new(&first),
            violation: None,
            counts: Counts::default(),
            is_stormy: true,
            next_entry: 1,
            trace: 0,
            steps: Vec::new(),
            is_verbose: false,
            clients: vec![Client::default(); options.clients],
            conns: BTreeMap::new(),
            oracle: Oracle::default(),
            session_ends: BTreeMap::new(),
            shown: BTreeMap::new(),
            next_conn: 1,
            led: BTreeSet::new(),
            cluster_ids: BTreeMap::new(),
            has_two_histories: false,
            has_trusted_empty_voter: false,
            replacement_cluster_ids: BTreeSet::new(),
            is_quiet: false,
            is_beyond_model: false,
            users: Users::default(),
            plan: None,
            recipes: None,
            options,
        };
        for server in 0..count {
            let at = world.rng.below(50_000);
            world.after(at, SimEvent::Fault(Fault::Start { server }));
        }
        world.after(0, SimEvent::Probe);
        world.after(0, SimEvent::Workload);
        for client in 0..world.clients.len() {
            world.after(0, SimEvent::ClientTurn { client });
        }
        world.schedule_faults();
        world
    }

    /// Schedules an event, `us` microseconds from now.
    pub fn after(&mut self, us: u64, event: SimEvent) {
        self.queue.push(self.now + us, event);
    }

    /// Whether the run has ended early.
    pub const fn has_ended(&self) -> bool {
        self.violation.is_some() || self.is_beyond_model
    }

    /// Runs events until the given time, unless the run ends early.
    pub fn run_until(&mut self, until: u64) {
        while !self.has_ended() {
            let Some((at, event)) = self.queue.pop(until) else {
                break;
            };
            self.now = at;
            let ended = self.oracle.ended_sessions();
            self.happen(event);
            if self.oracle.ended_sessions() != ended {
                (0..self.users.list.len()).for_each(|user| self.check_lease(user));
            }
        }
        self.now = self.now.max(until);
    }

    fn note(&mut self, what: &SimEvent) {
        self.counts.happenings += 1;
        let (kind, a, b) = match what {
            SimEvent::Packet(id) => (1, id.link, id.side + 2 * id.connection as usize),
            SimEvent::Probe => (21, 0, 0),
            SimEvent::ReadLog { server, .. } => (22, *server, 0),
            SimEvent::LinkAborted { link, side } => (23, *link, *side),
            SimEvent::Dialled { link } => (2, *link, 0),
            SimEvent::LinkLost { link, side } => (3, *link, *side),
            SimEvent::Election { from, to } => (4, *from, *to),
            SimEvent::PathChanged { at, peer, .. } => (5, *at, *peer),
            SimEvent::Deadline { server, .. } => (6, *server, 0),
            SimEvent::Disk { server, lane, .. } => (7, *server, *lane),
            SimEvent::Slice { server, .. } => (8, *server, 0),
            SimEvent::Loopback { server, .. } => (11, *server, 0),
            SimEvent::ClientTurn { client } => (12, *client, 0),
            SimEvent::SnapshotEnded { server, .. } => (16, *server, 0),
            SimEvent::ClientUp { .. } => (13, 0, 0),
            SimEvent::ClientDown { .. } => (14, 0, 0),
            SimEvent::ClientGone { server, .. } => (15, *server, 0),
            SimEvent::User(_) => (17, 0, 0),
            SimEvent::ReadIndexConfirmed { server, .. } => (18, *server, 0),
            SimEvent::Batch { server, .. } => (19, *server, 0),
            SimEvent::HoldEnded { server } => (20, *server, 0),
            SimEvent::OwnSlice { server, .. } => (24, *server, 0),
            SimEvent::Scrub { server, .. } => (25, *server, 0),
            SimEvent::Workload => (9, 0, 0),
            SimEvent::Fault(_) => (10, 0, 0),
        };
        for value in [kind, a as u64, b as u64, self.now] {
            self.trace = (self.trace ^ value)
                .wrapping_mul(0x0100_0000_01B3)
                .rotate_left(23);
        }
        if self.is_verbose {
            self.say(|_| format!("{what:?}"));
        }
    }

    /// Prints a line in verbose mode.
    #[allow(clippy::print_stdout)]
    pub fn say(&self, what: impl FnOnce(&Self) -> String) {
        if self.is_verbose {
            println!("{:>10.3} ms  {}", self.now as f64 / 1000.0, what(self));
        }
    }

    /// Passes a fact to the invariant checkers.
    pub fn observe(&mut self, fact: &Fact) {
        if self.has_ended() || self.has_two_histories {
            return;
        }
        let result = if self.options.is_standalone {
            self.invariants.observe_standalone(fact)
        } else {
            self.invariants.observe(fact)
        };
        self.violation = result.err();
    }

    /// Records a violation, unless there already is one.
    pub fn break_rule(&mut self, invariant: &'static str, what: String) {
        if !self.has_ended() {
            self.violation = Some(Violation { invariant, what });
        }
    }

    fn happen(&mut self, event: SimEvent) {
        self.note(&event);
        match event {
            SimEvent::Packet(id) => self.on_packet(id),
            SimEvent::Probe => self.probe_connections(),
            SimEvent::ReadLog { server, life, link } => self.read_log(server, life, link),
            SimEvent::LinkAborted { link, side } => self.abort_link(link, side),
            SimEvent::Dialled { link } => self.on_dialled(link),
            SimEvent::LinkLost { link, side } => self.lose_link(link, side),
            SimEvent::Election { from, to } => self.on_election(from, to),
            SimEvent::PathChanged {
                at,
                life,
                peer,
                open,
            } => {
                if self.servers[at].life == life {
                    self.on_way(at, peer, open);
                }
            }
            SimEvent::Deadline { server, life } => self.on_deadline(server, life),
            SimEvent::Disk { server, life, lane } => {
                if self.servers[server].life == life {
                    self.on_disk(server, lane);
                }
            }
            SimEvent::Slice { server, life, link } => {
                if self.servers[server].life == life {
                    self.send_slice(server, link);
                }
            }
            SimEvent::Loopback {
                server,
                life,
                event,
            } => {
                if self.servers[server].life == life {
                    self.give(server, event);
                }
            }
            SimEvent::SnapshotEnded { server, life } => {
                if self.servers[server].life == life {
                    self.snapshot(server);
                    self.give_replica(server, ReplicaEvent::SnapshotEnded { is_written: true });
                }
            }
            SimEvent::OwnSlice { server, life } => self.write_slice(server, life),
            SimEvent::Scrub { server, life } => self.continue_scrub(server, life),
            SimEvent::ReadIndexConfirmed { server, life, nth } => self.on_shown(server, life, nth),
            SimEvent::Batch { server, life } => self.on_batch(server, life),
            SimEvent::ClientTurn { client } => self.on_client_turn(client),
            SimEvent::ClientUp { conn } => self.on_client_up(conn),
            SimEvent::ClientDown { conn } => self.on_client_down(conn),
            SimEvent::ClientGone { server, life, conn } => {
                if self.servers[server].life == life {
                    self.forget_client(server, conn);
                }
            }
            SimEvent::User(event) => self.on_user(event),
            SimEvent::HoldEnded { server } => self.start_disk(server),
            SimEvent::Workload => self.on_workload(),
            SimEvent::Fault(fault) => self.on_fault(fault),
        }
    }

    fn on_deadline(&mut self, server: usize, life: u64) {
        let process = &mut self.servers[server];
        if process.life == life && process.deadline == Some(self.now) {
            process.deadline = None;
            self.give(server, Event::DeadlineReached);
            self.settle_cluster_id(server);
            if self.options.relistings > 0 {
                self.obey_lists(server);
            }
        }
    }

    /// Draws the delay of a packet, in microseconds.
    pub(crate) fn delay(&mut self) -> u64 {
        let usual = self
            .rng
            .between(self.options.delay_min_us, self.options.delay_max_us);
        if self.is_stormy && self.rng.chance(self.options.delay_spike) {
            usual + self.rng.below(self.options.tick_ms * 2_000)
        } else {
            usual
        }
    }

    /// The server that leads, if any; of two, the one with the later epoch.
    pub fn leader(&self) -> Option<usize> {
        let leading = |at: &usize| matches!(self.servers[*at].role, Role::Leading { .. });
        (0..self.servers.len())
            .filter(leading)
            .max_by_key(|at| self.servers[*at].epoch())
    }

    /// The latest epoch that a full server has led.
    pub(crate) fn latest_epoch(&self) -> u32 {
        self.led.iter().map(|(_, epoch)| *epoch).max().unwrap_or(0)
    }

    fn on_workload(&mut self) {
        let us = 1_000_000_000 / self.options.proposals.max(1);
        let us = self.rng.between(0, us * 2);
        self.after(us, SimEvent::Workload);
        // Every server that believes it leads gets proposals: an old leader must not commit any.
        for server in 0..self.servers.len() {
            if matches!(self.servers[server].role, Role::Leading { .. }) && self.rng.chance(700) {
                let burst = self.rng.between(1, self.options.burst);
                for _ in 0..burst {
                    self.propose(server);
                }
            }
        }
    }

    /// Proposes a transaction at a leader.
    pub fn propose(&mut self, server: usize) -> Option<Entry> {
        self.propose_with(server, |content, rng| {
            let filler = rng.index(60);
            (storage::record(content, filler), None)
        })
    }

    /// Proposes the transaction that `make` returns for a zxid and a unique number.
    fn propose_with(
        &mut self,
        server: usize,
        make: impl FnOnce(Entry, &mut Rng) -> (Bytes, Option<Arc<Ensemble>>),
    ) -> Option<Entry> {
        let process = &self.servers[server];
        if process.paused || !self.clients.is_empty() {
            return None;
        }
        let zab = process.zab()?;
        let zxid = zab.next_zxid()?;
        let epoch = process.epoch()?;
        let content = Entry {
            zxid,
            id: self.next_entry,
        };
        let (txn, ensemble) = make(content, &mut self.rng);
        let entry = storage::entry_of(&txn);
        self.next_entry += 1;
        self.counts.proposals += 1;
        let id = process.id;
        self.observe(&Fact::Broadcast {
            server: id,
            epoch,
            entry,
        });
        let proposal = Proposal {
            zxid,
            txn,
            ensemble,
        };
        self.give(
            server,
            Event::Propose {
                batch: proposal.into(),
            },
        );
        Some(entry)
    }

    /// Resumes a paused process and delivers its queued events.
    pub fn resume(&mut self, server: usize) {
        self.servers[server].paused = false;
        let waiting: VecDeque<Event> = std::mem::take(&mut self.servers[server].inbox);
        let life = self.servers[server].life;
        for event in waiting {
            if self.servers[server].life != life {
                return;
            }
            self.give(server, event);
        }
        self.rearm(server);
        self.resume_links();
        for peer in (0..self.servers.len()).filter(|peer| *peer != server) {
            self.redial(peer, server);
        }
    }
}
