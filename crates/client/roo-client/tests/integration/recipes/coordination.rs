//! Tests of semaphores, elections, barriers and groups.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use roo_client::ErrorKind;
use roo_client::recipes::{
    Barrier, Candidate, ContenderOptions, DoubleBarrier, Group, Latch, Layout, LeadershipOutcome,
    Lost, Semaphore,
};
use roo_proto::op_code;
use roo_testkit::proxy::Fault;
use tokio::sync::oneshot;
use tokio::task::JoinSet;

use super::fixture::{Fixture, children, join, setup};
use crate::support::soon;

#[tokio::test]
async fn no_more_leases_are_held_than_there_are_permits() {
    let fixture = Fixture::new();
    for layout in [Layout::Curator, Layout::Kazoo] {
        let path = format!("/sem-{layout:?}");
        let held = Arc::new(AtomicUsize::new(0));
        let most = Arc::new(AtomicUsize::new(0));
        let mut tasks = JoinSet::new();
        for every in 3..8 {
            let (client, proxy) = fixture.lossy(every).await;
            let options = ContenderOptions::default().with_layout(layout);
            let semaphore = Semaphore::with_options(&client, &path, 2, options);
            let (held, most) = (Arc::clone(&held), Arc::clone(&most));
            tasks.spawn(async move {
                for _ in 0..4 {
                    let lease = semaphore.acquire().await.unwrap();
                    let now = held.fetch_add(1, Ordering::SeqCst) + 1;
                    most.fetch_max(now, Ordering::SeqCst);
                    client.sync("/").await.unwrap();
                    held.fetch_sub(1, Ordering::SeqCst);
                    lease.release().await.unwrap();
                }
                drop(proxy);
            });
        }
        join(tasks).await;
        assert!(most.load(Ordering::SeqCst) <= 2);
    }
}

#[tokio::test]
async fn the_newest_leases_are_revoked_when_permits_are_reduced() {
    let (_fixture, clients) = setup(3).await;
    let set_permits = |count| Semaphore::set_permits(&clients[0], "/permits", count);
    set_permits(2).await.unwrap();
    let semaphore = |at: usize| Semaphore::shared(&clients[at], "/sem", "/permits");
    let old = semaphore(0).acquire().await.unwrap();
    let new = semaphore(1).acquire().await.unwrap();
    let third = semaphore(2);
    let third = tokio::spawn(async move { third.acquire().await });
    children(&clients[0], "/sem/leases", 3).await;
    set_permits(1).await.unwrap();
    soon(new.asked_to_release()).await.unwrap();
    new.release().await.unwrap();
    old.release().await.unwrap();
    let lease = soon(third).await.unwrap().unwrap();
    set_permits(3).await.unwrap();
    let more = semaphore(0).try_acquire().await.unwrap();
    assert!(more.is_some());
    assert_eq!(semaphore(0).held().await.unwrap(), 2);
    assert!(lease.is_held().await.unwrap());
}

#[tokio::test]
async fn a_limit_that_differs_from_kazoos_is_refused() {
    let fixture = Fixture::new();
    let client = fixture.client().await;
    let options = ContenderOptions::default().with_layout(Layout::Kazoo);
    let two = Semaphore::with_options(&client, "/sem", 2, options.clone());
    two.acquire().await.unwrap().release().await.unwrap();
    assert_eq!(client.get("/sem").await.unwrap().data, "2");
    let three = Semaphore::with_options(&client, "/sem", 3, options);
    let error = three.acquire().await.unwrap_err();
    assert!(
        error.to_string().contains("2 permits on the server, but 3"),
        "{error}"
    );
    // The failed call must have released its lock.
    soon(two.acquire()).await.unwrap().release().await.unwrap();
}

#[tokio::test]
async fn the_terms_of_successive_leaders_increase() {
    let (fixture, clients) = setup(3).await;
    let latch = |at: usize| Latch::new(&clients[at], "/leader", &format!("host-{at}"));
    let first = latch(0).lead().await.unwrap();
    let (second, third) = (latch(1), latch(2));
    let second = tokio::spawn(async move { second.lead().await });
    children(&clients[0], "/leader", 2).await;
    let third = tokio::spawn(async move { third.lead().await });
    children(&clients[0], "/leader", 3).await;
    assert_eq!(
        latch(2).leader().await.unwrap().unwrap().identifier,
        "host-0"
    );
    fixture.kill(&clients[0]).await;
    let second = soon(second).await.unwrap().unwrap();
    assert!(matches!(soon(first.lost()).await, Lost::Session));
    assert!(second.fencing_token() > first.fencing_token());
    let term = second.fencing_token();
    second.release().await.unwrap();
    assert!(soon(third).await.unwrap().unwrap().fencing_token() > term);
}

#[tokio::test]
async fn leaders_hand_over_on_request() {
    let (_fixture, clients) = setup(2).await;
    let candidates: Vec<Candidate> = clients
        .iter()
        .map(|client| Candidate::new(client, "/leader", "x"))
        .collect();
    let working = Arc::new(AtomicUsize::new(0));
    let leadership = |candidate: Candidate, working: Arc<AtomicUsize>| async move {
        candidate
            .run_as_leader(async |leadership| {
                assert_eq!(working.fetch_add(1, Ordering::SeqCst), 0);
                leadership.asked_to_release().await.unwrap();
                working.fetch_sub(1, Ordering::SeqCst);
                leadership.fencing_token()
            })
            .await
    };
    let first = tokio::spawn(leadership(candidates[0].clone(), Arc::clone(&working)));
    children(&clients[0], "/leader", 1).await;
    let second = tokio::spawn(leadership(candidates[1].clone(), Arc::clone(&working)));
    children(&clients[0], "/leader", 2).await;
    let mut terms = Vec::new();
    for task in [first, second] {
        candidates[0].ask_to_hand_over().await.unwrap();
        match soon(task).await.unwrap().unwrap() {
            LeadershipOutcome::Finished(term) => terms.push(term),
            other => panic!("{other:?}"),
        }
    }
    assert!(terms[0] < terms[1]);
    children(&clients[0], "/leader", 0).await;
}

#[tokio::test]
async fn the_leaders_work_is_cancelled_when_leadership_is_lost() {
    let fixture = Fixture::new();
    let (client, proxy) = fixture.proxied().await;
    let candidate = Candidate::new(&client, "/leader", "x");
    let (begun, begins) = oneshot::channel();
    let waiting = candidate.run_as_leader(async |_| {
        begun.send(()).unwrap();
        std::future::pending::<()>().await;
    });
    let kill = async {
        begins.await.unwrap();
        fixture.kill(&client).await;
    };
    let both = Box::pin(async { tokio::join!(waiting, kill) });
    let (leadership, ()) = soon(both).await;
    assert!(matches!(
        leadership.unwrap(),
        LeadershipOutcome::Lost(Lost::Session)
    ));
    drop(proxy);
}

#[tokio::test]
async fn an_open_barrier_releases_all_waiters() {
    let fixture = Fixture::new();
    let (client, proxy) = fixture.proxied().await;
    let gate = Barrier::new(&client, "/gates/one");
    proxy.inject(op_code::CREATE2, Fault::DropReply);
    soon(gate.close()).await.unwrap();
    gate.close().await.unwrap();
    assert!(gate.is_closed().await.unwrap());
    let mut tasks = JoinSet::new();
    for client in fixture.clients(3).await {
        tasks.spawn(async move { Barrier::new(&client, "/gates/one").wait().await });
    }
    proxy.inject(op_code::DELETE, Fault::DropReply);
    soon(gate.open()).await.unwrap();
    join(tasks).await.into_iter().for_each(Result::unwrap);
    gate.open().await.unwrap();
}

#[tokio::test]
async fn participants_begin_and_end_together() {
    let fixture = Fixture::new();
    let inside = Arc::new(AtomicUsize::new(0));
    let mut tasks = JoinSet::new();
    for (at, layout) in [
        Layout::Curator,
        Layout::Kazoo,
        Layout::Curator,
        Layout::Kazoo,
    ]
    .into_iter()
    .enumerate()
    {
        let (client, proxy) = fixture.lossy(2).await;
        let inside = Arc::clone(&inside);
        tasks.spawn(async move {
            let barrier = DoubleBarrier::with_layout(&client, "/together", 4, layout);
            inside.fetch_add(1, Ordering::SeqCst);
            let entered = barrier.enter().await.unwrap();
            assert_eq!(inside.load(Ordering::SeqCst) % 100, 4, "member {at}");
            inside.fetch_add(100, Ordering::SeqCst);
            entered.leave().await.unwrap();
            assert_eq!(inside.load(Ordering::SeqCst) / 100, 4, "member {at}");
            drop(proxy);
        });
    }
    join(tasks).await;
}

#[tokio::test]
async fn a_member_that_dies_does_not_keep_the_others_from_leaving() {
    let (fixture, clients) = setup(3).await;
    let enter = |at: usize| {
        let barrier = DoubleBarrier::new(&clients[at], "/together", 3);
        tokio::spawn(async move { barrier.enter().await })
    };
    let tasks = [enter(0), enter(1), enter(2)];
    let mut entered = Vec::new();
    for task in tasks {
        entered.push(soon(task).await.unwrap().unwrap());
    }
    let last = entered.pop().unwrap();
    let mut leaving = JoinSet::new();
    for member in entered {
        leaving.spawn(member.leave());
    }
    fixture.kill(&clients[2]).await;
    join(leaving).await.into_iter().for_each(Result::unwrap);
    assert!(soon(last.leave()).await.unwrap_err().session_lost());
}

#[tokio::test]
async fn members_come_and_go_with_their_sessions() {
    let fixture = Fixture::new();
    let observer = fixture.client().await;
    let group = Group::new(&observer, "/group");
    let (client, proxy) = fixture.proxied().await;
    let joining = Group::new(&client, "/group");
    assert!(group.members().await.unwrap().is_empty());
    proxy.inject(op_code::CREATE2, Fault::DropReply);
    proxy.inject(op_code::CREATE2, Fault::DropReply);
    let a = soon(joining.join("a", "1")).await.unwrap();
    let known = soon(group.changed(&[])).await.unwrap();
    assert_eq!(known[0].id, "a");
    assert_eq!(known[0].joined, a.joined());
    let error = group.join("a", "2").await.unwrap_err();
    assert_eq!(*error.kind(), ErrorKind::NodeExists);
    let again = tokio::spawn({
        let group = group.clone();
        async move { group.join_when_free("a", "2").await }
    });
    fixture.kill(&client).await;
    let second = soon(again).await.unwrap().unwrap();
    assert!(matches!(soon(a.lost()).await, Lost::Session));
    drop(a);
    second.set_data("3").await.unwrap();
    let now = group.members().await.unwrap();
    assert_eq!((now.len(), now[0].data.as_ref()), (1, b"3".as_ref()));
    second.leave().await.unwrap();
    assert!(group.members().await.unwrap().is_empty());
}

#[tokio::test]
async fn a_membership_that_is_dropped_ends() {
    let (_fixture, clients) = setup(2).await;
    let member = Group::new(&clients[0], "/group")
        .join("a", "")
        .await
        .unwrap();
    children(&clients[1], "/group", 1).await;
    drop(member);
    children(&clients[1], "/group", 0).await;
}
