//! Queries between servers.

use bytes::Bytes;
use tokio::sync::oneshot;

use super::*;
use crate::limits::{MAX_PENDING_QUERIES, MAX_QUERY_BYTES};

/// Repeats what it's asked, unless that is empty.
struct Echo;

impl PeerEvents for Echo {
    fn deliver(&self, _: PeerEvent) {}

    fn on_query(&self, from: crate::Asker, query: Bytes, response: oneshot::Sender<Bytes>) {
        if !query.is_empty() {
            let text = format!("{} {}", from.id.0, String::from_utf8_lossy(&query));
            response.send(text.into()).unwrap();
        }
    }
}

fn echo_server() -> (PeerLinks, u16) {
    let port = free_port().unwrap();
    let alone = ensemble(&[(1, port)]);
    let links = PeerLinks::start(with_joiners(parameters(1)), &alone, None, Arc::new(Echo));
    (links.unwrap(), port)
}

fn query_text(server: &Server, query: &'static str) -> Option<String> {
    let response = server
        .links
        .query(ServerId(1), Bytes::from_static(query.as_bytes()));
    let response = response.blocking_recv().ok()?;
    Some(String::from_utf8(response.into()).unwrap())
}

#[test]
fn queries_are_answered_one_after_the_other() {
    let (answering, port) = echo_server();
    let asking = dial(port);
    for query in ["a", "b"] {
        assert_eq!(query_text(&asking, query), Some(format!("2 {query}")));
    }
    // No answer is a response, too.
    assert_eq!(query_text(&asking, ""), Some(String::new()));
    let many: Vec<_> = (0..MAX_PENDING_QUERIES)
        .map(|_| asking.links.query(ServerId(1), "c".into()))
        .collect();
    for response in many {
        assert_eq!(response.blocking_recv().unwrap(), "2 c");
    }
    answering.shutdown();
    assert_eq!(query_text(&asking, "d"), None);
    assert_eq!(query_text(&asking, "e"), None);
}

#[test]
fn nobody_answers_for_a_server_that_is_unknown_or_gone() {
    let server = start(parameters(2));
    assert_eq!(query_text(&server, "a"), None);
    server.links.shutdown();
    assert_eq!(query_text(&server, "a"), None);
}

#[test]
fn a_long_query_has_an_empty_response() {
    let (_answering, port) = echo_server();
    let asking = dial(port);
    let long = vec![b'x'; MAX_QUERY_BYTES + 1];
    let response = asking.links.query(ServerId(1), long.into());
    assert!(response.blocking_recv().unwrap().is_empty());
}
