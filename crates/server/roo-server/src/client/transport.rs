//! What lies between a client's socket and the buffers of its connection: nothing, or TLS.
//!
//! Only I/O threads use TLS, because encryption takes time that the replica thread doesn't have.

use std::io::{self, Read, Write};
use std::sync::Arc;
use std::time::{Duration, Instant};

use roo_base::limits;
use rustls::pki_types::CertificateDer;
use rustls::{ServerConfig, ServerConnection};

use crate::client::stream::Stream;
use crate::security::acceptor::{Handshake, TlsAcceptor};

/// How long an I/O thread decrypts what one client has sent before others get their turn, unless
/// that is a single record.
const TLS_TIME_SLICE: Duration = Duration::from_micros(200);

/// The first byte of every TLS connection: the type of the record with the client's greeting.
/// Clients without TLS begin with the length of a packet or with a four-letter word.
const GREETING: u8 = 22;

/// The memory of an idle TLS connection: its keys, the client's certificates, and a small buffer.
const IDLE_BYTES: usize = 8 * 1024;

#[derive(Debug, Default)]
pub enum Transport {
    #[default]
    Plain,
    /// On a port for clients with and without TLS, the first byte decides.
    Undetermined,
    Tls(Box<Tls>),
}

impl Transport {
    /// Whether its connection needs a costly handshake before it can be served.
    #[must_use]
    pub fn is_handshaking(&self) -> bool {
        match self {
            Self::Plain => false,
            Self::Undetermined => true,
            Self::Tls(tls) => tls.handshake.is_some(),
        }
    }

    /// Memory that it uses, in bytes.
    #[must_use]
    pub fn memory(&self) -> usize {
        match self {
            Self::Plain | Self::Undetermined => 0,
            Self::Tls(tls) => IDLE_BYTES + tls.unread + tls.unsent,
        }
    }
}

/// Whether the client of a new connection speaks TLS; `None` if it hasn't said anything yet.
///
/// # Errors
/// When the connection is broken or closed.
pub fn speaks_tls(socket: &Stream) -> io::Result<Option<bool>> {
    let mut first = [0];
    match socket.peek(&mut first) {
        Ok(0) => Err(io::ErrorKind::UnexpectedEof.into()),
        Ok(_) => Ok(Some(is_tls(&first))),
        Err(error) if would_block(&error) => Ok(None),
        Err(error) => Err(error),
    }
}

/// Whether the first bytes of a connection are those of TLS.
#[must_use]
pub fn is_tls(first: &[u8]) -> bool {
    first.first() == Some(&GREETING)
}

/// The TLS of one connection.
#[derive(Debug)]
pub struct Tls {
    session: ServerConnection,
    /// `None` once the client may send requests.
    handshake: Option<Handshake>,
    /// Decrypted bytes that the connection hasn't taken yet.
    unread: usize,
    /// Encrypted bytes that the socket hasn't taken yet.
    unsent: usize,
    /// Bytes of the current packet that aren't encrypted yet.
    packet_rest: usize,
}

/// What a client has sent.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ReadOutcome {
    /// Decrypted bytes in the buffer.
    pub bytes: usize,
    /// The socket or the TLS state may have more.
    pub has_more: bool,
    /// The client will send no more.
    pub at_end: bool,
    /// These bytes have completed the handshake.
    pub is_welcome: bool,
}

/// Why a connection with TLS can't go on.
#[derive(Debug)]
pub enum TlsFailure {
    Socket(io::Error),
    /// What the client sent isn't acceptable.
    Tls(rustls::Error),
}

/// What happened to output.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WriteOutcome {
    /// How many bytes of the output are encrypted. They must not be passed again.
    pub taken: usize,
    /// Whether the socket has taken everything that it was offered.
    pub is_all: bool,
}

impl Tls {
    /// Prepares for a client's greeting.
    ///
    /// # Errors
    /// When the configuration is unusable.
    pub fn new(config: Arc<ServerConfig>, handshake: Handshake) -> Result<Self, rustls::Error> {
        Ok(Self {
            session: ServerConnection::new(config)?,
            handshake: Some(handshake),
            unread: 0,
            unsent: 0,
            packet_rest: 0,
        })
    }

    /// The client's certificate, followed by those of its authorities; empty without one.
    #[must_use]
    pub fn certificates(&self) -> &[CertificateDer<'static>] {
        self.session.peer_certificates().unwrap_or_default()
    }

    /// Reads from the socket and decrypts into `buffer`, until either has nothing left for the
    /// other, or the connection's turn is over. `hung_up` means that the socket must be read to its
    /// end, because no further event will report that.
    ///
    /// # Errors
    /// When the connection can't go on. The client has been told why.
    pub fn receive(
        &mut self,
        socket: &mut Stream,
        hung_up: bool,
        buffer: &mut [u8],
    ) -> Result<ReadOutcome, TlsFailure> {
        let mut source = Source {
            socket,
            hung_up,
            is_empty: false,
        };
        let mut received = ReadOutcome {
            has_more: true,
            ..ReadOutcome::default()
        };
        let mut budget = limits::READ_STEP_BYTES;
        let end = Instant::now() + TLS_TIME_SLICE;
        loop {
            let space = buffer.get_mut(received.bytes..).unwrap_or_default();
            if space.is_empty() {
                return Ok(received);
            }
            match self.session.reader().read(space) {
                Ok(n) if n > 0 => {
                    received.bytes += n;
                    self.unread = self.unread.saturating_sub(n);
                    continue;
                }
                Err(error) if would_block(&error) => {}
                // Many clients close the socket without TLS's farewell. That's harmless, because an
                // incomplete packet is never served.
                Ok(_) | Err(_) => {
                    received.has_more = false;
                    received.at_end = true;
                    return Ok(received);
                }
            }
            // The time matters, too: a client can choose new keys with every second record.
            if source.is_empty || budget == 0 || Instant::now() > end {
                received.has_more = !source.is_empty;
                return Ok(received);
            }
            match self.session.read_tls(&mut source) {
                // Records without content count as well.
                Ok(n) => budget = budget.saturating_sub(n.max(1)),
                Err(error) if would_block(&error) => source.is_empty = true,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(TlsFailure::Socket(error)),
            }
            match self.session.process_new_packets() {
                Ok(state) => self.unread = state.plaintext_bytes_to_read(),
                Err(error) => {
                    // The reason. If the socket doesn't take it, the client sees only the end.
                    let _ = self.session.write_tls(source.socket);
                    return Err(TlsFailure::Tls(error));
                }
            }
            if self.handshake.is_some() && !self.session.is_handshaking() {
                self.handshake = None;
                received.is_welcome = true;
            }
        }
    }

    /// Encrypts about `max` bytes of output at most and sends them, together with what TLS itself has to say.
    ///
    /// No record contains more than one packet. kazoo reads one packet after `select` and then waits
    /// for the socket again, so it would find a second one in the same record only when more arrives.
    ///
    /// # Errors
    /// When the connection is broken.
    pub fn send<'a>(
        &mut self,
        socket: &mut Stream,
        mut pieces: impl Iterator<Item = &'a [u8]>,
        max: usize,
    ) -> io::Result<WriteOutcome> {
        let (mut taken, mut piece) = (0, pieces.next());
        loop {
            while self.session.wants_write() {
                match self.session.write_tls(socket) {
                    Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
                    Ok(n) => self.unsent = self.unsent.saturating_sub(n),
                    Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                    Err(error) if would_block(&error) => {
                        return Ok(WriteOutcome {
                            taken,
                            is_all: false,
                        });
                    }
                    Err(error) => return Err(error),
                }
            }
            self.unsent = 0;
            if taken >= max {
                let is_all = true;
                return Ok(WriteOutcome { taken, is_all });
            }
            let before = taken;
            while let Some(rest) = piece {
                let n = self.encrypt(rest)?;
                taken += n;
                if n < rest.len() {
                    piece = rest.get(n..);
                    break;
                }
                piece = pieces.next();
            }
            if taken == before {
                let is_all = piece.is_none();
                return Ok(WriteOutcome { taken, is_all });
            }
        }
    }

    /// Encrypts output until TLS takes no more at the moment, and returns how many bytes it has taken.
    fn encrypt(&mut self, output: &[u8]) -> io::Result<usize> {
        let mut taken = 0;
        while let Some(rest) = output.get(taken..).filter(|rest| !rest.is_empty()) {
            if self.packet_rest == 0 {
                self.packet_rest = packet_size(rest);
            }
            let packet = rest.get(..self.packet_rest).unwrap_or(rest);
            let n = self.session.writer().write(packet)?;
            if n == 0 {
                break;
            }
            taken += n;
            self.packet_rest -= n;
            self.unsent += n;
        }
        Ok(taken)
    }

    /// Tells the client that no more will follow.
    pub fn close(&mut self, socket: &mut Stream) {
        self.session.send_close_notify();
        // If the socket doesn't take it, the client sees only the end.
        let _ = self.session.write_tls(socket);
    }
}

/// The size of the packet at the start of the output, with its length. The answer to a four-letter
/// word isn't a packet: its first letters are a length beyond its end.
fn packet_size(output: &[u8]) -> usize {
    let length = output.first_chunk().map_or(0, |it| u32::from_be_bytes(*it));
    usize::try_from(length)
        .unwrap_or(usize::MAX)
        .saturating_add(size_of::<u32>())
}

fn would_block(error: &io::Error) -> bool {
    error.kind() == io::ErrorKind::WouldBlock
}

/// A socket that knows when it's empty, which saves a call for most packets.
struct Source<'a> {
    socket: &'a mut Stream,
    hung_up: bool,
    is_empty: bool,
}

impl Read for Source<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let n = self.socket.read(buffer)?;
        // New data will cause another event.
        self.is_empty = n < buffer.len() && !self.hung_up && n > 0;
        Ok(n)
    }
}

impl TlsAcceptor {
    /// Prepares for a client's greeting.
    ///
    /// # Errors
    /// When the configuration is unusable.
    pub fn accept(&self) -> Result<Tls, rustls::Error> {
        Tls::new(
            self.certificates.config(),
            Handshake::begin(&self.handshakes),
        )
    }
}
