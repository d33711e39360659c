//! The four-letter word `mntr` and the admin command `monitor`, which list the server's role and
//! metrics. Java: `MonitorCommand`.

use roo_base::java_text::double;

use super::Admin;
use super::ensemble::{LOOKING, Mode, zab_state};
use super::environment::VERSION;
use super::response::{Pairs, Value};

/// ClickHouse's servers create this node when they connect.
const CLICKHOUSE: &str = "/clickhouse/sessions";

impl Admin {
    /// The server's role and all metrics; without a leader, only those that don't need one.
    pub(super) fn monitor(&self) -> Pairs<String, Value> {
        let mode = self.mode();
        let mut out: Vec<(String, Value)> = vec![
            ("version".into(), VERSION.into()),
            (
                "server_state".into(),
                mode.map_or(LOOKING, Mode::name).into(),
            ),
        ];
        let peer_state = match mode {
            None => Some(LOOKING),
            Some(Mode::Standalone | Mode::ReadOnly) => None,
            Some(Mode::Leader) => Some("leading"),
            Some(Mode::Follower) => Some("following"),
            Some(Mode::Observer) => Some("observing"),
        };
        if let Some(peer_state) = peer_state
            && let Some(zab) = self.metrics.zab()
        {
            let phase = zab_state(zab.phase);
            out.push((
                "peer_state".into(),
                format!("{peer_state} - {phase}").into(),
            ));
            if mode == Some(Mode::Observer) {
                let leader = zab.leader.map_or(-1, |leader| leader.0);
                out.push(("observer_master_id".into(), leader.into()));
            }
        }
        out.extend(self.metrics.entries());
        Pairs(out)
    }

    pub(super) fn monitor_text(&self) -> String {
        let metrics = self.monitor();
        let has_clickhouse = self.shared.state.read().tree.find(CLICKHOUSE).is_some();
        let lines = metrics.0.iter().map(|(name, value)| match value {
            Value::Count(value) => format!("zk_{name}\t{value}\n"),
            Value::Signed(value) => format!("zk_{name}\t{value}\n"),
            // Compat: C-226 in differences.md: ClickHouse's table `system.zookeeper_info` can't
            // read Apache's decimals.
            Value::Decimal(ms) if has_clickhouse && name == "avg_latency" => {
                format!("zk_{name}\t{ms:.0}\n")
            }
            Value::Decimal(value) => format!("zk_{name}\t{}\n", double(*value)),
            Value::Text(value) => format!("zk_{name}\t{value}\n"),
        });
        lines.collect()
    }
}
