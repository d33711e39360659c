//! A sequence of valid requests, described by a few numbers so that it can be mutated and replayed.

use roo_testkit::random::Random;
use serde::{Deserialize, Serialize};

/// The most steps that a program has besides creating its nodes.
const MAX_STEPS: usize = 3;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum Op {
    Create,
    Set,
    SetAcl,
    Check,
    Delete,
    Get,
    GetAcl,
    List,
    Watch,
    Ephemerals,
    RemoveRecursive,
    ListRecursive,
}

const OPS: [Op; 12] = [
    Op::Create,
    Op::Set,
    Op::SetAcl,
    Op::Check,
    Op::Delete,
    Op::Get,
    Op::GetAcl,
    Op::List,
    Op::Watch,
    Op::Ephemerals,
    Op::RemoveRecursive,
    Op::ListRecursive,
];

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum Api {
    Native,
    Rest,
    WebSocket,
}

/// Requests of one kind, sent without waiting for their replies.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct Step {
    pub(crate) op: Op,
    pub(crate) api: Api,
    /// On each connection.
    pub(crate) requests: usize,
    /// Operations in each request, as far as they can be combined and fit.
    pub(crate) batch: usize,
    pub(crate) connections: usize,
    pub(crate) data_bytes: usize,
    /// Entries for other users in each ACL. With none, the ACL is the open one.
    pub(crate) acl_entries: usize,
    /// How many different ACLs there are.
    pub(crate) acls: usize,
    /// Whether the ACL also has all of the client's identities.
    pub(crate) has_auth_entry: bool,
    pub(crate) reads_replies: bool,
}

/// What one client does. Its session ends afterwards.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Program {
    pub(crate) identities: usize,
    /// The length of the nodes' names, and that of their parent's.
    pub(crate) name_bytes: usize,
    pub(crate) parent_bytes: usize,
    pub(crate) is_ephemeral: bool,
    pub(crate) has_quota: bool,
    /// Further sessions with a recursive watch.
    pub(crate) watchers: usize,
    /// The first step creates the nodes that the others use.
    pub(crate) steps: Vec<Step>,
}

/// A number up to `max`. All magnitudes are equally likely, except that the extremes are favoured.
fn size(random: &mut Random, max: usize) -> usize {
    match random.below(6) {
        0 | 1 => 0,
        2 => max,
        _ => max >> random.below(max.ilog2() as usize + 1),
    }
}

impl Step {
    fn random(random: &mut Random) -> Self {
        let other_api = random.pick(&[Api::Rest, Api::WebSocket]);
        Self {
            op: random.pick(&OPS),
            api: random.pick(&[Api::Native, Api::Native, other_api]),
            requests: 4096 >> random.below(13),
            batch: size(random, 60_000).max(1),
            connections: size(random, 48).max(1),
            data_bytes: size(random, 1_000_000),
            acl_entries: size(random, 30_720),
            acls: size(random, 1 << 16).max(1),
            has_auth_entry: random.one_in(4),
            reads_replies: !random.one_in(6),
        }
    }

    fn mutate(&mut self, random: &mut Random) {
        let new = Self::random(random);
        match random.below(9) {
            0 => self.op = new.op,
            1 => self.api = new.api,
            2 => self.requests = new.requests,
            3 => self.batch = new.batch,
            4 => self.connections = new.connections,
            5 => self.data_bytes = new.data_bytes,
            6 => self.acl_entries = new.acl_entries,
            7 => self.acls = new.acls,
            _ => {
                (self.has_auth_entry, self.reads_replies) = (new.has_auth_entry, new.reads_replies)
            }
        }
    }
}

impl Program {
    pub(crate) fn random(random: &mut Random) -> Self {
        let mut program = Self {
            identities: size(random, 1000),
            name_bytes: size(random, 500_000) >> random.below(12),
            parent_bytes: size(random, 300_000) >> random.below(12),
            is_ephemeral: random.one_in(2),
            has_quota: random.one_in(4),
            watchers: size(random, 300),
            steps: vec![Step::random(random), Step::random(random)],
        };
        program.begin_with_creates();
        program
    }

    /// Where a search begins: each operation on protected nodes, with one kind of size at its maximum.
    pub(crate) fn extremes() -> impl Iterator<Item = Self> {
        let creates = Step {
            op: Op::Create,
            api: Api::Native,
            requests: 256,
            batch: 1,
            connections: 1,
            data_bytes: 0,
            acl_entries: 7,
            acls: 1,
            has_auth_entry: false,
            reads_replies: true,
        };
        let extremes = [
            (
                0,
                Step {
                    acl_entries: 30_720,
                    acls: 1 << 16,
                    ..creates
                },
            ),
            (
                1000,
                Step {
                    batch: 60_000,
                    requests: 2,
                    ..creates
                },
            ),
            (
                0,
                Step {
                    data_bytes: 1_000_000,
                    connections: 48,
                    ..creates
                },
            ),
        ];
        extremes.into_iter().flat_map(move |(identities, step)| {
            OPS.map(|op| Self {
                identities,
                name_bytes: 0,
                parent_bytes: 0,
                is_ephemeral: false,
                has_quota: false,
                watchers: 0,
                steps: vec![creates, Step { op, ..step }],
            })
        })
    }

    fn begin_with_creates(&mut self) {
        let first = &mut self.steps[0];
        (first.op, first.api, first.connections, first.reads_replies) =
            (Op::Create, Api::Native, 1, true);
    }

    pub(crate) fn mutated(mut self, random: &mut Random) -> Self {
        for _ in 0..=random.below(4) {
            let (new, at) = (Self::random(random), random.below(self.steps.len()));
            match random.below(16) {
                0 => self.identities = new.identities,
                1 => self.name_bytes = new.name_bytes,
                2 => self.parent_bytes = new.parent_bytes,
                3 => (self.is_ephemeral, self.has_quota) = (new.is_ephemeral, new.has_quota),
                4 => self.watchers = new.watchers,
                5 if self.steps.len() <= MAX_STEPS => self.steps.push(Step::random(random)),
                6 if self.steps.len() > 2 => _ = self.steps.remove(at),
                _ => self.steps[at].mutate(random),
            }
        }
        self.begin_with_creates();
        self
    }

    /// The text for `--replay`.
    pub(crate) fn text(&self) -> String {
        serde_json::to_string(self).unwrap_or_default()
    }
}
