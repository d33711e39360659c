//! Lists of children and large values that clients request again and again.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use roo_state::state::State;
use roo_state::tree::NodeId;

use crate::client::shared_output::SharedBody;

/// Bytes of lists and values that an I/O thread keeps for further replies.
const REPLY_CACHE_BYTES: usize = 4 * 1024 * 1024;

/// The encoded bodies of one I/O thread's recent replies.
///
/// A body is kept from the second request on, so nodes that change between any two requests cost
/// nothing more. Each has only one possible slot, which is simple and needs little memory.
#[derive(Debug, Default)]
pub struct ReplyCache {
    slots: Vec<Slot>,
    /// Bytes of all bodies, including those that only connections still have.
    total: Arc<AtomicUsize>,
}

#[derive(Clone, Debug, Default)]
struct Slot {
    of: Option<Content>,
    body: Option<Arc<SharedBody>>,
}

/// Identifies a version of a node's list or data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Content {
    /// How often the whole state has been replaced.
    generation: u64,
    node: NodeId,
    /// Another node may have used the same slot before.
    czxid: i64,
    /// The last change.
    zxid: i64,
    /// `None` for data. A create doesn't change the `pzxid` if the parent's `cversion` can't grow
    /// any more.
    children: Option<u32>,
}

impl Content {
    /// The current data of a node.
    #[must_use]
    pub fn data(state: &State, generation: u64, node: NodeId) -> Self {
        let stat = state.tree.persisted(node);
        Self {
            generation,
            node,
            czxid: stat.czxid,
            zxid: stat.mzxid,
            children: None,
        }
    }

    /// The current children of a node.
    #[must_use]
    pub fn children(state: &State, generation: u64, node: NodeId) -> Self {
        Self {
            zxid: state.tree.persisted(node).pzxid,
            children: Some(state.tree.num_children(node)),
            ..Self::data(state, generation, node)
        }
    }
}

/// What the cache knows about some content.
#[derive(Debug)]
pub enum Lookup {
    Found(Arc<SharedBody>),
    /// It hasn't been requested recently.
    First,
    /// It's worth keeping.
    Repeated,
}

impl ReplyCache {
    const SLOTS: u8 = 64;

    fn slot(&mut self, content: Content) -> &mut Slot {
        self.slots.resize(Self::SLOTS.into(), Slot::default());
        let [low, ..] = content.czxid.to_le_bytes();
        let offset = content.children.map_or(Self::SLOTS / 2, |_| 0);
        &mut self.slots[usize::from(low.wrapping_add(offset) % Self::SLOTS)]
    }

    /// Looks for a body, and remembers the request.
    pub fn look_up(&mut self, content: Content) -> Lookup {
        let slot = self.slot(content);
        if slot.of.replace(content) != Some(content) {
            slot.body = None;
            return Lookup::First;
        }
        slot.body.clone().map_or(Lookup::Repeated, Lookup::Found)
    }

    /// Makes a body, and keeps it unless it's too large. If there is no room, drops all others.
    pub fn keep(&mut self, content: Content, bytes: Vec<u8>) -> Arc<SharedBody> {
        let length = bytes.len();
        let body = SharedBody::new(bytes, &self.total);
        if length <= REPLY_CACHE_BYTES {
            let kept = self.slots.iter().flat_map(|slot| &slot.body);
            let kept: usize = kept.map(|body| body.bytes().len()).sum();
            if kept + length > REPLY_CACHE_BYTES {
                self.slots.clear();
            }
            *self.slot(content) = Slot {
                of: Some(content),
                body: Some(Arc::clone(&body)),
            };
        }
        body
    }

    /// Memory beyond the cache's own limit, for bodies that slow clients haven't read yet.
    #[must_use]
    pub fn excess_bytes(&self) -> usize {
        let total = self.total.load(Ordering::Relaxed);
        total.saturating_sub(REPLY_CACHE_BYTES)
    }
}

#[cfg(test)]
mod tests {
    use roo_proto::acl::Acl;
    use roo_proto::ids::Zxid;
    use roo_proto::op_code;
    use roo_proto::txn::{CreateTxn, Txn, TxnHeader};
    use roo_state::rules::Rules;

    use super::*;

    fn apply(state: &mut State, txn: Txn) {
        let header = TxnHeader {
            zxid: Zxid(state.last_zxid().0 + 1),
            ..TxnHeader::default()
        };
        state.apply(&header, txn, &mut Vec::new());
    }

    fn create(state: &mut State, path: &str) {
        let node = CreateTxn {
            path: path.into(),
            data: None,
            acl: [Acl::open()].into(),
            parent_cversion: -1,
        };
        let (op, ephemeral) = (op_code::CREATE, false);
        let txn = Txn::Create {
            op,
            node,
            ephemeral,
        };
        apply(state, txn);
    }

    #[test]
    fn lists_are_kept_from_the_second_request_until_the_children_change() {
        let mut state = State::new(Rules::default(), 1);
        for path in ["/d", "/d/a", "/d/b", "/e"] {
            create(&mut state, path);
        }
        let find = |path| state.tree.find(path).unwrap();
        let (d, e) = (find("/d"), find("/e"));
        let mut cache = ReplyCache::default();
        let mut found = |content, length| match cache.look_up(content) {
            Lookup::Found(_) => true,
            Lookup::First => false,
            Lookup::Repeated => cache.keep(content, vec![0; length]).bytes().is_empty(),
        };
        let mut kept = |content, length| [(); 3].map(|()| found(content, length));
        let (new, known) = ([false, false, true], [true; 3]);
        assert_eq!(kept(Content::children(&state, 0, d), 1), new);
        assert_eq!(kept(Content::data(&state, 0, d), 1), new);
        assert_eq!(kept(Content::children(&state, 0, d), 1), known);
        assert_eq!(kept(Content::children(&state, 1, d), 1), new, "new state");
        create(&mut state, "/d/c");
        assert_eq!(kept(Content::children(&state, 1, d), 1), new);
        let path = "/d/b".into();
        apply(&mut state, Txn::Delete { path });
        assert_eq!(kept(Content::children(&state, 1, d), 1), new);
        let (other, max) = (Content::children(&state, 1, e), REPLY_CACHE_BYTES);
        assert_eq!(kept(other, max + 1), [false; 3], "too long");
        assert_eq!(kept(other, max), [false, true, true]);
        assert_eq!(kept(Content::children(&state, 1, d), 1), new, "no room");
    }
}
