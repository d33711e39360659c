//! Servers without data that form an ensemble, or join one.

use std::fs;
use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use roo_peer::{Asker, Parameters, PeerEvent, PeerEvents, PeerLinks};
use roo_proto::ensemble::Ensemble;
use roo_proto::ids::ServerId;
use roo_proto::op_code;
use roo_server::server::RunningServer;
use roo_testkit::servers::{await_mode, four_letter_word, free_ports};
use roo_testkit::wait::{SHORT_TIMEOUT_MS, await_some, await_true};
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::sync::oneshot;

use crate::client::{Client, metric};
use crate::ensemble::{configured, member_dir};

/// Servers 1 to 4; each needs a port for clients and one for the other servers.
struct Hosts {
    ports: Vec<u16>,
    dirs: Vec<TempDir>,
}

impl Hosts {
    fn new() -> Self {
        Self {
            ports: free_ports(8).unwrap(),
            dirs: (1..=4).map(member_dir).collect(),
        }
    }

    fn client_port(&self, id: usize) -> u16 {
        self.ports[2 * id - 2]
    }

    /// Starts a server whose zoo.cfg lists these servers.
    fn start(&self, id: usize, listed: &[usize]) -> RunningServer {
        let lines = listed.iter().map(|id| {
            let port = self.ports[2 * id - 1];
            format!("server.{id}=127.0.0.1:{port}\n")
        });
        let lines: String = lines.collect();
        let port = self.client_port(id);
        let lines = format!(
            "{lines}clientPort={port}\nclientPortAddress=127.0.0.1\ntickTime=200\n\
             maxSessionTimeout={SHORT_TIMEOUT_MS}\n4lw.commands.whitelist=*"
        );
        RunningServer::start(configured(self.dirs[id - 1].path(), &lines)).unwrap()
    }

    fn address(&self, id: usize) -> SocketAddr {
        ([127, 0, 0, 1], self.client_port(id)).into()
    }

    fn leads(&self, id: usize) -> bool {
        let address = self.address(id);
        four_letter_word(address, "srvr").is_ok_and(|response| response.contains("Mode: leader"))
    }

    /// Waits until one of the servers 1 to 3 leads.
    fn leader(&self) -> usize {
        await_some("a leader", || (1..=3).find(|id| self.leads(*id)))
    }

    /// Waits until a server follows or leads.
    fn await_leader(&self, id: usize) {
        await_mode(self.address(id), "");
    }
}

#[test]
fn a_new_server_finds_a_leader_that_its_list_lacks() {
    let hosts = Hosts::new();
    let mut old: Vec<_> = (1..=3).map(|id| hosts.start(id, &[1, 2, 3])).collect();
    (1..=3).for_each(|id| hosts.await_leader(id));
    let follower = (1..=3).find(|id| !hosts.leads(*id)).unwrap();
    // One member must list the new server.
    old.remove(follower - 1).stop();
    old.push(hosts.start(follower, &[1, 2, 3, 4]));
    let new = hosts.start(4, &[follower, 4]);
    hosts.await_leader(4);
    new.stop();
    old.into_iter().for_each(RunningServer::stop);
}

#[test]
fn an_ensemble_without_data_keeps_no_old_files() {
    let hosts = Hosts::new();
    let start = |id| hosts.start(id, &[1, 2, 3]);
    let mut servers: Vec<_> = (1..=3).map(|id| (id, start(id))).collect();
    for _ in 0..3 {
        (1..=3).for_each(|id| hosts.await_leader(id));
        let leader = hosts.leader();
        let leader = servers.iter().position(|(id, _)| *id == leader);
        let (id, server) = servers.remove(leader.unwrap());
        server.stop();
        servers.iter().for_each(|(id, _)| hosts.await_leader(*id));
        servers.push((id, start(id)));
    }
    (1..=3).for_each(|id| hosts.await_leader(id));
    for (_, server) in servers {
        server.stop();
    }
    for dir in &hosts.dirs {
        for entry in fs::read_dir(dir.path().join("data")).unwrap() {
            let name = entry.unwrap().file_name().into_string().unwrap();
            assert!(!name.starts_with("version-2."), "{name}");
        }
    }
}

#[test]
fn sessions_that_their_clients_close_have_not_expired() {
    let hosts = Hosts::new();
    let servers: Vec<_> = (1..=3).map(|id| hosts.start(id, &[1, 2, 3])).collect();
    (1..=3).for_each(|id| hosts.await_leader(id));
    let session = |id| Client::session(hosts.address(id));
    for id in 1..=3 {
        let mut client = session(id);
        client.send_empty(1, op_code::CLOSE_SESSION);
        assert!(client.receive().is_some());
    }
    let silent = session(1);
    // Only the leader counts them, and another server may lead meanwhile.
    let expired = || -> u64 {
        let counts = (1..=3).map(|id| metric(hosts.address(id), "stale_sessions_expired"));
        counts.sum()
    };
    await_true("the silent session expires", || expired() > 0);
    assert!(expired() < 2);
    drop(silent);
    servers.into_iter().for_each(RunningServer::stop);
}

/// A peer that gives the same response to every query.
#[derive(Default)]
struct FakePeer(OnceLock<String>);

impl PeerEvents for FakePeer {
    fn deliver(&self, _: PeerEvent) {}

    fn on_query(&self, _: Asker, _: Bytes, response: oneshot::Sender<Bytes>) {
        let _ = response.send(self.0.get().cloned().unwrap_or_default().into());
    }
}

#[test]
fn a_recovery_can_only_be_forced_from_the_address_of_a_member() {
    let hosts = Hosts::new();
    let server = hosts.start(1, &[1, 2, 3]);
    let force_from = |host: usize| {
        let [theirs, own] = [1, host].map(|id| hosts.ports[2 * id - 1]);
        let list = format!("server.1=127.0.0.1:{theirs}\nserver.2=127.0.0.1:{own}");
        let (list, peer) = (
            Ensemble::parse(&list).unwrap(),
            Arc::new(FakePeer::default()),
        );
        let parameters = Parameters::with_defaults(ServerId(2));
        let links = PeerLinks::start(parameters, &list, None, peer.clone()).unwrap();
        let ask = |query: &'static str| -> Value {
            let response = links.query(ServerId(1), query.into()).blocking_recv();
            serde_json::from_slice(&response.unwrap()).unwrap()
        };
        let mut summary = ask("recover: summary");
        summary["running"] = json!({});
        let order = json!({ "coordinator": 1, "servers": { "1": summary }, "refusals": {} });
        peer.0.set(order.to_string()).unwrap();
        ask("recover: announce")
    };
    assert_eq!(force_from(4), false);
    assert!(!hosts.leads(1));
    assert_eq!(force_from(2), true);
    hosts.await_leader(1);
    server.stop();
}
