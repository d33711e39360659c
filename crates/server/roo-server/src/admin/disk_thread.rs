//! The thread that uses the disk for the threads that answer operators, so that a stalled disk
//! blocks only this one.

use std::time::Duration;

use roo_base::java_text::stamp;
use roo_base::limits;
use roo_store::health::Finding;
use roo_store::replaced_files;
use roo_telemetry::disk_monitor::DiskUsage;

use super::connections::ConnectionInfo;
use super::health::HealthWatch;
use super::{Admin, DISCONNECTS_FILE};
use crate::shared::recent_disconnects::DisconnectedClient;
use crate::storage::disk_space::DiskSpaceWarning;

/// How often the thread runs its checks while nobody asks for facts.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// How often the list of disconnected clients is saved, in ms.
const SAVE_INTERVAL_MS: u64 = 10_000;

/// Runs until the thread for four-letter words has ended.
pub fn run(admin: &Admin) {
    let (shared, disk) = (&admin.shared, admin.disk.as_ref());
    let mut health_watch = HealthWatch::default();
    let mut disk_space_warning = DiskSpaceWarning::default();
    let mut saved = shared.clock.now();
    let mut timeout = Duration::ZERO;
    while shared.disk_usage.refresh(timeout, || read_facts(admin)) {
        timeout = CHECK_INTERVAL;
        let now = shared.clock.now();
        health_watch.check(admin);
        disk_space_warning.check(disk, &admin.dir, now);
        admin.disk_forecast.record(disk, &admin.dir, now);
        if now.millis_since(saved) >= SAVE_INTERVAL_MS {
            saved = now;
            let file = admin.config.data_dir.join(DISCONNECTS_FILE);
            shared.clients.recent_disconnects.save(disk, &file);
        }
    }
    remember_clients(admin);
}

fn read_facts(admin: &Admin) -> DiskUsage {
    let (disk, dir) = (admin.disk.as_ref(), &admin.dir);
    let finding = admin.shared.health.lock().findings.last().cloned();
    let kept_since = |it: Finding| replaced_files::names_since(disk, dir, &stamp(it.time));
    DiskUsage {
        log_space: disk.space(&dir.logs).ok().flatten(),
        snapshot_space: disk.space(&dir.snapshots).ok().flatten(),
        old_files: finding.map(kept_since).unwrap_or_default(),
        lost_files: replaced_files::lost_names(disk, dir),
    }
}

/// Saves who was connected, before the server stops.
fn remember_clients(admin: &Admin) {
    let disconnects = &admin.shared.clients.recent_disconnects;
    for connection in ConnectionInfo::all(&admin.shared).take(limits::RECENT_DISCONNECTS) {
        let details = connection.details(&admin.shared);
        disconnects.add(DisconnectedClient {
            session: connection.session,
            address: connection.address,
            ids: details.map(|it| it.ids).unwrap_or_default(),
        });
    }
    let file = admin.config.data_dir.join(DISCONNECTS_FILE);
    disconnects.save(admin.disk.as_ref(), &file);
}
