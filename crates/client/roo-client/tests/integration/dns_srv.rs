//! Tests of `dns-srv://name` with a simulated name server.

use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread;

use futures_util::future::join_all;
use roo_client::{Client, ErrorKind, NodeKind, Options, Result, SessionState};
use roo_testkit::proxy::Proxy;
use roo_testkit::servers::free_address;
use roo_testkit::text::assert_contains;
use roo_testkit::wait::SHORT_TIMEOUT;

use crate::support::{Server, create, soon};

const A: u16 = 1;
const SRV: u16 = 33;
const NO_ERROR: u8 = 0;
const SERVER_FAILURE: u8 = 2;
const NO_SUCH_NAME: u8 = 3;

/// The name server's reply for `_zk._tcp.test`.
#[derive(Clone, Debug)]
enum DnsReply {
    /// Records, each with priority, port and target.
    Records(Vec<(u16, u16, &'static str)>),
    /// No records, with this response code.
    Code(u8),
    /// Invalid data.
    Garbage,
    Silence,
}

/// A simulated name server. It knows one host, `here.test`, which is localhost.
struct NameServer {
    address: SocketAddr,
    answer: Arc<Mutex<DnsReply>>,
}

impl NameServer {
    fn start(answer: DnsReply) -> Self {
        let socket = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        let address = socket.local_addr().unwrap();
        let answer = Arc::new(Mutex::new(answer));
        let shared = Arc::clone(&answer);
        // The thread runs until the test process ends.
        thread::spawn(move || {
            let mut query = [0; 512];
            while let Ok((size, from)) = socket.recv_from(&mut query) {
                let answer = shared.lock().unwrap_or_else(PoisonError::into_inner);
                if let Some(reply) = reply(&query[..size], &answer) {
                    socket.send_to(&reply, from).unwrap();
                }
            }
        });
        Self { address, answer }
    }

    fn set(&self, answer: DnsReply) {
        *self.answer.lock().unwrap() = answer;
    }

    fn options(&self) -> Options {
        Options::default().with_name_server(self.address)
    }

    /// The error of a client with short timeouts.
    async fn refusal(&self) -> String {
        let options = self.options().with_first_connection_timeout(SHORT_TIMEOUT);
        let error = connect(options).await.unwrap_err();
        assert!(matches!(error.kind(), ErrorKind::Unreachable(_)), "{error}");
        let text = error.to_string();
        assert!(!text.contains('\n'), "{text}");
        text
    }
}

async fn connect(options: Options) -> Result<Client> {
    soon(Client::connect("dns-srv://_zk._tcp.test", options)).await
}

/// Encodes a reply as in RFC 1035: the header, the question and the records.
fn reply(query: &[u8], answer: &DnsReply) -> Option<Vec<u8>> {
    let end = 12 + query.get(12..)?.iter().position(|byte| *byte == 0)? + 1;
    let kind = u16::from_be_bytes([*query.get(end)?, *query.get(end + 1)?]);
    let asked = query.get(12..end + 4)?;
    let is_here = asked.starts_with(b"\x04here\x04test\x00");
    let (code, records) = match answer {
        _ if kind == A && is_here => (NO_ERROR, vec![vec![127, 0, 0, 1]]),
        _ if kind != SRV => (NO_SUCH_NAME, Vec::new()),
        DnsReply::Records(list) => (NO_ERROR, list.iter().map(record).collect()),
        DnsReply::Code(code) => (*code, Vec::new()),
        DnsReply::Garbage => return Some(b"\xff\xfe this is no reply".to_vec()),
        DnsReply::Silence => return None,
    };
    let count = u8::try_from(records.len()).unwrap();
    let mut reply = query[..2].to_vec();
    reply.extend([0x81, 0x80 | code, 0, 1, 0, count, 0, 0, 0, 0]);
    reply.extend(asked);
    for record in records {
        // A pointer to the name in the question, the type, class IN, and a TTL of 60 s.
        reply.extend([0xc0, 12]);
        reply.extend(kind.to_be_bytes());
        reply.extend([0, 1, 0, 0, 0, 60]);
        reply.extend(u16::try_from(record.len()).unwrap().to_be_bytes());
        reply.extend(record);
    }
    Some(reply)
}

fn record((priority, port, target): &(u16, u16, &str)) -> Vec<u8> {
    let mut bytes = priority.to_be_bytes().to_vec();
    bytes.extend(1_u16.to_be_bytes());
    bytes.extend(port.to_be_bytes());
    for label in target.split('.').filter(|label| !label.is_empty()) {
        bytes.push(u8::try_from(label.len()).unwrap());
        bytes.extend(label.as_bytes());
    }
    bytes.push(0);
    bytes
}

#[tokio::test]
async fn servers_are_found_by_srv_records_in_order_of_priority() {
    let (server, spare) = (Server::start(), Server::start());
    let main = Proxy::start(server.address).unwrap();
    let names = NameServer::start(DnsReply::Records(vec![
        (20, spare.address.port(), "here.test."),
        (10, main.address.port(), "here.test."),
    ]));
    for seed in 0..8 {
        let client = connect(names.options().with_seed(seed));
        let client = client.await.unwrap();
        assert_eq!(client.server(), Some(main.address));
    }
    main.block();
    let client = connect(names.options()).await.unwrap();
    assert_eq!(client.server(), Some(spare.address));
}

#[tokio::test]
async fn srv_records_are_resolved_again_after_a_lost_connection() {
    let server = Server::start();
    let (old, new) = (
        Proxy::start(server.address).unwrap(),
        Proxy::start(server.address).unwrap(),
    );
    let at = |proxy: &Proxy| DnsReply::Records(vec![(1, proxy.address.port(), "here.test.")]);
    let names = NameServer::start(at(&old));
    let client = connect(names.options()).await.unwrap();
    create(&client, "/mine", NodeKind::Ephemeral).await;
    let mut states = client.session_events();
    names.set(at(&new));
    old.block();
    assert_eq!(soon(states.next()).await, Some(SessionState::Disconnected));
    assert_eq!(soon(states.next()).await, Some(SessionState::Connected));
    assert_eq!(client.server(), Some(new.address));
    let node = client.get("/mine").await.unwrap();
    assert_eq!(node.stat.ephemeral_owner, client.session_id().0);
}

#[tokio::test]
async fn a_target_without_an_address_does_not_affect_the_others() {
    let server = Server::start();
    let port = server.address.port();
    let names = NameServer::start(DnsReply::Records(vec![
        (1, port, "nowhere.test."),
        (2, port, "here.test."),
    ]));
    assert!(connect(names.options()).await.is_ok());
    names.set(DnsReply::Records(vec![(1, 2181, "nowhere.test.")]));
    let text = names.refusal().await;
    assert_contains(&text, "nowhere.test:2181: has no address");
}

#[tokio::test]
async fn errors_of_the_name_server_are_reported() {
    let cases = [
        (DnsReply::Silence, "no response from any DNS server"),
        (DnsReply::Garbage, "no response from any DNS server"),
        (DnsReply::Code(NO_SUCH_NAME), "there is no such name"),
        (DnsReply::Code(NO_ERROR), "the name has no such records"),
        (
            DnsReply::Code(SERVER_FAILURE),
            "DNS error: error response: Server Failure",
        ),
        // This means that there is no such service (RFC 2782).
        (
            DnsReply::Records(vec![(0, 0, ".")]),
            "the name has no such records",
        ),
    ];
    let check = async |(answer, line): (DnsReply, &str)| {
        let names = NameServer::start(answer.clone());
        let text = names.refusal().await;
        let line = format!("SRV records of _zk._tcp.test: {line}");
        assert!(text.contains(&line), "{answer:?}: {text}");
    };
    join_all(cases.map(check)).await;
}

#[tokio::test]
async fn a_missing_name_server_is_reported() {
    let names = NameServer {
        address: free_address().unwrap(),
        answer: Arc::new(Mutex::new(DnsReply::Silence)),
    };

    let text = names.refusal().await;
    assert_contains(&text, "SRV records of _zk._tcp.test: ");
}
