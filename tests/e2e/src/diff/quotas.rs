//! Requests about quotas, both valid and malformed.

use super::steps::Request;
use roo_testkit::random::Random;
use roo_testkit::wire;

/// Nodes with a quota, including nested ones, the root, and paths that only look like quotas.
const SUBJECTS: &[&str] = &[
    "/a", "/a", "/b", "/b", "/c", "/d", "/a/b", "/a/b/c", "/c/d", "", "X", "/a/ ",
];

const TEXTS: &[&str] = &[
    "count=3,bytes=20",
    "count=-1,bytes=-1=;byteHardLimit=8;countHardLimit=3",
    "countHardLimit=2",
    "bytes=5=;byteHardLimit=40",
    "count=0,bytes=0=;countHardLimit=0",
    "hello",
    "",
    ",",
    ";;",
    ",countHardLimit=2",
    "countHardLimit=2,,",
    "countHardLimit=2,;byteHardLimit=30",
    "byteHardLimit=30;,;countHardLimit=9",
    "byteHardLimit=30;;countHardLimit=2",
    "countHardLimit==2",
    "countHardLimit=+2",
    "countHardLimit=2=9",
    "countHardLimit= 2",
    "countHardLimit=99999999999999999999",
    "countHardLimit=",
    "=4,countHardLimit=3",
    "=",
    "\u{e9}=1,countHardLimit=3",
    "count=1,count=2",
    "countHardLimit=9,countHardLimit=2",
];

/// Valid counts, whatever they count.
const COUNTS: &[&str] = &[
    "count=0,bytes=0",
    "",
    "bytes=7",
    "count=-5,bytes=-7=;x=4",
    "count=2;bytes=3,y=1",
];

/// A random request about quotas.
pub(crate) fn request(random: &mut Random) -> Request {
    let top = format!("/zookeeper/quota{}", random.pick(SUBJECTS));
    let limits = format!("{top}/zookeeper_limits");
    let stats = format!("{top}/zookeeper_stats");
    let create = |path: &str, data: &[u8]| (1, wire::create(path, data, 0));
    let set = |path: &str, data: &[u8]| (5, wire::set(path, data));
    let delete = |path: &str| (2, wire::delete(path));
    let text = random.pick(TEXTS).as_bytes();
    match random.below(16) {
        0 | 1 => create(&top, b""),
        2..=4 => create(&limits, text),
        5 | 6 => create(&stats, random.pick(COUNTS).as_bytes()),
        7..=9 => set(&limits, text),
        // Data that isn't valid UTF-8 is also parsed.
        10 => set(&limits, b"\xff\xfe=1,countHardLimit=3"),
        11 => set(&stats, random.pick(COUNTS).as_bytes()),
        12 => delete(&limits),
        13 => delete(&stats),
        14 => delete(&top),
        _ => (4, wire::read(&stats)),
    }
}
