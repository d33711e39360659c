//! Helpers that build HTTP responses: plain bodies, HTML error pages, and streamed files.

use std::io::{self, Read};

use axum::body::Body;
use axum::response::{IntoResponse as _, Response};
use futures_util::stream;
use hyper::StatusCode;
use hyper::ext::ReasonPhrase;
use hyper::header::{CACHE_CONTROL, CONTENT_TYPE};
use tokio::task::spawn_blocking;

/// The size of the chunks in which a streamed file is read.
const CHUNK_BYTES: usize = 256 * 1024;

pub(super) const JSON: &str = "application/json";

pub(super) fn respond(
    status: StatusCode,
    content_type: &'static str,
    body: impl Into<Body>,
) -> Response {
    let mut response = (status, [(CONTENT_TYPE, content_type)], body.into()).into_response();
    if status == StatusCode::INTERNAL_SERVER_ERROR {
        let reason = ReasonPhrase::from_static(b"Server Error");
        response.extensions_mut().insert(reason);
    }
    response
}

/// An HTML error page. `text` isn't escaped.
pub(super) fn error_page(status: StatusCode, text: &str) -> Response {
    let body = format!(
        "<!doctype html>\n<html>\n<head><title>{status}</title></head>\n\
         <body><h2>{status}</h2>\n<p>{text}</p></body>\n</html>\n"
    );
    let page = respond(status, "text/html;charset=iso-8859-1", body);
    ([(CACHE_CONTROL, "must-revalidate,no-cache,no-store")], page).into_response()
}

/// A body that streams the next `len` bytes of `reader`. Each chunk is read on demand, so a slow
/// client doesn't occupy a thread between chunks.
pub(super) fn stream(reader: Box<dyn Read + Send>, len: u64) -> Body {
    let read = |mut reader: io::Take<Box<dyn Read + Send>>| {
        let mut chunk = Vec::with_capacity(CHUNK_BYTES);
        let mut next = reader.by_ref().take(CHUNK_BYTES as u64);
        match (next.read_to_end(&mut chunk)?, reader.limit()) {
            (0, 0) => Ok(None),
            (0, _) => Err(io::Error::from(io::ErrorKind::UnexpectedEof)),
            _ => Ok(Some((chunk, reader))),
        }
    };
    let next = move |reader| async move { spawn_blocking(move || read(reader)).await? };
    Body::from_stream(stream::try_unfold(reader.take(len), next))
}
