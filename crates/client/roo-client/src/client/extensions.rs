//! Compound operations that RooKeeper performs in a single request: creating a node unless it
//! exists, deleting a subtree, and listing children with their data.

use bytes::Bytes;
use roo_proto::jute::Reader;
use roo_proto::keeper::{FilteredList, KeeperOp, ListDetails, ListFilter};
use roo_proto::op_code;
use roo_proto::path;
use roo_proto::reply::decode;
use roo_proto::request::Request;

use super::operations::copy_if_small;
use super::{CallInfo, Client};
use crate::error::{ErrorKind, Result};
use crate::multi::{MultiRead, ReadResult};
use crate::session::OnLoss;
use crate::types::{CreateOptions, Node, NodeKind};

/// How many children to read per request if the server can't list them with their data.
const READ_BATCH_SIZE: usize = 200;

impl Client {
    /// Creates a node, or does nothing if it exists. This call is repeated when the connection is
    /// lost. Works with every server.
    ///
    /// # Errors
    /// `BadArguments` for a sequential node; otherwise like [`Client::create`], except for
    /// `NodeExists`.
    pub async fn create_if_missing(
        &self,
        path: &str,
        data: impl AsRef<[u8]>,
        options: impl Into<CreateOptions>,
    ) -> Result<()> {
        let (call_info, server_path) = self.prepare_call("create_if_missing", path)?;
        let (data, options) = (data.as_ref(), options.into());
        if options.kind.is_sequential() {
            let kind =
                ErrorKind::BadArguments("this operation doesn't support sequential nodes".into());
            return Err(self.call_error(call_info, kind));
        }
        self.ensure_server_path(call_info, &server_path, data, &options)
            .await?;
        Ok(())
    }

    /// Deletes a node and everything below it in one transaction, or does nothing if the node
    /// doesn't exist. `max_nodes` limits the number of nodes. Needs a server with the extensions of
    /// ClickHouse Keeper, such as RooKeeper; [`Client::delete_all`] works with every server, and
    /// with trees of any size.
    ///
    /// # Errors
    /// `Unimplemented` if the server doesn't have the extensions; `NotEmpty` if there are more than
    /// `max_nodes` nodes, or more than the server deletes at once (RooKeeper: 10,000, or fewer with
    /// long paths); `NoAuth` without permission to delete each of them. Nothing was deleted in
    /// these cases.
    pub async fn delete_at_once(&self, path: &str, max_nodes: u32) -> Result<()> {
        let (call_info, server_path) = self.prepare_deletion("delete_at_once", path)?;
        let request = Request::Keeper(KeeperOp::RemoveRecursive {
            path: server_path,
            limit: max_nodes,
        });
        self.call(call_info, OnLoss::Fail, &request).await?;
        Ok(())
    }

    /// Returns the names of a node's children with their data and metadata, in no particular order.
    /// If the server has the extensions of ClickHouse Keeper, as RooKeeper does, all of them are
    /// from the same moment. Otherwise this takes several requests, and requires ZooKeeper 3.6 or
    /// later.
    ///
    /// # Errors
    /// `NoNode`; `NoAuth` without permission to read the node and all its children.
    pub async fn children_with_data(&self, path: &str) -> Result<Vec<(String, Node)>> {
        let (call_info, server_path) = self.prepare_call("children_with_data", path)?;
        let request = Request::FilteredList(FilteredList {
            path: server_path,
            watch: false,
            filter: ListFilter::All,
            details: Some(ListDetails {
                stat: true,
                data: true,
            }),
        });
        let reply = match self.call(call_info, OnLoss::Repeat, &request).await {
            Ok(reply) => reply,
            Err(error) if *error.kind() == ErrorKind::Unimplemented => {
                return self.read_children(call_info, path).await;
            }
            Err(error) => return Err(error),
        };
        let op = op_code::FILTERED_LIST_WITH_DATA;
        let list = decode::children(op, &mut Reader::new(&reply.body));
        let list = list.map_err(|error| self.decode_error(call_info, error))?;
        let nodes = list.stats.into_iter().zip(list.data);
        let nodes = nodes.map(|(stat, data)| Node {
            no_data: data.is_none(),
            data: data.map_or_else(Bytes::new, |data| copy_if_small(&reply.body, data)),
            stat,
        });
        Ok(list.names.into_iter().zip(nodes).collect())
    }

    /// Returns a node's kind; `None` if the server doesn't reveal it.
    pub(crate) async fn node_kind(&self, path: &str) -> Result<Option<NodeKind>> {
        let (call_info, server_path) = self.prepare_call("get", path)?;
        let request = Request::GetOwner { path: server_path };
        let reply = match self.call(call_info, OnLoss::Repeat, &request).await {
            Err(error) if *error.kind() == ErrorKind::Unimplemented => return Ok(None),
            reply => reply?,
        };
        let owner = Reader::new(&reply.body).i64();
        let owner = owner.map_err(|error| self.decode_error(call_info, error))?;
        Ok(Some(NodeKind::of_owner(owner)))
    }

    /// The fallback for servers without the extensions: lists the children, then reads them in
    /// batches. Children that are deleted in the meantime are left out.
    async fn read_children(
        &self,
        call_info: CallInfo<'_>,
        path: &str,
    ) -> Result<Vec<(String, Node)>> {
        let names = self.children(path).await;
        let names = names.map_err(|error| error.in_operation(call_info.operation))?;
        let mut children = Vec::new();
        for names in names.names.chunks(READ_BATCH_SIZE) {
            let paths = names.iter().map(|name| path::join(path, name));
            let reads = paths.fold(MultiRead::new(), |reads, path| reads.get(&path));
            let nodes = self.multi_read(reads).await;
            let nodes = nodes.map_err(|error| error.in_operation(call_info.operation))?;
            for (name, node) in names.iter().zip(nodes) {
                match node {
                    Ok(ReadResult::Node(node)) => children.push((name.clone(), node)),
                    Ok(ReadResult::Children(_)) => {}
                    Err(error) if *error.kind() == ErrorKind::NoNode => {}
                    Err(error) => return Err(error.in_operation(call_info.operation)),
                }
            }
        }
        Ok(children)
    }
}
