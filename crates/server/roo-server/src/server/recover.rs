//! The part of `roo recover` that works in a server's data directory. Operators run that command to
//! continue with the data that is left after servers or files were lost.
//!
//! It talks to a running member through [`Coordinator`]. For a stopped server, [`examine`] does
//! *trial starts*, whose writes stay in memory, and [`force`] or [`rejoin()`] changes the files.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use roo_base::clock::Clock;
use roo_base::java_text::file_timestamp;
use roo_base::random::random;
use roo_config::{ServerConfig, encryption_keys};
use roo_persistence::membership;
use roo_persistence::start::{LoadedNode, OnDamage};
use roo_proto::ids::Zxid;
use roo_store::data_dir::{self, DataDir, VERSION_DIR};
use roo_store::disk::overlay::OverlayDisk;
use roo_store::disk::{Disk, OsDisk};
use roo_store::error::StoreError;
use roo_store::metadata::meta_file;
use roo_store::metadata::state_file::StoredState;
use roo_store::repair::mailbox::Mailbox;
use roo_store::repair::rejoin;
pub use roo_zab::forced_recovery::{Order, Refusal, Summary, Survey};

use super::{StartError, StoredData, open_dir};
pub use crate::replication::forced_recovery::messages::{Answer, Answers};
use crate::replication::forced_recovery::messages::{Request, Response, encode};

/// The advice for a command line that doesn't describe the server.
pub const PASS_CONFIG_ADVICE: &str =
    "name the server's configuration as for `roo server`, for example `roo recover zoo.cfg`";
/// How long a running server may take to respond.
const RESPONSE_TIMEOUT: Duration = Duration::from_mins(1);
/// How often to look for the response.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Whether a server is running in `data_dir`.
///
/// # Errors
/// If that isn't a data directory. A trial start would mistake a wrong path for a new server's.
pub fn is_running(data_dir: &Path) -> Result<bool, StartError> {
    // If the lookup fails, the next step reports the error.
    let may_exist = |name| data_dir.join(name).try_exists().unwrap_or(true);
    if ![VERSION_DIR, "myid", meta_file::NAME]
        .into_iter()
        .any(may_exist)
    {
        return Err(StartError::Store(StoreError::Layout {
            path: data_dir.to_path_buf(),
            what: format!("not a data directory, because it has no {VERSION_DIR}"),
            advice: PASS_CONFIG_ADVICE.into(),
        }));
    }
    Ok(data_dir::is_in_use(&OsDisk, data_dir)?)
}

/// The server that runs in this data directory.
#[derive(Clone, Copy, Debug)]
pub struct Coordinator<'a>(pub &'a Path);

impl Coordinator<'_> {
    /// Asks all servers what they have. Returns `None` for a standalone server.
    ///
    /// # Errors
    /// If the server doesn't respond, or takes no part in its ensemble.
    pub fn ask(self) -> Result<Option<Answers>, String> {
        self.call(None)
    }

    /// Orders the servers to carry out the plan that follows from `accepted`.
    ///
    /// # Errors
    /// As for [`Self::ask`], and if their state now calls for another plan.
    pub fn force(self, accepted: &Answers) -> Result<(), String> {
        self.call(Some(accepted.clone())).map(drop)
    }

    fn call(self, accepted: Option<Answers>) -> Result<Option<Answers>, String> {
        let (requests, responses) = (Mailbox::requests(self.0), Mailbox::responses(self.0));
        let failed = |error: StoreError| StartError::from(error).to_string();
        let (id, sent) = (random(), Instant::now());
        requests
            .put(&OsDisk, &encode(&Request { id, accepted }))
            .map_err(failed)?;
        while sent.elapsed() < RESPONSE_TIMEOUT {
            if let Some(bytes) = responses.take(&OsDisk).map_err(failed)?
                && let Ok(response) = serde_json::from_slice::<Response>(&bytes)
                && response.id == id
            {
                return response.result;
            }
            std::thread::park_timeout(POLL_INTERVAL);
        }
        requests.take(&OsDisk).map_err(failed)?;
        Err(format!(
            "the server in {} doesn't respond: it may still be loading its data, or its disk may be \
             full or stalled. Check its log, or run the command on another server",
            self.0.display()
        ))
    }
}

/// Why a stopped server refuses to start, and what [`force`] would leave.
#[derive(Clone, Debug)]
pub struct DataLoss {
    pub problem: String,
    /// The last zxid that is still in the files.
    pub last_remaining_zxid: Zxid,
    /// The highest zxid that the server is known to have had.
    pub highest_known_zxid: Zxid,
    /// The members of the ensemble that the server would leave.
    pub former_ensemble: Option<String>,
}

/// Examines the data of a stopped server. Returns `None` if it can start.
///
/// # Errors
/// If it couldn't start even after [`force`].
pub fn examine(config: &ServerConfig) -> Result<Option<DataLoss>, StartError> {
    let disk = encryption_keys::disk(config)?;
    let overlay = || -> Arc<dyn Disk> { Arc::new(OverlayDisk::new(Arc::clone(&disk))) };
    let problem = match open(config, &overlay(), OnDamage::Recover) {
        Ok(_) => return Ok(None),
        Err(StartError::Store(error)) => error.problem(),
        Err(error) => return Err(error),
    };
    let forced = overlay();
    let node = open(config, &forced, OnDamage::Accept)?;
    let [before, after] = [&disk, &forced]
        .map(|disk| meta_file::read_ensembles(disk.as_ref(), &config.data_dir).active);
    let state = StoredState::read(disk.as_ref(), &config.data_dir.join(VERSION_DIR));
    Ok(Some(DataLoss {
        problem,
        last_remaining_zxid: node.opened.replayed.last,
        highest_known_zxid: state.ok().flatten().unwrap_or_default().durable_mark,
        former_ensemble: before
            .filter(|_| after.is_none())
            .map(|it| membership::names(&it)),
    }))
}

/// Changes the files of a stopped server so that it starts with the data that is left.
///
/// # Errors
/// If the server is running, or the disk fails.
pub fn force(config: &ServerConfig) -> Result<(), StartError> {
    open(config, &encryption_keys::disk(config)?, OnDamage::Accept).map(drop)
}

fn open(
    config: &ServerConfig,
    disk: &Arc<dyn Disk>,
    on_damage: OnDamage,
) -> Result<LoadedNode, StartError> {
    let dir = open_dir(config, disk.as_ref())?;
    Ok(StoredData::read(&mut config.clone(), disk, &dir, Clock::new(), on_damage)?.node)
}

/// Moves the data of a stopped member aside. Returns the directories that have it now.
///
/// # Errors
/// If the server is running, or the disk fails.
pub fn rejoin(config: &ServerConfig) -> Result<Vec<PathBuf>, StartError> {
    let dir = DataDir::open(&OsDisk, &config.data_dir, &config.data_log_dir, true)?;
    Ok(rejoin::retire(
        &OsDisk,
        &dir,
        &file_timestamp(Clock::new().wall()),
    )?)
}
