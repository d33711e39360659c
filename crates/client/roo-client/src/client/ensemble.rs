//! Reading and changing the ensemble's configuration.

use roo_proto::path::CONFIG;
use roo_proto::request::{self, Request};

use super::operations::decode_node;
use super::{CallInfo, Client};
use crate::error::Result;
use crate::session::OnLoss;
use crate::types::{Node, Reconfig};
use crate::watch::OneshotWatch;

impl Client {
    /// Returns the ensemble's configuration: the data of `/zookeeper/config`, regardless of the
    /// chroot. Its last line, `version=`, is a hexadecimal number, which can be passed to
    /// [`Client::reconfig`] as `from_config`. Empty on a standalone server.
    ///
    /// # Errors
    /// `NoAuth` if the node's ACL was changed to deny reading.
    pub async fn config(&self) -> Result<Node> {
        let call_info = CallInfo {
            operation: "config",
            path: Some(CONFIG),
        };
        self.get_by_server_path(call_info, CONFIG).await
    }

    /// Like [`Client::config`], and sets a watch that fires when the configuration changes.
    ///
    /// # Errors
    /// Like [`Client::config`].
    pub async fn config_and_watch(&self) -> Result<(Node, OneshotWatch)> {
        let root = Self {
            chroot: "".into(),
            ..self.clone()
        };
        root.get_and_watch(CONFIG).await
    }

    /// Changes the ensemble and returns the new configuration. If `from_config` is given, the
    /// change only succeeds if that is the version of the current configuration.
    ///
    /// # Errors
    /// `ReconfigDisabled`; `NoAuth` without permission to write `/zookeeper/config`; `BadVersion`
    /// if the current configuration has another version; `BadArguments`; `ReconfigInProgress`;
    /// `NewConfigNoQuorum`; `Unimplemented` from a standalone server.
    pub async fn reconfig(&self, change: Reconfig, from_config: Option<i64>) -> Result<Node> {
        let call_info = CallInfo::of("reconfig");
        let (joining, leaving, members) = match &change {
            Reconfig::Incremental { joining, leaving } => {
                (non_empty(joining), non_empty(leaving), None)
            }
            Reconfig::Members(members) => (None, None, Some(members.as_str())),
        };
        let request = Request::Reconfig(request::Reconfig {
            joining_servers: joining.map(Into::into),
            leaving_servers: leaving.map(Into::into),
            new_members: members.map(Into::into),
            config_id: from_config.unwrap_or(-1),
        });
        let reply = self.call(call_info, OnLoss::Fail, &request).await?;
        decode_node(&reply).map_err(|error| self.decode_error(call_info, error))
    }
}

fn non_empty(text: &str) -> Option<&str> {
    (!text.is_empty()).then_some(text)
}
