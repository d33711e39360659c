//! Converts between the generated protobuf messages of the gRPC service and the gateway's
//! protocol-independent types, such as `Operation` and `Outcome`.

use roo_client::{Acl, NodeKind, OpResult, WatchEvent, acls};

use super::generated::change::Change as Kind;
use super::generated::feed_event::Event as FeedKind;
use super::generated::session_reply::Reply;
use super::generated::session_request::Request as Call;
use super::generated::{
    AccessList, Change, ChildrenReply, CreateRequest, Done, Event, EventKind, ExistsReply,
    FeedEvent, FeedRequest, Identities, Identity, Listing, Mode, MultiReply, Node, NodeChange,
    Permission, SetRequest, Stat, Transaction, WatchRequest, Written,
};
use crate::feed;
use crate::operation::{self, Create, Operation, Outcome, Page, Set, Watch, acl_entry, version};
use crate::problem::Problem;

/// Counts the multi operations and ACL entries in a request, for memory accounting.
pub(super) fn count_items(call: &Call) -> usize {
    let items_in_change = |change: &Change| match &change.change {
        Some(Kind::Create(create)) => 1 + create.acl.len(),
        _ => 1,
    };
    match call {
        Call::Create(create) => create.acl.len(),
        Call::SetAcl(set) => set.acl.len(),
        Call::Multi(multi) => multi.changes.iter().map(items_in_change).sum(),
        _ => 0,
    }
}

/// Decodes a request that concerns neither watches nor the session itself.
pub(super) fn operation(call: Call) -> Result<Operation, Problem> {
    Ok(match call {
        Call::Get(get) => Operation::Get {
            path: get.path,
            sync: get.sync,
        },
        Call::Exists(node) => Operation::Exists(node.path),
        Call::Children(list) => {
            let page = Page {
                path: list.path,
                after: Some(list.after).filter(|after| !after.is_empty()),
                limit: Some(list.limit).filter(|limit| *limit > 0),
            };
            Operation::Children { page, sync: false }
        }
        Call::Create(node) => Operation::Create(create(node)?),
        Call::Set(node) => Operation::Set(set(node)?),
        Call::Delete(node) => Operation::Delete(node.path, version(node.version)?),
        Call::GetAcl(node) => Operation::GetAcl(node.path),
        Call::SetAcl(set) => Operation::SetAcl(set.path, acl(&set.acl)?, version(set.version)?),
        Call::Sync(node) => Operation::Sync(node.path),
        Call::Multi(multi) => {
            let changes = multi.changes.into_iter().map(change);
            Operation::Multi(changes.collect::<Result<_, _>>()?)
        }
        Call::WhoAmI(_) => Operation::WhoAmI,
        Call::Open(_) | Call::Watch(_) | Call::Feed(_) | Call::Close(_) => {
            return Err(Problem::bad_request(
                "this request isn't valid for this method",
            ));
        }
    })
}

fn change(change: Change) -> Result<operation::Change, Problem> {
    Ok(match change.change {
        Some(Kind::Create(node)) => operation::Change::Create(create(node)?),
        Some(Kind::Set(node)) => operation::Change::Set(set(node)?),
        Some(Kind::Delete(node)) => operation::Change::Delete(node.path, version(node.version)?),
        Some(Kind::Check(node)) => operation::Change::Check(node.path, version(node.version)?),
        None => {
            return Err(Problem::bad_request(
                "a change is empty or has an unknown type",
            ));
        }
    })
}

fn create(node: CreateRequest) -> Result<Create, Problem> {
    let kind = match Mode::try_from(node.mode) {
        Ok(Mode::Persistent) => NodeKind::Persistent,
        Ok(Mode::Sequential) => NodeKind::PersistentSequential,
        Ok(Mode::Ephemeral) => NodeKind::Ephemeral,
        Ok(Mode::EphemeralSequential) => NodeKind::EphemeralSequential,
        Ok(Mode::Container) => NodeKind::Container,
        Err(_) => return Err(Problem::bad_request("unknown value for mode")),
    };
    let acl = Some(acl(&node.acl)?).filter(|acl| !acl.is_empty());
    Create::new(node.path, node.data, kind, node.ttl_ms, acl)
}

fn set(node: SetRequest) -> Result<Set, Problem> {
    Ok(Set {
        path: node.path,
        data: node.data,
        version: version(node.version)?,
    })
}

fn acl(permissions: &[Permission]) -> Result<Vec<Acl>, Problem> {
    let entry = |it: &Permission| acl_entry(&it.scheme, &it.id, &it.permissions);
    permissions.iter().map(entry).collect()
}

impl From<WatchRequest> for Watch {
    fn from(WatchRequest { path, recursive }: WatchRequest) -> Self {
        Self { path, recursive }
    }
}

impl From<Outcome> for Reply {
    fn from(outcome: Outcome) -> Self {
        match outcome {
            Outcome::Node(path, found) => Self::Node(node(path, found)),
            Outcome::Exists(stat) => Self::Exists(ExistsReply {
                stat: stat.map(Stat::from),
            }),
            Outcome::Children { names, next, stat } => Self::Children(ChildrenReply {
                children: names,
                next: next.unwrap_or_default(),
                stat: Some(stat.into()),
            }),
            Outcome::Created(path, stat)
            | Outcome::DataSet(path, stat)
            | Outcome::AclSet(path, stat) => Self::Written(written(path, stat)),
            Outcome::Acl(acl, stat) => Self::Acl(AccessList {
                acl: acl.into_iter().map(permission).collect(),
                stat: Some(stat.into()),
            }),
            Outcome::Multi(results) => Self::Multi(MultiReply {
                results: results.into_iter().map(result).collect(),
            }),
            Outcome::Identities(ids) => {
                let identity = |roo_client::Id { scheme, id }| Identity { scheme, id };
                let identities = ids.into_iter().map(identity).collect();
                Self::Identities(Identities { identities })
            }
            Outcome::Done => Self::Done(Done {}),
        }
    }
}

fn node(path: String, node: roo_client::Node) -> Node {
    Node {
        path,
        data: (!node.no_data).then_some(node.data),
        stat: Some(node.stat.into()),
    }
}

fn result(result: OpResult) -> Written {
    match result {
        OpResult::Created(created) => written(created.path, created.stat),
        OpResult::Set(stat) => written(String::new(), stat),
        _ => Written::default(),
    }
}

fn written(path: String, stat: roo_client::Stat) -> Written {
    let stat = Some(stat.into());
    Written { path, stat }
}

fn permission(acl: Acl) -> Permission {
    Permission {
        scheme: acl.id.scheme,
        id: acl.id.id,
        permissions: acls::letters(acl.perms),
    }
}

/// An event that tells the client that a watch has started or ended.
pub(super) fn watch_lifecycle_event(kind: EventKind, path: String) -> Event {
    Event {
        kind: kind.into(),
        path,
        zxid: 0,
    }
}

const fn event_kind(kind: roo_client::EventKind) -> EventKind {
    match kind {
        roo_client::EventKind::Created => EventKind::Created,
        roo_client::EventKind::Deleted => EventKind::Deleted,
        roo_client::EventKind::DataChanged => EventKind::Changed,
        roo_client::EventKind::ChildrenChanged => EventKind::Children,
        roo_client::EventKind::AclChanged => EventKind::Acl,
        _ => EventKind::Gap,
    }
}

pub(super) fn event(event: WatchEvent) -> Event {
    Event {
        kind: event_kind(event.kind).into(),
        path: event.path,
        zxid: event.zxid.map_or(0, |zxid| zxid.0),
    }
}

pub(super) fn feed_request(
    FeedRequest { path, since }: FeedRequest,
) -> Result<feed::FeedRequest, Problem> {
    let since = since
        .map(|text| feed::parse_position("since", &text))
        .transpose()?;
    Ok(feed::FeedRequest { path, since })
}

pub(super) fn feed_event(event: feed::FeedEvent) -> FeedEvent {
    let change = |change: roo_client::feed::Change| NodeChange {
        kind: event_kind(change.kind).into(),
        node: change.node.map(|after| node(change.path.clone(), after)),
        path: change.path,
    };
    let event = Some(match event {
        feed::FeedEvent::Listing => FeedKind::Listing(Listing {}),
        feed::FeedEvent::Node(path, listed) => FeedKind::Node(node(path, listed)),
        feed::FeedEvent::Position(position) => FeedKind::Position(position.to_string()),
        feed::FeedEvent::Transaction(transaction) => FeedKind::Transaction(Transaction {
            zxid: transaction.position.zxid.0,
            position: transaction.position.to_string(),
            changes: transaction.changes.into_iter().map(change).collect(),
        }),
    });
    FeedEvent { event }
}

impl From<roo_client::Stat> for Stat {
    fn from(stat: roo_client::Stat) -> Self {
        Self {
            czxid: stat.czxid,
            mzxid: stat.mzxid,
            pzxid: stat.pzxid,
            created_at: stat.ctime,
            modified_at: stat.mtime,
            version: stat.version,
            children_version: stat.cversion,
            acl_version: stat.aversion,
            owner: stat.ephemeral_owner,
            bytes: stat.data_length,
            children: stat.num_children,
        }
    }
}
