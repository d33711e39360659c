//! Compares the digests of trees that servers report.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use anyhow::{Result, ensure};
use roo_testkit::servers::four_letter_word;

/// Checks that all servers that have a digest for the same zxid agree on it, from zxid `since` on.
pub(crate) fn agree(servers: &[SocketAddr], since: i64) -> Result<()> {
    let mut known: BTreeMap<String, String> = BTreeMap::new();
    for server in servers {
        let response = four_letter_word(*server, "hash")?;
        let mut newest = None;
        for (zxid, digest) in response.lines().filter_map(|line| line.split_once(": ")) {
            let number = i64::from_str_radix(zxid, 16)?;
            newest = newest.max(Some(number));
            let first = known.entry(zxid.into()).or_insert_with(|| digest.into());
            ensure!(
                first == digest || number < since,
                "{server}: the digest of zxid {zxid} is {digest}, elsewhere {first}"
            );
        }
        // Old releases of Apache ZooKeeper have no digests.
        ensure!(
            newest.is_none_or(|it| it >= since),
            "{server} has no digest since zxid {since:x}"
        );
    }
    Ok(())
}
