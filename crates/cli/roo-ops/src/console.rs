//! `roo console`: serves a server's web console on this machine, through a session on its client port.
//!
//! Each connection of the browser gets a *tunnel*: its bytes travel to and from the server inside
//! admin commands. So the server's admin port needn't be reachable.

use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result};
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use clap::Args;
use roo_command::connect::{self, ConnectArguments};
use roo_command::failure::Failure;
use roo_command::output::Output;
use roo_command::terminal;
use roo_credentials::{is_same_secret, random_text};
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::{sleep, timeout};

use crate::administration::link::ServerLink;
use crate::servers::NamedServer;

/// The most that one command sends, and the limit for the head of a request.
const CHUNK_BYTES: u64 = 32 * 1024;
/// The shortest and the longest pause between two polls of an idle tunnel.
const MIN_PAUSE: Duration = Duration::from_millis(2);
const MAX_PAUSE: Duration = Duration::from_millis(500);
const HEAD_TIMEOUT: Duration = Duration::from_secs(30);

/// Arguments of `roo console`.
#[derive(Args, Debug)]
pub struct ConsoleArguments {
    /// Port on this machine; 0 chooses a free one
    #[arg(long, default_value_t = 0)]
    port: u16,
    #[command(flatten)]
    connect: ConnectArguments,
}

/// The response to `console_exchange`.
#[derive(Deserialize)]
struct ExchangeResponse {
    written: usize,
    closed: bool,
}

struct Proxy {
    link: ServerLink,
    /// Keeps this machine's other users out. It's in the path, because a browser would send a cookie
    /// to their ports, too.
    key: String,
}

/// Serves the console until the process is stopped or the session ends.
pub fn run(
    arguments: ConsoleArguments,
    global_options: &ConnectArguments,
    out: &mut Output,
) -> Result<(), Failure> {
    let connect = arguments.connect.merge(global_options);
    connect::block_on(async {
        let link = ServerLink {
            server: NamedServer::from_address(connect.servers()),
            client: connect.connect().await?,
        };
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, arguments.port))
            .await
            .context("cannot listen; choose another --port")?;
        let port = listener.local_addr().context("cannot listen")?.port();
        let proxy = Arc::new(Proxy {
            link,
            key: random_text().context("cannot create a key")?,
        });
        // Report a refusal here, and not in the browser.
        proxy.close(&proxy.open().await?).await;
        let url = format!("http://127.0.0.1:{port}/console/~{}/", proxy.key);
        out.result(
            format_args!("Open {url}\nStop with ctrl-C."),
            &json!({ "url": url }),
        )?;
        loop {
            let Ok((browser, _)) = listener.accept().await else {
                sleep(MAX_PAUSE).await;
                continue;
            };
            if let Err(error) = proxy.link.client.sync("/").await
                && error.session_lost()
            {
                return Err(error.into());
            }
            let proxy = Arc::clone(&proxy);
            tokio::spawn(async move { proxy.serve(browser).await });
        }
    })
}

impl Proxy {
    async fn open(&self) -> Result<String, Failure> {
        let opened: Value = self.link.send_command("console_open", &[]).await?;
        Ok(opened["id"].to_string())
    }

    async fn close(&self, id: &str) {
        // This only fails if the tunnel is gone.
        let _ = self
            .link
            .client
            .admin("console_exchange", &[("id", id)])
            .await;
    }

    /// Serves a connection whose first request has the key.
    async fn serve(&self, mut browser: TcpStream) -> Result<()> {
        let (mut input, mut limited) = (Vec::new(), (&mut browser).take(CHUNK_BYTES));
        while !input.windows(4).any(|it| it == b"\r\n\r\n") {
            if timeout(HEAD_TIMEOUT, limited.read_buf(&mut input)).await?? == 0 {
                return Ok(());
            }
        }
        if !self.has_key(&String::from_utf8_lossy(&input)) {
            let response =
                "HTTP/1.0 403 Forbidden\r\n\r\nOpen the URL that `roo console` has printed.\n";
            return Ok(browser.write_all(response.as_bytes()).await?);
        }
        let id = self
            .open()
            .await
            .inspect_err(|why| terminal::print_stderr(format!("roo: {why}")))?;
        let result = self.forward(&id, &mut browser, input).await;
        self.close(&id).await;
        result
    }

    /// Whether the path in a request begins with the key.
    fn has_key(&self, head: &str) -> bool {
        let key = head
            .split(' ')
            .nth(1)
            .and_then(|path| path.strip_prefix("/console/~")?.split('/').next());
        key.is_some_and(|key| is_same_secret(key, &self.key))
    }

    async fn forward(&self, id: &str, browser: &mut TcpStream, mut input: Vec<u8>) -> Result<()> {
        let mut pause = MIN_PAUSE;
        loop {
            let send = BASE64_STANDARD.encode(&input);
            let answer = self
                .link
                .client
                .admin("console_exchange", &[("id", id), ("send", &send)])
                .await?;
            let ExchangeResponse { written, closed } = self.link.parse_answer(&answer.json)?;
            browser.write_all(&answer.data).await?;
            if closed {
                return Ok(());
            }
            input.drain(..written.min(input.len()));
            pause = if written == 0 && answer.data.is_empty() {
                MAX_PAUSE.min(pause * 2)
            } else {
                MIN_PAUSE
            };
            if !input.is_empty() {
                sleep(pause).await;
                continue;
            }
            input.reserve(usize::try_from(CHUNK_BYTES)?);
            if let Ok(read) = timeout(pause, browser.take(CHUNK_BYTES).read_buf(&mut input)).await
                && read? == 0
            {
                return Ok(());
            }
        }
    }
}
