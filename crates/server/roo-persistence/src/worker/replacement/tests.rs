use std::io::ErrorKind;

use roo_proto::ids::{ServerId, WallTime};
use roo_proto::jute::{self, DecodeError};
use roo_proto::recovery::{ClusterId, Recovering};
use roo_replica::durable_log::DurableLog;
use roo_store::disk::Disk;
use roo_store::disk::simulated::{Crash, SimDisk};
use roo_store::file_name::{Compression, SnapshotFile};
use roo_store::log::writer::LogOptions;
use roo_store::recovery::Loader;

use super::*;
use crate::cluster_id::tests::follow;
use crate::config::{MemberConfig, PersistenceConfig};
use crate::start::{Environment, LoadedNode, Node, OnDamage, Startup, TreeSummary, open_dir};
use crate::worker::BoxedError;

/// A process that keeps nothing in memory, and gets snapshots in small pieces.
struct Stateless;

impl Loader for Stateless {
    fn load_snapshot(&mut self, _: &dyn Disk, file: &SnapshotFile) -> Result<Zxid, StoreError> {
        Ok(file.zxid)
    }
    fn apply(&mut self, _: Zxid, _: &[u8]) -> Result<(), DecodeError> {
        Ok(())
    }
    fn finish(&mut self) -> bool {
        true
    }
}

impl Host for Stateless {
    type SnapshotSource = Vec<u8>;

    fn now(&self) -> WallTime {
        WallTime(1)
    }
    fn update_durable_log(&mut self, _: impl FnOnce(&mut DurableLog)) {}
    fn without_snapshots<T>(&mut self, work: impl FnOnce(&mut Self) -> T) -> T {
        work(self)
    }
    fn purge(&mut self) {}
    fn write_dynamic_config(&mut self, _: EnsembleChange<'_>) -> Result<(), BoxedError> {
        Ok(())
    }
    fn receive_snapshot(
        &mut self,
        body: Vec<u8>,
        _: Zxid,
        write: impl FnMut(&[u8]) -> Result<(), StoreError>,
    ) -> Result<Trailer, ReceiveError> {
        body.chunks(7).try_for_each(write)?;
        Ok(Trailer::default())
    }
    fn is_state_untouched(&self) -> bool {
        true
    }
    fn drop_state(&mut self) {}
    fn load_state(&mut self, _: &SnapshotFile) -> Result<(), StoreError> {
        Ok(())
    }
}

fn load(disk: &SimDisk, on_damage: OnDamage) -> Result<LoadedNode, StoreError> {
    let ensemble = Ensemble::parse("server.1=a:1:2\nserver.2=b:1:2\nversion=100000002").unwrap();
    let member = MemberConfig {
        me: ServerId(1),
        endpoints: ensemble.endpoints(),
        ensemble,
        next_ensemble: None,
        configured: None,
        pending_list: None,
        has_served: false,
        reconfig_enabled: true,
        is_unlisted_observer: false,
        sync_enabled: true,
        read_only_mode: false,
    };
    let config = PersistenceConfig {
        data_dir: "/d".into(),
        data_log_dir: "/d".into(),
        creates_directories: true,
        creates_database: true,
        trusts_logs_alone: false,
        log: LogOptions::default(),
        purge: Some(crate::cleanup::PurgePolicy {
            retain: 3,
            is_configured: true,
        }),
        max_record_bytes: 1000,
        max_unapplied_bytes: 0,
        max_batch_records: 1,
        min_free_bytes: 0,
        snapshot_compression: Compression::Plain,
        member: Some(member),
    };
    let environment = Environment {
        now: WallTime(1),
        directory_ids: [1, 2],
        empty_cluster_id: 3,
        epoch_token: 4,
    };
    let (dir, disk) = (open_dir(&config, disk)?, Arc::new(disk.clone()));
    Startup::new(disk, &dir, config, environment, on_damage, &|_| false)?.load(&mut Stateless)
}

const TREE: TreeSummary = TreeSummary {
    nodes: 0,
    is_untouched: true,
};

fn start(disk: &SimDisk) -> (Node, StorageWorker) {
    load(disk, OnDamage::Recover).unwrap().finish(TREE).unwrap()
}

#[test]
fn a_member_whose_start_has_saved_nothing_waits_even_if_its_log_has_room() {
    let original = SimDisk::new();
    start(&original);
    original.move_to("backup");
    let mut waits = 0;
    for room in 0..20 {
        let filling = || {
            let disk = original.after_kill();
            disk.fail_from(disk.steps() + room, ErrorKind::StorageFull);
            disk
        };
        let disk = filling();
        let loaded = load(&disk, OnDamage::Recover).ok();
        if let Some(loaded) = loaded.filter(|it| it.opened.needs_space.is_some()) {
            disk.fail_from(u64::MAX, ErrorKind::StorageFull);
            assert!(!loaded.finish(TREE).unwrap().0.has_disk_space);
            // `roo recover` must not report a success that the next start knows nothing of.
            assert!(load(&filling(), OnDamage::Accept).is_err_and(|it| it.is_full()));
            waits += 1;
        }
    }
    assert!(waits > 0);
}

/// The body of a snapshot without sessions and ACLs.
fn snapshot(nodes: &[(&str, &str)]) -> Vec<u8> {
    let mut body = vec![0; 8];
    for (path, data) in nodes {
        jute::put_string(&mut body, path);
        jute::put_string(&mut body, data);
        body.extend([0; 68]);
    }
    jute::put_string(&mut body, "/");
    body
}

#[test]
fn a_reconfiguration_that_only_a_snapshot_reveals_survives_a_crash() {
    for (counter, role, is_new) in [
        (2, "participant", false),
        (5, "participant", true),
        (5, "observer", false),
        (6, "participant", false),
    ] {
        let text = |counter| {
            format!(
                "server.1=a:1:2\nserver.2=b:1:2\nserver.3=c:1:2:{role}\nversion=10000000{counter}"
            )
        };
        let body = snapshot(&[
            ("/of/the/same/size", &text(4)),
            ("/zookeeper/config", &text(counter)),
        ]);
        let disk = SimDisk::new();
        let (_node, mut worker) = start(&disk);
        worker
            .install(LinkId(2), Zxid::new(1, 5), body, &mut Stateless)
            .unwrap();

        let (node, _) = start(&disk.after_crash(Crash::Lost));
        let proposed = node.config.member.unwrap().next_ensemble;
        assert_eq!(
            proposed.map(|it| it.version),
            is_new.then_some(Zxid::new(1, counter).0)
        );
    }
}

/// Gives a server with the settled id 7 a history up to `last`. It then gets the snapshot of a leader
/// that has just come from Apache ZooKeeper, and so has the new id 8. Returns the server's id afterwards,
/// or `None` if it stops.
fn follow_migrated_leader(last: Zxid, cause: Option<Cause>, ancestry: Ancestry) -> Option<u64> {
    let (node, mut worker) = start(&SimDisk::new());
    let install = |worker: &mut StorageWorker, zxid| {
        worker.install(LinkId(2), zxid, snapshot(&[]), &mut Stateless)
    };
    let id = |id, is_settled| ClusterId {
        id,
        is_settled,
        is_original: false,
        original_backup: None,
    };
    follow(&node.cluster_id, id(7, true));
    install(&mut worker, last).unwrap();
    if let Some(cause) = cause {
        let recovering = Recovering {
            cause,
            ..Recovering::EMPTY
        };
        let store = worker.store();
        store.begin_recovery(recovering, "", WallTime(1)).unwrap();
    }
    follow(&node.cluster_id, id(8, false));
    worker.expected_snapshot.1 = ancestry;
    install(&mut worker, Zxid::new(2, 1)).ok()?;
    node.cluster_id.adopt_leader_id();
    Some(node.cluster_id.id())
}

#[test]
fn a_member_follows_a_leader_that_has_just_been_migrated() {
    let last = Zxid::new(1, 5);
    assert_eq!(
        follow_migrated_leader(last, None, Ancestry::Unknown),
        Some(7)
    );
    let diverged = Ancestry::Diverged { after: Zxid::ZERO };
    assert_eq!(follow_migrated_leader(last, None, diverged), Some(8));
}

#[test]
fn data_that_may_be_another_clusters_is_kept_from_a_leader_with_another_id() {
    for (epoch, cause) in [
        (0, None),
        (1, Some(Cause::Outdated)),
        (1, Some(Cause::Copy)),
    ] {
        let last = Zxid::new(epoch, 5);
        assert_eq!(follow_migrated_leader(last, cause, Ancestry::Unknown), None);
    }
}

#[test]
fn files_that_the_server_must_keep_survive_any_number_of_snapshots_from_its_leader() {
    let purge = |is_configured| {
        Some(crate::cleanup::PurgePolicy {
            retain: 3,
            is_configured,
        })
    };
    for (purge, is_inherited, is_kept) in [
        (None, false, true),
        (purge(false), true, true),
        (purge(false), false, false),
        (purge(true), true, false),
    ] {
        let disk = SimDisk::new();
        let (node, mut worker) = start(&disk);
        worker.config.purge = purge;
        let dir = worker.dir.without_locks();
        let mut install = |counter, ancestry| {
            let zxid = Zxid::new(1, counter);
            worker.expected_snapshot.1 = ancestry;
            worker
                .install(LinkId(2), zxid, snapshot(&[]), &mut Stateless)
                .unwrap();
            // Without a log, the files would count as empty.
            disk.replace(&dir.logs.join(format!("log.{:x}", zxid.0)), Some(b""));
        };
        install(1, Ancestry::Contained);
        let inherited = is_inherited.then_some(Zxid::new(1, 1));
        node.cluster_id
            .meta()
            .change(|it| it.newest_inherited_file = inherited);
        install(2, Ancestry::Contained);
        (3..9).for_each(|counter| install(counter, Ancestry::Unknown));
        make_room(&disk, &dir, WallTime(i64::from(u32::MAX) * 1000));
        let has_first = disk
            .files()
            .into_iter()
            .any(|(it, _)| it.ends_with("snapshot.100000001"));
        assert_eq!(has_first, is_kept, "{purge:?}, {is_inherited}");
    }
}
