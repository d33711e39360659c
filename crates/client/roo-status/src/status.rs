//! Everything about one server that `roo status`, `roo top`, `roo doctor` or a web console needs.
//! The server replies to the command `peer` with it, with or without a leader; `roo` reads it back, and
//! fills in what it can for Apache's servers.
//!
//! Every field may be missing: older servers don't have the newer ones.

use std::collections::BTreeMap;
use std::fmt;

use roo_proto::ids::Zxid;
use serde::{Deserialize, Serialize};

use super::waiting::Waiting;
use crate::hexadecimal::zxid;
use crate::recovery::HealthStatus;

/// The status of one server. Unknown values are `None`; times are in ms, sizes in bytes.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct ServerStatus {
    pub role: Role,
    /// How long the server has had this role.
    pub role_ms: Option<u64>,
    /// The server's number; a standalone server has none.
    pub id: Option<i64>,
    pub product: Product,
    pub version: String,
    pub uptime_ms: Option<u64>,
    /// The last transaction that the server has applied.
    #[serde(with = "zxid")]
    pub zxid: Option<Zxid>,
    /// Sessions of the whole ensemble.
    pub sessions: Option<u64>,
    /// Connections to this server.
    pub connections: Option<u64>,
    pub outstanding_requests: Option<u64>,
    pub packets_received: Option<u64>,
    pub packets_sent: Option<u64>,
    pub nodes: Option<u64>,
    pub watches: Option<u64>,
    /// From a request's arrival to its reply, for all requests.
    pub requests: Option<Latency>,
    pub reads: Option<Latency>,
    pub writes: Option<Latency>,
    /// How long the disk takes to make writes durable.
    pub syncs: Option<Latency>,
    /// Writes below each top-level node. Empty if clients may not ask the server for `mntr`.
    pub written: BTreeMap<String, u64>,
    /// The disk with the logs.
    pub log_disk: Option<Disk>,
    /// The disk with the snapshots, which may be the same.
    pub snapshot_disk: Option<Disk>,
    /// The client port without TLS.
    pub client_port: Option<u16>,
    /// The client port with TLS.
    pub secure_client_port: Option<u16>,
    /// Whether the server stays out of its ensemble until its disk has room.
    #[serde(rename = "awaits_room")]
    pub is_disk_full: bool,
    /// How many days the disk with the logs lasts if it fills up as during the last day.
    pub disk_days: Option<u64>,
    /// How long the certificates that clients and other servers see are still valid.
    pub client_certificate_ms: Option<u64>,
    pub peer_certificate_ms: Option<u64>,
    /// `None` for a server that saves nothing.
    pub backup: Option<BackupStatus>,
    /// `None` for Apache's servers.
    pub health: Option<HealthStatus>,
    /// `None` for a standalone server.
    pub ensemble: Option<EnsembleStatus>,
}

impl ServerStatus {
    /// The disk with less free space.
    #[must_use]
    pub fn fullest_disk(&self) -> Option<Disk> {
        let disks = [self.log_disk, self.snapshot_disk].into_iter();
        disks.flatten().min_by_key(|disk| disk.free_bytes)
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Role {
    Leader,
    Follower,
    Observer,
    Standalone,
    /// Without a leader, but it serves clients that accept old data.
    ReadOnly,
    /// Without a leader.
    Looking,
    #[default]
    #[serde(other)]
    Unknown,
}

impl Role {
    /// The role with the name that `srvr` shows.
    #[must_use]
    pub fn parse(name: &str) -> Self {
        let all = [
            Self::Leader,
            Self::Follower,
            Self::Observer,
            Self::Standalone,
            Self::ReadOnly,
            Self::Looking,
        ];
        let mut all = all.into_iter();
        all.find(|role| role.name() == name).unwrap_or_default()
    }

    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Leader => "leader",
            Self::Follower => "follower",
            Self::Observer => "observer",
            Self::Standalone => "standalone",
            Self::ReadOnly => "read-only",
            Self::Looking => "looking",
            Self::Unknown => "unknown",
        }
    }
}

impl fmt::Display for Role {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.name())
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Product {
    RooKeeper,
    #[default]
    #[serde(rename = "Apache ZooKeeper", other)]
    Apache,
}

/// Since the server's start or the last reset.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Latency {
    pub count: Option<u64>,
    pub avg_ms: Option<f64>,
    pub p50_ms: Option<f64>,
    pub p99_ms: Option<f64>,
    pub max_ms: Option<f64>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Disk {
    pub free_bytes: u64,
    pub total_bytes: u64,
}

/// The continuous backup. Only the server's log and `roo doctor` say why it fails, because anybody may
/// ask for the status.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct BackupStatus {
    /// The age of the last complete backup, or the server's if there was none since its start.
    pub age_ms: u64,
    /// How long all attempts have failed; `None` if the last one didn't.
    pub failing_ms: Option<u64>,
}

/// How a server stands in its ensemble.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct EnsembleStatus {
    /// `ensemble.name`.
    pub name: Option<String>,
    /// The current configuration, in the form of `/zookeeper/config`.
    pub servers: Option<String>,
    /// The servers in zoo.cfg, if they differ.
    pub configured: Option<String>,
    /// Whether a reconfiguration has removed this server since it started.
    pub was_removed: bool,
    pub leader: Option<i64>,
    /// `election`, `discovery`, `synchronisation`, or `broadcast` for a server that takes part in
    /// commits.
    pub state: Option<String>,
    /// What exactly the server is waiting for.
    pub phase: Option<String>,
    pub epoch: Option<u64>,
    pub round: Option<u64>,
    pub vote: Option<i64>,
    /// The last transaction in the log, the last one that is durable, and the last one known to be
    /// committed.
    #[serde(with = "zxid")]
    pub logged: Option<Zxid>,
    #[serde(with = "zxid")]
    pub durable: Option<Zxid>,
    #[serde(with = "zxid")]
    pub committed: Option<Zxid>,
    pub voters: Option<u64>,
    /// Leader: the voters in sync besides itself.
    pub synced_followers: Option<u64>,
    /// Leader: its learners. Apache's servers don't list them.
    pub learners: Option<Vec<Learner>>,
    /// The other servers, as far as this one has tried to reach them.
    pub peers: Vec<Peer>,
    /// Set if there has been no leader for a while because voters are recovering.
    pub waiting: Option<Waiting>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Learner {
    pub id: i64,
    pub is_observer: bool,
    pub is_synced: bool,
    /// Whether it has stopped answering heartbeats. The leader keeps it for `syncLimit`.
    pub is_silent: bool,
    #[serde(with = "zxid")]
    pub acknowledged: Option<Zxid>,
}

/// The connection to another server.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Peer {
    /// `None` if it didn't identify itself.
    pub id: Option<i64>,
    /// `None` before the first attempt has ended.
    pub is_reachable: Option<bool>,
    /// For how long.
    pub since_ms: Option<u64>,
    /// Its client ports without and with TLS, as it last reported them over the peer link.
    pub client_port: Option<u16>,
    pub secure_client_port: Option<u16>,
    pub refusal: Option<Refusal>,
}

/// Why one of two servers has refused the other.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Refusal {
    pub reason: String,
    /// What is wrong and what to do.
    pub text: String,
    /// How long ago.
    pub ago_ms: u64,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_status_survives_json_and_unknown_fields() {
        let status = ServerStatus {
            role: Role::ReadOnly,
            zxid: Some(Zxid(0x1_0000_0002)),
            product: Product::RooKeeper,
            ensemble: Some(EnsembleStatus {
                learners: Some(vec![Learner::default()]),
                ..EnsembleStatus::default()
            }),
            ..ServerStatus::default()
        };
        let text = serde_json::to_string(&status).unwrap();
        assert!(text.contains(r#""role":"read-only""#), "{text}");
        assert!(text.contains(r#""zxid":"0x100000002""#), "{text}");
        assert_eq!(serde_json::from_str::<ServerStatus>(&text).unwrap(), status);
        let later = r#"{"role":"witness","product":"Other","future":[1],"zxid":null}"#;
        let later: ServerStatus = serde_json::from_str(later).unwrap();
        assert_eq!(later, ServerStatus::default());
    }
}
