//! Tests the zookeeper-client crate against a server. Arguments: CONNECT PROXY CONTROL ALL. Prints
//! one line per case.

use std::time::{Duration, Instant};

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use zookeeper_client::{Acls, AddWatchMode, Client, CreateMode, Error, EventType};

/// Generous, since the machine may be busy.
const TIMEOUT: Duration = Duration::from_secs(60);

fn check(name: &str, holds: bool) {
    println!("{} {name}", if holds { "ok" } else { "FAIL" });
}

async fn run(arguments: &[String]) -> Result<(), Error> {
    let open = CreateMode::Persistent.with_acls(Acls::anyone_all());
    let client = Client::connect(&arguments[1]).await?;
    let (stat, _) = client.create("/r", b"one", &open).await?;
    check("create", stat.version == 0);
    let again = client.create("/r", b"", &open).await.err();
    check("create again", again == Some(Error::NodeExists));
    let (data, stat) = client.get_data("/r").await?;
    check("get", data == b"one" && stat.data_length == 3);
    check("set", client.set_data("/r", b"two", Some(0)).await?.version == 1);
    let other = client.set_data("/r", b"x", Some(7)).await.err();
    check("set of another version", other == Some(Error::BadVersion));
    let sequential = CreateMode::PersistentSequential.with_acls(Acls::anyone_all());
    let (_, sequence) = client.create("/r/s-", b"", &sequential).await?;
    check("sequential", sequence.to_string() == "0000000000");
    let container = CreateMode::Container.with_acls(Acls::anyone_all());
    check("container", client.create("/r/k", b"", &container).await.is_ok());
    let ttl = CreateMode::Persistent.with_acls(Acls::anyone_all()).with_ttl(Duration::from_secs(3600));
    check("ttl", client.create("/r/t", b"", &ttl).await.is_ok());
    let ephemeral = CreateMode::Ephemeral.with_acls(Acls::anyone_all());
    client.create("/r/e", b"", &ephemeral).await?;
    let child = client.create("/r/e/x", b"", &open).await.err();
    check("child of an ephemeral", child == Some(Error::NoChildrenForEphemerals));
    check("children", client.list_children("/r").await?.len() == 4);

    let (_, _, watcher) = client.get_and_watch_data("/r").await?;
    client.set_data("/r", b"three", None).await?;
    check("data event", watcher.changed().await.event_type == EventType::NodeDataChanged);
    let mut recursive = client.watch("/r", AddWatchMode::PersistentRecursive).await?;
    client.create("/r/w", b"", &open).await?;
    client.delete("/r/w", None).await?;
    let (born, gone) = (recursive.changed().await, recursive.changed().await);
    let both = born.event_type == EventType::NodeCreated && gone.event_type == EventType::NodeDeleted;
    check("recursive watch", both);

    let mut multi = client.new_multi_writer();
    multi.add_create("/m", b"1", &open)?;
    multi.add_set_data("/m", b"2", Some(0))?;
    multi.add_check_version("/m", 1)?;
    multi.add_delete("/m", Some(1))?;
    check("multi", multi.commit().await.map(|results| results.len()) == Ok(4));
    let mut failing = client.new_multi_writer();
    failing.add_create("/m", b"1", &open)?;
    failing.add_delete("/absent", None)?;
    let failed = failing.commit().await.is_err();
    check("multi that fails", failed && client.check_stat("/m").await?.is_none());

    client.auth("digest", b"user:secret").await?;
    let own = CreateMode::Persistent.with_acls(Acls::creator_all());
    client.create("/acl", b"", &own).await?;
    let stranger = Client::connect(&arguments[1]).await?;
    let refused = stranger.get_data("/acl").await.err();
    check("who may not read", refused == Some(Error::NoAuth));

    let relayed = Client::connect(&arguments[2]).await?;
    relayed.create("/live", b"", &ephemeral).await?;
    let session = relayed.session_id();
    if let Ok(mut control) = tokio::net::TcpStream::connect(&arguments[3]).await {
        let _ = control.write_all(b"c").await;
        let _ = control.read(&mut [0]).await;
    }
    let began = Instant::now();
    let mut back = false;
    while !back && began.elapsed() < TIMEOUT {
        tokio::time::sleep(Duration::from_millis(50)).await;
        back = relayed.check_stat("/live").await.is_ok();
    }
    check("the same session", back && relayed.session_id() == session);
    check("ephemeral still there", client.check_stat("/live").await?.is_some());
    if let Ok(user) = std::env::var("LIMITED_USER") {
        limit(&arguments[1], &user).await?;
    }
    several(&arguments[4]).await
}

/// A watch above the user's limit is an ordinary error, and the connection goes on.
async fn limit(connect: &str, user: &str) -> Result<(), Error> {
    let client = Client::connect(connect).await?;
    client.auth("digest", user.as_bytes()).await?;
    let mut states = client.state_watcher();
    let (_, watcher) = client.check_and_watch_stat("/limit").await?;
    let refused = client.check_and_watch_stat("/").await.err();
    // This client has no name for SystemError.
    check("watch above the limit", refused == Some(Error::UnexpectedErrorCode(-1)));
    client.create("/limit", b"", &CreateMode::Ephemeral.with_acls(Acls::anyone_all())).await?;
    let born = watcher.changed().await.event_type == EventType::NodeCreated;
    let unchanged = tokio::time::timeout(Duration::ZERO, states.changed()).await.is_err();
    check("still connected", born && unchanged);
    Ok(())
}

/// A write on one server must be visible on every server after a sync.
async fn several(all: &str) -> Result<(), Error> {
    let open = CreateMode::Persistent.with_acls(Acls::anyone_all());
    Client::connect(all).await?.create("/several", b"", &open).await?;
    let mut each = Vec::new();
    for host in all.split(',') {
        each.push(Client::connect(host).await?);
    }
    for (number, writer) in each.iter().enumerate() {
        let value = format!("by {number}");
        writer.set_data("/several", value.as_bytes(), None).await?;
        let mut seen = true;
        for reader in &each {
            reader.sync("/several").await?;
            seen &= reader.get_data("/several").await?.0 == value.as_bytes();
        }
        check("written at one server, read at each", seen);
    }
    Ok(())
}

#[tokio::main]
async fn main() {
    let arguments: Vec<String> = std::env::args().collect();
    if let Err(error) = run(&arguments).await {
        eprintln!("{error}");
        check("to the end", false);
    }
}
