//! Takes notes about ended sessions and recursive deletes while the replica thread applies
//! transactions, so that operators can find out why nodes have disappeared. Another thread looks up
//! the clients, and turns the notes into entries for `roo events`.
//!
//! A recursive delete usually arrives as many single deletions. So it's recognised as a *run*:
//! deletions that one session makes in a row.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use roo_proto::ids::{SessionId, WallTime};
use roo_proto::path::{is_under, names, split};
use roo_proto::txn::TxnHeader;
use roo_state::state::Change;
use roo_status::events::Kind;

use super::sampler::shorten_path;

/// The maximum number of finished notes, and also of notes in progress.
const MAX_NOTES: usize = 1_000;

/// A note has a session's first few nodes, and then one for each further parent.
const FIRST_PATHS: usize = 3;
const MAX_PATHS: usize = 16;

/// A run of deletions ends after this pause, in ms.
const MAX_PAUSE_MS: u64 = 2_000;

/// A recursive delete of fewer nodes than this counts as routine.
pub(crate) const NOTABLE_NODES: u64 = 10;

/// A run of this many deletions counts even if it has only removed leaves.
const BULK_NODES: u64 = 1_000;

/// Nodes that went with a session, or that it has deleted.
#[derive(Debug, Default)]
pub(crate) struct Removal {
    pub kind: Kind,
    pub session: i64,
    /// The times of the first and the last transaction, in ms since 1970.
    pub began_at: i64,
    pub ended_at: i64,
    pub nodes: u64,
    pub paths: Vec<String>,
}

/// The deletions that a session has made in a row.
#[derive(Debug)]
struct Run {
    began_at: i64,
    ended_at: i64,
    /// When the latest deletion was applied. The leader's clock may differ.
    applied_at: WallTime,
    nodes: u64,
    /// The lowest node that all deleted ones were at or below.
    top: String,
    /// Whether `top` itself was ever deleted.
    is_recursive: bool,
}

#[derive(Debug, Default)]
pub(crate) struct Removals {
    finished: Vec<Removal>,
    /// The number of expiries that didn't fit into `finished`.
    dropped_expiries: u64,
    /// The session whose end is being applied.
    ending: Removal,
    runs: BTreeMap<SessionId, Run>,
}

impl Removals {
    pub(crate) fn on_ephemeral_deleted(&mut self, path: &str) {
        let paths = &mut self.ending.paths;
        self.ending.nodes += 1;
        let full_length = path.len();
        let path = shorten_path(path);
        let is_sibling = |other: &String| split(other).map(|it| it.0) == split(path).map(|it| it.0);
        if paths.len() < FIRST_PATHS
            || (paths.len() < MAX_PATHS && !paths.iter().rev().any(is_sibling))
        {
            paths.push(if path.len() < full_length {
                format!("{}/...", path.trim_end_matches('/'))
            } else {
                path.to_owned()
            });
        }
    }

    pub(crate) fn on_session_ended(&mut self, header: &TxnHeader, has_expired: bool) {
        let ending = std::mem::take(&mut self.ending);
        if has_expired || ending.nodes > 0 {
            let kind = if has_expired {
                Kind::SessionExpired
            } else {
                Kind::SessionClosed
            };
            self.finish(Removal {
                kind,
                session: header.client_id,
                began_at: header.time,
                ended_at: header.time,
                ..ending
            });
        }
    }

    /// Notes a transaction. Any change but a deletion ends its session's run.
    #[inline]
    pub(crate) fn on_applied(&mut self, header: &TxnHeader, changes: &[Change], now: WallTime) {
        let session = SessionId(header.client_id);
        for change in changes {
            if matches!(change, Change::Deleted { .. }) {
                self.extend_run(header, shorten_path(change.path()), now);
            } else if !self.runs.is_empty()
                && let Some(run) = self.runs.remove(&session)
            {
                self.finish_run(session, run);
            }
        }
    }

    fn extend_run(&mut self, header: &TxnHeader, path: &str, now: WallTime) {
        let session = SessionId(header.client_id);
        // Deletions that only have the root in common are separate events, unless they look like `deleteall /`.
        if let Entry::Occupied(run) = self.runs.entry(session)
            && (run.get().is_recursive || run.get().nodes < NOTABLE_NODES)
            && !is_under(path, &run.get().top)
            && names(path.as_bytes()).next() != names(run.get().top.as_bytes()).next()
        {
            let run = run.remove();
            self.finish_run(session, run);
        }
        if let Some(run) = self.runs.get_mut(&session) {
            while !is_under(path, &run.top) {
                run.top
                    .truncate(split(&run.top).map_or(1, |(parent, _)| parent.len()));
            }
            run.is_recursive |= path == run.top;
            (run.ended_at, run.applied_at, run.nodes) = (header.time, now, run.nodes + 1);
        } else if self.runs.len() < MAX_NOTES && session.0 != 0 && path.starts_with('/') {
            self.runs.insert(
                session,
                Run {
                    began_at: header.time,
                    ended_at: header.time,
                    applied_at: now,
                    nodes: 1,
                    top: path.to_owned(),
                    is_recursive: false,
                },
            );
        }
    }

    fn finish_run(&mut self, session: SessionId, run: Run) {
        if run.is_recursive || run.nodes >= BULK_NODES {
            self.finish(Removal {
                kind: Kind::Deletion,
                session: session.0,
                began_at: run.began_at,
                ended_at: run.ended_at,
                nodes: run.nodes,
                paths: vec![run.top],
            });
        }
    }

    fn finish(&mut self, removal: Removal) {
        if self.finished.len() < MAX_NOTES {
            self.finished.push(removal);
        } else if removal.kind == Kind::SessionExpired {
            self.dropped_expiries += 1;
        }
    }

    /// Takes the finished notes, and the number of further expiries.
    pub(crate) fn take(&mut self, now: WallTime) -> (Vec<Removal>, u64) {
        let ended = self.runs.extract_if(.., |_, run| {
            now.0.abs_diff(run.applied_at.0) >= MAX_PAUSE_MS
        });
        for (session, run) in Vec::from_iter(ended) {
            self.finish_run(session, run);
        }
        (
            std::mem::take(&mut self.finished),
            std::mem::take(&mut self.dropped_expiries),
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shortened_path_does_not_look_like_its_parent() {
        let mut removals = Removals::default();
        removals.on_ephemeral_deleted(&format!("/{}", "n".repeat(7_000)));
        removals.on_ephemeral_deleted("/a");
        assert_eq!(removals.ending.paths, ["/...", "/a"]);
    }

    #[test]
    fn unrelated_deletions_do_not_hide_a_recursive_delete() {
        let mut removals = Removals::default();
        let header = TxnHeader {
            client_id: 1,
            ..TxnHeader::default()
        };
        for path in ["/locks/1", "/app/a", "/app/b", "/app", "/locks/2"] {
            removals.extend_run(&header, path, WallTime(0));
        }
        let (notes, _) = removals.take(WallTime(10_000));
        assert_eq!(
            Vec::from_iter(notes.iter().map(|it| (it.paths[0].as_str(), it.nodes))),
            [("/app", 3)]
        );
    }
}
