//! Recipes that elect one leader at a time among an application's processes. Each leader has a
//! *term*, a number that is greater than the previous leader's, so that other systems can reject
//! requests from a leader that has been replaced.

use bytes::Bytes;

use super::lock::LockGuard;
use crate::{Client, Result};

use super::names::{LATCH, LOCK};
use super::wait_queue::{Contender, ContenderOptions, Lost, WaitFor, WaitQueue};

/// Elects a leader, which leads until it resigns or its session ends. Curator: `LeaderLatch`.
///
/// # Guarantees
/// - The servers let only one session lead at a time. The next leader is the candidate that has
///   waited longest.
/// - Each leader's [`LockGuard::fencing_token`] is greater than the previous leader's.
///
/// As with [`super::Lock`], a leader that was paused for longer than its session timeout doesn't
/// know that another one has taken over. So a leader should send its term with every request, and
/// the receivers should reject a term lower than the highest they have seen. For changes in
/// ZooKeeper, use [`LockGuard::fence`].
///
/// # When things go wrong
/// - *Disconnected*, *session lost*: [`LockGuard::while_held`] stops the leader's work before
///   another candidate can lead.
/// - *Outcome unknown*: the candidate finds its node again after a reconnect.
///
/// # Nodes
/// `_c_<uuid>-latch-<sequence>` below the path, with the candidate's id as data. With
/// [`super::Layout::Kazoo`], the nodes are named as in kazoo's `Election`.
///
/// ```no_run
/// # async fn schedule_jobs() {}
/// # async fn example(client: roo_client::Client) -> roo_client::Result<()> {
/// use roo_client::recipes::Latch;
/// let latch = Latch::new(&client, "/leader", "host-1");
/// let leadership = latch.lead().await?;
/// println!("leads in term {}", leadership.fencing_token());
/// leadership.while_held(schedule_jobs()).await?;
/// leadership.release().await
/// # }
/// ```
#[derive(Clone, Debug)]
pub struct Latch(WaitQueue);

impl Latch {
    /// Creates a candidate with the given id for the election at `path`, without contacting the
    /// server.
    #[must_use]
    pub fn new(client: &Client, path: &str, id: &str) -> Self {
        Self::with_options(client, path, options_with_id(id))
    }

    /// Like [`Latch::new`], with custom node names and ACL; `identifier` is the candidate's id.
    #[must_use]
    pub fn with_options(client: &Client, path: &str, options: ContenderOptions) -> Self {
        Self(WaitQueue::new(client, path, options, LATCH))
    }

    /// Waits until this candidate leads. To withdraw, drop the future.
    ///
    /// # Errors
    /// Like [`super::Lock::acquire`].
    pub async fn lead(&self) -> Result<LockGuard> {
        LockGuard::acquire(&self.0, WaitFor::Everybody).await
    }

    /// Takes the lead if there is no other candidate.
    ///
    /// # Errors
    /// Like [`super::Lock::acquire`].
    pub async fn try_lead(&self) -> Result<Option<LockGuard>> {
        LockGuard::try_acquire(&self.0, WaitFor::Everybody).await
    }

    /// Lists all candidates, the leader first.
    ///
    /// # Errors
    /// Like `children` and `get`.
    pub async fn candidates(&self) -> Result<Vec<Contender>> {
        self.0.contenders().await
    }

    /// Returns the leader, if there is one.
    ///
    /// # Errors
    /// Like `children` and `get`.
    pub async fn leader(&self) -> Result<Option<Contender>> {
        Ok(self.candidates().await?.into_iter().next())
    }
}

/// How a leader's term ended.
#[derive(Debug)]
#[non_exhaustive]
pub enum LeadershipOutcome<T> {
    /// The work finished with this result, and the leader then resigned.
    Finished(T),
    /// The leadership was lost or in doubt, and the work was cancelled.
    Lost(Lost),
}

/// A candidate that leads for a while, hands over, and can be elected again. Curator:
/// `LeaderSelector`. kazoo: `Election`.
///
/// The guarantees, their limits and the behaviour on failures are those of [`Latch`]. In addition,
/// a leader finishes its work before its successor starts, and a leader that is asked to hand over
/// can complete its work first.
///
/// # Nodes
/// `_c_<uuid>-lock-<sequence>` below the path, with the id as data; with [`super::Layout::Kazoo`]
/// `<uuid>__lock__<sequence>`.
///
/// ```no_run
/// # async fn example(client: roo_client::Client) -> roo_client::Result<()> {
/// use roo_client::recipes::Candidate;
/// let candidate = Candidate::new(&client, "/leader", "host-1");
/// loop {
///     candidate
///         .run_as_leader(async |leadership| {
///             // Do the work here, until asked to hand over.
///             leadership.asked_to_release().await
///         })
///         .await?;
/// }
/// # }
/// ```
#[derive(Clone, Debug)]
pub struct Candidate {
    wait_queue: WaitQueue,
}

impl Candidate {
    /// Creates a candidate with the given id for the election at `path`, without contacting the
    /// server.
    #[must_use]
    pub fn new(client: &Client, path: &str, id: &str) -> Self {
        Self::with_options(client, path, options_with_id(id))
    }

    /// Like [`Candidate::new`], with custom node names and ACL; `identifier` is the candidate's id.
    #[must_use]
    pub fn with_options(client: &Client, path: &str, options: ContenderOptions) -> Self {
        Self {
            wait_queue: WaitQueue::new(client, path, options, LOCK),
        }
    }

    /// Waits until this candidate leads, runs `work` with [`LockGuard::while_held`], and then hands
    /// over.
    ///
    /// # Errors
    /// Like [`super::Lock::acquire`].
    pub async fn run_as_leader<T>(
        &self,
        work: impl AsyncFnOnce(&LockGuard) -> T,
    ) -> Result<LeadershipOutcome<T>> {
        let leadership = LockGuard::acquire(&self.wait_queue, WaitFor::Everybody).await?;
        let work = async { work(&leadership).await };
        match leadership.while_held(work).await {
            Ok(value) => {
                leadership.release().await?;
                Ok(LeadershipOutcome::Finished(value))
            }
            Err(lost) => Ok(LeadershipOutcome::Lost(lost)),
        }
    }

    /// Asks the leader, if there is one, to hand over; see [`LockGuard::asked_to_release`]. The
    /// leader may ignore it.
    ///
    /// # Errors
    /// Like `children`, `get` and `set`.
    pub async fn ask_to_hand_over(&self) -> Result<()> {
        match self.leader().await? {
            Some(leader) => self.wait_queue.request_release(&leader).await,
            None => Ok(()),
        }
    }

    /// Lists all candidates, the leader first.
    ///
    /// # Errors
    /// Like `children` and `get`.
    pub async fn candidates(&self) -> Result<Vec<Contender>> {
        self.wait_queue.contenders().await
    }

    /// Returns the leader, if there is one.
    ///
    /// # Errors
    /// Like `children` and `get`.
    pub async fn leader(&self) -> Result<Option<Contender>> {
        Ok(self.candidates().await?.into_iter().next())
    }
}

fn options_with_id(id: &str) -> ContenderOptions {
    ContenderOptions {
        identifier: Bytes::copy_from_slice(id.as_bytes()),
        ..ContenderOptions::default()
    }
}
