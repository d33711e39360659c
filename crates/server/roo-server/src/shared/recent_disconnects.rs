//! Remembers the most recently disconnected clients, so that the web console can show which client
//! made a change, even after a restart of the server.

use std::collections::{BTreeSet, VecDeque};
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;

use parking_lot::Mutex;
use roo_base::limits;
use roo_proto::acl::Id;
use roo_proto::ids::{SessionId, Time};
use roo_state::access::user_name;
use roo_store::disk::{Disk, small_file};
use roo_telemetry::line_file::{LineFile, MAX_APPENDED_BYTES};

use crate::shared::io_handle::NO_SESSION;

/// Bytes of the identities that the server remembers of each disconnected client.
const DISCONNECTED_ID_BYTES: usize = 1024;

/// The size of the longest list that can be saved. JSON may take six bytes for one of a name.
const MAX_LIST_BYTES: usize = limits::RECENT_DISCONNECTS * (6 * DISCONNECTED_ID_BYTES + 128);
/// The file has such a list on each line.
const MAX_FILE_BYTES: usize = 2 * MAX_LIST_BYTES + MAX_APPENDED_BYTES;

/// A connection that has ended.
#[derive(Clone, Debug)]
pub struct DisconnectedClient {
    pub session: SessionId,
    pub address: SocketAddr,
    pub ids: Arc<[Id]>,
    /// When its last packet arrived; `None` if that was before this server's start.
    pub last_contact: Option<Time>,
}

/// A client as it's saved: (session id, address, identities as (scheme, user name)).
type SavedClient = (i64, SocketAddr, Vec<(String, String)>);

#[derive(Debug, Default)]
pub struct RecentDisconnects(Mutex<Entries>);

#[derive(Debug, Default)]
struct Entries {
    /// The disconnected clients, oldest first.
    clients: VecDeque<DisconnectedClient>,
    /// How many were added since the last save.
    unsaved: usize,
}

impl RecentDisconnects {
    /// Loads the saved clients. A missing or unreadable file is ignored.
    pub fn load(&self, disk: &dyn Disk, path: &Path) {
        let text = small_file::read(disk, path, MAX_FILE_BYTES).ok().flatten();
        let lines = text.iter().flat_map(|it| it.split(|byte| *byte == b'\n'));
        let lists = lines.filter_map(|line| serde_json::from_slice::<Vec<SavedClient>>(line).ok());
        for (session, address, ids) in lists.flatten() {
            let ids = ids.iter().map(|(scheme, name)| Id::new(scheme, name));
            self.add(DisconnectedClient {
                last_contact: None,
                session: SessionId(session),
                address,
                ids: ids.collect(),
            });
        }
        self.0.lock().unsaved = 0;
    }

    /// Adds the new clients to the file, if there are any.
    pub fn save(&self, disk: &dyn Disk, file: &mut LineFile) {
        let saved: Vec<SavedClient> = {
            let mut entries = self.0.lock();
            let old = match std::mem::take(&mut entries.unsaved) {
                0 => return,
                _ if file.needs_all() => 0,
                unsaved => entries.clients.len().saturating_sub(unsaved),
            };
            let clients = entries.clients.range(old..).map(|client| {
                let ids = client.ids.iter().filter(|id| id.scheme != "ip");
                let ids = ids.map(|id| (id.scheme.clone(), user_name(id)));
                (client.session.0, client.address, ids.collect())
            });
            clients.collect()
        };
        let mut line = serde_json::to_vec(&saved).unwrap_or_default();
        line.push(b'\n');
        if let Err(error) = file.write(disk, &line) {
            tracing::debug!(%error, "cannot save the list of recent disconnects");
        }
    }

    /// Remembers a client, unless it never had a session.
    pub fn add(&self, mut client: DisconnectedClient) {
        if client.session == NO_SESSION {
            return;
        }
        client.ids = truncate_ids(client.ids);
        let mut entries = self.0.lock();
        if entries.clients.len() >= limits::RECENT_DISCONNECTS {
            entries.clients.pop_front();
        }
        entries.clients.push_back(client);
        entries.unsaved += 1;
    }

    /// The last connection of each of these sessions, if it's remembered.
    #[must_use]
    pub fn find(&self, sessions: &[SessionId]) -> Vec<DisconnectedClient> {
        let mut wanted = BTreeSet::from_iter(sessions);
        let entries = self.0.lock();
        entries
            .clients
            .iter()
            .rev()
            .filter(|it| wanted.remove(&it.session))
            .cloned()
            .collect()
    }
}

/// Keeps as many identities as fit into `DISCONNECTED_ID_BYTES`. `digest` identities have the
/// lowest priority, because a client can make up any number of them.
fn truncate_ids(ids: Arc<[Id]>) -> Arc<[Id]> {
    let bytes = |id: &Id| size_of::<Id>() + id.scheme.len() + id.id.len();
    let mut left = DISCONNECTED_ID_BYTES;
    if ids.iter().map(bytes).sum::<usize>() <= left {
        return ids;
    }
    let (digests, others): (Vec<_>, Vec<_>) = ids.iter().partition(|id| id.scheme == "digest");
    let fits = |id: &&Id| {
        left.checked_sub(bytes(id))
            .map(|rest| left = rest)
            .is_some()
    };
    others
        .into_iter()
        .chain(digests)
        .filter(fits)
        .cloned()
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn users_survive_a_restart_but_not_their_passwords() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("clients");
        let disk = roo_store::disk::OsDisk;
        let departed = RecentDisconnects::default();
        departed.add(DisconnectedClient {
            last_contact: None,
            session: SessionId(7),
            address: SocketAddr::from(([10, 0, 0, 7], 1)),
            ids: Arc::from([Id::new("ip", "10.0.0.7"), Id::new("digest", "ann:hash=")]),
        });
        departed.save(&disk, &mut LineFile::new(path.clone()));
        let restarted = RecentDisconnects::default();
        restarted.load(&disk, &path);
        let found = restarted.find(&[SessionId(7)]);
        assert_eq!(*found[0].ids, [Id::new("digest", "ann")]);
        assert_eq!(found[0].address.to_string(), "10.0.0.7:1");
    }

    #[test]
    fn invented_names_take_little_memory_after_their_connection() {
        let invented = (0..1000).map(|n| Id::new("digest", &format!("{n}:hash=")));
        let recent = RecentDisconnects::default();
        recent.add(DisconnectedClient {
            last_contact: None,
            session: SessionId(7),
            address: SocketAddr::from(([10, 0, 0, 7], 1)),
            ids: invented.chain([Id::new("sasl", "ann")]).collect(),
        });
        let ids = &recent.find(&[SessionId(7)])[0].ids;
        assert!(
            ids.len() < 20 && ids.contains(&Id::new("sasl", "ann")),
            "{ids:?}"
        );
    }

    #[test]
    fn the_last_connections_of_the_last_sessions_are_kept() {
        let departed = RecentDisconnects::default();
        let add = |session, port| {
            departed.add(DisconnectedClient {
                last_contact: None,
                session: SessionId(session),
                address: SocketAddr::from(([127, 0, 0, 1], port)),
                ids: Arc::from([]),
            });
        };
        let port = |session| {
            let found = departed.find(&[SessionId(session)]);
            found.first().map(|client| client.address.port())
        };
        add(1, 1);
        add(1, 2);
        add(0, 3);
        assert_eq!((port(1), port(0), port(2)), (Some(2), None, None));
        for session in 2..=i64::try_from(limits::RECENT_DISCONNECTS).unwrap() + 1 {
            add(session, 4);
        }
        assert_eq!((port(1), port(2)), (None, Some(4)));
    }

    #[test]
    fn a_full_list_of_the_longest_names_survives_a_restart() {
        let dir = tempfile::tempdir().unwrap();
        let (path, disk) = (dir.path().join("clients"), roo_store::disk::OsDisk);
        let name = "n".repeat(DISCONNECTED_ID_BYTES - size_of::<Id>() - "x509".len());
        let ids: Arc<[Id]> = Arc::from([Id::new("x509", &name)]);
        let departed = RecentDisconnects::default();
        let sessions = (i64::MIN..).map(SessionId);
        let sessions = Vec::from_iter(sessions.take(limits::RECENT_DISCONNECTS + 1));
        for session in &sessions {
            departed.add(DisconnectedClient {
                last_contact: None,
                session: *session,
                address: SocketAddr::from(([0xffff_u16; 8], u16::MAX)),
                ids: Arc::clone(&ids),
            });
        }
        departed.save(&disk, &mut LineFile::new(path.clone()));
        let restarted = RecentDisconnects::default();
        restarted.load(&disk, &path);
        assert_eq!(restarted.find(&sessions).len(), limits::RECENT_DISCONNECTS);
        assert!(restarted.find(&sessions[..1]).is_empty());
    }

    #[test]
    fn only_new_clients_are_written() {
        let dir = tempfile::tempdir().unwrap();
        let (path, disk) = (dir.path().join("clients"), roo_store::disk::OsDisk);
        let (departed, mut file) = (RecentDisconnects::default(), LineFile::new(path.clone()));
        let lengths = [1, 2, 3].map(|session| {
            departed.add(DisconnectedClient {
                last_contact: None,
                session: SessionId(session),
                address: SocketAddr::from(([10, 0, 0, 7], 1)),
                ids: Arc::from([]),
            });
            departed.save(&disk, &mut file);
            std::fs::read_to_string(&path).unwrap().lines().count()
        });
        assert_eq!(lengths, [1, 2, 3]);
        let restarted = RecentDisconnects::default();
        restarted.load(&disk, &path);
        assert_eq!(restarted.0.lock().clients.len(), 3);
    }
}
