//! A background thread that does the disk I/O for admin commands: it measures disk usage, runs
//! periodic checks, and saves events and disconnected clients. A stalled disk then blocks only
//! this thread, and not those that answer operators.

use std::time::Duration;

use roo_base::java_text::file_timestamp;
use roo_base::limits;
use roo_store::health::Finding;
use roo_store::replaced_files;
use roo_telemetry::disk_monitor::DiskUsage;

use super::connections::ConnectionInfo;
use super::health::HealthWatch;
use super::{Admin, DISCONNECTS_FILE};
use crate::shared::recent_disconnects::DisconnectedClient;
use crate::storage::disk_space::DiskSpaceWarning;

/// How often the thread runs its checks while nobody requests the disk usage.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// How often the list of disconnected clients is saved, in ms.
const SAVE_INTERVAL_MS: u64 = 10_000;

/// Runs until the thread for four-letter words has ended.
pub(crate) fn run(admin: &Admin) {
    let (shared, disk) = (&admin.shared, admin.disk.as_ref());
    let mut health_watch = HealthWatch::default();
    let mut disk_space_warning = DiskSpaceWarning::default();
    let mut last_saved = shared.clock.now();
    let mut timeout = Duration::ZERO;
    while shared
        .disk_usage
        .refresh(timeout, || read_disk_usage(admin))
    {
        timeout = CHECK_INTERVAL;
        let now = shared.clock.now();
        health_watch.check(admin);
        shared.events.save();
        disk_space_warning.check(disk, &admin.dir, now);
        admin.disk_forecast.record(disk, &admin.dir, now);
        if now.millis_since(last_saved) >= SAVE_INTERVAL_MS {
            last_saved = now;
            let file = admin.config.data_dir.join(DISCONNECTS_FILE);
            shared.clients.recent_disconnects.save(disk, &file);
        }
    }
    super::server_events::record_stop(shared);
    save_connected_clients(admin);
}

fn read_disk_usage(admin: &Admin) -> DiskUsage {
    let (disk, dir) = (admin.disk.as_ref(), &admin.dir);
    let last_damage = admin.shared.health.lock().findings.last().cloned();
    let files_moved_aside_since =
        |it: Finding| replaced_files::names_since(disk, dir, &file_timestamp(it.time));
    DiskUsage {
        log_space: disk.space(&dir.logs).ok().flatten(),
        snapshot_space: disk.space(&dir.snapshots).ok().flatten(),
        old_files: last_damage.map(files_moved_aside_since).unwrap_or_default(),
        lost_files: replaced_files::lost_names(disk, dir),
    }
}

/// Adds the clients that are still connected to the list of disconnected clients, and saves it.
/// Called when the server stops.
fn save_connected_clients(admin: &Admin) {
    let disconnects = &admin.shared.clients.recent_disconnects;
    for connection in ConnectionInfo::all(&admin.shared).take(limits::RECENT_DISCONNECTS) {
        let details = connection.details(&admin.shared);
        disconnects.add(DisconnectedClient {
            session: connection.session,
            address: connection.address,
            last_contact: None,
            ids: details.map(|it| it.ids).unwrap_or_default(),
        });
    }
    let file = admin.config.data_dir.join(DISCONNECTS_FILE);
    disconnects.save(admin.disk.as_ref(), &file);
}
