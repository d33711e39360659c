//! Admin commands about the local server: its configuration, files and statistics.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use roo_base::java_text::double;
use roo_config::ServerConfig;
use roo_proto::ids::Zxid;
use roo_store::file_name::list_snapshots;
use roo_telemetry::stats::Latency;
use serde::Serialize;

use super::Admin;
use super::ensemble::{LOOKING, Mode};
use super::environment::{VERSION, process_properties};
use super::response::{CommandResult, Failure, Pairs, json, object};
use crate::client::admin_call::Arguments;

impl Admin {
    /// The current configuration. Unlike the field `config`, it reflects reloads and
    /// reconfigurations, which can close client ports.
    pub fn current_config(&self) -> Arc<ServerConfig> {
        Arc::clone(&self.shared.config.lock())
    }

    /// The address for clients without TLS, which a reconfiguration can change.
    pub fn client_address(&self) -> Option<SocketAddr> {
        self.shared.config.lock().client_address
    }

    pub(super) fn configuration(&self) -> impl Serialize {
        let config = self.current_config();
        object! {
            client_port: port(config.client_address),
            data_dir: self.dir.snapshots.display().to_string(),
            data_log_dir: self.dir.logs.display().to_string(),
            tick_time: config.tick_time_ms,
            max_client_cnxns: config.max_client_cnxns,
            min_session_timeout: config.min_session_timeout_ms,
            max_session_timeout: config.max_session_timeout_ms,
            server_id: server_id(&config),
            client_port_listen_backlog: config.client_port_listen_backlog,
        }
    }

    pub(super) fn configuration_text(&self) -> String {
        let config = self.current_config();
        let (snapshots, logs) = self.directory_sizes();
        format!(
            "clientPort={}\nsecureClientPort={}\ndataDir={}\ndataDirSize={snapshots}\n\
             dataLogDir={}\ndataLogSize={logs}\ntickTime={}\nmaxClientCnxns={}\n\
             minSessionTimeout={}\nmaxSessionTimeout={}\nclientPortListenBacklog={}\n\
             serverId={}\n{}",
            port(config.client_address),
            port(config.client_tls.secure_address),
            self.dir.snapshots.display(),
            self.dir.logs.display(),
            config.tick_time_ms,
            config.max_client_cnxns,
            config.min_session_timeout_ms,
            config.max_session_timeout_ms,
            config.client_port_listen_backlog,
            server_id(&config),
            self.membership_text().unwrap_or_default(),
        )
    }

    /// The total sizes in bytes of (snapshots, logs).
    pub(super) fn directory_sizes(&self) -> (u64, u64) {
        // Don't touch a stalled disk: that could block all other four-letter words.
        let responds = self.shared.sync_timer.stalled_for().is_none();
        let sizes = responds.then(|| self.dir.sizes(self.disk.as_ref()).ok());
        sizes.flatten().unwrap_or_default()
    }

    pub(super) fn directories_text(&self) -> String {
        let (snapshots, logs) = self.directory_sizes();
        format!("datadir_size: {snapshots}\nlogdir_size: {logs}\n")
    }

    /// The latest digests of the tree, as (zxid, digest).
    fn digest_ring(&self) -> impl Iterator<Item = (i64, i64)> + use<> {
        let ring: Vec<_> = self.shared.state.read().recent_digests().collect();
        let ring = ring.into_iter();
        ring.map(|(zxid, digest)| (zxid.0, digest.cast_signed()))
    }

    pub(super) fn digests(&self) -> impl Serialize {
        let entry = |(zxid, digest)| object! { zxid: zxid, digest: digest, digest_version: 2 };
        object! { digests: self.digest_ring().map(entry).collect::<Vec<_>>() }
    }

    pub(super) fn digests_text(&self) -> String {
        let line = |(zxid, digest)| format!("{zxid:x}: {digest}\n");
        self.digest_ring().map(line).collect()
    }

    /// The configuration file, without comments and secrets. As in Apache ZooKeeper, only a
    /// standalone server returns it.
    pub(super) fn initial_configuration(&self) -> Option<&str> {
        let text = self.config.file_text.as_deref();
        text.filter(|_| self.config.ensemble.is_none())
    }

    pub(super) fn is_read_only(&self) -> bool {
        self.mode() == Some(Mode::ReadOnly)
    }

    pub(super) fn last_snapshot(&self) -> CommandResult<'_> {
        let failed = |error: &dyn std::fmt::Display| Failure::Failed(error.to_string());
        let disk = self.disk.as_ref();
        let files = list_snapshots(disk, &self.dir.snapshots).map_err(|error| failed(&error))?;
        let newest = files.iter().find(|file| !file.temporary);
        let newest = newest.ok_or_else(|| failed(&"there is no snapshot yet"))?;
        let written = disk
            .modified(&newest.path)
            .map_err(|error| failed(&error))?;
        json(object! {
            zxid: format!("{:x}", newest.zxid.0),
            timestamp: written.0 / 1000,
        })
    }

    pub(super) fn trace_mask(&self) -> i64 {
        self.trace_mask.load(Ordering::Relaxed)
    }

    pub(super) fn set_trace_mask(&self, arguments: &Arguments) -> CommandResult<'_> {
        let mask = arguments.get("traceMask");
        let required = "setTraceMask requires long traceMask argument";
        let text = mask.ok_or_else(|| Failure::Failed(required.into()))?;
        let bad = |_| Failure::Failed(format!("{required}, got {text}"));
        let tracemask: i64 = text.parse().map_err(bad)?;
        self.trace_mask.store(tracemask, Ordering::Relaxed);
        json(object! { tracemask: tracemask })
    }

    /// The process environment and the configured settings, named like Java's system properties.
    pub(super) fn system_properties(&self) -> Pairs<String, String> {
        let mut all = process_properties();
        all.extend(self.shared.config.lock().properties.iter().cloned());
        all.sort();
        Pairs(all)
    }

    pub(super) fn reset_server_stats(&self) {
        let stats = &self.shared.stats;
        stats.latency.reset();
        stats.response_size.reset();
        stats.last_response_size.store(0, Ordering::Relaxed);
        stats.reset_proposal_sizes();
        stats.counters.packets_received.store(0, Ordering::Relaxed);
        stats.counters.packets_sent.store(0, Ordering::Relaxed);
        stats
            .counters
            .fsync_threshold_exceed_count
            .store(0, Ordering::Relaxed);
    }

    pub fn connection_count(&self) -> usize {
        self.shared.clients.connections.lock().len()
    }

    /// The last zxid, and the number of nodes as Apache's server counts them.
    fn zxid_and_nodes(&self) -> (Zxid, usize) {
        let state = self.shared.state.read();
        (state.last_zxid(), state.tree.node_count() + 1)
    }

    /// The server's statistics since its start or the last reset. Times are in ms.
    pub(super) fn server_stats(&self) -> impl Serialize {
        let (zxid, nodes) = self.zxid_and_nodes();
        let (snapshots, logs) = self.directory_sizes();
        let stats = &self.shared.stats;
        let (counters, load) = (&stats.counters, |it: &AtomicU64| it.load(Ordering::Relaxed));
        let responses = Sizes::new(&stats.response_size, &stats.last_response_size);
        let server_stats = object! {
            packets_sent: load(&counters.packets_sent),
            packets_received: load(&counters.packets_received),
            fsync_threshold_exceed_count: load(&counters.fsync_threshold_exceed_count),
            client_response_stats: responses,
            provider_null: false,
            server_state: self.mode().map_or(LOOKING, Mode::name),
            outstanding_requests: self.shared.clients.outstanding.load(Ordering::Relaxed),
            min_latency: stats.latency.min(),
            avg_latency: stats.latency.mean(),
            max_latency: stats.latency.max(),
            data_dir_size: snapshots,
            log_dir_size: logs,
            last_processed_zxid: zxid.0,
            num_alive_client_connections: self.connection_count(),
            auth_failed_count: load(&counters.auth_failed_count),
            non_mtlsremote_conn_count: load(&counters.non_mtls_remote_conn_count),
            non_mtlslocal_conn_count: load(&counters.non_mtls_local_conn_count),
            uptime: self.shared.clock.now().millis_since(self.started),
        };
        object! {
            version: VERSION,
            read_only: self.is_read_only(),
            server_stats: server_stats,
            client_response: responses,
            #[serde(flatten)]
            leader: self.proposal_sizes().map(|sizes| object! { proposal_stats: sizes }),
            node_count: nodes,
        }
    }

    /// The response to `srvr`, or to `stat` if `clients` contains the list of connections. Doesn't
    /// access the disk, which may hang.
    pub(super) fn server_text(&self, clients: &str) -> String {
        let (zxid, nodes) = self.zxid_and_nodes();
        let stats = &self.shared.stats;
        let read_only = if self.is_read_only() {
            "READ-ONLY mode; serving only read-only clients\n"
        } else {
            ""
        };
        let proposals = self.proposal_sizes().map(|Sizes { last, min, max }| {
            format!("Proposal sizes last/min/max: {last}/{min}/{max}\n")
        });
        format!(
            "Zookeeper version: {VERSION}\n{read_only}{clients}Latency min/avg/max: {}/{}/{}\n\
             Received: {}\nSent: {}\nConnections: {}\nOutstanding: {}\nZxid: {zxid}\nMode: {}\n\
             Node count: {nodes}\n{}",
            stats.latency.min(),
            double(stats.latency.mean()),
            stats.latency.max(),
            stats.counters.packets_received.load(Ordering::Relaxed),
            stats.counters.packets_sent.load(Ordering::Relaxed),
            self.connection_count(),
            self.shared.clients.outstanding.load(Ordering::Relaxed),
            self.mode().map_or(LOOKING, Mode::name),
            proposals.unwrap_or_default(),
        )
    }

    /// Statistics about the sizes of proposals; `None` unless this server is the leader.
    fn proposal_sizes(&self) -> Option<Sizes> {
        let stats = &self.shared.stats;
        let leads = self.mode() == Some(Mode::Leader);
        leads.then(|| Sizes::new(&stats.proposal_size, &stats.last_proposal_size))
    }
}

/// The port number of `address`, or -1 if the port isn't open.
fn port(address: Option<SocketAddr>) -> i32 {
    address.map_or(-1, |address| address.port().into())
}

/// This server's id, or 0 on a standalone server.
fn server_id(config: &ServerConfig) -> i64 {
    config.ensemble.as_ref().map_or(0, |member| member.me.0)
}

/// Bytes of messages; -1 before the first one.
#[derive(Clone, Copy, Serialize)]
struct Sizes {
    #[serde(rename = "last_buffer_size")]
    last: i64,
    #[serde(rename = "min_buffer_size")]
    min: i64,
    #[serde(rename = "max_buffer_size")]
    max: i64,
}

impl Sizes {
    fn new(sizes: &Latency, last: &AtomicU64) -> Self {
        let is_empty = sizes.count() == 0;
        let [last, min, max] =
            [last.load(Ordering::Relaxed), sizes.min(), sizes.max()].map(|size| {
                if is_empty {
                    -1
                } else {
                    i64::try_from(size).unwrap_or(i64::MAX)
                }
            });
        Self { last, min, max }
    }
}
