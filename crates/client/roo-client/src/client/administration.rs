//! [`Client::admin`]: sends an admin command to the connected server over the client port.

use bytes::Bytes;
use roo_proto::admin::{AdminRequest, AdminResponse};

use super::operations::copy_if_small;
use super::{CallInfo, Client, WatchEffects};
use crate::error::Result;
use crate::session::OnLoss;

/// The answer to [`Client::admin`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct AdminReply {
    /// A JSON object. If its field `error` isn't null, the command has failed for that reason.
    pub json: String,
    /// Bytes that don't fit into JSON, such as a part of a snapshot.
    pub data: Bytes,
}

impl Client {
    /// Sends an admin command, such as `client_list`, to the connected server. The RooKeeper manual
    /// lists the commands under "Administration over the client port". Only RooKeeper supports this
    /// call.
    ///
    /// # Errors
    /// `Unimplemented` from Apache ZooKeeper, and from a server with `adminRequests=false`.
    /// `Throttled` if the server has too many commands to answer.
    ///
    /// `NoAuth` if the session lacks permission to change every node, or hasn't logged in
    /// (as a superuser, with SASL or with a certificate).
    /// The admin command `check_access` reports why access is denied.
    pub async fn admin(&self, command: &str, arguments: &[(&str, &str)]) -> Result<AdminReply> {
        let call_info = CallInfo::of("admin");
        let arguments = arguments.iter();
        let request = AdminRequest {
            command: command.into(),
            arguments: arguments
                .map(|(name, value)| ((*name).into(), (*value).into()))
                .collect(),
        };
        let mut frame = Vec::new();
        request.encode_frame(&mut frame, 0);
        let frame = self.check_size(call_info, frame)?;
        // A command may have side effects, so it isn't retried after a lost connection.
        let reply = self.call_framed(call_info, OnLoss::Fail, frame, WatchEffects::default());
        let reply = reply.await?;
        // Some commands are answered without a body.
        if reply.body.is_empty() {
            let json = "{}".to_owned();
            let data = Bytes::new();
            return Ok(AdminReply { json, data });
        }
        let response = AdminResponse::decode(&reply.body);
        let response = response.map_err(|error| self.decode_error(call_info, error))?;
        Ok(AdminReply {
            json: response.json.to_owned(),
            data: copy_if_small(&reply.body, response.data),
        })
    }
}
