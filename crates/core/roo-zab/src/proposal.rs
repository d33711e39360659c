//! One transaction as Zab replicates it.

use alloc::sync::Arc;

use bytes::Bytes;
use roo_proto::ensemble::Ensemble;
use roo_proto::ids::Zxid;

/// A transaction and its zxid.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Proposal {
    pub zxid: Zxid,
    /// Header, body and digest in the format of the log.
    pub txn: Bytes,
    /// The new ensemble if this transaction is a reconfiguration. It becomes active when the
    /// transaction commits.
    pub ensemble: Option<Arc<Ensemble>>,
}
