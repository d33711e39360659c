//! Single HTTP requests, with the same TLS as the connections of clients.

use std::time::Duration;

use futures_util::TryFutureExt as _;
use http_body_util::{BodyExt as _, Limited};
use hyper::client::conn::http1;
use hyper::header::HOST;
use hyper::http::request;
use hyper_util::rt::TokioIo;
use roo_client::Options;
use roo_client::internals::exchange;
use roo_status::probe::{ProbeError, ProbeErrorKind};

use crate::servers::probe_error;

/// Opens a connection for each request.
pub(crate) struct HttpClient(Options);

impl HttpClient {
    /// Uses the TLS settings in `options`. The `timeout` covers connecting, the request and its response.
    pub(crate) fn new(options: Options, timeout: Duration) -> Self {
        Self(options.with_connect_timeout(timeout))
    }

    /// Sends a request, and returns the status and the body.
    pub(crate) async fn send(
        &self,
        address: &str,
        request: request::Builder,
        body: &str,
    ) -> Result<(u16, String), ProbeError> {
        // A joining host gets the whole registry, which a thief may have filled with hosts.
        const MAX_BODY_BYTES: usize = 256 << 20;
        let request = request
            .header(HOST, address)
            .body(body.to_owned())
            .map_err(|error| ProbeErrorKind::Rejected.error(error.to_string()))?;
        let send = async |stream| -> Result<_, Box<dyn std::error::Error + Send + Sync>> {
            let (mut sender, connection) = http1::handshake(TokioIo::new(stream)).await?;
            // It ends when the sender is dropped, which also gets its errors.
            tokio::spawn(connection);
            let (head, body) = sender.send_request(request.clone()).await?.into_parts();
            let body = Limited::new(body, MAX_BODY_BYTES)
                .collect()
                .await?
                .to_bytes();
            Ok((
                head.status.as_u16(),
                String::from_utf8_lossy(&body).into_owned(),
            ))
        };
        exchange(address, &self.0, |stream| {
            send(stream).map_err(std::io::Error::other)
        })
        .await
        .map_err(|error| probe_error(&error, &self.0))
    }
}

#[cfg(test)]
mod tests {
    use std::io::{BufRead as _, BufReader, Write as _};
    use std::net::TcpListener;

    use super::*;

    #[test]
    fn a_response_can_hold_a_registry_with_thousands_of_hosts() {
        const BYTES: usize = 20 << 20;
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap().to_string();
        std::thread::spawn(move || {
            let (mut stream, _) = listener.accept().unwrap();
            let mut lines = BufReader::new(&stream).lines();
            lines.find(|it| it.as_ref().unwrap().is_empty());
            let head = format!("HTTP/1.1 200 OK\r\nContent-Length: {BYTES}\r\n\r\n");
            stream.write_all((head + &"x".repeat(BYTES)).as_bytes())
        });
        let client = HttpClient::new(Options::default(), Duration::from_hours(1));
        let send = async { Ok(client.send(&address, hyper::Request::get("/"), "").await) };
        let (_, body) = roo_command::connect::block_on(send).unwrap().unwrap();
        assert_eq!(body.len(), BYTES);
    }
}
