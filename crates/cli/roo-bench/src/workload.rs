//! The workloads: which requests a connection sends, in which proportions, and to which nodes.
//!
//! Nodes below the root of a run, where `#` is a placeholder for a number: the keys `k/#` are read
//! and set, `l/` is a directory to list, and each connection creates its nodes in its own directory
//! `c#/`.

use std::sync::atomic::{AtomicU32, Ordering};

use clap::ValueEnum;
use fastrand::Rng;

use super::keys::{Distribution, KeyChooser, Keys};
use super::wire::{Mode, Template, Watch, op};

/// A kind of load, by the name known in the field where there is one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Workload {
    /// getData of random keys
    Read,
    /// getData of one key
    SingleHotGet,
    /// exists of random keys
    Exists,
    /// getChildren of one directory
    List,
    /// setData of random keys
    Write,
    /// create of persistent znodes, one directory per connection
    Create,
    /// create of ephemeral znodes
    CreateEphemeral,
    /// create of sequential znodes
    CreateSeq,
    /// create and delete alternately
    Churn,
    /// create, wait for the reply, then delete without waiting; only the creates count
    CreateDelete,
    /// multi of check, two setData, create and delete
    Multi5,
    /// create 1, setData 8, getData 45, getChildren 45, delete 1
    Mixed,
    /// getData 38, create 34, setData 9, multi of 3 to 7 operations 11, getChildren 4; values 0-162 B
    ProdMix,
    /// getData 90, setData 10
    Read90,
    /// getData and setData of random keys, in the ratio of --read-percent
    ReadWrite,
    /// YCSB A: getData 50, setData 50, of keys with a Zipf distribution
    YcsbA,
    /// YCSB B: getData 95, setData 5, of keys with a Zipf distribution
    YcsbB,
    /// YCSB C: getData of keys with a Zipf distribution
    YcsbC,
    /// YCSB D: getData 95, mostly of the latest keys, and create of a new key 5
    YcsbD,
    /// multi of --multi-ops setData of random keys
    MultiLarge,
    /// getChildren 90, create 5, delete 5, all in one directory
    ListHeavy,
    /// getAllChildrenNumber of one directory
    Count,
    /// create of -n znodes that are kept, numbered from --first
    Fill,
    /// delete of -n znodes that fill created below the same --root
    Drain,
    /// exists with a watch: every connection watches every key for -t seconds
    Watches,
    /// every connection enters -n double barriers, then leaves them
    Barriers,
    /// open -n sessions, keep them for -t seconds, close them
    Sessions,
    /// one setData at a time, watched by every connection; latency until the last event
    WatchFanout,
    /// every connection lists a directory again after each of --rate changes a second [default: 20];
    /// latency of another client
    Storm,
    /// more watchers for a storm with the same --root; start them first
    StormWatchers,
}

impl Workload {
    /// The workload's requests with their weights; empty if the workload isn't a stream of
    /// requests.
    fn mix(self, read_percent: u32) -> Vec<(u32, Action)> {
        let mix: &[(u32, Action)] = match self {
            Self::Read | Self::SingleHotGet | Self::YcsbC => &[(1, Action::Get)],
            Self::Exists => &[(1, Action::Exists)],
            Self::List => &[(1, Action::List)],
            Self::Write => &[(1, Action::Set)],
            Self::Create | Self::CreateEphemeral | Self::CreateDelete => &[(1, Action::Create)],
            Self::Fill => &[(1, Action::Fill)],
            Self::Drain => &[(1, Action::Drain)],
            Self::Watches => &[(1, Action::Watch)],
            Self::Count => &[(1, Action::Count)],
            Self::CreateSeq => &[(1, Action::CreateSequential)],
            Self::Churn => &[(1, Action::Churn)],
            Self::Multi5 | Self::MultiLarge => &[(1, Action::Multi)],
            Self::ListHeavy => &[(90, Action::List), (5, Action::Create), (5, Action::Delete)],
            Self::Mixed => &[
                (1, Action::Create),
                (8, Action::Set),
                (45, Action::Get),
                (45, Action::List),
                (1, Action::Delete),
            ],
            Self::ProdMix => &[
                (38, Action::Get),
                (34, Action::Create),
                (9, Action::Set),
                (11, Action::Multi),
                (4, Action::List),
            ],
            Self::Read90 => &[(90, Action::Get), (10, Action::Set)],
            Self::ReadWrite => &[
                (read_percent, Action::Get),
                (100 - read_percent, Action::Set),
            ],
            Self::YcsbA => &[(50, Action::Get), (50, Action::Set)],
            Self::YcsbB => &[(95, Action::Get), (5, Action::Set)],
            Self::YcsbD => &[(95, Action::GetLatest), (5, Action::Insert)],
            Self::Barriers => &[],
            Self::Sessions | Self::WatchFanout | Self::Storm | Self::StormWatchers => &[],
        };
        mix.to_vec()
    }

    fn distribution(self) -> Distribution {
        match self {
            Self::YcsbA | Self::YcsbB | Self::YcsbC => Distribution::ScrambledZipf,
            Self::YcsbD => Distribution::Latest,
            _ => Distribution::Uniform,
        }
    }

    /// Default number of children in the directory `l/`, or in the directory that a storm watches.
    pub(super) fn children_default(self) -> u32 {
        match self {
            Self::Mixed => 100,
            Self::ListHeavy | Self::Storm | Self::StormWatchers => 1000,
            Self::Fill | Self::Drain => 0,
            _ => 10,
        }
    }

    /// Whether the null server supports the workload; it sends no watch events.
    #[cfg(test)]
    pub(super) fn runs_on_null_server(self) -> bool {
        !self.mix(0).is_empty()
    }

    /// The sizes of values: a single one, or several equally frequent ones.
    fn value_sizes(self, layout: &Layout) -> Vec<usize> {
        if self == Self::ProdMix {
            (0..=9).map(|i| i * 18).collect()
        } else if layout.tables {
            vec![0, 2 * layout.value_size]
        } else {
            vec![layout.value_size]
        }
    }

    /// The name on the command line.
    pub(super) fn name(self) -> String {
        self.to_possible_value()
            .map(|value| value.get_name().to_owned())
            .unwrap_or_default()
    }
}

/// A kind of request that a workload sends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Action {
    Get,
    /// getData of a key that may be so new that a follower doesn't have it yet.
    GetLatest,
    /// create of a new key.
    Insert,
    /// A delete that nothing waits for, and that isn't counted.
    AsyncDelete,
    Exists,
    List,
    Set,
    Create,
    CreateSequential,
    Delete,
    Churn,
    Multi,
    Count,
    Fill,
    Drain,
    Watch,
}

impl Action {
    /// Whether the latency counts as that of a read.
    pub(super) fn is_read(self) -> bool {
        matches!(
            self,
            Self::Get | Self::GetLatest | Self::Exists | Self::List | Self::Count | Self::Watch
        )
    }
}

/// The nodes of a run.
#[derive(Clone, Debug)]
pub(super) struct Layout {
    pub(super) workload: Workload,
    pub(super) root: String,
    pub(super) connections: u32,
    pub(super) keys: u32,
    pub(super) children: u32,
    pub(super) value_size: usize,
    pub(super) multi_ops: u32,
    /// The share of reads in `read-write`, at most 100.
    pub(super) read_percent: u32,
    /// Whether `fill` and `drain` use the directory `l/`.
    pub(super) flat: bool,
    /// Whether `fill` and `drain` use deep directories like those of ClickHouse's tables.
    pub(super) tables: bool,
    /// The number of the first node for `fill` and `drain`.
    pub(super) first: u32,
}

/// The number of ClickHouse-like tables that `--tables` creates.
pub(super) const TABLES: u32 = 10_000;

impl Layout {
    /// The paths of a table's five nested directories, outermost first, with a placeholder for the
    /// table's number.
    pub(super) fn table_directories(&self) -> [String; 5] {
        let table = format!("{}/tables/#-7c1d-4e2b-9a55-1f0e8d3b6c42", self.root);
        let below = ["", "/01", "/replicas", "/chi-events-0-1-0", "/parts"];
        std::array::from_fn(|depth| table.clone() + &below[..=depth].concat())
    }

    /// The path template for created nodes, with placeholders for the number of the table or
    /// connection, and for the number of the node.
    fn created_path(&self) -> String {
        let root = &self.root;
        let in_list = self.flat || self.workload == Workload::ListHeavy;
        if self.tables {
            let [.., parts] = self.table_directories();
            format!("{parts}/202612_#_#")
        } else if in_list {
            format!("{root}/l/n#-#")
        } else {
            format!("{root}/c#/n#")
        }
    }
}

/// The workload and nodes of a run, shared by all connections.
#[derive(Debug)]
pub(super) struct Plan {
    pub(super) layout: Layout,
    frames: Frames,
    mix: Vec<(u32, Action)>,
    keys: Keys,
    /// The number of the next node that `fill` creates or `drain` deletes, shared by all
    /// connections.
    next_number: AtomicU32,
}

#[derive(Clone, Debug)]
struct Frames {
    get: Template,
    exists: Template,
    watch: Template,
    list: Template,
    count: Template,
    delete: Template,
    insert: Template,
    set: Vec<Template>,
    create: Vec<Template>,
    sequential: Vec<Template>,
    multi: Vec<MultiFrame>,
}

#[derive(Clone, Debug)]
struct MultiFrame {
    template: Template,
    /// What to fill in for each of the template's placeholders, in order.
    placeholders: Vec<Placeholder>,
}

#[derive(Clone, Copy, Debug)]
enum Placeholder {
    RandomKey,
    Connection,
    /// A node that remains after the multi.
    NewName,
    /// A node that is created and deleted within the multi.
    TemporaryName,
}

impl Plan {
    pub(super) fn new(layout: Layout) -> Self {
        let sizes = layout.workload.value_sizes(&layout);
        let root = &layout.root;
        let created = layout.created_path();
        let key = format!("{root}/k/#");
        let directory = format!("{root}/l");
        let creates = |mode, path: &str| -> Vec<Template> {
            sizes
                .iter()
                .map(|&size| Template::create(path, &value(size), mode))
                .collect()
        };
        let frames = Frames {
            get: Template::read(op::GET_DATA, &key, Watch::No),
            exists: Template::read(op::EXISTS, &key, Watch::No),
            watch: Template::read(op::EXISTS, &key, Watch::Yes),
            list: Template::read(op::GET_CHILDREN, &directory, Watch::No),
            count: Template::count(&directory),
            delete: Template::delete(&created),
            insert: Template::create(&key, &value(layout.value_size), Mode::Persistent),
            set: sizes
                .iter()
                .map(|&size| Template::set(&key, &value(size)))
                .collect(),
            create: match layout.workload {
                Workload::CreateEphemeral => creates(Mode::Ephemeral, &created),
                _ => creates(Mode::Persistent, &created),
            },
            sequential: creates(Mode::PersistentSequential, &format!("{root}/c#/s-")),
            multi: match layout.workload {
                Workload::ProdMix => (3..=7)
                    .map(|ops| multi_with_create(&key, &created, &sizes, ops))
                    .collect(),
                Workload::MultiLarge => {
                    vec![multi_of_sets(&key, layout.value_size, layout.multi_ops)]
                }
                _ => vec![multi_of_five(&key, &created, layout.value_size)],
            },
        };
        let next_number = AtomicU32::new(layout.first);
        Self {
            mix: layout.workload.mix(layout.read_percent),
            keys: Keys::new(layout.workload.distribution(), layout.keys),
            layout,
            frames,
            next_number,
        }
    }
}

fn multi_of_five(key: &str, created: &str, value_size: usize) -> MultiFrame {
    let template = Template::new(op::MULTI)
        .multi_check(key)
        .multi_set(key, &value(value_size))
        .multi_set(key, &value(value_size))
        .multi_create(created, &value(value_size))
        .multi_delete(created)
        .multi_end();
    let placeholders = vec![
        Placeholder::RandomKey,
        Placeholder::RandomKey,
        Placeholder::RandomKey,
        Placeholder::Connection,
        Placeholder::TemporaryName,
        Placeholder::Connection,
        Placeholder::TemporaryName,
    ];
    MultiFrame {
        template,
        placeholders,
    }
}

/// A multi that sets many nodes.
fn multi_of_sets(key: &str, value_size: usize, ops: u32) -> MultiFrame {
    let value = value(value_size);
    let template = (0..ops).fold(Template::new(op::MULTI), |template, _| {
        template.multi_set(key, &value)
    });
    MultiFrame {
        template: template.multi_end(),
        placeholders: vec![Placeholder::RandomKey; ops as usize],
    }
}

/// A multi with a create and then several sets, with values of different sizes.
fn multi_with_create(key: &str, created: &str, sizes: &[usize], ops: usize) -> MultiFrame {
    let size = |i: usize| sizes[(ops + 3 * i) % sizes.len()];
    let mut template = Template::new(op::MULTI).multi_create(created, &value(size(0)));
    let mut placeholders = vec![Placeholder::Connection, Placeholder::NewName];
    for i in 1..ops {
        template = template.multi_set(key, &value(size(i)));
        placeholders.push(Placeholder::RandomKey);
    }
    MultiFrame {
        template: template.multi_end(),
        placeholders,
    }
}

/// Incompressible bytes, so that no lower layer can benefit from compression.
pub(super) fn value(size: usize) -> Vec<u8> {
    let mut random = Rng::with_seed(size as u64);
    (0..size).map(|_| random.u8(..)).collect()
}

/// Generates the requests of one connection.
#[derive(Debug)]
pub(super) struct RequestGenerator<'p> {
    plan: &'p Plan,
    connection: u32,
    random: Rng,
    pub(super) keys: KeyChooser<'p>,
    total_weight: u32,
    created: u32,
    deleted: u32,
    watched: u32,
    /// The numbers for a multi's placeholders.
    numbers: Vec<u32>,
}

impl<'p> RequestGenerator<'p> {
    pub(super) fn new(plan: &'p Plan, connection: u32) -> Self {
        let total_weight = plan.mix.iter().map(|(weight, _)| weight).sum();
        let random = Rng::with_seed(u64::from(connection));
        Self {
            plan,
            connection,
            random,
            keys: KeyChooser::new(&plan.keys),
            total_weight,
            created: 0,
            deleted: 0,
            watched: 0,
            numbers: Vec::new(),
        }
    }

    /// Whether all requests were sent; only `watches` ends by itself.
    pub(super) fn is_done(&self) -> bool {
        self.plan.layout.workload == Workload::Watches && self.watched >= self.plan.layout.keys
    }

    /// Whether the next request is an [`Action::AsyncDelete`].
    pub(super) fn has_async_delete(&self) -> bool {
        self.plan.layout.workload == Workload::CreateDelete && self.deleted < self.created
    }

    /// Appends the next request to `out` and returns its kind.
    pub(super) fn push_next(&mut self, out: &mut Vec<u8>, xid: i32) -> Action {
        let drawn = self.draw_action();
        let action = self.resolve_action(drawn);
        let frames = &self.plan.frames;
        match action {
            Action::Get | Action::GetLatest => frames.get.push(out, xid, &[self.key()]),
            Action::Insert => frames.insert.push(out, xid, &[self.keys.start_insert()]),
            Action::Exists => frames.exists.push(out, xid, &[self.key()]),
            Action::List => frames.list.push(out, xid, &[]),
            Action::Set => {
                let frame = &frames.set[self.random.usize(..frames.set.len())];
                frame.push(out, xid, &[self.key()]);
            }
            Action::Create | Action::Churn => {
                let number = self.next_node_number();
                frames.create[self.random.usize(..frames.create.len())].push(
                    out,
                    xid,
                    &[self.connection, number],
                );
            }
            Action::CreateSequential => {
                frames.sequential[self.random.usize(..frames.sequential.len())].push(
                    out,
                    xid,
                    &[self.connection],
                );
            }
            Action::Delete | Action::AsyncDelete => {
                frames
                    .delete
                    .push(out, xid, &[self.connection, self.deleted]);
                self.deleted += 1;
            }
            Action::Multi => self.push_multi(out, xid),
            Action::Count => frames.count.push(out, xid, &[]),
            Action::Fill => {
                let frame = &frames.create[self.random.usize(..frames.create.len())];
                self.push_numbered(frame, out, xid);
            }
            Action::Drain => self.push_numbered(&frames.delete, out, xid),
            Action::Watch => {
                frames.watch.push(out, xid, &[self.watched]);
                self.watched += 1;
            }
        }
        action
    }

    /// Appends a request of `fill` or `drain`. The nodes' numbers have no gaps, however they are
    /// distributed among the connections.
    fn push_numbered(&self, frame: &Template, out: &mut Vec<u8>, xid: i32) {
        let number = self.plan.next_number.fetch_add(1, Ordering::Relaxed);
        if self.plan.layout.tables {
            frame.push(out, xid, &[number % TABLES, number, number]);
        } else {
            frame.push(out, xid, &[number % self.plan.layout.connections, number]);
        }
    }

    fn push_multi(&mut self, out: &mut Vec<u8>, xid: i32) {
        let multi = &self.plan.frames.multi[self.random.usize(..self.plan.frames.multi.len())];
        let mut numbers = std::mem::take(&mut self.numbers);
        numbers.clear();
        for placeholder in &multi.placeholders {
            numbers.push(match placeholder {
                Placeholder::RandomKey => self.key(),
                Placeholder::Connection => self.connection,
                Placeholder::NewName => self.next_node_number(),
                Placeholder::TemporaryName => u32::MAX,
            });
        }
        multi.template.push(out, xid, &numbers);
        self.numbers = numbers;
    }

    fn draw_action(&mut self) -> Action {
        let mut remaining = self.random.u32(..self.total_weight);
        for &(weight, action) in &self.plan.mix {
            if remaining < weight {
                return action;
            }
            remaining -= weight;
        }
        Action::Exists
    }

    /// Adjusts a randomly drawn action to the nodes that this connection has created: for example,
    /// a delete becomes a create if there is no node to delete. A create that is still in flight
    /// counts, since a connection's requests are executed in order.
    fn resolve_action(&self, action: Action) -> Action {
        let has_node = self.deleted < self.created;
        match action {
            Action::Create if self.has_async_delete() => Action::AsyncDelete,
            Action::Delete if !has_node => Action::Create,
            Action::Churn if has_node => Action::Delete,
            other => other,
        }
    }

    fn key(&mut self) -> u32 {
        self.keys.choose(&mut self.random)
    }

    fn next_node_number(&mut self) -> u32 {
        self.created += 1;
        self.created - 1
    }
}
