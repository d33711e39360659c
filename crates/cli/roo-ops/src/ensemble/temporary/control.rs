//! The commands with which a test controls temporary servers. Each command is a line of JSON on
//! stdin, and is answered by a line on stdout once it has taken effect.
//! docs/book/src/reference/temporary.md describes them.

use std::io::IsTerminal;
use std::net::SocketAddr;

use anyhow::{Context, Result, anyhow, ensure};
use roo_command::terminal;
use roo_proto::connect::{ConnectRequest, ConnectResponse};
use roo_proto::error_code::ErrorCode;
use roo_proto::frame::{self, LENGTH_SIZE};
use roo_proto::ids::{SessionId, Zxid};
use roo_proto::reply::decode::ReplyHeader;
use roo_proto::{jute, op_code};
use roo_status::hexadecimal;
use rustix::fs::{FileType, fstat};
use rustix::process::Signal;
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;
use tokio::task::spawn_blocking;
use tokio::time::{sleep, timeout};

use super::TIMEOUT;
use super::proxy::{Credentials, LostReply, Proxy, read_head};
use super::servers::{Fault, POLL_INTERVAL, Servers};

/// Maximum length of a command in bytes. It's below the proxy's `HEAD_BYTES`, so that the proxy
/// sees enough of a request to match any path given to `lose_reply`.
const LINE_BYTES_MAX: u64 = 4000;

/// The timeout to request for a session that is about to be closed.
const SESSION_TIMEOUT_MS: i32 = 30_000;

// Variants without fields have braces, because serde only rejects unknown fields in those.
#[derive(Deserialize)]
#[serde(tag = "command", rename_all = "snake_case", deny_unknown_fields)]
enum Command {
    ExpireSession {
        session: Option<Session>,
    },
    DropConnection {
        session: Option<Session>,
    },
    LoseReply {
        session: Option<Session>,
        path: Option<String>,
    },
    KillLeader {},
    Kill {
        server: Option<u16>,
    },
    Stop {
        server: Option<u16>,
    },
    Start {
        server: Option<u16>,
    },
    Restart {
        server: Option<u16>,
    },
    Freeze {
        server: Option<u16>,
    },
    Partition {
        server: Option<u16>,
    },
    Resume {
        server: Option<u16>,
    },
    Status {},
    Shutdown {},
}

/// A session's id, in any of the forms that client libraries have.
#[derive(Deserialize)]
#[serde(try_from = "Value")]
struct Session(SessionId);

impl TryFrom<Value> for Session {
    type Error = String;

    fn try_from(value: Value) -> Result<Self, String> {
        let unsigned = value.as_u64().map(u64::cast_signed);
        let text = value.as_str().filter(|text| text.starts_with("0x"));
        let id = value.as_i64().or(unsigned);
        let id = id.or_else(|| hexadecimal::parse(text?));
        let invalid = || {
            format!(
                "{value} isn't a valid session ID: expected an integer, or a \
                                  hexadecimal string starting with 0x"
            )
        };
        id.map(|id| Self(SessionId(id))).ok_or_else(invalid)
    }
}

/// Why the temporary servers are shut down.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum ShutdownReason {
    /// The command `shutdown` was received, and must be answered after the cleanup.
    Requested,
    /// A signal arrived, stdin was closed, or the parent process exited. No response is printed.
    Implicit,
}

/// Carries out commands.
pub(super) struct Controller<'a> {
    pub(super) servers: &'a mut Servers,
    pub(super) proxy: Proxy,
}

/// Prints the response to a command, whose result is an object.
pub(super) async fn respond(result: Result<Value>) -> Result<()> {
    let is_ok = result.is_ok();
    let mut response = result.unwrap_or_else(|error| json!({ "error": format!("{error:#}") }));
    response["ok"] = is_ok.into();
    print(response).await
}

/// Prints a line on another thread, so that the proxy and signals work while nobody reads stdout.
pub(super) async fn print(line: Value) -> Result<()> {
    Ok(spawn_blocking(move || terminal::print_json(&line)).await??)
}

/// Whether stdin is a pipe, and so closes when its writer exits. Sockets count, too, because
/// Node.js uses them as pipes.
fn is_input_a_pipe() -> bool {
    let kind = fstat(std::io::stdin()).map(|it| FileType::from_raw_mode(it.st_mode));
    matches!(kind, Ok(FileType::Fifo | FileType::Socket))
}

impl Controller<'_> {
    /// Reads commands until the servers must end. Returns `None` if the input is a terminal or an
    /// empty file, such as `/dev/null`.
    pub(super) async fn run(mut self) -> Result<Option<ShutdownReason>> {
        // Reading from a terminal would take the input of a debugger, or stop a background job.
        if std::io::stdin().is_terminal() {
            return Ok(None);
        }
        let mut input = BufReader::new(tokio::io::stdin());
        // The end of a pipe means shutdown even without any command: if the parent exited before we
        // looked up its process id, that is the only sign of it.
        let mut reason = is_input_a_pipe().then_some(ShutdownReason::Implicit);
        while let Some(line) = read_line(&mut input).await {
            reason = Some(ShutdownReason::Implicit);
            let command = line.and_then(|line| Ok(serde_json::from_slice(&line)?));
            match command.context("invalid command") {
                Ok(Command::Shutdown {}) => return Ok(Some(ShutdownReason::Requested)),
                Ok(command) => {
                    let result = timeout(TIMEOUT, self.execute(command)).await;
                    self.proxy.unblock();
                    let timed_out = |_| Err(anyhow!("the command timed out after {TIMEOUT:?}"));
                    respond(result.unwrap_or_else(timed_out)).await?;
                }
                Err(error) => respond(Err(error)).await?,
            }
        }
        Ok(reason)
    }

    async fn execute(&mut self, command: Command) -> Result<Value> {
        let id = |session: Option<Session>| session.map(|session| session.0);
        let (server, signal, should_start) = match command {
            Command::ExpireSession { session } => return self.expire(id(session)).await,
            Command::DropConnection { session } => return self.disconnect(id(session)).await,
            Command::LoseReply { session, path } => {
                let is_path = path.as_ref().is_none_or(|path| path.starts_with('/'));
                ensure!(is_path, "the path must start with /");
                let session = id(session);
                self.proxy.add_fault(LostReply { session, path })?;
                return Ok(json!({}));
            }
            Command::KillLeader {} => {
                let leader = self.leader().await?;
                self.servers.stop(leader, Signal::KILL).await?;
                self.servers.await_stable().await?;
                return Ok(json!({ "server": leader }));
            }
            Command::Status {} | Command::Shutdown {} => {
                return Ok(json!({
                    "leader": self.servers.await_stable().await?,
                    "running": self.servers.running()?,
                    "lost_replies": self.proxy.lost_replies(),
                }));
            }
            Command::Freeze { server } => return self.set_fault(server, Some(Fault::Frozen)).await,
            Command::Partition { server } => {
                return self.set_fault(server, Some(Fault::Partitioned)).await;
            }
            Command::Resume { server } => return self.set_fault(server, None).await,
            Command::Kill { server } => (server, Some(Signal::KILL), false),
            Command::Stop { server } => (server, Some(Signal::TERM), false),
            Command::Start { server } => (server, None, true),
            Command::Restart { server } => (server, Some(Signal::TERM), true),
        };
        let server = self.servers.resolve_id(server)?;
        if let Some(signal) = signal {
            self.servers.stop(server, signal).await?;
        }
        if should_start {
            self.servers.set_fault(server, None).await?;
            self.servers.reap(server).await?;
            self.servers.start(server)?;
        }
        self.servers.await_stable().await?;
        Ok(json!({}))
    }

    async fn set_fault(&mut self, server: Option<u16>, fault: Option<Fault>) -> Result<Value> {
        let server = self.servers.resolve_id(server)?;
        ensure!(
            self.servers.running()?.contains(&server),
            "server {server} isn't running"
        );
        ensure!(
            fault != Some(Fault::Partitioned) || self.servers.ids().count() > 1,
            "a partition needs several servers; use freeze"
        );
        self.servers.set_fault(server, fault).await?;
        self.servers.await_stable().await?;
        Ok(json!({}))
    }

    async fn leader(&mut self) -> Result<u16> {
        let leader = self.servers.await_stable().await?;
        leader.context("there is no leader, because too few servers are running; start more")
    }

    async fn disconnect(&self, session: Option<SessionId>) -> Result<Value> {
        let count = self.proxy.disconnect(session).await;
        if let Some(session) = session {
            ensure!(count > 0, "session {session} isn't connected");
        }
        Ok(json!({ "connections": count }))
    }

    /// Simulates the expiry of the `chosen` session, or of all: disconnects the client, and closes
    /// its session over a separate connection. The client can't distinguish that from a real
    /// expiry.
    async fn expire(&mut self, chosen: Option<SessionId>) -> Result<Value> {
        self.leader().await?;
        let sessions = self.proxy.block(chosen);
        for (session, _) in &sessions {
            self.proxy.disconnect(Some(*session)).await;
        }
        let mut count = 0;
        for (session, credentials) in sessions {
            if let Some(zxid) = self.close(session, credentials).await? {
                self.servers.await_applied(zxid).await?;
                count += 1;
            }
            self.proxy.forget(session);
        }
        if let Some(session) = chosen {
            ensure!(count > 0, "session {session} doesn't exist, or has ended");
        }
        Ok(json!({ "sessions": count }))
    }

    /// Closes a session. Returns the zxid of the closing, or `None` if the session had ended
    /// already.
    async fn close(
        &mut self,
        session: SessionId,
        credentials: Credentials,
    ) -> Result<Option<Zxid>> {
        // Try the client's last server first: a local session exists only there.
        let mut server = credentials.server;
        if self.servers.has_fault_at(server) {
            let leader = self.leader().await?;
            server = self.servers.address(leader)?;
        }
        loop {
            // This fails if that server is down, or if the client's last handshake overtakes ours.
            if let Ok(closed) = close_at(server, session, &credentials.password).await {
                return Ok(closed);
            }
            sleep(POLL_INTERVAL).await;
            let leader = self.leader().await?;
            server = self.servers.address(leader)?;
        }
    }
}

/// Resumes a session and closes it.
async fn close_at(server: SocketAddr, session: SessionId, password: &[u8]) -> Result<Option<Zxid>> {
    let mut stream = TcpStream::connect(server).await?;
    let mut out = Vec::new();
    let handshake = ConnectRequest {
        protocol_version: 0,
        last_zxid_seen: Zxid(0),
        timeout_ms: SESSION_TIMEOUT_MS,
        session,
        password: Some(password),
        read_only: Some(false),
    };
    handshake.encode_frame(&mut out);
    stream.write_all(&out).await?;
    let (response, _) = read_head(&mut stream).await?;
    if ConnectResponse::decode(&response[LENGTH_SIZE..])?.timeout_ms <= 0 {
        return Ok(None);
    }
    out.clear();
    let mark = frame::begin(&mut out);
    jute::put_i32(&mut out, 1);
    jute::put_i32(&mut out, op_code::CLOSE_SESSION);
    frame::end(&mut out, mark);
    stream.write_all(&out).await?;
    let (reply, _) = read_head(&mut stream).await?;
    let (header, _) = ReplyHeader::split(&reply[LENGTH_SIZE..]).context("a short reply")?;
    ensure!(
        header.err == ErrorCode::OK,
        "the server rejected the request"
    );
    Ok(Some(header.zxid))
}

/// The next line, or an error if it's too long; `None` at the end of the input.
async fn read_line(input: &mut BufReader<tokio::io::Stdin>) -> Option<Result<Vec<u8>>> {
    let mut is_too_long = false;
    loop {
        let mut line = Vec::new();
        let mut limited = (&mut *input).take(LINE_BYTES_MAX);
        if limited.read_until(b'\n', &mut line).await.ok()? == 0 {
            return None;
        }
        if limited.limit() == 0 && !line.ends_with(b"\n") {
            is_too_long = true;
        } else if is_too_long {
            return Some(Err(anyhow!("it's longer than {LINE_BYTES_MAX} bytes")));
        } else {
            return Some(Ok(line));
        }
    }
}
