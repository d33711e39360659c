//! Runs a program against a server. The server may refuse or close anything, so errors are ignored.

use std::io::{self, BufReader, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpStream};
use std::sync::mpsc::{self, Receiver};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::Result;
use roo_testkit::servers::pause;
use roo_testkit::wire::{self, ConnectRequest, Encoder, op};

use super::program::{Api, Op, Program};
use super::requests::{OWNER, Requests, http_head};

/// How long a client waits for the replies to a step.
const REPLY_TIMEOUT: Duration = Duration::from_secs(5);

/// How long connections stay open if nothing shows that their requests are answered.
const LINGER: Duration = Duration::from_millis(200);

/// The xid of the request that follows a step.
const MARKER: i32 = 2;

/// A server's ports.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Target {
    pub(crate) clients: SocketAddr,
    pub(crate) http: SocketAddr,
    /// Whether floods get a low priority, so that they don't starve the servers. They then hold the
    /// allocator's locks for long, so their process must not measure anything.
    pub(crate) yields_cpu: bool,
}

/// A connection whose output another thread discards.
pub(crate) struct Pipe {
    stream: TcpStream,
    markers: Receiver<()>,
    sent_bytes: usize,
}

impl Pipe {
    fn open(address: SocketAddr, api: Api, reads: bool) -> io::Result<Self> {
        let (stream, (sender, markers)) = (
            TcpStream::connect_timeout(&address, REPLY_TIMEOUT)?,
            mpsc::channel(),
        );
        stream.set_write_timeout(Some(if reads { REPLY_TIMEOUT } else { LINGER }))?;
        stream.set_nodelay(true)?;
        let mut input = BufReader::with_capacity(1 << 16, stream.try_clone()?);
        thread::spawn(move || -> io::Result<()> {
            let mut head = [0; 8];
            while reads && api == Api::Native && input.read_exact(&mut head).is_ok() {
                let head = u64::from_be_bytes(head);
                io::copy(
                    &mut input.by_ref().take((head >> 32).saturating_sub(4)),
                    &mut io::sink(),
                )?;
                if head & 0xFFFF_FFFF == MARKER as u64 {
                    _ = sender.send(());
                }
            }
            if reads {
                io::copy(&mut input, &mut io::sink())?;
            }
            Ok(())
        });
        Ok(Self {
            stream,
            markers,
            sent_bytes: 0,
        })
    }

    fn session(target: Target, identities: usize, reads: bool) -> io::Result<Self> {
        let mut pipe = Self::open(target.clients, Api::Native, reads)?;
        pipe.log_in(identities);
        Ok(pipe)
    }

    fn log_in(&mut self, identities: usize) {
        self.send(&ConnectRequest::default().packet());
        for login in (0..identities)
            .map(|it| format!("u{it:04}:x"))
            .chain([OWNER.0.into()])
        {
            self.request(op::AUTH, &wire::auth("digest", &login));
        }
    }

    /// A session with a recursive watch. Its events aren't parsed, which would take more time than
    /// the server needs for them.
    pub(crate) fn watcher(address: SocketAddr, path: &str) -> io::Result<Self> {
        let mut pipe = Self::open(address, Api::Rest, true)?;
        pipe.log_in(0);
        pipe.request(op::ADD_WATCH, &Encoder::new().text(path).int(1).0);
        Ok(pipe)
    }

    /// Whether the server has closed a connection that is being read.
    pub(crate) fn is_closed(&self) -> bool {
        self.markers.try_recv() == Err(mpsc::TryRecvError::Disconnected)
    }

    fn send(&mut self, bytes: &[u8]) -> bool {
        self.sent_bytes += bytes.len();
        self.stream.write_all(bytes).is_ok()
    }

    fn request(&mut self, op: i32, body: &[u8]) {
        self.send(&wire::packet(1, op, body));
    }

    /// Waits until the server has answered a further request, and so all earlier ones.
    fn call(&mut self, op: i32, body: &[u8]) {
        if self.send(&wire::packet(MARKER, op, body)) {
            _ = self.markers.recv_timeout(REPLY_TIMEOUT);
        }
    }

    /// Sends the requests of a step until the deadline. Returns their size.
    fn flood(&mut self, requests: &mut Requests<'_>, deadline: Instant) -> usize {
        let (step, before) = (requests.step, self.sent_bytes);
        if step.api == Api::Native && matches!(step.op, Op::RemoveRecursive | Op::ListRecursive) {
            self.request(op::GET_DATA, &wire::read("/keeper/feature_flags"));
        }
        for _ in 0..step.requests {
            let request = match step.api {
                Api::Native => requests.native(),
                Api::Rest => requests.rest(),
                Api::WebSocket => requests.websocket(),
            };
            if !self.send(&request) || Instant::now() > deadline {
                break;
            }
        }
        if step.api == Api::Native && step.reads_replies {
            self.call(op::EXISTS, &wire::read("/"));
        } else {
            pause(LINGER);
        }
        self.sent_bytes - before
    }
}

impl Drop for Pipe {
    fn drop(&mut self) {
        _ = self.stream.shutdown(Shutdown::Both);
    }
}

/// Runs a program below the new node `top`, each step for at most `step_time`. After the preparation, after
/// each step and after the end of the session, calls `on_step` with the bytes sent since the last call.
pub(crate) fn run(
    program: &Program,
    target: Target,
    top: &str,
    step_time: Duration,
    mut on_step: impl FnMut(usize),
) -> Result<()> {
    let mut owner = Pipe::session(target, program.identities, true)?;
    let parent = format!("{top}/p{}", "p".repeat(program.parent_bytes));
    owner.request(op::CREATE, &wire::create(top, b"", 0));
    if program.has_quota {
        set_quota(top, "countHardLimit=1000000")
            .iter()
            .for_each(|it| owner.request(op::CREATE, it));
    }
    owner.call(op::CREATE, &wire::create(&parent, b"", 0));
    let watchers =
        Vec::from_iter((0..program.watchers).flat_map(|_| Pipe::watcher(target.clients, top)));
    on_step(owner.sent_bytes);
    let mut nodes = 0;
    for step in program.steps.iter().copied() {
        let next = if step.op == Op::Create { nodes } else { 0 };
        let mut requests = Requests {
            program,
            step,
            parent: &parent,
            nodes,
            next,
        };
        let deadline = Instant::now() + step_time;
        let is_owners = step.api == Api::Native && step.reads_replies;
        on_step(thread::scope(|scope| {
            let others = Vec::from_iter((usize::from(is_owners)..step.connections).map(|number| {
                let mut requests = Requests {
                    next: next + number * 1_000_003,
                    ..requests.clone()
                };
                scope.spawn(move || {
                    flood_new_connection(target, &mut requests, deadline).unwrap_or(0)
                })
            }));
            let own = if is_owners {
                owner.flood(&mut requests, deadline)
            } else {
                0
            };
            own + others.into_iter().flat_map(|it| it.join()).sum::<usize>()
        }));
        if step.op == Op::Create {
            nodes = requests.next;
        }
    }
    owner.call(op::CLOSE_SESSION, &[]);
    on_step(0);
    drop(watchers);
    Ok(())
}

/// The creates that give a top-level node a quota with these hard limits.
pub(crate) fn set_quota(top: &str, limits: &str) -> [Vec<u8>; 3] {
    let limits = format!("count=-1,bytes=-1=;{limits}");
    [
        ("", ""),
        ("/zookeeper_limits", &limits),
        ("/zookeeper_stats", "count=0,bytes=0"),
    ]
    .map(|(name, text)| wire::create(&format!("/zookeeper/quota{top}{name}"), text.as_bytes(), 0))
}

fn flood_new_connection(
    target: Target,
    requests: &mut Requests<'_>,
    deadline: Instant,
) -> Result<usize> {
    if target.yields_cpu && cfg!(target_os = "linux") {
        rustix::process::nice(19)?;
    }
    let (api, reads) = (requests.step.api, requests.step.reads_replies);
    let mut pipe = match api {
        Api::Native => Pipe::session(target, requests.program.identities, reads)?,
        Api::Rest | Api::WebSocket => Pipe::open(target.http, api, reads)?,
    };
    if api == Api::WebSocket {
        let headers = "Connection: Upgrade\r\nUpgrade: websocket\r\nSec-WebSocket-Version: 13\r\nSec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==";
        pipe.send(http_head("GET", "/v1/session", headers).as_bytes());
    }
    Ok(pipe.flood(requests, deadline))
}
