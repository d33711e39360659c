//! Local sessions, which only their server knows, through each server.

use anyhow::{Result, ensure};
use roo_testkit::servers::four_letter_word;
use roo_testkit::wire::code::OK;
use roo_testkit::wire::{self, Client, ConnectRequest, op};

use crate::scenario::Ensemble;

type Variant = (&'static [&'static str], fn(&mut Ensemble) -> Result<()>);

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

fn stay_local(ensemble: &mut Ensemble) -> Result<()> {
    ensemble.under_each_leader("a local session on", |ensemble, leader, server| {
        let path = format!("/local-{leader}-{server}");
        let mut client = write_locally(ensemble, server, &path)?;
        let create = wire::create(&format!("{path}/ephemeral"), b"", wire::EPHEMERAL);
        expect(&mut client, op::CREATE, &create, ON_LOCAL_SESSION)?;
        expect(&mut client, op::CLOSE_SESSION, &[], OK)
    })
}

fn become_global(ensemble: &mut Ensemble) -> Result<()> {
    let what = "a local session becomes global on";
    ensemble.under_each_leader(what, |ensemble, leader, server| {
        let path = format!("/global-{leader}-{server}");
        let mut client = write_locally(ensemble, server, &path)?;
        let ephemeral = format!("{path}/ephemeral");
        let create = wire::create(&ephemeral, b"", wire::EPHEMERAL);
        expect(&mut client, op::CREATE, &create, OK)?;
        ensemble.await_node(&ephemeral, true)?;
        let set = wire::set(&ephemeral, b"moved");
        for other in ensemble.servers() {
            let name = ensemble.name(other);
            ensure!(knows(ensemble, other, &client)?, "{name} lacks the session");
            client = Client::connect(ensemble.cluster[other].address(), &client.resumption())?;
            ensure!(client.session != 0, "{name} refuses the session");
            expect(&mut client, op::SET_DATA, &set, OK)?;
        }
        expect(&mut client, op::CLOSE_SESSION, &[], OK)?;
        ensemble.await_node(&ephemeral, false)
    })
}

/// Opens a session and writes. No other server may know the session.
fn write_locally(ensemble: &Ensemble, server: usize, path: &str) -> Result<Client> {
    let mut client = Client::connect(
        ensemble.cluster[server].address(),
        &ConnectRequest::default(),
    )?;
    expect(&mut client, op::CREATE, &wire::create(path, b"", 0), OK)?;
    expect(&mut client, op::SET_DATA, &wire::set(path, b"changed"), OK)?;
    for other in ensemble.servers().filter(|other| *other != server) {
        let name = ensemble.name(other);
        ensure!(
            !knows(ensemble, other, &client)?,
            "{name} knows the session"
        );
        let moved = Client::connect(ensemble.cluster[other].address(), &client.resumption())?;
        ensure!(moved.session == 0, "{name} takes over the session");
    }
    Ok(client)
}

/// Whether a server lists a client's session.
fn knows(ensemble: &Ensemble, server: usize, client: &Client) -> Result<bool> {
    let dump = four_letter_word(ensemble.cluster[server].address(), "dump")?;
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
