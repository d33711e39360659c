//! Locks, elections, queues and other coordination recipes, built on the client's public
//! operations.
//!
//! | recipe | purpose | Curator | kazoo |
//! |---|---|---|---|
//! | [`Lock`] | a mutex with a fencing token | `InterProcessMutex` | `Lock` |
//! | [`RwLock`] | many readers or one writer | `InterProcessReadWriteLock` | `ReadLock`, `WriteLock` |
//! | [`Semaphore`] | a limited number of holders | `InterProcessSemaphoreV2` | `Semaphore` |
//! | [`Latch`] | a leader that leads until it resigns or fails | `LeaderLatch` | `Election` |
//! | [`Candidate`] | leaders that take turns | `LeaderSelector` | `Election` |
//! | [`Barrier`] | blocks all processes until it is opened | `DistributedBarrier` | `Barrier` |
//! | [`DoubleBarrier`] | starts and ends work together | `DistributedDoubleBarrier` | `DoubleBarrier` |
//! | [`Counter`] | a number with exactly-once updates | `DistributedAtomicLong` | `Counter` |
//! | [`Queue`] | a queue that loses no items | `SimpleDistributedQueue`, `DistributedQueue` | `Queue`, `LockingQueue` |
//! | [`Group`] | group membership | `GroupMember` | |
//! | [`ConfigCache`] | a consistent copy of a subtree in memory | `CuratorCache` | |
//! | [`ConfigWatcher`] | the current value of one node | `NodeCache` | `DataWatch` |
//! | [`Ids`] | unique numbers | | |
//!
//! The recipes use the same node names and data as Curator 5 and kazoo 2, so a process can share a
//! lock with Java and Python programs. Each recipe documents its nodes.
//!
//! # Common behaviour
//! - *One session*: a recipe uses the session of its [`crate::Client`]. When the session is lost,
//!   so is everything held in it, and calls fail with [`crate::Error::session_lost`]. Connect a new
//!   client then.
//! - *Disconnection* alone loses nothing. Calls continue after the client has reconnected.
//! - *Holders* of a lock, a semaphore's lease or a leadership run their work with
//!   [`LockGuard::while_held`], which stops it before another process can take over.
//! - *Lost replies* are handled: the recipe finds out whether the write took effect, and never
//!   applies it twice.
//! - *Dropping* a future cancels the operation and cleans up, even if the request was already sent.
//!   So any call can be wrapped in a timeout of your runtime.
//! - *No clock, no runtime*: recipes work with any executor.

mod barrier;
mod config_cache;
mod config_watcher;
mod counter;
mod election;
mod ids;
pub(crate) mod inspect;
pub(crate) mod kazoo;
mod lock;
mod membership;
mod names;
mod outcome;
mod queue;
mod receipts;
mod rw_lock;
mod semaphore;
mod wait_queue;

pub use barrier::{Barrier, DoubleBarrier, Entered};
pub use config_cache::{CacheLimits, Change, ChangeKind, ConfigCache, Tree};
pub use config_watcher::ConfigWatcher;
pub use counter::{Counter, Encoding};
pub use election::{Candidate, Latch, LeadershipOutcome};
pub use ids::Ids;
pub use lock::{Lock, LockGuard};
pub use membership::{Group, Member, Membership};
pub use names::Layout;
pub use queue::{Item, Queue, QueueLayout};
pub use rw_lock::RwLock;
pub use semaphore::{Lease, Semaphore};
pub use wait_queue::{Contender, ContenderOptions, Lost};
