//! The ports in a server's line, which a reconfiguration opens, moves and closes.

use std::fs;
use std::net::{SocketAddr, TcpStream};

use roo_server::server::RunningServer;
use roo_server::testing::Pki;
use roo_testkit::servers::{four_letter_word, free_ports};
use roo_testkit::session::{Change, Session};
use roo_testkit::wait::await_true;
use roo_testkit::wire::{self, Encoder, op};
use tempfile::TempDir;

use super::client::Client;
use crate::ensemble::{configured, member_dir};

/// An ensemble of one server, and free ports for it.
struct Host {
    pki: Pki,
    dir: TempDir,
    ports: Vec<u16>,
}

impl Host {
    fn new() -> Self {
        Self {
            pki: Pki::create(),
            dir: member_dir(1),
            ports: free_ports(4).unwrap(),
        }
    }

    fn address(&self, index: usize) -> SocketAddr {
        ([127, 0, 0, 1], self.ports[index]).into()
    }

    /// The server's line with the ports that have these indices.
    fn line(&self, plain: Option<usize>, secure: Option<usize>) -> String {
        let text = |index: Option<usize>| index.map(|it| self.address(it).to_string());
        let [plain, secure] = [plain, secure].map(|index| text(index).unwrap_or_default());
        let line = format!(
            "server.1={}:0:participant;{plain};{secure}",
            self.address(0)
        );
        line.trim_end_matches(';').to_owned()
    }

    fn key_stores(&self) -> String {
        format!(
            "ssl.keyStore.location={}\nssl.trustStore.location={}",
            self.pki.path("server.pem").display(),
            self.pki.path("trust.pem").display()
        )
    }

    fn start(&self, lines: &[String]) -> RunningServer {
        let lines = format!(
            "standaloneEnabled=false\nreconfigEnabled=true\nskipACL=yes\n\
             4lw.commands.whitelist=*\n{}",
            lines.join("\n")
        );
        let server = RunningServer::start(configured(self.dir.path(), &lines)).unwrap();
        let role = || server.admin().shared.ensemble.role.lock().0;
        await_true("the server leads", || role().is_proposer());
        server
    }

    fn connect(&self, index: usize) -> Client {
        Client::connect(self.address(index), self.pki.client(Some("CN=alice")))
    }

    /// Sends a reconfiguration over TLS, and returns the connection.
    fn reconfig(&self, index: usize, line: &str) -> Client {
        let mut client = self.connect(index);
        let body = Change::members(line).body();
        client.send(&wire::packet(1, op::RECONFIG, &body));
        client
    }

    /// Waits until the server reports these ports, and checks that no other one is open.
    fn await_ports(&self, server: &RunningServer, plain: Option<usize>, secure: Option<usize>) {
        let wanted = [plain, secure].map(|index| index.map(|it| self.address(it)));
        await_true("the ports have changed", || {
            let config = server.admin().current_config();
            [config.client_address, config.client_tls.secure_address] == wanted
        });
        for index in 1..self.ports.len() {
            let is_open = TcpStream::connect(self.address(index)).is_ok();
            assert_eq!(is_open, [plain, secure].contains(&Some(index)), "{index}");
        }
    }
}

#[test]
fn reconfigurations_open_move_and_close_both_ports() {
    let host = Host::new();
    let server = host.start(&[host.line(Some(1), None), host.key_stores()]);
    let mut plain = Session::open_soon(host.address(1)).unwrap();
    let both = host.line(Some(1), Some(2));
    assert_eq!(plain.reconfig(&Change::joining(&both)).unwrap().error, 0);
    host.await_ports(&server, Some(1), Some(2));
    let listed = String::from_utf8(plain.get("/zookeeper/config").unwrap()).unwrap();
    assert_eq!(listed.lines().next(), Some(both.as_str()));

    let mut secure = host.reconfig(2, &host.line(Some(1), Some(3)));
    secure.receive().expect("a reply");
    host.await_ports(&server, Some(1), Some(3));
    let conf = four_letter_word(host.address(1), "conf").unwrap();
    assert!(conf.contains(&format!("secureClientPort={}\n", host.ports[3])));

    // The port for TLS takes the number of the one that is closed.
    let mut last = host.reconfig(3, &host.line(None, Some(1)));
    last.receive().expect("a reply");
    host.await_ports(&server, None, Some(1));
    await_true("the client without TLS is gone", || plain.sync().is_err());
    secure.send(&wire::packet(2, op::SYNC, &Encoder::new().text("/").0));
    secure.receive().expect("connections to a moved port stay");

    let _closed = host.reconfig(1, &host.line(Some(2), None));
    host.await_ports(&server, Some(2), None);
    assert_eq!(secure.receive(), None);
    Session::open(host.address(2)).unwrap();
    server.stop();
}

#[test]
fn a_line_with_only_a_port_for_tls_opens_no_other() {
    let host = Host::new();
    let server = host.start(&[host.line(None, Some(1)), host.key_stores()]);
    assert_eq!(server.address(), None);
    // A line without any port changes nothing. The second change shows that the first is done.
    for line in [host.line(None, None), host.line(None, Some(2))] {
        host.reconfig(1, &line).receive().expect("a reply");
    }
    host.await_ports(&server, None, Some(2));
    server.stop();
}

#[test]
fn a_port_from_a_key_stays_open_and_out_of_the_line() {
    let host = Host::new();
    let key = format!(
        "secureClientPort={}\nsecureClientPortAddress=127.0.0.1",
        host.ports[3]
    );
    let server = host.start(&[host.line(Some(1), None), host.key_stores(), key.clone()]);
    let moved = host.line(Some(2), None);
    host.reconfig(3, &moved).receive().expect("a reply");
    host.await_ports(&server, Some(2), Some(3));
    let listed = Session::open(host.address(2))
        .unwrap()
        .get("/zookeeper/config");
    assert!(listed.unwrap().starts_with(format!("{moved}\n").as_bytes()));
    server.stop();
    let file = fs::read_to_string(host.dir.path().join("zoo.cfg")).unwrap();
    assert!(file.contains(&key), "{file}");
}

#[test]
fn a_server_without_a_key_store_opens_no_port_for_tls() {
    let host = Host::new();
    let server = host.start(&[host.line(Some(1), None)]);
    let mut session = Session::open_soon(host.address(1)).unwrap();
    // The second change shows that the first is done.
    for line in [host.line(Some(1), Some(3)), host.line(Some(2), Some(3))] {
        assert_eq!(session.reconfig(&Change::joining(&line)).unwrap().error, 0);
    }
    host.await_ports(&server, Some(2), None);
    server.stop();
}
