//! Small requests that could use up the server's memory.

use std::time::Duration;

use anyhow::{Result, ensure};
use roo_testkit::wire::code::{BAD_ARGUMENTS, NO_NODE, SYSTEM_ERROR};
use roo_testkit::wire::{self, Client, Encoder, op, packet};

use super::{Context, long_session};

const BIG: usize = 1_000_000;

/// Sends a request and returns the reply's error code.
fn ask(client: &mut Client, op: i32, body: &[u8]) -> Result<i32> {
    Ok(client.call(1, op, body)?.error)
}

/// A multiRead that names a node of a million bytes thousands of times.
pub(super) fn multi_read(context: &Context<'_>) -> Result<()> {
    const TIMES: usize = 8_000;
    let mut client = Client::connect(context.address, &long_session())?;
    client.create("/big", &vec![7; BIG])?;
    let body = wire::multi(&vec![(op::GET_DATA, wire::read("/big")); TIMES]);
    let refused = ask(&mut client, 22, &body)?;
    ensure!(refused == BAD_ARGUMENTS, "{refused:?}");
    context.await_replies(50)
}

/// A create whose ACL contains the scheme `auth` thousands of times.
pub(super) fn auth_entries(context: &Context<'_>) -> Result<()> {
    const IDENTITIES: usize = 1_400;
    const ENTRIES: i32 = 50_000;
    let mut client = Client::connect(context.address, &long_session())?;
    for number in 0..IDENTITIES {
        let proof = Encoder::new().int(0).text("digest");
        let proof = proof.text(&format!("{number}:")).0;
        client.send(-4, 100, &proof)?;
        client.receive_until(-4)?;
    }
    let mut body = Encoder::new().text("/a").buffer(None).int(ENTRIES);
    for perms in 0..ENTRIES {
        body = body.int(perms).text("auth").text("");
    }
    let refused = ask(&mut client, 1, &body.int(0).0)?;
    ensure!(refused == BAD_ARGUMENTS, "{refused:?}");
    context.await_replies(50)
}

/// Clients that send SASL packets and never read the replies.
pub(super) fn deaf_sasl(context: &Context<'_>) -> Result<()> {
    const CLIENTS: usize = 4;
    const BYTES: usize = 96 << 20;
    let one = packet(1, 102, &Encoder::new().buffer(Some(&[])).0);
    let many = one.repeat((1 << 20) / one.len());
    let mut clients = Vec::new();
    for _ in 0..CLIENTS {
        let mut client = Client::connect(context.address, &long_session())?;
        let mut sent = 0;
        while sent < BYTES && client.send_if_taken(&many, Duration::from_secs(1))? {
            sent += many.len();
        }
        clients.push(client);
    }
    context.await_replies(50)
}

/// Watches on paths of a million bytes.
pub(super) fn long_watches(context: &Context<'_>) -> Result<()> {
    const WATCHES: usize = 1_000;
    let mut client = Client::connect(context.address, &long_session())?;
    let (mut set, mut refused) = (0, 0);
    for number in 0..WATCHES {
        let path = format!("/{number:07}{}", "x".repeat(BIG));
        match ask(&mut client, 3, &wire::read_and_watch(&path))? {
            NO_NODE => set += 1,
            SYSTEM_ERROR => refused += 1,
            other => anyhow::bail!("watch {number}: {other:?}"),
        }
    }
    ensure!(set > 10 && refused > 0, "{set} set, {refused} refused");
    Ok(())
}

/// Creates nodes until the server refuses them for lack of memory.
pub(super) fn full_tree(context: &Context<'_>) -> Result<()> {
    let mut client = Client::connect(context.address, &long_session())?;
    let data = vec![7; BIG];
    let node = |number: usize| wire::create(&format!("/n{number}"), &data, 0);
    let mut made = 0;
    let refused = loop {
        match ask(&mut client, 1, &node(made))? {
            0 if made < 2_000 => made += 1,
            other => break other,
        }
    };
    ensure!(refused == SYSTEM_ERROR, "{made} nodes, then {refused:?}");
    for number in 0..2 {
        let delete = wire::delete(&format!("/n{number}"));
        ensure!(ask(&mut client, 2, &delete)? == 0, "cannot delete");
    }
    let again = ask(&mut client, 1, &node(made))?;
    ensure!(again == 0, "no room after a deletion: {again:?}");
    Ok(())
}
