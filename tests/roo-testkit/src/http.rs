//! HTTP/1.1 with full control over the request.
#![allow(clippy::unwrap_used, clippy::missing_panics_doc)]

use std::collections::BTreeMap;
use std::io::{Read, Write};

use anyhow::{Context, Result};

/// Like [`try_exchange`], but panics on errors.
#[track_caller]
pub fn exchange(
    stream: impl Read + Write,
    method: &str,
    target: &str,
    headers: &str,
    body: &[u8],
) -> Response {
    try_exchange(stream, method, target, headers, body).unwrap()
}

/// Sends a request on a connection and reads until the server closes it. The host is `localhost`,
/// unless `headers` begins with another.
pub fn try_exchange(
    mut stream: impl Read + Write,
    method: &str,
    target: &str,
    headers: &str,
    body: &[u8],
) -> Result<Response> {
    let host = if headers.starts_with("Host:") {
        ""
    } else {
        "Host: localhost\r\n"
    };
    let length = match body {
        [] => String::new(),
        body => format!("Content-Length: {}\r\n", body.len()),
    };
    let head =
        format!("{method} {target} HTTP/1.1\r\n{host}Connection: close\r\n{length}{headers}\r\n");
    stream.write_all(head.as_bytes())?;
    stream.write_all(body)?;
    let mut response = Vec::new();
    stream.read_to_end(&mut response)?;
    Response::parse(&response)
        .with_context(|| format!("invalid response: {}", response.escape_ascii()))
}

/// The text before the first `separator`, and the bytes after it.
fn split_once<'a>(bytes: &'a [u8], separator: &[u8]) -> Option<(&'a str, &'a [u8])> {
    let end = bytes
        .windows(separator.len())
        .position(|it| it == separator)?;
    let text = std::str::from_utf8(&bytes[..end]).ok()?;
    Some((text, &bytes[end + separator.len()..]))
}

fn decode_chunks(mut bytes: &[u8]) -> Option<Vec<u8>> {
    let mut body = Vec::new();
    loop {
        let (size, rest) = split_once(bytes, b"\r\n")?;
        let (chunk, rest) = rest.split_at_checked(usize::from_str_radix(size, 16).ok()?)?;
        if chunk.is_empty() {
            return Some(body);
        }
        body.extend_from_slice(chunk);
        bytes = rest.strip_prefix(b"\r\n")?;
    }
}

/// A response, with the names of its headers in lower case.
#[derive(Debug)]
pub struct Response {
    pub status: u16,
    pub headers: BTreeMap<String, String>,
    pub body: Vec<u8>,
}

impl Response {
    fn parse(bytes: &[u8]) -> Option<Self> {
        let (head, body) = split_once(bytes, b"\r\n\r\n")?;
        let mut lines = head.lines();
        let status = lines.next()?.split(' ').nth(1)?;
        let headers = lines.map(|line| {
            let (name, value) = line.split_once(": ")?;
            Some((name.to_ascii_lowercase(), value.to_owned()))
        });
        let mut response = Self {
            status: status.parse().ok()?,
            headers: headers.collect::<Option<_>>()?,
            body: body.to_vec(),
        };
        // The response to HEAD has no chunks.
        if response.header("transfer-encoding") == Some("chunked") && !body.is_empty() {
            response.body = decode_chunks(body)?;
        }
        Some(response)
    }

    /// The body as text.
    pub fn text(&self) -> &str {
        std::str::from_utf8(&self.body).unwrap()
    }

    /// The value of a header.
    pub fn header(&self, name: &str) -> Option<&str> {
        self.headers.get(name).map(String::as_str)
    }

    /// Status and body.
    pub fn parts(&self) -> (u16, &str) {
        (self.status, self.text())
    }
}

#[cfg(test)]
mod tests {
    use super::Response;

    #[test]
    fn a_chunked_body_is_decoded_if_it_is_complete() {
        let start = "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\na\r\n0123456789\r\n";
        assert!(Response::parse(start.as_bytes()).is_none());
        let whole = format!("{start}2\r\n\r\n\r\n0\r\n\r\n");
        let response = Response::parse(whole.as_bytes()).unwrap();
        assert_eq!(response.parts(), (200, "0123456789\r\n"));
    }
}
