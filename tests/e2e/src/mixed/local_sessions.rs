//! Local sessions, which only their server knows, through each server.

use anyhow::{Result, ensure};
use roo_testkit::servers::four_letter_word;
use roo_testkit::wire::code::OK;
use roo_testkit::wire::{self, Client, ConnectRequest, op};

use super::fixture::Fixture;

type Variant = (&'static [&'static str], fn(&mut Fixture) -> Result<()>);

/// Additional lines of every zoo.cfg, and what happens then.
pub(super) const VARIANTS: [Variant; 2] = [
    (&["localSessionsEnabled=true"], stay_local),
    (
        &[
            "localSessionsEnabled=true",
            "localSessionsUpgradingEnabled=true",
        ],
        become_global,
    ),
];

const ON_LOCAL_SESSION: i32 = -120;

fn stay_local(fixture: &mut Fixture) -> Result<()> {
    fixture.under_each_leader("a local session on", |fixture, leader, server| {
        let path = format!("/local-{leader}-{server}");
        let mut client = write_locally(fixture, server, &path)?;
        let create = wire::create(&format!("{path}/ephemeral"), b"", wire::EPHEMERAL);
        expect(&mut client, op::CREATE, &create, ON_LOCAL_SESSION)?;
        expect(&mut client, op::CLOSE_SESSION, &[], OK)
    })
}

fn become_global(fixture: &mut Fixture) -> Result<()> {
    let what = "a local session becomes global on";
    fixture.under_each_leader(what, |fixture, leader, server| {
        let path = format!("/global-{leader}-{server}");
        let mut client = write_locally(fixture, server, &path)?;
        let ephemeral = format!("{path}/ephemeral");
        let create = wire::create(&ephemeral, b"", wire::EPHEMERAL);
        expect(&mut client, op::CREATE, &create, OK)?;
        fixture.await_node(&ephemeral, true)?;
        let set = wire::set(&ephemeral, b"moved");
        for other in fixture.servers() {
            let name = fixture.name(other);
            ensure!(knows(fixture, other, &client)?, "{name} lacks the session");
            client = Client::connect(fixture.cluster[other].address(), &client.resumption())?;
            ensure!(client.session != 0, "{name} refuses the session");
            expect(&mut client, op::SET_DATA, &set, OK)?;
        }
        expect(&mut client, op::CLOSE_SESSION, &[], OK)?;
        fixture.await_node(&ephemeral, false)
    })
}

/// Opens a session and writes. No other server may know the session.
fn write_locally(fixture: &Fixture, server: usize, path: &str) -> Result<Client> {
    let mut client = Client::connect(
        fixture.cluster[server].address(),
        &ConnectRequest::default(),
    )?;
    expect(&mut client, op::CREATE, &wire::create(path, b"", 0), OK)?;
    expect(&mut client, op::SET_DATA, &wire::set(path, b"changed"), OK)?;
    for other in fixture.servers().filter(|other| *other != server) {
        let name = fixture.name(other);
        ensure!(!knows(fixture, other, &client)?, "{name} knows the session");
        let moved = Client::connect(fixture.cluster[other].address(), &client.resumption())?;
        ensure!(moved.session == 0, "{name} takes over the session");
    }
    Ok(client)
}

/// Whether a server lists a client's session.
fn knows(fixture: &Fixture, server: usize, client: &Client) -> Result<bool> {
    let dump = four_letter_word(fixture.cluster[server].address(), "dump")?;
    Ok(dump.contains(&format!("{:#x}", client.session)))
}

fn expect(client: &mut Client, op: i32, body: &[u8], error: i32) -> Result<()> {
    let reply = client.call(1, op, body)?;
    ensure!(
        reply.error == error,
        "operation {op} is answered with {} instead of {error}",
        reply.error
    );
    Ok(())
}
