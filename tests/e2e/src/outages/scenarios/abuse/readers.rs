//! Clients that send requests without reading the replies.

use anyhow::{Context as _, Result, ensure};

use super::Context;
use roo_testkit::wire::{self, Client, ConnectRequest, Decoder, Frame, Reply, packet};

/// Clients that don't read; the server may buffer 16 MiB for each.
const DEAF: usize = 16;
/// Requests per client, each for a node of a million bytes.
const ASKED: i32 = 300;
const BIG: usize = 1_000_000;

/// Receives a packet, which must be the successful reply to `xid`.
fn expect_reply(client: &mut Client, xid: i32) -> Result<Frame> {
    let reply = client
        .receive()?
        .with_context(|| format!("the connection was closed before reply {xid}"))?;
    ensure!(
        Reply::read(&reply).is_ok_and(|reply| (reply.xid, reply.error) == (xid, 0)),
        "instead of reply {xid}: {:?}",
        reply.get(..16)
    );
    Ok(reply)
}

/// Clients that don't read their replies. The server must not create replies faster than they're
/// read.
pub(super) fn never_reading(context: &Context<'_>) -> Result<()> {
    let mut writer = Client::connect(context.address, &ConnectRequest::default())?;
    writer.create("/big", &vec![7; BIG])?;
    let get = wire::read("/big");
    let requests: Vec<u8> = (1..=ASKED).flat_map(|xid| packet(xid, 4, &get)).collect();
    let mut deaf = Vec::new();
    for _ in 0..DEAF {
        let mut client = Client::connect(context.address, &ConnectRequest::default())?;
        client.send_raw(&requests);
        deaf.push(client);
    }
    context.await_replies(300)?;
    // One of them reads after all, and must get all replies in order.
    if let Some(mut client) = deaf.pop() {
        for xid in 1..=ASKED {
            let reply = expect_reply(&mut client, xid)?;
            ensure!(reply.len() > BIG, "a reply of {} bytes", reply.len());
        }
    }
    Ok(())
}

const PIPELINED: i32 = 100_000;

/// One session sends all its requests before reading any reply; every third request is a write.
pub(super) fn pipelined(context: &Context<'_>) -> Result<()> {
    let mut client = Client::connect(context.address, &ConnectRequest::default())?;
    client.create("/pipelined", b"")?;
    let exists = wire::read("/pipelined");
    let mut requests = Vec::new();
    for xid in 1..=PIPELINED {
        let data = xid.to_be_bytes();
        let (op, body) = match xid % 3 {
            0 => (5, wire::set("/pipelined", &data)),
            _ => (3, exists.clone()),
        };
        requests.extend(packet(xid, op, &body));
    }
    client.send_raw(&requests);
    ensure!(!client.closed, "the server does not take all requests");
    let mut version = 0;
    for xid in 1..=PIPELINED {
        let reply = expect_reply(&mut client, xid)?;
        // Each request must see all earlier writes and no later one.
        version += i32::from(xid % 3 == 0);
        let seen = Decoder(reply.get(16 + 32..).unwrap_or_default()).int()?;
        ensure!(
            seen == version,
            "request {xid} sees version {seen}, not {version}"
        );
    }
    Ok(())
}
