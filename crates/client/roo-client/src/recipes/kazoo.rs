//! Makes clients of kazoo, the Python library, wait for a lock that `roo lock` holds. By default,
//! kazoo ignores lock nodes that are named like Apache Curator's, and would take the lock too. So
//! the holder adds a second node with a name that kazoo recognises.

use super::names::{KAZOO_BLOCKER, KAZOO_LOCK, Layout, child, parse_name};
use super::outcome::{create_ephemeral, retry_on_disconnect};
use crate::error::none_if_missing;
use crate::{Client, Result, Version, acls};

/// Makes kazoo's later contenders for `lock` wait until this session ends. `holder` is the path of this
/// session's node, which must hold the lock. Returns false, and blocks nobody, if kazoo has contenders
/// already: one of them may believe that it holds the lock.
///
/// # Errors
/// If the session is lost, or may not change the lock's children.
pub async fn block_kazoo(client: &Client, lock: &str, holder: &str) -> Result<bool> {
    let sequence = holder
        .rsplit('/')
        .next()
        .and_then(parse_name)
        .map_or(0, |it| it.sequence);
    let name = format!("{KAZOO_BLOCKER}{KAZOO_LOCK}{sequence:010}");
    create_ephemeral(client, lock, &name, &bytes::Bytes::new(), &acls::open()).await?;
    let names = retry_on_disconnect(|| client.children(lock)).await?.names;
    let is_blocked = names
        .iter()
        .filter_map(|it| parse_name(it))
        .all(|it| it.layout != Layout::Kazoo);
    if !is_blocked {
        let path = child(lock, &name);
        none_if_missing(retry_on_disconnect(|| client.delete(&path, Version::Any)).await)?;
    }
    Ok(is_blocked)
}
