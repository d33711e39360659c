//! A connection's stream, its transport, and what is known about its unread input.
//!
//! Readiness is edge-triggered: the kernel reports new input once, so [`Socket`] must remember it
//! until a read finds nothing more.

use std::io::{self, IoSlice, Read, Write};

use mio::Registry;
use mio::event::Event;
use roo_base::limits;

use super::buffers::Output;
use crate::client::stream::Stream;
use crate::client::transport::{ReadOutcome, Tls, TlsFailure, Transport};

/// The maximum number of slices in one vectored write.
const WRITE_PIECES: usize = 32;

/// A client's stream and its readiness. The three conditions are independent: events and reads
/// report them in any order.
#[derive(Debug)]
pub(crate) struct Socket {
    stream: Stream,
    transport: Transport,
    /// The stream may have more to read.
    is_readable: bool,
    /// The kernel has reported that the client will send no more. Earlier data may still be unread.
    has_hung_up: bool,
    /// All input has been read: the stream is at its end.
    is_at_eof: bool,
}

impl Socket {
    /// `stream` must already be registered for events.
    pub(crate) fn new(stream: Stream, transport: Transport) -> Self {
        let mut socket = Self {
            stream,
            transport,
            is_readable: false,
            has_hung_up: false,
            is_at_eof: false,
        };
        // A local client that closed its end before the registration has caused no event.
        socket.on_wake();
        socket
    }

    pub(crate) const fn stream(&self) -> &Stream {
        &self.stream
    }

    pub(crate) fn into_stream(self) -> Stream {
        self.stream
    }

    pub(crate) const fn transport(&self) -> &Transport {
        &self.transport
    }

    pub(crate) fn tls_mut(&mut self) -> Option<&mut Tls> {
        match &mut self.transport {
            Transport::Tls(tls) => Some(tls),
            Transport::Plain | Transport::Undetermined => None,
        }
    }

    pub(crate) const fn is_readable(&self) -> bool {
        self.is_readable
    }

    pub(crate) const fn has_hung_up(&self) -> bool {
        self.has_hung_up
    }

    pub(crate) const fn is_at_eof(&self) -> bool {
        self.is_at_eof
    }

    pub(super) fn memory(&self) -> usize {
        self.stream.memory() + self.transport.memory()
    }

    /// The client's first byte has shown whether it uses TLS.
    pub(crate) fn on_transport_detected(&mut self, transport: Transport) {
        self.transport = transport;
    }

    #[inline]
    pub(crate) fn on_event(&mut self, event: &Event) {
        self.is_readable |= event.is_readable() || event.is_read_closed();
        self.has_hung_up |= event.is_read_closed();
    }

    /// Handles a wake-up from another thread, which is how in-process streams report events.
    pub(crate) fn on_wake(&mut self) {
        self.is_readable = true;
        if let Stream::Local(end) = &self.stream {
            self.has_hung_up |= end.is_client_closed();
        }
    }

    /// Lets the connection read again without an event.
    pub(crate) const fn assume_readable(&mut self) {
        self.is_readable = true;
    }

    /// Keeps the connection reading, because a layer above still has input. A later read detects
    /// the end of the stream again.
    pub(super) const fn postpone_eof(&mut self) {
        (self.is_readable, self.is_at_eof) = (true, false);
    }

    /// Stops reading until the next event.
    pub(crate) const fn stop_reading(&mut self) {
        self.is_readable = false;
    }

    /// Reads once, without decrypting. Returns the number of bytes, which is 0 if there are none.
    #[inline]
    pub(super) fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        loop {
            match self.stream.read(buffer) {
                Ok(0) => {
                    self.is_readable = false;
                    self.is_at_eof = true;
                    return Ok(0);
                }
                Ok(n) => {
                    // A short read has emptied the socket, and new data will cause another event.
                    // But if the end of the input was reported together with these bytes, no
                    // further event follows.
                    self.is_readable = n == buffer.len() || self.has_hung_up;
                    return Ok(n);
                }
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                    self.is_readable = false;
                    return Ok(0);
                }
                Err(error) => {
                    self.is_readable = false;
                    return Err(error);
                }
            }
        }
    }

    /// Reads and decrypts; `None` if the transport isn't TLS.
    #[inline]
    pub(crate) fn read_tls(
        &mut self,
        buffer: &mut [u8],
    ) -> Option<Result<ReadOutcome, TlsFailure>> {
        let Transport::Tls(tls) = &mut self.transport else {
            return None;
        };
        let result = tls.receive(&mut self.stream, self.has_hung_up, buffer);
        if let Ok(received) = &result {
            self.is_readable = received.has_more;
            self.is_at_eof = received.at_eof;
        }
        Some(result)
    }

    /// Writes up to `max` bytes of `output`. Returns how many, and whether the socket may take more.
    pub(super) fn write(&mut self, output: &Output, mut max: usize) -> io::Result<(usize, bool)> {
        let pieces = output.pieces();
        if let Transport::Tls(tls) = &mut self.transport {
            let sent = tls.send(&mut self.stream, pieces, max)?;
            return Ok((sent.taken, sent.is_flushed));
        }
        let mut pieces = pieces.map_while(|piece| {
            let piece = piece.get(..max).unwrap_or(piece);
            max -= piece.len();
            (!piece.is_empty()).then_some(piece)
        });
        let written = if output.unsent_shared() > 0 {
            let mut slices = [IoSlice::new(&[]); WRITE_PIECES];
            for (slice, piece) in slices.iter_mut().zip(pieces) {
                *slice = IoSlice::new(piece);
            }
            self.stream.write_vectored(&slices)
        } else if let Some(piece) = pieces.next() {
            self.stream.write(piece)
        } else {
            return Ok((0, true));
        };
        match written {
            Ok(0) => Err(io::ErrorKind::WriteZero.into()),
            Ok(n) => Ok((n, true)),
            Err(error) if error.kind() == io::ErrorKind::Interrupted => Ok((0, true)),
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => Ok((0, false)),
            Err(error) => Err(error),
        }
    }

    pub(crate) fn deregister(&mut self, registry: &Registry) -> io::Result<()> {
        self.stream.deregister(registry)
    }

    /// Ends the output, and discards unread input. Otherwise the kernel would reset the connection
    /// when it's closed, and the client could lose the last replies. Fails if a read does.
    pub(super) fn shut_down(&mut self, scratch: &mut [u8]) -> io::Result<()> {
        if let Transport::Tls(tls) = &mut self.transport {
            tls.close(&mut self.stream);
        }
        if self.stream.shutdown_write().is_err() {
            return Ok(());
        }
        let mut budget = limits::READ_ROUND_BYTES;
        self.is_readable = true;
        while self.is_readable && budget > 0 {
            let n = self.read(scratch)?;
            budget = budget.saturating_sub(n.max(1));
        }
        Ok(())
    }
}
