//! Damages a record on every server, and runs the real [`Salvage`] in place of its thread.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use roo_proto::ids::ServerId;
use roo_store::disk::simulated::SimDisk;
use roo_store::file_name::list_logs;
use roo_store::history::HistoryRecord;
use roo_store::log::reader::FileReader;
use roo_store::repair::salvage::{Host, Salvage, Source};

use crate::forced_recovery::start;
use crate::storage::{MAX_PAYLOAD, version_dir};
use crate::world::World;

/// More rounds than a salvage of one record per server needs.
const MAX_ROUNDS: usize = 30;

/// Flips a bit on each stopped server, and starts it. The records differ, and are in all servers' logs.
pub(super) fn damage_all(world: &mut World) {
    let mut places = BTreeMap::new();
    for (server, process) in world.servers.iter().enumerate() {
        let disk = &process.storage.host.disk;
        for log in list_logs(disk, &version_dir()).unwrap_or_default() {
            let mut reader = FileReader::open(disk, &log.path, MAX_PAYLOAD);
            while let Ok(Ok(Some(record))) = reader.as_mut().map(FileReader::next_record) {
                places.insert((record.zxid, server), (log.path.clone(), record.offset));
            }
        }
    }
    let servers = 0..world.servers.len();
    let mut zxids = BTreeSet::from_iter(places.keys().map(|(zxid, _)| *zxid));
    zxids.retain(|zxid| servers.clone().all(|it| places.contains_key(&(*zxid, it))));
    for server in servers {
        let process = &mut world.servers[server];
        if let Some(zxid) = zxids.pop_last() {
            let (path, offset) = &places[&(zxid, server)];
            let at = usize::try_from(*offset).unwrap_or_default() + world.rng.index(30);
            process.storage.host.disk.flip(path, at, 1);
            (process.health.is_damaged, process.health.was_damaged) = (true, true);
        }
        start(world, server);
    }
}

struct Peers<'a> {
    me: ServerId,
    sources: &'a BTreeMap<ServerId, (SimDisk, Arc<Source>)>,
}

impl Host for Peers<'_> {
    fn peers(&self) -> Vec<ServerId> {
        self.sources
            .keys()
            .copied()
            .filter(|id| *id != self.me)
            .collect()
    }

    fn query(&self, peer: ServerId, query: Vec<u8>) -> Option<Vec<u8>> {
        let (disk, source) = self.sources.get(&peer)?;
        source.answer(disk, &query)
    }

    fn may_lead(&self, _: ServerId) -> bool {
        true
    }

    fn follows_empty_tree(&self, _: &HistoryRecord) -> bool {
        true
    }

    fn is_cancelled(&self) -> bool {
        false
    }
}

/// Lets the running servers exchange records. Returns whether one has rebuilt its log and restarted.
pub(super) fn run(world: &mut World) -> bool {
    let (mut sources, mut salvages) = (BTreeMap::new(), Vec::new());
    for (server, process) in world.servers.iter_mut().enumerate() {
        if let Some(history) = process.storage.known_history() {
            let (disk, source) = (&process.storage.host.disk, Arc::default());
            sources.insert(process.id, (disk.clone(), Arc::clone(&source)));
            salvages.push((
                server,
                Salvage::new(Arc::new(disk.clone()), history, source),
            ));
        }
    }
    let winner = (0..salvages.len())
        .cycle()
        .take(MAX_ROUNDS * salvages.len())
        .find(|at| {
            let (server, salvage) = &mut salvages[*at];
            let (me, sources) = (world.servers[*server].id, &sources);
            salvage.round(&Peers { me, sources }).unwrap_or(false)
        });
    let Some((server, salvage)) = winner.map(|at| salvages.swap_remove(at)) else {
        return false;
    };
    if let Err(error) = salvage.install(world.servers[server].storage.known_history().as_ref()) {
        world.break_rule("store", error.to_string());
    }
    world.counts.reach("log rebuilt");
    world.crash(server);
    world.start(server);
    true
}
