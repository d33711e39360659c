//! What a client has written, according to this server's latest logs.

use std::collections::BTreeMap;

use roo_base::limits;
use roo_proto::ids::SessionId;
use roo_proto::txn::TxnHeader;
use roo_server::access::Principal;
use serde::Serialize;

use super::Console;
use super::history::ChangeKind;
use super::visibility::{ChangeFilter, may_find};

/// How far back a client's changes are shown, in ms.
const CHANGES_MS: i64 = 3_600_000;

/// What a client has in the tree.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct SessionActivity {
    /// Its ephemeral nodes.
    pub nodes: Vec<String>,
    /// Of the last hour, newest first.
    pub changes: Vec<SessionChange>,
}

/// A change by a client.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct SessionChange {
    /// In ms since 1970.
    pub at: i64,
    pub what: ChangeKind,
    pub path: String,
}

impl Console {
    /// Calls a function for each change of a node since a moment, as far as reading the logs takes
    /// little time. The latest log comes first. Returns since when it has read them.
    pub(super) fn read_back(
        &self,
        since: i64,
        visit: &mut dyn FnMut(&TxnHeader, ChangeKind, &str),
    ) -> i64 {
        let mut from = self.shared.clock.wall().0;
        for log in self.latest_logs() {
            let first = self.changes_in(&log, &mut |header, change| {
                if header.time >= since {
                    visit(header, change.operation.into(), change.path);
                }
            });
            from = first.unwrap_or(from);
            if from <= since {
                return since;
            }
        }
        from
    }

    /// What a client has in the tree and has changed there, as far as the user may see it.
    #[must_use]
    pub(crate) fn session_activity(&self, principal: &Principal, session: i64) -> SessionActivity {
        let nodes = {
            let state = self.shared.state.read();
            let is_visible = |path: &String| {
                let node = state.tree.find(path);
                node.is_some_and(|node| principal.may_read(&state, node))
                    && may_find(&state, principal, "/", path)
            };
            let nodes = state.ephemerals(SessionId(session));
            let mut bytes = 0;
            nodes
                .take(limits::CONSOLE_PAGE)
                .take_while(|path| {
                    bytes += path.len();
                    bytes <= limits::LISTED_PATHS_BYTES
                })
                .filter(is_visible)
                .collect()
        };
        let now = self.shared.clock.wall().0;
        let filter = ChangeFilter::new(self, principal, "/", now - CHANGES_MS);
        let (mut latest, mut number) = (BTreeMap::new(), 0);
        self.read_back(now - CHANGES_MS, &mut |header, what, path| {
            if header.client_id == session && filter.shows(header.zxid, what, path) {
                let (at, path) = (header.time, path.to_owned());
                number += 1;
                latest.insert((header.zxid, number), SessionChange { at, what, path });
                if latest.len() > limits::CONSOLE_CHANGES {
                    latest.pop_first();
                }
            }
        });
        let changes = latest.into_values().rev().collect();
        SessionActivity { nodes, changes }
    }
}
