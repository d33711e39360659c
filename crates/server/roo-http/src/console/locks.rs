//! Locks, elections and semaphores of Apache Curator, kazoo and our own recipes. The same walk through
//! the ephemeral nodes finds the members of `systems`.

use std::collections::{BTreeMap, HashMap};

use parking_lot::Mutex;
use roo_base::limits;
use roo_client::recipes::Layout;
use roo_client::recipes::inspect::{Claim, Entry, Recipe, Standing};
use roo_proto::path::is_under;
use roo_server::access::Principal;
use roo_state::state::State;
use roo_state::tree::NodeId;
use serde::Serialize;

use super::Console;
use super::history::ChangeKind;
use super::masks::is_masked;
use super::systems::System;
use super::visibility::may_find;

/// Bytes of ephemeral nodes that the console decodes to name the members of systems.
const CONSOLE_MEMBER_BYTES: usize = 32 * 1024 * 1024;

/// Locks that the console shows.
const CONSOLE_LOCKS: usize = 1_000;

#[derive(Clone, Debug, Default, Serialize)]
pub(crate) struct Locks {
    pub locks: Vec<Lock>,
    pub systems: Vec<System>,
    /// Whether there are more.
    pub cut: bool,
}

#[derive(Clone, Debug, Serialize)]
pub(crate) struct Lock {
    pub path: String,
    pub kind: &'static str,
    /// Our recipes use the same names by default as Curator.
    pub layout: &'static str,
    pub holders: Vec<Holder>,
    /// The next one first.
    pub waiting: Vec<Holder>,
}

#[derive(Clone, Debug, Serialize)]
pub(crate) struct Holder {
    /// The text in the node, unless it's masked.
    pub name: Option<String>,
    pub node: String,
    #[serde(with = "roo_status::hexadecimal")]
    pub session: i64,
    pub address: Option<String>,
    /// Since when it has held the lock or has been waiting, in ms since 1970.
    pub since_at: i64,
    /// `read` or `write`, in a read-write lock.
    pub mode: Option<&'static str>,
    /// Whether the user may read the node, which says whose it is.
    #[serde(skip)]
    is_readable: bool,
}

/// When holders got their locks, by their nodes. With the time when each node was created, because
/// another one may get the same name.
#[derive(Debug, Default)]
pub(crate) struct AcquisitionCache(Mutex<HashMap<String, (i64, i64)>>);

/// The contenders of each lock.
type Queues = BTreeMap<String, Vec<Entry<Holder>>>;

impl Console {
    /// All locks and systems at and below a path that the user may see, with their clients' addresses.
    pub(crate) async fn locks(&self, principal: &Principal, top: &str) -> Locks {
        let mut locks = self.find_locks(principal, top);
        self.find_acquisitions(&mut locks.locks);
        // Holders matter most, if there are too many sessions to look up.
        let holders = locks.locks.iter().flat_map(|lock| &lock.holders);
        let mut sessions: Vec<i64> = holders.map(|holder| holder.session).collect();
        sessions.extend(locks.clients().map(|(session, _)| session));
        let clients = self.clients_anywhere(sessions).await;
        for (session, address) in locks.clients() {
            *address = clients.get(&session).and_then(|it| it.address.clone());
        }
        locks
    }

    /// Looks through the ephemeral nodes of all sessions. Others can use the state in between.
    fn find_locks(&self, principal: &Principal, top: &str) -> Locks {
        let owners: Vec<_> = {
            let state = self.shared.state.read();
            state.sessions_with_ephemerals().collect()
        };
        let (mut queues, mut candidates) = (Queues::new(), Vec::new());
        let (mut examined, mut copied, mut cut) = (0, 0, false);
        let mut path_bytes = 0;
        for owner in owners {
            let state = self.shared.state.read();
            examined += 1 + state.tree.count_ephemerals_of(owner);
            if examined > limits::CONSOLE_EPHEMERALS || queues.len() > CONSOLE_LOCKS {
                cut = true;
                break;
            }
            for path in state.ephemerals(owner).filter(|path| is_under(path, top)) {
                let node = state.tree.find(&path);
                let Some(node) = node.filter(|_| may_find(&state, principal, top, &path)) else {
                    continue;
                };
                path_bytes += path.len();
                if path_bytes > limits::LISTED_PATHS_BYTES {
                    cut = true;
                    break;
                }
                self.enqueue(&state, principal, &path, node, &mut queues);
                if copied > CONSOLE_MEMBER_BYTES {
                    cut = true;
                } else if let Some(candidate) = self.candidate(&state, principal, &path, node) {
                    copied += candidate.size();
                    candidates.push(candidate);
                }
            }
        }
        let mut locks: Vec<Lock> = queues
            .into_iter()
            // Without some of its contenders, a lock would show the wrong holder.
            .filter(|(_, queue)| queue.iter().all(|entry| entry.value.is_readable))
            .map(|(path, queue)| Lock::of(path, &Standing::of(queue)))
            .collect();
        let mut systems = self.systems(candidates);
        cut |= locks.len().max(systems.len()) > CONSOLE_LOCKS;
        locks.truncate(CONSOLE_LOCKS);
        systems.truncate(CONSOLE_LOCKS);
        Locks {
            locks,
            systems,
            cut,
        }
    }

    /// Finds out when each holder got its lock: when the last one before it in the queue left. Nodes
    /// don't say that, but the logs do.
    fn find_acquisitions(&self, locks: &mut [Lock]) {
        let mut known = self.acquisitions.0.lock();
        // By the node above them, with their claims and when their nodes were created.
        let mut unknown: HashMap<String, Vec<(Claim, i64, &mut Holder)>> = HashMap::new();
        let mut oldest = i64::MAX;
        for holder in locks.iter_mut().flat_map(|lock| &mut lock.holders) {
            let created = holder.since_at;
            match known.get(&holder.node) {
                Some((same, since)) if *same == created => holder.since_at = *since,
                _ => {
                    let Some((parent, name)) = holder.node.rsplit_once('/') else {
                        continue;
                    };
                    let claim = Claim::of_name(name);
                    let Some(claim) = claim.filter(|it| it.recipe != Recipe::Semaphore) else {
                        continue;
                    };
                    oldest = oldest.min(created);
                    let queue = unknown.entry(parent.to_owned()).or_default();
                    queue.push((claim, created, holder));
                }
            }
        }
        if unknown.is_empty() {
            return;
        }
        self.read_back(oldest, &mut |header, what, path| {
            let Some((parent, name)) = path
                .rsplit_once('/')
                .filter(|_| what == ChangeKind::Deleted)
            else {
                return;
            };
            let Some(queue) = unknown.get_mut(parent) else {
                return;
            };
            let Some(left) = Claim::of_name(name) else {
                return;
            };
            for (claim, _, holder) in queue {
                // Readers don't wait for each other.
                let waited = !left.is_shared || !claim.is_shared;
                if waited && left.position < claim.position {
                    holder.since_at = holder.since_at.max(header.time);
                }
            }
        });
        if known.len() > limits::CONSOLE_EPHEMERALS {
            known.clear();
        }
        for (_, created, holder) in unknown.into_values().flatten() {
            known.insert(holder.node.clone(), (created, holder.since_at));
        }
    }

    fn enqueue(
        &self,
        state: &State,
        principal: &Principal,
        path: &str,
        node: NodeId,
        queues: &mut Queues,
    ) {
        let exists = |path: &str| state.tree.find(path).is_some();
        let Some((lock, claim)) = Claim::of_path(path, exists) else {
            return;
        };
        let stat = state.tree.stat(node);
        let shows = !is_masked(&self.config.admin.console_mask, path);
        let holder = Holder {
            name: shows.then(|| text(state.tree.data(node)?)).flatten(),
            node: path.to_owned(),
            session: stat.ephemeral_owner,
            address: None,
            since_at: stat.ctime,
            mode: None,
            is_readable: principal.may_read(state, node),
        };
        queues.entry(lock.to_owned()).or_default().push(Entry {
            claim,
            session: stat.ephemeral_owner,
            czxid: stat.czxid,
            value: holder,
        });
    }
}

/// A short text in a contender's node.
fn text(data: &[u8]) -> Option<String> {
    const LONGEST: usize = 200;
    let data = data.get(..LONGEST).unwrap_or(data);
    let text = String::from_utf8_lossy(data);
    (!text.is_empty()).then(|| text.into_owned())
}

impl Locks {
    /// The session of each contender and member, and the place for its address.
    fn clients(&mut self) -> impl Iterator<Item = (i64, &mut Option<String>)> {
        let locks = self.locks.iter_mut();
        let contenders = locks.flat_map(|lock| lock.holders.iter_mut().chain(&mut lock.waiting));
        let members = self.systems.iter_mut().flat_map(|it| &mut it.members);
        let members = members.map(|it| (it.session, &mut it.address));
        contenders
            .map(|it| (it.session, &mut it.address))
            .chain(members)
    }
}

impl Lock {
    fn of(path: String, standing: &Standing<Holder>) -> Self {
        let shown = |side: &[Entry<Holder>]| {
            let holder = |entry: &Entry<Holder>| Holder {
                mode: standing.mode(entry),
                ..entry.value.clone()
            };
            let first = side.iter().take(limits::CONSOLE_CONTENDERS);
            first.map(holder).collect()
        };
        let first = standing.holders.iter().chain(&standing.waiting).next();
        Self {
            path,
            kind: standing.recipe.name(),
            layout: match first.map(|entry| entry.claim.layout).unwrap_or_default() {
                Layout::Curator => "Curator",
                Layout::Kazoo => "kazoo",
            },
            holders: shown(&standing.holders),
            waiting: shown(&standing.waiting),
        }
    }
}
