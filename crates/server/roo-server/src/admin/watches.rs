//! The admin commands that list data watches: `wchs`, `wchc` and `wchp`. As in Apache's server,
//! child watches aren't listed.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::{self, Display, Write};

use roo_proto::ids::SessionId;

use super::Admin;

#[derive(serde::Serialize)]
pub(super) struct WatchSummary {
    num_connections: usize,
    num_paths: usize,
    num_total_watches: usize,
}

impl Display for WatchSummary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (connections, paths) = (self.num_connections, self.num_paths);
        writeln!(f, "{connections} connections watching {paths} paths")?;
        writeln!(f, "Total watches:{}", self.num_total_watches)
    }
}

impl Admin {
    /// Calls `f` for each watch on a node or its data, with the session that set it.
    fn each_watch(&self, mut f: impl FnMut(&str, SessionId)) {
        for io in &self.shared.clients.io {
            // The I/O thread and all writes wait for this lock, so only copy the watches while
            // holding it. Watches on the same path follow each other.
            let mut paths: Vec<String> = Vec::new();
            let mut watches = Vec::new();
            let mut last_path = std::ptr::null();
            let locked = io.shared.lock();
            locked.watches.for_each_node_watch(|path, watcher| {
                if let Some(client) = locked.clients.get(watcher.0 as usize) {
                    if path.as_ptr() != last_path {
                        last_path = path.as_ptr();
                        paths.push(path.to_owned());
                    }
                    watches.push((paths.len() - 1, client.session));
                }
            });
            drop(locked);
            for (path, session) in watches {
                if let Some(path) = paths.get(path) {
                    f(path, session);
                }
            }
        }
    }

    /// Like [`Self::each_watch`], for as many as fit into a response. The others' sessions get the path "...".
    fn each_listed_watch(&self, mut f: impl FnMut(&str, SessionId)) {
        let (mut left, mut incomplete) = (self.shared.memory.budget.listing, BTreeSet::new());
        self.each_watch(|path, session| {
            if super::fits_listing(&mut left, path) {
                f(path, session);
            } else if incomplete.insert(session) {
                f("...", session);
            }
        });
    }

    pub(super) fn watches_by_session(&self) -> BTreeMap<i64, Vec<String>> {
        let mut sessions: BTreeMap<i64, Vec<String>> = BTreeMap::new();
        self.each_listed_watch(|path, session| {
            sessions.entry(session.0).or_default().push(path.into())
        });
        sessions
    }

    pub(super) fn watches_by_session_text(&self) -> String {
        format_groups(self.watches_by_session(), SessionId, |path| path)
    }

    pub(super) fn watches_by_path(&self) -> BTreeMap<String, Vec<i64>> {
        let mut paths: BTreeMap<String, Vec<i64>> = BTreeMap::new();
        self.each_listed_watch(|path, session| {
            paths.entry(path.into()).or_default().push(session.0)
        });
        paths
    }

    pub(super) fn watches_by_path_text(&self) -> String {
        format_groups(self.watches_by_path(), |path| path, SessionId)
    }

    pub(super) fn watch_summary(&self) -> WatchSummary {
        let (mut sessions, mut paths) = (BTreeSet::new(), BTreeSet::new());
        let mut total = 0;
        self.each_watch(|path, session| {
            sessions.insert(session);
            paths.insert(path.to_owned());
            total += 1;
        });
        WatchSummary {
            num_connections: sessions.len(),
            num_paths: paths.len(),
            num_total_watches: total,
        }
    }
}

/// Formats each key on a line, followed by one indented line for each of its values.
fn format_groups<K, V, A: Display, B: Display>(
    groups: BTreeMap<K, Vec<V>>,
    key_text: fn(K) -> A,
    member_text: fn(V) -> B,
) -> String {
    let mut out = String::new();
    for (key, members) in groups {
        let _ = writeln!(out, "{}", key_text(key));
        for member in members {
            let _ = writeln!(out, "\t{}", member_text(member));
        }
    }
    out + "\n"
}
