use roo_client::{
    Client, EventKind, NodeKind, Options, SessionState, Version, WatchEnd, WatchKind, WatchMode,
    WatchStream, Zxid,
};

use crate::support::{Server, connect, put, setup, soon};

async fn watch_below(client: &Client, path: &str) -> WatchStream {
    let stream = client.watch(path, WatchMode::PersistentRecursive).await;
    stream.unwrap()
}

#[tokio::test]
async fn one_shot_watches_fire_once() {
    let server = Server::start();
    let (client, other) = (server.client().await, server.client().await);
    let (absent, created) = client.exists_and_watch("/a").await.unwrap();
    assert_eq!(absent, None);
    let made = other.create("/a", "1", NodeKind::Persistent).await.unwrap();
    let event = soon(created).await.unwrap();
    assert_eq!(
        (event.kind, event.path.as_str()),
        (EventKind::Created, "/a")
    );
    assert_eq!(event.zxid, Some(made.zxid));
    let (node, changed) = client.get_and_watch("/a").await.unwrap();
    assert_eq!(node.data, "1");
    let (children, born) = client.children_and_watch("/a").await.unwrap();
    assert!(children.names.is_empty());
    put(&other, "/a/b", "").await;
    assert_eq!(soon(born).await.unwrap().kind, EventKind::ChildrenChanged);
    let stat = other.set("/a", "2", Version::Any).await.unwrap();
    let event = soon(changed).await.unwrap();
    assert_eq!(event.kind, EventKind::DataChanged);
    assert_eq!(event.zxid, Some(Zxid(stat.mzxid)));
    let (_, gone) = client.exists_and_watch("/a/b").await.unwrap();
    other.delete_all("/a").await.unwrap();
    assert_eq!(soon(gone).await.unwrap().kind, EventKind::Deleted);
}

#[tokio::test]
async fn no_watch_is_left_by_a_call_that_fails_or_a_watch_that_is_dropped() {
    let (server, client) = setup().await;
    assert!(client.get_and_watch("/absent").await.is_err());
    drop(client.exists_and_watch("/absent").await.unwrap());
    drop(client.children_and_watch("/").await.unwrap());
    drop(client.watch("/x", WatchMode::Persistent).await.unwrap());
    drop(watch_below(&client, "/y").await);
    server.await_no_watches().await;
}

#[tokio::test]
async fn recursive_streams_report_all_changes_below_in_order() {
    let server = Server::start();
    let hosts = format!("{}/app", server.address);
    let client = connect(&hosts, Options::default()).await;
    put(&client, "/", "").await;
    let mut stream = watch_below(&client, "/").await;
    put(&client, "/a", "").await;
    put(&client, "/a/b", "").await;
    client.set("/a", "x", Version::Any).await.unwrap();
    client.delete("/a/b", Version::Any).await.unwrap();
    let mut events = Vec::new();
    for _ in 0..4 {
        let event = soon(stream.next()).await.unwrap();
        events.push((event.kind, event.path));
    }
    let expected = [
        (EventKind::Created, "/a"),
        (EventKind::Created, "/a/b"),
        (EventKind::DataChanged, "/a"),
        (EventKind::Deleted, "/a/b"),
    ];
    assert_eq!(events, expected.map(|(kind, path)| (kind, path.to_owned())));
    assert_eq!(stream.try_next(), None);
    assert_eq!(stream.end(), None);
    client.close().await.unwrap();
    assert_eq!(soon(stream.next()).await, None);
    assert_eq!(stream.end(), Some(WatchEnd::Closed));
}

#[tokio::test]
async fn removed_watches_report_their_removal() {
    let (_server, client) = setup().await;
    let (_, one) = client.exists_and_watch("/a").await.unwrap();
    let mut stream = client.watch("/a", WatchMode::Persistent).await.unwrap();
    client
        .remove_watches("/a", WatchKind::Persistent)
        .await
        .unwrap();
    assert_eq!(soon(stream.next()).await, None);
    assert_eq!(stream.end(), Some(WatchEnd::Removed));
    client.remove_watches("/a", WatchKind::Any).await.unwrap();
    assert_eq!(soon(one).await, Err(WatchEnd::Removed));
    assert!(client.remove_watches("/a", WatchKind::Any).await.is_err());
}

#[tokio::test]
async fn watches_survive_a_lost_connection() {
    let server = Server::start();
    let (client, proxy) = server.proxied(Options::default()).await;
    let other = server.client().await;
    put(&other, "/a", "").await;
    let (_, changed) = client.get_and_watch("/a").await.unwrap();
    let (_, created) = client.exists_and_watch("/b").await.unwrap();
    let (_, later) = client.children_and_watch("/a").await.unwrap();
    let mut stream = watch_below(&client, "/a").await;
    let mut states = client.session_events();
    proxy.block();
    assert_eq!(soon(states.next()).await, Some(SessionState::Disconnected));
    let missed = other.set("/a", "missed", Version::Any).await.unwrap();
    put(&other, "/b", "").await;
    proxy.open();
    assert_eq!(soon(states.next()).await, Some(SessionState::Connected));
    let event = soon(changed).await.unwrap();
    assert_eq!(event.kind, EventKind::DataChanged);
    assert_eq!(soon(created).await.unwrap().kind, EventKind::Created);
    let replayed = soon(stream.next()).await.unwrap();
    assert_eq!(replayed.zxid, Some(Zxid(missed.mzxid)));
    assert_eq!(soon(stream.next()).await.unwrap().kind, EventKind::Gap);
    put(&other, "/a/c", "").await;
    assert_eq!(soon(later).await.unwrap().kind, EventKind::ChildrenChanged);
    assert_eq!(soon(stream.next()).await.unwrap().path, "/a/c");
}

#[tokio::test]
async fn unread_streams_end() {
    let server = Server::start();
    let options = Options::default().with_max_buffered_events(3);
    let client = server.client_with(options).await;
    let mut stream = watch_below(&client, "/a").await;
    for _ in 0..3 {
        put(&client, "/a", "").await;
        client.delete("/a", Version::Any).await.unwrap();
    }
    assert_eq!(stream.end(), Some(WatchEnd::Lagged));
    for _ in 0..3 {
        assert!(soon(stream.next()).await.is_some());
    }
    assert_eq!(soon(stream.next()).await, None);
    server.await_no_watches().await;
}

#[tokio::test]
async fn the_configuration_is_watched_regardless_of_the_chroot() {
    let (_server, root) = setup().await;
    let client = root.with_chroot("/app").unwrap();
    let (config, watch) = client.config_and_watch().await.unwrap();
    assert_eq!(config, root.config().await.unwrap());
    let removed = root.remove_watches("/zookeeper/config", WatchKind::Data);
    removed.await.unwrap();
    assert_eq!(soon(watch).await, Err(WatchEnd::Removed));
}
