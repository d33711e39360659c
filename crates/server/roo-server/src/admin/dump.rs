//! The admin command `dump`, which lists sessions, their ephemeral nodes and their connections.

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

/// Once the listed paths exceed [`limits::LISTED_PATHS_BYTES`] in total, further paths are
/// truncated to this length.
const SHORTENED_PATH_BYTES: usize = 1024;

impl Admin {
    pub(super) fn dump(&self) -> impl Serialize {
        object! {
            expiry_time_to_session_ids: self.global_sessions_by_expiry().unwrap_or(Pairs(Vec::new())),
            session_id_to_ephemeral_paths: self.ephemerals(),
        }
    }

    pub(super) fn dump_text(&self) -> String {
        let mut out = String::from("SessionTracker dump:\n");
        let member = self.config.ensemble.as_ref();
        let has_local = member.is_some_and(|member| member.local_sessions);
        if has_local {
            out.push_str("Local ");
            write_expiry_sets(
                &mut out,
                "Session",
                &self.sessions_by_expiry(|it| it.local),
                format_session_id,
            );
        }
        if let Some(expiring) = self.global_sessions_by_expiry() {
            out.push_str(if has_local { "Global " } else { "" });
            write_expiry_sets(&mut out, "Session", &expiring, format_session_id);
        } else {
            // Java: `UpgradeableSessionTracker.dumpSessions`.
            let sessions = self.shared.state.read().sessions().clone();
            let _ = writeln!(out, "Global Sessions({}):", sessions.len());
            for (id, timeout_ms) in sessions {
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
        write_expiry_sets(
            &mut out,
            "Connections",
            &self.expiring_connections(),
            |it| format!("ip: {} sessionId: {}", it.java_address(), it.session),
        );
        out
    }

    /// The sessions that aren't local, by expiry time; `None` if another server expires them.
    fn global_sessions_by_expiry(&self) -> Option<Pairs<i64, Vec<i64>>> {
        match self.mode()? {
            Mode::Standalone => Some(self.sessions_by_expiry(|_| true)),
            Mode::Leader => Some(self.sessions_by_expiry(|tracked| !tracked.local)),
            Mode::Follower | Mode::Observer | Mode::ReadOnly => None,
        }
    }

    /// The ids of the sessions that match `filter`, grouped by expiry time in ms since 1970.
    fn sessions_by_expiry(&self, filter: fn(&TrackedSession) -> bool) -> Pairs<i64, Vec<i64>> {
        let sessions = self
            .query(move |replica| replica.sessions().by_expiry(filter))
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
        let (mut bytes, mut left) = (0, self.shared.memory.budget.listing);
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
            let mut listed =
                Vec::from_iter(paths.take_while(|path| super::fits_listing(&mut left, path)));
            let omitted = state.tree.count_ephemerals_of(owner) - listed.len();
            listed.extend((omitted > 0).then(|| format!("... and {omitted} more")));
            (owner.0, listed)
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
            let last_active = connection.last_response.max(connection.established.0);
            let timeout = if timeout == 0 {
                sessionless_timeout
            } else {
                timeout
            };
            let interval = sessionless_timeout.max(1);
            let bucket = ((last_active + timeout) / interval + 1) * interval;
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

fn format_session_id(id: &i64) -> String {
    SessionId(*id).to_string()
}

/// Writes sessions or connections, grouped by their expiry time. Java: `ExpiryQueue.dump`.
fn write_expiry_sets<T>(
    out: &mut String,
    kind: &str,
    sets: &Pairs<i64, Vec<T>>,
    text: fn(&T) -> String,
) {
    let count: usize = sets.0.iter().map(|(_, set)| set.len()).sum();
    let _ = writeln!(out, "{kind} Sets ({})/({count}):", sets.0.len());
    for (at, set) in &sets.0 {
        let _ = writeln!(out, "{} expire at {}:", set.len(), date(WallTime(*at)));
        for member in set {
            let _ = writeln!(out, "\t{}", text(member));
        }
    }
}
