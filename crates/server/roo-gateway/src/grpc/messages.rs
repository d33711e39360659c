//! gRPC message framing with memory limits. Before a request is decoded, this module checks its
//! length, and counts its *items*: multi operations and ACL entries. An empty operation takes two
//! bytes on the wire, but about a hundred in memory.
//!
//! Long-lived streams are also decoded and encoded here. tonic would keep buffers as large as the
//! largest message for as long as the stream lives, outside of any memory budget.

use std::convert::Infallible;
use std::sync::Arc;

use axum::body::{Body, BodyDataStream};
use axum::response::Response;
use bytes::{Bytes, BytesMut};
use futures_util::stream::{BoxStream, StreamExt as _, try_unfold, unfold};
use http_body_util::StreamBody;
use hyper::StatusCode;
use hyper::body::Frame;
use hyper::header::{CONTENT_TYPE, HeaderMap};
use prost::Message;
use prost::encoding::{DecodeContext, WireType, decode_key, decode_varint, skip_field};
use tonic::Status;
use tonic::metadata::GRPC_CONTENT_TYPE;

use crate::fair_semaphore::Permit;
use crate::gateway::{BUFFER_BYTES, Gateway};
use crate::problem::Problem;
use crate::receive_budget::{ReceiveBudget, with_guard};

/// The length of the prefix of each gRPC message: a compression flag, and a four-byte length.
const PREFIX_BYTES: usize = 5;

/// The message types in `proto/rookeeper.proto` that are items, or can contain items.
#[derive(Clone, Copy, Debug)]
pub(super) enum Shape {
    Session,
    Multi,
    Change,
    Create,
    SetAcl,
    Permission,
}

impl Shape {
    /// The type of the protobuf field `number`, if that field is an item or can contain items.
    const fn field(self, number: u32) -> Option<Self> {
        match (self, number) {
            (Self::Session, 6) | (Self::Change, 1) => Some(Self::Create),
            (Self::Session, 10) => Some(Self::SetAcl),
            (Self::Session, 12) => Some(Self::Multi),
            (Self::Multi, 1) => Some(Self::Change),
            (Self::Create, 5) | (Self::SetAcl, 2) => Some(Self::Permission),
            _ => None,
        }
    }

    /// Counts the multi operations and ACL entries in an encoded message; `None` if it's malformed.
    fn count_items(self, mut message: &[u8]) -> Option<usize> {
        let mut items = usize::from(matches!(self, Self::Change | Self::Permission));
        while !message.is_empty() {
            let (number, kind) = decode_key(&mut message).ok()?;
            match self.field(number) {
                Some(inner) if kind == WireType::LengthDelimited => {
                    let length = usize::try_from(decode_varint(&mut message).ok()?).ok()?;
                    let (content, rest) = message.split_at_checked(length)?;
                    items += inner.count_items(content)?;
                    message = rest;
                }
                _ => skip_field(kind, number, &mut message, DecodeContext::default()).ok()?,
            }
        }
        Some(items)
    }
}

/// The length of the message that starts with these bytes, including its prefix. While the prefix
/// is incomplete, this is just the length of the prefix.
fn framed_length(beginning: &[u8]) -> usize {
    match *beginning {
        [_flag, a, b, c, d, ..] => {
            PREFIX_BYTES.saturating_add(u32::from_be_bytes([a, b, c, d]) as usize)
        }
        _ => PREFIX_BYTES,
    }
}

fn incomplete() -> Problem {
    Problem::bad_request("the last message is incomplete")
}

fn malformed() -> Problem {
    Problem::bad_request("the message isn't valid protobuf")
}

/// Decodes a length-prefixed message.
pub(super) fn decode<T: Message + Default>(message: &Bytes) -> Result<T, Problem> {
    if message.len() < framed_length(message) {
        return Err(incomplete());
    }
    if message[0] != 0 {
        let why = "compressed messages aren't supported";
        return Err(Problem::new(
            StatusCode::NOT_IMPLEMENTED,
            "UNIMPLEMENTED",
            why,
        ));
    }
    T::decode(message.slice(PREFIX_BYTES..framed_length(message))).map_err(|_| malformed())
}

/// Encodes a length-prefixed message. The returned bytes keep `guard` alive.
pub(super) fn encode(message: &impl Message, guard: impl Send + 'static) -> Bytes {
    let length = message.encoded_len();
    let mut bytes = Vec::with_capacity(PREFIX_BYTES + length);
    bytes.push(0);
    bytes.extend(u32::try_from(length).unwrap_or(u32::MAX).to_be_bytes());
    // This only fails if a buffer can't grow.
    let _ = message.encode(&mut bytes);
    with_guard(bytes.into(), guard)
}

/// A streaming response with the encoded `messages`. An error ends it, and becomes the gRPC status.
pub(super) fn respond(messages: BoxStream<'static, Result<Bytes, Status>>) -> Response {
    let frames = unfold(Some(messages), |messages| async {
        let mut messages = messages?;
        let status = match messages.next().await {
            Some(Ok(message)) => return Some((Frame::data(message), Some(messages))),
            Some(Err(status)) => status,
            None => Status::ok(""),
        };
        let mut trailers = HeaderMap::new();
        // This can't fail: tonic percent-encodes the status message, so it's a valid header value.
        let _ = status.add_header(&mut trailers);
        Some((Frame::trailers(trailers), None))
    });
    let body = StreamBody::new(frames.map(Ok::<_, Infallible>).fuse());
    let mut response = Response::new(Body::new(body));
    response
        .headers_mut()
        .insert(CONTENT_TYPE, GRPC_CONTENT_TYPE);
    response
}

/// Checks that none of the concatenated `messages` has too many items. `shape` is `None` for
/// message types without items.
pub(super) fn check_item_counts(
    mut messages: &[u8],
    shape: Option<Shape>,
    gateway: &Gateway,
) -> Result<(), Problem> {
    let Some(shape) = shape else {
        return Ok(());
    };
    while !messages.is_empty() {
        let parts = messages.split_at_checked(framed_length(messages));
        let (message, rest) = parts.ok_or_else(incomplete)?;
        gateway.check_items(
            shape
                .count_items(&message[PREFIX_BYTES..])
                .ok_or_else(malformed)?,
        )?;
        messages = rest;
    }
    Ok(())
}

/// Splits a request body into messages, so that each is charged to the budget separately. It only
/// yields complete messages, because a decoder would allocate whatever length a prefix announces.
pub(super) struct Messages {
    source: BodyDataStream,
    /// What is left of the last chunk.
    rest: Bytes,
    shape: Option<Shape>,
    /// The maximum length of a message.
    max_message_bytes: usize,
    gateway: Arc<Gateway>,
    budget: ReceiveBudget,
}

impl Messages {
    pub(super) fn new(
        source: Body,
        shape: Option<Shape>,
        gateway: &Arc<Gateway>,
        budget: &ReceiveBudget,
    ) -> Self {
        Self {
            source: source.into_data_stream(),
            rest: Bytes::new(),
            shape,
            max_message_bytes: gateway.max_body_bytes(),
            gateway: Arc::clone(gateway),
            budget: budget.clone(),
        }
    }

    /// Converts to a body with one frame per message, which keeps `permit` alive. The body is for a
    /// tonic service, whose buffers aren't budgeted, so messages are limited to `BUFFER_BYTES`.
    pub(super) fn into_body(mut self, permit: Permit) -> Body {
        self.max_message_bytes = BUFFER_BYTES;
        Body::from_stream(try_unfold((self, permit), |mut state| async {
            let message = state.0.next().await?;
            Ok::<_, Status>(message.map(|message| (message, state)))
        }))
    }

    pub(super) async fn next(&mut self) -> Result<Option<Bytes>, Problem> {
        let (mut message, max) = (BytesMut::new(), self.max_message_bytes);
        while message.len() < framed_length(&message) {
            if framed_length(&message) - PREFIX_BYTES > max {
                let hint = self.shape.map_or("", |_| " (see jute.maxbuffer)");
                let why = format!("the message is larger than {max} bytes{hint}");
                return Err(Problem::too_large(&why));
            }
            if self.rest.is_empty() {
                match self.budget.next_chunk(&mut self.source).await? {
                    Some(chunk) => self.rest = chunk,
                    None if message.is_empty() => return Ok(None),
                    None => return Err(incomplete()),
                }
            }
            let count = self.rest.len().min(framed_length(&message) - message.len());
            self.budget.reserve(count).await?;
            message.extend_from_slice(&self.rest.split_to(count));
        }
        check_item_counts(&message, self.shape, &self.gateway)?;
        Ok(Some(message.freeze()))
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;
    use std::time::Duration;

    use futures_util::{FutureExt as _, stream};
    use tokio::sync::Semaphore;

    use super::*;
    use crate::gateway::tests::gateway;
    use crate::grpc::convert;
    use crate::grpc::generated::session_request::Request as Call;
    use crate::grpc::generated::{
        Change, CreateRequest, MultiRequest, Permission, SessionRequest, SetAclRequest, change,
    };
    use crate::timeout::AdaptiveTimeout;

    /// Messages that have these lengths with their heads, in chunks of one size.
    fn messages(lengths: &[usize], chunk_bytes: usize, memory: &Arc<Semaphore>) -> Messages {
        let mut bytes = Vec::new();
        for length in lengths {
            let content = vec![b'a'; length - PREFIX_BYTES];
            let head = u32::try_from(content.len()).unwrap().to_be_bytes();
            bytes.extend([&[0], &head[..], &content].concat());
        }
        let chunks = bytes.chunks(chunk_bytes).map(Vec::from);
        let chunks: Vec<Result<_, Infallible>> = chunks.map(Ok).collect();
        let body = Body::from_stream(stream::iter(chunks));
        let budget = ReceiveBudget::new(memory, &AdaptiveTimeout::new(Duration::MAX));
        Messages::new(body, None, &gateway(), &budget)
    }

    #[tokio::test]
    async fn each_message_holds_its_own_memory_wherever_chunks_end() {
        let memory = Arc::new(Semaphore::new(10));
        let cases = [
            (5, false, 0),
            (2053, false, 2),
            (1029, false, 1),
            (5, true, 1),
            (1029, true, 2),
            (6, false, 0),
        ];
        for chunk_bytes in (1..=320).chain([usize::MAX]) {
            let mut messages = messages(&cases.map(|case| case.0), chunk_bytes, &memory);
            for (length, are_small_counted, kib) in cases {
                messages.budget.count_small_messages(are_small_counted);
                let message = messages.next().await.unwrap().unwrap();
                let held = messages.budget.finish();
                let held = held.map_or(0, |held| held.num_permits());
                assert_eq!((message.len(), held), (length, kib), "{chunk_bytes}");
            }
            assert_eq!(messages.next().await.unwrap(), None);
        }
    }

    #[tokio::test]
    async fn a_message_arrives_once_there_is_memory() {
        let memory = Arc::new(Semaphore::new(1));
        let others = Arc::clone(&memory).acquire_owned().await;
        let mut messages = messages(&[1029], usize::MAX, &memory);
        let mut message = pin!(messages.next());
        assert!(message.as_mut().now_or_never().is_none());
        drop(others);
        assert!(message.await.unwrap().is_some());
        assert_eq!(memory.available_permits(), 0);
    }

    #[test]
    fn the_items_of_all_lists_are_counted_and_data_is_not() {
        let acl = vec![Permission::default(); 3];
        let create = CreateRequest {
            data: Some(b"\x2a\x00".repeat(9).into()),
            acl: acl.clone(),
            ..CreateRequest::default()
        };
        let change = Some(change::Change::Create(create.clone()));
        let changes = vec![Change::default(), Change { change }];
        let set_acl = SetAclRequest {
            acl,
            ..SetAclRequest::default()
        };
        for (call, items) in [
            (Call::Create(create), 3),
            (Call::SetAcl(set_acl), 3),
            (Call::Multi(MultiRequest { changes }), 5),
        ] {
            assert_eq!(convert::count_items(&call), items);
            let request = Some(call);
            let message = SessionRequest { id: 1, request }.encode_to_vec();
            assert_eq!(Shape::Session.count_items(&message), Some(items));
        }
        // Five of them are in replies.
        let description = include_str!("../../proto/rookeeper.proto");
        let lists = description.matches("\n  repeated ").count();
        assert_eq!(lists, 3 + 5, "a new list in a request must be counted");
    }

    #[test]
    fn a_field_cannot_reach_beyond_its_message() {
        // The decoder would only notice that after reading all permissions.
        let message = [&b"\x0a\x02\x0a\x64"[..], &b"\x2a\x00".repeat(50)].concat();
        assert_eq!(Shape::Multi.count_items(&message), None);
    }
}
