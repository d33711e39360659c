//! Finds out what `roo recover` would give up. Changes nothing.

use std::sync::Arc;

use roo_proto::ids::Zxid;
use roo_proto::recovery::Recovering;
use roo_store::data_dir::{self, FORCE_FILE, VERSION_DIR};
use roo_store::disk::Disk;
use roo_store::small_file;
use roo_store::state_file::StoredState;
use roo_store::trial_disk::TrialDisk;

use super::{Found, StartError, open_dir};
use crate::admin::health::explain;
use crate::clock::Clock;
use crate::config::ServerConfig;
use crate::encryption_keys;

/// How often to read `roo.state`, which seems damaged at the moment when a server writes a mark.
const READ_ATTEMPTS: usize = 5;

/// Why a server doesn't trust its data.
#[derive(Clone, Debug)]
pub struct Loss {
    /// What is wrong, one sentence each.
    pub problems: Vec<String>,
    /// The last change that is left; `None` if a running server doesn't record it.
    pub left: Option<Zxid>,
    /// The last change that the server is known to have had.
    pub had: Zxid,
    /// Whether the server belongs to an ensemble.
    pub is_member: bool,
    pub is_running: bool,
}

/// Examines the data of a server, which may be running. Returns `None` if it has no doubts.
///
/// # Errors
/// If the server couldn't start even after `roo recover`.
pub fn examine(config: ServerConfig) -> Result<Option<Loss>, StartError> {
    let disk = encryption_keys::disk(&config)?;
    let is_running = data_dir::is_in_use(disk.as_ref(), &config.data_dir)?;
    let read = || StoredState::read(disk.as_ref(), &config.data_dir.join(VERSION_DIR));
    let state = (1..READ_ATTEMPTS).fold(read(), |state, _| state.or_else(|_| read()));
    if is_running {
        // Loading the data a second time could exceed the memory of the server's container.
        return Ok(of_running(&state?.unwrap_or_default(), &config));
    }
    // The trial reports a damaged file.
    let state = state.ok().flatten().unwrap_or_default();
    of_stopped(&state, config, disk)
}

fn of_running(state: &StoredState, config: &ServerConfig) -> Option<Loss> {
    let recovering = state.health.recovering?;
    Some(Loss {
        problems: vec![earlier_problem(state, recovering)],
        left: config.force_sync.then_some(state.durable_mark),
        had: recovering.had.zxid,
        is_member: true,
        is_running: true,
    })
}

/// Tries a forced start in memory.
fn of_stopped(
    before: &StoredState,
    mut config: ServerConfig,
    disk: Arc<dyn Disk>,
) -> Result<Option<Loss>, StartError> {
    let disk: Arc<dyn Disk> = Arc::new(TrialDisk::new(disk));
    let dir = open_dir(&config, disk.as_ref())?;
    small_file::replace(disk.as_ref(), &config.data_dir.join(FORCE_FILE), b"")?;
    let Found { store, loaded, .. } = Found::read(&mut config, &disk, &dir, Clock::new(), true)?;
    if store.health().forced_at == before.health.forced_at {
        return Ok(None);
    }
    let recovering = before.health.recovering;
    let earlier = recovering.map(|recovering| earlier_problem(before, recovering));
    let found = loaded.opened.doubts.into_iter().map(|(_, problem)| problem);
    let mut problems: Vec<String> = earlier.into_iter().chain(found).collect();
    if problems.is_empty() {
        problems.push(earlier_problem(before, Recovering::EMPTY));
    }
    let had = recovering.map(|it| it.had.zxid).unwrap_or_default();
    Ok(Some(Loss {
        problems,
        left: Some(loaded.opened.replayed.last),
        had: had.max(before.durable_mark),
        is_member: config.ensemble.is_some(),
        is_running: false,
    }))
}

/// Why the server began to recover.
fn earlier_problem(state: &StoredState, Recovering { cause, .. }: Recovering) -> String {
    match state.health.findings.last().filter(|_| cause.is_fault()) {
        Some(finding) => finding.what.clone(),
        None => format!("this server is recovering, because {}", explain(cause)),
    }
}
