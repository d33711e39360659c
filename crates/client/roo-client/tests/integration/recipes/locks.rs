//! Tests of locks and read-write locks, including failures.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicUsize, Ordering};

use roo_client::recipes::{ContenderOptions, Layout, Lock, Lost, RwLock};
use roo_client::{ErrorKind, Multi, Version};
use roo_proto::op_code;
use roo_testkit::proxy::Fault;
use roo_testkit::servers::pause;
use roo_testkit::wait::SHORT_TIMEOUT;
use tokio::task::JoinSet;

use super::fixture::{Fixture, children, join, setup};
use crate::support::{put, soon};

#[tokio::test]
async fn contenders_hold_the_lock_one_at_a_time_with_increasing_tokens() {
    let fixture = Fixture::new();
    let holders = Arc::new(AtomicUsize::new(0));
    let last = Arc::new(AtomicI64::new(0));
    let mut tasks = JoinSet::new();
    for client in fixture.clients(8).await {
        let (holders, last) = (Arc::clone(&holders), Arc::clone(&last));
        tasks.spawn(async move {
            let lock = Lock::new(&client, "/a/lock");
            for _ in 0..5 {
                let guard = lock.acquire().await.unwrap();
                assert_eq!(holders.fetch_add(1, Ordering::SeqCst), 0);
                let token = guard.fencing_token().0;
                assert!(last.swap(token, Ordering::SeqCst) < token);
                client.sync("/a").await.unwrap();
                assert_eq!(holders.fetch_sub(1, Ordering::SeqCst), 1);
                guard.release().await.unwrap();
            }
        });
    }
    join(tasks).await;
}

#[tokio::test]
async fn both_layouts_share_a_lock() {
    let fixture = Fixture::new();
    let client = fixture.client().await;
    let ours = Lock::new(&client, "/lock");
    let options = ContenderOptions::default().with_layout(Layout::Kazoo);
    let theirs = Lock::with_options(&client, "/lock", options);
    for (first, second) in [(&ours, &theirs), (&theirs, &ours)] {
        let guard = first.acquire().await.unwrap();
        assert!(second.try_acquire().await.unwrap().is_none());
        guard.release().await.unwrap();
        let guard = second.try_acquire().await.unwrap().unwrap();
        guard.release().await.unwrap();
    }
}

#[tokio::test]
async fn a_lost_reply_leaves_one_node_and_acquires_the_lock() {
    let fixture = Fixture::new();
    let (client, proxy) = fixture.proxied().await;
    let observer = fixture.client().await;
    let lock = Lock::new(&client, "/lock");
    // Create the directory first: the first create would fail without it.
    lock.acquire().await.unwrap().release().await.unwrap();
    for fault in [Fault::DropReply, Fault::DropRequest] {
        proxy.inject(op_code::CREATE2, fault);
        let guard = soon(lock.acquire()).await.unwrap();
        let names = children(&observer, "/lock", 1).await;
        assert!(guard.path().ends_with(&names[0]));
        let stat = observer.exists(&guard.path()).await.unwrap().unwrap();
        assert_eq!(stat.czxid, guard.fencing_token().0);
        proxy.inject(op_code::DELETE, fault);
        soon(guard.release()).await.unwrap();
        children(&observer, "/lock", 0).await;
    }
    assert_eq!(proxy.dropped(), 4);
}

#[tokio::test]
async fn dropped_contenders_leave_the_queue() {
    let (_fixture, clients) = setup(3).await;
    let locks: Vec<Lock> = clients
        .iter()
        .map(|client| Lock::new(client, "/lock"))
        .collect();
    let guard = locks[0].acquire().await.unwrap();
    let (second, third) = (locks[1].clone(), locks[2].clone());
    let waiting = tokio::spawn(async move { second.acquire().await.map(drop) });
    children(&clients[0], "/lock", 2).await;
    let last = tokio::spawn(async move { third.acquire().await });
    children(&clients[0], "/lock", 3).await;
    waiting.abort();
    assert!(waiting.await.unwrap_err().is_cancelled());
    children(&clients[0], "/lock", 2).await;
    drop(guard);
    soon(last).await.unwrap().unwrap().release().await.unwrap();
}

#[tokio::test]
async fn contenders_dropped_before_they_know_their_node_leave_none() {
    let fixture = Fixture::new();
    let (client, proxy) = fixture.proxied().await;
    let observer = fixture.client().await;
    let lock = Lock::new(&client, "/lock");
    let first = lock.acquire().await.unwrap();
    proxy.inject(op_code::CREATE2, Fault::HoldReply);
    let waiting = tokio::spawn({
        let lock = lock.clone();
        async move { lock.acquire().await.map(drop) }
    });
    children(&observer, "/lock", 2).await;
    waiting.abort();
    assert!(waiting.await.unwrap_err().is_cancelled());
    proxy.open();
    let names = children(&observer, "/lock", 1).await;
    assert!(first.path().ends_with(&names[0]));
    first.release().await.unwrap();
}

#[tokio::test]
async fn a_lost_session_loses_the_lock_and_the_next_one_gets_it() {
    let (fixture, clients) = setup(2).await;
    let guard = Lock::new(&clients[0], "/lock").acquire().await.unwrap();
    let next = Lock::new(&clients[1], "/lock");
    let next = tokio::spawn(async move { next.acquire().await });
    fixture.kill(&clients[0]).await;
    let lost = soon(guard.lost()).await;
    assert!(matches!(lost, Lost::Session), "{lost:?}");
    assert!(roo_client::Error::from(lost).session_lost());
    let after = soon(next).await.unwrap().unwrap();
    assert!(after.fencing_token() > guard.fencing_token());
    let error = guard.release().await.unwrap_err();
    assert!(error.session_lost(), "{error}");
}

#[tokio::test]
async fn late_writes_after_a_lost_lock_are_fenced_off() {
    let (_fixture, clients) = setup(2).await;
    put(&clients[0], "/ledger", "0").await;
    let guard = Lock::new(&clients[0], "/lock").acquire().await.unwrap();
    let change = |text: &str| guard.fence(Multi::new().set("/ledger", text, Version::Any));
    clients[0].multi(change("held")).await.unwrap();
    assert!(guard.is_held().await.unwrap());
    clients[1]
        .delete(&guard.path(), Version::Any)
        .await
        .unwrap();
    assert!(matches!(soon(guard.lost()).await, Lost::Deleted));
    assert!(!guard.is_held().await.unwrap());
    let error = clients[0].multi(change("late")).await.unwrap_err();
    assert_eq!(*error.kind(), ErrorKind::NoNode);
    assert_eq!(clients[1].get("/ledger").await.unwrap().data, "held");
}

#[tokio::test]
async fn closing_the_client_is_not_a_lost_session() {
    let fixture = Fixture::new();
    let client = fixture.client().await;
    let guard = Lock::new(&client, "/lock").acquire().await.unwrap();
    client.close().await.unwrap();
    assert!(matches!(soon(guard.lost()).await, Lost::Closed));
}

#[tokio::test]
async fn contenders_whose_node_is_deleted_queue_again() {
    let (_fixture, clients) = setup(2).await;
    let guard = Lock::new(&clients[0], "/lock").acquire().await.unwrap();
    let lock = Lock::new(&clients[1], "/lock");
    let next = tokio::spawn(async move { lock.acquire().await });
    let names = children(&clients[0], "/lock", 2).await;
    let other = names
        .iter()
        .find(|name| !guard.path().ends_with(*name))
        .unwrap();
    clients[0]
        .delete(&format!("/lock/{other}"), Version::Any)
        .await
        .unwrap();
    guard.release().await.unwrap();
    let after = soon(next).await.unwrap().unwrap();
    assert!(!after.path().ends_with(other));
    assert!(after.is_held().await.unwrap());
}

#[tokio::test]
async fn a_holder_can_be_asked_to_release() {
    let (_fixture, clients) = setup(2).await;
    let guard = Lock::new(&clients[0], "/lock").acquire().await.unwrap();
    let other = Lock::new(&clients[1], "/lock");
    let holder = other.contenders().await.unwrap().remove(0);
    assert_eq!(holder.token, guard.fencing_token());
    assert_eq!(holder.session, clients[0].session_id());
    other.ask_to_release(&holder).await.unwrap();
    soon(guard.asked_to_release()).await.unwrap();
    guard.release().await.unwrap();
    assert!(other.try_acquire().await.unwrap().is_some());
}

#[tokio::test]
async fn work_goes_on_through_a_lost_connection() {
    let fixture = Fixture::new();
    let (client, proxy) = fixture.proxied().await;
    let guard = Lock::new(&client, "/lock").acquire().await.unwrap();
    let work = async {
        proxy.cut();
        guard.is_held().await.unwrap()
    };
    assert!(soon(guard.while_held(work)).await.unwrap());
    soon(guard.release()).await.unwrap();
}

#[tokio::test]
async fn work_stops_before_the_next_holder_begins_although_its_server_answers_reads() {
    let fixture = Fixture::new();
    let (client, proxy) = fixture.proxied_with_timeout(SHORT_TIMEOUT).await;
    let guard = Lock::new(&client, "/lock").acquire().await.unwrap();
    // Like a server without a quorum, this one only fails to commit writes.
    proxy.inject_by(|op| op_code::is_write(op).then_some(Fault::DropRequest));
    let lost = soon(guard.while_held(std::future::pending::<()>())).await;
    assert!(matches!(lost, Err(Lost::InDoubt)), "{lost:?}");
    assert!(guard.session_lease().deadline() <= std::time::Instant::now());
    proxy.inject_by(|_| None);
    assert_eq!(soon(guard.while_held(async { 7 })).await.unwrap(), 7);
}

#[tokio::test]
async fn work_neither_begins_without_the_lock_nor_continues_after_a_long_pause() {
    let fixture = Fixture::new();
    let (client, _proxy) = fixture.proxied_with_timeout(SHORT_TIMEOUT).await;
    let guard = Lock::new(&client, "/lock").acquire().await.unwrap();
    let work = async {
        // This blocks the driver too, so it can't end the lease.
        let deadline = guard.session_lease().deadline();
        pause(deadline.saturating_duration_since(std::time::Instant::now()));
        std::future::poll_fn(|cx| {
            assert!(!guard.session_lease().is_valid());
            cx.waker().wake_by_ref();
            std::task::Poll::<()>::Pending
        })
        .await;
    };
    assert!(matches!(
        soon(guard.while_held(work)).await,
        Err(Lost::InDoubt)
    ));

    let client = fixture.client().await;
    let guard = Lock::new(&client, "/other").acquire().await.unwrap();
    client.delete(&guard.path(), Version::Any).await.unwrap();
    let lost = guard.while_held(async { unreachable!() }).await;
    assert!(matches!(lost, Err(Lost::Deleted)));
}

#[tokio::test]
async fn readers_share_and_a_writer_waits_for_those_before_it() {
    let (_fixture, clients) = setup(3).await;
    for layout in [Layout::Curator, Layout::Kazoo] {
        let options = ContenderOptions::default().with_layout(layout);
        let path = format!("/rw-{layout:?}");
        let lock = |at: usize| RwLock::with_options(&clients[at], &path, options.clone());
        let (first, second) = (lock(0).read().await.unwrap(), lock(1).read().await.unwrap());
        assert!(lock(2).try_write().await.unwrap().is_none());
        let writer = lock(2);
        let writer = tokio::spawn(async move { writer.write().await });
        children(&clients[0], &path, 3).await;
        assert!(
            lock(0).try_read().await.unwrap().is_none(),
            "the writer is before"
        );
        first.release().await.unwrap();
        let token = second.fencing_token();
        second.release().await.unwrap();
        let guard = soon(writer).await.unwrap().unwrap();
        assert!(guard.fencing_token() > token);
        let reader = lock(0);
        let reader = tokio::spawn(async move { reader.read().await });
        children(&clients[0], &path, 2).await;
        guard.release().await.unwrap();
        soon(reader)
            .await
            .unwrap()
            .unwrap()
            .release()
            .await
            .unwrap();
    }
}

#[tokio::test]
async fn constantly_breaking_connections_change_nothing() {
    let fixture = Fixture::new();
    let holders = Arc::new(AtomicUsize::new(0));
    let mut tasks = JoinSet::new();
    for every in 2..6 {
        let (client, proxy) = fixture.lossy(every).await;
        let holders = Arc::clone(&holders);
        tasks.spawn(async move {
            let lock = Lock::new(&client, "/lock");
            for _ in 0..10 {
                let guard = lock.acquire().await.unwrap();
                assert_eq!(holders.fetch_add(1, Ordering::SeqCst), 0);
                client.sync("/lock").await.unwrap();
                holders.fetch_sub(1, Ordering::SeqCst);
                guard.release().await.unwrap();
            }
            assert!(proxy.dropped() > 3);
        });
    }
    join(tasks).await;
    let observer = fixture.client().await;
    children(&observer, "/lock", 0).await;
}
