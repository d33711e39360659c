//! Operations on a single node, and on the session's identities.

use std::borrow::Cow;

use bytes::Bytes;
use roo_proto::acl::{self, Acl, Id};
use roo_proto::jute::{self, Reader};
use roo_proto::path;
use roo_proto::reply::decode;
use roo_proto::request::{Creation, Request};
use roo_proto::stat::Stat;

use super::{CallInfo, Client};
use crate::error::{Error, ErrorKind, Result};
use crate::multi;
use crate::session::{Event, OnLoss, Reply, Secret};
use crate::types::{Children, CreateOptions, Created, Node, Version};

/// Data below this size is copied out of a reply.
const COPY_THRESHOLD_BYTES: usize = 4096;

/// Decodes a reply with data and metadata.
pub(super) fn decode_node(reply: &Reply) -> jute::Result<Node> {
    let mut reader = Reader::new(&reply.body);
    let nullable_data = reader.buffer()?;
    let data = nullable_data.unwrap_or_default();
    Ok(Node {
        no_data: nullable_data.is_none(),
        data: copy_if_small(&reply.body, data),
        stat: Stat::decode(&mut reader)?,
    })
}

/// Returns data from a reply. Small data is copied, so that it doesn't keep the whole read buffer
/// alive.
pub(super) fn copy_if_small(body: &Bytes, data: &[u8]) -> Bytes {
    if data.len() < COPY_THRESHOLD_BYTES {
        Bytes::copy_from_slice(data)
    } else {
        body.slice_ref(data)
    }
}

pub(super) fn decode_stat(reply: &Reply) -> jute::Result<Stat> {
    Stat::decode(&mut Reader::new(&reply.body))
}

pub(super) fn decode_children(reply: &Reply) -> jute::Result<Children> {
    let mut reader = Reader::new(&reply.body);
    Ok(Children {
        names: decode::strings(&mut reader)?,
        stat: Stat::decode(&mut reader)?,
    })
}

impl Client {
    /// Validates a caller's path. Returns the call's description for errors, and the path on the
    /// server, which includes the chroot.
    pub(super) fn prepare_call<'a>(
        &self,
        operation: &'static str,
        path: &'a str,
    ) -> Result<(CallInfo<'a>, Cow<'a, str>)> {
        let call_info = CallInfo {
            operation,
            path: Some(path),
        };
        let server_path = self
            .to_server_path(path)
            .map_err(|kind| self.call_error(call_info, kind))?;
        Ok((call_info, server_path))
    }

    /// Like [`Self::prepare_call`], for a deletion. Servers refuse to delete their own root, but don't
    /// know that of a chroot.
    pub(super) fn prepare_deletion<'a>(
        &self,
        operation: &'static str,
        path: &'a str,
    ) -> Result<(CallInfo<'a>, Cow<'a, str>)> {
        let (call_info, server_path) = self.prepare_call(operation, path)?;
        if path == "/" && server_path != "/" {
            let why =
                format!("the root of a chroot must stay; delete {server_path} without the chroot");
            return Err(self.call_error(call_info, ErrorKind::BadArguments(why)));
        }
        Ok((call_info, server_path))
    }

    pub(super) fn decode_error(&self, call_info: CallInfo<'_>, error: jute::DecodeError) -> Error {
        let kind = ErrorKind::Protocol(error.to_string());
        self.call_error(call_info, kind).with_sent(true)
    }

    /// Creates a node. The server appends a counter to the path of a sequential node; see
    /// [`Created::path`].
    ///
    /// # Errors
    /// `NodeExists`; `NoNode` if the parent doesn't exist; `NoAuth` without permission to create
    /// children of the parent; `NoChildrenForEphemerals`; `InvalidAcl`; `QuotaExceeded`;
    /// `Unimplemented` for a TTL node if the servers have them disabled; `BadArguments` for a
    /// sequential node if its parent has no numbers left.
    pub async fn create(
        &self,
        path: &str,
        data: impl AsRef<[u8]>,
        options: impl Into<CreateOptions>,
    ) -> Result<Created> {
        let options = options.into();
        self.create_node(path, data.as_ref(), &options).await
    }

    pub(super) async fn create_node(
        &self,
        path: &str,
        data: &[u8],
        options: &CreateOptions,
    ) -> Result<Created> {
        let call_info = CallInfo {
            operation: "create",
            path: Some(path),
        };
        let server_path = self
            .to_server_path_or_prefix(path, options.kind.is_sequential())
            .map_err(|kind| self.call_error(call_info, kind))?;
        let create = multi::create(server_path, data, options);
        let create = create.map_err(|kind| self.call_error(call_info, kind))?;
        let request = Request::Create(create);
        let reply = self.call(call_info, OnLoss::Fail, &request).await;
        let reply = reply.map_err(|error| error.creating(options.kind.is_sequential()))?;
        let read = || {
            let mut reader = Reader::new(&reply.body);
            let path = self.to_client_path(&reader.required_string()?);
            let stat = Stat::decode(&mut reader)?;
            Ok(Created {
                path,
                stat,
                zxid: reply.zxid,
            })
        };
        read().map_err(|error| self.decode_error(call_info, error))
    }

    /// Creates a node by its path on the server, and repeats that when the connection is lost.
    /// Returns whether the node was created; `false` if it already existed.
    pub(super) async fn ensure_server_path(
        &self,
        call_info: CallInfo<'_>,
        server_path: &str,
        data: &[u8],
        options: &CreateOptions,
    ) -> Result<bool> {
        let create = multi::create(server_path.into(), data, options);
        let create = create.map_err(|kind| self.call_error(call_info, kind))?;
        let request = Request::Create(create);
        match self.call(call_info, OnLoss::Repeat, &request).await {
            Ok(_) => Ok(true),
            Err(error) if *error.kind() == ErrorKind::NodeExists => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// Deletes a node, which must not have children.
    ///
    /// # Errors
    /// `NoNode`; `BadVersion`; `NotEmpty`; `NoAuth` without permission to delete children of the
    /// parent; `BadArguments` for the root, also that of a chroot.
    pub async fn delete(&self, path: &str, version: impl Into<Version>) -> Result<()> {
        let (call_info, server_path) = self.prepare_deletion("delete", path)?;
        let request = Request::Delete {
            path: Some(server_path),
            version: version.into().wire(),
        };
        self.call(call_info, OnLoss::Fail, &request).await?;
        Ok(())
    }

    /// Returns a node's metadata, or `None` if the node doesn't exist.
    ///
    /// # Errors
    /// `NoAuth` without permission to read. ZooKeeper before 3.8.4 and 3.9.2 doesn't check this.
    pub async fn exists(&self, path: &str) -> Result<Option<Stat>> {
        let (call_info, server_path) = self.prepare_call("exists", path)?;
        let request = Request::Exists {
            path: server_path,
            watch: false,
        };
        match self.call(call_info, OnLoss::Repeat, &request).await {
            Ok(reply) => {
                let stat =
                    decode_stat(&reply).map_err(|error| self.decode_error(call_info, error))?;
                Ok(Some(stat))
            }
            Err(error) if *error.kind() == ErrorKind::NoNode => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Returns a node's data and metadata.
    ///
    /// # Errors
    /// `NoNode`; `NoAuth` without permission to read.
    pub async fn get(&self, path: &str) -> Result<Node> {
        let (call_info, server_path) = self.prepare_call("get", path)?;
        self.get_by_server_path(call_info, &server_path).await
    }

    pub(super) async fn get_by_server_path(
        &self,
        call_info: CallInfo<'_>,
        server_path: &str,
    ) -> Result<Node> {
        let request = Request::GetData {
            path: server_path.into(),
            watch: false,
        };
        let reply = self.call(call_info, OnLoss::Repeat, &request).await?;
        decode_node(&reply).map_err(|error| self.decode_error(call_info, error))
    }

    /// Replaces a node's data.
    ///
    /// # Errors
    /// `NoNode`; `BadVersion`; `NoAuth` without permission to write; `QuotaExceeded`.
    pub async fn set(
        &self,
        path: &str,
        data: impl AsRef<[u8]>,
        version: impl Into<Version>,
    ) -> Result<Stat> {
        let version = version.into();
        self.set_node(path, data.as_ref(), version).await
    }

    async fn set_node(&self, path: &str, data: &[u8], version: Version) -> Result<Stat> {
        let (call_info, server_path) = self.prepare_call("set", path)?;
        let request = Request::SetData {
            path: Some(server_path),
            data: Some(data),
            version: version.wire(),
        };
        let reply = self.call(call_info, OnLoss::Fail, &request).await?;
        decode_stat(&reply).map_err(|error| self.decode_error(call_info, error))
    }

    /// Returns the names of a node's children, and the node's metadata. For a node with very many
    /// children, the reply may exceed `Options::with_max_reply_bytes`.
    ///
    /// # Errors
    /// `NoNode`; `NoAuth` without permission to read.
    pub async fn children(&self, path: &str) -> Result<Children> {
        let (call_info, server_path) = self.prepare_call("children", path)?;
        let request = Request::GetChildren {
            path: server_path,
            watch: false,
            with_stat: true,
        };
        let reply = self.call(call_info, OnLoss::Repeat, &request).await?;
        decode_children(&reply).map_err(|error| self.decode_error(call_info, error))
    }

    /// Counts the nodes below a node, at any depth. Requires ZooKeeper 3.6 or later.
    ///
    /// # Errors
    /// `NoNode`; `NoAuth` without permission to read.
    pub async fn descendants_count(&self, path: &str) -> Result<u32> {
        let (call_info, server_path) = self.prepare_call("descendants_count", path)?;
        let request = Request::GetAllChildrenNumber { path: server_path };
        let reply = self.call(call_info, OnLoss::Repeat, &request).await?;
        let count = Reader::new(&reply.body).i32();
        let count = count.map_err(|error| self.decode_error(call_info, error))?;
        Ok(u32::try_from(count).unwrap_or(0))
    }

    /// Lists this session's ephemeral nodes whose paths start with `prefix`; use `/` for all of
    /// them. Requires ZooKeeper 3.6 or later.
    ///
    /// # Errors
    /// `BadArguments` if the prefix doesn't start with a slash.
    pub async fn ephemerals(&self, prefix: &str) -> Result<Vec<String>> {
        let call_info = CallInfo {
            operation: "ephemerals",
            path: Some(prefix),
        };
        if !prefix.starts_with('/') {
            let kind = ErrorKind::BadArguments("a prefix must start with /".into());
            return Err(self.call_error(call_info, kind));
        }
        let server_path = format!("{}{prefix}", self.chroot());
        let request = Request::GetEphemerals {
            prefix: Some(server_path.into()),
        };
        let reply = self.call(call_info, OnLoss::Repeat, &request).await?;
        let paths = decode::strings(&mut Reader::new(&reply.body));
        let paths = paths.map_err(|error| self.decode_error(call_info, error))?;
        Ok(paths
            .iter()
            .map(|server_path| self.to_client_path(server_path))
            .collect())
    }

    /// Returns a node's access control list and metadata. Without permission to administer the
    /// node, the hashes of `digest` ids are hidden.
    ///
    /// # Errors
    /// `NoNode`; `NoAuth` without permission to read or administer.
    pub async fn acl(&self, path: &str) -> Result<(Vec<Acl>, Stat)> {
        let (call_info, server_path) = self.prepare_call("acl", path)?;
        self.acl_by_server_path(call_info, server_path).await
    }

    pub(super) async fn acl_by_server_path(
        &self,
        call_info: CallInfo<'_>,
        server_path: Cow<'_, str>,
    ) -> Result<(Vec<Acl>, Stat)> {
        let request = Request::GetAcl { path: server_path };
        let reply = self.call(call_info, OnLoss::Repeat, &request).await?;
        let read = || {
            let mut reader = Reader::new(&reply.body);
            Ok((acl::decode_list(&mut reader)?, Stat::decode(&mut reader)?))
        };
        read().map_err(|error| self.decode_error(call_info, error))
    }

    /// Replaces a node's access control list. `version` refers to `Stat::aversion`.
    ///
    /// # Errors
    /// `NoNode`; `BadVersion`; `InvalidAcl`; `NoAuth` without permission to administer.
    pub async fn set_acl(
        &self,
        path: &str,
        acl: &[Acl],
        version: impl Into<Version>,
    ) -> Result<Stat> {
        self.send_acl(path, acl, version.into(), None).await
    }

    pub(super) async fn send_acl(
        &self,
        path: &str,
        acl: &[Acl],
        version: Version,
        created: Option<Creation>,
    ) -> Result<Stat> {
        let (call_info, server_path) = self.prepare_call("set_acl", path)?;
        let request = Request::SetAcl {
            path: Some(server_path),
            acl: Some(multi::acl(acl)),
            version: version.wire(),
            created,
        };
        let reply = self.call(call_info, OnLoss::Fail, &request).await?;
        decode_stat(&reply).map_err(|error| self.decode_error(call_info, error))
    }

    /// Waits until the connected server has applied every write committed before this call, so that
    /// later reads of this session see them.
    ///
    /// # Errors
    /// `NotReadOnly` from a server without a quorum.
    pub async fn sync(&self, path: &str) -> Result<()> {
        let (call_info, server_path) = self.prepare_call("sync", path)?;
        let request = Request::Sync {
            path: Some(server_path),
        };
        self.call(call_info, OnLoss::Repeat, &request).await?;
        Ok(())
    }

    /// Authenticates the session, on this connection and every later one. For scheme `digest`,
    /// `data` is `user:password`.
    ///
    /// # Errors
    /// `AuthFailed` if the server doesn't know the scheme or rejects the credentials. That also
    /// ends the session, as in every ZooKeeper client.
    pub async fn add_auth(&self, scheme: &str, data: impl AsRef<[u8]>) -> Result<()> {
        let call_info = CallInfo::of("add_auth");
        let request = Request::Auth {
            scheme: Some(scheme.into()),
            data: Some(data.as_ref()),
        };
        self.encode_request(call_info, &request)?;
        let authenticate = |call| Event::Authenticate {
            call,
            scheme: scheme.to_owned(),
            data: Secret(data.as_ref().to_vec()),
        };
        match self.submit_and_wait(authenticate).await {
            Some(Ok(_)) => Ok(()),
            Some(Err(failure)) => Err(self.failure_error(call_info, failure)),
            None => Err(self.driver_ended_error(call_info)),
        }
    }

    /// Returns the identities under which the connected server knows this connection, without their
    /// secrets. Requires ZooKeeper 3.7 or later.
    ///
    /// # Errors
    /// No errors specific to this call.
    pub async fn who_am_i(&self) -> Result<Vec<Id>> {
        let call_info = CallInfo::of("who_am_i");
        let reply = self
            .call(call_info, OnLoss::Repeat, &Request::WhoAmI)
            .await?;
        decode::identities(&reply.body).map_err(|error| self.decode_error(call_info, error))
    }

    /// Deletes a node without waiting for the result, for use in destructors. The request is sent
    /// after all earlier calls, and repeated after each lost connection until the session ends.
    /// Since it may run twice, use it only for paths that are never created again, such as those of
    /// sequential nodes.
    pub fn delete_detached(&self, path: &str) {
        if let Ok(server_path) = self.to_server_path(path) {
            let request = Request::Delete {
                path: Some(server_path),
                version: -1,
            };
            self.send_detached(&request);
        }
    }

    /// Deletes the children of `parent` whose names contain `token`, without waiting for the
    /// result. Use it to clean up after a cancelled create of a sequential node, when neither the
    /// node's full name nor its existence is known. Each child is deleted as by
    /// [`Client::delete_detached`]. An empty token deletes nothing.
    pub fn delete_children_detached(&self, parent: &str, token: &str) {
        if token.is_empty() {
            return;
        }
        let (client, parent, token) = (self.clone(), parent.to_owned(), token.to_owned());
        self.background(async move {
            let children = loop {
                match client.children(&parent).await {
                    Ok(children) => break children,
                    Err(error) if *error.kind() == ErrorKind::TimedOut => {}
                    Err(_) => return,
                }
            };
            for name in children.names.iter().filter(|name| name.contains(&token)) {
                client.delete_detached(&path::join(&parent, name));
            }
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn small_data_is_copied_from_the_read_buffer_and_large_data_is_shared() {
        let read = Bytes::from(vec![7; 3 * COPY_THRESHOLD_BYTES]);
        let is_shared =
            |copy_if_small: &Bytes| read.as_ptr_range().contains(&copy_if_small.as_ptr());
        let small = copy_if_small(&read, &read[10..20]);
        let large = copy_if_small(&read, &read[..COPY_THRESHOLD_BYTES]);
        assert_eq!((small.len(), is_shared(&small)), (10, false));
        assert_eq!(
            (large.len(), is_shared(&large)),
            (COPY_THRESHOLD_BYTES, true)
        );
    }
}
