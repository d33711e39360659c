//! Survives the loss of its session: everything that depends on it starts again in a new one.
#![allow(clippy::print_stdout)]

use roo_client::recipes::Latch;
use roo_client::{Client, Result};

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<()> {
    let mut sessions = 0;
    loop {
        sessions += 1;
        match lead(sessions).await {
            Err(error) if error.session_lost() || error.is_retryable() => {
                println!("starting again: {error}");
            }
            done => return done,
        }
    }
}

/// Waits in a new session until this host leads, then works.
async fn lead(session: u32) -> Result<()> {
    let client = roo_examples::connect().await?;
    let latch = Latch::new(&client, "/restart/leader", "host-1");
    let leadership = latch.lead().await?;
    leadership.while_held(work(&client, session)).await??;
    client.close().await
}

/// In this example, an operator ends the first session.
async fn work(client: &Client, session: u32) -> Result<()> {
    println!("working in session {session}");
    if session == 1 {
        let id = client.session_id().to_string();
        let operator = std::process::Command::new("roo")
            .args(["session", "kill", &id])
            .output();
        if !operator.is_ok_and(|it| it.status.success()) {
            println!("now end the session: roo session kill {id}");
        }
        std::future::pending().await
    }
    Ok(())
}
