//! Small requests that are expensive for the server, and slow writes. Other clients must not be
//! delayed.

use anyhow::{Context as _, Result, ensure};

use super::{Context, long_session};
use roo_testkit::wire::{self, Client, Encoder, Reply, code, op, packet};

/// Nodes, or ephemeral nodes, in a large tree.
pub(super) const MANY: usize = 200_000;
/// Operations in each multi that creates them.
const BATCH: usize = 1_000;
/// Requests per burst.
const BURST: i32 = 2_500;
/// Requests per burst if each one searches all ephemeral nodes of a session.
const SEARCHES: i32 = 250;

/// The body of a create request with an encoded ACL.
fn create_with(path: &str, acl: &Encoder) -> Vec<u8> {
    let body = Encoder::new().text(path).buffer(Some(b""));
    body.raw(&acl.0).int(0).0
}

/// Creates `count` nodes below `parent`, many per request.
pub(super) fn fill(client: &mut Client, parent: &str, count: usize, flags: i32) -> Result<()> {
    for from in (0..count).step_by(BATCH) {
        let create = |number| wire::create(&format!("{parent}/{number:07}"), b"", flags);
        let numbers = from..count.min(from + BATCH);
        let creates: Vec<_> = numbers.map(|it| (op::CREATE, create(it))).collect();
        let done = client.call(1, op::MULTI, &wire::multi(&creates))?;
        ensure!(done.error == 0, "cannot fill {parent}: {}", done.error);
    }
    Ok(())
}

/// Sends a request many times without waiting; every reply must have the expected error code.
fn burst(client: &mut Client, times: i32, op: i32, body: &[u8], expected: i32) -> Result<()> {
    let requests: Vec<u8> = (1..=times).flat_map(|xid| packet(xid, op, body)).collect();
    client.send_raw(&requests);
    for xid in 1..=times {
        let reply = client.receive()?;
        let reply = reply.with_context(|| format!("closed before reply {xid}"))?;
        let error = Reply::read(&reply)?.error;
        ensure!(error == expected, "reply {xid}: {reply:?}");
    }
    Ok(())
}

/// Repeated getAllChildrenNumber requests for a large tree.
pub(super) fn counting(context: &Context<'_>) -> Result<()> {
    let mut client = Client::connect(context.address, &long_session())?;
    client.create("/many", b"")?;
    fill(&mut client, "/many", MANY, 0)?;
    burst(&mut client, BURST, 104, &Encoder::new().text("/many").0, 0)?;
    for _ in 0..5 {
        client.call(1, op::GET_CHILDREN, &wire::read("/many"))?;
    }
    Ok(())
}

/// getEphemerals for a session with many ephemeral nodes and a prefix that matches none; then
/// another session with ephemeral nodes is closed.
pub(super) fn ephemerals(context: &Context<'_>) -> Result<()> {
    // The end of a session is one transaction, so everybody waits for it. With all `MANY` nodes,
    // a debug build needs about as long as other clients may wait.
    const ENDED: usize = MANY / 4;
    let mut client = Client::connect(context.address, &long_session())?;
    client.create("/sessions", b"")?;
    fill(&mut client, "/sessions", MANY, 1)?;
    burst(
        &mut client,
        SEARCHES,
        103,
        &Encoder::new().text("/sessions/x").0,
        0,
    )?;
    let mut other = Client::connect(context.address, &long_session())?;
    other.create("/ending", b"")?;
    fill(&mut other, "/ending", ENDED, 1)?;
    other.call(1, -11, &[])?;
    Ok(())
}

/// A node with many ACL entries, accessed by a connection with many identities.
pub(super) fn long_acls(context: &Context<'_>) -> Result<()> {
    const IDENTITIES: i32 = 500;
    const ENTRIES: usize = 10_000;
    const DIFFERENT: usize = 35_000;
    let mut client = Client::connect(context.address, &long_session())?;
    for number in 0..IDENTITIES {
        let proof = Encoder::new().int(0).text("digest");
        let proof = proof.text(&format!("user{number}:x")).0;
        client.call(-4, 100, &proof)?;
    }
    let mut acl = Encoder::new().int(i32::try_from(ENTRIES)?);
    for number in 0..ENTRIES {
        acl = acl.int(31).text("digest").text(&format!("other{number}:x"));
    }
    client.call(1, op::CREATE, &create_with("/guarded", &acl))?;
    let exists = wire::read("/guarded");
    burst(&mut client, BURST, 3, &exists, code::NO_AUTH)?;
    let mut acl = Encoder::new().int(i32::try_from(DIFFERENT)?);
    for number in 0..DIFFERENT {
        let address = format!("10.{}.{}.1", number / 256, number % 256);
        acl = acl.int(1).text("ip").text(&address);
    }
    let made = client.call(1, op::CREATE, &create_with("/long", &acl))?;
    ensure!(made.error == 0, "{DIFFERENT} entries: {}", made.error);
    Ok(())
}

/// A long text in the data of a quota, and creates that must update this quota.
pub(super) fn quota_text(context: &Context<'_>) -> Result<()> {
    const CREATES: i32 = 200;
    let mut client = Client::connect(context.address, &long_session())?;
    client.create("/counted", b"")?;
    let quota = "/zookeeper/quota/counted";
    client.create(quota, b"")?;
    client.create(&format!("{quota}/zookeeper_limits"), b"count=9")?;
    let stats = format!("{quota}/zookeeper_stats");
    client.create(&stats, b"count=0,bytes=0")?;
    let text: String = (0..60_000).map(|n| format!("k{n:07}=1,")).collect();
    client.call(1, op::SET_DATA, &wire::set(&stats, text.as_bytes()))?;
    let creates: Vec<u8> = (1..=CREATES)
        .flat_map(|xid| packet(xid, 1, &wire::create(&format!("/counted/{xid}"), b"", 0)))
        .collect();
    client.send_raw(&creates);
    client.receive_until(CREATES)?;
    Ok(())
}
