//! Who has changed a node, according to this server's logs.

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use roo_base::limits;
use roo_history::changes::{NodeWrite, Operation, for_each_write};
use roo_proto::acl::{Acl, PERM_READ};
use roo_proto::ids::Zxid;
use roo_proto::txn::{self, TxnHeader};
use roo_server::access::Principal;
use roo_state::access::permits;
use roo_status::hexadecimal;
use roo_store::error::StoreError;
use roo_store::file_name::{LogFile, list_logs};
use roo_store::log::reader::FileReader;
use serde::Serialize;

use super::clients::Client;
use super::masks::is_masked;
use super::{Console, ConsoleError, tree};

/// Bytes of the latest logs that the console searches for changes of a node.
const CONSOLE_LOG_BYTES: u64 = 512 * 1024 * 1024;

/// Bytes of a node's data that the console shows from before and after each change.
const CONSOLE_PAST_BYTES: usize = 16 * 1024;

/// What takes longer to find out about a node than what's in it.
#[derive(Clone, Debug, Default, Serialize)]
pub(crate) struct Details {
    /// Of an ephemeral node.
    pub owner: Option<Client>,
    pub watchers: Vec<Client>,
    /// Newest first.
    pub history: Vec<Change>,
    /// Whether there are older changes: ask for those before the last one's position.
    pub has_older: bool,
    /// Children that were deleted lately, newest first.
    pub deleted: Vec<DeletedChild>,
    /// How far the logs that were read reach back, in ms since 1970.
    pub history_from_at: Option<i64>,
    /// Whether the server has older logs than the console reads.
    pub has_unread_logs: bool,
}

/// A change of a node.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct Change {
    #[serde(flatten)]
    pub origin: Origin,
    #[serde(with = "roo_status::hexadecimal")]
    pub zxid: i64,
    pub position: Position,
    pub what: ChangeKind,
    /// In base64; `None` if there was no node, or if it's unknown or hidden.
    pub before: Option<String>,
    pub after: Option<String>,
}

/// The place of a change in a node's history. A multi can change a node several times.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Position {
    zxid: Zxid,
    /// The number of the node's earlier changes with the same zxid.
    index: u32,
}

impl Position {
    /// Reads what was serialized.
    ///
    /// # Errors
    /// If it's something else.
    pub(crate) fn parse(text: &str) -> Result<Self, ConsoleError> {
        let position = text.split_once('.').and_then(|(zxid, index)| {
            let (zxid, index) = (Zxid(hexadecimal::parse(zxid)?), index.parse().ok()?);
            Some(Self { zxid, index })
        });
        position.ok_or_else(|| ConsoleError::Invalid("This isn't a position in a history.".into()))
    }
}

impl Serialize for Position {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(&format_args!("{:#x}.{}", self.zxid.0, self.index))
    }
}

/// A child that was deleted.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct DeletedChild {
    pub name: String,
    #[serde(flatten)]
    pub origin: Origin,
}

/// When a change was made, and by whom.
#[derive(Clone, Debug, Default, Serialize)]
pub(crate) struct Origin {
    /// In ms since 1970.
    pub at: i64,
    #[serde(with = "roo_status::hexadecimal")]
    pub session: i64,
    /// Of the client, if a server remembers it.
    pub address: Option<String>,
    pub user: Option<String>,
}

impl From<&TxnHeader> for Origin {
    fn from(header: &TxnHeader) -> Self {
        Self {
            at: header.time,
            session: header.client_id,
            ..Self::default()
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum ChangeKind {
    Created,
    Set,
    Deleted,
    Acl,
}

impl From<Operation> for ChangeKind {
    fn from(operation: Operation) -> Self {
        match operation {
            Operation::Create => Self::Created,
            Operation::SetData | Operation::Reconfig => Self::Set,
            Operation::SetAcl => Self::Acl,
            Operation::Delete | Operation::Reap | Operation::CloseSession => Self::Deleted,
        }
    }
}

/// A change as the log has it.
#[derive(Debug)]
struct LoggedChange {
    header: TxnHeader,
    position: Position,
    what: ChangeKind,
    data: Option<Bytes>,
    /// Whether the user could read the node afterwards; `None` if its ACL isn't known yet.
    is_readable: Option<bool>,
}

/// What the logs say about a node.
#[derive(Debug, Default)]
struct NodeHistory {
    /// Oldest first.
    found: Vec<LoggedChange>,
    /// Deleted children, oldest first, and whether the user could list them then.
    deleted: Vec<(DeletedChild, Option<bool>)>,
    /// Whether the user may read the node by the last ACL in these logs; `None` without any.
    is_readable: Option<bool>,
    from: Option<i64>,
    /// Changes from here on aren't kept; only their ACLs matter.
    end: Option<Position>,
    /// Of the latest change that was added.
    last: Option<Position>,
}

/// Changes that are kept while the logs are read. At least every other one is visible or may turn out
/// to be, so these are enough for a page and the change before it.
const KEPT: usize = 2 * limits::CONSOLE_CHANGES + 4;

impl NodeHistory {
    /// Adds a change, if it's of the node or the deletion of one of its children.
    fn add(
        &mut self,
        header: &TxnHeader,
        change: &NodeWrite<'_>,
        path: &str,
        may_read: impl Fn(&[Acl]) -> bool,
    ) {
        let what = ChangeKind::from(change.operation);
        if change.path == path {
            if let Some(acl) = change.acl {
                self.is_readable = Some(may_read(acl));
            }
            let same = self.last.filter(|last| last.zxid == header.zxid);
            let (zxid, index) = (header.zxid, same.map_or(0, |last| last.index + 1));
            let position = Position { zxid, index };
            self.last = Some(position);
            if self.end.is_some_and(|end| position >= end) {
                return;
            }
            // A copy, because the record is in the same memory as many others.
            let prefix = |data: &[u8]| {
                let prefix = data.get(..CONSOLE_PAST_BYTES).unwrap_or(data);
                Bytes::copy_from_slice(prefix)
            };
            self.found.push(LoggedChange {
                header: *header,
                position,
                what,
                data: change.data.map(prefix),
                is_readable: self.is_readable,
            });
        } else if what == ChangeKind::Deleted
            && let Some((parent, name)) = change.path.rsplit_once('/')
            && parent == path.trim_end_matches('/')
        {
            let (name, origin) = (name.to_owned(), header.into());
            self.deleted
                .push((DeletedChild { name, origin }, self.is_readable));
        }
        if self.found.len().max(self.deleted.len()) >= 2 * KEPT {
            self.shorten();
        }
    }

    /// Merges hidden changes that follow each other, and drops the oldest of too many changes.
    fn shorten(&mut self) {
        self.found.dedup_by(|later, earlier| {
            let are_hidden = later.is_readable == Some(false) && earlier.is_readable == Some(false);
            // The last data becomes visible if the node is opened.
            if are_hidden && later.what != ChangeKind::Acl {
                std::mem::swap(later, earlier);
            }
            are_hidden
        });
        self.found.drain(..self.found.len().saturating_sub(KEPT));
        let surplus = self.deleted.len().saturating_sub(limits::CONSOLE_CHANGES);
        self.deleted.drain(..surplus);
    }

    /// Applies an earlier ACL to the changes before the first known one.
    fn assume(&mut self, is_readable: Option<bool>) {
        let found = self.found.iter_mut().map(|it| &mut it.is_readable);
        for known in found.chain(self.deleted.iter_mut().map(|it| &mut it.1)) {
            *known = known.or(is_readable);
        }
    }

    /// Adds an older part.
    fn begin_with(&mut self, mut older: Self) {
        self.assume(older.is_readable);
        older.is_readable = self.is_readable.or(older.is_readable);
        older.found.append(&mut self.found);
        older.deleted.append(&mut self.deleted);
        older.from = older.from.or(self.from);
        *self = older;
    }
}

impl Console {
    /// Everything about a node that takes longer, with a page of the changes before a position. The
    /// node may have been deleted.
    ///
    /// # Errors
    /// If the user may not read the node, or the closest one above it.
    pub(crate) async fn details(
        &self,
        principal: &Principal,
        path: &str,
        before: Option<Position>,
    ) -> Result<Details, ConsoleError> {
        let (exists, owner) = self.owner(principal, path)?;
        let logs = self.latest_logs();
        let past = self.past(principal, path, exists, before, &logs);
        let mut history = self.show(path, &past.found);
        let has_older = history.len() > limits::CONSOLE_CHANGES;
        history.truncate(limits::CONSOLE_CHANGES);
        let deleted = past.deleted.into_iter().rev();
        let deleted = deleted.filter_map(|(child, is_listed)| is_listed?.then_some(child));
        let mut deleted: Vec<DeletedChild> = deleted.collect();
        let origins = history.iter_mut().map(|change| &mut change.origin);
        let origins: Vec<_> = origins
            .chain(deleted.iter_mut().map(|it| &mut it.origin))
            .collect();
        let sessions = origins.iter().map(|origin| origin.session);
        let clients = self.clients_anywhere(sessions.chain(owner).collect()).await;
        for origin in origins {
            let client = clients.get(&origin.session).cloned().unwrap_or_default();
            (origin.address, origin.user) = (client.address, client.user);
        }
        Ok(Details {
            owner: owner.and_then(|session| clients.get(&session).cloned()),
            watchers: self.watchers(path).await,
            history,
            deleted,
            has_older,
            history_from_at: past.from,
            has_unread_logs: self.has_logs_before(&logs),
        })
    }

    /// Whether the node exists, and the session that owns it if it's ephemeral.
    pub(super) fn owner(
        &self,
        principal: &Principal,
        path: &str,
    ) -> Result<(bool, Option<i64>), ConsoleError> {
        let state = self.shared.state.read();
        let mut top = path;
        loop {
            match tree::find(&state, principal, top) {
                Ok(node) if top == path => {
                    let owner = state.tree.stat(node).ephemeral_owner;
                    return Ok((true, Some(owner).filter(|owner| *owner != 0)));
                }
                Ok(_) => return Ok((false, None)),
                Err(ConsoleError::NoNode) => {}
                Err(refused) => return Err(refused),
            }
            let Some((parent, _)) = top.rsplit_once('/') else {
                return Err(ConsoleError::NoNode);
            };
            top = parent;
        }
    }

    /// The latest changes of a node before a position. The logs after it are read, too, because they
    /// say whether the node's present ACL applied then.
    fn past(
        &self,
        principal: &Principal,
        path: &str,
        exists: bool,
        end: Option<Position>,
        logs: &[LogFile],
    ) -> NodeHistory {
        let may_read =
            |acl: &[Acl]| self.config.skip_acl || permits(acl, PERM_READ, &principal.ids);
        // If the logs lack the ACL, an existing node had the one that was checked, unless they have a
        // later one.
        let assumed =
            |past: &NodeHistory| (exists && past.is_readable.is_none()) || self.config.skip_acl;
        let mut past = NodeHistory::default();
        for log in logs {
            let mut older = NodeHistory {
                end,
                ..NodeHistory::default()
            };
            let mut add = |header: &TxnHeader, change: NodeWrite<'_>| {
                older.add(header, &change, path, may_read)
            };
            older.from = self.changes_in(log, &mut add);
            past.begin_with(older);
            past.shorten();
            let is_visible = |it: &&LoggedChange| it.is_readable.unwrap_or(assumed(&past));
            if past.found.iter().filter(is_visible).count() > limits::CONSOLE_CHANGES {
                break;
            }
        }
        past.assume(Some(assumed(&past)));
        past
    }

    fn has_logs_before(&self, latest: &[LogFile]) -> bool {
        let all = list_logs(self.disk.as_ref(), &self.dir.logs).unwrap_or_default();
        (all.first()).is_some_and(|first| latest.last().is_none_or(|last| first.zxid < last.zxid))
    }

    /// As many logs as can be read in little time, the latest first.
    pub(super) fn latest_logs(&self) -> Vec<LogFile> {
        let mut logs = list_logs(self.disk.as_ref(), &self.dir.logs).unwrap_or_default();
        logs.reverse();
        let mut left = CONSOLE_LOG_BYTES;
        let is_next = |log: &LogFile| {
            let rest = left.checked_sub(log.len);
            left = rest.unwrap_or(0);
            rest.is_some()
        };
        logs.into_iter().take_while(is_next).collect()
    }

    /// Calls a function for each change of a node in a log. Returns the time of the first record.
    pub(super) fn changes_in(
        &self,
        log: &LogFile,
        visit: &mut dyn FnMut(&TxnHeader, NodeWrite<'_>),
    ) -> Option<i64> {
        let mut first = None;
        let mut read = || -> Result<(), StoreError> {
            let max = self.config.max_record_bytes();
            let mut reader = FileReader::open(self.disk.as_ref(), &log.path, max)?;
            while let Some(record) = reader.next_record()? {
                if let Ok((header, txn, _)) = txn::decode_record(record.payload) {
                    first.get_or_insert(header.time);
                    for_each_write(&txn, &mut |change| visit(&header, change));
                }
            }
            Ok(())
        };
        if let Err(error) = read() {
            tracing::debug!(%error, "cannot read the logs for the console");
        }
        first
    }

    /// The changes after which the user could read the node, newest first.
    fn show(&self, path: &str, found: &[LoggedChange]) -> Vec<Change> {
        let is_hidden = is_masked(&self.config.admin.console_mask, path);
        let mut changes = Vec::new();
        let (mut data, mut was_readable): (Option<Bytes>, _) = (None, false);
        for change in found {
            let before = data.clone().filter(|_| was_readable && !is_hidden);
            if change.what != ChangeKind::Acl {
                data.clone_from(&change.data);
            }
            was_readable = change.is_readable == Some(true);
            if !was_readable {
                continue;
            }
            let after = data.as_ref().filter(|_| !is_hidden);
            changes.push(Change {
                origin: Origin::from(&change.header),
                zxid: change.header.zxid.0,
                position: change.position,
                what: change.what,
                before: before.map(|data| BASE64_STANDARD.encode(data)),
                after: after.map(|data| BASE64_STANDARD.encode(data)),
            });
        }
        changes.reverse();
        changes
    }
}
