//! Creates a node's missing ancestors, and lists children by their path on the server. Both can
//! reach nodes outside the client's chroot.

use std::iter::successors;

use roo_proto::acl::{Acl, Id, PERM_ADMIN, PERM_CREATE};
use roo_proto::jute::Reader;
use roo_proto::path;
use roo_proto::reply::decode;
use roo_proto::request::Request;

use super::{CallInfo, Client};
use crate::error::{Error, ErrorKind, Result};
use crate::session::OnLoss;
use crate::types::{CreateOptions, Created, NodeKind};

/// The permissions of a [`Parents::grant`].
const GRANTED: i32 = PERM_CREATE | PERM_ADMIN;

impl Client {
    /// Creates a node like [`Client::create`], after its missing ancestors, including those of the
    /// chroot. They are persistent, have no data, and get the node's ACL, even one that doesn't let
    /// this client create children. Existing ancestors keep their ACLs.
    ///
    /// # Errors
    /// Like [`Client::create`]. New ancestors remain.
    pub async fn create_with_parents(
        &self,
        path: &str,
        data: impl AsRef<[u8]>,
        options: impl Into<CreateOptions>,
    ) -> Result<Created> {
        let options = options.into();
        let create = self.create_node(path, data.as_ref(), &options);
        // The name of a sequential node may be empty.
        let named = match path.ends_with('/') && options.kind.is_sequential() {
            true => &path::sequential(path, 0),
            false => path,
        };
        with_parents(self, named, &options.acl, create).await?
    }

    /// Creates the missing ancestors of a path, including those of the chroot: persistent nodes
    /// without data, with full permissions for everybody. The node itself isn't created. For a node
    /// with another ACL, use [`Client::create_with_parents`].
    ///
    /// # Errors
    /// Like [`Client::create`], except for `NodeExists`.
    pub async fn create_parents(&self, path: &str) -> Result<()> {
        self.create_parents_with_acl(path, &[Acl::open()]).await
    }

    /// Like [`Client::create_parents`], but the new ancestors get `acl`. Existing ancestors keep their
    /// ACLs.
    ///
    /// # Errors
    /// Like [`Client::create`], except for `NodeExists`.
    pub async fn create_parents_with_acl(&self, path: &str, acl: &[Acl]) -> Result<()> {
        with_parents(self, path, acl, async {}).await
    }

    /// Lists a node's children by the path on the server. Empty if the node doesn't exist.
    pub(super) async fn children_by_server_path(
        &self,
        call_info: CallInfo<'_>,
        server_path: &str,
    ) -> Result<Vec<String>> {
        let request = Request::GetChildren {
            path: server_path.into(),
            watch: false,
            with_stat: false,
        };
        match self.call(call_info, OnLoss::Repeat, &request).await {
            Ok(reply) => decode::strings(&mut Reader::new(&reply.body))
                .map_err(|error| self.decode_error(call_info, error)),
            Err(error) if *error.kind() == ErrorKind::NoNode => Ok(Vec::new()),
            Err(error) => Err(error),
        }
    }
}

/// Creates the missing ancestors of `path` with `acl`, and runs `work`. Until that has ended, the new
/// ancestors let this client create children, whatever `acl` says.
///
/// # Errors
/// Like [`Client::create`], except for `NodeExists`, and like [`Client::set_acl`].
pub async fn with_parents<T>(
    client: &Client,
    path: &str,
    acl: &[Acl],
    work: impl Future<Output = T>,
) -> Result<T> {
    let (call_info, server_path) = client.prepare_call("create_parents", path)?;
    let includes_us = |it: &Acl| matches!(&*it.id.scheme, "world" | "auth");
    let may_create = |it: &Acl| it.perms & PERM_CREATE != 0 && includes_us(it);
    let mut parents = Parents {
        root: Client {
            chroot: "".into(),
            ..client.clone()
        },
        acl,
        grant: (!acl.iter().any(may_create)).then(|| Acl::new(GRANTED, "auth", "")),
        with_grant: Vec::new(),
    };
    let outcome = match parents.create_all(&server_path).await {
        Ok(()) => Ok(work.await),
        Err(error) => Err(error),
    };
    let revoked = parents.revoke_grant().await;
    let outcome = outcome.and_then(|outcome| revoked.map(|()| outcome));
    outcome.map_err(|error| {
        let error = error.in_operation(call_info.operation).at(path);
        error.with_chroot(client.chroot())
    })
}

/// The ancestors that are being created, by their paths on the server.
struct Parents<'a> {
    /// The client without its chroot.
    root: Client,
    acl: &'a [Acl],
    /// An entry for this client, unless `acl` evidently lets it create children. Servers check that
    /// even within a multi, and a multi can't set an ACL, so the entry must be removed afterwards.
    grant: Option<Acl>,
    /// The new nodes whose ACL has that entry.
    with_grant: Vec<&'a str>,
}

impl<'a> Parents<'a> {
    async fn create_all(&mut self, server_path: &'a str) -> Result<()> {
        let pairs = successors(path::split(server_path), |(parent, _)| path::split(parent));
        let mut missing = Vec::new();
        // Usually the parent exists. Otherwise go up to the first ancestor that can be created.
        for (ancestor, _) in pairs.take_while(|(parent, _)| *parent != "/") {
            match self.create(ancestor).await {
                Ok(()) => break,
                Err(error) if *error.kind() == ErrorKind::NoNode => missing.push(ancestor),
                Err(error) => return Err(error),
            }
        }
        for ancestor in missing.into_iter().rev() {
            self.create(ancestor).await?;
        }
        Ok(())
    }

    /// Creates a node, unless it exists.
    async fn create(&mut self, path: &'a str) -> Result<()> {
        let mut may_have_created = false;
        loop {
            let acl = self.acl.iter().chain(&self.grant).cloned().collect();
            let options = CreateOptions::new(NodeKind::Persistent, acl);
            let Err(error) = self.root.create_node(path, b"", &options).await else {
                break;
            };
            let is_for_logins = self.grant.as_ref().is_some_and(|it| it.id.scheme == "auth");
            match error.kind() {
                ErrorKind::ConnectionLoss => may_have_created = true,
                ErrorKind::InvalidAcl if is_for_logins => {
                    let id = self.id_without_login().await?;
                    self.grant = Some(Acl { perms: GRANTED, id });
                }
                ErrorKind::NodeExists if may_have_created && self.has_grant(path).await? => break,
                ErrorKind::NodeExists => return Ok(()),
                // Servers check the permission first.
                ErrorKind::NoAuth if self.exists(path).await? => return Ok(()),
                _ => return Err(error),
            }
        }
        self.with_grant.extend(self.grant.is_some().then_some(path));
        Ok(())
    }

    /// The client's IPv4 address, or anyone: older servers don't tell the address, and their ACLs
    /// can't have one of IPv6.
    async fn id_without_login(&self) -> Result<Id> {
        let ids = match self.root.who_am_i().await {
            Err(error) if *error.kind() == ErrorKind::Unimplemented => Vec::new(),
            ids => ids?,
        };
        let is_address = |it: &Id| it.scheme == "ip" && !it.id.contains(':');
        Ok(ids.into_iter().find(is_address).unwrap_or(Acl::open().id))
    }

    async fn has_grant(&self, path: &str) -> Result<bool> {
        if self.grant.is_none() {
            return Ok(false);
        }
        match self.root.acl(path).await {
            Ok((acl, stat)) => {
                Ok(stat.aversion == 0 && acl.last().is_some_and(|it| it.perms == GRANTED))
            }
            Err(error) if is_no_auth(&error) => Ok(false),
            Err(error) => Err(error),
        }
    }

    async fn exists(&self, path: &str) -> Result<bool> {
        match self.root.exists(path).await {
            Err(error) if is_no_auth(&error) => Ok(true),
            stat => Ok(stat?.is_some()),
        }
    }

    /// Leaves the new nodes with `acl` alone. Fails if somebody else has changed the ACL of one.
    async fn revoke_grant(&self) -> Result<()> {
        let mut outcome = Ok(());
        for path in &self.with_grant {
            outcome = outcome.and(self.set_final_acl(path).await);
        }
        outcome
    }

    async fn set_final_acl(&self, path: &str) -> Result<()> {
        let mut may_be_done = false;
        while let Err(error) = self.root.set_acl(path, self.acl, 0).await {
            match error.kind() {
                ErrorKind::ConnectionLoss => may_be_done = true,
                ErrorKind::BadVersion | ErrorKind::NoAuth if may_be_done => break,
                _ => return Err(error),
            }
        }
        Ok(())
    }
}

fn is_no_auth(error: &Error) -> bool {
    *error.kind() == ErrorKind::NoAuth
}
