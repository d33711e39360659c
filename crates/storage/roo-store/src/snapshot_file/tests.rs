use proptest::prelude::*;

use super::*;
use crate::disk::simulated::{Crash, SimDisk};
use crate::file_name::list_snapshots;
use crate::testing::faults::content;
use crate::testing::{begin_snapshot, disk_with, read_snapshot as read};

const ALL: [Compression; 3] = [Compression::Plain, Compression::Gzip, Compression::Snappy];

const DIR: &str = "/d";

/// Begins the snapshot of zxid 1.
fn begin(disk: &SimDisk, body: &[u8], compression: Compression) -> SnapshotWriter {
    begin_snapshot(disk, Path::new(DIR), 1, body, compression).unwrap()
}

fn list(disk: &SimDisk) -> Vec<SnapshotFile> {
    list_snapshots(disk, Path::new(DIR)).unwrap()
}

fn write(body: &[u8], compression: Compression, trailer: Trailer) -> (SimDisk, SnapshotFile) {
    let disk = disk_with(&[DIR]);
    let file = begin(&disk, body, compression).finish(trailer).unwrap();
    assert_eq!(list(&disk), std::slice::from_ref(&file));
    (disk, file)
}

/// Creates a disk with a snapshot that contains `bytes`.
fn with_bytes(bytes: &[u8], compression: Compression) -> (SimDisk, SnapshotFile) {
    let disk = disk_with(&[DIR]);
    let path = Path::new(DIR).join(snapshot_name(Zxid(1), compression));
    disk.replace(&path, Some(bytes));
    let file = list(&disk).remove(0);
    (disk, file)
}

fn trailers() -> [Trailer; 4] {
    let digest = Some(SnapshotDigest {
        zxid: Zxid(0x53),
        version: 2,
        digest: 0x1d_e034_fe11,
    });
    let last_zxid = Some(Zxid(0x53));
    [
        Trailer::default(),
        Trailer {
            digest,
            last_zxid: None,
        },
        Trailer {
            digest: None,
            last_zxid,
        },
        Trailer { digest, last_zxid },
    ]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(24))]

    #[test]
    fn every_compression_and_trailer_round_trips(
        seed: u8, len in 0usize..100_000, compression in 0usize..3, trailer in 0usize..4,
    ) {
        let body: Vec<u8> = (0..=250).flat_map(|byte| [byte ^ seed; 7]).cycle().take(len).collect();
        let trailer = trailers()[trailer];
        let (disk, file) = write(&body, ALL[compression], trailer);
        prop_assert!(looks_complete(&disk, &file).unwrap());
        let (found, found_trailer) = read(&disk, &file, len).unwrap();
        prop_assert_eq!(found, body);
        prop_assert_eq!(found_trailer, trailer);
    }

    #[test]
    fn any_bytes_are_refused_without_a_panic(
        mut bytes in prop::collection::vec(any::<u8>(), 0..300), compression in 0usize..3,
        headed: bool, len in 0usize..100,
    ) {
        let compression = ALL[compression];
        if headed {
            let head: &[u8] = match compression {
                Compression::Plain => &HEADER,
                Compression::Gzip => &[0x1F, 0x8B, 8, 0, 0, 0, 0, 0, 0, 0xFF],
                Compression::Snappy => &SNAPPY_MAGIC,
            };
            bytes.splice(0..0, head.iter().copied());
        }
        let (disk, file) = with_bytes(&bytes, compression);
        looks_complete(&disk, &file).unwrap();
        prop_assert!(read(&disk, &file, len).is_err());
    }
}

#[test]
fn every_flipped_byte_and_every_cut_is_noticed() {
    let body: Vec<u8> = (0..200).collect();
    for (which, trailer) in trailers().into_iter().enumerate() {
        let (disk, file) = write(&body, Compression::Plain, trailer);
        let whole = content(&disk, &file.path).unwrap();
        let read = |bytes: &[u8]| {
            let (disk, file) = with_bytes(bytes, Compression::Plain);
            read(&disk, &file, body.len())
        };
        // The checksums also cover the header, most of which isn't checked otherwise.
        for at in 0..whole.len() {
            let mut bytes = whole.clone();
            bytes[at] ^= 0x40;
            assert!(read(&bytes).is_err(), "trailer {which}, byte {at}");
        }
        for len in 0..whole.len() {
            let found = read(&whole[..len]);
            // A file cut exactly after a checksum is valid: older writers wrote fewer sections.
            let older = found
                .as_ref()
                .is_ok_and(|(b, t)| *b == body && *t != trailer);
            assert!(found.is_err() || older, "trailer {which}, cut at {len}");
        }
        let longer = [&whole[..], &[0]].concat();
        assert!(read(&longer).is_err(), "trailer {which}, one more byte");
    }
}

#[test]
fn a_snapshot_that_is_given_up_leaves_nothing_behind() {
    let (disk, dir) = (disk_with(&[DIR]), Path::new(DIR));
    let writer = begin(&disk, b"half", Compression::Plain);
    assert_eq!(disk.list(dir).unwrap().len(), 1);
    drop(writer);
    assert_eq!(disk.list(dir).unwrap(), Vec::new());
}

#[test]
fn a_full_disk_leaves_the_older_snapshot_of_that_zxid() {
    let (disk, old) = write(b"old", Compression::Plain, Trailer::default());
    let writer = begin(&disk, b"new", Compression::Plain);
    disk.fail_from(disk.steps(), io::ErrorKind::StorageFull);
    assert!(writer.finish(Trailer::default()).is_err());
    let file = list(&disk).remove(0);
    assert_eq!(file, old);
    assert_eq!(read(&disk, &file, 3).unwrap().0, b"old");
}

#[test]
fn a_large_snapshot_is_synced_while_it_is_written() {
    let (disk, dir) = (disk_with(&[DIR]), Path::new(DIR));
    let mut writer = begin(&disk, b"", Compression::Plain);
    disk.sync_dir(dir).unwrap();
    let piece = vec![7; 1000];
    let mut written = 0;
    while written < 4 * SYNC_STEP.get() as u64 {
        writer.write(&piece).unwrap();
        written += piece.len() as u64;
    }
    let found = disk.after_crash(Crash::Lost).list(dir).unwrap();
    let durable: u64 = found.iter().map(|entry| entry.len).sum();
    assert!(
        written - durable <= SYNC_STEP.get() as u64 + 2 * BUFFER.get() as u64,
        "{durable} of {written} bytes would survive"
    );
}

#[test]
fn a_discarded_snapshot_leaves_a_received_one_with_the_same_zxid_alone() {
    let (disk, dir, plain) = (disk_with(&[DIR]), Path::new(DIR), Compression::Plain);
    let own = begin(&disk, b"", plain);
    let received =
        SnapshotWriter::create_received(Arc::new(disk.clone()), dir, Zxid(1), plain).unwrap();
    drop(own);
    let file = received.finish(Trailer::default()).unwrap();
    assert!(looks_complete(&disk, &file).unwrap());
}

#[test]
fn a_leaders_snapshot_is_not_synced_in_small_steps() {
    let (disk, dir) = (SimDisk::new(), Path::new("/d"));
    disk.create_dir_all(dir).unwrap();
    let before = disk.sequential_syncs();
    let mut writer =
        SnapshotWriter::create_received(Arc::new(disk.clone()), dir, Zxid(1), Compression::Plain)
            .unwrap();
    for _ in 0..4 {
        writer.write(&vec![1; 1 << 20]).unwrap();
    }
    writer.finish(Trailer::default()).unwrap();
    assert_eq!(disk.sequential_syncs() - before, 2);
}
