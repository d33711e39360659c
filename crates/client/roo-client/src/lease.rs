//! [`SessionLease`], which tells the holder of an ephemeral node until when it surely has it.

use std::future::{Future as _, poll_fn};
use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::{Duration, Instant};

use roo_proto::ids::Time;
use tokio::sync::watch;

use crate::error::{Error, ErrorKind, Result};
use crate::hub::{Shared, SharedState, WeakCommands};
use crate::session::lease::LeaseStage;
use crate::session::{Event, Status};

/// The time until which a session surely lives, and with it its ephemeral nodes. The guards of
/// [locks](crate::recipes::LockGuard) have one; use it directly for recipes of your own, or if your
/// work needs time to stop.
///
/// While this value exists, the client renews the lease eight times per session timeout, with a
/// write that changes nothing. If a renewal stalls, the client moves to another server. An outage
/// that is shorter than half of the session timeout normally doesn't end the lease.
///
/// The lease doesn't cover a session that is closed, or that an operator ends. With Apache
/// ZooKeeper, it requires a session timeout of at least two ticks, which is the default minimum.
#[derive(Debug)]
#[must_use = "the lease is only renewed while this value exists"]
pub struct SessionLease {
    status: watch::Receiver<Status>,
    state: Arc<SharedState>,
    commands: WeakCommands,
}

impl SessionLease {
    pub(crate) fn new(shared: &Shared) -> Self {
        shared.weak.send_event(Event::LeaseNeeded);
        Self {
            status: shared.status.clone(),
            state: Arc::clone(&shared.state),
            commands: shared.weak.clone(),
        }
    }

    /// Waits until a quorum has recently confirmed the session. Call this before you begin work.
    ///
    /// # Errors
    /// If the session ends.
    pub async fn confirmed(&self) -> Result<()> {
        let is_confirmed = |status: &Status| {
            status.lease.stage == LeaseStage::Renewed && !self.has_passed(status.lease.deadline)
        };
        self.wait_for(is_confirmed).await
    }

    /// Whether the session surely lives at this moment.
    #[must_use]
    pub fn is_valid(&self) -> bool {
        let status = self.status.borrow();
        !status.state.is_final()
            && status.lease.stage != LeaseStage::Expired
            && !self.has_passed(status.lease.deadline)
    }

    /// Waits until the lease or the session has ended. If the session has survived, the lease is
    /// renewed later.
    pub async fn expired(&self) {
        let mut expired = pin!(self.wait_for(|it| it.lease.stage == LeaseStage::Expired));
        // After a pause of the process, the caller may run before the driver has noticed the time.
        poll_fn(|cx| match self.is_valid() {
            true => expired.as_mut().poll(cx).map(drop),
            false => Poll::Ready(()),
        })
        .await;
    }

    /// When the lease ends unless it's renewed, which is at least a twentieth of the session timeout
    /// before the session can expire. It is in the past until the first renewal, and moves to an
    /// earlier time if a server shortens the session's timeout; see [`Self::changed`].
    #[must_use]
    pub fn deadline(&self) -> Instant {
        self.instant(self.status.borrow().lease.deadline)
    }

    /// Waits until the lease lasts beyond `deadline`, and returns its new deadline.
    ///
    /// # Errors
    /// If the session ends.
    pub async fn extended(&self, deadline: Instant) -> Result<Instant> {
        let is_extended = |status: &Status| self.instant(status.lease.deadline) > deadline;
        self.wait_for(is_extended).await?;
        Ok(self.deadline())
    }

    /// Waits until the lease's deadline differs from `deadline`, and returns the new one. Unlike
    /// [`Self::extended`], this also returns if the lease ends sooner than it did.
    ///
    /// # Errors
    /// If the session ends.
    pub async fn changed(&self, deadline: Instant) -> Result<Instant> {
        let is_changed = |status: &Status| self.instant(status.lease.deadline) != deadline;
        self.wait_for(is_changed).await?;
        Ok(self.deadline())
    }

    async fn wait_for(&self, condition: impl Fn(&Status) -> bool) -> Result<()> {
        let mut status = self.status.clone();
        let found = status.wait_for(|status| status.state.is_final() || condition(status));
        let end = match found.await {
            Ok(status) if !status.state.is_final() => return Ok(()),
            Ok(status) => status.end.clone(),
            Err(_) => None,
        };
        Err(Error::new(end.unwrap_or(ErrorKind::Closed), "hold"))
    }

    fn instant(&self, time: Time) -> Instant {
        *self.state.started_at.get_or_init(Instant::now) + Duration::from_millis(time.0)
    }

    /// Whether the real clock has passed `time`. Never in a simulation, which has its own clock.
    fn has_passed(&self, time: Time) -> bool {
        self.state.started_at.get().is_some() && self.instant(time) <= Instant::now()
    }
}

impl Drop for SessionLease {
    fn drop(&mut self) {
        self.commands.send_event(Event::LeaseDropped);
    }
}
