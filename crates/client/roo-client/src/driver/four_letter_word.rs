//! Sends four-letter words: ZooKeeper's plain-text admin commands, which need no session.

use tokio::time::timeout;

use super::dial::{DialError, Dialer, send_command};
use super::resolve;
use super::stream::Duplex;
use crate::error::{Error, ErrorKind, Result};
use crate::hosts::{self, Servers};
use crate::options::Options;

/// The most bytes to read of a reply; no server sends a longer one.
const REPLY_BYTES_MAX: u64 = 4 << 20;

/// Sends a four-letter word such as `srvr` to a server, `host:port`, and returns the answer. Uses
/// `Options::with_tls`, and takes no longer than `Options::with_connect_timeout`.
///
/// # Errors
/// [`ErrorKind::BadConnectString`], [`ErrorKind::Unreachable`], [`ErrorKind::Rejected`], and
/// [`ErrorKind::TimedOut`].
pub async fn four_letter_word(server: &str, word: &str, options: &Options) -> Result<String> {
    let reply = exchange(server, options, |stream| {
        send_command(stream, word, REPLY_BYTES_MAX)
    })
    .await?;
    Ok(String::from_utf8_lossy(&reply).into_owned())
}

/// Runs `request` on a new connection to a server, with each of its addresses until one succeeds.
/// The options and errors are those of [`four_letter_word`].
pub async fn exchange<T, F: Future<Output = std::io::Result<T>>>(
    server: &str,
    options: &Options,
    request: impl Fn(Box<dyn Duplex>) -> F,
) -> Result<T> {
    let to_error = |kind| Error::new(kind, "four-letter word");
    let hosts = hosts::parse(server)?;
    let host = match &hosts.servers {
        Servers::Listed(list) => list.first(),
        Servers::DnsSrv(_) => None,
    };
    let host = host.ok_or_else(|| {
        to_error(ErrorKind::BadConnectString(format!(
            "{server:?}: expected HOST:PORT"
        )))
    })?;
    let dialer = Dialer::new(options, None);
    let query = async {
        let endpoints = resolve::resolve_host(host, options.connect_timeout).await;
        let mut last_error =
            DialError::Failed("the host name doesn't resolve to an address".into());
        for resolved in endpoints.map_err(DialError::Failed)? {
            let (address, name) = (resolved.endpoint.address, resolved.name);
            let attempt = async {
                request(dialer.dial(address, &name).await?.boxed())
                    .await
                    .map_err(|it| DialError::from_io(&it))
            };
            match attempt.await {
                Ok(reply) => return Ok(reply),
                Err(error) => last_error = error,
            }
        }
        Err(last_error)
    };
    match timeout(options.connect_timeout, query).await {
        Ok(Ok(reply)) => Ok(reply),
        Ok(Err(DialError::Failed(why))) => Err(to_error(ErrorKind::Unreachable(why))),
        Ok(Err(DialError::Rejected(why))) => Err(to_error(ErrorKind::Rejected(why))),
        Err(_) => Err(to_error(ErrorKind::TimedOut)),
    }
}
