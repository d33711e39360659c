//! Checks what clients are told against what was committed. Every reply carries the zxid at which
//! it's true, so each can be checked on its own, in linear time.

use std::collections::{BTreeMap, BTreeSet};

use roo_proto::error_code::ErrorCode;
use roo_proto::ids::{SessionId, Zxid};
use roo_proto::op_code;
use roo_proto::txn::TxnHeader;

use crate::fact::{Entry, EntryMap};
use crate::sessions::Sessions;

/// The data of a node, or `None` if it doesn't exist.
type Data = Option<Vec<u8>>;

/// What a transaction left at a path.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeChange {
    pub path: String,
    /// The data, or `None` if the node is gone.
    pub data: Option<Vec<u8>>,
}

/// What a transaction did; it must be the same on every server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TxnEffect {
    /// The session of the request.
    pub session: SessionId,
    pub cxid: i32,
    /// The op code.
    pub op: i32,
    /// The result.
    pub code: ErrorCode,
    pub changes: Vec<NodeChange>,
    /// The tree's digest after the transaction, if anything changed.
    pub digest: Option<u64>,
}

impl TxnEffect {
    /// An effect without any changes yet.
    pub const fn new(header: &TxnHeader, op: i32, code: ErrorCode) -> Self {
        Self {
            session: SessionId(header.client_id),
            cxid: header.cxid,
            op,
            code,
            changes: Vec::new(),
            digest: None,
        }
    }
}

/// A request that a client has sent.
#[derive(Clone, Debug)]
pub struct SentRequest {
    pub session: SessionId,
    pub xid: i32,
    pub op: i32,
    pub path: String,
    /// The last write of any client that had been answered when this request was sent.
    pub floor: Zxid,
    /// The oldest zxid at which a read may be answered: that of the last write answered before a
    /// quorum read, or before the session's last `sync`.
    pub must_see: Zxid,
}

#[derive(Clone, Debug, Default)]
pub struct Oracle {
    effects: EntryMap<TxnEffect>,
    /// How many committed transactions have been processed.
    committed: usize,
    by_zxid: BTreeMap<Zxid, TxnEffect>,
    /// The data that each path held, and since when.
    values: BTreeMap<String, Vec<(Zxid, Data)>>,
    /// When each session ended.
    ended: BTreeMap<SessionId, Zxid>,
    /// The last request of each session that was executed in order; clients number them upwards.
    last_cxid: BTreeMap<SessionId, i32>,
    /// The sessions that have expired since the leases were last checked.
    pub expired: Vec<SessionId>,
    /// The sessions that an operator wants to end.
    pub killed: BTreeSet<SessionId>,
    /// When the last successful write of each session was sent, in microseconds.
    pub written_at: BTreeMap<SessionId, u64>,
    /// The last write that was answered.
    pub answered: Zxid,
    /// Which servers may know which session.
    pub sessions: Sessions,
}

impl Oracle {
    /// Records what a transaction did on a server. It must do the same on all.
    pub fn applied(&mut self, entry: Entry, effect: TxnEffect) -> Result<(), String> {
        match self.effects.get(&entry) {
            Some(known) if *known != effect => Err(format!(
                "{entry:?} did {effect:?} on one server and {known:?} on another"
            )),
            Some(_) => Ok(()),
            None => {
                self.effects.insert(entry, effect);
                Ok(())
            }
        }
    }

    /// Processes newly committed transactions. A session does nothing after its end, and its requests
    /// take effect once and in order.
    pub fn committed(&mut self, committed: &[Entry]) -> Result<(), String> {
        while let Some(entry) = committed.get(self.committed) {
            let Some(effect) = self.effects.get(entry) else {
                return Err(format!("{entry:?} is committed and nobody applied it"));
            };
            self.committed += 1;
            let zxid = entry.zxid;
            if effect.code == ErrorCode::OK && effect.session != SessionId(0) {
                // A client may close a session that has just expired.
                if let Some(end) = self.ended.get(&effect.session)
                    && effect.op != op_code::CLOSE_SESSION
                {
                    return Err(format!(
                        "session {} ended at {end} and does {effect:?} at {zxid}",
                        effect.session
                    ));
                }
                if effect.op == op_code::CLOSE_SESSION {
                    self.ended.insert(effect.session, zxid);
                    if effect.cxid == 0 && !self.killed.contains(&effect.session) {
                        self.expired.push(effect.session);
                    }
                }
            }
            self.sessions.committed(zxid, effect)?;
            if takes_its_place(effect) {
                let last = self.last_cxid.entry(effect.session).or_insert(0);
                if effect.cxid <= *last {
                    return Err(format!(
                        "{effect:?} at {zxid} comes behind request {last} of its session"
                    ));
                }
                *last = effect.cxid;
            }
            for changed in &effect.changes {
                let values = self.values.entry(changed.path.clone()).or_default();
                values.push((zxid, changed.data.clone()));
            }
            self.by_zxid.insert(zxid, effect.clone());
        }
        Ok(())
    }

    /// Whether a transaction is known to be committed.
    pub fn is_committed(&self, zxid: Zxid) -> bool {
        self.by_zxid.contains_key(&zxid)
    }

    /// The committed changes after one transaction and up to another, in order.
    pub fn changes_between(
        &self,
        after: Zxid,
        upto: Zxid,
    ) -> impl Iterator<Item = (Zxid, &NodeChange)> {
        let later = self.by_zxid.range(after.next()..);
        let effects = later.take_while(move |(zxid, _)| **zxid <= upto);
        effects.flat_map(|(zxid, effect)| effect.changes.iter().map(|change| (*zxid, change)))
    }

    /// What a path held at a zxid.
    pub fn value_at(&self, path: &str, zxid: Zxid) -> Option<&[u8]> {
        let values = self.values.get(path)?;
        let at = values.partition_point(|(from, _)| *from <= zxid);
        values.get(at.checked_sub(1)?)?.1.as_deref()
    }

    /// What a path holds in a possibly uncommitted history, up to a zxid.
    pub fn value_in(&self, history: &[Entry], path: &str, zxid: Zxid) -> Option<&[u8]> {
        let upto = history.iter().rev().filter(|entry| entry.zxid <= zxid);
        let effects = upto.filter_map(|entry| self.effects.get(entry));
        let mut changes = effects.flat_map(|effect| effect.changes.iter().rev());
        changes.find(|change| change.path == path)?.data.as_deref()
    }

    /// All data that a path ever held, in order.
    pub fn history(&self, path: &str) -> impl Iterator<Item = &[u8]> {
        let values = self.values.get(path).into_iter().flatten();
        values.filter_map(|(_, data)| data.as_deref())
    }

    /// The initial data of each node below a prefix.
    pub fn created_below(&self, prefix: &str) -> impl Iterator<Item = &[u8]> {
        let values = self.below(prefix);
        values.filter_map(|(_, values)| values.first()?.1.as_deref())
    }

    /// The existing nodes below a prefix.
    pub fn present_below(&self, prefix: &str) -> impl Iterator<Item = &str> {
        let values = self.below(prefix);
        let present = values.filter(|(_, values)| values.last().is_some_and(|v| v.1.is_some()));
        present.map(|(path, _)| path.as_str())
    }

    /// The data that each path below a prefix held, and since when.
    pub fn below(&self, prefix: &str) -> impl Iterator<Item = (&String, &Vec<(Zxid, Data)>)> {
        let from = self.values.range(prefix.to_owned()..);
        let prefix = prefix.to_owned();
        from.take_while(move |(path, _)| path.starts_with(&prefix))
    }

    /// The first change of a path after a zxid.
    pub fn first_change(&self, path: &str, after: Zxid) -> Option<Zxid> {
        let values = self.values.get(path)?;
        let at = values.partition_point(|(from, _)| *from <= after);
        values.get(at).map(|(zxid, _)| *zxid)
    }

    /// Whether a node was absent at some moment from `since` to `until`.
    pub fn was_absent(&self, path: &str, since: Zxid, until: Zxid) -> bool {
        let mut moment = since;
        while self.value_at(path, moment).is_some() {
            match self.first_change(path, moment) {
                Some(next) if next <= until => moment = next,
                _ => return false,
            }
        }
        true
    }

    /// The last change of a path, and whether the node exists since then.
    pub fn last_change(&self, path: &str) -> Option<(Zxid, bool)> {
        let (zxid, data) = self.values.get(path)?.last()?;
        Some((*zxid, data.is_some()))
    }

    /// When a session ended, if it did.
    pub fn end_of(&self, session: SessionId) -> Option<Zxid> {
        self.ended.get(&session).copied()
    }

    /// How many sessions have ended.
    pub fn ended_sessions(&self) -> usize {
        self.ended.len()
    }

    /// Checks the reply to a write. It must be committed at that zxid, behind every write that had been
    /// answered when this one was sent.
    pub fn wrote(
        &mut self,
        asked: &SentRequest,
        zxid: Zxid,
        code: ErrorCode,
    ) -> Result<(), String> {
        let Some(effect) = self.by_zxid.get(&zxid) else {
            return Err(format!(
                "{asked:?} is answered at {zxid}, which is not committed"
            ));
        };
        if effect.session != asked.session || effect.cxid != asked.xid {
            return Err(format!(
                "{asked:?} is answered at {zxid}, which is {effect:?}"
            ));
        }
        if effect.code != code && asked.op != op_code::MULTI {
            return Err(format!("{asked:?} is answered {code:?}, but is {effect:?}"));
        }
        if zxid <= asked.floor {
            return Err(format!(
                "{asked:?} has its place at {zxid}, before a write that was answered earlier"
            ));
        }
        self.answered = self.answered.max(zxid);
        Ok(())
    }

    /// Checks the reply to a read from a server without a leader, which had this history.
    pub fn read_alone(
        &self,
        asked: &SentRequest,
        zxid: Zxid,
        data: Option<&[u8]>,
        history: &[Entry],
    ) -> Result<(), String> {
        let expected = self.value_in(history, &asked.path, zxid);
        require_same(asked, zxid, expected, data)
    }

    /// Checks the reply to a read. The data must be right for that zxid, and the zxid new enough.
    pub fn read(&self, asked: &SentRequest, zxid: Zxid, data: Option<&[u8]>) -> Result<(), String> {
        require_same(asked, zxid, self.value_at(&asked.path, zxid), data)?;
        if zxid < asked.must_see {
            return Err(format!("{asked:?} is answered at {zxid}, too early"));
        }
        Ok(())
    }
}

fn require_same(
    asked: &SentRequest,
    zxid: Zxid,
    expected: Option<&[u8]>,
    data: Option<&[u8]>,
) -> Result<(), String> {
    if expected == data {
        return Ok(());
    }
    Err(format!(
        "{asked:?} is answered {data:?} at {zxid}, where it was {expected:?}"
    ))
}

/// Whether this is a client's request that must be in its session's order. Requests refused because
/// of their session needn't be: they may come from a connection that the session has left. Closing
/// a session is never refused.
fn takes_its_place(effect: &TxnEffect) -> bool {
    let is_stale = matches!(
        effect.code,
        ErrorCode::SESSION_MOVED | ErrorCode::SESSION_EXPIRED
    );
    // The servers' own requests have cxid 0.
    effect.cxid > 0 && !is_stale && effect.op != op_code::CLOSE_SESSION
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    const A: Entry = Entry::new(1, 1, 1);
    const B: Entry = Entry::new(1, 2, 2);

    /// A successful request that leaves data at a path.
    pub(crate) fn write(session: i64, cxid: i32, op: i32, path: &str, data: &[u8]) -> TxnEffect {
        let header = TxnHeader {
            client_id: session,
            cxid,
            ..TxnHeader::default()
        };
        let mut effect = TxnEffect::new(&header, op, ErrorCode::OK);
        effect.changes.push(NodeChange {
            path: path.to_owned(),
            data: Some(data.to_vec()),
        });
        effect
    }

    fn set(session: i64, cxid: i32, data: &[u8]) -> TxnEffect {
        write(session, cxid, op_code::SET_DATA, "/a", data)
    }

    fn asked(session: i64, xid: i32, floor: Zxid) -> SentRequest {
        SentRequest {
            session: SessionId(session),
            xid,
            op: op_code::SET_DATA,
            path: "/a".to_owned(),
            floor,
            must_see: floor,
        }
    }

    fn oracle() -> Oracle {
        let mut oracle = Oracle::default();
        oracle.applied(A, set(7, 1, b"x")).unwrap();
        oracle.applied(B, set(8, 5, b"y")).unwrap();
        oracle.committed(&[A, B]).unwrap();
        oracle
    }

    #[test]
    fn fires_when_servers_apply_differently() {
        let other = set(7, 1, b"z");
        assert!(oracle().applied(A, other).is_err());
    }

    #[test]
    fn fires_when_a_request_is_executed_twice_or_after_a_later_one() {
        let execute = |cxids: [i32; 2], code| {
            let mut oracle = Oracle::default();
            for (entry, cxid) in [A, B].into_iter().zip(cxids) {
                let mut effect = set(7, cxid, b"x");
                effect.code = code;
                oracle.applied(entry, effect).unwrap();
            }
            oracle.committed(&[A, B])
        };
        assert!(execute([1, 2], ErrorCode::OK).is_ok());
        assert!(execute([1, 1], ErrorCode::OK).is_err());
        assert!(execute([2, 1], ErrorCode::OK).is_err());
        assert!(execute([2, 1], ErrorCode::NODE_EXISTS).is_err());
        assert!(execute([2, 1], ErrorCode::SESSION_MOVED).is_ok());
    }

    #[test]
    fn fires_when_an_acknowledged_write_is_missing_or_out_of_order() {
        let wrote = |xid, floor, zxid| oracle().wrote(&asked(7, xid, floor), zxid, ErrorCode::OK);
        assert!(wrote(1, Zxid::ZERO, A.zxid).is_ok());
        assert!(wrote(2, Zxid::ZERO, A.zxid).is_err());
        assert!(wrote(1, A.zxid, A.zxid).is_err());
        let lost = Zxid::new(1, 9);
        assert!(wrote(1, Zxid::ZERO, lost).is_err());
    }

    #[test]
    fn fires_when_a_read_shows_wrong_or_stale_data() {
        let read = |floor, zxid| oracle().read(&asked(7, 1, floor), zxid, Some(b"x"));
        assert!(read(Zxid::ZERO, A.zxid).is_ok());
        assert!(read(Zxid::ZERO, B.zxid).is_err());
        assert!(read(B.zxid, A.zxid).is_err());
    }

    #[test]
    fn fires_when_a_server_without_a_leader_shows_data_it_does_not_have() {
        let read = |zxid, data| oracle().read_alone(&asked(7, 1, zxid), zxid, Some(data), &[A]);
        assert!(read(B.zxid, b"x").is_ok());
        assert!(read(B.zxid, b"y").is_err());
        assert!(read(Zxid::ZERO, b"x").is_err());
    }

    #[test]
    fn fires_when_an_ended_session_changes_something() {
        let mut oracle = Oracle::default();
        let mut end = write(7, 0, op_code::CLOSE_SESSION, "/a", b"");
        end.changes.clear();
        oracle.applied(A, end).unwrap();
        oracle.applied(B, set(7, 5, b"y")).unwrap();
        assert!(oracle.committed(&[A, B]).is_err());
    }
}
