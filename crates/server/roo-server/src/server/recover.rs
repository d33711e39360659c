//! Determines which data would be lost if `roo recover` forced a server to continue with its
//! remaining files. For a stopped server, it does a *trial start* whose writes stay in memory, so
//! nothing changes on disk.

use std::path::Path;
use std::sync::Arc;

use roo_base::clock::Clock;
use roo_config::{ServerConfig, encryption_keys};
use roo_node::membership;
use roo_node::start::OnDamage;
use roo_proto::ids::Zxid;
use roo_proto::recovery::Recovering;
use roo_status::recovery::explain;
use roo_store::data_dir::{self, FORCE_FILE, VERSION_DIR};
use roo_store::disk::Disk;
use roo_store::error::StoreError;
use roo_store::overlay_disk::OverlayDisk;
use roo_store::state_file::StoredState;
use roo_store::{meta, small_file};

use super::{StartError, StoredData, open_dir};

/// How many times to try reading `roo.state`, which can look damaged while a running server is
/// updating it.
const READ_ATTEMPTS: usize = 5;
const PASS_CONFIG_ADVICE: &str =
    "name the server's configuration as for `roo server`, for example `roo recover zoo.cfg`";

/// Why a server doesn't trust its data.
#[derive(Clone, Debug)]
pub struct DataLoss {
    /// What is wrong, one sentence each.
    pub problems: Vec<String>,
    /// The last zxid that is still in the files; `None` if a running server doesn't record it.
    pub last_remaining_zxid: Option<Zxid>,
    /// The highest zxid that the server is known to have had.
    pub highest_known_zxid: Zxid,
    /// Whether the server belongs to an ensemble.
    pub is_member: bool,
    pub is_running: bool,
}

/// Examines the data of a server, which may be running. Returns `None` if it needs no recovery.
///
/// # Errors
/// If the configuration isn't that of a server that has a data directory, or if the server couldn't
/// start even after `roo recover`.
pub fn examine(config: ServerConfig) -> Result<Option<DataLoss>, StartError> {
    require_data_dir(&config.data_dir)?;
    let disk = encryption_keys::disk(&config)?;
    let is_running = data_dir::is_in_use(disk.as_ref(), &config.data_dir)?;
    let read = || StoredState::read(disk.as_ref(), &config.data_dir.join(VERSION_DIR));
    let state = (1..READ_ATTEMPTS).fold(read(), |state, _| state.or_else(|_| read()));
    if is_running {
        // Loading the data a second time could exceed the memory of the server's container.
        return Ok(examine_running(&state?.unwrap_or_default(), &config));
    }
    require_ensemble(&config, disk.as_ref())?;
    // Ignore a damaged `roo.state` here: the trial start reports it.
    let state = state.ok().flatten().unwrap_or_default();
    examine_stopped(&state, config, disk)
}

/// Checks that `dir` is an existing data directory. The trial start would mistake a wrong path for
/// the empty directory of a new server.
fn require_data_dir(dir: &Path) -> Result<(), StoreError> {
    // If the lookup fails, let the trial start report the error.
    let may_exist = |name| dir.join(name).try_exists().unwrap_or(true);
    let names = [VERSION_DIR, "myid", meta::NAME];
    if names.into_iter().any(may_exist) {
        return Ok(());
    }
    Err(StoreError::Layout {
        path: dir.to_path_buf(),
        what: format!("not a data directory, because it has no {VERSION_DIR}"),
        advice: PASS_CONFIG_ADVICE.into(),
    })
}

/// Checks that a member's directory comes with an ensemble configuration. Otherwise, the trial
/// start would advise making the server standalone, when the operator merely didn't pass its
/// zoo.cfg.
fn require_ensemble(config: &ServerConfig, disk: &dyn Disk) -> Result<(), StoreError> {
    if config.ensemble.is_some() {
        return Ok(());
    }
    match membership::multi_voter_ensemble(meta::read_ensembles(disk, &config.data_dir)) {
        None => Ok(()),
        Some(ensemble) => Err(StoreError::Layout {
            path: config.data_dir.clone(),
            what: format!(
                "this is a stopped member of an ensemble ({}), and its directory isn't enough to \
                 examine it",
                membership::names(&ensemble)
            ),
            advice: PASS_CONFIG_ADVICE.into(),
        }),
    }
}

fn examine_running(state: &StoredState, config: &ServerConfig) -> Option<DataLoss> {
    let recovering = state.health.recovering?;
    Some(DataLoss {
        problems: vec![earlier_problem(state, recovering)],
        last_remaining_zxid: config.force_sync.then_some(state.durable_mark),
        highest_known_zxid: recovering.highest_known_position.zxid,
        is_member: true,
        is_running: true,
    })
}

/// Tries a forced start in memory.
fn examine_stopped(
    before: &StoredState,
    mut config: ServerConfig,
    disk: Arc<dyn Disk>,
) -> Result<Option<DataLoss>, StartError> {
    // A member refuses to start after repeated damage. A forced start skips that check, so try an
    // ordinary start as well.
    let is_failing = config.ensemble.is_some() && before.health.is_failing(Clock::new().wall());
    let refusal = is_failing
        .then(|| ordinary_start_error(&mut config, &disk))
        .flatten();
    let disk: Arc<dyn Disk> = Arc::new(OverlayDisk::new(disk));
    let dir = open_dir(&config, disk.as_ref())?;
    small_file::replace(disk.as_ref(), &config.data_dir.join(FORCE_FILE), b"")?;
    let StoredData { node, .. } =
        StoredData::read(&mut config, &disk, &dir, Clock::new(), OnDamage::Recover)?;
    if node.store.health().forced_at == before.health.forced_at {
        return Ok(None);
    }
    let recovering = before.health.recovering;
    let earlier = recovering.map(|recovering| earlier_problem(before, recovering));
    let found = node
        .opened
        .recovery_reasons
        .into_iter()
        .map(|(_, problem)| problem);
    let mut problems: Vec<String> = earlier.into_iter().chain(found).collect();
    if problems.is_empty() {
        problems.push(earlier_problem(before, Recovering::EMPTY));
    }
    problems.extend(refusal.map(|why| format!("the server has given up, and won't start: {why}")));
    let highest_known = recovering
        .map(|it| it.highest_known_position.zxid)
        .unwrap_or_default();
    Ok(Some(DataLoss {
        problems,
        last_remaining_zxid: Some(node.opened.replayed.last),
        highest_known_zxid: highest_known.max(before.durable_mark),
        is_member: config.ensemble.is_some(),
        is_running: false,
    }))
}

/// Why an ordinary start would fail.
fn ordinary_start_error(config: &mut ServerConfig, disk: &Arc<dyn Disk>) -> Option<StartError> {
    let disk: Arc<dyn Disk> = Arc::new(OverlayDisk::new(Arc::clone(disk)));
    match open_dir(config, disk.as_ref()) {
        Ok(dir) => StoredData::read(config, &disk, &dir, Clock::new(), OnDamage::Recover).err(),
        Err(error) => Some(error.into()),
    }
}

/// Why the server began to recover.
fn earlier_problem(state: &StoredState, Recovering { cause, .. }: Recovering) -> String {
    match state.health.findings.last().filter(|_| cause.is_fault()) {
        Some(finding) => finding.what.clone(),
        None => format!("this server is recovering, because {}", explain(cause)),
    }
}
