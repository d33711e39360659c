//! Follows the data of a single node.

use crate::{Client, ErrorKind, Node, OneshotWatch, Result, SessionEvents};

use super::outcome::{await_watch_or_reconnect, has_kind, last_write};

/// Follows one node. Curator: `NodeCache`. kazoo: `DataWatch`. For a subtree, use
/// [`super::ConfigCache`].
///
/// # Guarantees
/// Returns the current node, and then each new version in order. Changes in quick succession may be
/// combined, but the last one is always returned. Works with all server versions.
///
/// *Disconnected*: the watcher waits, and finds any changes after the reconnect. *Session lost*: it
/// fails. *Process paused*, *outcome unknown*: no effect, as it only reads.
///
/// ```no_run
/// # async fn example(client: roo_client::Client) -> roo_client::Result<()> {
/// use roo_client::recipes::ConfigWatcher;
/// let mut watcher = ConfigWatcher::new(&client, "/config/limits");
/// loop {
///     match watcher.next().await? {
///         Some(node) => println!("{:?}", node.data),
///         None => println!("absent"),
///     }
/// }
/// # }
/// ```
#[derive(Debug)]
pub struct ConfigWatcher {
    client: Client,
    path: String,
    /// The last write to the node that `next` returned last. `Some(None)` if the
    /// node didn't exist, and `None` before the first result.
    last_returned: Option<Option<(i64, i64)>>,
    watch: Option<(OneshotWatch, SessionEvents)>,
}

impl ConfigWatcher {
    /// Creates a watcher for the node at `path`, which doesn't have to exist. It doesn't contact
    /// the server.
    #[must_use]
    pub fn new(client: &Client, path: &str) -> Self {
        Self {
            client: client.clone(),
            path: path.to_owned(),
            last_returned: None,
            watch: None,
        }
    }

    /// Returns the node, or `None` if it doesn't exist: immediately on the first call, later when
    /// it has changed. This method is cancel-safe.
    ///
    /// # Errors
    /// If the session is lost, or without permission to read the node.
    pub async fn next(&mut self) -> Result<Option<Node>> {
        loop {
            if let Some((watch, states)) = &mut self.watch {
                let woken = await_watch_or_reconnect(watch, states, &self.path).await;
                self.watch = None;
                woken?;
            }
            let states = self.client.session_events();
            let (node, watch) = match self.client.get_and_watch(&self.path).await {
                Ok((node, watch)) => (Some(node), watch),
                Err(error) if has_kind(&error, &ErrorKind::NoNode) => {
                    let (existing, watch) = self.client.exists_and_watch(&self.path).await?;
                    if existing.is_some() {
                        continue;
                    }
                    (None, watch)
                }
                Err(error) => return Err(error),
            };
            self.watch = Some((watch, states));
            let latest = node.as_ref().map(last_write);
            if self.last_returned != Some(latest) {
                self.last_returned = Some(latest);
                return Ok(node);
            }
        }
    }
}
