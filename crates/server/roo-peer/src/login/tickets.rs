//! This server's Kerberos tickets: one for the host of each member.
//!
//! A task for each host renews its ticket in the background, also while no connection needs it. So
//! an election doesn't wait for a KDC, and succeeds while all KDCs are down.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use std::{fmt, io};

use parking_lot::Mutex;
use roo_kerberos::Timestamp;
use roo_kerberos::initiator::Credential;
use roo_kerberos::system::SystemError;
use thiserror::Error;
use tokio::sync::{Notify, watch};
use tokio::task::spawn_blocking;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::limits::{KDC_PAUSE_MAX, KDC_PAUSE_MIN};

/// Where tickets come from.
pub trait TicketSource: fmt::Debug + Send + Sync {
    /// Gets a ticket for the server on `host`. May block.
    ///
    /// # Errors
    ///
    /// If no ticket can be requested, or no KDC issues one.
    fn fetch(&self, host: &str, now: Timestamp) -> Result<Credential, TicketError>;

    /// Records an event for the audit log. Of several failures in a row, only the first one is
    /// recorded. Must not block.
    fn record(&self, event: TicketEvent, has_succeeded: bool);
}

/// Why a [`TicketSource`] couldn't get a ticket.
#[derive(Debug, Error)]
pub enum TicketError {
    #[error("{0:?} can't be part of a principal")]
    InvalidHost(String),
    /// The operating system has no random numbers.
    #[error(transparent)]
    Random(io::Error),
    #[error(transparent)]
    Kerberos(SystemError),
}

/// What has happened to this server's tickets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TicketEvent {
    /// The first ticket for a host was requested.
    Login,
    /// A replacement for a ticket was requested.
    Renewal,
    /// This server no longer uses its tickets.
    Logout,
}

/// The parts of the transport's state that the renewal tasks need.
#[derive(Clone)]
pub(crate) struct Context {
    /// Whether a member of the active ensemble has this host.
    pub(crate) is_member_host: Arc<dyn Fn(&str) -> bool + Send + Sync>,
    /// How long to wait for the first ticket.
    pub(crate) timeout: Duration,
    pub(crate) stop: CancellationToken,
    pub(crate) tasks: TaskTracker,
}

/// The tickets for all members.
#[derive(Debug)]
pub struct Tickets {
    source: Box<dyn TicketSource>,
    by_host: Mutex<BTreeMap<String, Arc<CachedTicket>>>,
    has_logged_in: AtomicBool,
}

/// The ticket for one host.
#[derive(Debug, Default)]
pub(crate) struct CachedTicket {
    state: watch::Sender<State>,
    renewal: Notify,
}

#[derive(Clone, Debug, Default)]
struct State {
    /// The newest ticket, which may have expired.
    credential: Option<Credential>,
    /// Why the last request failed, if it did.
    error: Option<String>,
}

impl CachedTicket {
    /// Requests a new ticket early. The old one stays in use until it arrives.
    pub(super) fn renew(&self) {
        self.renewal.notify_one();
    }
}

impl Tickets {
    /// Creates an empty cache. Tickets are requested when members are first dialled.
    #[must_use]
    pub fn new(source: Box<dyn TicketSource>) -> Self {
        Self {
            source,
            by_host: Mutex::default(),
            has_logged_in: AtomicBool::new(false),
        }
    }

    /// A valid ticket for a host. Only waits if the KDC has never answered for this host.
    pub(super) async fn get(
        self: &Arc<Self>,
        context: &Context,
        host: &str,
    ) -> Result<(Credential, Arc<CachedTicket>), String> {
        // Limit: a connecting server can claim any host name, so only request tickets for members.
        if !(context.is_member_host)(host) {
            return Err(format!("no server.N line here names the host {host:?}"));
        }
        let ticket = self.cached(context, host.to_ascii_lowercase());
        let mut changes = ticket.state.subscribe();
        let answered =
            changes.wait_for(|state| state.credential.is_some() || state.error.is_some());
        // A timeout needs no handling here: the state is checked below.
        let _ = timeout(context.timeout, answered).await;
        let State { credential, error } = ticket.state.borrow().clone();
        if let Some(credential) = credential.filter(|credential| credential.expires_at > now()) {
            return Ok((credential, ticket));
        }
        if error.is_none() && ticket.state.borrow().credential.is_some() {
            // It has expired before its renewal was due, so the clock has jumped.
            ticket.renew();
        }
        Err(error.unwrap_or_else(|| "the KDC hasn't answered yet".into()))
    }

    /// Returns the cache entry for a host. A new entry gets a task that fetches and renews its
    /// ticket.
    fn cached(self: &Arc<Self>, context: &Context, host: String) -> Arc<CachedTicket> {
        let mut by_host = self.by_host.lock();
        let ticket = by_host.entry(host).or_insert_with_key(|host| {
            let ticket = Arc::<CachedTicket>::default();
            let (tickets, host) = (Arc::clone(self), host.clone());
            let work = tickets.maintain(context.clone(), host, Arc::clone(&ticket));
            let stop = context.stop.clone();
            context.tasks.spawn(stop.run_until_cancelled_owned(work));
            ticket
        });
        Arc::clone(ticket)
    }

    /// Keeps a ticket valid for as long as a member has its host.
    async fn maintain(self: Arc<Self>, context: Context, host: String, ticket: Arc<CachedTicket>) {
        let mut pause = KDC_PAUSE_MIN;
        while (context.is_member_host)(&host) {
            let lifetime = self.request(&host, &ticket).await;
            sleep(pause).await;
            // Renew at half of the lifetime, which leaves the other half for retries if the KDC is
            // down.
            let is_scheduled_renewal = match lifetime {
                Some(lifetime) => {
                    let due = (lifetime / 2).saturating_sub(pause);
                    timeout(due, ticket.renewal.notified()).await.is_err()
                }
                None => false,
            };
            pause = match is_scheduled_renewal {
                true => KDC_PAUSE_MIN,
                false => (2 * pause).min(KDC_PAUSE_MAX),
            };
        }
        self.by_host.lock().remove(&host);
    }

    /// Requests a new ticket, and returns how long it's valid. After a failure, the old one stays.
    async fn request(self: &Arc<Self>, host: &str, ticket: &CachedTicket) -> Option<Duration> {
        let (tickets, name) = (Arc::clone(self), host.to_owned());
        let fetched = spawn_blocking(move || tickets.source.fetch(&name, now())).await;
        let fetched = match fetched {
            Ok(result) => result.map_err(|error| error.to_string()),
            Err(error) => Err(error.to_string()),
        };
        let before = ticket.state.borrow().clone();
        let event = match before.credential {
            Some(_) => TicketEvent::Renewal,
            None => TicketEvent::Login,
        };
        if fetched.is_ok() || before.error.is_none() {
            self.source.record(event, fetched.is_ok());
        }
        match fetched {
            Ok(credential) => {
                if before.error.is_some() {
                    tracing::info!("got a Kerberos ticket for {host}");
                }
                self.has_logged_in.store(true, Ordering::Relaxed);
                let lifetime = credential.expires_at.saturating_sub(now());
                ticket.state.send_replace(State {
                    credential: Some(credential),
                    error: None,
                });
                Some(lifetime)
            }
            Err(error) => {
                if let (Some(old), None) = (&before.credential, &before.error) {
                    let remaining_secs = old.expires_at.saturating_sub(now()).as_secs();
                    tracing::warn!(
                        "cannot renew the Kerberos ticket for {host}, which expires in {remaining_secs} s: \
                         {error}"
                    );
                }
                ticket.state.send_modify(|state| state.error = Some(error));
                None
            }
        }
    }

    pub(super) fn log_out(&self) {
        if self.has_logged_in.swap(false, Ordering::Relaxed) {
            self.source.record(TicketEvent::Logout, true);
        }
    }
}

#[allow(clippy::disallowed_methods, reason = "tickets contain wall time")]
pub(super) fn now() -> Timestamp {
    let now = SystemTime::now().duration_since(UNIX_EPOCH);
    now.unwrap_or_default()
}
