//! An item that a consumer has taken from a queue, and holds a lock on until it is processed.

use bytes::Bytes;

use crate::error::none_if_missing;
use crate::{Client, ErrorKind, Multi, Result, Version, Zxid};

use super::super::outcome::{has_kind, is_connection_loss, write_barrier};
use super::super::wait_queue::{Lost, await_loss};

/// A queue item that this session has locked. [`Item::done`] removes it from the queue; dropping it
/// returns it to the queue.
#[derive(Debug)]
#[must_use = "dropping an item puts it back"]
pub struct Item {
    client: Client,
    path: String,
    /// The path of the item's lock node.
    lock: String,
    /// The unique data of our lock node, which distinguishes it from another consumer's.
    owner_id: String,
    token: Zxid,
    items: Vec<Bytes>,
    unlock_on_drop: bool,
}

impl Item {
    pub(super) fn new(client: &Client, path: String, lock: String, owner_id: String) -> Self {
        Self {
            client: client.clone(),
            path,
            lock,
            owner_id,
            token: Zxid::ZERO,
            items: Vec::new(),
            // `true` from the start, so that a call that is dropped while it creates the lock also
            // removes it.
            unlock_on_drop: true,
        }
    }

    pub(super) const fn set_lock_zxid(&mut self, zxid: i64) {
        self.token = Zxid(zxid);
    }

    pub(super) fn set_items(&mut self, items: Vec<Bytes>) {
        self.items = items;
    }

    pub(super) const fn skip_unlock(&mut self) {
        self.unlock_on_drop = false;
    }

    /// The item's data; the first item if the node has several.
    #[must_use]
    pub fn data(&self) -> Bytes {
        self.items.first().cloned().unwrap_or_default()
    }

    /// All items in the node: Curator's `putMulti` stores several items in one node.
    #[must_use]
    pub fn all(&self) -> &[Bytes] {
        &self.items
    }

    /// The path of the item's node.
    #[must_use]
    pub fn path(&self) -> &str {
        &self.path
    }

    /// The zxid that created the lock. It is greater than the tokens of all previous holders.
    #[must_use]
    pub const fn token(&self) -> Zxid {
        self.token
    }

    /// Adds the removal of the item to `multi`, so that its changes and the removal happen
    /// together, exactly once. If the lock has been lost, the multi fails and changes nothing.
    /// After a successful multi, call [`Item::mark_removed`]. After an error, even if its outcome
    /// is unknown, drop the item: unless the multi has removed it, another consumer gets it.
    pub fn fence(&self, multi: Multi) -> Multi {
        multi
            .delete(&self.path, Version::Any)
            .delete(&self.lock, Version::Any)
    }

    /// Releases this handle after a successful multi with [`Item::fence`].
    pub fn mark_removed(mut self) {
        self.unlock_on_drop = false;
    }

    /// Waits until the lock is lost, and returns the reason. Another consumer may have the item by
    /// then; [`Item::fence`] lets only one of them complete it.
    pub async fn lost(&self) -> Lost {
        await_loss(&self.client, &self.lock, self.token).await
    }

    /// Removes the item and its lock, and waits until the servers have confirmed it.
    ///
    /// # Errors
    /// [`ErrorKind::NoNode`] if the lock was lost; another consumer has the item or will get it.
    /// Also if the session is lost; [`crate::Error::outcome_unknown`] then says whether the item
    /// may have been removed.
    pub async fn done(mut self) -> Result<()> {
        let mut outcome_unknown = false;
        let outcome = self.remove_with_retries(&mut outcome_unknown).await;
        if outcome.is_ok() {
            self.unlock_on_drop = false;
        }
        // If an earlier attempt may have taken effect, report an unknown outcome, even if the call
        // that finally failed was never sent.
        outcome.map_err(|error| {
            if outcome_unknown {
                error.with_sent(true)
            } else {
                error
            }
        })
    }

    async fn remove_with_retries(&mut self, outcome_unknown: &mut bool) -> Result<()> {
        loop {
            match self.client.multi(self.fence(Multi::new())).await {
                Ok(_) => return Ok(()),
                Err(error) if is_connection_loss(&error) => {
                    *outcome_unknown = true;
                    write_barrier(&self.client, &self.lock).await?;
                    // Only the holder of the lock removes the item, so if it is gone, our multi
                    // succeeded.
                    if self.client.exists(&self.path).await?.is_none() {
                        return Ok(());
                    }
                    *outcome_unknown = false;
                }
                Err(error) => {
                    if has_kind(&error, &ErrorKind::NoNode) {
                        self.unlock_on_drop = false;
                    }
                    return Err(error);
                }
            }
        }
    }

    /// Unlocks the item for other consumers, and waits until the servers have confirmed it.
    ///
    /// # Errors
    /// If the session is lost, and the lock with it; otherwise like `delete`.
    pub async fn put_back(mut self) -> Result<()> {
        unlock(&self.client, &self.lock, &self.owner_id).await?;
        self.unlock_on_drop = false;
        Ok(())
    }
}

impl Drop for Item {
    fn drop(&mut self) {
        if !self.unlock_on_drop {
            return;
        }
        let (client, lock, owner_id) = (
            self.client.clone(),
            self.lock.clone(),
            self.owner_id.clone(),
        );
        self.client.background(async move {
            let _ = unlock(&client, &lock, &owner_id).await;
        });
    }
}

/// Deletes the lock node if its data is `owner_id`. The path alone isn't enough, since another
/// consumer's lock has the same path.
async fn unlock(client: &Client, lock: &str, owner_id: &str) -> Result<()> {
    loop {
        write_barrier(client, lock).await?;
        let version = match none_if_missing(client.get(lock).await)? {
            Some(node) if node.data == owner_id => node.stat.version,
            _ => return Ok(()),
        };
        match client.delete(lock, version).await {
            Err(error) if has_kind(&error, &ErrorKind::NoNode) => return Ok(()),
            Err(error) if is_connection_loss(&error) => {}
            other => return other,
        }
    }
}
