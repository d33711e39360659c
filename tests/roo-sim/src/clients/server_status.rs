//! Checks what servers tell clients about themselves, about the clients' sessions and about the
//! ensemble.

use roo_proto::ensemble::Ensemble;
use roo_proto::error_code::ErrorCode;
use roo_proto::ids::{SessionId, Zxid};
use roo_proto::op_code;
use roo_replica::LocalSessions;
use roo_replica::event::{ConnId, Event};
use roo_replica::lease::Lease;
use roo_zab::effect::Role;

use crate::full_server::Greeting;
use crate::oracle::{SentRequest, TxnEffect};
use crate::process::Subject;
use crate::sessions::ServerLife;
use crate::world::World;

impl World {
    /// Checks the reply to a write, whether or not it led to a transaction.
    pub(super) fn write_answered(
        &mut self,
        at: usize,
        asked: &SentRequest,
        zxid: Zxid,
        code: ErrorCode,
    ) -> Result<(), String> {
        let sessions = &mut self.oracle.sessions;
        let is_global = sessions.is_global(asked.session, zxid);
        let client = &mut self.clients[at];
        let is_closed = asked.op == op_code::CLOSE_SESSION && code == ErrorCode::OK;
        if asked.op == op_code::CLOSE_SESSION {
            client.session = SessionId(0);
            client.password = Vec::new();
            client.watches.clear();
            client.has_written = false;
        }
        match code {
            ErrorCode::NOT_READ_ONLY | ErrorCode::EPHEMERAL_ON_LOCAL_SESSION => {
                let is_right = match code {
                    ErrorCode::NOT_READ_ONLY => client.is_read_only,
                    _ => !is_global,
                };
                if !is_right {
                    return Err(format!("{asked:?} is refused at {zxid}: {code:?}"));
                }
                sessions.refused(asked.session, asked.xid);
                Ok(())
            }
            // No other server knows the session, so it ends without a transaction.
            ErrorCode::OK if is_closed && !is_global => Ok(()),
            _ if client.is_read_only => Err(format!(
                "{asked:?} is answered {code:?} by a server without a leader"
            )),
            _ => {
                client.done += 1;
                self.oracle.wrote(asked, zxid, code)
            }
        }
    }

    /// Checks the content of /zookeeper/config: each version is one ensemble, and a client never
    /// sees an older one after a newer one.
    pub(super) fn shown_ensemble(&mut self, at: usize, data: &[u8]) -> Result<(), String> {
        let text = String::from_utf8_lossy(data);
        let shown = Ensemble::parse(&text).map_err(|error| format!("{text}: {error}"))?;
        let client = &mut self.clients[at];
        let version = shown.version;
        let is_back = version < client.ensemble && !client.is_read_only;
        if is_back {
            return Err(format!(
                "the ensemble {version:x} is shown behind {:x}",
                client.ensemble
            ));
        }
        client.ensemble = client.ensemble.max(version);
        let known = self.shown.entry(version);
        let known = known.or_insert_with(|| text.clone().into_owned());
        if version != 0 && *known != text {
            return Err(format!(
                "the ensemble {version:x} is {text}, and was {known}"
            ));
        }
        Ok(())
    }

    /// Checks a handshake that a server answered without a transaction.
    pub(crate) fn on_greeted(&mut self, server: usize, conn: ConnId, greeting: Greeting) {
        let Some(known) = self.conns.get(&conn) else {
            return;
        };
        let (presented, life) = (known.presented, known.life);
        let place = ServerLife {
            server,
            life,
            is_read_only: greeting.is_read_only,
        };
        let sessions = &mut self.oracle.sessions;
        let outcome = if greeting.session == SessionId(0) {
            sessions.denied(presented, place)
        } else if presented == SessionId(0) {
            self.counts.local_sessions += 1;
            sessions.gave(greeting.session, place)
        } else {
            sessions.resumed(greeting.session, place)
        };
        if let Err(what) = outcome {
            self.break_rule("sessions", what);
        }
    }

    /// An operator asks any server to end a client's session.
    pub(crate) fn kill_session(&mut self) {
        let server = self.victim();
        let sessions = Vec::from_iter(self.clients.iter().map(|it| it.session));
        if self.servers[server].paused || sessions.is_empty() {
            return;
        }
        let session = self.rng.pick(&sessions);
        let full_server = self.servers[server].full_server();
        if full_server.is_some_and(|it| it.state.sessions().contains_key(&session)) {
            self.counts.reach("session killed");
            self.oracle.killed.insert(session);
            let (conn, xid) = (ConnId::NONE, 0);
            self.give_replica(server, Event::SessionEnded { session, conn, xid });
        }
    }

    /// Checks that no session has expired too early. That needs clocks that run at the same rate.
    pub(crate) fn check_expiries(&mut self) {
        let expired = std::mem::take(&mut self.oracle.expired);
        if expired.is_empty() || self.options.skews > 0 {
            return;
        }
        for session in &expired {
            let written_at = self.oracle.written_at.remove(session);
            let passed_ms = written_at.map(|at| (self.now - at) / 1000);
            if let Some(ms) = passed_ms.filter(|ms| *ms < self.timeout_ms()) {
                let what = format!("session {session} has expired {ms} ms after a write");
                self.break_rule("sessions", what);
            }
        }
        if self.options.apache_links == 0 {
            self.check_leases(&expired);
        }
    }

    /// Checks that a client that keeps pinging has lost its connection before its session expires.
    fn check_leases(&mut self, expired: &[SessionId]) {
        // A paused server answers nobody.
        let wrong = self
            .servers
            .iter()
            .filter(|it| !it.paused)
            .find_map(|process| {
                let Some(Subject::FullServer(full_server)) = &process.subject else {
                    return None;
                };
                let mut steady = full_server.steady_sessions(process.clock.time(self.now));
                Some((process.id.0, steady.find(|it| expired.contains(it))?))
            });
        if let Some((server, session)) = wrong {
            let what =
                format!("session {session} has expired while its client pings server {server}");
            self.break_rule("leases", what);
        }
    }

    /// Notes the time if a leader applies the end of a session.
    pub(crate) fn note_session_end(&mut self, server: usize, effect: &TxnEffect) {
        let is_leading = matches!(self.servers[server].role, Role::Leading { .. });
        if is_leading && effect.op == op_code::CLOSE_SESSION && effect.code == ErrorCode::OK {
            let times = self
                .servers
                .iter()
                .map(|it| it.clock.time(self.now))
                .collect();
            self.session_ends.entry(effect.session).or_insert(times);
        }
    }

    /// Checks that a client isn't served under a lease that was requested after its session ended.
    /// Apache's leaders grant no leases.
    pub(crate) fn check_served(&mut self, server: usize, session: SessionId, lease: Lease) {
        let has_lease = lease != Lease::UNLIMITED && self.options.apache_links == 0;
        if let Some(end) = self.session_ends.get(&session).map(|it| it[server])
            && has_lease
            && lease.since > end
        {
            let what = format!(
                "server {} serves session {session}, which ended at {end:?}, under {lease:?}",
                server + 1
            );
            self.break_rule("leases", what);
        }
    }

    /// Checks that no server knows the local sessions of another one.
    pub(crate) fn check_local_sessions(&mut self) {
        if self.options.local_sessions == LocalSessions::Upgrading {
            // The leader knows a session before the transaction that makes it global is committed.
            return;
        }
        let mut wrong = None;
        for (session, place) in self.oracle.sessions.local() {
            for (at, server) in self.servers.iter().enumerate() {
                let Some(Subject::FullServer(full_server)) = &server.subject else {
                    continue;
                };
                let is_its_own = (at, server.life) == (place.server, place.life);
                let is_tracked = full_server.replica.sessions().find(session).is_some();
                if is_tracked && !is_its_own && !full_server.state.sessions().contains_key(&session)
                {
                    wrong.get_or_insert((session, place, server.id));
                }
            }
        }
        if let Some((session, place, server)) = wrong {
            let what = format!("server {} knows session {session} of {place:?}", server.0);
            self.break_rule("sessions", what);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::clients::Client;
    use crate::options::Options;

    const S: SessionId = SessionId(7);
    const AT: Zxid = Zxid::new(1, 1);

    fn world(is_read_only: bool) -> World {
        let mut options = Options::draw(1).plain();
        options.clients = 1;
        let mut world = World::new(options);
        world.clients[0] = Client {
            session: S,
            is_read_only,
            ..Client::default()
        };
        world
    }

    fn asked(op: i32) -> SentRequest {
        SentRequest {
            session: S,
            xid: 1,
            op,
            path: "/p".to_owned(),
            floor: Zxid::ZERO,
            must_see: Zxid::ZERO,
        }
    }

    #[test]
    fn fires_when_a_server_without_a_leader_acknowledges_a_write() {
        let answer = |op, code| world(true).write_answered(0, &asked(op), AT, code);
        for code in [ErrorCode::OK, ErrorCode::NO_NODE] {
            assert!(answer(op_code::SET_DATA, code).is_err());
        }
        assert!(answer(op_code::SET_DATA, ErrorCode::NOT_READ_ONLY).is_ok());
        // Closing a session that only this server knows isn't a write.
        assert!(answer(op_code::CLOSE_SESSION, ErrorCode::OK).is_ok());
    }

    #[test]
    fn fires_when_a_session_expires_within_its_timeout_after_a_write() {
        for early_us in [0, 1] {
            let mut world = world(false);
            world.options.skews = 0;
            world.oracle.written_at.insert(S, world.now);
            world.now += world.timeout_ms() * 1000 - early_us;
            world.oracle.expired.push(S);
            world.check_expiries();
            assert_eq!(world.violation.is_some(), early_us > 0);
        }
    }

    #[test]
    fn fires_when_a_lease_is_newer_than_the_end_of_its_session() {
        use roo_proto::ids::Time;
        for since in [Time(5), Time(6)] {
            let mut world = world(false);
            world.session_ends.insert(S, vec![Time(5)]);
            world.check_served(0, S, Lease { since, max_ms: 100 });
            assert_eq!(world.violation.is_some(), since > Time(5));
        }
    }

    #[test]
    fn fires_when_a_write_is_refused_without_a_reason() {
        let answer = |code| world(false).write_answered(0, &asked(op_code::CREATE), AT, code);
        assert!(answer(ErrorCode::NOT_READ_ONLY).is_err());
        assert!(answer(ErrorCode::EPHEMERAL_ON_LOCAL_SESSION).is_ok());
        let mut world = world(false);
        let mut created = TxnEffect::new(
            &roo_proto::txn::TxnHeader::default(),
            op_code::CREATE_SESSION,
            ErrorCode::OK,
        );
        created.session = S;
        world.oracle.sessions.committed(AT, &created).unwrap();
        let code = ErrorCode::EPHEMERAL_ON_LOCAL_SESSION;
        let refused = world.write_answered(0, &asked(op_code::CREATE), AT, code);
        assert!(refused.is_err());
    }

    #[test]
    fn fires_when_an_ensemble_reverts_or_a_version_is_ambiguous() {
        let text = |version: i64, server: &str| format!("server.{server}\nversion={version:x}");
        let (a, b) = ("1=h1:1:2:participant;h1:3", "2=h2:1:2:participant;h2:3");
        let mut world = world(false);
        let mut show = |text: &str| world.shown_ensemble(0, text.as_bytes());
        assert!(show(&text(5, a)).is_ok());
        assert!(show(&text(5, a)).is_ok());
        assert!(show(&text(5, b)).is_err());
        assert!(show(&text(4, b)).is_err());
        assert!(show("nonsense").is_err());
    }
}
