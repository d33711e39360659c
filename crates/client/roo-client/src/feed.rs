//! The change feed: every change in a subtree, with its data, in order and exactly once.
//!
//! ```no_run
//! # async fn example(client: roo_client::Client) -> roo_client::Result<()> {
//! let (nodes, mut feed) = roo_client::subtree::snapshot(&client, "/app").await?;
//! println!("{} nodes at {}", nodes.len(), feed.position());
//! loop {
//!     let transaction = feed.next().await?;
//!     for change in transaction.changes {
//!         println!("{} {:?} {}", transaction.zxid, change.kind, change.path);
//!     }
//! }
//! # }
//! ```
//!
//! Only RooKeeper has the feed, and only with a history (`changeHistoryBytes`). For code that must work
//! with every server, use [`crate::subtree::Follower`] or [`crate::subtree::Monitor`].

use std::collections::VecDeque;
use std::pin::pin;

use bytes::Bytes;
use futures_util::future::{Either, select};
use roo_proto::feed::{NOW, Status};
use roo_proto::ids::Zxid;

use crate::client::Client;
use crate::error::{Error, ErrorKind, Result};
use crate::event::{WatchEnd, WatchMode};
use crate::watch::WatchStream;

pub use crate::event::Change;

/// Unread events of the watch that wakes a feed. It only needs one, so it sets a new watch after more.
const WAKE_UPS_MAX: usize = 64;

/// Tells an idle feed when to ask again.
#[derive(Debug, Default)]
struct RefreshTimer {
    #[cfg(feature = "driver")]
    due: Option<tokio::time::Instant>,
}

impl RefreshTimer {
    /// Ends a second after its first call, and never without tokio's timers.
    async fn elapsed(&mut self) {
        #[cfg(feature = "driver")]
        if tokio::runtime::Handle::try_current().is_ok() {
            let in_a_second = || tokio::time::Instant::now() + std::time::Duration::from_secs(1);
            return tokio::time::sleep_until(*self.due.get_or_insert_with(in_a_second)).await;
        }
        std::future::pending::<()>().await;
    }
}

/// Changes that were made together: by one request, one multi, or the end of one session.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Transaction {
    /// Where to continue after these changes.
    pub zxid: Zxid,
    /// Those in the subtree, in order.
    pub changes: Vec<Change>,
}

/// The changes in a subtree after a position. The feed survives reconnects. Its position doesn't belong
/// to the session or the server: [`Feed::since`] continues with any other client of the ensemble.
///
/// It asks the server for more only when the caller does, so it never holds more than one reply and one
/// transaction. A caller that falls behind the server's history gets [`ErrorKind::HistoryGone`].
///
/// While it waits, it asks once a second. That keeps its position within the history, and finds changes
/// that trigger no watch. This needs the feature `driver` and a tokio runtime; without them, call
/// [`Feed::refresh`] that often.
///
/// All methods are cancel-safe.
#[derive(Debug)]
pub struct Feed {
    client: Client,
    path: String,
    /// All changes up to this zxid have arrived.
    received: Zxid,
    /// Transactions that the caller hasn't taken yet, each with the position before it.
    unread: VecDeque<(Zxid, Transaction)>,
    /// The changes of an incomplete transaction, and the server's token for the rest.
    held: Vec<(Zxid, Change)>,
    resume: Bytes,
    /// Whether the last reply had all changes, and no event has come since.
    is_current: bool,
    wake_ups: Option<WatchStream>,
    timer: RefreshTimer,
}

impl Feed {
    /// A feed of the changes at and below `path` after the transaction `zxid`. It doesn't contact the
    /// server. The node doesn't have to exist.
    #[must_use]
    pub fn since(client: &Client, path: &str, zxid: Zxid) -> Self {
        Self {
            client: client.clone(),
            path: path.to_owned(),
            received: zxid.max(Zxid::ZERO),
            unread: VecDeque::new(),
            held: Vec::new(),
            resume: Bytes::new(),
            is_current: false,
            wake_ups: None,
            timer: RefreshTimer::default(),
        }
    }

    /// A feed of the changes from now on.
    ///
    /// # Errors
    /// [`ErrorKind::Unimplemented`] if the server has no feed.
    pub async fn from_now(client: &Client, path: &str) -> Result<Self> {
        let page = client.feed_page(path, NOW, &[]).await?;
        Ok(Self::since(client, path, page.position))
    }

    /// The zxid up to which the feed has returned all changes.
    #[must_use]
    pub fn position(&self) -> Zxid {
        let next = self.unread.front();
        next.map_or(self.received, |(before, _)| *before)
    }

    /// Waits for the next transaction.
    ///
    /// # Errors
    /// Like [`Feed::refresh`].
    pub async fn next(&mut self) -> Result<Transaction> {
        loop {
            if let Some((_, transaction)) = self.unread.pop_front() {
                return Ok(transaction);
            }
            self.wait_for_changes().await?;
            self.refresh().await?;
        }
    }

    /// Returns the next transactions, if any, without waiting for new ones. Afterwards, the feed holds
    /// no changes, not even a part of a large transaction.
    ///
    /// # Errors
    /// Like [`Feed::refresh`].
    pub async fn read(&mut self) -> Result<Vec<Transaction>> {
        let before = self.received;
        self.refresh().await?;
        while self.unread.is_empty() && self.received == before && !self.resume.is_empty() {
            self.refresh().await?;
        }
        (self.held, self.resume) = (Vec::new(), Bytes::new());
        Ok(self.unread.drain(..).map(|(_, it)| it).collect())
    }

    /// Waits until [`Feed::read`] may find something, or should be called to advance the position.
    ///
    /// # Errors
    /// If the session is lost.
    pub async fn wait(&mut self) -> Result<()> {
        self.wake_up().await.map(drop)
    }

    /// Like [`Feed::wait`], but advances the position itself.
    pub(crate) async fn wait_for_changes(&mut self) -> Result<()> {
        while self.wake_up().await? == WakeUp::Timer {
            let is_idle = match self.refresh().await {
                Ok(()) => self.is_current && self.unread.is_empty(),
                // The caller's own read reports lasting errors.
                Err(error) => is_temporary(&error),
            };
            self.is_current = is_idle;
            if !is_idle {
                break;
            }
        }
        Ok(())
    }

    async fn wake_up(&mut self) -> Result<WakeUp> {
        while let Some(watch) = &mut self.wake_ups {
            if !self.is_current || !self.unread.is_empty() {
                self.is_current = false;
                return Ok(WakeUp::Changes);
            }
            let cause = match select(pin!(watch.next()), pin!(self.timer.elapsed())).await {
                Either::Left((event, _)) => event.map(|_| WakeUp::Changes),
                Either::Right(_) => Some(WakeUp::Timer),
            };
            if let Some(cause) = cause {
                self.is_current = false;
                return Ok(cause);
            }
            match watch.end().unwrap_or(WatchEnd::Closed) {
                WatchEnd::Lagged | WatchEnd::Removed => self.wake_ups = None,
                end => return Err(Error::from(end).at(&self.path)),
            }
        }
        // There may be changes before the watch is set.
        self.is_current = false;
        let (mode, buffer) = (WatchMode::PersistentRecursive, Some(WAKE_UPS_MAX));
        let watch = self.client.watch_with_buffer(&self.path, mode, buffer);
        self.wake_ups = Some(watch.await?);
        Ok(WakeUp::Changes)
    }

    /// Asks the server for changes, unless some are unread. This also advances the position if only other
    /// subtrees have changed.
    ///
    /// # Errors
    /// [`ErrorKind::HistoryGone`] if the server no longer has all changes after the position, or if the
    /// ensemble has never reached it; [`ErrorKind::Unimplemented`] if the server has no feed; if the
    /// session is lost. The position stays valid.
    pub async fn refresh(&mut self) -> Result<()> {
        if !self.unread.is_empty() {
            return Ok(());
        }
        (self.is_current, self.timer) = (false, RefreshTimer::default());
        if let Some(watch) = &mut self.wake_ups {
            while watch.try_next().is_some() {}
        }
        let (client, path) = (&self.client, self.path.as_str());
        let mut page = client.feed_page(path, self.received, &self.resume).await?;
        if page.status == Status::Behind {
            // The position comes from another session, whose server was ahead of this one.
            client.sync(path).await?;
            page = client.feed_page(path, self.received, &self.resume).await?;
        }
        if matches!(page.status, Status::Gone | Status::Behind) {
            return Err(Error::new(ErrorKind::HistoryGone, "feed").at(path));
        }
        if !page.continues {
            self.held.clear();
        }
        self.held.extend(page.changes);
        let complete = self.held.partition_point(|it| it.0 <= page.position);
        for (zxid, change) in self.held.drain(..complete) {
            match self.unread.back_mut() {
                Some((_, last)) if last.zxid == zxid => last.changes.push(change),
                last => {
                    let before = last.map_or(self.received, |(_, last)| last.zxid);
                    let changes = vec![change];
                    self.unread
                        .push_back((before, Transaction { zxid, changes }));
                }
            }
        }
        self.held.shrink_to_fit();
        self.unread.shrink_to_fit();
        (self.received, self.resume) = (page.position, page.resume);
        self.is_current = page.status == Status::Current;
        Ok(())
    }

    /// Whether the changes that were returned include everything that the session had seen at `zxid`.
    pub(crate) fn has_reached(&self, zxid: Zxid) -> bool {
        self.unread.is_empty() && (self.is_current || self.received >= zxid)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum WakeUp {
    Changes,
    Timer,
}

/// Whether the same request may succeed later in this session.
pub(crate) fn is_temporary(error: &Error) -> bool {
    matches!(
        error.kind(),
        ErrorKind::ConnectionLoss | ErrorKind::TimedOut
    )
}

/// Parses a position as it's displayed, such as `0x100000002`.
#[must_use]
pub fn parse_position(text: &str) -> Option<Zxid> {
    let zxid = i64::from_str_radix(text.strip_prefix("0x")?, 16).ok()?;
    (zxid >= 0).then_some(Zxid(zxid))
}
