//! The gRPC streams for diagnostic queries between servers, such as for another server's status.
//! Replication doesn't depend on them. Each stream has its own connection, which is opened for the
//! first query and closed when idle.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use roo_proto::ids::ServerId;
use tokio::sync::mpsc::error::TrySendError;
use tokio::sync::{mpsc, oneshot};
use tokio::time::timeout;
use tokio_stream::wrappers::ReceiverStream;
use tokio_stream::{Stream, StreamExt};
use tokio_util::sync::CancellationToken;

use super::generated as pb;
use super::generated::frame::Kind;
use super::probe::is_vouched;
use super::{Frames, dial, encode};
use crate::events::Asker;
use crate::limits::{MAX_PENDING_QUERIES, MAX_QUERY_BYTES, MAX_RESPONSE_BYTES, QUERY_IDLE_TIMEOUT};
use crate::stream::Purpose;
use crate::transport::Shared;
use crate::transport::admission::Claimant;

/// The streams that this server has opened.
#[derive(Default)]
pub(crate) struct Queries(Mutex<BTreeMap<ServerId, mpsc::Sender<PendingQuery>>>);

struct PendingQuery {
    query: Bytes,
    /// Dropped without sending if the query fails.
    response: oneshot::Sender<Bytes>,
}

/// Sends a query on the open stream to a server, or opens one. Must be called in the runtime.
pub(crate) fn send(
    shared: &Arc<Shared>,
    open_streams: &Queries,
    to: ServerId,
    query: Bytes,
    response: oneshot::Sender<Bytes>,
) {
    let mut pending = PendingQuery { query, response };
    let mut streams = open_streams.0.lock();
    if let Some(stream) = streams.get(&to) {
        match stream.try_send(pending) {
            // If too many queries are waiting, this one is dropped.
            Ok(()) | Err(TrySendError::Full(_)) => return,
            Err(TrySendError::Closed(unsent)) => pending = unsent,
        }
    }
    let (stream, queries) = mpsc::channel(MAX_PENDING_QUERIES);
    // Can't fail: the new channel has room.
    let _ = stream.try_send(pending);
    streams.retain(|_, stream| !stream.is_closed());
    streams.insert(to, stream);
    shared
        .tasks
        .spawn(send_queries(Arc::clone(shared), to, queries));
}

/// Sends one query after the other, until there are no more or the other server fails.
async fn send_queries(
    shared: Arc<Shared>,
    to: ServerId,
    mut queries: mpsc::Receiver<PendingQuery>,
) {
    let (frames, outgoing) = mpsc::channel(1);
    let ended = shared.stop.child_token();
    let dialled = tokio::select! {
        biased;
        () = shared.stop.cancelled() => return,
        dialled = dial::dial(&shared, to, Purpose::Query, None, ReceiverStream::new(outgoing), &ended) => dialled,
    };
    let Ok(mut incoming) = dialled else {
        return;
    };
    loop {
        let next = tokio::select! {
            next = timeout(QUERY_IDLE_TIMEOUT, queries.recv()) => next,
            // No query is outstanding, so this is the end of the stream or a protocol violation.
            _ = incoming.message() => break,
            () = ended.cancelled() => break,
        };
        let Ok(Some(PendingQuery { query, response })) = next else {
            break;
        };
        if response.is_closed() {
            continue;
        }
        if frames.send(encode::query(query)).await.is_err() {
            break;
        }
        let Ok(Ok(Some(pb::Frame {
            kind: Some(Kind::Answer(answer)),
        }))) = timeout(shared.parameters.handshake_timeout, incoming.message()).await
        else {
            break;
        };
        // The caller may no longer be waiting.
        let _ = response.send(answer.text);
    }
    ended.cancel();
}

/// Answers the queries on a stream that another server has opened.
pub(super) fn accept(
    shared: &Arc<Shared>,
    (peer, claimant): (ServerId, Option<Claimant>),
    hello: pb::Frame,
    mut incoming: Frames,
    ended: &CancellationToken,
) -> impl Stream<Item = pb::Frame> + Send + 'static + use<> {
    let (frames, outgoing) = mpsc::channel(1);
    let (shared, ended) = (Arc::clone(shared), ended.clone());
    shared.tasks.clone().spawn(async move {
        loop {
            let query = tokio::select! {
                () = shared.stop.cancelled() => break,
                query = timeout(2 * QUERY_IDLE_TIMEOUT, incoming.message()) => query,
            };
            let Ok(Ok(Some(pb::Frame {
                kind: Some(Kind::Question(query)),
            }))) = query
            else {
                break;
            };
            let response = respond(&shared, (peer, claimant), query.text).await;
            if frames.send(encode::response(response)).await.is_err() {
                break;
            }
        }
        ended.cancel();
    });
    tokio_stream::once(hello).chain(ReceiverStream::new(outgoing))
}

/// Asks the local server to answer a query. Returns no bytes if it refuses or times out, or if the
/// query or the response is too large.
async fn respond(
    shared: &Arc<Shared>,
    (peer, claimant): (ServerId, Option<Claimant>),
    query: Bytes,
) -> Bytes {
    if query.len() > MAX_QUERY_BYTES {
        return Bytes::new();
    }
    let is_proven = match claimant {
        Some(claimant) => is_proven(shared, peer, claimant).await,
        None => true,
    };
    let (response, receiver) = oneshot::channel();
    shared.events.on_query(
        Asker {
            id: peer,
            is_proven,
        },
        query,
        response,
    );
    let response = timeout(shared.parameters.handshake_timeout, receiver).await;
    let response = response.ok().and_then(Result::ok).unwrap_or_default();
    if response.len() > MAX_RESPONSE_BYTES {
        tracing::debug!(
            "an answer for server {} is too long: {} bytes",
            peer.0,
            response.len()
        );
        return Bytes::new();
    }
    response
}

/// Judges each query afresh, because the lists change while a stream is open.
async fn is_proven(shared: &Arc<Shared>, peer: ServerId, claimant: Claimant) -> bool {
    // A leader knows further lists, and a new server that follows it needs the key of the session passwords.
    let has_link = |it| shared.registry.has_vouched_link(peer, it);
    let line = shared.confirmed.lock().members.get(&peer).cloned();
    claimant.process.is_some_and(has_link)
        || is_vouched(shared, (peer, claimant), Vec::from_iter(line)).await
}
