//! What a server does between SIGTERM and its exit.

use std::fs;
use std::io::Write;
use std::net::{SocketAddr, TcpStream};
use std::path::{Path, PathBuf};

use roo_testkit::cluster::Cluster;
use roo_testkit::servers::{fetch, free_address};
use roo_testkit::session::Session;
use roo_testkit::text::assert_contains;
use roo_testkit::wait::await_true;
use roo_testkit::wire::{Client, ConnectRequest, Reply, create, op, packet, read};

use crate::support::process::{Server, cluster, configure, server_command, signal, standalone};

/// Servers that don't wait for their disks, and the index of their leader.
fn start(dir: &Path, count: u16, lines: &[&str]) -> (Cluster, usize) {
    let ensemble = cluster(dir, count.into(), &[&["forceSync=no"], lines].concat());
    let leader = ensemble.await_leader().unwrap();
    await_true("all followers are in sync", || {
        ensemble[leader].metric("zk_synced_followers") == Some((count - 1).to_string())
    });
    (ensemble, leader)
}

/// Stops a member, and returns its log.
fn stop(ensemble: &mut Cluster, index: usize) -> String {
    let member = &mut ensemble[index];
    let log = member.server().unwrap().log.clone();
    member.stop().unwrap();
    fs::read_to_string(log).unwrap()
}

/// A standalone server whose log stalls while the returned file exists.
fn with_stalling_log(dir: &Path, admin: SocketAddr) -> (Server, PathBuf) {
    let lines = format!(
        "admin.serverAddress=127.0.0.1\nadmin.serverPort={}\n",
        admin.port()
    );
    configure(dir, &lines);
    let stall = dir.join("stall");
    let mut command = server_command(dir);
    command.env("ROO_ADMIN_ENABLE_SERVER", "true");
    (Server::with_fault(command, "stall logs", &stall), stall)
}

/// Stalls the log, and sends a write that the server has taken when this returns.
fn begin_write(server: &Server, client: &mut Client, stall: &Path) {
    fs::write(stall, "").unwrap();
    client.send(1, op::CREATE, &create("/n", b"", 0)).unwrap();
    await_true("the write is in progress", || {
        super::slow_disk::reports(server.address, "srvr", "Outstanding: 1\n")
    });
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs LD_PRELOAD")]
fn writes_in_progress_are_answered_and_later_ones_have_no_effect() {
    let dir = tempfile::tempdir().unwrap();
    let admin = free_address().unwrap();
    let (server, stall) = with_stalling_log(dir.path(), admin);
    let mut idle = Client::connect(server.address, &ConnectRequest::default()).unwrap();
    let mut busy = Client::connect(server.address, &ConnectRequest::default()).unwrap();
    fetch(admin, "/readyz").unwrap();
    begin_write(&server, &mut busy, &stall);

    signal(server.id(), "TERM");
    assert_eq!(idle.receive().unwrap(), None);
    await_true("the port is closed", || {
        TcpStream::connect(server.address).is_err()
    });
    let unready = fetch(admin, "/readyz").unwrap_err().to_string();
    assert_contains(&unready, "this server is stopping");
    fs::remove_file(&stall).unwrap();
    assert_eq!(busy.reply_to(1).unwrap().error, 0);
    assert_eq!(busy.receive().unwrap(), None);
    busy.send(2, op::CREATE, &create("/late", b"", 0)).unwrap();
    drop(busy);
    assert_eq!(server.ended().code, Some(0));

    let server = Server::of(dir.path());
    let mut client = server.session();
    assert!(client.exists("/n").unwrap() && !client.exists("/late").unwrap());
}

#[test]
fn a_client_that_keeps_sending_gets_a_reply_to_every_write_that_took_effect() {
    let (dir, server) = standalone("forceSync=no\n");
    let mut client = Client::connect(server.address, &ConnectRequest::default()).unwrap();
    client.create("/large", &vec![7; 100_000]).unwrap();
    let mut sender = client.stream.try_clone().unwrap();
    let answered = std::thread::scope(|scope| {
        // The large replies keep the server's socket full.
        scope.spawn(move || {
            (1..).find(|xid| {
                let write = packet(*xid, op::CREATE, &create(&format!("/n{xid}"), b"", 0));
                let read = packet(0, op::GET_DATA, &read("/large"));
                sender.write_all(&[write, read].concat()).is_err()
            })
        });
        let mut answered = 0;
        while let Some(frame) = client.receive().unwrap() {
            let reply = Reply::read(&frame).unwrap();
            assert_eq!(reply.error, 0);
            answered = answered.max(reply.xid);
            if reply.xid == 20 {
                signal(server.id(), "TERM");
            }
        }
        client.stream.shutdown(std::net::Shutdown::Both).unwrap();
        answered
    });
    assert_eq!(server.ended().code, Some(0));

    let server = Server::of(dir.path());
    let names = server.session().children("/").unwrap();
    let created = names.iter().filter(|name| name.starts_with('n')).count();
    assert_eq!(i32::try_from(created).unwrap(), answered);
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs LD_PRELOAD")]
fn a_second_signal_stops_a_server_whose_disk_hangs() {
    let dir = tempfile::tempdir().unwrap();
    let (server, stall) = with_stalling_log(dir.path(), free_address().unwrap());
    let mut client = Client::connect(server.address, &ConnectRequest::default()).unwrap();
    begin_write(&server, &mut client, &stall);
    signal(server.id(), "TERM");
    server.await_log("stopping");
    signal(server.id(), "INT");
    let ended = server.ended();
    ended.assert_code(0).assert_err("stopping at once");
}

#[test]
fn a_leader_that_stops_skips_a_frozen_follower() {
    let dir = tempfile::tempdir().unwrap();
    // The leader must not wait for the heartbeat timeout of 5 s, or too little time is left.
    let (mut ensemble, leader) = start(dir.path(), 5, &[]);
    // Of followers that are equally up to date, the one with the highest id comes first.
    let first = if leader == 4 { 3 } else { 4 };
    ensemble[first].server().unwrap().freeze().unwrap();
    let log = stop(&mut ensemble, leader);
    // On a busy machine, the leader may stop before its successor has a quorum without it.
    assert_contains(&log, "this server handed over to server");
}

#[test]
fn only_the_clients_of_a_stopping_leader_move_and_none_misses_a_reply() {
    let dir = tempfile::tempdir().unwrap();
    let (mut ensemble, leader) = start(dir.path(), 3, &[]);
    let mut own = Session::open(ensemble[leader].address()).unwrap();
    let mut other = Session::open(ensemble[(leader + 1) % 3].address()).unwrap();
    let pid = ensemble[leader].server().unwrap().pid();
    other.create("/own", b"").unwrap();
    let answered = std::thread::scope(|scope| {
        let writer = scope.spawn(move || {
            let replies = (0..).map_while(|n| own.try_create(&format!("/own/{n}"), b"").ok());
            replies.inspect(|it| assert_eq!(it.error, 0)).count()
        });
        await_true("the client writes", || other.exists("/own/10").unwrap());
        signal(pid, "TERM");
        while !writer.is_finished() {
            other.set("/own", b"").unwrap();
        }
        writer.join().unwrap()
    });
    let server = ensemble[leader].server().unwrap();
    assert!(server.await_end().unwrap().success());
    other.sync().unwrap();
    assert_eq!(other.children("/own").unwrap().len(), answered);
}
