//! Writes that are in progress when a server is killed: which were sent and which were
//! acknowledged.
//!
//! A writer alternates between creating a node and setting its register, always with several
//! requests in progress. The requests of a session take effect in order. So a server must have
//! applied all acknowledged requests, perhaps some more, but none without all earlier ones. Once a
//! server has recovered, the number of applied requests must not change any more.

use std::collections::HashSet;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::thread;
use std::time::Duration;

use anyhow::{Result, anyhow, ensure};
use roo_testkit::servers::Server;
use roo_testkit::wait::Wait;
use roo_testkit::wire::{self, Client, ConnectRequest, Decoder, Reply, Stat, op, packet};

/// The parent of all nodes that the ledger checks.
pub(super) const NAME: &str = "in-flight";

/// Sessions that write while a server is killed.
const WRITERS: u32 = 3;

/// Concurrent requests per session.
const WINDOW: i32 = 32;

/// The server is killed after this many replies.
const ACKNOWLEDGED: u32 = 900;

/// How long to wait for these replies.
const REPLIES_TIMEOUT: Duration = Duration::from_secs(60);

/// Concurrent getData requests when the nodes are checked.
const READS: usize = 500;

/// What a writer has sent, and which replies it got.
#[derive(Debug)]
struct Writer {
    name: String,
    sent: i32,
    acknowledged: i32,
    /// The zxid of the last reply.
    zxid: i64,
    /// How many requests have taken effect; known once a server has recovered.
    done: Option<i32>,
}

/// The writers of all rounds.
#[derive(Debug, Default)]
pub(super) struct Ledger {
    writers: Vec<Writer>,
}

impl Ledger {
    /// Starts writers and kills the server while they write. Returns the number of unacknowledged
    /// writes.
    pub(super) fn write_and_kill(&mut self, server: Server, round: u32) -> Result<i32> {
        let replies = Arc::new(AtomicU32::new(0));
        let mut threads = Vec::new();
        for index in 0..WRITERS {
            let (count, address) = (Arc::clone(&replies), server.address);
            threads.push(thread::spawn(move || {
                let mut writer = Writer::new(format!("{round:02}-{index}"));
                writer.write(address, &count)?;
                anyhow::Ok(writer)
            }));
        }
        let waited = Wait::at_most(REPLIES_TIMEOUT).every_ms(1).until(
            "the writers have their replies",
            || {
                let has_failed = threads.iter().any(thread::JoinHandle::is_finished);
                Ok(has_failed || replies.load(Ordering::SeqCst) >= ACKNOWLEDGED)
            },
        );
        server.kill()?;
        let mut in_flight = 0;
        for thread in threads {
            let writer = thread.join().map_err(|_| anyhow!("a writer panicked"))??;
            in_flight += writer.sent - writer.acknowledged;
            self.writers.push(writer);
        }
        waited?;
        ensure!(
            replies.load(Ordering::SeqCst) >= ACKNOWLEDGED && in_flight > 0,
            "the writers were not in the middle of their work when the server was killed"
        );
        Ok(in_flight)
    }

    /// The total number of acknowledged writes.
    pub(super) fn acknowledged(&self) -> i32 {
        self.writers.iter().map(|writer| writer.acknowledged).sum()
    }

    /// The largest zxid of an acknowledged write.
    pub(super) fn last_zxid(&self) -> i64 {
        self.writers
            .iter()
            .map(|writer| writer.zxid)
            .max()
            .unwrap_or(0)
    }

    /// Checks that a server has all acknowledged writes and none that wasn't sent.
    pub(super) fn verify(&mut self, address: SocketAddr) -> Result<()> {
        if self.writers.is_empty() {
            return Ok(());
        }
        let mut client = Client::connect(address, &ConnectRequest::default())?;
        let list = ask(&mut client, 8, &wire::read(&format!("/{NAME}")))?;
        let mut r = Decoder(&list);
        let names = (0..r.int()?)
            .map(|_| r.text())
            .collect::<Result<HashSet<String>>>()?;
        let mut expected = 0;
        for writer in &mut self.writers {
            expected += writer.verify(&mut client, &names)?;
        }
        ensure!(
            names.len() == expected,
            "{} nodes of the writers, {expected} expected",
            names.len()
        );
        client.call(1, op::CLOSE_SESSION, &[])?;
        Ok(())
    }
}

/// Sends a request and returns the body of its reply, which must be successful.
fn ask(client: &mut Client, op: i32, body: &[u8]) -> Result<Vec<u8>> {
    body_of(client.call(1, op, body)?)
}

fn body_of(reply: Reply) -> Result<Vec<u8>> {
    ensure!(reply.error == 0, "error {}", reply.error);
    Ok(reply.body)
}

impl Writer {
    const fn new(name: String) -> Self {
        Self {
            name,
            sent: 0,
            acknowledged: 0,
            zxid: 0,
            done: None,
        }
    }

    fn register(&self) -> String {
        format!("/{NAME}/{}", self.name)
    }

    fn node(&self, number: i32) -> String {
        format!("{}-{number:06}", self.register())
    }

    /// Writes until the server closes the connection.
    fn write(&mut self, address: SocketAddr, replies: &AtomicU32) -> Result<()> {
        let mut client = Client::connect(address, &ConnectRequest::default())?;
        ask(&mut client, 1, &wire::create(&self.register(), b"", 0))?;
        loop {
            while self.sent < self.acknowledged + WINDOW && !client.closed {
                let value = self.sent.to_string();
                let (op, body) = if self.sent % 2 == 0 {
                    (1, wire::create(&self.node(self.sent), value.as_bytes(), 0))
                } else {
                    (5, wire::set(&self.register(), value.as_bytes()))
                };
                client.send(self.sent, op, &body)?;
                self.sent += 1;
            }
            let Some(reply) = client.receive()? else {
                return Ok(());
            };
            let reply = Reply::read(&reply)?;
            ensure!(
                (reply.xid, reply.error) == (self.acknowledged, 0),
                "{reply:?} instead of {}",
                self.acknowledged
            );
            self.zxid = reply.zxid;
            self.acknowledged += 1;
            replies.fetch_add(1, Ordering::SeqCst);
        }
    }

    /// Checks this writer's nodes and returns their number.
    fn verify(&mut self, client: &mut Client, names: &HashSet<String>) -> Result<usize> {
        let is_there = |path: &str| {
            path.rsplit('/')
                .next()
                .is_some_and(|name| names.contains(name))
        };
        let numbers: Vec<i32> = (0..self.sent)
            .step_by(2)
            .take_while(|number| is_there(&self.node(*number)))
            .collect();
        let made = i32::try_from(numbers.len())?;
        let register = ask(client, 4, &wire::read(&self.register()))?;
        let mut r = Decoder(&register);
        let value = r.text()?;
        let sets = Stat::read(&mut r)?.version;
        let expected = if sets == 0 {
            String::new()
        } else {
            (2 * sets - 1).to_string()
        };
        ensure!(
            value == expected && (made == sets || made == sets + 1),
            "writer {}: {made} nodes and {sets} values, the last one \"{value}\"",
            self.name
        );
        let done = made + sets;
        ensure!(
            (self.acknowledged..=self.sent).contains(&done),
            "writer {}: {done} writes found, {} acknowledged, {} sent",
            self.name,
            self.acknowledged,
            self.sent
        );
        ensure!(
            *self.done.get_or_insert(done) == done,
            "writer {}: {done} writes found, {:?} at the first start",
            self.name,
            self.done
        );
        for some in numbers.chunks(READS) {
            self.read(client, some)?;
        }
        Ok(numbers.len() + 1)
    }

    /// Checks that each node contains its number.
    fn read(&self, client: &mut Client, numbers: &[i32]) -> Result<()> {
        for number in numbers {
            let get = wire::read(&self.node(*number));
            client.send_raw(&packet(*number, 4, &get));
        }
        for number in numbers {
            let reply = client.reply_to(*number)?;
            let data = Decoder(&body_of(reply)?).text()?;
            ensure!(
                data == number.to_string(),
                "{} holds \"{data}\"",
                self.node(*number)
            );
        }
        Ok(())
    }
}
