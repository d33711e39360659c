//! How a session connects: rounds of attempts, each of which tries every address once, and the
//! handshake. While connected to a read-only server, the session keeps probing for a server with a
//! quorum.

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;
use roo_proto::connect::{ConnectRequest, ConnectResponse};
use roo_proto::ids::{SessionId, Time};

use super::{Effect, Endpoint, Failure, LinkId, Phase, Session};
use crate::error::ErrorKind;
use crate::state::SessionState;

/// The most errors to keep for the final error message; there is one per address.
const FAILURES_MAX: usize = 16;

/// The state of the search for a server.
#[derive(Debug)]
pub(super) struct Connecting {
    /// Addresses not tried yet in this round.
    untried: VecDeque<SocketAddr>,
    /// All addresses of this round.
    round: Vec<SocketAddr>,
    /// The error of each failed address in this round.
    failures: Vec<String>,
    /// The error of each failed address in the previous round.
    previous_failures: Vec<String>,
    /// How many addresses of this round failed in a way that retrying can't fix, for example with
    /// an untrusted certificate or another protocol.
    rejected_servers: usize,
    /// The error of the address that was last counted in `rejected_servers`.
    last_rejection: Option<ErrorKind>,
    /// Rounds without success.
    failed_rounds: u32,
    /// The last server that the client was connected to. It's tried last.
    last: Option<SocketAddr>,
    /// A server known to have a quorum. It's tried first.
    preferred: Option<SocketAddr>,
    /// The deadline for the first connection.
    first_connection_deadline: Time,
    /// When the current attempt began, or the last one. Its handshake was sent later.
    attempt_began: Time,
    /// How long the last successful attempt took.
    last_attempt: Duration,
    /// Probes for a server with a quorum so far; the pauses between them grow with this number.
    probes: u32,
    next_probe_index: usize,
}

impl Connecting {
    pub(super) const fn new(first_connection_deadline: Time) -> Self {
        Self {
            untried: VecDeque::new(),
            round: Vec::new(),
            failures: Vec::new(),
            previous_failures: Vec::new(),
            rejected_servers: 0,
            last_rejection: None,
            failed_rounds: 0,
            last: None,
            preferred: None,
            first_connection_deadline,
            attempt_began: Time(0),
            last_attempt: Duration::ZERO,
            probes: 0,
            next_probe_index: 0,
        }
    }
}

impl Session {
    pub(super) fn on_resolved(
        &mut self,
        now: Time,
        mut endpoints: Vec<Endpoint>,
        failures: Vec<String>,
        effects: &mut Vec<Effect>,
    ) {
        if self.phase != Phase::AwaitAddresses {
            return;
        }
        // For a duplicate address, keep the one with the best priority.
        endpoints.sort_unstable();
        endpoints.dedup_by_key(|endpoint| endpoint.address);
        self.rng.shuffle(&mut endpoints);
        let search = &mut self.connecting;
        // Try a server known to have a quorum first, and the one just lost last.
        endpoints.sort_by_key(|endpoint| {
            let address = Some(endpoint.address);
            let rank = i32::from(address == search.last) - i32::from(address == search.preferred);
            (rank, endpoint.priority)
        });
        let addresses: Vec<_> = endpoints.iter().map(|endpoint| endpoint.address).collect();
        search.preferred = None;
        search.round.clone_from(&addresses);
        search.untried = addresses.into();
        search.previous_failures = std::mem::replace(&mut search.failures, failures);
        search.failures.truncate(FAILURES_MAX);
        search.rejected_servers = 0;
        search.last_rejection = None;
        self.try_next(now, effects);
    }

    fn try_next(&mut self, now: Time, effects: &mut Vec<Effect>) {
        let Some(address) = self.connecting.untried.pop_front() else {
            self.round_failed(now, effects);
            return;
        };
        let link = self.new_link();
        self.connecting.attempt_began = now;
        self.phase = Phase::AwaitLink {
            link,
            address,
            until: now.after(self.attempt_timeout()),
        };
        effects.push(Effect::OpenLink { link, address });
    }

    /// The time for one attempt: `connect_timeout`, or less if the session's timeout has to suffice
    /// for all addresses. Java: `connectTimeout`.
    pub(super) fn attempt_timeout(&self) -> Duration {
        if self.status.session == SessionId(0) {
            return self.options.connect_timeout;
        }
        let addresses = u32::try_from(self.connecting.round.len().max(1)).unwrap_or(u32::MAX);
        let share = (self.status.timeout / addresses).max(Duration::from_millis(200));
        let urgent = self.urgent_limits(self.connecting.last_attempt);
        let limit = urgent.map_or(share, |(attempt, _)| attempt.min(share));
        self.options.connect_timeout.min(limit)
    }

    fn round_failed(&mut self, now: Time, effects: &mut Vec<Effect>) {
        let search = &mut self.connecting;
        let is_first_connection = self.status.state == SessionState::Connecting;
        if is_first_connection
            && search.rejected_servers > 0
            && search.rejected_servers == search.round.len()
        {
            let why = search.last_rejection.take().unwrap_or(ErrorKind::Closed);
            self.end(SessionState::Closed, why, effects);
            return;
        }
        let doubled =
            self.options.backoff.first * 2u32.saturating_pow(search.failed_rounds.min(16));
        search.failed_rounds = search.failed_rounds.saturating_add(1);
        let mut pause = doubled.min(self.options.backoff.max);
        if !is_first_connection {
            pause = pause.min(self.status.timeout / 6);
        }
        if let Some((_, limit)) = self.urgent_limits(self.connecting.last_attempt) {
            pause = pause.min(limit);
        }
        let max_ms = u64::try_from(pause.as_millis()).unwrap_or(u64::MAX);
        let pause = Duration::from_millis(max_ms - self.rng.u64(..=max_ms / 2));
        self.phase = Phase::AwaitBackOff {
            until: now.after(pause),
        };
    }

    /// Records why the current attempt failed, and tries the next address.
    pub(super) fn attempt_failed(&mut self, now: Time, why: &str, effects: &mut Vec<Effect>) {
        if let Phase::AwaitLink { address, .. }
        | Phase::AwaitHandshake { address, .. }
        | Phase::LoggingIn { address, .. } = self.phase
            && self.connecting.failures.len() < FAILURES_MAX
        {
            self.connecting.failures.push(format!("{address}: {why}"));
        }
        self.try_next(now, effects);
    }

    /// Closes the connection of the current attempt, which has failed.
    pub(super) fn end_attempt(
        &mut self,
        now: Time,
        link: LinkId,
        why: &str,
        effects: &mut Vec<Effect>,
    ) {
        effects.push(Effect::CloseLink { link });
        self.attempt_failed(now, why, effects);
    }

    pub(super) fn on_link_opened(&mut self, link: LinkId, effects: &mut Vec<Effect>) {
        match self.phase {
            Phase::AwaitLink {
                link: awaited,
                address,
                until,
            } if awaited == link => {
                self.phase = Phase::AwaitHandshake {
                    link,
                    address,
                    until,
                };
                let mut frame = Vec::new();
                self.connect_request().encode_frame(&mut frame);
                let frame = Bytes::from(frame);
                effects.push(Effect::Send { link, frame });
            }
            _ => effects.push(Effect::CloseLink { link }),
        }
    }

    /// Builds the handshake. It requests a new session if only a read-only server has confirmed the
    /// current one, since servers with a quorum don't know that session.
    fn connect_request(&self) -> ConnectRequest<'_> {
        let session = if self.is_known_to_quorum {
            self.status.session
        } else {
            SessionId(0)
        };
        let timeout = self.options.session_timeout.as_millis();
        ConnectRequest {
            protocol_version: 0,
            last_zxid_seen: self.zxid_seen,
            timeout_ms: i32::try_from(timeout).unwrap_or(i32::MAX),
            session,
            password: Some(&self.status.password),
            read_only: Some(self.options.read_only),
        }
    }

    pub(super) fn on_link_closed(
        &mut self,
        now: Time,
        link: LinkId,
        why: &str,
        effects: &mut Vec<Effect>,
    ) {
        match self.phase {
            Phase::AwaitLink { link: current, .. } if current == link => {
                self.attempt_failed(now, why, effects)
            }
            Phase::AwaitHandshake { link: current, .. } if current == link => {
                let hint = if self.options.is_encrypted() {
                    "does the server have a quorum, or does its log say that it refuses this certificate?"
                } else {
                    "does the server have a quorum, or is this its TLS port?"
                };
                let why = format!("no reply to the handshake ({why}); {hint}");
                self.attempt_failed(now, &why, effects);
            }
            Phase::LoggingIn { link: current, .. } if current == link => {
                self.attempt_failed(now, &format!("no reply to the login ({why})"), effects);
            }
            Phase::Connected { link: current, .. } if current == link => {
                self.on_connection_lost(now, effects)
            }
            _ => {}
        }
    }

    /// Handles a server that the client must not use, for example because its certificate isn't
    /// trusted. If every server is rejected, the first connection fails without further rounds.
    pub(super) fn on_link_rejected(
        &mut self,
        now: Time,
        link: LinkId,
        why: String,
        effects: &mut Vec<Effect>,
    ) {
        match self.phase {
            Phase::AwaitLink {
                link: current,
                address,
                ..
            }
            | Phase::AwaitHandshake {
                link: current,
                address,
                ..
            }
            | Phase::LoggingIn {
                link: current,
                address,
                ..
            } if current == link => {
                self.connecting.rejected_servers += 1;
                self.connecting.last_rejection =
                    Some(ErrorKind::Rejected(format!("{address}: {why}")));
                self.end_attempt(now, link, &why, effects);
            }
            Phase::Connected { link: current, .. } if current == link => {
                self.drop_connection(now, link, effects);
            }
            _ => {}
        }
    }

    pub(super) fn on_garbage(
        &mut self,
        now: Time,
        link: LinkId,
        head: &[u8],
        effects: &mut Vec<Effect>,
    ) {
        match self.phase {
            Phase::AwaitHandshake { link: current, .. } if current == link => {
                self.on_wrong_protocol(now, head, effects);
            }
            Phase::LoggingIn { link: current, .. } if current == link => {
                self.end_attempt(now, link, "the reply to the login is invalid", effects);
            }
            Phase::Connected { link: current, .. } if current == link => {
                self.drop_connection(now, link, effects);
            }
            _ => {}
        }
    }

    fn on_wrong_protocol(&mut self, now: Time, head: &[u8], effects: &mut Vec<Effect>) {
        let Phase::AwaitHandshake { link, address, .. } = self.phase else {
            return;
        };
        let prefix = head.get(..head.len().min(24)).unwrap_or_default();
        let detail = format!("{address} answers {:?}", String::from_utf8_lossy(prefix));
        self.connecting.rejected_servers += 1;
        self.connecting.last_rejection = Some(ErrorKind::NotZooKeeper(detail));
        self.end_attempt(now, link, "this is not a ZooKeeper server", effects);
    }

    /// Handles the reply to the handshake.
    pub(super) fn on_handshake(&mut self, now: Time, packet: &[u8], effects: &mut Vec<Effect>) {
        let Phase::AwaitHandshake { link, address, .. } = self.phase else {
            return;
        };
        let Ok(response) = ConnectResponse::decode(packet) else {
            self.on_wrong_protocol(now, packet, effects);
            return;
        };
        if response.timeout_ms <= 0 {
            self.end(SessionState::Expired, ErrorKind::SessionExpired, effects);
            return;
        }
        let read_only = response.read_only == Some(true);
        if read_only && !self.options.read_only {
            self.end_attempt(
                now,
                link,
                "the server has no quorum and is read-only",
                effects,
            );
            return;
        }
        self.is_known_to_quorum |= !read_only;
        self.last_received = now;
        let timeout = Duration::from_millis(u64::from(response.timeout_ms.unsigned_abs()));
        let began = self.connecting.attempt_began;
        self.on_granted((response.session, timeout), began, effects);
        self.status.session = response.session;
        self.status.password = response.password;
        self.status.timeout = timeout;
        if self.options.login.is_some() {
            self.start_login(now, link, address, read_only, effects);
        } else {
            self.on_connected(now, link, address, read_only, effects);
        }
    }

    /// Starts using a connection whose handshake and login are complete.
    pub(super) fn on_connected(
        &mut self,
        now: Time,
        link: LinkId,
        address: SocketAddr,
        read_only: bool,
        effects: &mut Vec<Effect>,
    ) {
        self.phase = Phase::Connected { link, address };
        let began = self.connecting.attempt_began;
        self.lease.on_connected(now, began);
        self.connecting.last_attempt = Duration::from_millis(now.millis_since(began));
        self.connecting.failed_rounds = 0;
        self.connecting.last = Some(address);
        self.connecting.failures.clear();
        self.status.server = Some(address);
        self.status.state = if read_only {
            SessionState::ConnectedReadOnly
        } else {
            SessionState::Connected
        };
        self.connecting.probes = 0;
        self.next_probe = read_only.then(|| now.after(self.options.backoff.first));
        self.publish_status(effects);
        self.send_initial_requests(effects);
    }

    pub(super) fn drop_connection(&mut self, now: Time, link: LinkId, effects: &mut Vec<Effect>) {
        effects.push(Effect::CloseLink { link });
        self.on_connection_lost(now, effects);
    }

    /// Handles a lost connection: calls in flight fail or are queued again, and the search for
    /// another server starts after a short random pause. Without the pause, all clients of a failed
    /// server would reconnect at the same moment.
    pub(super) fn on_connection_lost(&mut self, now: Time, effects: &mut Vec<Effect>) {
        let Phase::Connected { .. } = self.phase else {
            return;
        };
        if let Some((probe, _)) = self.probe.take() {
            effects.push(Effect::CloseLink { link: probe });
        }
        self.next_probe = None;
        self.status.server = None;
        let first = u64::try_from(self.options.backoff.first.as_millis()).unwrap_or(0);
        let pause = Duration::from_millis(self.rng.u64(..=first));
        self.phase = Phase::AwaitBackOff {
            until: now.after(pause),
        };
        self.mark_renewal_due(effects);
        self.change_state(SessionState::Disconnected, effects);
        let why = ErrorKind::ConnectionLoss;
        self.fail_or_requeue_sent(&Failure { why, sent: true }, effects);
    }

    /// When a disconnected session counts as expired. The servers may keep it a little longer.
    /// Java: 4/3 of the timeout since 3.9.3.
    pub(super) fn expiry_deadline(&self) -> Option<Time> {
        if self.status.state == SessionState::Connecting {
            return Some(self.connecting.first_connection_deadline);
        }
        Some(self.last_received.after(self.status.timeout * 4 / 3))
    }

    /// Ends the session because no server was found in time.
    pub(super) fn give_up(&mut self, effects: &mut Vec<Effect>) {
        if self.status.state == SessionState::Connecting {
            let search = &self.connecting;
            // If no attempt of this round has failed yet, report the previous round's errors.
            let failures = match &search.failures[..] {
                [] => &search.previous_failures,
                failures => failures,
            };
            let mut detail = failures.join("; ");
            if detail.is_empty() {
                detail = "no server answered in time".into();
            }
            self.end(
                SessionState::Closed,
                ErrorKind::Unreachable(detail),
                effects,
            );
        } else {
            self.end(SessionState::Expired, ErrorKind::SessionExpired, effects);
        }
    }

    /// While connected to a server without a quorum, asks the other servers one by one whether they
    /// have one. Java: `pingRwServer`.
    pub(super) fn probe_if_due(&mut self, now: Time, effects: &mut Vec<Effect>) {
        let due = self.next_probe.is_some_and(|at| at <= now);
        let Phase::Connected { address, .. } = self.phase else {
            return;
        };
        if !due {
            return;
        }
        if let Some((probe, _)) = self.probe.take() {
            effects.push(Effect::CloseLink { link: probe });
        }
        let search = &mut self.connecting;
        let mut others = search.round.clone();
        others.retain(|other| *other != address);
        let next = others
            .get(search.next_probe_index % others.len().max(1))
            .copied();
        search.next_probe_index = search.next_probe_index.wrapping_add(1);
        let pause = self.options.backoff.first * 2u32.saturating_pow(search.probes.min(10));
        search.probes = search.probes.saturating_add(1);
        self.next_probe = Some(now.after(pause.min(Duration::from_secs(60))));
        if let Some(address) = next {
            let probe = self.new_link();
            self.probe = Some((probe, address));
            effects.push(Effect::Probe { probe, address });
        }
    }

    pub(super) fn on_probed(
        &mut self,
        now: Time,
        probe: LinkId,
        read_write: bool,
        effects: &mut Vec<Effect>,
    ) {
        let Phase::Connected { link, .. } = self.phase else {
            return;
        };
        match self.probe {
            Some((awaited, address)) if awaited == probe => {
                self.probe = None;
                if read_write {
                    self.connecting.preferred = Some(address);
                    self.drop_connection(now, link, effects);
                }
            }
            _ => {}
        }
    }
}
