//! Determines from a lock's nodes which contenders hold it and which wait. This is for tools that
//! show the locks, elections and semaphores of other clients, such as `roo lock --list` and the web
//! console. It does no I/O.
//!
//! A *contender* is a client's node in the lock's queue, and a *lease* is a held permit of a
//! semaphore.

use roo_proto::path::{join, split};

use super::names::{KAZOO_LOCK, Kind, Layout, parse_name};

/// The kind of recipe that a contender's node belongs to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Recipe {
    /// A lock with one holder.
    Lock,
    /// An election with one leader.
    Election,
    /// A lock for one writer or many readers.
    ReadWriteLock,
    /// A limited number of leases.
    Semaphore,
}

impl Recipe {
    /// The recipe's name in English.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Lock => "lock",
            Self::Election => "election",
            Self::ReadWriteLock => "read-write lock",
            Self::Semaphore => "semaphore",
        }
    }
}

/// A contender's request for a lock, as parsed from the name of its node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Claim {
    /// The recipe that this name alone suggests. [`LockState::recipe`] considers all contenders.
    pub recipe: Recipe,
    /// The library whose naming scheme the node follows.
    pub layout: Layout,
    /// Whether the contender only wants to read.
    pub is_shared: bool,
    /// The sequence number, reinterpreted as unsigned so that the order survives an overflow. 0 for
    /// kazoo's leases, which have no sequence number.
    pub position: u32,
}

impl Claim {
    /// Recognises a node by its name, which ends with a sequence number.
    #[must_use]
    pub fn of_name(name: &str) -> Option<Self> {
        parse_name(name).map(|name| Self {
            recipe: name.recipe,
            layout: name.layout,
            is_shared: name.kind == Kind::Shared,
            position: name.sequence as u32,
        })
    }

    /// Parses the path of a contender's node, and returns the path of its lock with the claim.
    /// `exists` must say whether a node exists; it is only called with paths from the lock's
    /// [`directories`].
    pub fn of_path(path: &str, exists: impl Fn(&str) -> bool) -> Option<(&str, Self)> {
        let (parent, name) = split(path)?;
        let Some(claim) = Self::of_name(name) else {
            // kazoo names a lease with just 32 random hex digits, so also check that the
            // semaphore's lock node exists.
            let is_lease = name.len() == 32
                && name.bytes().all(|byte| byte.is_ascii_hexdigit())
                && exists(&format!("{parent}-{KAZOO_LOCK}"));
            let lease = Self {
                recipe: Recipe::Semaphore,
                layout: Layout::Kazoo,
                is_shared: false,
                position: 0,
            };
            return is_lease.then_some((parent, lease));
        };
        let lock = match (split(parent), claim.recipe) {
            (Some((semaphore, LEASES)), Recipe::Semaphore) => semaphore,
            (Some((semaphore, LOCKS)), Recipe::Lock) if exists(&join(semaphore, LEASES)) => {
                semaphore
            }
            _ => (parent.strip_suffix(KAZOO_LOCK))
                .and_then(|rest| rest.strip_suffix('-'))
                .unwrap_or(parent),
        };
        Some((lock, claim))
    }
}

/// The child of a Curator semaphore that contains the leases.
pub(super) const LEASES: &str = "leases";
/// The child of a Curator semaphore that is the lock at which contenders queue for a lease.
pub(super) const LOCKS: &str = "locks";

/// The nodes whose children may be contenders of the lock at a path.
#[must_use]
pub fn directories(path: &str) -> [String; 4] {
    [
        path.to_owned(),
        join(path, LEASES),
        join(path, LOCKS),
        format!("{path}-{KAZOO_LOCK}"),
    ]
}

/// A contender's node.
#[derive(Clone, Debug)]
pub struct Entry<T> {
    /// The claim parsed from the node's name.
    pub claim: Claim,
    /// The id of the session that owns the node.
    pub session: i64,
    /// The zxid that created the node.
    pub czxid: i64,
    /// Whatever the caller wants to show.
    pub value: T,
}

/// The state of a lock.
#[derive(Clone, Debug)]
pub struct LockState<T> {
    /// What kind of lock it is.
    pub recipe: Recipe,
    /// The holders, or the leader.
    pub holders: Vec<Entry<T>>,
    /// The waiting contenders, in the order in which they get the lock.
    pub waiting: Vec<Entry<T>>,
}

impl<T> LockState<T> {
    /// Decides which of a lock's contenders hold it.
    #[must_use]
    pub fn of(mut entries: Vec<Entry<T>>) -> Self {
        entries.sort_by_key(|entry| (entry.claim.position, entry.czxid));
        let recipes = entries.iter().map(|entry| entry.claim.recipe);
        let recipe = recipes.max().unwrap_or(Recipe::Lock);
        let (mut holders, mut waiting): (Vec<_>, Vec<_>) = entries
            .into_iter()
            .partition(|entry| entry.claim.recipe == Recipe::Semaphore);
        if holders.is_empty() {
            let readers = waiting.iter().take_while(|entry| entry.claim.is_shared);
            let holder_count = readers.count().max(1).min(waiting.len());
            holders.extend(waiting.drain(..holder_count));
        } else if let Some(next) = waiting.first() {
            // With Curator, the first waiting contender creates its lease node before a permit is
            // free. Don't count that lease as held.
            holders.retain(|lease| {
                lease.claim.layout == Layout::Kazoo
                    || lease.session != next.session
                    || lease.czxid < next.czxid
            });
        }
        Self {
            recipe,
            holders,
            waiting,
        }
    }

    /// `read` or `write` for a contender of a read-write lock.
    #[must_use]
    pub fn mode(&self, entry: &Entry<T>) -> Option<&'static str> {
        let mode = if entry.claim.is_shared {
            "read"
        } else {
            "write"
        };
        (self.recipe == Recipe::ReadWriteLock).then_some(mode)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The sessions that hold `/l` and those that wait, given nodes in the order of their creation.
    fn standing(nodes: &[(&str, i64)]) -> (Recipe, Vec<i64>, Vec<i64>) {
        let exists = |semaphore: &str| nodes.iter().any(|(path, _)| path.starts_with(semaphore));
        let entries = nodes.iter().zip(1..).map(|((path, session), czxid)| {
            let (lock, claim) = Claim::of_path(path, exists).unwrap();
            assert_eq!(lock, "/l");
            Entry {
                claim,
                session: *session,
                czxid,
                value: (),
            }
        });
        let it = LockState::of(entries.collect());
        let sessions = |side: &[Entry<()>]| side.iter().map(|entry| entry.session).collect();
        (it.recipe, sessions(&it.holders), sessions(&it.waiting))
    }

    #[test]
    fn the_lowest_number_holds_whatever_the_library() {
        let nodes = [
            ("/l/_c_a-lock--2147483648", 2),
            ("/l/z__lock__2147483647", 1),
        ];
        assert_eq!(standing(&nodes), (Recipe::Lock, vec![1], vec![2]));
        assert_eq!(standing(&[]), (Recipe::Lock, vec![], vec![]));
    }

    #[test]
    fn readers_hold_together_until_a_writer_comes() {
        let nodes = [
            ("/l/d__READ__0000000001", 1),
            ("/l/c__READ__0000000002", 2),
            ("/l/b__WRIT__0000000003", 3),
            ("/l/a__READ__0000000004", 4),
        ];
        let recipe = Recipe::ReadWriteLock;
        assert_eq!(standing(&nodes), (recipe, vec![1, 2], vec![3, 4]));
        assert_eq!(standing(&nodes[2..]), (recipe, vec![3], vec![4]));
    }

    #[test]
    fn the_next_in_line_of_a_semaphore_waits_although_it_has_a_lease_node() {
        let nodes = [
            ("/l/leases/a-lease-0000000001", 1),
            ("/l/locks/b-lock-0000000001", 2),
            ("/l/leases/b-lease-0000000002", 2),
            ("/l/locks/c-lock-0000000002", 3),
        ];
        assert_eq!(standing(&nodes), (Recipe::Semaphore, vec![1], vec![2, 3]));
    }
}
