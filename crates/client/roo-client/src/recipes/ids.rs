//! A recipe that generates numbers that are unique across processes.

use tokio::sync::Mutex;

use crate::{Client, Result};

use super::counter::{Counter, Encoding};

/// Generates unique numbers, which are taken from a shared counter in blocks.
///
/// # Guarantees
/// All processes that use the same path together get each number at most once, regardless of lost
/// connections and crashes. Within a process, the numbers increase. There are gaps: when a process
/// ends, the rest of its block is lost, and so is a block whose reply was lost.
///
/// *Disconnected*: the rest of the current block can still be used. *Session lost*: calls fail once
/// the current block is used up. *Outcome unknown*: [`Counter`] finds out whether the block was
/// reserved; if it can't, the block may be skipped. *Process paused*: no effect, since nothing
/// depends on time.
///
/// # Nodes
/// A [`Counter`] at the path, with the highest number taken so far.
///
/// ```no_run
/// # async fn example(client: roo_client::Client) -> roo_client::Result<()> {
/// use roo_client::recipes::Ids;
/// let ids = Ids::new(&client, "/ids/invoice", 100);
/// let id = ids.next().await?;
/// # Ok(())
/// # }
/// ```
#[derive(Debug)]
pub struct Ids {
    counter: Counter,
    block_size: u32,
    remaining: Mutex<std::ops::Range<i64>>,
}

impl Ids {
    /// Creates a generator for the counter at `path`, without contacting the server. It takes
    /// `block_size` numbers at a time, at least one. The first number is 1.
    #[must_use]
    pub fn new(client: &Client, path: &str, block_size: u32) -> Self {
        Self {
            counter: Counter::with_encoding(client, path, Encoding::Long),
            block_size: block_size.max(1),
            remaining: Mutex::new(0..0),
        }
    }

    /// Returns the next number.
    ///
    /// # Errors
    /// Like [`Counter::add`]; only when a new block is needed.
    pub async fn next(&self) -> Result<i64> {
        let mut remaining = self.remaining.lock().await;
        loop {
            if let Some(number) = remaining.next() {
                return Ok(number);
            }
            let last = self.counter.add(self.block_size.into()).await?;
            let first = last - i64::from(self.block_size) + 1;
            *remaining = first..last.saturating_add(1);
        }
    }
}
