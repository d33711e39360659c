//! Packets that are incomplete, have a wrong length, or arrive one byte at a time.

use anyhow::{Result, ensure};

use super::{Context, long_session};
use roo_testkit::wire::{self, Client, ConnectRequest, Encoder, op, packet};

/// Number of connections for each kind.
const EACH: usize = 500;

fn create_packet(xid: i32, path: &str) -> Vec<u8> {
    packet(xid, op::CREATE, &wire::create(path, b"data", 0))
}

fn sessions(context: &Context<'_>) -> Result<Vec<Client>> {
    (0..EACH)
        .map(|_| Client::connect(context.address, &long_session()))
        .collect()
}

/// Checks that the server closes the connection without sending anything else.
fn await_end(client: &mut Client, what: &str) -> Result<()> {
    let reply = client.receive()?;
    ensure!(reply.is_none(), "{what}: got {reply:?}");
    Ok(())
}

/// An incomplete handshake must time out; an incomplete request may be completed at any time.
pub(super) fn halves(context: &Context<'_>) -> Result<()> {
    let greeting = Encoder::new()
        .buffer(Some(&ConnectRequest::default().body()))
        .0;
    let (half_greeting, _) = greeting.split_at(greeting.len() / 2);
    let mut strangers = Vec::new();
    for output in [half_greeting, &[]] {
        for _ in 0..EACH {
            let mut stranger = Client::open(context.address)?;
            stranger.send_raw(output);
            strangers.push(stranger);
        }
    }
    let mut guests = sessions(context)?;
    let requests: Vec<Vec<u8>> = (0..EACH)
        .map(|index| create_packet(7, &format!("/half-{index}")))
        .collect();
    for (guest, request) in guests.iter_mut().zip(&requests) {
        guest.send_raw(request.get(..request.len() / 2).unwrap_or_default());
    }
    let mut leavers = sessions(context)?;
    for (leaver, request) in leavers.iter_mut().zip(&requests) {
        leaver.send_raw(request.get(..request.len() / 2).unwrap_or_default());
    }
    drop(leavers);
    context.await_replies(100)?;
    for stranger in &mut strangers {
        await_end(stranger, "half a handshake")?;
    }
    for (guest, request) in guests.iter_mut().zip(&requests) {
        guest.send_raw(request.get(request.len() / 2..).unwrap_or_default());
    }
    for guest in &mut guests {
        let reply = guest.reply_to(7)?;
        ensure!(reply.error == 0, "a request in two halves: {reply:?}");
    }
    Ok(())
}

/// Lengths of 2 GB and negative lengths, for packets and for fields in them.
pub(super) fn huge_lengths(context: &Context<'_>) -> Result<()> {
    for length in [i32::MAX, i32::MIN, -1, 1_048_576] {
        let mut lie = length.to_be_bytes().to_vec();
        lie.extend([0; 1024]);
        for _ in 0..EACH {
            let mut stranger = Client::open(context.address)?;
            stranger.send_raw(&lie);
            await_end(&mut stranger, "a handshake of a false length")?;
        }
        for mut guest in sessions(context)? {
            guest.send_raw(&lie);
            await_end(&mut guest, "a request of a false length")?;
        }
    }
    let huge = Encoder::new().int(i32::MAX).raw(&[0; 64]).0;
    let inside: &[(i32, Vec<u8>)] = &[
        (1, Encoder::new().text("/a").raw(&huge).0),
        (4, huge.clone()),
        (14, Encoder::new().int(1).flag(false).int(-1).raw(&huge).0),
        (101, Encoder::new().long(0).raw(&huge).0),
        (105, Encoder::new().long(0).int(0).raw(&huge).0),
    ];
    for (op, body) in inside {
        for mut guest in sessions(context)? {
            let reply = guest.call(9, *op, body);
            ensure!(
                guest.closed || reply.as_ref().is_ok_and(|reply| reply.error < 0),
                "a length inside of operation {op}: {reply:?}"
            );
        }
    }
    // Announce the longest allowed packet without sending it.
    let mut promises = sessions(context)?;
    let mut promise = 1_048_575_i32.to_be_bytes().to_vec();
    promise.extend([0; 4096]);
    for guest in &mut promises {
        guest.send_raw(&promise);
    }
    context.await_replies(100)
}

/// A handshake, a create and a getData, all sent one byte at a time.
pub(super) fn byte_by_byte(context: &Context<'_>) -> Result<()> {
    let mut clients = Vec::new();
    let mut scripts = Vec::new();
    for index in 0..EACH {
        clients.push(Client::open(context.address)?);
        let mut script = Encoder::new()
            .buffer(Some(&ConnectRequest::default().body()))
            .0;
        let path = format!("/byte-{index:03}");
        script.extend(create_packet(1, &path));
        script.extend(packet(2, 4, &wire::read(&path)));
        scripts.push(script);
    }
    let length = scripts.iter().map(Vec::len).max().unwrap_or(0);
    for at in 0..length {
        for (client, script) in clients.iter_mut().zip(&scripts) {
            client.send_raw(script.get(at..=at).unwrap_or_default());
        }
    }
    for client in &mut clients {
        client.await_session()?;
        ensure!(client.session != 0, "no session for single bytes");
        for xid in [1, 2] {
            let reply = client.reply_to(xid)?;
            ensure!(reply.error == 0, "single bytes: {reply:?}");
        }
    }
    Ok(())
}
