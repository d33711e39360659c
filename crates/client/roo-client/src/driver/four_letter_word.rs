//! Four-letter words, which need no session.

use tokio::time::timeout;

use super::dial::{DialError, Dialer};
use super::resolve;
use crate::error::{Error, ErrorKind, Result};
use crate::hosts::{self, Servers};
use crate::options::Options;

/// Size of an answer; no server sends a longer one.
const REPLY_BYTES_MAX: u64 = 4 << 20;

/// Sends a four-letter word such as `srvr` to a server, `host:port`, and returns the answer. Uses
/// `Options::tls`, and takes no longer than `Options::connect_timeout`.
///
/// # Errors
/// [`ErrorKind::BadConnectString`], [`ErrorKind::Unreachable`], [`ErrorKind::Rejected`], and
/// [`ErrorKind::TimedOut`].
pub async fn four_letter_word(server: &str, word: &str, options: &Options) -> Result<String> {
    let failed = |kind| Error::new(kind, "four-letter word");
    let hosts = hosts::parse(server)?;
    let host = match &hosts.servers {
        Servers::Listed(list) => list.first(),
        Servers::DnsSrv(_) => None,
    };
    let host = host.ok_or_else(|| {
        failed(ErrorKind::BadConnectString(format!(
            "{server:?}: expected HOST:PORT"
        )))
    })?;
    let dialer = Dialer::new(options, None);
    let asked = async {
        let endpoints = resolve::one(host, options.connect_timeout).await;
        let mut last = DialError::Failed("the name has no address".into());
        for found in endpoints.map_err(DialError::Failed)? {
            let (address, name) = (found.endpoint.address, found.name);
            match dialer
                .send_command(address, &name, word, REPLY_BYTES_MAX)
                .await
            {
                Ok(reply) => return Ok(String::from_utf8_lossy(&reply).into_owned()),
                Err(refusal) => last = refusal,
            }
        }
        Err(last)
    };
    match timeout(options.connect_timeout, asked).await {
        Ok(Ok(reply)) => Ok(reply),
        Ok(Err(DialError::Failed(why))) => Err(failed(ErrorKind::Unreachable(why))),
        Ok(Err(DialError::Rejected(why))) => Err(failed(ErrorKind::Rejected(why))),
        Err(_) => Err(failed(ErrorKind::TimedOut)),
    }
}
