//! A client with its own codec, since tests must not rely on the codec that they test.

use std::io::{self, ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use anyhow::{Context, Result, ensure};

/// Operations.
pub mod op {
    pub const CREATE: i32 = 1;
    pub const DELETE: i32 = 2;
    pub const EXISTS: i32 = 3;
    pub const GET_DATA: i32 = 4;
    pub const SET_DATA: i32 = 5;
    pub const GET_ACL: i32 = 6;
    pub const SET_ACL: i32 = 7;
    pub const GET_CHILDREN: i32 = 8;
    pub const SYNC: i32 = 9;
    pub const PING: i32 = 11;
    pub const GET_CHILDREN2: i32 = 12;
    pub const CHECK: i32 = 13;
    pub const MULTI: i32 = 14;
    pub const CREATE2: i32 = 15;
    pub const RECONFIG: i32 = 16;
    pub const CREATE_CONTAINER: i32 = 19;
    pub const DELETE_CONTAINER: i32 = 20;
    pub const CREATE_TTL: i32 = 21;
    pub const AUTH: i32 = 100;
    pub const SET_WATCHES: i32 = 101;
    pub const SASL: i32 = 102;
    pub const SET_WATCHES2: i32 = 105;
    pub const ADD_WATCH: i32 = 106;
    pub const CLOSE_SESSION: i32 = -11;
}

/// Error codes.
pub mod code {
    pub const OK: i32 = 0;
    pub const SYSTEM_ERROR: i32 = -1;
    pub const MARSHALLING_ERROR: i32 = -5;
    pub const UNIMPLEMENTED: i32 = -6;
    pub const BAD_ARGUMENTS: i32 = -8;
    pub const NEW_CONFIG_NO_QUORUM: i32 = -13;
    pub const RECONFIG_IN_PROGRESS: i32 = -14;
    pub const NO_NODE: i32 = -101;
    pub const NO_AUTH: i32 = -102;
    pub const BAD_VERSION: i32 = -103;
    pub const NODE_EXISTS: i32 = -110;
    pub const SESSION_EXPIRED: i32 = -112;
    pub const AUTH_FAILED: i32 = -115;
    pub const SESSION_MOVED: i32 = -118;
    pub const NOT_READ_ONLY: i32 = -119;
    pub const RECONFIG_DISABLED: i32 = -123;
    pub const THROTTLED_OP: i32 = -127;
}

/// Permissions, scheme and id.
pub type AclEntry<'a> = (i32, &'a str, &'a str);

const OPEN_ACL: &[AclEntry<'_>] = &[(31, "world", "anyone")];

/// Encodes records.
#[derive(Clone, Debug, Default)]
pub struct Encoder(pub Vec<u8>);

impl Encoder {
    /// An empty record.
    pub const fn new() -> Self {
        Self(Vec::new())
    }

    /// A 32-bit integer.
    pub fn int(mut self, value: i32) -> Self {
        self.0.extend_from_slice(&value.to_be_bytes());
        self
    }

    /// A 64-bit integer.
    pub fn long(mut self, value: i64) -> Self {
        self.0.extend_from_slice(&value.to_be_bytes());
        self
    }

    /// A boolean.
    pub fn flag(mut self, value: bool) -> Self {
        self.0.push(u8::from(value));
        self
    }

    /// A buffer or null.
    pub fn buffer(self, value: Option<&[u8]>) -> Self {
        match value {
            None => self.int(-1),
            Some(bytes) => {
                let mut out = self.int(i32::try_from(bytes.len()).unwrap_or(i32::MAX));
                out.0.extend_from_slice(bytes);
                out
            }
        }
    }

    /// A string.
    pub fn text(self, value: &str) -> Self {
        self.buffer(Some(value.as_bytes()))
    }

    /// An ACL that allows everything to everyone.
    pub fn open_acl(self) -> Self {
        self.acl(OPEN_ACL)
    }

    /// An ACL.
    pub fn acl(self, acl: &[AclEntry<'_>]) -> Self {
        let out = self.int(i32::try_from(acl.len()).unwrap_or(i32::MAX));
        let add = |out: Self, &(perms, scheme, id)| out.int(perms).text(scheme).text(id);
        acl.iter().fold(out, add)
    }

    /// Raw bytes.
    pub fn raw(mut self, bytes: &[u8]) -> Self {
        self.0.extend_from_slice(bytes);
        self
    }
}

/// A request in wire format, with its length.
pub fn packet(xid: i32, op: i32, body: &[u8]) -> Vec<u8> {
    let request = Encoder::new().int(xid).int(op).raw(body).0;
    Encoder::new().buffer(Some(&request)).0
}

/// The flag of an ephemeral node for [`create`].
pub const EPHEMERAL: i32 = 1;

/// The body of a create request with an open ACL; `flags` as in Java's `CreateMode`.
pub fn create(path: &str, data: &[u8], flags: i32) -> Vec<u8> {
    create_with_acl(path, data, OPEN_ACL, flags)
}

/// Like [`create`], with this ACL.
pub fn create_with_acl(path: &str, data: &[u8], acl: &[AclEntry<'_>], flags: i32) -> Vec<u8> {
    let out = Encoder::new().text(path).buffer(Some(data));
    out.acl(acl).int(flags).0
}

/// The body of a setACL request for any version.
pub fn set_acl(path: &str, acl: &[AclEntry<'_>]) -> Vec<u8> {
    Encoder::new().text(path).acl(acl).int(-1).0
}

/// The body of an auth request.
pub fn auth(scheme: &str, credentials: &str) -> Vec<u8> {
    Encoder::new().int(0).text(scheme).text(credentials).0
}

/// The body of an exists, getData or getChildren request.
pub fn read(path: &str) -> Vec<u8> {
    Encoder::new().text(path).flag(false).0
}

/// Like [`read`], but sets a watch.
pub fn read_and_watch(path: &str) -> Vec<u8> {
    Encoder::new().text(path).flag(true).0
}

/// The body of a setData request for any version.
pub fn set(path: &str, data: &[u8]) -> Vec<u8> {
    Encoder::new().text(path).buffer(Some(data)).int(-1).0
}

/// The body of a delete request for any version.
pub fn delete(path: &str) -> Vec<u8> {
    Encoder::new().text(path).int(-1).0
}

/// The body of a multi with these operations and their bodies.
pub fn multi(requests: &[(i32, Vec<u8>)]) -> Vec<u8> {
    let add =
        |out: Encoder, (op, body): &(i32, Vec<u8>)| out.int(*op).flag(false).int(-1).raw(body);
    let out = requests.iter().fold(Encoder::new(), add);
    out.int(-1).flag(true).int(-1).0
}

/// Decodes records.
#[derive(Clone, Debug)]
pub struct Decoder<'a>(pub &'a [u8]);

impl<'a> Decoder<'a> {
    fn take(&mut self, n: usize) -> Result<&'a [u8]> {
        let (head, tail) = self.0.split_at_checked(n).context("the reply ends early")?;
        self.0 = tail;
        Ok(head)
    }

    /// A 32-bit integer.
    pub fn int(&mut self) -> Result<i32> {
        Ok(i32::from_be_bytes(self.take(4)?.try_into()?))
    }

    /// A 64-bit integer.
    pub fn long(&mut self) -> Result<i64> {
        Ok(i64::from_be_bytes(self.take(8)?.try_into()?))
    }

    /// A boolean.
    pub fn flag(&mut self) -> Result<bool> {
        Ok(self.take(1)?.iter().any(|byte| *byte != 0))
    }

    /// A buffer or null.
    pub fn buffer(&mut self) -> Result<Option<&'a [u8]>> {
        match self.int()? {
            -1 => Ok(None),
            n => self.take(usize::try_from(n)?).map(Some),
        }
    }

    /// A string.
    pub fn text(&mut self) -> Result<String> {
        Ok(self
            .buffer()?
            .map_or("null".into(), |b| String::from_utf8_lossy(b).into_owned()))
    }
}

/// A reply.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Reply {
    /// The request's xid.
    pub xid: i32,
    /// The zxid of this write, or for other requests the server's last zxid.
    pub zxid: i64,
    /// 0, or one of [`code`].
    pub error: i32,
    /// The bytes after the header.
    pub body: Vec<u8>,
}

impl Reply {
    /// Decodes a reply.
    pub fn read(frame: &[u8]) -> Result<Self> {
        let mut r = Decoder(frame);
        Ok(Self {
            xid: r.int()?,
            zxid: r.long()?,
            error: r.int()?,
            body: r.0.to_vec(),
        })
    }
}

/// The metadata of a node, with the fields of ZooKeeper's `Stat`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Stat {
    pub czxid: i64,
    pub mzxid: i64,
    pub ctime: i64,
    pub mtime: i64,
    pub version: i32,
    pub cversion: i32,
    pub aversion: i32,
    /// The session of an ephemeral node.
    pub owner: i64,
    pub data_length: i32,
    pub children: i32,
    pub pzxid: i64,
}

impl Stat {
    /// Decodes a stat.
    pub fn read(r: &mut Decoder<'_>) -> Result<Self> {
        Ok(Self {
            czxid: r.long()?,
            mzxid: r.long()?,
            ctime: r.long()?,
            mtime: r.long()?,
            version: r.int()?,
            cversion: r.int()?,
            aversion: r.int()?,
            owner: r.long()?,
            data_length: r.int()?,
            children: r.int()?,
            pzxid: r.long()?,
        })
    }
}

/// A session and its connection.
#[derive(Debug)]
pub struct Client {
    /// The connection.
    pub stream: TcpStream,
    /// The session id; 0 when the server has refused the session.
    pub session: i64,
    /// The password to resume the session.
    pub password: Vec<u8>,
    /// The negotiated session timeout in ms; 0 when the server has refused the session.
    pub timeout: i32,
    /// The size of the connect response in bytes.
    pub response_size: usize,
    /// Whether the server has closed the connection.
    pub closed: bool,
}

/// The connect request.
#[derive(Clone, Debug)]
pub struct ConnectRequest {
    /// The largest zxid that the client has seen.
    pub last_zxid: i64,
    /// The requested session timeout in ms.
    pub timeout: i32,
    /// The session to resume; 0 for a new one.
    pub session: i64,
    /// The session's password.
    pub password: Vec<u8>,
    /// Whether to send the `readOnly` byte.
    pub with_read_only: bool,
}

impl Default for ConnectRequest {
    fn default() -> Self {
        Self {
            last_zxid: 0,
            timeout: 30_000,
            session: 0,
            password: vec![0; 16],
            with_read_only: true,
        }
    }
}

impl ConnectRequest {
    /// The encoded request, with its length.
    pub fn packet(&self) -> Vec<u8> {
        Encoder::new().buffer(Some(&self.body())).0
    }

    /// The encoded request, without its length.
    pub fn body(&self) -> Vec<u8> {
        let out = Encoder::new()
            .int(0)
            .long(self.last_zxid)
            .int(self.timeout)
            .long(self.session)
            .buffer(Some(&self.password));
        if self.with_read_only {
            out.flag(false).0
        } else {
            out.0
        }
    }
}

/// Timeout for a reply. It's generous, since the machine may be busy.
const REPLY_TIMEOUT: Duration = Duration::from_secs(60);

fn is_timeout(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut)
}

/// A reply or event, without its length.
pub type Frame = Vec<u8>;

impl Client {
    /// Opens a session. If the server closes the connection instead, `closed` is set.
    pub fn connect(address: SocketAddr, handshake: &ConnectRequest) -> Result<Self> {
        let mut client = Self::open(address)?;
        client.send_connect(handshake)?;
        client.await_session()?;
        Ok(client)
    }

    /// Connects without sending a connect request.
    pub fn open(address: SocketAddr) -> Result<Self> {
        Self::over(TcpStream::connect(address)?, REPLY_TIMEOUT)
    }

    /// Like [`Client::open`], on this connection and with this timeout for reading and writing.
    pub fn over(stream: TcpStream, timeout: Duration) -> Result<Self> {
        stream.set_nodelay(true)?;
        stream.set_read_timeout(Some(timeout))?;
        stream.set_write_timeout(Some(timeout))?;
        Ok(Self {
            stream,
            session: 0,
            password: Vec::new(),
            timeout: 0,
            response_size: 0,
            closed: false,
        })
    }

    /// Sends the connect request.
    pub fn send_connect(&mut self, handshake: &ConnectRequest) -> Result<()> {
        self.send_frame(&handshake.body())
    }

    /// Receives the connect response.
    pub fn await_session(&mut self) -> Result<()> {
        if let Some(frame) = self.receive()? {
            let mut r = Decoder(&frame);
            r.int()?;
            self.timeout = r.int()?;
            self.session = r.long()?;
            self.password = r.buffer()?.unwrap_or_default().to_vec();
            self.response_size = frame.len();
        }
        Ok(())
    }

    /// Sends raw bytes. If the connection is broken, `closed` is set.
    pub fn send_raw(&mut self, bytes: &[u8]) {
        if self.stream.write_all(bytes).is_err() {
            self.closed = true;
        }
    }

    /// Sends bytes until the server has taken none for `timeout`. Returns whether all were sent.
    pub fn send_if_taken(&mut self, mut bytes: &[u8], timeout: Duration) -> Result<bool> {
        self.stream.set_write_timeout(Some(timeout))?;
        while !bytes.is_empty() {
            match self.stream.write(bytes) {
                Ok(sent) => bytes = bytes.get(sent..).unwrap_or_default(),
                Err(error) if is_timeout(&error) => {
                    return Ok(false);
                }
                Err(error) => return Err(error.into()),
            }
        }
        Ok(true)
    }

    /// The connect request that resumes this session on another connection.
    pub fn resumption(&self) -> ConnectRequest {
        ConnectRequest {
            session: self.session,
            password: self.password.clone(),
            ..ConnectRequest::default()
        }
    }

    /// Closes the connection without closing the session.
    pub fn hang_up(&mut self) {
        // The connection may be closed already.
        let _ = self.stream.shutdown(std::net::Shutdown::Both);
        self.closed = true;
    }

    /// Sends a packet.
    pub fn send_frame(&mut self, body: &[u8]) -> Result<()> {
        self.send_raw(&Encoder::new().buffer(Some(body)).0);
        Ok(())
    }

    /// Sends a request.
    pub fn send(&mut self, xid: i32, op: i32, body: &[u8]) -> Result<()> {
        self.send_raw(&packet(xid, op, body));
        Ok(())
    }

    /// Waits for the next packet; `None` when the server has closed the connection.
    pub fn receive(&mut self) -> Result<Option<Frame>> {
        let mut length = [0; 4];
        if !self.fill(&mut length)? {
            return Ok(None);
        }
        let length = i32::from_be_bytes(length);
        ensure!(length >= 0, "a reply of length {length}");
        let mut frame = vec![0; usize::try_from(length)?];
        Ok(self.fill(&mut frame)?.then_some(frame))
    }

    fn fill(&mut self, buffer: &mut [u8]) -> Result<bool> {
        match self.stream.read_exact(buffer) {
            Ok(()) => Ok(true),
            Err(error) if is_timeout(&error) => Err(error).context("no reply in time"),
            Err(_) => {
                self.closed = true;
                Ok(false)
            }
        }
    }

    /// Waits for the reply to a request, skipping watch events.
    pub fn reply_to(&mut self, xid: i32) -> Result<Reply> {
        let frames = self.receive_until(xid)?;
        let reply = frames.last().map(|frame| Reply::read(frame)).transpose()?;
        let reply = reply.filter(|reply| reply.xid == xid);
        reply.context("the connection has ended")
    }

    /// Sends a request and waits for the reply.
    pub fn call(&mut self, xid: i32, op: i32, body: &[u8]) -> Result<Reply> {
        self.send(xid, op, body)?;
        self.reply_to(xid)
    }

    /// Creates a node with an open ACL.
    pub fn create(&mut self, path: &str, data: &[u8]) -> Result<()> {
        let reply = self.call(1, op::CREATE, &create(path, data, 0))?;
        ensure!(reply.error == 0, "create {path}: {}", reply.error);
        Ok(())
    }

    /// Receives all packets up to and including the reply to `xid`, or until the connection ends.
    pub fn receive_until(&mut self, xid: i32) -> Result<Vec<Frame>> {
        let mut frames = Vec::new();
        while !self.closed
            && let Some(frame) = self.receive()?
        {
            let found = Decoder(&frame).int()?;
            frames.push(frame);
            if found == xid {
                break;
            }
        }
        Ok(frames)
    }
}
