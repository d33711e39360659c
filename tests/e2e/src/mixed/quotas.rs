//! Quotas, with and without enforced limits, for writes through each server. The counts must be the
//! same on all servers, which the end of every scenario checks.

use anyhow::{Result, ensure};
use roo_testkit::wire::code::OK;
use roo_testkit::wire::{self, op};

use crate::scenario::Ensemble;

/// Additional lines of every zoo.cfg.
pub(super) const LINES: &[&str] = &["enforceQuota=true"];

const QUOTA_EXCEEDED: i32 = -125;

/// A quota, and the answers to creating a second child and to writing ten bytes.
const QUOTAS: &[(&str, &str, i32, i32)] = &[
    ("soft", "count=2,bytes=5", OK, OK),
    (
        "nodes",
        "count=-1,bytes=-1=;byteHardLimit=-1;countHardLimit=2",
        QUOTA_EXCEEDED,
        OK,
    ),
    (
        "bytes",
        "count=-1,bytes=-1=;byteHardLimit=5;countHardLimit=-1",
        OK,
        QUOTA_EXCEEDED,
    ),
];

/// Limits that Apache's servers don't know. Only the one for ephemeral nodes matters here.
const OWN_LIMITS: &str = "count=-1,bytes=-1=;bytesPerSecond=1000000000;enforce.ephemerals=1;\
                          ephemerals=1;requestsPerSecond=1000000;watches=1000";

pub(super) fn scenario(ensemble: &mut Ensemble) -> Result<()> {
    ensemble.under_each_leader("quotas for writes through", |ensemble, leader, server| {
        for (name, limits, second, long) in QUOTAS {
            let name = format!("{name}-{leader}-{server}");
            limit(ensemble, server, &name, limits, (*second, *long))?;
        }
        let name = format!("ephemerals-{leader}-{server}");
        let second = if ensemble.cluster[leader].is_ours() {
            QUOTA_EXCEEDED
        } else {
            OK
        };
        limit_ephemerals(ensemble, server, &name, second)
    })
}

/// An Apache leader ignores the limit, and our servers then accept what it has decided.
fn limit_ephemerals(ensemble: &Ensemble, server: usize, name: &str, second: i32) -> Result<()> {
    let (top, quota) = (format!("/{name}"), format!("/zookeeper/quota/{name}"));
    let mut session = ensemble.open(server)?;
    session.create(&top, b"")?;
    session.create(&quota, b"")?;
    let limits = format!("{quota}/zookeeper_limits");
    session.create(&limits, OWN_LIMITS.as_bytes())?;
    session.create(&format!("{quota}/zookeeper_stats"), b"count=0,bytes=0")?;
    for (child, code) in [("first", OK), ("second", second)] {
        let create = wire::create(&format!("{top}/{child}"), b"", 1);
        session.expect(child, op::CREATE, &create, code)?;
    }
    let kept = session.get(&limits)?;
    ensure!(kept == OWN_LIMITS.as_bytes(), "the limits have changed");
    session.close()
}

fn limit(
    ensemble: &Ensemble,
    server: usize,
    name: &str,
    limits: &str,
    (second, long): (i32, i32),
) -> Result<()> {
    let top = format!("/{name}");
    let quota = format!("/zookeeper/quota/{name}");
    let mut session = ensemble.open(server)?;
    session.create(&top, b"")?;
    session.create(&quota, b"")?;
    session.create(&format!("{quota}/zookeeper_limits"), limits.as_bytes())?;
    session.create(&format!("{quota}/zookeeper_stats"), b"count=1,bytes=0")?;
    session.create(&format!("{top}/first"), b"")?;
    let create = wire::create(&format!("{top}/second"), b"", 0);
    session.expect("create", op::CREATE, &create, second)?;
    let set = wire::set(&top, b"0123456789");
    session.expect("setData", op::SET_DATA, &set, long)?;
    session.close()?;
    let nodes = 2 + i32::from(second == OK);
    let bytes = if long == OK { 10 } else { 0 };
    let expected = format!("count={nodes},bytes={bytes}");
    for other in ensemble.servers() {
        let mut session = ensemble.open(other)?;
        session.sync()?;
        let counted = session.get(&format!("{quota}/zookeeper_stats"))?;
        ensure!(
            counted.starts_with(expected.as_bytes()),
            "{} counts {:?} instead of {expected:?}",
            ensemble.name(other),
            String::from_utf8_lossy(&counted)
        );
        session.close()?;
    }
    Ok(())
}
