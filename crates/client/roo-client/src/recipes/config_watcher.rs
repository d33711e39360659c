//! Follows the data of a single node.

use crate::{Client, ErrorKind, Node, OneWatch, Result};

use super::outcome::{fail_if_session_ended, has_kind};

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
    /// The zxid of the last modification of the node that `next` returned last. `Some(None)` if the
    /// node didn't exist, and `None` before the first result.
    last_returned_mzxid: Option<Option<i64>>,
    watch: Option<OneWatch>,
}

impl ConfigWatcher {
    /// Creates a watcher for the node at `path`, which doesn't have to exist. It doesn't contact
    /// the server.
    #[must_use]
    pub fn new(client: &Client, path: &str) -> Self {
        Self {
            client: client.clone(),
            path: path.to_owned(),
            last_returned_mzxid: None,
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
            if let Some(watch) = &mut self.watch {
                let fired = watch.await;
                self.watch = None;
                if let Err(end) = fired {
                    fail_if_session_ended(end, &self.path)?;
                }
            }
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
            self.watch = Some(watch);
            let latest_mzxid = node.as_ref().map(|node| node.stat.mzxid);
            if self.last_returned_mzxid != Some(latest_mzxid) {
                self.last_returned_mzxid = Some(latest_mzxid);
                return Ok(node);
            }
        }
    }
}
