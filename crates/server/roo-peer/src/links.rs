//! [`PeerLinks`], through which a server talks to the other servers. This is the only module that
//! knows both RooKeeper's gRPC protocol and Apache ZooKeeper's protocol.
//!
//! [`ports`] keeps the listeners bound; [`accept`] and [`dial`] choose the protocol of a
//! connection; [`own_id`] keeps this server out while another process has its id; [`event_loop`] runs
//! all of that.
//!
//! A *link* is the connection between a learner and its leader. *Notifications* are election votes,
//! which travel separately. A *cluster id* tells one ensemble's data from another's.

mod accept;
mod dial;
mod event_loop;
mod own_id;
mod ports;

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use parking_lot::Mutex;
use roo_proto::ensemble::{Ensemble, Member};
use roo_proto::ids::ServerId;
use roo_replica::peer_message::PeerMessage;
use roo_zab::Notification;
use roo_zab::effect::CloseReason;
use roo_zab::message::LinkId;
use tokio::runtime::{Builder, Handle, Runtime};
use tokio::sync::oneshot;

use self::event_loop::EventLoop;
use crate::apache::observer_masters;
use crate::error::StartError;
use crate::events::{ClusterId, LinkGone, PeerEvents, RefusalReason};
use crate::grpc::handshake::{UNPROVEN, unproven_caller_text};
use crate::grpc::probe::is_vouched;
use crate::grpc::queries::{self, Queries};
use crate::limits::FLUSH_TIMEOUT;
use crate::parameters::Parameters;
use crate::refusal::{Refusal, RefusedPeer};
use crate::tls::PeerTls;
use crate::transport::instances::Instance;
use crate::transport::listen::Listeners;
use crate::transport::{Shared, elections};

/// The links to the other servers. Only [`PeerLinks::send_bulk`], [`PeerLinks::work_until`] and
/// [`PeerLinks::shutdown`] block. Java: `QuorumCnxManager` and the sockets of `Learner`,
/// `LearnerHandler`. Dropping this calls [`PeerLinks::shutdown`].
pub struct PeerLinks {
    shared: Arc<Shared>,
    runtime: Mutex<Option<Arc<EventLoop>>>,
    queries: Queries,
    /// See [`PeerLinks::has_sent_bulk`].
    has_sent_bulk: AtomicBool,
    /// The single-threaded runtime for the TLS handshakes of incoming connections.
    handshakes: Mutex<Option<Runtime>>,
}

impl PeerLinks {
    /// Listens for other servers, and starts dialling the members. If binding fails for now, it
    /// retries in the background, and reports [`crate::PeerEvent::ListenFailed`] if it gives up.
    ///
    /// # Errors
    ///
    /// See [`StartError`].
    pub fn start(
        parameters: Parameters,
        ensemble: &Ensemble,
        tls: Option<PeerTls>,
        events: Arc<dyn PeerEvents>,
    ) -> Result<Self, StartError> {
        let instance = Instance::random().map_err(StartError::Random)?;
        let handshakes = tls.as_ref().map(|_| handshake_thread()).transpose()?;
        let tls = tls.zip(handshakes.as_ref().map(|thread| thread.handle().clone()));
        let shared = Arc::new(Shared::new(parameters, instance, ensemble, tls, events));
        let runtime = EventLoop::start().map_err(StartError::Threads)?;
        runtime
            .block_on(ports::start_listening(&shared))
            .inspect_err(|_| runtime.stop())?;
        let links = Self {
            shared,
            queries: Queries::default(),
            has_sent_bulk: AtomicBool::new(false),
            runtime: Mutex::new(Some(runtime)),
            handshakes: Mutex::new(handshakes),
        };
        links.with_runtime(|| {
            dial::dial_members(&links.shared, ensemble);
            if links.shared.parameters.allows_apache {
                let serve = observer_masters::serve(Arc::clone(&links.shared));
                links.shared.tasks.spawn(serve);
            }
        });
        Ok(links)
    }

    /// The addresses on which this server listens for others.
    pub fn local_addresses(&self) -> Vec<SocketAddr> {
        self.addresses(&self.shared.listeners)
    }

    /// The addresses on which this server accepts election connections from Apache ZooKeeper
    /// servers.
    pub fn election_addresses(&self) -> Vec<SocketAddr> {
        self.addresses(&self.shared.election_listeners)
    }

    fn addresses(&self, listeners: &tokio::sync::Mutex<Listeners>) -> Vec<SocketAddr> {
        let handle = self.runtime.lock().as_ref().map(|r| r.handle().clone());
        handle.map_or_else(Vec::new, |handle| {
            handle.block_on(async { listeners.lock().await.addresses() })
        })
    }

    /// Sends and receives on this thread until `done` is ready, which saves waking the links' own
    /// thread and being woken by it. The links then stand still, so call this again at once, or
    /// else [`PeerLinks::work_in_background`].
    pub fn work_until(&self, done: impl Future<Output = ()>) {
        let runtime = self.runtime.lock().clone();
        if let Some(runtime) = runtime {
            runtime.run_as_guest(done);
        }
    }

    /// Lets the links' own thread do their work again, after [`PeerLinks::work_until`].
    pub fn work_in_background(&self) {
        if let Some(runtime) = &*self.runtime.lock() {
            runtime.hand_back();
        }
    }

    /// Runs `work` within the runtime, so that it can spawn tasks, unless the links are shut down.
    fn with_runtime(&self, work: impl FnOnce()) {
        let runtime = self.runtime.lock();
        if let Some(runtime) = runtime.as_ref() {
            let _entered = runtime.enter();
            work();
        }
    }
}

fn handshake_thread() -> Result<Runtime, StartError> {
    let thread = Builder::new_multi_thread()
        .worker_threads(1)
        .thread_name("roo-peer-tls")
        .build();
    thread.map_err(StartError::Threads)
}

impl PeerLinks {
    /// Stops all traffic with other servers, as a partition of the network would, until the result is
    /// dropped. Temporary servers offer this as a fault. It would also stop a caller of [`PeerLinks::work_until`].
    #[must_use]
    pub fn suspend(&self) -> std::sync::mpsc::Sender<()> {
        let (guard, dropped) = std::sync::mpsc::channel();
        self.with_runtime(|| drop(tokio::spawn(async move { dropped.recv() })));
        guard
    }

    /// Sets the members. This server maintains a stream for notifications to each of them, and
    /// accepts connections only from them and, if allowed, from joiners. Existing streams and links
    /// stay open, unless they lack a proof of the shared secret that is now required.
    pub fn set_ensemble(&self, ensemble: &Ensemble) {
        self.set_unconfirmed_ensemble(ensemble, ensemble);
    }

    /// Like [`PeerLinks::set_ensemble`], for an ensemble that this server has learned from other
    /// servers' votes. Only the addresses in the `confirmed` one vouch for a caller, and only its members
    /// may still lack the shared secret.
    pub fn set_unconfirmed_ensemble(&self, ensemble: &Ensemble, confirmed: &Ensemble) {
        if let Some(policy) = &self.shared.secret_policy {
            let ids = ensemble.members.keys().copied();
            policy.set_unconfirmed_members(
                ids.filter(|id| !confirmed.members.contains_key(id))
                    .collect(),
            );
        }
        self.shared.confirmed.lock().clone_from(confirmed);
        self.shared.local.lock().set_ensemble(ensemble);
        if let Some(policy) = &self.shared.secret_policy {
            policy.changed.notify_waiters();
        }
        let is_member = |id| ensemble.members.contains_key(&id);
        self.shared.unidentified.retain_members(is_member);
        self.shared.instances.retain_members(is_member);
        self.shared.kinds.on_ensemble_changed(is_member);
        self.with_runtime(|| {
            dial::dial_members(&self.shared, ensemble);
            ports::rebind(&self.shared);
        });
    }

    /// Sets what this server says about itself, so that others can tell it from a process with the same id.
    pub fn set_state(&self, is_serving: bool, is_intact: bool) {
        let instances = &self.shared.instances;
        instances.change_own(|own, _| own.set_state(is_serving, is_intact));
    }

    /// Replaces [`Parameters::cluster_id`]. Existing streams and links aren't checked again.
    pub fn set_cluster_id(&self, cluster_id: ClusterId) {
        self.shared.local.lock().cluster_id = Some(cluster_id);
    }

    /// Sends an election message. Only the newest one to each peer matters; it is sent again
    /// whenever a new stream to the peer opens. If the peer isn't a member, the message goes back
    /// on the stream that the peer dialled; without one, it is dropped.
    pub fn notify(&self, to: ServerId, notification: Notification) {
        self.shared.elections.notify(to, notification);
    }

    /// Stops repeating the votes of a finished election. A peer that starts later would conclude
    /// that this server has no leader and knows no later ensemble, and could lead alone.
    pub fn forget_votes(&self) {
        self.shared.elections.forget_votes();
    }

    /// Checks that a peer can still be reached: [`crate::PeerEvent::Reachable`] follows as soon as
    /// a new stream for notifications is open.
    pub fn redial(&self, peer: ServerId) {
        elections::redial(&self.shared, peer);
    }

    /// Sends a diagnostic query to a member. Queries have their own connections, so they don't
    /// delay anything else. If there is no response, the channel closes. Query only servers that
    /// run RooKeeper: Apache ZooKeeper logs an error.
    pub fn query(&self, to: ServerId, query: Bytes) -> oneshot::Receiver<Bytes> {
        let (response, receiver) = oneshot::channel();
        self.with_runtime(|| queries::send(&self.shared, &self.queries, to, query, response));
        receiver
    }

    /// Dials a peer once to open a link. [`crate::PeerEvent::LinkOpened`] or
    /// [`crate::PeerEvent::LinkClosed`] follows; messages sent before that wait in the queue.
    ///
    /// # Panics
    ///
    /// If the id is odd or in use. Dialled links have even ids, which the caller must never reuse.
    pub fn open(&self, id: LinkId, to: ServerId) {
        let link = self
            .shared
            .registry
            .register_dialled(id, to, &self.shared.parameters);
        self.with_runtime(|| {
            self.shared
                .tasks
                .spawn(dial::dial_link(Arc::clone(&self.shared), link));
        });
    }

    /// Finds out whether an address in one of the `lines` vouches for the caller of an accepted link.
    /// [`crate::PeerEvent::LinkVerified`] follows, unless the link ends first.
    pub fn verify(&self, link: LinkId, lines: Vec<Member>) {
        let (shared, link) = (Arc::clone(&self.shared), self.shared.registry.link(link));
        let Some((claimant, link)) = link.and_then(|it| Some((it.claimant?, it))) else {
            return;
        };
        self.with_runtime(|| {
            self.shared.tasks.spawn(async move {
                let verdict = is_vouched(&shared, (link.peer, claimant), lines);
                if let Ok(is_vouched) = link.unless_ended(verdict).await {
                    shared.registry.report_verified(&link, is_vouched);
                }
            });
        });
    }

    /// Queues a message; does nothing if the link is gone. Closes the link if the queue would
    /// exceed `Parameters::send_queue_bytes`, or the message is larger than
    /// `Parameters::max_message_bytes`.
    pub fn send(&self, link: LinkId, message: PeerMessage) {
        self.send_all(link, vec![message]);
    }

    /// Like [`PeerLinks::send`], for several messages, which the peer gets together if they fit
    /// into one frame.
    pub fn send_all(&self, link: LinkId, messages: Vec<PeerMessage>) {
        self.shared.registry.send(link, messages);
    }

    /// Sends an empty frame on each link, which the peer takes for a sign of life. Apache ZooKeeper's
    /// servers get nothing; they wait for `syncLimit` anyway.
    pub fn keep_alive(&self) {
        self.shared.registry.keep_alive();
    }

    /// Like [`PeerLinks::send`], but first waits until the queue has room. Use it for snapshot
    /// slices and history. Must not be called on a thread of the links.
    ///
    /// # Errors
    ///
    /// If the link is gone or closes while waiting.
    pub fn send_bulk(&self, link: LinkId, message: PeerMessage) -> Result<(), LinkGone> {
        self.has_sent_bulk.store(true, Ordering::Relaxed);
        self.shared.registry.send_bulk(link, message)
    }

    /// Whether [`PeerLinks::send_bulk`] has been called since the last call of this method.
    pub fn has_sent_bulk(&self) -> bool {
        self.has_sent_bulk.swap(false, Ordering::Relaxed)
    }

    /// Whether the queue has room for bulk data, for callers that send it through another thread.
    ///
    /// # Errors
    ///
    /// If the link is gone.
    pub fn has_space(&self, link: LinkId) -> Result<bool, LinkGone> {
        self.shared.registry.has_space(link)
    }

    /// Calls [`PeerEvents::on_space`] as soon as [`PeerLinks::has_space`] is true.
    pub fn await_space(&self, link: LinkId) {
        self.shared.registry.await_space(link);
    }

    /// Closes a link. Queued messages are still sent if the peer reads them within a second. No
    /// [`crate::PeerEvent::LinkClosed`] follows, but events already being delivered may still
    /// arrive.
    pub fn close(&self, link: LinkId, why: CloseReason) {
        let (shared, mut reason) = (&self.shared, format!("{why:?}"));
        let Some(link) = shared.registry.link(link) else {
            return;
        };
        // Without a delay, Zab would immediately follow the same leader again, with the same stale
        // epoch.
        if why == CloseReason::StaleEpoch {
            shared.delay_redial(link.peer);
        }
        if let (CloseReason::Unproven(applicant), Some(claimant)) = (why, link.claimant) {
            let (peer, is_member) = (link.peer, shared.is_member(link.peer));
            let text = unproven_caller_text((peer, claimant.from), applicant, is_member);
            let waits = Refusal::new(RefusalReason::Unproven, text);
            shared
                .refusal_log
                .report(&RefusedPeer::Waiting(peer), waits);
            reason = UNPROVEN.into();
        }
        shared.registry.close(link.id, &reason);
    }

    /// Closes everything and waits for the threads to end, for about two seconds at most. Must not
    /// be called on a thread of the links.
    pub fn shutdown(&self) {
        if let Some(handshakes) = self.handshakes.lock().take() {
            handshakes.shutdown_background();
        }
        let Some(runtime) = self.runtime.lock().take() else {
            return;
        };
        self.shared
            .registry
            .close_all("the server is shutting down");
        self.shared.stop.cancel();
        self.shared.tasks.close();
        if let Some(logins) = &self.shared.parameters.logins {
            logins.log_out();
        }
        if Handle::try_current().is_ok() {
            // Called from within a runtime, where blocking isn't allowed.
            return runtime.stop();
        }
        let all_ended = runtime.block_on(async {
            tokio::time::timeout(2 * FLUSH_TIMEOUT, self.shared.tasks.wait()).await
        });
        if all_ended.is_err() {
            tracing::debug!("links between servers are cut off");
        }
        runtime.stop();
    }
}

impl Drop for PeerLinks {
    fn drop(&mut self) {
        self.shutdown();
    }
}
