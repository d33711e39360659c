//! Works while this process leads, until another one asks it to hand over. Start it several times.
#![allow(clippy::print_stdout)]

use std::time::Duration;

use roo_client::recipes::Latch;
use roo_client::{Result, Zxid};

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<()> {
    loop {
        match lead().await {
            Ok(()) => println!("handed over"),
            Err(error) if error.session_lost() || error.is_retryable() => {
                println!("starting again: {error}");
            }
            Err(error) => return Err(error),
        }
    }
}

/// Waits in a new session until this process leads, and works until it must stop.
async fn lead() -> Result<()> {
    let client = roo_examples::connect().await?;
    let leadership = Latch::new(&client, "/leader", "example").lead().await?;
    tokio::select! {
        done = leadership.while_held(work(leadership.fencing_token())) => done?,
        asked = leadership.asked_to_release() => asked?,
    }
    leadership.release().await
}

async fn work(term: Zxid) {
    loop {
        println!("working in term {}", term.0);
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}
