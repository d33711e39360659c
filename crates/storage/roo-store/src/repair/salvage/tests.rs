use std::collections::BTreeSet;
use std::ops::Range;

use proptest::prelude::*;
use roo_proto::lineage::EpochStart;

use super::*;
use crate::disk::SECTOR;
use crate::disk::simulated::SimDisk;
use crate::encryption::tests::disks;
use crate::log::reader::{FileReader, LogReader};
use crate::log::record::{RECORD_HEADER_LEN, TXN_HEADER_LEN};
use crate::testing::faults::{content, crash_at_every_step, edit};
use crate::testing::server::{
    MAX_PAYLOAD, Server, ZxidLoader, path, settings, whole_history, zxids,
};
use crate::testing::{payload, record};

/// One server's disk.
#[derive(Clone)]
struct Member {
    id: ServerId,
    disk: SimDisk,
    /// The log and the bytes of each record.
    places: Vec<(PathBuf, Range<usize>)>,
}

/// Records whose data imitates the next record.
fn records(zxids: &[Zxid]) -> Vec<HistoryRecord> {
    let with_payload = |zxid: &Zxid| {
        let forged = record(zxid.next().0, b"forged").repeat(3 + zxid.counter() as usize);
        (*zxid, payload(zxid.0, &[b"B", &forged[..]].concat()))
    };
    zxids.iter().map(with_payload).collect()
}

fn start(disk: &Arc<dyn Disk>, id: ServerId) -> Result<Server, StoreError> {
    let mut settings = settings(Some(id));
    settings.date = "2027-01-15T080000Z".into();
    Server::start_with(disk, settings, ZxidLoader::default())
}

impl Member {
    /// Each server begins its logs at other records, and server 3 encrypts them.
    fn new(id: u8, history: &[HistoryRecord]) -> Self {
        let mut this = Self {
            id: ServerId(id.into()),
            disk: disks()[usize::from(id == 3)].clone(),
            places: Vec::new(),
        };
        let mut server = this.start();
        for (index, (zxid, payload)) in history.iter().enumerate() {
            if zxid.counter() == 1 {
                server.adopt(zxid.epoch()).unwrap();
            }
            if index % usize::from(6 + id) == 0 {
                server.store.roll().unwrap();
            }
            server.store.append(*zxid, payload);
            server.store.sync().unwrap();
        }
        server.store.close().unwrap();
        for log in list_logs(&this.disk, &path("")).unwrap() {
            let mut reader = FileReader::open(&this.disk, &log.path, MAX_PAYLOAD).unwrap();
            while let Some(begin) = reader.next_record().unwrap().map(|record| record.offset) {
                let [begin, end] = [begin, reader.offset()].map(|at| usize::try_from(at).unwrap());
                this.places.push((log.path.clone(), begin..end));
            }
        }
        this
    }

    fn start(&self) -> Server {
        start(&(Arc::new(self.disk.clone()) as _), self.id).unwrap()
    }

    /// Flips a bit in each of the records with these indexes.
    fn damaged(self, indexes: &[usize]) -> Self {
        for index in indexes {
            let (log, bytes) = &self.places[*index];
            self.disk.flip(log, bytes.start + 20, 1);
        }
        self
    }

    /// The records that a start finds.
    fn history(&self) -> Vec<HistoryRecord> {
        let disk = self.start().disk;
        let mut reader = LogReader::after(disk, &path(""), Zxid::ZERO, MAX_PAYLOAD).unwrap();
        let next = || {
            reader
                .next_record()
                .unwrap()
                .map(|it| (it.zxid, it.payload.to_vec()))
        };
        std::iter::from_fn(next).collect()
    }
}

struct Network<'a> {
    me: ServerId,
    sources: &'a BTreeMap<ServerId, (Arc<dyn Disk>, Arc<Source>)>,
}

impl Host for Network<'_> {
    fn peers(&self) -> Vec<ServerId> {
        self.sources
            .keys()
            .copied()
            .filter(|id| *id != self.me)
            .collect()
    }

    fn query(&self, peer: ServerId, query: Vec<u8>) -> Option<Vec<u8>> {
        let (disk, source) = &self.sources[&peer];
        source.answer(disk.as_ref(), &query)
    }

    fn may_lead(&self, _: ServerId) -> bool {
        true
    }

    fn follows_empty_tree(&self, record: &HistoryRecord) -> bool {
        !record.1.ends_with(b"another tree")
    }

    fn is_cancelled(&self) -> bool {
        false
    }
}

/// Runs rounds until a server installs a log, and returns that server's index.
fn run(servers: &[Server]) -> Result<Option<usize>, StoreError> {
    let begin = |it: &Server| {
        Salvage::new(
            Arc::clone(&it.disk),
            it.store.known_history().unwrap(),
            Arc::default(),
        )
    };
    let mut salvages: Vec<Salvage> = servers.iter().map(begin).collect();
    let source = |it: &Salvage| {
        (
            it.history.me,
            (Arc::clone(&it.disk), Arc::clone(&it.source)),
        )
    };
    let sources = &salvages.iter().map(source).collect();
    for index in (0..servers.len()).cycle().take(100) {
        let me = salvages[index].history.me;
        if salvages[index].round(&Network { me, sources })? {
            assert!(
                salvages
                    .remove(index)
                    .install(servers[index].store.known_history().as_ref())?
                    .is_some()
            );
            return Ok(Some(index));
        }
    }
    Ok(None)
}

/// The history of the server that has installed a log.
fn salvage(members: &[Member]) -> Option<Vec<HistoryRecord>> {
    let servers: Vec<Server> = members.iter().map(Member::start).collect();
    run(&servers).unwrap().map(|index| members[index].history())
}

fn pair(history: &[HistoryRecord], first: &[usize], second: &[usize]) -> [Member; 2] {
    [
        Member::new(1, history).damaged(first),
        Member::new(2, history).damaged(second),
    ]
}

proptest! {
    #[test]
    fn everything_before_the_first_record_without_a_copy_is_salvaged(
        faults in prop::collection::vec((0..3usize, 0..20usize, 0..2000usize, 0..4), 3..14),
    ) {
        let history = records(&whole_history());
        let members = [1, 2, 3].map(|id| Member::new(id, &history));
        let mut damaged = BTreeSet::new();
        for (server, index, at, kind) in faults {
            let Member { disk, places, .. } = &members[server];
            let (log, bytes) = &places[index];
            let at = bytes.start + at % if kind == 0 { RECORD_HEADER_LEN } else { bytes.len() };
            let sector = at - at % SECTOR;
            let mut hit = sector..sector + SECTOR;
            match kind {
                2 => disk.rewrite(log, |it| it.chunks_mut(SECTOR).nth(at / SECTOR).unwrap().fill(0)),
                3 => disk.rewrite(log, |it| it.chunks_mut(SECTOR).nth(at / SECTOR).unwrap().fill(7)),
                _ => {
                    disk.flip(log, at, 1);
                    hit = at..at + 1;
                }
            }
            if hit.start == 0 && disk.keys().is_some() {
                hit.end = usize::MAX;
            }
            for (index, (path, bytes)) in places.iter().enumerate() {
                if path == log && bytes.start < hit.end && hit.start < bytes.end {
                    damaged.insert((server, index));
                }
            }
        }
        let has_copy = |index: &usize| (0..3).any(|server| !damaged.contains(&(server, *index)));
        salvage(&members);
        let best = members.iter().map(Member::history).max_by_key(Vec::len).unwrap();
        prop_assert!(history.starts_with(&best));
        prop_assert!(best.len() >= (0..20).take_while(has_copy).count());
        prop_assert!(salvage(&members).is_none(), "a needless restart");
    }

    #[test]
    fn invalid_messages_cause_no_panic(bytes in prop::collection::vec(0..3u8, 0..20)) {
        let _ = Source::default().answer(&SimDisk::new(), &[b"salvage", &bytes[..]].concat());
    }
}

#[test]
fn a_length_that_points_at_an_imitated_record_is_ignored() {
    let history = records(&whole_history());
    let members = pair(&history, &[], &[3]);
    let (log, bytes) = &members[0].places[2];
    let len = u32::try_from(TXN_HEADER_LEN).unwrap().to_be_bytes();
    members[0]
        .disk
        .rewrite(log, |it| it[bytes.start + 8..][..4].copy_from_slice(&len));
    assert_eq!(salvage(&members), Some(history));
}

#[test]
fn records_after_an_unreadable_sector_are_salvaged() {
    let history = records(&whole_history());
    let members = pair(&history, &[], &[6]);
    let (log, bytes) = &members[0].places[2];
    members[0].disk.make_unreadable(log, bytes.start);
    assert_eq!(salvage(&members), Some(history));
}

#[test]
fn a_record_may_be_larger_than_an_answer() {
    let mut history = records(&zxids(1, 1..=4));
    history[1].1.resize(MAX_PAYLOAD, 1);
    assert_eq!(salvage(&pair(&history, &[1], &[2])), Some(history));
}

#[test]
fn nothing_is_installed_if_a_server_has_everything() {
    assert_eq!(salvage(&pair(&records(&whole_history()), &[4], &[])), None);
}

#[test]
fn truncated_records_are_left_out() {
    let history = records(&whole_history());
    let former_leader = Member::new(2, &records(&zxids(1, 1..=14)));
    let members = [Member::new(1, &history).damaged(&[9]), former_leader];
    assert_eq!(salvage(&members), Some(history));
}

#[test]
fn records_of_another_history_are_refused() {
    let history = records(&whole_history());
    let mut other = history[..15].to_vec();
    for (_, payload) in &mut other[10..] {
        payload[0] = 1;
    }
    for index in [10, 12, 14] {
        let members = [
            Member::new(1, &history).damaged(&[index]),
            Member::new(2, &other),
        ];
        assert_eq!(salvage(&members), None, "{index}");
    }
}

#[test]
fn tokens_distinguish_histories_without_a_common_record() {
    let history = records(&zxids(1, 1..=2));
    for other_token in [1, 2] {
        let members = pair(&history, &[0], &[1]);
        for (member, token) in members.iter().zip([1, other_token]) {
            let mut server = member.start();
            server.store.state.lineage.push(EpochStart {
                epoch: 1,
                token,
                predecessor: Zxid::ZERO,
                branch: None,
            });
            server.store.save().unwrap();
        }
        assert_eq!(salvage(&members).is_some(), other_token == 1);
    }
}

#[test]
fn a_lost_first_snapshot_is_only_replaced_if_it_was_empty() {
    for (ending, is_salvaged) in [("", true), ("another tree", false)] {
        let mut history = records(&whole_history());
        history[0].1.extend(ending.bytes());
        let members = pair(&history, &[3], &[5]);
        for member in &members {
            edit(&member.disk, "snapshot.0", |it| it[20] ^= 1);
        }
        assert_eq!(salvage(&members), is_salvaged.then_some(history));
    }
}

#[test]
fn the_longest_log_wins_if_the_durable_marks_are_old() {
    let history = records(&zxids(1, 1..=7));
    let members = [Member::new(1, &history), Member::new(2, &history[..6])];
    for member in &members {
        let mut server = member.start();
        server.store.state.durable_mark = Zxid::new(1, 1);
        server.store.save().unwrap();
    }
    let [one, two] = members;
    assert_eq!(
        salvage(&[one.damaged(&[1, 4]), two.damaged(&[2])]),
        Some(history)
    );
}

#[test]
fn files_from_an_earlier_recovery_are_ignored() {
    let history = records(&whole_history());
    let [one, two] = pair(&history, &[], &[3]);
    let old = PathBuf::from("/d/version-2.damaged-2027-01-14T080000Z");
    one.disk.create_dir_all(&old).unwrap();
    let log = content(&one.disk, &one.places[0].0);
    one.disk
        .replace(&old.join(log_name(history[0].0)), log.as_deref());
    assert_eq!(salvage(&[one.damaged(&[3]), two]), None);
}

#[test]
fn a_crash_at_any_step_loses_nothing() {
    let history = records(&whole_history());
    let [one, two] = pair(&history, &[2, 12], &[4, 17]);
    let work =
        |disk: &Arc<dyn Disk>, (): &mut ()| run(&[one.start(), start(disk, two.id)?]).map(drop);
    crash_at_every_step(&two.disk, work, |disk, (), is_done| {
        let mut members = [one.clone(), two.clone()];
        (members[0].disk, members[1].disk) = (one.disk.after_kill(), disk.clone());
        assert!(salvage(&members).is_none() || !is_done);
        assert!(members.iter().any(|member| member.history() == history));
    });
}
