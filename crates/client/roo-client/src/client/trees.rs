//! Creates a node's missing ancestors, and lists children by their path on the server. Both can
//! reach nodes outside the client's chroot.

use roo_proto::acl::Acl;
use roo_proto::jute::Reader;
use roo_proto::path;
use roo_proto::reply::decode;
use roo_proto::request::Request;

use super::{CallInfo, Client};
use crate::error::{ErrorKind, Result};
use crate::session::OnLoss;
use crate::types::{CreateOptions, NodeKind};

impl Client {
    /// Creates the missing ancestors of a path, including those of the chroot: persistent nodes
    /// without data, with full permissions for everybody. The node itself isn't created.
    ///
    /// # Errors
    /// Like [`Client::create`], except for `NodeExists`.
    pub async fn create_parents(&self, path: &str) -> Result<()> {
        self.create_parents_with_acl(path, &[Acl::open()]).await
    }

    /// Like [`Client::create_parents`], but the new ancestors get `acl`, which must allow this client
    /// to create children. Existing ancestors keep their ACLs.
    ///
    /// # Errors
    /// Like [`Client::create`], except for `NodeExists`.
    pub async fn create_parents_with_acl(&self, path: &str, acl: &[Acl]) -> Result<()> {
        let (call_info, server_path) = self.prepare_call("create_parents", path)?;
        let options = CreateOptions::new(NodeKind::Persistent, acl.to_vec());
        let mut ancestors = Vec::new();
        let mut current = &*server_path;
        while let Some((parent, _)) = path::split(current) {
            if parent == "/" {
                break;
            }
            ancestors.push(parent);
            current = parent;
        }
        // Usually the parent exists. Otherwise go up to the first ancestor that can be created.
        let mut missing_count = ancestors.len();
        for (depth, ancestor) in ancestors.iter().enumerate() {
            match self
                .ensure_server_path(call_info, ancestor, b"", &options)
                .await
            {
                Ok(_) => {
                    missing_count = depth;
                    break;
                }
                Err(error) if *error.kind() == ErrorKind::NoNode => {}
                Err(error) => return Err(error),
            }
        }
        for ancestor in ancestors.iter().take(missing_count).rev() {
            self.ensure_server_path(call_info, ancestor, b"", &options)
                .await?;
        }
        Ok(())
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
