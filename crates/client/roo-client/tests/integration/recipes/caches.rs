//! Tests of the configuration cache and the configuration watcher.

use futures_util::FutureExt;
use roo_client::recipes::{CacheLimits, ChangeKind, ConfigCache, ConfigWatcher};
use roo_client::{Multi, Version};

use super::fixture::{Fixture, setup};
use crate::support::{put, soon};

#[tokio::test]
async fn a_cache_follows_its_tree() {
    let (_fixture, clients) = setup(2).await;
    let mut cache = ConfigCache::open(&clients[0], "/config").await.unwrap();
    assert!(cache.tree().is_empty());
    let writer = &clients[1];
    put(writer, "/config", "").await;
    put(writer, "/config/a", "1").await;
    put(writer, "/config/a/b", "2").await;
    while cache.tree().len() < 3 {
        soon(cache.changed()).await.unwrap();
    }
    let before = cache.tree();
    assert_eq!(before.data("/config/a/b").unwrap(), "2");
    assert_eq!(before.children("/config").collect::<Vec<_>>(), ["a"]);
    assert_eq!(before.get("/config").unwrap().stat.num_children, 1);
    writer.set("/config/a", "3", Version::Any).await.unwrap();
    let changes = soon(cache.changed()).await.unwrap();
    assert_eq!(
        (changes[0].path.as_str(), changes[0].kind),
        ("/config/a", ChangeKind::Set)
    );
    assert_eq!(
        before.data("/config/a").unwrap(),
        "1",
        "a tree stays as it is"
    );
    writer.delete_all("/config").await.unwrap();
    while !cache.tree().is_empty() {
        soon(cache.changed()).await.unwrap();
    }
    assert!(cache.tree().as_of() > before.as_of());
}

#[tokio::test]
async fn a_cache_catches_up_although_every_call_is_cancelled_before_a_reply() {
    let (_fixture, clients) = setup(1).await;
    let client = &clients[0];
    let mut cache = ConfigCache::open(client, "/config").await.unwrap();
    put(client, "/config", "1").await;
    soon(async {
        while cache.changed().now_or_never().is_none() {
            client.exists("/").await.unwrap();
        }
    })
    .await;
    assert_eq!(cache.tree().data("/config").unwrap(), "1");
}

#[tokio::test]
async fn trees_never_show_partial_sets() {
    let fixture = Fixture::new();
    let (reader, proxy) = fixture.proxied().await;
    let writer = fixture.client().await;
    put(&writer, "/set", "").await;
    let names: Vec<String> = (0..10).map(|name| format!("/set/{name}")).collect();
    for name in &names {
        put(&writer, name, "0").await;
    }
    let mut cache = ConfigCache::open(&reader, "/set").await.unwrap();
    let write = async {
        for round in 1..=200 {
            let mut multi = Multi::new();
            for name in &names {
                multi = multi.set(name, round.to_string(), Version::Any);
            }
            writer.multi(multi).await.unwrap();
            if round % 50 == 0 {
                proxy.cut();
            }
        }
    };
    let read = async {
        let mut last = 0;
        while last < 200 {
            let tree = cache.tree();
            let values: Vec<&[u8]> = names
                .iter()
                .map(|name| &tree.data(name).unwrap()[..])
                .collect();
            assert!(values.iter().all(|value| *value == values[0]), "{values:?}");
            let value: u32 = std::str::from_utf8(values[0]).unwrap().parse().unwrap();
            assert!(value >= last);
            last = value;
            if last < 200 {
                soon(cache.changed()).await.unwrap();
            }
        }
    };
    soon(async { tokio::join!(write, read) }).await;
}

#[tokio::test]
async fn changes_during_a_lost_connection_are_found() {
    let fixture = Fixture::new();
    let (reader, proxy) = fixture.proxied().await;
    let writer = fixture.client().await;
    put(&writer, "/c", "").await;
    put(&writer, "/c/old", "").await;
    let mut cache = ConfigCache::open(&reader, "/c").await.unwrap();
    let mut watcher = ConfigWatcher::new(&reader, "/c/new");
    assert!(watcher.next().await.unwrap().is_none());
    proxy.cut();
    writer.delete("/c/old", Version::Any).await.unwrap();
    put(&writer, "/c/new", "x").await;
    while cache.tree().data("/c/new").is_none() || cache.tree().get("/c/old").is_some() {
        soon(cache.changed()).await.unwrap();
    }
    assert_eq!(soon(watcher.next()).await.unwrap().unwrap().data, "x");
}

#[tokio::test]
async fn a_tree_over_the_limits_is_refused_and_read_when_it_fits() {
    let fixture = Fixture::new();
    let client = fixture.client().await;
    put(&client, "/c", "").await;
    let limits = CacheLimits::default().with_max_nodes(2).with_max_bytes(10);
    let mut cache = ConfigCache::open_with_limits(&client, "/c", limits)
        .await
        .unwrap();
    put(&client, "/c/a", "0123456789ab").await;
    let error = soon(cache.changed()).await.unwrap_err();
    assert!(error.to_string().contains("10 bytes"), "{error}");
    client.set("/c/a", "x", Version::Any).await.unwrap();
    soon(cache.changed()).await.unwrap();
    assert_eq!(cache.tree().len(), 2);
}

#[tokio::test]
async fn a_cache_reports_a_lost_session_and_keeps_its_tree() {
    let fixture = Fixture::new();
    let client = fixture.client().await;
    put(&client, "/c", "x").await;
    let mut cache = ConfigCache::open(&client, "/c").await.unwrap();
    fixture.kill(&client).await;
    let error = soon(cache.changed()).await.unwrap_err();
    assert!(error.session_lost(), "{error}");
    assert_eq!(cache.tree().data("/c").unwrap(), "x");
}

#[tokio::test]
async fn watchers_report_the_last_of_many_changes() {
    let (_fixture, clients) = setup(2).await;
    let mut watcher = ConfigWatcher::new(&clients[0], "/file");
    assert!(watcher.next().await.unwrap().is_none());
    put(&clients[1], "/file", "0").await;
    assert_eq!(soon(watcher.next()).await.unwrap().unwrap().data, "0");
    for text in ["1", "2", "3"] {
        clients[1].set("/file", text, Version::Any).await.unwrap();
    }
    let mut last = soon(watcher.next()).await.unwrap().unwrap();
    while last.data != "3" {
        last = soon(watcher.next()).await.unwrap().unwrap();
    }
    clients[1].delete("/file", Version::Any).await.unwrap();
    assert!(soon(watcher.next()).await.unwrap().is_none());
}
