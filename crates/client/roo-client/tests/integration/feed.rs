//! The change feed, and the followers that use it if they can.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use roo_client::feed::Feed;
use roo_client::recipes::ConfigCache;
use roo_client::subtree::{self, Follower};
use roo_client::{
    Client, CreateOptions, ErrorKind, EventKind, Multi, NodeKind, Options, Version, acls,
};
use roo_proto::op_code;
use roo_testkit::proxy::Proxy;

use crate::support::{Server, connect, create, put, setup, soon};

const HISTORY_BYTES: usize = 64 * 1024;

fn with_history(bytes: usize) -> Server {
    Server::with(|config| config.change_history_bytes = bytes)
}

/// Sets all nodes of `/s` to `round`, and replaces one, in one transaction.
async fn write_round(writer: &Client, round: usize) {
    let data = round.to_string();
    let mut multi = Multi::new().create(&format!("/s/n{round}"), &data, NodeKind::Persistent);
    multi = multi.delete(&format!("/s/n{}", round - 1), Version::Any);
    for path in ["/s", "/s/a", "/s/a/b"] {
        multi = multi.set(path, &data, Version::Any);
    }
    writer.multi(multi).await.unwrap();
}

async fn prepare(writer: &Client) {
    for path in ["/s", "/s/a", "/s/a/b", "/s/n0"] {
        put(writer, path, "0").await;
    }
}

/// Checks that the nodes are those after one round, and returns it.
#[track_caller]
fn round_of(nodes: &subtree::Nodes) -> usize {
    let top = &nodes["/s"];
    assert!(nodes.values().all(|it| it.data == top.data), "{nodes:?}");
    assert_eq!((nodes.len(), top.stat.num_children), (4, 2));
    let round = top.stat.version.try_into().unwrap();
    assert_eq!(top.data, format!("{round}"));
    round
}

#[tokio::test]
async fn listings_are_consistent_and_every_later_transaction_arrives_once() {
    const ROUNDS: usize = 200;
    let (server, writer) = setup().await;
    let (reader, proxy) = server.proxied(Options::default()).await;
    prepare(&writer).await;
    let write = async {
        for round in 1..=ROUNDS {
            write_round(&writer, round).await;
            if round % 50 == 0 {
                proxy.cut();
            }
        }
    };
    let read = async {
        let mut listings = Vec::new();
        for _ in 0..10 {
            listings.push(subtree::snapshot(&reader, "/s").await.unwrap());
        }
        for (nodes, mut feed) in listings {
            for round in round_of(&nodes) + 1..=ROUNDS {
                let changes = feed.next().await.unwrap().changes;
                assert_eq!(
                    (changes.len(), &changes[0].path),
                    (5, &format!("/s/n{round}"))
                );
                assert_eq!(changes[4].node.as_ref().unwrap().data, round.to_string());
            }
            assert_eq!(feed.read().await.unwrap(), []);
        }
    };
    soon(async { tokio::join!(write, read) }).await;
}

#[tokio::test]
async fn a_position_outlives_its_session_and_large_transactions_stay_whole() {
    let server = Server::start();
    let hosts = format!("{}/app", server.address);
    let first = connect(&hosts, Options::default()).await;
    put(&first, "/", "").await;
    create(&first, "/e", NodeKind::Ephemeral).await;
    let position = Feed::from_now(&first, "/").await.unwrap().position();
    let large = ["/a", "/b", "/c"].iter().fold(Multi::new(), |multi, path| {
        multi.create(path, vec![7; 200_000], NodeKind::Persistent)
    });
    first.multi(large).await.unwrap();
    put(&server.client().await, "/outside", "").await;
    first.close().await.unwrap();

    let second = connect(&hosts, Options::default()).await;
    let mut feed = Feed::since(&second, "/", position);
    let created = soon(feed.next()).await.unwrap();
    let paths: Vec<_> = created.changes.iter().map(|it| it.path.as_str()).collect();
    assert_eq!(paths, ["/a", "/b", "/c"]);
    let at_once = Feed::since(&second, "/", position).read().await.unwrap();
    assert_eq!(at_once.first(), Some(&created));
    let mut feed = Feed::since(&second, "/", feed.position());
    let closed = soon(feed.next()).await.unwrap().changes;
    assert_eq!(
        (closed[0].kind, closed[0].path.as_str()),
        (EventKind::Deleted, "/e")
    );
}

#[tokio::test]
async fn a_feed_fails_without_its_history_and_a_cache_reads_again() {
    let server = with_history(HISTORY_BYTES);
    let client = server.client().await;
    put(&client, "/a", "").await;
    let mut feed = Feed::from_now(&client, "/a").await.unwrap();
    let mut cache = ConfigCache::open(&client, "/a").await.unwrap();
    put(&client, "/a/early", "x").await;
    for _ in 0..20 {
        let data = vec![1; HISTORY_BYTES / 10];
        client.set("/a", data, Version::Any).await.unwrap();
    }
    let error = soon(feed.next()).await.unwrap_err();
    assert_eq!(*error.kind(), ErrorKind::HistoryGone);
    assert_eq!(soon(cache.changed()).await.unwrap().len(), 2);

    let server = with_history(0);
    let error = subtree::snapshot(&server.client().await, "/").await;
    assert_eq!(*error.unwrap_err().kind(), ErrorKind::Unimplemented);
}

#[tokio::test]
async fn followers_are_consistent_and_only_list_again_without_a_feed() {
    for history in [1 << 20, 0] {
        let server = with_history(history);
        let writer = server.client().await;
        prepare(&writer).await;
        put(&writer, "/s/a/.skipped", "").await;
        let proxy = Proxy::start_for_clients(server.address).unwrap();
        let reader = connect(&proxy.address.to_string(), Options::default()).await;
        let skip = |_: &str, name: &str| name.starts_with('.');
        let mut follower = Follower::start(&reader, "/s", skip).await.unwrap();
        follower.update(|_| Ok(())).await.unwrap();
        let lists = Arc::new(AtomicUsize::new(0));
        let counter = Arc::clone(&lists);
        proxy.inject_by(move |op| {
            counter.fetch_add((op == op_code::GET_CHILDREN2).into(), Ordering::Relaxed);
            None
        });
        let write = async {
            for round in 1..=100 {
                if round % 25 == 0 {
                    proxy.cut();
                }
                write_round(&writer, round).await;
            }
        };
        let read = async {
            while round_of(follower.nodes()) < 100 {
                follower.wait().await.unwrap();
                let zxid = follower.update(|_| Ok(())).await.unwrap();
                assert!(follower.nodes()["/s"].stat.mzxid <= zxid.0);
            }
        };
        soon(async { tokio::join!(write, read) }).await;
        assert_eq!(Vec::from_iter(follower.skipped()), ["/s/a/.skipped"]);
        assert_eq!(lists.load(Ordering::Relaxed) > 0, history == 0);
    }
}

#[tokio::test]
async fn a_node_that_may_not_be_read_is_not_taken_for_a_deleted_one() {
    let (_server, client) = setup().await;
    put(&client, "/a", "").await;
    let mut feed = Feed::from_now(&client, "/a").await.unwrap();
    let mut cache = ConfigCache::open(&client, "/a").await.unwrap();
    let options = CreateOptions::new(NodeKind::Persistent, acls::parse("ip:10.0.0.1:r").unwrap());
    client.create("/a/secret", "x", options).await.unwrap();
    client.set("/a", "visible", Version::Any).await.unwrap();
    assert_eq!(soon(feed.next()).await.unwrap().changes[0].node, None);
    let error = soon(cache.changed()).await.unwrap_err();
    assert_eq!(*error.kind(), ErrorKind::NoAuth);
}

#[tokio::test]
async fn a_waiting_feed_keeps_up_and_finds_changes_that_trigger_no_watch() {
    let (_server, client) = setup().await;
    put(&client, "/a", "").await;
    let mut cache = ConfigCache::open(&client, "/a").await.unwrap();
    let mut feed = Feed::from_now(&client, "/a").await.unwrap();
    feed.wait().await.unwrap();
    assert_eq!(feed.read().await.unwrap(), []);
    let before = feed.position();
    put(&client, "/elsewhere", "").await;
    soon(feed.wait()).await.unwrap();
    assert_eq!(feed.read().await.unwrap(), []);
    assert!(feed.position().zxid > before.zxid);

    let options = CreateOptions::new(NodeKind::Persistent, acls::parse("ip:10.0.0.1:r").unwrap());
    client.create("/a/secret", "x", options).await.unwrap();
    let (next, changed) = soon(async { tokio::join!(feed.next(), cache.changed()) }).await;
    assert_eq!(next.unwrap().changes[0].path, "/a/secret");
    assert_eq!(*changed.unwrap_err().kind(), ErrorKind::NoAuth);
}

/// Otherwise a listing whose last reads find nothing could claim a zxid before their deletion.
#[tokio::test]
async fn a_missing_node_counts_as_having_seen_its_deletion() {
    let (server, writer) = setup().await;
    let reader = server.client().await;
    put(&writer, "/a", "").await;
    writer.delete("/a", Version::Any).await.unwrap();
    let error = reader.get("/a").await.unwrap_err();
    assert_eq!(*error.kind(), ErrorKind::NoNode);
    assert_eq!(reader.last_zxid(), writer.last_zxid());
}

#[tokio::test]
async fn without_a_feed_a_follower_copes_with_more_new_data_than_fits_into_a_reply() {
    let server = with_history(0);
    let writer = server.client().await;
    let options = Options::default().with_max_reply_bytes(10_000);
    let reader = connect(&server.address.to_string(), options).await;
    put(&writer, "/s", "").await;
    let mut follower = Follower::start(&reader, "/s", |_, _| false).await.unwrap();
    follower.update(|_| Ok(())).await.unwrap();
    for path in ["/s/a", "/s/b", "/s/c"] {
        put(&writer, path, &"x".repeat(5000)).await;
    }
    reader.sync("/s").await.unwrap();
    soon(follower.update(|_| Ok(()))).await.unwrap();
    assert_eq!(follower.nodes().len(), 4);
}
