//! Helpers shared by this crate's unit tests.

use alloc::vec::Vec;

use roo_proto::acl::Acl;
use roo_proto::ids::{SessionId, Zxid};
use roo_proto::op_code;
use roo_proto::txn::{CreateTxn, NEXT_CVERSION, Txn, TxnHeader};

use crate::read::Reader;
use crate::state::{AppliedTxn, State};
use crate::watch::WatcherId;

pub(crate) const READER: Reader<'static> = Reader {
    session: SessionId(1),
    ids: &[],
    watcher: WatcherId(1),
};

/// A node without data that everyone may use.
pub(crate) fn node(path: &str) -> CreateTxn {
    CreateTxn {
        path: path.into(),
        data: None,
        acl: [Acl::open()].into(),
        parent_cversion: NEXT_CVERSION,
    }
}

/// Creates a node. If `owner` isn't 0, it's an ephemeral node of this session.
pub(crate) fn create(state: &mut State, node: CreateTxn, owner: i64) {
    let op = op_code::CREATE;
    let ephemeral = owner != 0;
    let txn = Txn::Create {
        op,
        node,
        ephemeral,
    };
    apply(state, owner, txn);
}

/// Applies the next transaction, which a session has requested.
pub(crate) fn apply(state: &mut State, session: i64, txn: Txn) -> AppliedTxn {
    let header = TxnHeader {
        client_id: session,
        zxid: Zxid(state.last_zxid().0 + 1),
        ..TxnHeader::default()
    };
    state.apply(&header, txn, &mut Vec::new())
}
