//! The transport layer between a client's socket and its connection's buffers: plaintext or TLS.
//!
//! All encryption happens on the I/O threads, so that it doesn't slow down the replica thread.

use std::io::{self, Read, Write};
use std::sync::Arc;
use std::time::{Duration, Instant};

use roo_base::limits;
use rustls::pki_types::CertificateDer;
use rustls::{ServerConfig, ServerConnection};

use crate::client::stream::Stream;
use crate::security::acceptor::{Handshake, TlsAcceptor};
use crate::security::client_certificates::Usage;

/// How long an I/O thread decrypts one client's input before it serves others. A single record may
/// take longer.
const TLS_TIME_SLICE: Duration = Duration::from_micros(200);

/// The first byte of every TLS connection: the record type of the `ClientHello`. Plaintext clients
/// begin with the length of a packet or with a four-letter word.
const HANDSHAKE_RECORD_TYPE: u8 = 22;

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

/// What a client speaks on a port that accepts connections with and without TLS.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Protocol {
    Plain,
    Tls,
}

/// The protocol of a new connection's client; `None` if it hasn't sent anything yet.
///
/// # Errors
/// When the connection is broken or closed.
pub(super) fn detect_protocol(socket: &Stream) -> io::Result<Option<Protocol>> {
    let mut first = [0];
    match socket.peek(&mut first) {
        Ok(0) => Err(io::ErrorKind::UnexpectedEof.into()),
        Ok(_) if is_tls(&first) => Ok(Some(Protocol::Tls)),
        Ok(_) => Ok(Some(Protocol::Plain)),
        Err(error) if would_block(&error) => Ok(None),
        Err(error) => Err(error),
    }
}

/// Whether the first bytes of a connection are those of TLS.
#[must_use]
pub fn is_tls(first: &[u8]) -> bool {
    first.first() == Some(&HANDSHAKE_RECORD_TYPE)
}

/// The TLS state of one connection.
#[derive(Debug)]
pub struct Tls {
    session: ServerConnection,
    /// Counts the connection as a handshake in progress; `None` once the handshake is complete.
    handshake: Option<Handshake>,
    pub(super) certificate_usage: Option<Usage>,
    /// Decrypted bytes that the connection hasn't taken yet.
    unread: usize,
    /// Encrypted bytes that the socket hasn't taken yet.
    unsent: usize,
    /// Bytes of the current packet that aren't encrypted yet.
    packet_rest: usize,
}

/// The result of [`Tls::receive`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ReadOutcome {
    /// Decrypted bytes in the buffer.
    pub bytes: usize,
    /// The socket or the TLS state may have more.
    pub has_more: bool,
    /// The client will send no more.
    pub at_eof: bool,
    /// This read has completed the handshake.
    pub has_completed_handshake: bool,
}

/// Why a connection with TLS can't go on.
#[derive(Debug)]
pub enum TlsFailure {
    Socket(io::Error),
    /// What the client sent isn't acceptable.
    Tls(rustls::Error),
}

/// The result of [`Tls::send`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WriteOutcome {
    /// How many bytes of the output are encrypted. They must not be passed again.
    pub taken: usize,
    /// Whether the socket has taken everything that it was offered.
    pub is_flushed: bool,
}

impl Tls {
    /// Creates the TLS state for a new connection, before its handshake.
    ///
    /// # Errors
    /// When the configuration is unusable.
    pub fn new(config: Arc<ServerConfig>, handshake: Handshake) -> Result<Self, rustls::Error> {
        Ok(Self {
            session: ServerConnection::new(config)?,
            handshake: Some(handshake),
            certificate_usage: None,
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

    /// Reads from the socket and decrypts into `buffer`, until the socket is empty, the buffer is
    /// full, or the connection has used up its time or byte budget. `hung_up` means that the socket
    /// must be read to its end, because no further event will report that.
    ///
    /// # Errors
    /// When the connection must be closed. After a TLS error, the client is sent an alert.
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
        let deadline = Instant::now() + TLS_TIME_SLICE;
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
                // Many clients close the socket without sending `close_notify`. That's harmless,
                // because an incomplete packet is never served.
                Ok(_) | Err(_) => {
                    received.has_more = false;
                    received.at_eof = true;
                    return Ok(received);
                }
            }
            // Limit the time as well as the bytes: a client can force a costly key update with
            // every second record.
            if source.is_empty || budget == 0 || Instant::now() > deadline {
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
                    // Try to send the alert. If that fails, the client only sees the connection
                    // close.
                    let _ = self.session.write_tls(source.socket);
                    return Err(TlsFailure::Tls(error));
                }
            }
            if self.handshake.is_some() && !self.session.is_handshaking() {
                self.handshake = None;
                received.has_completed_handshake = true;
            }
        }
    }

    /// Encrypts and sends up to about `max` bytes of output, together with pending TLS protocol
    /// messages.
    ///
    /// No record contains more than one packet. The Python client kazoo reads one packet after
    /// `select` and then waits for the socket again, so it would only notice a second packet in the
    /// same record when more data arrives.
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
                            is_flushed: false,
                        });
                    }
                    Err(error) => return Err(error),
                }
            }
            self.unsent = 0;
            if taken >= max {
                let is_flushed = true;
                return Ok(WriteOutcome { taken, is_flushed });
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
                let is_flushed = piece.is_none();
                return Ok(WriteOutcome { taken, is_flushed });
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

    /// Sends `close_notify`, which tells the client that no more data follows.
    pub fn close(&mut self, socket: &mut Stream) {
        self.session.send_close_notify();
        // If this fails, the client only sees the connection close.
        let _ = self.session.write_tls(socket);
    }
}

/// The size of the packet at the start of `output`, including its length prefix. The response to a
/// four-letter word has no prefix, but its first letters decode as a huge length, so it's treated
/// as one packet.
fn packet_size(output: &[u8]) -> usize {
    let length = output.first_chunk().map_or(0, |it| u32::from_be_bytes(*it));
    usize::try_from(length)
        .unwrap_or(usize::MAX)
        .saturating_add(size_of::<u32>())
}

fn would_block(error: &io::Error) -> bool {
    error.kind() == io::ErrorKind::WouldBlock
}

/// Wraps a socket and remembers when a short read has emptied it, which saves a system call for
/// most packets.
struct Source<'a> {
    socket: &'a mut Stream,
    hung_up: bool,
    is_empty: bool,
}

impl Read for Source<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let n = self.socket.read(buffer)?;
        // A short read has emptied the socket. New data will cause another readiness event.
        self.is_empty = n < buffer.len() && !self.hung_up && n > 0;
        Ok(n)
    }
}

impl TlsAcceptor {
    /// Creates the TLS state for a new connection, and counts its handshake as in progress.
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
