//! Tests of queues: no item may be lost or duplicated.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use roo_client::recipes::{Lost, Queue, QueueLayout};
use roo_client::{ErrorKind, Multi, NodeKind, Version};
use roo_proto::op_code;
use roo_testkit::proxy::Fault;
use tokio::task::JoinSet;

use super::fixture::{Fixture, children, join, setup};
use crate::support::{put, soon};

const LAYOUTS: [QueueLayout; 4] = [
    QueueLayout::CuratorSimple,
    QueueLayout::Curator,
    QueueLayout::Kazoo,
    QueueLayout::KazooLocking,
];

#[tokio::test]
async fn items_are_taken_in_order() {
    let fixture = Fixture::new();
    let client = fixture.client().await;
    for layout in LAYOUTS {
        let queue = Queue::with_layout(&client, &format!("/{layout:?}"), layout);
        queue.put_all(&["a", "b"]).await.unwrap();
        queue.put("c").await.unwrap();
        assert_eq!(queue.len().await.unwrap(), 3);
        let first = queue.take().await.unwrap();
        assert_eq!(first.data(), "a");
        assert_eq!(queue.pop().await.unwrap(), ["b"], "a is taken");
        first.put_back().await.unwrap();
        let first = queue.take().await.unwrap();
        assert_eq!(first.data(), "a");
        first.done().await.unwrap();
        queue
            .try_take()
            .await
            .unwrap()
            .unwrap()
            .done()
            .await
            .unwrap();
        assert!(queue.try_take().await.unwrap().is_none());
        assert!(queue.is_empty().await.unwrap());
    }
}

#[tokio::test]
async fn priorities_override_the_order() {
    let fixture = Fixture::new();
    let client = fixture.client().await;
    let queue = Queue::with_layout(&client, "/q", QueueLayout::Kazoo);
    queue.put("usual").await.unwrap();
    queue.put_with_priority(&["urgent"], 1).await.unwrap();
    assert_eq!(queue.pop().await.unwrap(), ["urgent"]);
    assert!(queue.put_with_priority(&["x"], 1000).await.is_err());
}

#[tokio::test]
async fn popping_gives_each_item_once_while_connections_break() {
    const EACH: usize = 15;
    let fixture = Fixture::new();
    let mut tasks = JoinSet::new();
    let found: Arc<Mutex<BTreeMap<String, usize>>> = Arc::default();
    for every in 2..5 {
        let (producer, first) = fixture.lossy(every).await;
        let (consumer, second) = fixture.lossy(every + 1).await;
        tasks.spawn(async move {
            let queue = Queue::new(&producer, "/q");
            for item in 0..EACH {
                queue.put(format!("{every}-{item}")).await.unwrap();
            }
            assert!(first.dropped() > 2);
        });
        let found = Arc::clone(&found);
        tasks.spawn(async move {
            let queue = Queue::new(&consumer, "/q");
            for _ in 0..EACH {
                for data in queue.pop().await.unwrap() {
                    let text = String::from_utf8(data.to_vec()).unwrap();
                    *found.lock().unwrap().entry(text).or_default() += 1;
                }
            }
            assert!(second.dropped() > 2);
        });
    }
    join(tasks).await;
    let found = found.lock().unwrap();
    assert_eq!(found.len(), 3 * EACH);
    assert!(found.values().all(|times| *times == 1), "{found:?}");
}

#[tokio::test]
async fn taking_finishes_each_item_once_while_connections_break() {
    const EACH: usize = 10;
    let fixture = Fixture::new();
    let producer = fixture.client().await;
    let items: Vec<String> = (0..3 * EACH).map(|item| item.to_string()).collect();
    Queue::new(&producer, "/q").put_all(&items).await.unwrap();
    let mut tasks = JoinSet::new();
    for every in 2..5 {
        let (client, proxy) = fixture.lossy(every).await;
        tasks.spawn(async move {
            let queue = Queue::new(&client, "/q");
            let mut found = Vec::new();
            for _ in 0..EACH {
                let item = queue.take().await.unwrap();
                found.push(item.data());
                item.done().await.unwrap();
            }
            drop(proxy);
            found
        });
    }
    let mut found = join(tasks).await.concat();
    found.sort();
    let mut items = items;
    items.sort();
    assert_eq!(found, items);
}

#[tokio::test]
async fn items_of_a_dead_consumer_go_to_the_next() {
    let (fixture, clients) = setup(2).await;
    let first = Queue::new(&clients[0], "/q");
    first.put("x").await.unwrap();
    let taken = first.take().await.unwrap();
    let second = Queue::new(&clients[1], "/q");
    assert!(second.try_take().await.unwrap().is_none());
    let next = tokio::spawn(async move { second.take().await });
    fixture.kill(&clients[0]).await;
    let next = soon(next).await.unwrap().unwrap();
    assert_eq!(next.data(), "x");
    assert!(next.token() > taken.token());
    assert!(matches!(soon(taken.lost()).await, Lost::Session));
    assert!(taken.done().await.unwrap_err().session_lost());
    next.done().await.unwrap();
}

#[tokio::test]
async fn dropped_items_are_delivered_again() {
    let (_fixture, clients) = setup(2).await;
    let first = Queue::new(&clients[0], "/q");
    first.put("x").await.unwrap();
    drop(first.take().await.unwrap());
    let again = soon(Queue::new(&clients[1], "/q").take()).await.unwrap();
    assert_eq!(again.data(), "x");
}

#[tokio::test]
async fn a_dropped_take_unlocks_only_its_own_item() {
    let fixture = Fixture::new();
    let (client, proxy) = fixture.proxied().await;
    let observer = fixture.client().await;
    let queue = Arc::new(Queue::new(&client, "/q"));
    queue.put("x").await.unwrap();
    queue.take().await.unwrap().put_back().await.unwrap();
    proxy.inject(op_code::CREATE2, Fault::HoldReply);
    let taking = tokio::spawn({
        let queue = Arc::clone(&queue);
        async move { queue.take().await.map(drop) }
    });
    children(&observer, "/q-locks", 1).await;
    taking.abort();
    assert!(taking.await.unwrap_err().is_cancelled());
    proxy.open();
    children(&observer, "/q-locks", 0).await;
    // A dropped call must not remove another consumer's lock.
    let other = Queue::new(&observer, "/q").take().await.unwrap();
    let taking = tokio::spawn({
        let queue = Arc::clone(&queue);
        async move { queue.take().await.map(drop) }
    });
    client.sync("/q").await.unwrap();
    taking.abort();
    let _ = taking.await;
    client.sync("/q").await.unwrap();
    assert_eq!(children(&observer, "/q-locks", 1).await.len(), 1);
    other.done().await.unwrap();
}

#[tokio::test]
async fn fenced_work_on_an_item_is_done_once() {
    let (_fixture, clients) = setup(2).await;
    let queue = Queue::new(&clients[0], "/q");
    queue.put("x").await.unwrap();
    let item = queue.take().await.unwrap();
    let work = || item.fence(Multi::new().create("/result", item.data(), NodeKind::Persistent));
    clients[0].multi(work()).await.unwrap();
    let error = clients[0].multi(work()).await.unwrap_err();
    assert_eq!(*error.kind(), ErrorKind::NodeExists);
    item.mark_removed();
    assert!(queue.is_empty().await.unwrap());
    children(&clients[1], "/q-locks", 0).await;
}

#[tokio::test]
async fn foreign_nodes_in_the_queue_are_ignored() {
    let fixture = Fixture::new();
    let client = fixture.client().await;
    let queue = Queue::with_layout(&client, "/q", QueueLayout::Curator);
    queue.put("x").await.unwrap();
    put(&client, "/q/readme", "").await;
    queue.pop().await.unwrap();
    assert!(queue.try_take().await.unwrap().is_none());
    put(&client, "/q/queue-0000000099", "raw").await;
    let error = queue.take().await.unwrap_err();
    assert!(error.to_string().contains("/q/queue-0000000099"), "{error}");
}

#[tokio::test]
async fn a_stale_list_of_items_costs_one_attempt() {
    let fixture = Fixture::new();
    let (client, proxy) = fixture.proxied().await;
    let observer = fixture.client().await;
    let queue = Arc::new(Queue::new(&client, "/q"));
    queue.put_all(&["x"; 20]).await.unwrap();
    let warm = queue.take().await.unwrap();
    warm.done().await.unwrap();
    proxy.inject(op_code::CREATE2, Fault::HoldReply);
    let taking = tokio::spawn({
        let queue = Arc::clone(&queue);
        async move { queue.try_take().await.map(|item| item.is_none()) }
    });
    // The first item is locked. Delete all items before the client learns of its lock.
    children(&observer, "/q-locks", 1).await;
    for name in observer.children("/q").await.unwrap().names {
        let path = format!("/q/{name}");
        observer.delete(&path, Version::Any).await.unwrap();
    }
    let before = observer.last_zxid();
    proxy.open();
    assert!(soon(taking).await.unwrap().unwrap());
    let made = observer.create("/mark", "", NodeKind::Persistent).await;
    let writes = made.unwrap().zxid.0 - before.0 - 1;
    // The write that settles the outcome, and the deletion of the lock.
    assert_eq!(writes, 2, "the lock is taken back, and no other is made");
}
