//! Leaders that this server couldn't connect to. The votes of a server behind a firewall may still
//! arrive, and it would win every election.
//!
//! The others must all stop voting for it at the same time. Otherwise they take turns: one avoids it
//! while another tries to reach it. So a leader is avoided for several attempts, and each new failure
//! restarts the timer.

use alloc::collections::BTreeSet;

use roo_proto::ids::{ServerId, Time};

use crate::rebreak::Bug;
use crate::server::Server;

/// How long leaders are avoided, in attempts to elect and reach one.
const ATTEMPTS: u64 = 4;

#[derive(Clone, Debug)]
pub(crate) struct Avoidance {
    leaders: BTreeSet<ServerId>,
    until: Time,
}

impl Avoidance {
    pub(crate) const fn new() -> Self {
        Self {
            leaders: BTreeSet::new(),
            until: Time(0),
        }
    }

    /// Notes that a leader couldn't be reached.
    pub(crate) fn add(&mut self, leader: ServerId, server: &Server) {
        // If too few are left, some of the earlier failures probably had other reasons.
        let remains = |id| id != leader && !self.leaders.contains(&id);
        if !server.membership.has_quorum(remains) || server.rebreak.has(Bug::ForgottenFirewall) {
            self.leaders.clear();
        }
        self.leaders.insert(leader);
        self.until = server.in_ms(attempt_ms(server).saturating_mul(ATTEMPTS));
    }

    /// Called when an election ends. If that has taken almost all of the time, the servers have
    /// avoided different leaders, and must all start over.
    pub(crate) fn on_elected(&mut self, server: &Server) {
        if self.until <= server.in_ms(attempt_ms(server)) {
            self.leaders.clear();
        }
    }

    /// When the timer expires, if it's running.
    pub(crate) fn ends_at(&self, now: Time) -> Option<Time> {
        (self.until > now).then_some(self.until)
    }

    /// Whether a server is avoided. It isn't if too few voters are left to elect another one;
    /// `may_help` says whether a voter may take part in that.
    pub(crate) fn applies_to(
        &self,
        id: ServerId,
        may_help: impl Fn(ServerId) -> bool,
        server: &Server,
    ) -> bool {
        let remains = |id| !self.leaders.contains(&id) && may_help(id);
        self.until > server.now
            && self.leaders.contains(&id)
            && server.membership.has_quorum(remains)
    }
}

const fn attempt_ms(server: &Server) -> u64 {
    let reach_ms = server.ticks_ms(server.config.init_limit);
    reach_ms.saturating_add(server.config.finalize_wait_ms)
}
