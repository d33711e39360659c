//! Opens the client's connections to servers, with TLS if `Options::with_tls` is set.

use std::io;
use std::net::SocketAddr;
#[cfg(feature = "tls")]
use std::sync::Arc;

use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::TcpStream;

use super::stream::{Duplex, Opener};
use crate::options::Options;

/// An open connection.
pub(super) enum Stream {
    Plain(TcpStream),
    /// A TLS stream, or a stream that the application has opened.
    Layered(Box<dyn Duplex>),
}

impl Stream {
    pub(super) fn boxed(self) -> Box<dyn Duplex> {
        match self {
            Self::Plain(stream) => Box::new(stream),
            Self::Layered(stream) => stream,
        }
    }
}

/// Why a connection can't be used.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum DialError {
    /// A temporary failure: retrying may help.
    Failed(String),
    /// A permanent failure, such as an untrusted certificate: retrying doesn't help.
    #[cfg_attr(not(feature = "tls"), expect(dead_code))]
    Rejected(String),
}

impl DialError {
    /// Classifies an I/O error on an open connection, and describes it for the user.
    pub(super) fn from_io(error: &io::Error) -> Self {
        #[cfg(feature = "tls")]
        if let Some(tls_error) = super::tls::explain(error) {
            return tls_error;
        }
        Self::Failed(match error.kind() {
            io::ErrorKind::UnexpectedEof => "the server closed the connection".into(),
            _ => error.to_string(),
        })
    }
}

/// Opens connections.
#[derive(Clone)]
pub(super) struct Dialer {
    /// The application's function that opens connections, if it replaces TCP.
    opener: Option<Opener>,
    #[cfg(feature = "tls")]
    tls: Option<Arc<roo_tls::ClientTls>>,
}

impl Dialer {
    #[cfg_attr(not(feature = "tls"), expect(unused_variables))]
    pub(super) fn new(options: &Options, opener: Option<Opener>) -> Self {
        Self {
            opener,
            #[cfg(feature = "tls")]
            tls: options.tls.clone(),
        }
    }

    /// Connects to a server. With TLS, its certificate must contain `name`.
    #[cfg_attr(not(feature = "tls"), expect(unused_variables))]
    pub(super) async fn dial(&self, address: SocketAddr, name: &str) -> Result<Stream, DialError> {
        if let Some(Opener(open)) = &self.opener {
            let stream = open().map_err(|error| DialError::Failed(error.to_string()))?;
            return Ok(Stream::Layered(stream));
        }
        let connect = async {
            let stream = TcpStream::connect(address).await?;
            stream.set_nodelay(true)?;
            io::Result::Ok(stream)
        };
        let stream = connect.await;
        let stream = stream.map_err(|error| DialError::Failed(error.to_string()))?;
        #[cfg(feature = "tls")]
        if let Some(tls) = &self.tls {
            let shared_tls = Arc::clone(tls);
            // Pick up renewed certificate files. If they are unusable, the old certificates stay in
            // use.
            let _ = tokio::task::spawn_blocking(move || shared_tls.reload()).await;
            let stream = super::tls::handshake(tls, stream, name).await?;
            return Ok(Stream::Layered(Box::new(stream)));
        }
        Ok(Stream::Plain(stream))
    }

    /// Sends a four-letter word (a text command such as `srvr`), and returns at most `max_bytes`
    /// bytes of the reply.
    pub(super) async fn send_command(
        &self,
        address: SocketAddr,
        name: &str,
        word: &str,
        max_bytes: u64,
    ) -> Result<Vec<u8>, DialError> {
        let reply = send_command(self.dial(address, name).await?.boxed(), word, max_bytes).await;
        reply.map_err(|error| DialError::from_io(&error))
    }
}

/// Sends a four-letter word. The server replies and closes the connection.
pub(super) async fn send_command(
    mut stream: impl AsyncRead + AsyncWrite + Unpin,
    word: &str,
    max_bytes: u64,
) -> io::Result<Vec<u8>> {
    stream.write_all(word.as_bytes()).await?;
    stream.flush().await?;
    let mut reply = Vec::new();
    match stream.take(max_bytes).read_to_end(&mut reply).await {
        // Some servers don't end TLS properly.
        Err(error) if error.kind() == io::ErrorKind::UnexpectedEof && !reply.is_empty() => {}
        read => {
            read?;
        }
    }
    Ok(reply)
}
