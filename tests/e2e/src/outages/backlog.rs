//! Writes more than one server's link can carry, and watches that server and its clients.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use roo_testkit::random::Random;
use roo_testkit::servers::{four_letter_word, pause, value_of};
use roo_testkit::session::Session;
use roo_testkit::wait::Wait;
use roo_testkit::wire::{self, op};

use super::cluster::IsolatedCluster;
use super::load::{Load, Role};

/// Together, these make 2 MB/s.
const VALUE_BYTES: u32 = 100_000;
const WRITE_INTERVAL: Duration = Duration::from_millis(50);

/// The most writes in progress, so that a slow reply doesn't lower the rate.
const WINDOW: i32 = 10;

const READER_TIMEOUTS_MS: [u16; 3] = [6_000, 10_000, 30_000];

/// A connection belongs to a link if it receives this many packets with data each second. An idle
/// one gets two, for HTTP/2's pings.
const LINK_PACKET_RATE: f64 = 4.0;
const LINK_SAMPLE: Duration = Duration::from_secs(3);

impl IsolatedCluster {
    /// Limits the packets between one server and the others, in both directions.
    pub(super) fn throttle_links_of(&self, id: u8) -> Result<()> {
        self.network.throttle(&self.others(id), &[id])?;
        self.network.throttle(&[id], &self.others(id))
    }

    /// Writes 2 MB/s at a server.
    pub(super) fn write_burst(&self, id: u8, megabytes: u32) -> Result<()> {
        let mut random = Random::new(1);
        let value = Vec::from_iter((0..VALUE_BYTES).map(|_| random.below(256).to_le_bytes()[0]));
        let mut session = Session::open(self.member(id).address())?;
        session.ensure_node("/large")?;
        let request = wire::set("/large", &value);
        let count = i32::try_from(megabytes * 1_000_000 / VALUE_BYTES)?;
        let mut due = Instant::now();
        for xid in 1..=count + WINDOW {
            if xid <= count {
                pause(due.saturating_duration_since(Instant::now()));
                session.send(xid, op::SET_DATA, &request)?;
                due += WRITE_INTERVAL;
            }
            if xid > WINDOW {
                let error = session.receive(xid - WINDOW)?.error;
                ensure!(error == 0, "a large write failed with error {error}");
            }
        }
        session.close()
    }

    /// The last zxid that a server has applied.
    pub(super) fn zxid(&self, id: u8) -> Result<u64> {
        let response = four_letter_word(self.member(id).address(), "srvr")?;
        Ok(u64::from_str_radix(value_of(&response, "Zxid: 0x")?, 16)?)
    }

    /// A counter of `mntr`, which the settings must allow.
    pub(super) fn counter(&self, id: u8, name: &str) -> Result<u64> {
        let value = self.member(id).metric(&format!("zk_{name}\t"));
        let value = value.with_context(|| format!("server {id} doesn't report {name}"))?;
        Ok(value.parse()?)
    }

    /// Whether a learner applies within `limit` what the leader has now.
    pub(super) fn catches_up(&self, learner: u8, leader: u8, limit: Duration) -> Result<bool> {
        let wanted = self.zxid(leader)?;
        let has_all = || Ok(self.zxid(learner).is_ok_and(|zxid| zxid >= wanted));
        let wait = Wait::at_most(limit).every_ms(200);
        Ok(wait.until("the learner catches up", has_all).is_ok())
    }

    /// The learner's ports of the connections that make up its link, the busiest first. Clients
    /// must be writing.
    pub(super) fn link_ports(&self, learner: u8, leader: u8) -> Result<Vec<u16>> {
        let (address, began) = (self.member(leader).peers(), Instant::now());
        let before = self.network.connections(learner, address)?;
        pause(LINK_SAMPLE);
        let after = self.network.connections(learner, address)?;
        let growth = |(port, packets): (u16, u64)| Some((packets - before.get(&port)?, port));
        let mut busy = Vec::from_iter(after.into_iter().filter_map(growth));
        let least = LINK_PACKET_RATE * began.elapsed().as_secs_f64();
        busy.retain(|(packets, _)| *packets as f64 >= least);
        busy.sort_unstable();
        ensure!(
            !busy.is_empty(),
            "server {learner} has no link to the leader"
        );
        Ok(busy.into_iter().rev().map(|(_, port)| port).collect())
    }

    /// Whether a learner is still connected to the leader from all of these ports.
    pub(super) fn has_ports(&self, learner: u8, leader: u8, ports: &[u16]) -> Result<bool> {
        let open = self
            .network
            .connections(learner, self.member(leader).peers())?;
        Ok(ports.iter().all(|port| open.contains_key(port)))
    }
}

/// Clients with short and long sessions that only read, and know only one server.
pub(super) struct Readers {
    loads: [Load; 3],
    began: Instant,
}

/// What the [`Readers`] have noticed.
#[derive(Debug, Default)]
pub(super) struct Reads {
    /// The longest time in which one of them got no reply.
    pub(super) longest_gap: Duration,
    pub(super) dropped: usize,
    /// The part of `dropped` that belongs to the shortest session.
    pub(super) dropped_short: usize,
    pub(super) expired: usize,
}

impl Readers {
    pub(super) fn start(cluster: &IsolatedCluster, server: u8) -> Result<Self> {
        let mut loads = READER_TIMEOUTS_MS.map(Load::new);
        for load in &mut loads {
            load.add(cluster, server, Role::Reader)?;
        }
        let began = Instant::now();
        Ok(Self { loads, began })
    }

    /// Whether each of them has lost its connection.
    pub(super) fn are_dropped(&self) -> bool {
        let has_failure = |load: &Load| !load.observations().failures.is_empty();
        self.loads.iter().all(has_failure)
    }

    /// Stops the clients. Their server must have caught up, or it may not know of an expiry yet.
    pub(super) fn finish(self) -> Result<Reads> {
        let (mut reads, ended) = (Reads::default(), Instant::now());
        for (index, mut load) in self.loads.into_iter().enumerate() {
            let seen = load.finish()?;
            let (gap, _) = seen.longest_pause(self.began, ended);
            reads.longest_gap = reads.longest_gap.max(gap);
            reads.dropped += seen.failures.len();
            if index == 0 {
                reads.dropped_short = reads.dropped;
            }
            reads.expired += seen.expired;
        }
        Ok(reads)
    }
}
