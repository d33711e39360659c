//! Conditional writes, which only succeed if the node still has an expected [`Revision`]. A
//! revision is like a version, but doesn't repeat when the node is deleted and created again.

use roo_proto::acl::Acl;
use roo_proto::error_code::ErrorCode;
use roo_proto::keeper::KeeperOp;
use roo_proto::reply::decode::{self, MultiResult};
use roo_proto::request::{Creation, MultiOp, Request};
use roo_proto::stat::Stat;

use super::{CallInfo, Client};
use crate::error::{ErrorKind, Result};
use crate::multi::Multi;
use crate::revision::Revision;
use crate::session::OnLoss;

/// Deletes `nodes`, each at its version, if the node `top` still has this revision. It's one
/// transaction, and the check is as atomic as in [`Client::set_if`].
///
/// # Errors
/// Like [`Client::delete_if`].
pub async fn delete_all_if(
    client: &Client,
    top: &str,
    revision: Revision,
    nodes: &[(String, i32)],
) -> Result<()> {
    let (call_info, server_path) = client.prepare_deletion("delete", top)?;
    let mut changes = Vec::new();
    for (path, version) in nodes {
        let (path, version) = (client.prepare_deletion("delete", path)?.1, *version);
        changes.push(MultiOp::Delete { path, version });
    }
    match client
        .change_if(call_info, &server_path, revision, changes)
        .await
    {
        Err(error) if *error.kind() == ErrorKind::Unimplemented => {
            client
                .check_revision(call_info, revision, Revision::of_data)
                .await?;
            let delete = |ops: Multi, (path, version): &(String, i32)| ops.delete(path, *version);
            client
                .multi(nodes.iter().fold(Multi::new(), delete))
                .await
                .map(drop)
        }
        changed => changed.map(drop),
    }
}

impl Client {
    /// Sets a node's data if it still has this revision.
    ///
    /// The check and the write are atomic if the server has ClickHouse Keeper's protocol
    /// extensions, as RooKeeper does. Otherwise a separate request checks the revision first, and
    /// the write itself only checks the version.
    ///
    /// # Errors
    /// Like [`Client::set`], with `BadVersion` if the revision doesn't match; also `NoAuth` without
    /// permission to read the node.
    pub async fn set_if(
        &self,
        path: &str,
        data: impl AsRef<[u8]>,
        revision: Revision,
    ) -> Result<Stat> {
        let (call_info, server_path) = self.prepare_call("set", path)?;
        let change = MultiOp::SetData {
            path: server_path.clone(),
            data: Some(data.as_ref()),
            version: revision.version,
        };
        match self
            .change_if(call_info, &server_path, revision, vec![change])
            .await
        {
            Err(error) if *error.kind() == ErrorKind::Unimplemented => {
                self.check_revision(call_info, revision, Revision::of_data)
                    .await?;
                self.set(path, data.as_ref(), revision.version).await
            }
            changed => changed?.ok_or_else(|| {
                let kind = ErrorKind::Protocol("a result without a stat".into());
                self.call_error(call_info, kind).with_sent(true)
            }),
        }
    }

    /// Deletes a node if its data still has this revision, as atomically as [`Client::set_if`].
    ///
    /// # Errors
    /// Like [`Client::delete`], with `BadVersion` if the revision doesn't match; also `NoAuth`
    /// without permission to read the node.
    pub async fn delete_if(&self, path: &str, revision: Revision) -> Result<()> {
        let (call_info, server_path) = self.prepare_deletion("delete", path)?;
        let change = MultiOp::Delete {
            path: server_path.clone(),
            version: revision.version,
        };
        match self
            .change_if(call_info, &server_path, revision, vec![change])
            .await
        {
            Err(error) if *error.kind() == ErrorKind::Unimplemented => {
                self.check_revision(call_info, revision, Revision::of_data)
                    .await?;
                self.delete(path, revision.version).await
            }
            changed => changed.map(drop),
        }
    }

    /// Sets a node's ACL if it still has this revision.
    ///
    /// The check and the change are atomic if RooKeeper 0.7 or later leads, and the server is
    /// RooKeeper's. Otherwise a separate request checks the revision first, and the change itself
    /// only checks the ACL's version.
    ///
    /// # Errors
    /// Like [`Client::set_acl`], with `BadVersion` if the revision doesn't match.
    pub async fn set_acl_if(&self, path: &str, acl: &[Acl], revision: Revision) -> Result<Stat> {
        let (call_info, _) = self.prepare_call("set_acl", path)?;
        // An older leader ignores the condition, and the client can't tell.
        self.check_revision(call_info, revision, Revision::of_acl)
            .await?;
        let Revision {
            zxid,
            time,
            version,
        } = revision;
        let created = Some(Creation { zxid, time });
        match self.send_acl(path, acl, version.into(), created).await {
            Err(error) if *error.kind() == ErrorKind::Unimplemented => {
                self.set_acl(path, acl, version).await
            }
            changed => changed,
        }
    }

    /// Checks the revision and makes the changes in one multi. Returns the node's new stat, if any.
    async fn change_if(
        &self,
        call_info: CallInfo<'_>,
        server_path: &str,
        revision: Revision,
        mut changes: Vec<MultiOp<'_>>,
    ) -> Result<Option<Stat>> {
        let check = MultiOp::Keeper(KeeperOp::CheckStat {
            path: server_path.into(),
            version: revision.version,
            stat: revision.expected_stat(),
        });
        changes.insert(0, check);
        let request = Request::Multi(changes);
        let reply = self.call(call_info, OnLoss::Fail, &request).await?;
        for result in
            decode::multi(&reply.body).map_err(|error| self.decode_error(call_info, error))?
        {
            match result {
                MultiResult::Failed(code) if code != ErrorCode::OK => {
                    return Err(self
                        .call_error(call_info, ErrorKind::from_code(code))
                        .with_sent(true));
                }
                MultiResult::Set(stat) => return Ok(Some(stat)),
                _ => {}
            }
        }
        Ok(None)
    }

    async fn check_revision(
        &self,
        call_info: CallInfo<'_>,
        expected: Revision,
        revision_of: fn(&Stat) -> Revision,
    ) -> Result<()> {
        let path = call_info.path.unwrap_or_default();
        // Sync first: the revision may come from a server that is ahead of the connected one.
        self.sync(path).await?;
        // Get the stat from `acl`: unlike `exists`, it also works if the session has the admin
        // permission but not the read permission.
        let (_, stat) = self.acl(path).await?;
        if revision_of(&stat) != expected {
            return Err(self.call_error(call_info, ErrorKind::BadVersion));
        }
        Ok(())
    }
}
