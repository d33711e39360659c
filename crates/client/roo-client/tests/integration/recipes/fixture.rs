//! A server with clients, whose sessions and connections a test can end.

use std::time::Duration;

use roo_client::{Backoff, Client, ErrorKind, Options};
use roo_proto::op_code;
use roo_server::testing::TestServer;
use roo_testkit::proxy::{Fault, Proxy};
use roo_testkit::random::Random;
use roo_testkit::wait::wait_until;
use roo_testkit::wire::{self, ConnectRequest};
use tokio::task::JoinSet;

use crate::support::{connect, soon};

const SESSION_TIMEOUT: Duration = Duration::from_secs(30);

/// A server with the default session timeouts.
pub(crate) struct Fixture(TestServer);

impl Fixture {
    pub(crate) fn new() -> Self {
        Self(TestServer::start(|config| config.force_sync = false))
    }

    /// Connects a client directly.
    pub(crate) async fn client(&self) -> Client {
        connect(&self.0.address.to_string(), options()).await
    }

    pub(crate) async fn clients(&self, count: usize) -> Vec<Client> {
        let mut clients = Vec::new();
        for _ in 0..count {
            clients.push(self.client().await);
        }
        clients
    }

    /// Connects a client through a proxy.
    pub(crate) async fn proxied(&self) -> (Client, Proxy) {
        self.proxied_with_timeout(SESSION_TIMEOUT).await
    }

    pub(crate) async fn proxied_with_timeout(&self, timeout: Duration) -> (Client, Proxy) {
        let proxy = Proxy::start_for_clients(self.0.address).unwrap();
        let options = options().with_session_timeout(timeout);
        (connect(&proxy.address.to_string(), options).await, proxy)
    }

    /// Like [`Fixture::proxied`], but one write in `every` is lost: its reply or its request. They
    /// are chosen at random, or the same one could be lost after each reconnection.
    pub(crate) async fn lossy(&self, every: usize) -> (Client, Proxy) {
        let (client, proxy) = self.proxied().await;
        let mut random = Random::new(every as u64);
        proxy.inject_by(move |op| {
            if !op_code::is_write(op) || op == op_code::CLOSE_SESSION {
                return None;
            }
            let fault = random.pick(&[Fault::DropRequest, Fault::DropReply]);
            random.one_in(every).then_some(fault)
        });
        (client, proxy)
    }

    /// Ends a client's session like an expiry, without the client's involvement.
    pub(crate) async fn kill(&self, client: &Client) {
        let (address, credentials) = (self.0.address, client.credentials());
        let handshake = ConnectRequest {
            session: credentials.session.0,
            password: credentials.password.to_vec(),
            ..ConnectRequest::default()
        };
        // The client reconnects immediately and may take the session back before the close is
        // processed. It has worked if the close gets a reply, or if the session is gone.
        let close = move || {
            let mut other = wire::Client::open(address)?;
            other.send_connect(&handshake)?;
            other.send(1, op_code::CLOSE_SESSION, &[])?;
            other.await_session()?;
            Ok(!other.closed && (other.session == 0 || other.reply_to(1).is_ok()))
        };
        let closed = tokio::task::spawn_blocking(|| wait_until("the session ends", close));
        closed.await.unwrap().unwrap();
    }
}

/// Starts a server with `count` clients.
pub(crate) async fn setup(count: usize) -> (Fixture, Vec<Client>) {
    let fixture = Fixture::new();
    let clients = fixture.clients(count).await;
    (fixture, clients)
}

/// Waits for all tasks, and returns their results.
pub(crate) async fn join<T: 'static>(tasks: JoinSet<T>) -> Vec<T> {
    soon(tasks.join_all()).await
}

fn options() -> Options {
    Options::default()
        .with_session_timeout(SESSION_TIMEOUT)
        .with_backoff(Backoff {
            first: Duration::from_millis(1),
            max: Duration::from_millis(20),
        })
}

/// Waits until `path` has `count` children, and returns their names.
pub(crate) async fn children(client: &Client, path: &str, count: usize) -> Vec<String> {
    soon(async {
        loop {
            match client.children_and_watch(path).await {
                Ok((children, _)) if children.names.len() == count => return children.names,
                Ok((_, watch)) => {
                    watch.await.unwrap();
                }
                Err(error) if *error.kind() == ErrorKind::NoNode && count == 0 => {
                    return Vec::new();
                }
                Err(error) if *error.kind() == ErrorKind::NoNode => {
                    let (present, watch) = client.exists_and_watch(path).await.unwrap();
                    if present.is_none() {
                        watch.await.unwrap();
                    }
                }
                Err(error) => panic!("{error}"),
            }
        }
    })
    .await
}
