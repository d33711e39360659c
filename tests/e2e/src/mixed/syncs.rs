//! Clients write, sync and read through all servers at once, under a leader of each kind. A read
//! behind a sync must return every write that was acknowledged before the sync was sent.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow, ensure};
use roo_testkit::wire::{self, Client, ConnectRequest, Decoder, Encoder, Reply, code, op};

use crate::scenario::Ensemble;

/// How long the clients go on under each leader.
const TIME: Duration = Duration::from_secs(10);

/// A node with an increasing number, written by one client.
struct Register {
    path: String,
    /// The last number that was acknowledged.
    acknowledged: AtomicU32,
}

pub(super) fn scenario(ensemble: &mut Ensemble) -> Result<()> {
    for candidate in ensemble.candidates() {
        let leader = ensemble.lead(candidate)?;
        let what = format!("syncs among writes while {} leads", ensemble.name(leader));
        ensemble.step(&what, |ensemble| mix(ensemble, leader))?;
    }
    Ok(())
}

/// Runs a writer and a reader on each server.
fn mix(ensemble: &Ensemble, leader: usize) -> Result<String> {
    let mut registers = Vec::new();
    for server in ensemble.servers() {
        let path = format!("/syncs-{leader}-{server}");
        let mut session = ensemble.open(server)?;
        session.create(&path, b"0")?;
        session.close()?;
        let acknowledged = AtomicU32::new(0);
        registers.push(Register { path, acknowledged });
    }
    let (registers, over) = (&registers, &AtomicBool::new(false));
    let (stale, writes) = thread::scope(|scope| {
        let addresses = || {
            ensemble
                .servers()
                .map(|server| ensemble.cluster[server].address())
        };
        let writers: Vec<_> = addresses()
            .zip(registers)
            .map(|(server, register)| scope.spawn(move || write(server, register, over)))
            .collect();
        let readers: Vec<_> = addresses()
            .map(|server| scope.spawn(move || read(server, registers)))
            .collect();
        let stale = readers.into_iter().map(|reader| ended(reader.join()));
        let stale = stale.collect::<Vec<Result<u32>>>();
        over.store(true, Ordering::SeqCst);
        let writes = writers.into_iter().map(|writer| ended(writer.join()));
        let writes = writes.sum::<Result<u32>>()?;
        anyhow::Ok((stale.into_iter().sum::<Result<u32>>()?, writes))
    })?;
    Ok(format!(
        ", {writes} writes; {stale} reads without a sync were stale, none behind one"
    ))
}

fn ended(joined: thread::Result<Result<u32>>) -> Result<u32> {
    joined.map_err(|_| anyhow!("a client has panicked"))?
}

/// Counts up. Each write has syncs of the same session around it, which must keep its order.
fn write(server: SocketAddr, register: &Register, over: &AtomicBool) -> Result<u32> {
    let mut client = Client::connect(server, &ConnectRequest::default())?;
    let sync = Encoder::new().text(&register.path).0;
    let mut number = 0;
    while !over.load(Ordering::SeqCst) {
        number += 1;
        let set = wire::set(&register.path, number.to_string().as_bytes());
        client.send(1, op::SYNC, &sync)?;
        client.send(2, op::SET_DATA, &set)?;
        client.send(3, op::SYNC, &sync)?;
        for xid in 1..=3 {
            let reply = client.reply_to(xid)?;
            ensure!(reply.error == code::OK, "request {xid}: {}", reply.error);
        }
        register.acknowledged.store(number, Ordering::SeqCst);
    }
    client.call(4, op::CLOSE_SESSION, &[])?;
    Ok(number)
}

/// Reads all registers, with and without a sync. Returns how many reads without one were stale.
fn read(server: SocketAddr, registers: &[Register]) -> Result<u32> {
    let mut client = Client::connect(server, &ConnectRequest::default())?;
    let mut stale = 0;
    let began = Instant::now();
    while began.elapsed() < TIME {
        for register in registers {
            let path = &register.path;
            let expected = register.acknowledged.load(Ordering::SeqCst);
            client.send(1, op::GET_DATA, &wire::read(path))?;
            client.send(2, op::SYNC, &Encoder::new().text(path).0)?;
            client.send(3, op::GET_DATA, &wire::read(path))?;
            stale += u32::from(number(&client.reply_to(1)?)? < expected);
            let synced = client.reply_to(2)?;
            ensure!(synced.error == code::OK, "sync: {}", synced.error);
            let found = number(&client.reply_to(3)?)?;
            ensure!(
                found >= expected,
                "behind a sync, {server} returns {found} from {path}, although \
                 {expected} was acknowledged before"
            );
        }
    }
    client.call(4, op::CLOSE_SESSION, &[])?;
    Ok(stale)
}

fn number(reply: &Reply) -> Result<u32> {
    ensure!(reply.error == code::OK, "getData: {}", reply.error);
    let data = Decoder(&reply.body)
        .buffer()?
        .context("the node has no data")?;
    Ok(std::str::from_utf8(data)?.parse()?)
}
