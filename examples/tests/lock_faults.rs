//! Tests a lock against the faults of `roo-test`. It needs `roo` in `PATH` or in `ROOKEEPER_BIN`.

use std::time::Duration;

use roo_client::recipes::{Lock, Lost};
use roo_client::{Client, Options, SessionState};
use roo_test::{Servers, TestCluster, TestServer};

type Result<T = ()> = std::result::Result<T, Box<dyn std::error::Error>>;

async fn connect(servers: &Servers) -> Result<Client> {
    let options = Options::default().with_session_timeout(Duration::from_secs(60));
    Ok(Client::connect(servers.connect_string(), options).await?)
}

#[tokio::test]
async fn an_expired_session_loses_the_lock() -> Result {
    let server = TestServer::start()?;
    let (holder, waiter) = (connect(&server).await?, connect(&server).await?);
    let held = Lock::new(&holder, "/lock").acquire().await?;

    server.expire_session(holder.session_id().0)?;

    let next = Lock::new(&waiter, "/lock").try_acquire().await?;
    assert!(next.is_some_and(|next| next.fencing_token() > held.fencing_token()));
    assert!(matches!(held.lost().await, Lost::Session));
    Ok(())
}

#[tokio::test]
async fn a_dropped_connection_keeps_the_lock() -> Result {
    let server = TestServer::start()?;
    let (holder, waiter) = (connect(&server).await?, connect(&server).await?);
    let held = Lock::new(&holder, "/lock").acquire().await?;
    let mut states = holder.session_events();

    server.drop_connection(holder.session_id().0)?;

    assert_eq!(states.next().await, Some(SessionState::Disconnected));
    assert_eq!(states.next().await, Some(SessionState::Connected));
    assert!(held.is_held().await?);
    assert!(Lock::new(&waiter, "/lock").try_acquire().await?.is_none());
    Ok(())
}

#[tokio::test]
async fn a_lost_reply_leaves_no_second_node() -> Result {
    let server = TestServer::start()?;
    let holder = connect(&server).await?;
    let lock = Lock::new(&holder, "/lock");

    server.lose_reply(Some(holder.session_id().0), Some("/lock/"))?;

    let _held = lock.acquire().await?;
    assert_eq!(server.lost_replies()?, 1);
    assert_eq!(lock.contenders().await?.len(), 1);
    Ok(())
}

#[tokio::test]
async fn the_lock_survives_the_leader() -> Result {
    let cluster = TestCluster::start(3)?;
    let (holder, waiter) = (connect(&cluster).await?, connect(&cluster).await?);
    let held = Lock::new(&holder, "/lock").acquire().await?;
    let wanted = Lock::new(&waiter, "/lock");

    cluster.kill_leader()?;

    assert!(wanted.try_acquire().await?.is_none());
    held.release().await?;
    assert!(wanted.try_acquire().await?.is_some());
    Ok(())
}
