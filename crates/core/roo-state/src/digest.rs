//! The tree's digest, compatible with Apache ZooKeeper: the wrapping sum of a CRC-32 of each node's
//! path, data and stat. Java: `DigestCalculator`, `AdHash`.

use crc32fast::Hasher;
use roo_proto::path;
use roo_proto::stat::StatPersisted;

/// The CRC of a node's path and data, which is the first part of [`node_digest`]. The root's path
/// is "".
pub(crate) fn content_crc(path: &str, data: Option<&[u8]>) -> u32 {
    let mut hasher = Hasher::new();
    if path != "/" {
        hasher.update(path.as_bytes());
    }
    hasher.update(data.unwrap_or_default());
    hasher.finalize()
}

/// The digest of a node with this [`content_crc`] and stat.
pub(crate) fn node_digest(content_crc: u32, stat: &StatPersisted) -> u32 {
    let mut hasher = Hasher::new_with_initial(content_crc);
    hasher.update(words(stat).as_flattened());
    hasher.finalize()
}

/// The digest of a node with this path, data and stat. The root's path is "".
pub(crate) fn of_node(path: &str, data: Option<&[u8]>, stat: &StatPersisted) -> u32 {
    // The CRC of a few hundred bytes in one piece takes half as long as that of its parts.
    let mut buffer = [0; 384];
    let words = words(stat);
    let parts = [
        path.as_bytes(),
        data.unwrap_or_default(),
        words.as_flattened(),
    ];
    let mut len = 0;
    for part in parts {
        let Some(target) = buffer.get_mut(len..len + part.len()) else {
            return node_digest(content_crc(path, data), stat);
        };
        target.copy_from_slice(part);
        len += part.len();
    }
    crc32fast::hash(buffer.get(..len).unwrap_or_default())
}

/// The digest of a node after only its stat has changed from `old` to `new`. `before` is its old
/// digest.
///
/// A CRC is linear: the CRCs of two inputs with the same length differ by the CRC of their
/// difference, whatever comes before them. So path and data needn't be hashed again, which saves
/// half of the work of updating a parent when a child is created or deleted.
pub(crate) fn after_stat_change(before: u32, old: &StatPersisted, new: &StatPersisted) -> u32 {
    // Pad the 60 bytes of a stat to 64, which are faster to hash. Leading zeros don't affect the
    // result.
    let mut difference = [[0; 4]; WORDS + 1];
    let (old, new) = (words(old), words(new));
    for (word, (old, new)) in difference.iter_mut().skip(1).zip(old.iter().zip(&new)) {
        *word = (u32::from_ne_bytes(*old) ^ u32::from_ne_bytes(*new)).to_ne_bytes();
    }
    before ^ crc32fast::hash(difference.as_flattened()) ^ CRC_OF_ZEROS
}

/// The number of 4-byte words in a stat.
const WORDS: usize = 15;

/// The CRC of 64 zero bytes.
const CRC_OF_ZEROS: u32 = 0x758d_6336;

/// The words of a stat, as they are hashed. Filling an array of a fixed size without a loop is
/// faster: hashing byte by byte took a fifth of all instructions of a setData.
fn words(stat: &StatPersisted) -> [[u8; 4]; WORDS] {
    let [czxid, mzxid] = [halves(stat.czxid), halves(stat.mzxid)];
    let [pzxid, ctime] = [halves(stat.pzxid), halves(stat.ctime)];
    let [mtime, owner] = [halves(stat.mtime), halves(stat.ephemeral_owner)];
    [
        czxid[0],
        czxid[1],
        mzxid[0],
        mzxid[1],
        pzxid[0],
        pzxid[1],
        ctime[0],
        ctime[1],
        mtime[0],
        mtime[1],
        stat.version.to_be_bytes(),
        stat.cversion.to_be_bytes(),
        stat.aversion.to_be_bytes(),
        owner[0],
        owner[1],
    ]
}

#[allow(clippy::cast_possible_truncation)] // Both halves are kept.
const fn halves(number: i64) -> [[u8; 4]; 2] {
    [
        ((number >> 32) as u32).to_be_bytes(),
        (number as u32).to_be_bytes(),
    ]
}

/// A hash of when a node and its list of children last changed; 0 if they never have. Unlike the
/// digest, it may be shown to any client, because it doesn't help to guess the node's data.
pub(crate) const fn stat_hash(stat: &StatPersisted) -> u64 {
    const ODD: i64 = 0x2545_F491_4F6C_DD1D;
    let hash = stat.mzxid.wrapping_mul(ODD).rotate_left(32) ^ stat.pzxid;
    let hash = hash.wrapping_mul(ODD).rotate_left(32) ^ stat.mtime;
    hash.wrapping_mul(ODD).cast_unsigned()
}

/// Whether a node is part of the digest. Nodes below `/zookeeper` aren't.
pub(crate) fn includes_path(path: &str) -> bool {
    path == path::ZOOKEEPER || !path::is_under(path, path::ZOOKEEPER)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_digest_of_an_empty_tree_is_apaches() {
        let stat = StatPersisted::default();
        let root = node_digest(content_crc("/", Some(&[])), &stat);
        let zookeeper = node_digest(content_crc("/zookeeper", Some(&[])), &stat);
        assert_eq!((root, zookeeper), (68_323_592, 1_303_661_912));
    }

    #[test]
    fn a_change_of_a_stat_gives_the_digest_of_the_new_one() {
        let old = StatPersisted {
            czxid: 0x1_0000_0003,
            mzxid: 7,
            ctime: 1_700_000_000_000,
            mtime: 9,
            ephemeral_owner: -5,
            ..StatPersisted::default()
        };
        let changes: [fn(&mut StatPersisted); 6] = [
            |_| {},
            |stat| stat.czxid = -1,
            |stat| stat.version = 1,
            |stat| stat.ephemeral_owner = i64::MAX,
            |stat| (stat.cversion, stat.pzxid) = (i32::MIN, 0x7fff_0000_1234),
            |stat| *stat = StatPersisted::default(),
        ];
        for (number, change) in changes.into_iter().enumerate() {
            for content in [0, content_crc("/a/b", Some(b"data")), u32::MAX] {
                let mut new = old;
                change(&mut new);
                let expected = node_digest(content, &new);
                let restated = after_stat_change(node_digest(content, &old), &old, &new);
                assert_eq!(restated, expected, "change {number}");
            }
        }
    }

    #[test]
    fn nodes_below_zookeeper_do_not_count() {
        assert!(includes_path("/") && includes_path("/zookeeper") && includes_path("/zookeepers"));
        assert!(!includes_path("/zookeeper/quota") && !includes_path("/zookeeper/config"));
    }
}
