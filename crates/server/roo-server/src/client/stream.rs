//! The byte stream of a client connection: a TCP socket, or an in-process pipe.

use std::io::{self, IoSlice, Read, Write};
use std::net::Shutdown;

use mio::net::TcpStream;
use mio::{Interest, Registry, Token};

use crate::shared::local::ServerEnd;

#[derive(Debug)]
pub enum Stream {
    Socket(TcpStream),
    Local(ServerEnd),
}

impl Stream {
    #[must_use]
    pub const fn is_local(&self) -> bool {
        matches!(self, Self::Local(_))
    }

    /// The socket, if there is one.
    #[must_use]
    pub const fn socket(&self) -> Option<&TcpStream> {
        match self {
            Self::Socket(socket) => Some(socket),
            Self::Local(_) => None,
        }
    }

    /// Registers the stream for readiness events, with `slot` as its token.
    ///
    /// # Errors
    /// When the system can't watch the socket.
    pub fn register(&mut self, registry: &Registry, slot: usize) -> io::Result<()> {
        match self {
            Self::Socket(socket) => {
                let interest = Interest::READABLE | Interest::WRITABLE;
                registry.register(socket, Token(slot), interest)
            }
            Self::Local(end) => {
                end.register(slot);
                Ok(())
            }
        }
    }

    /// Stops the readiness events for this stream.
    ///
    /// # Errors
    /// When the socket isn't registered.
    pub fn deregister(&mut self, registry: &Registry) -> io::Result<()> {
        match self {
            Self::Socket(socket) => registry.deregister(socket),
            Self::Local(_) => Ok(()),
        }
    }

    /// Shuts down the sending side, so that the client sees the end of the stream.
    ///
    /// # Errors
    /// When the client has already left.
    pub fn shutdown_write(&self) -> io::Result<()> {
        match self {
            Self::Socket(socket) => socket.shutdown(Shutdown::Write),
            Self::Local(end) => {
                end.close();
                Ok(())
            }
        }
    }

    /// Reads the next bytes without consuming them.
    ///
    /// # Errors
    /// When the read fails or would block, or the stream isn't a socket.
    pub fn peek(&self, buffer: &mut [u8]) -> io::Result<usize> {
        match self {
            Self::Socket(socket) => socket.peek(buffer),
            Self::Local(_) => Err(io::ErrorKind::Unsupported.into()),
        }
    }

    /// The bytes of heap memory in the stream's buffers. A socket's kernel buffers don't count.
    #[must_use]
    pub fn memory(&self) -> usize {
        match self {
            Self::Socket(_) => 0,
            Self::Local(end) => end.memory(),
        }
    }
}

impl Read for Stream {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        match self {
            Self::Socket(socket) => socket.read(buffer),
            Self::Local(end) => end.read(buffer),
        }
    }
}

impl Write for Stream {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        match self {
            Self::Socket(socket) => socket.write(bytes),
            Self::Local(end) => end.write(bytes),
        }
    }

    /// Lets TLS send many small records with one system call.
    fn write_vectored(&mut self, parts: &[IoSlice<'_>]) -> io::Result<usize> {
        match self {
            Self::Socket(socket) => socket.write_vectored(parts),
            Self::Local(end) => end.write_vectored(parts),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use super::*;

    #[test]
    fn many_records_take_one_call() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let socket = std::net::TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        socket.set_nonblocking(true).unwrap();
        let mut stream = Stream::Socket(TcpStream::from_std(socket));
        let records = [IoSlice::new(b"one"), IoSlice::new(b"two")];
        assert_eq!(stream.write_vectored(&records).unwrap(), 6);
    }
}
