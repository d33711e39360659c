//! What the applications do: values whose sizes drift, backlogs that come and go, and short sessions.

use std::collections::BTreeMap;

use anyhow::{Result, ensure};
use roo_client::{Acl, Client, CreateOptions, Multi, NodeKind, Version};
use roo_testkit::random::Random;
use tokio::runtime::Runtime;

use super::hosts::Hosts;

const PARENT: &str = "/app";
const VALUES: usize = 3000;
const BACKLOG: usize = 10_000;
/// The size of each value at an anniversary.
const SETTLED_BYTES: usize = 200;
const BATCH: usize = 100;

/// A path, and the size of its new value or `None` to delete it.
type Change = (String, Option<usize>);

pub(super) struct Workload {
    runtime: Runtime,
    /// The sizes of the values below [`PARENT`], by their paths.
    expected: BTreeMap<String, usize>,
}

fn values() -> impl Iterator<Item = String> {
    (0..VALUES).map(|number| format!("{PARENT}/value{number}"))
}

fn data(path: &str, size: usize) -> Vec<u8> {
    path.bytes().cycle().take(size).collect()
}

fn options(kind: NodeKind) -> CreateOptions {
    CreateOptions::new(kind, vec![Acl::new(31, "world", "anyone")])
}

async fn connect(hosts: &Hosts, index: usize) -> Result<Client> {
    let client =
        Client::connect(&hosts.address(index).to_string(), hosts.client_options()?).await?;
    client.sync("/").await?;
    Ok(client)
}

impl Workload {
    pub(super) fn new() -> Result<Self> {
        Ok(Self {
            runtime: tokio::runtime::Builder::new_current_thread()
                .enable_all()
                .build()?,
            expected: BTreeMap::new(),
        })
    }

    fn jobs(&self) -> impl Iterator<Item = String> {
        self.expected
            .keys()
            .filter(|it| it.contains("job"))
            .cloned()
    }

    /// Most values grow. A backlog appears, or is deleted except for a few jobs.
    pub(super) fn change(&mut self, hosts: &Hosts, week: u32, random: &mut Random) -> Result<()> {
        let size = 32 * (week as usize % 24);
        let grown = values().filter(|_| !random.one_in(50));
        let mut changes = Vec::from_iter(grown.map(|path| (path, Some(size))));
        if self.jobs().count() >= BACKLOG {
            changes.extend(
                self.jobs()
                    .filter(|_| !random.one_in(50))
                    .map(|path| (path, None)),
            );
        } else if random.one_in(8) {
            let job = |number| (format!("{PARENT}/job{week}-{number}"), Some(number % 64));
            changes.extend((0..BACKLOG).map(job));
        }
        self.write(hosts, random.below(3), &changes)
    }

    /// Writes the data of an anniversary.
    pub(super) fn settle(&mut self, hosts: &Hosts) -> Result<()> {
        let values = values().map(|path| (path, Some(SETTLED_BYTES)));
        let changes = Vec::from_iter(values.chain(self.jobs().map(|path| (path, None))));
        self.write(hosts, 0, &changes)
    }

    fn write(&mut self, hosts: &Hosts, index: usize, changes: &[Change]) -> Result<()> {
        let Self { runtime, expected } = self;
        runtime.block_on(async {
            let client = connect(hosts, index).await?;
            if expected.is_empty() {
                client
                    .create(PARENT, [], options(NodeKind::Persistent))
                    .await?;
            }
            client
                .create("/owner", [], options(NodeKind::Ephemeral))
                .await?;
            for batch in changes.chunks(BATCH) {
                let multi = batch.iter().fold(Multi::default(), |multi, (path, size)| {
                    let Some(size) = *size else {
                        expected.remove(path);
                        return multi.delete(path, Version::Any);
                    };
                    match expected.insert(path.clone(), size) {
                        Some(_) => multi.set(path, data(path, size), Version::Any),
                        None => multi.create(path, data(path, size), options(NodeKind::Persistent)),
                    }
                });
                client.multi(multi).await?;
            }
            Ok(client.close().await?)
        })
    }

    /// Compares each server's nodes with what was written.
    pub(super) fn verify(&self, hosts: &Hosts) -> Result<()> {
        self.runtime.block_on(async {
            for index in 0..hosts.all.len() {
                let client = connect(hosts, index).await?;
                let count = client.descendants_count(PARENT).await? as usize;
                ensure!(count == self.expected.len(), "there are {count} nodes");
                for (path, size) in &self.expected {
                    let node = client.get(path).await?;
                    ensure!(node.data == data(path, *size), "{path} has wrong data");
                }
                client.close().await?;
            }
            Ok(())
        })
    }
}
