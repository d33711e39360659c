//! Checks that persistent watches and the change feed lose nothing across reconnections, elections and
//! restarts.
//!
//! Each client has a subscriber, which uses the server that the client is connected to. It calls the
//! server directly and draws no random numbers, so it doesn't change what else a seed does. Events that
//! it hasn't fetched are lost with the connection.

use std::collections::BTreeMap;

use roo_proto::feed::{FeedReply, FeedRequest, Status};
use roo_proto::ids::{WallTime, Zxid};
use roo_proto::path;
use roo_proto::reply::decode::{self, ReplyHeader};
use roo_proto::request::SetWatches;
use roo_replica::Role;
use roo_replica::event::ConnId;
use roo_state::read;
use roo_state::state::State;

use super::frames;
use crate::full_server::FullServer;
use crate::oracle::{NodeChange, Oracle};
use crate::world::World;

/// What odd clients watch. Even ones watch the root recursively.
const WATCHED: [&str; 2] = ["/p0", "/p1"];

#[derive(Clone, Debug, Default)]
pub(super) struct Subscriber {
    turns: u64,
    /// The connection that has its watches.
    conn: Option<ConnId>,
    /// The zxid of the last reply. Like Java's client, it doesn't raise it for events.
    seen: Zxid,
    /// Up to where its events have been checked.
    checked: Zxid,
    /// Its position in the feed.
    position: Zxid,
    resume: Vec<u8>,
    /// The changes of a transaction that isn't complete yet.
    held: Vec<(Zxid, NodeChange)>,
}

/// Whether `got` has one of the `missed` events for each of their nodes, in order.
fn is_merged(got: &[(Zxid, String)], missed: &[(Zxid, String)], may_lack: bool) -> bool {
    let nodes = |events: &[(Zxid, String)]| {
        std::collections::BTreeSet::from_iter(events.iter().map(|it| &it.1)).len()
    };
    let mut rest = missed.iter();
    got.iter().all(|event| rest.any(|it| it == event))
        && nodes(got) == got.len()
        && (may_lack || nodes(missed) == got.len())
}

impl Subscriber {
    /// Sets the watches on a new connection, and checks the events that have arrived.
    fn watch(
        &mut self,
        at: usize,
        conn: ConnId,
        server: &mut FullServer,
        wall: WallTime,
        oracle: &Oracle,
    ) -> Result<(), String> {
        let (last, is_recursive) = (server.state.last_zxid(), at.is_multiple_of(2));
        let is_new = self.conn.replace(conn) != Some(conn);
        let mut may_lack = false;
        if is_new {
            let mut again = SetWatches {
                relative_zxid: self.seen.0,
                data: Vec::new(),
                exist: Vec::new(),
                child: Vec::new(),
                persistent: Vec::new(),
                persistent_recursive: Vec::new(),
                has_null: false,
            };
            if is_recursive {
                again.persistent_recursive.push("/".into());
            } else {
                again.persistent.extend(WATCHED.map(Into::into));
            }
            self.checked = if self.seen > Zxid::ZERO {
                self.seen
            } else {
                last
            };
            may_lack = server
                .subscribers
                .set(&server.state, at, conn, &again, wall);
        }
        let bytes = server.subscribers.take_events(at);
        let events = frames(&bytes).filter_map(|frame| {
            let (header, body) = ReplyHeader::split(frame)?;
            Some((header.zxid, decode::watch_event(body).ok()?.1.into_owned()))
        });
        let got: Vec<_> = events.filter(|(_, path)| path != path::CONFIG).collect();
        let changes = oracle.changes_between(self.checked, last);
        let watched = changes.filter(|(_, it)| is_recursive || WATCHED.contains(&&*it.path));
        let expected: Vec<_> = watched.map(|(zxid, it)| (zxid, it.path.clone())).collect();
        let is_right = if is_new {
            is_merged(&got, &expected, may_lack)
        } else {
            got == expected
        };
        if !is_right {
            let since = self.checked;
            return Err(format!(
                "events after {since}: {got:?}, expected {expected:?}"
            ));
        }
        self.checked = last;
        if is_new || self.turns.is_multiple_of(8) {
            self.seen = last;
        }
        Ok(())
    }

    /// Asks for the next changes, and checks those of complete transactions.
    fn follow(&mut self, state: &State, wall: WallTime, oracle: &Oracle) -> Result<(), String> {
        let request = FeedRequest {
            path: "/".into(),
            after: self.position,
            fingerprint: None,
            resume: &self.resume,
            // Some replies end within a transaction.
            max_bytes: if self.turns.is_multiple_of(3) {
                1
            } else {
                4096
            },
        };
        let (mut frame, mut out) = (Vec::new(), Vec::new());
        request.encode_frame(&mut frame, 1);
        read::serve_feed(
            state,
            &[],
            1,
            frame.get(12..).unwrap_or_default(),
            wall,
            &mut out,
        );
        let reply = FeedReply::decode(out.get(20..).unwrap_or_default());
        let reply = reply.map_err(|error| format!("the feed's reply: {error}"))?;
        self.resume = reply.resume.to_vec();
        if !reply.continues || reply.status == Status::Gone {
            self.held.clear();
        }
        if reply.status == Status::Gone {
            self.position = state.last_zxid();
            return Ok(());
        }
        for change in reply.changes.iter().filter(|it| it.path != path::CONFIG) {
            let node = change.node.as_ref();
            let data = node.map(|node| node.data.unwrap_or_default().to_vec());
            let path = change.path.to_string();
            self.held.push((change.zxid, NodeChange { path, data }));
        }
        let complete = self.held.partition_point(|it| it.0 <= reply.position);
        let got = with_final_data(self.held.drain(..complete).collect());
        let expected = oracle.changes_between(self.position, reply.position);
        let expected: Vec<_> = expected.map(|(zxid, it)| (zxid, it.clone())).collect();
        if got != expected || reply.position < self.position {
            let since = self.position;
            return Err(format!(
                "the feed after {since}: {got:?}, expected {expected:?}"
            ));
        }
        self.position = reply.position;
        Ok(())
    }
}

/// Gives each change the data that its transaction left at the path, which is all that the oracle
/// knows. That makes a difference if a multi changes a node twice.
fn with_final_data(mut changes: Vec<(Zxid, NodeChange)>) -> Vec<(Zxid, NodeChange)> {
    let mut left = BTreeMap::new();
    for (zxid, change) in changes.iter_mut().rev() {
        let entry = left.entry((*zxid, change.path.clone()));
        let data = entry.or_insert_with(|| change.data.clone());
        change.data.clone_from(data);
    }
    changes
}

impl World {
    /// Gives a turn to the subscriber of a client.
    pub(super) fn subscribe(&mut self, at: usize) {
        let client = &mut self.clients[at];
        let subscriber = &mut client.subscriber;
        subscriber.turns += 1;
        let is_due = subscriber.turns.is_multiple_of(2) && self.options.wrong_trees == 0;
        let Some(conn) = client.conn.filter(|_| is_due && client.is_connected) else {
            return;
        };
        let Some(index) = self.conns.get(&conn).map(|known| known.server) else {
            return;
        };
        let wall = self.wall_of(index);
        let subscriber = &mut self.clients[at].subscriber;
        let Some(server) = self.servers[index].full_server() else {
            return;
        };
        let (last, role) = (server.state.last_zxid(), server.replica.role());
        let is_ready = server.has_connection(conn)
            && matches!(role, Role::Leading { .. } | Role::Learning { .. })
            && self.oracle.is_committed(last)
            && last >= subscriber.seen;
        if !is_ready {
            return;
        }
        let watched = subscriber.watch(at, conn, server, wall, &self.oracle);
        if let Err(what) =
            watched.and_then(|()| subscriber.follow(&server.state, wall, &self.oracle))
        {
            self.break_rule("clients", format!("the subscriber of client {at}: {what}"));
        }
    }
}
