//! Sessions, their ephemeral nodes and their connections, for `dump`.

use std::collections::BTreeMap;
use std::fmt::Write;

use roo_base::java_text::date;
use roo_base::limits;
use roo_proto::ids::{SessionId, Time, WallTime};
use roo_replica::sessions::TrackedSession;
use serde::Serialize;

use super::Admin;
use super::connections::ConnectionInfo;
use super::ensemble::Mode;
use super::response::{Pairs, object};

/// Bytes that are shown of each path after [`limits::LISTED_PATHS_BYTES`].
const SHORTENED_PATH_BYTES: usize = 1024;

impl Admin {
    pub(super) fn dump(&self) -> impl Serialize {
        object! {
            expiry_time_to_session_ids: self.expiring_globally().unwrap_or(Pairs(Vec::new())),
            session_id_to_ephemeral_paths: self.ephemerals(),
        }
    }

    pub(super) fn dump_text(&self) -> String {
        let mut out = String::from("SessionTracker dump:\n");
        let member = self.config.ensemble.as_ref();
        let has_local = member.is_some_and(|member| member.local_sessions);
        if has_local {
            out.push_str("Local ");
            put_sets(&mut out, "Session", &self.expiring(|it| it.local), session);
        }
        if let Some(expiring) = self.expiring_globally() {
            out.push_str(if has_local { "Global " } else { "" });
            put_sets(&mut out, "Session", &expiring, session);
        } else {
            // Java: `UpgradeableSessionTracker.dumpSessions`.
            let known = self.shared.state.read().sessions().clone();
            let _ = writeln!(out, "Global Sessions({}):", known.len());
            for (id, timeout_ms) in known {
                let _ = writeln!(out, "{id}\t{timeout_ms}ms");
            }
        }
        let Pairs(owners) = self.ephemerals();
        out.push_str("ephemeral nodes dump:\n");
        let _ = writeln!(out, "Sessions with Ephemerals ({}):", owners.len());
        for (owner, paths) in owners {
            let _ = writeln!(out, "{}:", SessionId(owner));
            for path in paths {
                let _ = writeln!(out, "\t{path}");
            }
        }
        out.push_str("Connections dump:\n");
        put_sets(
            &mut out,
            "Connections",
            &self.expiring_connections(),
            |it| format!("ip: {} sessionId: {}", it.java_address(), it.session),
        );
        out
    }

    /// The sessions that aren't local, by expiry time; `None` if another server expires them.
    fn expiring_globally(&self) -> Option<Pairs<i64, Vec<i64>>> {
        match self.mode()? {
            Mode::Standalone => Some(self.expiring(|_| true)),
            Mode::Leader => Some(self.expiring(|tracked| !tracked.local)),
            Mode::Follower | Mode::Observer | Mode::ReadOnly => None,
        }
    }

    /// Sessions by expiry time, on the server that expires them.
    fn expiring(&self, wanted: fn(&TrackedSession) -> bool) -> Pairs<i64, Vec<i64>> {
        let sessions = self
            .query(move |replica| replica.sessions().by_expiry(wanted))
            .unwrap_or_default();
        let clock = self.shared.clock;
        let sets = sessions.into_iter().map(|(at, ids)| {
            let ids = ids.into_iter().map(|id| id.0).collect();
            (clock.wall_at(at).0, ids)
        });
        Pairs(sets.collect())
    }

    fn ephemerals(&self) -> Pairs<i64, Vec<String>> {
        let state = self.shared.state.read();
        let owners: Vec<SessionId> = state.sessions_with_ephemerals().collect();
        drop(state);
        let mut bytes = 0;
        let mut shorten = |path: String| {
            bytes += path.len();
            if bytes <= limits::LISTED_PATHS_BYTES || path.len() <= SHORTENED_PATH_BYTES {
                return path;
            }
            let (start, _) = path.split_at(path.floor_char_boundary(SHORTENED_PATH_BYTES));
            format!("{start}...")
        };
        // Lock the state for one session at a time, so that writes can continue in between.
        let paths = |owner: SessionId| {
            let state = self.shared.state.read();
            let paths = state.ephemerals(owner).map(&mut shorten);
            (owner.0, paths.collect())
        };
        Pairs(owners.into_iter().map(paths).collect())
    }

    /// Connections by the time at which they would be closed: soon if they have no session,
    /// otherwise after the session timeout.
    fn expiring_connections(&self) -> Pairs<i64, Vec<ConnectionInfo>> {
        let mut sets: BTreeMap<u64, Vec<ConnectionInfo>> = BTreeMap::new();
        let sessionless_timeout = self.shared.config.lock().sessionless_cnxn_timeout_ms;
        for connection in ConnectionInfo::all(&self.shared) {
            let timeout = u64::from(connection.timeout_ms.unsigned_abs());
            let heard = connection.last_response.max(connection.established.0);
            let timeout = if timeout == 0 {
                sessionless_timeout
            } else {
                timeout
            };
            let interval = sessionless_timeout.max(1);
            let bucket = ((heard + timeout) / interval + 1) * interval;
            sets.entry(bucket).or_default().push(connection);
        }
        let clock = self.shared.clock;
        let sets = sets.into_iter();
        Pairs(
            sets.map(|(at, set)| (clock.wall_at(Time(at)).0, set))
                .collect(),
        )
    }
}

fn session(id: &i64) -> String {
    SessionId(*id).to_string()
}

/// Writes what expires when. Java: `ExpiryQueue.dump`.
fn put_sets<T>(out: &mut String, kind: &str, sets: &Pairs<i64, Vec<T>>, text: fn(&T) -> String) {
    let count: usize = sets.0.iter().map(|(_, set)| set.len()).sum();
    let _ = writeln!(out, "{kind} Sets ({})/({count}):", sets.0.len());
    for (at, set) in &sets.0 {
        let _ = writeln!(out, "{} expire at {}:", set.len(), date(WallTime(*at)));
        for member in set {
            let _ = writeln!(out, "\t{}", text(member));
        }
    }
}
