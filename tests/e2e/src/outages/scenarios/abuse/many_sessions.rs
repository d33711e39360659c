//! Thousands of concurrent sessions, idle or with watches.

use std::net::SocketAddr;

use anyhow::{Context as _, Result, ensure};

use super::{Context, long_session};
use roo_testkit::wire::{self, Client, ConnectRequest, Decoder, Encoder, op, packet};

/// Concurrent handshakes: enough to share syncs, and few enough for the listen backlog.
const WAVE: usize = 500;

/// The xid of watch events.
const EVENT: i32 = -1;

/// Opens `size` sessions.
fn sessions(address: SocketAddr, size: usize) -> Result<Vec<Client>> {
    let hello = long_session();
    let mut all = Vec::with_capacity(size);
    while all.len() < size {
        let mut wave = Vec::new();
        for _ in 0..WAVE.min(size - all.len()) {
            let mut client = Client::open(address)
                .with_context(|| format!("connection {}", all.len() + wave.len()))?;
            client.send_connect(&hello)?;
            wave.push(client);
        }
        for client in &mut wave {
            client.await_session()?;
            ensure!(
                client.session != 0,
                "no session for connection {}",
                all.len()
            );
        }
        all.append(&mut wave);
    }
    Ok(all)
}

/// Sends the same request on every connection, then waits for all replies.
fn all_ask(sessions: &mut [Client], op: i32, body: &[u8], reply_xid: i32) -> Result<()> {
    for client in sessions.iter_mut() {
        client.send(reply_xid, op, body)?;
    }
    await_frames(sessions, reply_xid, 1)
}

/// Waits for `count` packets with this xid on every connection; any other packet is an error.
fn await_frames(sessions: &mut [Client], xid: i32, count: usize) -> Result<()> {
    for (index, client) in sessions.iter_mut().enumerate() {
        for _ in 0..count {
            let frame = client
                .receive()?
                .with_context(|| format!("connection {index} was closed"))?;
            ensure!(
                Decoder(&frame).int()? == xid,
                "connection {index} got {frame:?} instead of a packet with xid {xid}"
            );
        }
    }
    Ok(())
}

/// Idle sessions must still exist when they send a ping, and closing them must free everything.
pub(super) fn idle(context: &Context<'_>) -> Result<()> {
    let before = context.metric("srvr", "Connections:")?;
    let mut sessions = sessions(context.address, context.connections)?;
    context.await_replies(200)?;
    all_ask(&mut sessions, 11, &[], -2)?;
    drop(sessions);
    // The clients of the measurement stay.
    context.await_metric("srvr", "Connections:", |left| left <= before + 2)
}

/// Every session sets a data watch and a child watch on the same node, which then changes.
pub(super) fn one_node_watched(context: &Context<'_>) -> Result<()> {
    let mut writer = Client::connect(context.address, &ConnectRequest::default())?;
    writer.create("/one", b"")?;
    let mut sessions = sessions(context.address, context.connections)?;
    let watch = wire::read_and_watch("/one");
    all_ask(&mut sessions, 4, &watch, 1)?;
    all_ask(&mut sessions, 8, &watch, 2)?;
    let watches = 2 * context.connections as u64;
    context.await_metric("mntr", "zk_watch_count", |count| count == watches)?;
    writer.call(1, op::SET_DATA, &wire::set("/one", b"new"))?;
    await_frames(&mut sessions, EVENT, 1)?;
    writer.create("/one/child", b"")?;
    await_frames(&mut sessions, EVENT, 1)?;
    context.await_metric("mntr", "zk_watch_count", |count| count == 0)
}

const WATCHERS: usize = 100;
const PATHS: usize = 1_000;

/// 100 sessions watch the same 1,000 nodes, which then all change.
pub(super) fn many_nodes_watched(context: &Context<'_>) -> Result<()> {
    let mut writer = Client::connect(context.address, &ConnectRequest::default())?;
    let paths: Vec<String> = (0..PATHS)
        .map(|index| format!("/watched-{index}"))
        .collect();
    for path in &paths {
        writer.create(path, b"")?;
    }
    let mut sessions = sessions(context.address, WATCHERS)?;
    let exists: Vec<u8> = paths
        .iter()
        .flat_map(|path| packet(1, 3, &wire::read_and_watch(path)))
        .collect();
    for client in &mut sessions {
        client.send_raw(&exists);
        await_frames(std::slice::from_mut(client), 1, PATHS)?;
    }
    let watches = (WATCHERS * PATHS) as u64;
    context.await_metric("mntr", "zk_watch_count", |count| count == watches)?;
    let sets: Vec<u8> = paths
        .iter()
        .flat_map(|path| packet(1, 5, &Encoder::new().text(path).buffer(None).int(-1).0))
        .collect();
    writer.send_raw(&sets);
    await_frames(std::slice::from_mut(&mut writer), 1, PATHS)?;
    await_frames(&mut sessions, EVENT, PATHS)?;
    context.await_metric("mntr", "zk_watch_count", |count| count == 0)
}
