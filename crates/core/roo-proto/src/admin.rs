//! RooKeeper's extension of the client protocol: a client sends a command to the server that it's
//! connected to, with [`op_code::ADMIN`]. This lets operators administer a server through the
//! client port, with its TLS and authentication.
//!
//! The commands and their arguments are text, and the answer is JSON, so that old and new versions
//! understand each other. Apache's server answers UNIMPLEMENTED.

use alloc::borrow::Cow;
use alloc::vec::Vec;

use crate::jute::{Reader, Result, put_buffer, put_count, put_i32};
use crate::{frame, op_code};

/// A command for the server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AdminRequest<'a> {
    /// The command's name, for example `client_list`.
    pub command: Cow<'a, str>,
    /// The command's arguments, as pairs of name and value.
    pub arguments: Vec<(Cow<'a, str>, Cow<'a, str>)>,
}

impl<'a> AdminRequest<'a> {
    /// Decodes the body of a request.
    pub fn decode(body: &'a [u8]) -> Result<Self> {
        let mut r = Reader::new(body);
        let command = r.required_string()?;
        let count = r.count(8)?.unwrap_or(0);
        let mut arguments = Vec::with_capacity(count);
        for _ in 0..count {
            arguments.push((r.required_string()?, r.required_string()?));
        }
        Ok(Self { command, arguments })
    }

    /// Encodes a complete frame: length, header with `xid`, and body.
    pub fn encode_frame(&self, out: &mut Vec<u8>, xid: i32) {
        let mark = frame::begin(out);
        put_i32(out, xid);
        put_i32(out, op_code::ADMIN);
        put_text(out, &self.command);
        put_count(out, self.arguments.len());
        for (name, value) in &self.arguments {
            put_text(out, name);
            put_text(out, value);
        }
        frame::end(out, mark);
    }
}

/// The answer to a command.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct AdminResponse<'a> {
    /// A JSON object. If its member `error` isn't null, the command has failed for that reason.
    pub json: &'a str,
    /// Binary data that accompanies the JSON, such as a part of a snapshot.
    pub data: &'a [u8],
}

impl<'a> AdminResponse<'a> {
    /// Decodes the body of a reply.
    pub fn decode(body: &'a [u8]) -> Result<Self> {
        let mut r = Reader::new(body);
        let json = core::str::from_utf8(r.buffer()?.unwrap_or_default());
        let json = json.map_err(|_| crate::jute::DecodeError::Invalid("the JSON of an answer"))?;
        Ok(Self {
            json,
            data: r.buffer()?.unwrap_or_default(),
        })
    }

    /// Encodes the body of a reply.
    pub fn encode(&self, out: &mut Vec<u8>) {
        put_text(out, self.json);
        put_buffer(out, Some(self.data));
    }
}

/// Writes a string as plain UTF-8, unlike `jute::put_string`, which imitates Java's encoding of
/// characters above U+FFFF. No Java client uses this operation.
fn put_text(out: &mut Vec<u8>, text: &str) {
    put_buffer(out, Some(text.as_bytes()));
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::request::RequestHeader;
    use proptest::collection::vec;
    use proptest::prelude::*;

    const TEXT: &str = "[a-z\u{e9}\u{1f980}]{0,9}";

    proptest! {
        #[test]
        fn requests_and_answers_survive_encoding(
            command in TEXT, arguments in vec((TEXT, TEXT), 0..4), json in TEXT, data: Vec<u8>,
        ) {
            let arguments = arguments.iter();
            let request = AdminRequest {
                command: command.as_str().into(),
                arguments: arguments.map(|(a, b)| (a.as_str().into(), b.as_str().into())).collect(),
            };
            let mut out = Vec::new();
            request.encode_frame(&mut out, 5);
            let (header, body) = RequestHeader::split(&out[4..]).unwrap();
            prop_assert_eq!(header, RequestHeader { xid: 5, op: op_code::ADMIN });
            prop_assert_eq!(AdminRequest::decode(body), Ok(request));

            let answer = AdminResponse { json: &json, data: &data };
            let mut out = Vec::new();
            answer.encode(&mut out);
            prop_assert_eq!(AdminResponse::decode(&out), Ok(answer));
        }

        #[test]
        fn decoding_never_panics(body: Vec<u8>) {
            let _ = AdminRequest::decode(&body);
            let _ = AdminResponse::decode(&body);
        }
    }
}
