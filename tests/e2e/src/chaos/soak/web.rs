//! The HTTP side of a long run: a visitor of the API and the console, and a collector of traces.

use std::io::{BufRead, BufReader, Read, Write, copy, sink};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;
use std::time::Duration;

use anyhow::{Result, ensure};
use roo_testkit::random::Random;
use roo_testkit::servers::pause;

use crate::chaos::workers::Context;

const TIMEOUT: Duration = Duration::from_secs(10);

/// Requests for the admin port. The last two open streams.
const REQUESTS: [&str; 14] = [
    "PUT /v1/nodes/chaos",
    "GET /v1/nodes/chaos/registers/0?sync=true",
    "GET /v1/children/chaos/nodes",
    "GET /commands/monitor",
    "GET /metrics",
    "GET /console/api/ensemble",
    "GET /console/api/charts?period=day",
    "GET /console/api/log",
    "GET /console/api/clients",
    "GET /console/api/locks",
    "GET /console/api/hot",
    "GET /console/api/tree?path=/chaos",
    "GET /console/api/stream",
    "GET /v1/watch/chaos?recursive=true",
];

/// Sends a request that must succeed. Leaves a stream after its first bytes.
fn send(server: SocketAddr, request: &str) -> Result<()> {
    let mut stream = TcpStream::connect_timeout(&server, TIMEOUT)?;
    stream.set_read_timeout(Some(TIMEOUT))?;
    let headers = "Host: localhost\r\nConnection: close\r\nContent-Length: 0";
    stream.write_all(format!("{request} HTTP/1.1\r\n{headers}\r\n\r\n").as_bytes())?;
    let mut stream = BufReader::new(stream);
    let mut head = String::new();
    while stream.read_line(&mut head)? > "\r\n".len() {}
    ensure!(head.starts_with("HTTP/1.1 200"), "{request}: {head}");
    if head.contains("text/event-stream") {
        stream.read_line(&mut head)?;
    } else {
        copy(&mut stream, &mut sink())?;
    }
    Ok(())
}

/// Sends each request to a server without faults.
pub(super) fn check(server: SocketAddr) -> Result<()> {
    REQUESTS.iter().try_for_each(|it| send(server, it))
}

/// Sends requests to any server until the run is over.
pub(super) fn visit(servers: &[SocketAddr], context: &Context, mut random: Random) {
    while !context.is_over() {
        // Faults make requests fail. `check` shows that they work otherwise.
        let _ = send(random.pick(servers), random.pick(&REQUESTS));
        pause(Duration::from_millis(random.between(0, 500)));
    }
}

/// Accepts traces as an OpenTelemetry collector does, and drops them.
pub(super) struct Collector {
    pub(super) address: SocketAddr,
    exports: Arc<AtomicU64>,
}

impl Collector {
    pub(super) fn start() -> Result<Self> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
        let (address, exports) = (listener.local_addr()?, Arc::new(AtomicU64::new(0)));
        let count = Arc::clone(&exports);
        thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                count.fetch_add(accept_export(&stream).is_ok().into(), Ordering::Relaxed);
            }
        });
        Ok(Self { address, exports })
    }

    pub(super) fn exports(&self) -> u64 {
        self.exports.load(Ordering::Relaxed)
    }
}

fn accept_export(mut stream: &TcpStream) -> Result<()> {
    stream.set_read_timeout(Some(TIMEOUT))?;
    let (mut request, mut length) = (BufReader::new(stream), 0);
    for line in request.by_ref().lines() {
        match line?.to_lowercase().split_once(": ") {
            Some(("content-length", value)) => length = value.parse()?,
            // The empty line follows the headers.
            None if length > 0 => break,
            _ => {}
        }
    }
    ensure!(copy(&mut request.take(length), &mut sink())? > 0, "no body");
    let response = "HTTP/1.1 200 OK\r\nContent-Length: 0\r\nConnection: close\r\n\r\n";
    Ok(stream.write_all(response.as_bytes())?)
}
