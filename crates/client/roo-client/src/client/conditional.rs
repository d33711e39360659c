//! Changes that depend on a [`Revision`].

use roo_proto::acl::Acl;
use roo_proto::error_code::ErrorCode;
use roo_proto::keeper::KeeperOp;
use roo_proto::reply::decode::{self, MultiResult};
use roo_proto::request::{MultiOp, Request};
use roo_proto::stat::Stat;

use super::{CallInfo, Client};
use crate::error::{ErrorKind, Result};
use crate::revision::Revision;
use crate::session::OnLoss;

impl Client {
    /// Sets a node's data if it still has this revision.
    ///
    /// That's atomic if the server has the extensions of ClickHouse Keeper, as RooKeeper does.
    /// Otherwise the revision is checked first, and the change itself only checks the version.
    ///
    /// # Errors
    /// Like [`Client::set`], with `BadVersion` for another revision; also `NoAuth` without permission
    /// to read the node.
    pub async fn set_if(
        &self,
        path: &str,
        data: impl AsRef<[u8]>,
        revision: Revision,
    ) -> Result<Stat> {
        let (what, real) = self.at("set", path)?;
        let change = MultiOp::SetData {
            path: real.clone(),
            data: Some(data.as_ref()),
            version: revision.version,
        };
        match self.change_if(what, &real, revision, change).await {
            Err(error) if *error.kind() == ErrorKind::Unimplemented => {
                self.check_revision(what, revision, Revision::of_data)
                    .await?;
                self.set(path, data.as_ref(), revision.version).await
            }
            changed => changed?.ok_or_else(|| {
                let kind = ErrorKind::Protocol("a result without a stat".into());
                self.fail(what, kind).sent(true)
            }),
        }
    }

    /// Deletes a node if its data still has this revision, as atomically as [`Client::set_if`].
    ///
    /// # Errors
    /// Like [`Client::delete`], with `BadVersion` for another revision; also `NoAuth` without
    /// permission to read the node.
    pub async fn delete_if(&self, path: &str, revision: Revision) -> Result<()> {
        let (what, real) = self.at("delete", path)?;
        let change = MultiOp::Delete {
            path: real.clone(),
            version: revision.version,
        };
        match self.change_if(what, &real, revision, change).await {
            Err(error) if *error.kind() == ErrorKind::Unimplemented => {
                self.check_revision(what, revision, Revision::of_data)
                    .await?;
                self.delete(path, revision.version).await
            }
            changed => changed.map(drop),
        }
    }

    /// Sets a node's ACL if it still has this revision. A multi can't set an ACL, so the revision is
    /// checked first, and the change itself only checks the ACL's version.
    ///
    /// # Errors
    /// Like [`Client::set_acl`], with `BadVersion` for another revision.
    pub async fn set_acl_if(&self, path: &str, acl: &[Acl], revision: Revision) -> Result<Stat> {
        let (what, _) = self.at("set_acl", path)?;
        self.check_revision(what, revision, Revision::of_acl)
            .await?;
        self.set_acl(path, acl, revision.version).await
    }

    /// Checks the revision and makes the change in one multi. Returns the node's new stat, if any.
    async fn change_if(
        &self,
        what: CallInfo<'_>,
        real: &str,
        revision: Revision,
        change: MultiOp<'_>,
    ) -> Result<Option<Stat>> {
        let check = MultiOp::Keeper(KeeperOp::CheckStat {
            path: real.into(),
            version: revision.version,
            stat: revision.expected_stat(),
        });
        let request = Request::Multi(vec![check, change]);
        let reply = self.call(what, OnLoss::Fail, &request).await?;
        for result in decode::multi(&reply.body).map_err(|error| self.unreadable(what, error))? {
            match result {
                MultiResult::Failed(code) if code != ErrorCode::OK => {
                    return Err(self.fail(what, ErrorKind::from_code(code)).sent(true));
                }
                MultiResult::Set(stat) => return Ok(Some(stat)),
                _ => {}
            }
        }
        Ok(None)
    }

    async fn check_revision(
        &self,
        what: CallInfo<'_>,
        expected: Revision,
        revision_of: fn(&Stat) -> Revision,
    ) -> Result<()> {
        let path = what.path.unwrap_or_default();
        // The revision may come from a server that is ahead of this one.
        self.sync(path).await?;
        // Unlike `exists`, this also works with only the permission to change the ACL.
        let (_, stat) = self.acl(path).await?;
        if revision_of(&stat) != expected {
            return Err(self.fail(what, ErrorKind::BadVersion));
        }
        Ok(())
    }
}
