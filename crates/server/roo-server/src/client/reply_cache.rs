//! A cache for the encoded child lists and large node values that clients request repeatedly.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use roo_state::state::State;
use roo_state::tree::NodeId;

use crate::client::shared_output::SharedBody;

/// The capacity of each I/O thread's cache.
const REPLY_CACHE_BYTES: usize = 4 * 1024 * 1024;

/// The encoded bodies of one I/O thread's recent replies.
///
/// A body is only cached on the second request, so nodes that change between any two requests add
/// no cost. The cache is direct-mapped: each body has only one possible slot.
#[derive(Debug, Default)]
pub(crate) struct ReplyCache {
    slots: Vec<Slot>,
    /// The total size of all bodies, including evicted ones that connections are still sending.
    total: Arc<AtomicUsize>,
}

#[derive(Clone, Debug, Default)]
struct Slot {
    key: Option<CacheKey>,
    body: Option<Arc<SharedBody>>,
}

/// Identifies one version of a node's child list or data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct CacheKey {
    /// How often the whole state has been replaced.
    generation: u64,
    node: NodeId,
    /// The zxid of the node's creation, because a `NodeId` can be reused after a deletion.
    czxid: i64,
    /// The zxid of the last change to the data or the child list.
    zxid: i64,
    /// The number of children; `None` for data. The zxid isn't enough, because a create doesn't
    /// change the parent's `pzxid` once its `cversion` has reached the maximum.
    children: Option<u32>,
}

impl CacheKey {
    /// The key for the current data of a node.
    #[must_use]
    pub(crate) fn data(state: &State, generation: u64, node: NodeId) -> Self {
        let stat = state.tree.persisted(node);
        Self {
            generation,
            node,
            czxid: stat.czxid,
            zxid: stat.mzxid,
            children: None,
        }
    }

    /// The key for the current child list of a node.
    #[must_use]
    pub(crate) fn children(state: &State, generation: u64, node: NodeId) -> Self {
        Self {
            zxid: state.tree.persisted(node).pzxid,
            children: Some(state.tree.num_children(node)),
            ..Self::data(state, generation, node)
        }
    }
}

/// The result of a cache lookup.
#[derive(Debug)]
pub(crate) enum Lookup {
    Found(Arc<SharedBody>),
    /// A miss for a key that hasn't been requested recently.
    First,
    /// A miss for a key that was requested before, so the caller should insert the body.
    Repeated,
}

impl ReplyCache {
    /// Makes bytes available to several connections, without caching them.
    pub(crate) fn share(&self, bytes: Vec<u8>) -> Arc<SharedBody> {
        SharedBody::new(bytes, &self.total)
    }

    const SLOTS: u8 = 64;

    fn slot(&mut self, key: CacheKey) -> &mut Slot {
        self.slots.resize(Self::SLOTS.into(), Slot::default());
        let [low, ..] = key.czxid.to_le_bytes();
        let offset = key.children.map_or(Self::SLOTS / 2, |_| 0);
        &mut self.slots[usize::from(low.wrapping_add(offset) % Self::SLOTS)]
    }

    /// Looks for a body, and remembers the request.
    pub(crate) fn look_up(&mut self, key: CacheKey) -> Lookup {
        let slot = self.slot(key);
        if slot.key.replace(key) != Some(key) {
            slot.body = None;
            return Lookup::First;
        }
        slot.body.clone().map_or(Lookup::Repeated, Lookup::Found)
    }

    /// Wraps `bytes` in a shared body, and caches it unless it's too large. If there is no room,
    /// evicts all other bodies.
    pub(crate) fn insert(&mut self, key: CacheKey, bytes: Vec<u8>) -> Arc<SharedBody> {
        let length = bytes.len();
        let body = self.share(bytes);
        if length <= REPLY_CACHE_BYTES {
            let cached = self.slots.iter().flat_map(|slot| &slot.body);
            let cached: usize = cached.map(|body| body.bytes().len()).sum();
            if cached + length > REPLY_CACHE_BYTES {
                self.slots.clear();
            }
            *self.slot(key) = Slot {
                key: Some(key),
                body: Some(Arc::clone(&body)),
            };
        }
        body
    }

    /// Memory beyond the cache's own limit, for bodies that slow clients haven't read yet.
    #[must_use]
    pub(crate) fn excess_bytes(&self) -> usize {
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
            Lookup::Repeated => cache.insert(content, vec![0; length]).bytes().is_empty(),
        };
        let mut kept = |content, length| [(); 3].map(|()| found(content, length));
        let (new, known) = ([false, false, true], [true; 3]);
        assert_eq!(kept(CacheKey::children(&state, 0, d), 1), new);
        assert_eq!(kept(CacheKey::data(&state, 0, d), 1), new);
        assert_eq!(kept(CacheKey::children(&state, 0, d), 1), known);
        assert_eq!(kept(CacheKey::children(&state, 1, d), 1), new, "new state");
        create(&mut state, "/d/c");
        assert_eq!(kept(CacheKey::children(&state, 1, d), 1), new);
        let path = "/d/b".into();
        apply(&mut state, Txn::Delete { path });
        assert_eq!(kept(CacheKey::children(&state, 1, d), 1), new);
        let (other, max) = (CacheKey::children(&state, 1, e), REPLY_CACHE_BYTES);
        assert_eq!(kept(other, max + 1), [false; 3], "too long");
        assert_eq!(kept(other, max), [false, true, true]);
        assert_eq!(kept(CacheKey::children(&state, 1, d), 1), new, "no room");
    }
}
