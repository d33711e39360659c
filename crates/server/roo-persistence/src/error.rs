//! The fatal errors of storage jobs, such as a failed write to the log. This crate only returns
//! them; the caller, which is the real server or the simulator, must then stop the server.

use roo_store::error::StoreError;
use thiserror::Error;

/// Why the server must end at once. Nothing more may be acknowledged.
#[derive(Debug, Error)]
pub enum FatalError {
    #[error(
        "cannot write the transaction log: {0}; nothing more is acknowledged; free some space or \
         replace the disk, then start again"
    )]
    Log(#[from] StoreError),
    /// If the server continued, it could count the quorum of an outdated ensemble after its next start.
    #[error(
        "cannot record a change of the ensemble: {0}; free some space or make the data directory \
         writable, then start the server again"
    )]
    Ensemble(BoxedError),
    /// The ensemble has given this server a role that its configuration doesn't allow.
    #[error("{0}")]
    WrongRole(String),
    /// The data belongs to another ensemble or keeps getting damaged, so a restart won't help.
    #[error("{0}")]
    WrongData(String),
}

/// An error from the store, or from writing the dynamic configuration.
pub type BoxedError = Box<dyn std::error::Error + Send + Sync>;
