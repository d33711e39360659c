//! The extensions of the protocol that a client knows. It shows that by reading the virtual nodes
//! that announce them.

use roo_proto::{op_code, pages, restore};

#[derive(Debug, Default)]
pub(crate) struct Extensions {
    /// The client knows about the extensions of ClickHouse Keeper.
    speaks_keeper: bool,
    /// The client has read [`restore::ANNOUNCEMENT`].
    speaks_restore: bool,
}

impl Extensions {
    pub(crate) fn on_virtual_node_read(&mut self, path: &str) {
        // RooKeeper's own extensions don't change the form of other requests.
        self.speaks_keeper |= !path.starts_with(pages::ANNOUNCEMENT);
        self.speaks_restore |= path == restore::ANNOUNCEMENT;
    }

    /// Whether [`Self::translate`] may change or refuse this opcode.
    pub(crate) const fn may_affect(&self, op: i32) -> bool {
        self.speaks_keeper || op >= op_code::FIRST_EXTENSION
    }

    /// The operation to serve for this client's opcode; `None` if the client may not use it.
    pub(crate) fn translate(&self, op: i32) -> Option<i32> {
        match op {
            op_code::MULTI if self.speaks_keeper => Some(op_code::KEEPER_MULTI),
            op_code::MULTI_READ if self.speaks_keeper => Some(op_code::KEEPER_MULTI_READ),
            op_code::KEEPER_MULTI => self.speaks_restore.then_some(op),
            op_code::KEEPER_MULTI_READ => None,
            _ => (self.speaks_keeper || !op_code::is_keeper_extension(op)).then_some(op),
        }
    }
}
