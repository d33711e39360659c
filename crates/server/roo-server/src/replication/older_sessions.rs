//! Ends the passwords that anybody can compute, which sessions have from before an upgrade. A client
//! gets a secret password when it reconnects, as it must after its server was replaced.
//!
//! - Apache's password opens a session of a standalone server until its client has the new one.
//! - Version 0.6.0 derives passwords from a comment in the first line of `roo.secret`. That comment
//!   only opens the sessions that existed while such a server ran, and only until they have had
//!   time to reconnect.
//!
//! Both lists of sessions are saved, or each restart would revive the passwords.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use roo_peer::PeerLinks;
use roo_proto::ids::{ServerId, SessionId};
use roo_replica::Role;
use roo_state::state::State;
use roo_store::disk::{Disk, small_file};
use roo_store::error::StoreError;

use crate::shared::Shared;
use crate::shared::session_secrets::Secrets;

/// The query that version 0.6.0 answers with nothing, and later ones with the query itself.
pub(super) const QUERY: &[u8] = b"skips comments";
/// The file in `dataDir`. Each line has the name of a list and a session's id.
const FILE: &str = "roo.session-ids";
const HEADING: &str = "comment";
const SWITCHED: &str = "switched";
/// Enough for two million sessions.
const MAX_FILE_BYTES: usize = 64 << 20;

/// Reads the lists into `secrets`, which must have its heading. Without the file, this is the first
/// start after the upgrade, and all sessions in `state` are older.
pub(crate) fn load(
    disk: &dyn Disk,
    data_dir: &Path,
    state: &State,
    secrets: &mut Secrets,
) -> Result<(), StoreError> {
    let path = data_dir.join(FILE);
    if let Some(bytes) = small_file::read(disk, &path, MAX_FILE_BYTES)? {
        let text = String::from_utf8_lossy(&bytes);
        let list = |name| {
            let ids = text.lines().filter_map(|line| line.strip_prefix(name));
            ids.filter_map(|id| id.trim().parse().ok().map(SessionId))
                .collect()
        };
        (secrets.heading_sessions, secrets.switched) = (list(HEADING), list(SWITCHED));
    } else if secrets.heading.is_some() {
        secrets.heading_sessions = state.sessions().keys().copied().collect();
    }
    Ok(())
}

/// Lets the comment open all sessions if one of the `others` runs version 0.6.0, which gives its
/// password to every session that it resumes.
pub(super) fn ask_members(shared: &Shared, links: &PeerLinks, others: &[ServerId]) {
    if shared.session_secrets.lock().heading.is_none() {
        return;
    }
    let others = others
        .iter()
        .filter(|id| shared.ensemble.is_rookeeper(**id));
    let answers = Vec::from_iter(others.map(|id| links.query(*id, Bytes::from_static(QUERY))));
    let mut answers = answers.into_iter().map(|it| it.blocking_recv());
    if answers.any(|it| it.is_ok_and(|answer| answer.is_empty())) {
        let sessions: BTreeSet<_> = shared.state.read().sessions().keys().copied().collect();
        shared.session_secrets.update(|it| {
            (it.heading_sessions, it.heading_used_at) = (sessions, Some(shared.clock.now()));
        });
    }
}

/// Keeps the lists short, and the file up to date.
pub(crate) struct OlderSessionsFile {
    path: PathBuf,
    /// The file's content; `None` without the file.
    saved: Option<Vec<u8>>,
}

impl OlderSessionsFile {
    pub(crate) fn new(disk: &dyn Disk, data_dir: &Path) -> Self {
        let path = data_dir.join(FILE);
        let saved = small_file::read(disk, &path, MAX_FILE_BYTES).ok().flatten();
        Self { path, saved }
    }

    /// Call this about once a second. It repeats a write that has failed.
    pub(crate) fn update(&mut self, shared: &Shared) {
        prune(shared);
        let secrets = shared.session_secrets.lock();
        let lists = [
            (HEADING, &secrets.heading_sessions),
            (SWITCHED, &secrets.switched),
        ];
        let lines = lists.into_iter().flat_map(|(name, sessions)| {
            sessions.iter().map(move |it| format!("{name} {}\n", it.0))
        });
        let text: String = lines.collect();
        drop(secrets);
        if self.saved.as_deref() != Some(text.as_bytes()) {
            match small_file::replace(shared.disk.as_ref(), &self.path, text.as_bytes()) {
                Ok(()) => self.saved = Some(text.into_bytes()),
                Err(error) => tracing::debug!(%error, "cannot save {FILE}"),
            }
        }
    }
}

/// Forgets the sessions that have ended, and ends the comment's validity when its time is up.
fn prune(shared: &Shared) {
    let (role, since) = *shared.ensemble.role.lock();
    if matches!(role, Role::Looking | Role::ReadOnly) {
        return;
    }
    let Some(state) = shared.state.read_within(std::time::Duration::ZERO) else {
        return;
    };
    let (live, mut secrets) = (state.sessions(), shared.session_secrets.lock());
    secrets.switched.retain(|it| live.contains_key(it));
    if secrets.heading_sessions.is_empty() {
        return;
    }
    // A client that hasn't reconnected within its timeout has lost its session. It gets as long
    // again, in case the reply with its new password was lost.
    let timeouts = secrets
        .heading_sessions
        .iter()
        .filter_map(|it| live.get(it));
    let longest_ms = timeouts.max().map_or(0, |it| u64::from(it.unsigned_abs()));
    let since = secrets.heading_used_at.unwrap_or(since).max(since);
    drop(secrets);
    if shared.clock.now().millis_since(since) > 2 * longest_ms {
        shared
            .session_secrets
            .update(|it| it.heading_sessions.clear());
    }
}
