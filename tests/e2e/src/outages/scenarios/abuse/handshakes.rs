//! Attacks on the port with TLS: handshakes that stop half-way or arrive in single bytes, and bytes
//! that aren't TLS.

use std::io::{ErrorKind, Read, Write};
use std::iter;
use std::net::TcpStream;

use anyhow::{Result, bail, ensure};
use roo_testkit::wire::{ConnectRequest, Encoder};
use roo_tls::{ClientTls, StoreSettings, TlsSettings};
use rustls::ClientConnection;
use rustls::pki_types::ServerName;

use super::{Context, STATE_TIMEOUT};

/// Number of connections for each kind of incomplete handshake.
const HALVES: usize = 1_000;
/// Number of connections for each kind of garbage.
const EACH: usize = 300;
/// Number of connections that send single bytes.
const SLOW: usize = 50;

/// A record of a handshake.
const HANDSHAKE: u8 = 22;
/// An alert is the only answer to bytes that aren't TLS.
const ALERT_BYTES: usize = 7;

/// What a client sends first.
fn greeting(context: &Context<'_>) -> Result<Vec<u8>> {
    let (tls, _) = ClientTls::load(TlsSettings {
        trust_store: Some(StoreSettings::at(context.authority)),
        ..TlsSettings::default()
    })?;
    let mut client = ClientConnection::new(tls.config(), ServerName::try_from("localhost")?)?;
    let mut bytes = Vec::new();
    while client.wants_write() {
        client.write_tls(&mut bytes)?;
    }
    Ok(bytes)
}

fn open(context: &Context<'_>) -> Result<TcpStream> {
    let socket = TcpStream::connect(context.secure)?;
    socket.set_nodelay(true)?;
    socket.set_read_timeout(Some(STATE_TIMEOUT))?;
    Ok(socket)
}

/// `size` connections that have sent these bytes.
fn sessions(context: &Context<'_>, size: usize, bytes: &[u8]) -> Result<Vec<TcpStream>> {
    let connect = || {
        let mut socket = open(context)?;
        socket.write_all(bytes)?;
        Ok(socket)
    };
    iter::repeat_with(connect).take(size).collect()
}

/// Waits until the server closes the connection. Returns how many bytes it has sent.
fn await_end(mut socket: TcpStream) -> Result<usize> {
    let mut response = Vec::new();
    match socket.read_to_end(&mut response) {
        Err(error) if error.kind() != ErrorKind::ConnectionReset => {
            bail!("the connection stays open: {error}")
        }
        Ok(_) | Err(_) => Ok(response.len()),
    }
}

/// Waits for the server's part of a handshake.
fn await_handshake(socket: &mut TcpStream) -> Result<()> {
    let mut first = [0];
    socket.read_exact(&mut first)?;
    ensure!(first == [HANDSHAKE], "the server answers with {first:?}");
    Ok(())
}

/// Handshakes that stop after half of the greeting, or after the server's answer, must time out.
pub(super) fn halves(context: &Context<'_>) -> Result<()> {
    let greeting = greeting(context)?;
    let (half, _) = greeting.split_at(greeting.len() / 2);
    let mut silent = sessions(context, HALVES, half)?;
    let mut answered = sessions(context, HALVES, &greeting)?;
    answered.iter_mut().try_for_each(await_handshake)?;
    context.await_replies(100)?;
    silent.append(&mut answered);
    for socket in silent {
        await_end(socket)?;
    }
    Ok(())
}

/// Greetings in single bytes must be answered.
pub(super) fn byte_by_byte(context: &Context<'_>) -> Result<()> {
    let greeting = greeting(context)?;
    let sockets = iter::repeat_with(|| open(context)).take(SLOW);
    let mut sockets = sockets.collect::<Result<Vec<_>>>()?;
    for byte in &greeting {
        for socket in &mut sockets {
            socket.write_all(&[*byte])?;
        }
    }
    sockets.iter_mut().try_for_each(await_handshake)?;
    Ok(())
}

/// Bytes that aren't TLS must end the connection.
pub(super) fn garbage(context: &Context<'_>) -> Result<()> {
    let plain = Encoder::new()
        .buffer(Some(&ConnectRequest::default().body()))
        .0;
    let kinds: [&[u8]; 5] = [
        &plain,
        b"GET / HTTP/1.1\r\n\r\n",
        &[0xff; 4096],
        // A record that is too long.
        &[HANDSHAKE, 3, 1, 0xff, 0xff, 1, 0, 0, 0],
        // An alert instead of a greeting.
        &[21, 3, 3, 0, 2, 2, 80],
    ];
    for bytes in kinds {
        for socket in sessions(context, EACH, bytes)? {
            let response = await_end(socket)?;
            ensure!(
                response <= ALERT_BYTES,
                "{response} bytes in answer to {bytes:?}"
            );
        }
    }
    context.await_replies(100)
}
