//! The console's write actions: create, update, delete and restore nodes, and end sessions.
//!
//! Nodes are changed through a client session with the user's identities, so ACLs, quotas and the
//! audit log apply as they do to any other client.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use bytes::Bytes;
use roo_client::subtree::{self, Atomicity, Change};
use roo_client::{Client, CreateOptions, ErrorKind, NodeKind, Revision, Version};
use roo_proto::acl::{Acl, Id, PERM_ADMIN, PERM_READ};
use roo_proto::ids::{ServerId, SessionId};
use roo_server::access::Principal;
use roo_server::admin::command::{AuthorizeError, Command, SESSION_KILL, SNAPSHOT_BEGIN};
use roo_server::shared::local::Origin;
use roo_server::storage::load_settings;
use roo_state::access::permits;
use roo_state::snapshot::SavedNode;
use roo_telemetry::audit::line::Outcome;
use serde::{Deserialize, Serialize};
use tokio::runtime::Handle;

use super::peer_query::PeerQuery;
use super::point_in_time::RestoreSource;
use super::trash::{Label, Nodes, acl_size, entry_size, parent, restorable_entry};
use super::tree::{Stat, find};
use super::{Console, ConsoleError};
use crate::gateway;

/// The maximum number of descendants of a node that the console deletes recursively.
const MAX_DELETED_NODES: usize = 10_000;

/// The maximum bytes of data and ACLs in one restore. It also limits the bytes of ACLs in the undo
/// copy of a deleted subtree.
pub(super) const MAX_RESTORED_BYTES: usize = 64 * 1024 * 1024;

/// The path and stat of a node after it was created or updated.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct ChangedNode {
    pub path: String,
    pub stat: Stat,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Mode {
    #[default]
    Persistent,
    /// The server adds a number to the name.
    Sequential,
}

/// A user's request to undo a deletion, forwarded to the server that has the copy in its trash.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct UndoRequest {
    /// The id of the trash entry.
    id: i64,
    address: SocketAddr,
    is_secure: bool,
    /// The user's identities, as `(scheme, id)`.
    ids: Vec<(String, String)>,
}

/// A deletion that can be undone.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct Undo {
    /// The id of the trash entry.
    #[serde(with = "roo_status::hexadecimal")]
    pub undo: i64,
}

impl From<roo_client::Error> for ConsoleError {
    fn from(error: roo_client::Error) -> Self {
        match error.kind() {
            ErrorKind::NoNode => Self::NoNode,
            ErrorKind::NodeExists => Self::Exists,
            ErrorKind::BadVersion | ErrorKind::NotEmpty => Self::ConcurrentChange,
            ErrorKind::NoAuth => Self::MayNotChange,
            ErrorKind::BadArguments(why) => Self::Invalid(format!("This isn't possible: {why}.")),
            ErrorKind::InvalidAcl => Self::Invalid(
                "The ACL is invalid. It needs at least one entry, and each entry needs a known scheme \
                 and an ID in that scheme's format."
                    .into(),
            ),
            ErrorKind::QuotaExceeded => Self::Invalid("This would exceed a quota.".into()),
            ErrorKind::Unreachable(_) | ErrorKind::NotReadOnly => Self::Failed(
                "Nothing was changed: this server can't serve clients at the moment. See the \
                 Ensemble page."
                    .into(),
            ),
            ErrorKind::ConnectionLoss | ErrorKind::TimedOut => Self::Failed(
                "The request timed out, so the change may or may not have been applied. Check \
                 before you try again."
                    .into(),
            ),
            _ => Self::Failed(format!(
                "The server rejected the request: {}.",
                error.reason()
            )),
        }
    }
}

impl Console {
    async fn session(&self, principal: &Principal) -> Result<Client, ConsoleError> {
        Ok(self.gateway.client(&gateway::caller(principal)).await?)
    }

    /// Creates a node with the ACL of its parent.
    ///
    /// # Errors
    /// If the user lacks permission, or the node already exists.
    pub(crate) async fn create(
        &self,
        principal: &Principal,
        path: &str,
        data: Bytes,
        mode: Mode,
    ) -> Result<ChangedNode, ConsoleError> {
        let kind = match mode {
            Mode::Persistent => NodeKind::Persistent,
            Mode::Sequential => NodeKind::PersistentSequential,
        };
        let acl = {
            let state = self.shared.state.read();
            let parent = find(&state, principal, parent(path))?;
            state.tree.acls.list(state.tree.acl_id(parent)).to_vec()
        };
        let client = self.session(principal).await?;
        let created = client
            .create(path, data, CreateOptions::new(kind, acl_or_open(acl)))
            .await?;
        Ok(ChangedNode {
            path: created.path,
            stat: created.stat.into(),
        })
    }

    /// Changes the data of a node, if nobody else has changed it in the meantime.
    ///
    /// # Errors
    /// If the user lacks permission, or `revision` is out of date.
    pub(crate) async fn set(
        &self,
        principal: &Principal,
        path: &str,
        revision: Revision,
        data: Bytes,
    ) -> Result<ChangedNode, ConsoleError> {
        let client = self.session(principal).await?;
        let stat = client.set_if(path, data, revision).await?;
        Ok(ChangedNode {
            path: path.to_owned(),
            stat: stat.into(),
        })
    }

    /// Replaces the ACL of a node, if nobody else has changed it in the meantime.
    ///
    /// # Errors
    /// If the user lacks permission, the ACL is invalid, or `revision` is out of date.
    pub(crate) async fn set_acl(
        &self,
        principal: &Principal,
        path: &str,
        revision: Revision,
        acl: &[Acl],
    ) -> Result<ChangedNode, ConsoleError> {
        let client = self.session(principal).await?;
        let stat = client.set_acl_if(path, acl, revision).await?;
        Ok(ChangedNode {
            path: path.to_owned(),
            stat: stat.into(),
        })
    }

    /// Checks that the user would keep the read and admin permissions under a new ACL.
    ///
    /// # Errors
    /// If the ACL would lock the user out.
    pub(crate) fn check_access_remains(
        &self,
        principal: &Principal,
        acl: &[Acl],
    ) -> Result<(), ConsoleError> {
        let keeps_permission = |permission: i32| {
            // The server replaces `auth` with the user's logins, and rejects it if there are none.
            let is_auth_grant =
                |entry: &Acl| entry.id.scheme == "auth" && entry.perms & permission != 0;
            permits(acl, permission, &principal.ids) || acl.iter().any(is_auth_grant)
        };
        let is_safe =
            self.config.skip_acl || (keeps_permission(PERM_READ) && keeps_permission(PERM_ADMIN));
        is_safe.then_some(()).ok_or(ConsoleError::LockOut)
    }

    /// Deletes a subtree atomically, after saving a copy in the trash. `nodes` is the number of
    /// nodes that the user confirmed; nothing is deleted if the subtree has a different size by
    /// now.
    ///
    /// # Errors
    /// If the user lacks permission, or the subtree has changed or is too large.
    pub(crate) async fn delete(
        &self,
        principal: &Principal,
        path: &str,
        nodes: usize,
    ) -> Result<Undo, ConsoleError> {
        let (copies, deletions) = self.plan_deletion(principal, path)?;
        if deletions.len() != nodes {
            return Err(ConsoleError::ConcurrentChange);
        }
        let label = Label {
            path: path.to_owned(),
            nodes,
            at: self.shared.clock.wall().0,
            by: super::clients::user(&principal.ids)
                .or_else(|| Some(principal.address.to_string())),
        };
        let undo = self.write_trash(label, copies).map_err(|error| {
            tracing::error!(%error, "cannot keep a copy of deleted nodes");
            ConsoleError::Failed(
                "Nothing was deleted: the server can't keep a copy on its disk.".into(),
            )
        })?;
        let client = self.session(principal).await?;
        let written = subtree::write(&client, &deletions, Atomicity::Single, |_| {}).await;
        if let Err(error) = written.map_err(roo_client::Error::from) {
            // After a lost connection or a timeout, the nodes may have been deleted: keep the copy.
            if *error.kind() != ErrorKind::ConnectionLoss && *error.kind() != ErrorKind::TimedOut {
                self.remove_trash(undo);
            }
            return Err(match error.kind() {
                ErrorKind::TooLarge { .. } => too_many_nodes(),
                _ => error.into(),
            });
        }
        Ok(Undo { undo })
    }

    /// Returns a copy of the subtree at `path`, and the operations that delete the subtree.
    /// Ephemeral nodes aren't copied, because they can't be recreated for their original sessions.
    fn plan_deletion(
        &self,
        principal: &Principal,
        path: &str,
    ) -> Result<(Nodes, Vec<(String, Change)>), ConsoleError> {
        let state = self.shared.state.read();
        let tree = &state.tree;
        let root = find(&state, principal, path)?;
        if root == state.root() || path == "/zookeeper" || path.starts_with("/zookeeper/") {
            return Err(ConsoleError::Invalid(
                "This node is reserved for the servers.".into(),
            ));
        }
        if tree.descendant_totals(root).0 > MAX_DELETED_NODES {
            return Err(too_many_nodes());
        }
        let rules = load_settings(&self.config).rules;
        let (mut copies, mut deletions) = (Vec::new(), Vec::new());
        // All paths must fit into one request, so stop as soon as they exceed its maximum size.
        let mut path_budget = self.config.jute_max_buffer;
        let mut acl_budget = MAX_RESTORED_BYTES;
        for id in std::iter::once(root).chain(tree.descendant_ids(root)) {
            let path = tree.path_of(id);
            path_budget = path_budget
                .checked_sub(path.len())
                .ok_or_else(too_many_nodes)?;
            if !principal.may_read(&state, id) {
                return Err(ConsoleError::NoPermission);
            }
            let node = SavedNode {
                path: &path,
                data: tree.data(id),
                acl: Some(&tree.acls.list(tree.acl_id(id)).into()),
                owner: tree.owner(id),
            };
            let rest = acl_budget.checked_sub(acl_size(&node));
            acl_budget = rest.ok_or_else(too_many_nodes)?;
            copies.extend(restorable_entry(&node, &rules));
            let version = Version::Exactly(tree.stat(id).version);
            deletions.push((path, Change::Delete { version }));
        }
        // Children before their parents.
        deletions.reverse();
        Ok((copies, deletions))
    }

    /// Undoes the deletion with the trash id `id`. `server` is the server that has the copy, or
    /// `None` for this one.
    ///
    /// # Errors
    /// If the copy is no longer in the trash, or the user may not create the nodes.
    pub(crate) async fn undo_on_server(
        &self,
        server: Option<i64>,
        principal: &Principal,
        id: i64,
    ) -> Result<(), ConsoleError> {
        let Some(server) = server else {
            return self.undo(principal, id).await;
        };
        let ids = principal.ids.iter();
        let request = UndoRequest {
            id,
            address: principal.address,
            is_secure: principal.is_secure,
            ids: ids.map(|id| (id.scheme.clone(), id.id.clone())).collect(),
        };
        let query = PeerQuery::Undo(request);
        let response: Option<Result<(), String>> = self.query_peer(ServerId(server), &query).await;
        let no_response = || {
            Err(format!(
                "Server {server} didn't respond. Check in a moment whether the nodes were restored."
            ))
        };
        response
            .unwrap_or_else(no_response)
            .map_err(ConsoleError::Failed)
    }

    /// Handles an undo request that another server has forwarded on behalf of its user.
    pub(super) fn handle_forwarded_undo(&self, request: UndoRequest) -> Result<(), String> {
        let ids = request.ids.into_iter();
        let principal = super::commands::principal_of(Origin {
            address: request.address,
            is_secure: request.is_secure,
            ids: ids.map(|(scheme, id)| Id { scheme, id }).collect(),
        });
        let undone = Handle::current().block_on(self.undo(&principal, request.id));
        undone.map_err(|error| error.to_string())
    }

    /// Restores the entry `id` from this server's trash, and then removes the entry.
    async fn undo(&self, principal: &Principal, id: i64) -> Result<(), ConsoleError> {
        let (path, nodes) = self.read_trash(id).ok_or(ConsoleError::NotInTrash)?;
        if self.shared.state.read().tree.find(&path).is_some() {
            return Err(ConsoleError::Exists);
        }
        self.restore(principal, nodes).await?;
        self.remove_trash(id);
        Ok(())
    }

    /// Recreates those of `nodes` that don't exist, and returns how many were created.
    pub(super) async fn restore(
        &self,
        principal: &Principal,
        nodes: Nodes,
    ) -> Result<usize, ConsoleError> {
        let client = self.session(principal).await?;
        let creations = nodes.into_iter().filter_map(|(path, mut entry)| {
            let is_missing = self.shared.state.read().tree.find(&path).is_none();
            entry.acl = acl_or_open(entry.acl);
            Some((path, entry.into_create().filter(|_| is_missing)?))
        });
        let creations: Vec<_> = creations.collect();
        let written =
            subtree::write(&client, &creations, Atomicity::split(usize::MAX), |_| {}).await;
        let total = creations.len();
        match written {
            Ok(()) => {
                let advances = self.plan_sequences(&creations);
                let written =
                    subtree::write(&client, &advances, Atomicity::split(usize::MAX), |_| {}).await;
                written.map(|()| total).map_err(|it| ConsoleError::Failed(format!("The nodes were restored, but new sequential nodes may collide with them: {}.", it.error.reason())))
            }
            Err(partial) if partial.done == 0 => Err(partial.error.into()),
            Err(partial) => Err(ConsoleError::Failed(format!(
                "Only {} of {total} nodes were restored: {}.",
                partial.done,
                partial.error.reason()
            ))),
        }
    }

    /// Raises the counters of parents, so that new sequential nodes come after the restored ones.
    fn plan_sequences(&self, restored: &[(String, Change)]) -> Vec<(String, Change)> {
        const DIGITS: usize = 10;
        // Each step is a create and a delete. Larger numbers are mostly timestamps.
        let mut steps_left: u32 = 1_000_000;
        let mut highest = BTreeMap::new();
        for (path, _) in restored {
            let digits = path.get(path.len().saturating_sub(DIGITS)..);
            if let Some(number) = digits
                .and_then(|it| it.parse::<u32>().ok())
                .filter(|it| *it < steps_left)
            {
                let entry = highest.entry(parent(path)).or_default();
                *entry = number.max(*entry);
            }
        }
        let advances = highest.into_iter().filter_map(|(path, number)| {
            let state = self.shared.state.read();
            let next =
                roo_client::internals::next_sequence(&state.tree.stat(state.tree.find(path)?));
            let count = u32::try_from(i64::from(number) - next).ok()? + 1;
            steps_left = steps_left.checked_sub(count)?;
            let child = roo_client::internals::COUNTER_CHILD.to_owned();
            Some((path.to_owned(), Change::AdvanceSequence { child, count }))
        });
        advances.collect()
    }

    pub(super) fn require_parent(&self, path: &str) -> Result<(), ConsoleError> {
        if self.shared.state.read().tree.find(parent(path)).is_none() {
            let text = "The parent of this node was deleted, too. Restore the parent.";
            return Err(ConsoleError::Invalid(text.into()));
        }
        Ok(())
    }

    /// Recreates from `source` the nodes at and below `path` that no longer exist, and returns how
    /// many were created.
    ///
    /// # Errors
    /// If the snapshot is damaged, or the user may not create the nodes.
    pub(crate) async fn restore_missing(
        &self,
        principal: &Principal,
        source: &RestoreSource,
        path: &str,
    ) -> Result<usize, ConsoleError> {
        self.require_parent(path)?;
        let comparison = self.compare(principal, source, path)?;
        if comparison.cut {
            let text = "There are too many differences: restore a smaller part of the tree.";
            return Err(ConsoleError::Invalid(text.into()));
        }
        let missing = comparison.removed_paths();
        let rules = load_settings(&self.config).rules;
        let mut nodes = Vec::new();
        let mut budget = MAX_RESTORED_BYTES;
        let examined = source.visit_nodes(self.disk.as_ref(), &mut |node| {
            if !missing.contains(node.path) {
                return true;
            }
            let rest = budget.checked_sub(entry_size(node));
            budget = rest.unwrap_or(0);
            nodes.extend(restorable_entry(node, &rules));
            rest.is_some()
        });
        if !examined.map_err(|_| ConsoleError::CorruptSnapshot)? {
            return Err(too_much_data());
        }
        self.restore(principal, nodes).await
    }

    /// Checks that the user may take a snapshot, and writes the audit line. As for `roo backup
    /// save`, the user needs permission to read every node.
    ///
    /// # Errors
    /// If the user lacks permission.
    pub(crate) fn authorize_snapshot(&self, principal: &Principal) -> Result<(), ConsoleError> {
        self.authorize_and_audit(principal, &SNAPSHOT_BEGIN, "")
    }

    /// Checks that the user may run an admin command, and records the call in the audit log.
    fn authorize_and_audit(
        &self,
        principal: &Principal,
        command: &Command,
        arguments: &str,
    ) -> Result<(), ConsoleError> {
        let line = format!("{}{arguments}", command.name());
        let checked = self
            .admin
            .authorize(command, principal, SessionId(0), &line);
        checked.map_err(|error| match error {
            AuthorizeError::Refused(refusal) => ConsoleError::CommandRefused(refusal),
            AuthorizeError::AuditStuck => {
                ConsoleError::Failed("The audit log can't be written: see the server's log.".into())
            }
        })?;
        principal.audit(&self.shared, SessionId(0), &line, Outcome::Invoked);
        Ok(())
    }

    /// Ends a session, as if it had expired. The user needs permission to change every node,
    /// because this deletes the session's ephemeral nodes.
    ///
    /// # Errors
    /// If the session doesn't exist, or the user lacks permission.
    pub(crate) fn end_session(
        &self,
        principal: &Principal,
        session: i64,
    ) -> Result<(), ConsoleError> {
        let session = SessionId(session);
        if !self.shared.state.read().sessions().contains_key(&session) {
            return Err(ConsoleError::NoSession);
        }
        self.authorize_and_audit(principal, &SESSION_KILL, &format!(" session={session}"))?;
        self.admin.end_session(session, principal);
        Ok(())
    }
}

pub(super) fn too_much_data() -> ConsoleError {
    let text = "This is too much data: restore a smaller part of the tree, or use roo restore.";
    ConsoleError::Invalid(text.into())
}

fn too_many_nodes() -> ConsoleError {
    let text = "There are too many nodes to delete them at once. Delete smaller parts, or use roo deleteall.";
    ConsoleError::Invalid(text.into())
}

/// Replaces an empty ACL with the open ACL. Both allow everything, but the server rejects a create
/// request with an empty ACL.
fn acl_or_open(acl: Vec<Acl>) -> Vec<Acl> {
    if acl.is_empty() {
        return vec![Acl::open()];
    }
    acl
}
