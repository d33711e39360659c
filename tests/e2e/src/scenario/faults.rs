//! Faults with random targets and times. Each function injects one, ends it, and leaves an ensemble that
//! must recover. Faults of links need proxies or hosts.

mod disks;
mod links;

use std::time::Duration;

use anyhow::Result;
use roo_testkit::cluster::Member;
use roo_testkit::proxy::Proxy;
use roo_testkit::servers::pause;

use super::Ensemble;
use super::roles::{self, Roles};
pub(super) use disks::Disk;
pub(crate) use links::LinkFault;

/// A fault's name, and the function that injects it.
pub(crate) type Fault = (&'static str, fn(&mut Ensemble) -> Result<()>);

/// All faults; each run goes through them repeatedly in random order.
pub(crate) const FAULTS: &[Fault] = &[
    ("kill the leader", |it| it.at_leader(Ensemble::kill)),
    ("kill a follower", |it| it.at_follower(Ensemble::kill)),
    ("kill any two in a row", Ensemble::kill_two),
    ("kill all", Ensemble::kill_all),
    ("kill three leaders in a row", Ensemble::kill_leaders),
    (
        "kill a follower that returns, then the leader",
        Ensemble::kill_during_return,
    ),
    ("freeze the leader", |it| it.at_leader(Ensemble::freeze)),
    ("freeze a follower", |it| it.at_follower(Ensemble::freeze)),
    ("freeze all for a moment", Ensemble::freeze_all),
    ("cut the leader off", |it| it.at_leader(Ensemble::cut_off)),
    ("cut a follower off", |it| it.at_follower(Ensemble::cut_off)),
    ("cut one pair", |it| it.cut_pair(500, 4_000)),
    ("cut and heal again and again", Ensemble::flap),
    ("stall the leader's links", |it| {
        it.at_leader(Ensemble::stall)
    }),
    ("stall one link in one direction", Ensemble::stall_one),
    ("cut single connections", |it| it.at_connections(Proxy::cut)),
    ("stall single connections", |it| {
        it.at_connections(Proxy::stall)
    }),
    ("slow single connections", |it| {
        it.at_connections(|proxy| proxy.slow(Duration::from_millis(150)))
    }),
    ("slow links", Ensemble::slow_links),
    ("slow links, and kill the leader", Ensemble::slow_and_kill),
    ("empty a follower", |it| it.at_follower(Ensemble::empty)),
    ("empty the leader", Ensemble::empty_leader),
    ("disk: kill a server and damage a file", |it| {
        it.at_disk(disks::damage_file)
    }),
    ("disk: flip a bit while the server runs", |it| {
        it.at_disk(disks::flip_bit)
    }),
    ("disk: restart on an old copy", |it| {
        it.at_disk(disks::restore_old_copy)
    }),
    ("disk: restart a server and fill its disk", |it| {
        it.at_disk(disks::fill_disk)
    }),
    ("restart one after the other", Ensemble::rolling_restart),
];

/// A fault that only long runs have, because it needs [`Ensemble::prepare_stalls`].
pub(crate) const STALL_DISK: Fault = ("disk: stall its syncs", |it| it.at_disk(disks::stall));

/// Whether the fault with this name ends a server's process.
pub(crate) fn ends_processes(name: &str) -> bool {
    ["kill", "empty", "restart"]
        .iter()
        .any(|verb| name.contains(verb))
}

/// A fault of the server with this index.
type ServerFault = fn(&mut Ensemble, usize) -> Result<()>;

impl Ensemble {
    /// Waits until all servers follow one leader.
    pub(crate) fn await_complete(&mut self) -> Result<Roles> {
        roles::await_complete(&mut self.cluster)
    }

    /// Ends all faults except those of disks.
    pub(crate) fn heal(&mut self) -> Result<()> {
        self.heal_links()?;
        self.cluster.running().try_for_each(Member::thaw)?;
        self.cluster.restart_all()
    }

    pub(crate) fn wait(&mut self, low_ms: u64, high_ms: u64) {
        pause(Duration::from_millis(self.random.between(low_ms, high_ms)));
    }

    fn heal_after(&mut self, low_ms: u64, high_ms: u64) -> Result<()> {
        self.wait(low_ms, high_ms);
        self.heal()
    }

    fn at_leader(&mut self, fault: ServerFault) -> Result<()> {
        let leader = roles::await_leader(&mut self.cluster)?;
        fault(self, leader)
    }

    fn at_follower(&mut self, fault: ServerFault) -> Result<()> {
        let followers = self.await_complete()?.followers;
        let follower = self.random.pick(&followers);
        fault(self, follower)
    }

    /// Two different servers, chosen at random.
    fn pair(&mut self) -> (usize, usize) {
        let size = self.cluster.size();
        let one = self.random.below(size);
        (one, (one + 1 + self.random.below(size - 1)) % size)
    }

    fn kill_for(&mut self, server: usize, low_ms: u64, high_ms: u64) -> Result<()> {
        self.cluster[server].kill()?;
        self.wait(low_ms, high_ms);
        self.cluster[server].restart()
    }

    fn kill(&mut self, server: usize) -> Result<()> {
        self.kill_for(server, 0, 2_000)
    }

    fn kill_two(&mut self) -> Result<()> {
        for _ in 0..2 {
            let any = self.random.below(self.cluster.size());
            self.kill_for(any, 0, 300)?;
            self.wait(0, 300);
        }
        Ok(())
    }

    fn kill_all(&mut self) -> Result<()> {
        self.cluster.kill_all()?;
        self.heal_after(0, 500)
    }

    fn kill_leaders(&mut self) -> Result<()> {
        (0..3).try_for_each(|_| self.at_leader(|it, leader| it.kill_for(leader, 0, 300)))
    }

    fn kill_during_return(&mut self) -> Result<()> {
        let Roles { leader, followers } = self.await_complete()?;
        let follower = self.random.pick(&followers);
        self.kill_for(follower, 500, 2_000)?;
        self.wait(0, 200);
        self.kill(leader)
    }

    fn freeze(&mut self, server: usize) -> Result<()> {
        self.cluster[server].freeze()?;
        self.heal_after(500, 5_000)
    }

    fn freeze_all(&mut self) -> Result<()> {
        self.cluster.running().try_for_each(Member::freeze)?;
        self.heal_after(200, 1_500)
    }

    fn cut_off(&mut self, server: usize) -> Result<()> {
        self.isolate(server, LinkFault::Cut)?;
        self.heal_after(500, 4_000)
    }

    fn cut_pair(&mut self, low_ms: u64, high_ms: u64) -> Result<()> {
        let (one, other) = self.pair();
        self.break_link(one, other, LinkFault::Cut)?;
        self.heal_after(low_ms, high_ms)
    }

    fn flap(&mut self) -> Result<()> {
        (0..8).try_for_each(|_| self.cut_pair(20, 300).map(|()| self.wait(20, 300)))
    }

    fn stall(&mut self, server: usize) -> Result<()> {
        self.isolate(server, LinkFault::Stall)?;
        self.heal_after(500, 5_000)
    }

    fn stall_one(&mut self) -> Result<()> {
        let (one, other) = self.pair();
        self.break_link(one, other, LinkFault::StallOneWay)?;
        self.heal_after(500, 5_000)
    }

    fn slow_links(&mut self) -> Result<()> {
        self.slow_down()?;
        self.heal_after(1_000, 4_000)
    }

    fn slow_and_kill(&mut self) -> Result<()> {
        let leader = roles::await_leader(&mut self.cluster)?;
        self.slow_down()?;
        self.wait(200, 1_000);
        self.kill(leader)?;
        self.heal_after(500, 2_000)
    }

    /// Deletes a server's data. All servers must be up before and after, since the others must have
    /// every write that this server has acknowledged.
    fn empty(&mut self, server: usize) -> Result<()> {
        self.cluster[server].kill()?;
        self.cluster[server].wipe()?;
        self.disks[server].faults = 0;
        self.heal_after(0, 1_000)?;
        self.await_complete().map(drop)
    }

    fn empty_leader(&mut self) -> Result<()> {
        let leader = self.await_complete()?.leader;
        self.empty(leader)
    }

    fn rolling_restart(&mut self) -> Result<()> {
        for server in 0..self.cluster.size() {
            self.await_complete()?;
            self.cluster[server].stop()?;
            self.heal_after(0, 200)?;
        }
        Ok(())
    }
}
