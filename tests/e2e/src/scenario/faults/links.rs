//! Faults of the links between servers. Proxies close or stall connections; a network drops packets.

use std::time::Duration;

use anyhow::Result;
use roo_testkit::proxy::Proxy;

use super::{Ensemble, Roles};
use crate::network::Network;

/// A follower has up to this many connections to its leader, of which two make up its link.
const CONNECTIONS: usize = 4;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LinkFault {
    Cut,
    Stall,
    StallOneWay,
}

impl Ensemble {
    pub(super) fn break_link(&self, one: usize, other: usize, fault: LinkFault) -> Result<()> {
        if let Some(network) = &self.network {
            let (one, other) = (
                [self.cluster[one].id.try_into()?],
                [self.cluster[other].id.try_into()?],
            );
            return if fault == LinkFault::StallOneWay {
                network.drop_packets(&one, &other)
            } else {
                network.drop_between(&one, &other)
            };
        }
        let proxies = self.cluster.between(one, other);
        match fault {
            LinkFault::Cut => proxies.for_each(Proxy::block),
            LinkFault::Stall => proxies.for_each(Proxy::stall),
            LinkFault::StallOneWay => proxies.take(1).for_each(Proxy::stall),
        }
        Ok(())
    }

    pub(crate) fn isolate(&self, server: usize, fault: LinkFault) -> Result<()> {
        let mut others = (0..self.cluster.size()).filter(|it| *it != server);
        others.try_for_each(|other| self.break_link(server, other, fault))
    }

    /// Applies a fault to each of a follower's connections to the leader in turn, while the others
    /// work. A network drops the connection's packets, whatever the fault.
    pub(super) fn at_connections(&mut self, fault: fn(&Proxy)) -> Result<()> {
        for index in 0..CONNECTIONS {
            let Roles { leader, followers } = self.await_complete()?;
            let follower = self.random.pick(&followers);
            if let Some(network) = &self.network {
                let (from, to) = (self.cluster[follower].id.try_into()?, &self.cluster[leader]);
                if let Some(port) = network
                    .connections(from, to.peers())?
                    .keys()
                    .cycle()
                    .nth(index)
                {
                    network.drop_connection(from, *port, to.id.try_into()?)?;
                }
            } else if let Some(proxy) = self.cluster.between(follower, leader).next() {
                proxy.single_out(index);
                fault(proxy);
            }
            self.heal_after(200, 3_000)?;
        }
        Ok(())
    }

    pub(super) fn slow_down(&mut self) -> Result<()> {
        for link in self.cluster.proxies() {
            link.slow(Duration::from_millis(self.random.between(1, 60)));
        }
        let hosts = Vec::from_iter(1..=self.cluster.size().try_into()?);
        self.network
            .iter()
            .try_for_each(|it| it.throttle(&hosts, &hosts))
    }

    pub(super) fn heal_links(&self) -> Result<()> {
        self.cluster.proxies().for_each(Proxy::open);
        self.network.iter().try_for_each(Network::heal)
    }
}
