//! Servers refuse a change with only an error code. These functions find out the reason, by reading
//! the node or by repeating the server's checks.

use roo_client::{Client, Error, ErrorKind, Reconfig, Version};
use roo_command::errors::operation_failure;
use roo_command::failure::Failure;
use roo_proto::ensemble::Ensemble;
use roo_proto::ensemble::reconfig::{ReconfigContext, plan};
use roo_proto::ids::Zxid;
use roo_proto::path::CONFIG;
use roo_proto::request;

/// The error for a change that was refused because of the node's version.
pub(super) async fn version(
    client: &Client,
    error: &Error,
    path: &str,
    wanted: Version,
) -> Failure {
    let failure = operation_failure(error, path);
    let (ErrorKind::BadVersion, Version::Exactly(wanted)) = (error.kind(), wanted) else {
        return failure;
    };
    let is_acl = error.operation() == "set_acl";
    let subject = if is_acl { "the ACL of " } else { "" };
    let subject = format!("{subject}{path}");
    let text = match client.exists(path).await {
        Ok(Some(stat)) => {
            let found = if is_acl { stat.aversion } else { stat.version };
            format!("{subject} has version {found}, not {wanted}")
        }
        _ => format!("{subject} does not have version {wanted}"),
    };
    failure.with_message(text)
}

/// The error for a reconfiguration, which servers refuse without giving a reason.
pub(super) async fn reconfig(
    client: &Client,
    error: &Error,
    change: &Reconfig,
    from_version: Option<i64>,
) -> Failure {
    // zkCli's message for a failed `reconfig` contains no path.
    let failure = operation_failure(error, "");
    let why = match error.kind() {
        ErrorKind::NoAuth => format!(
            "this session has no permission to write {CONFIG}; give an administrator's \
             credentials with --auth (in the shell, addauth)"
        ),
        ErrorKind::Unimplemented => {
            "the server is standalone, or too old for reconfiguration".to_owned()
        }
        ErrorKind::BadVersion | ErrorKind::BadArguments(_) | ErrorKind::Server(_) => {
            let reason = reason(client, change, from_version).await;
            reason.unwrap_or_else(|| {
                format!("{}; the leader's log may give the reason", error.reason())
            })
        }
        _ => return failure,
    };
    failure.with_message(format!("the ensemble was not changed: {why}"))
}

/// Why a server refuses this change, according to RooKeeper's own checks.
async fn reason(client: &Client, change: &Reconfig, from_version: Option<i64>) -> Option<String> {
    let node = client.config().await.ok()?;
    let current = Ensemble::parse(&String::from_utf8_lossy(&node.data)).ok()?;
    validate_reconfig(&current, change, from_version)
}

/// Runs the server's checks on `change`, and returns the reason if they reject it.
fn validate_reconfig(
    current: &Ensemble,
    change: &Reconfig,
    from_version: Option<i64>,
) -> Option<String> {
    let (joining, leaving, members) = match change {
        Reconfig::Incremental { joining, leaving } => (Some(joining), Some(leaving), None),
        Reconfig::Members(members) => (None, None, Some(members)),
    };
    let non_empty = |text: Option<&String>| text.filter(|text| !text.is_empty()).cloned();
    let request = request::Reconfig {
        joining_servers: non_empty(joining).map(Into::into),
        leaving_servers: non_empty(leaving).map(Into::into),
        new_members: non_empty(members).map(Into::into),
        config_id: from_version.unwrap_or(-1),
    };
    // A client can't know whether the server's settings require at least 1 or 2 voters, so try
    // both.
    [1, 2].into_iter().find_map(|fewest_voters| {
        let context = ReconfigContext {
            committed: current,
            last_seen: current,
            min_voters: fewest_voters,
        };
        let refusal = plan(&request, &context, Zxid(0)).err()?;
        Some(refusal.why)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reasons_for_refused_changes_are_derived_by_the_client() {
        let now = "server.1=a:1:2;3\nserver.2=b:1:2;3\nversion=5";
        let now = Ensemble::parse(now).unwrap();
        let change = |joining: &str, leaving: &str| Reconfig::Incremental {
            joining: joining.to_owned(),
            leaving: leaving.to_owned(),
        };
        let cases = [
            (change("", "2"), None, "at least 2 participants must remain"),
            (change("", "x"), None, "\"x\" is not a valid server ID"),
            (
                change("server.3=c:1:2", ""),
                None,
                "the client port is missing",
            ),
            (
                change("server.3=b:1:4;5", ""),
                None,
                "both have the address b:1",
            ),
            (
                change("server.3=c", ""),
                None,
                "server.3=c: expected host:peerPort",
            ),
            (
                change("", "2"),
                Some(4),
                "the configuration has version 5, not 4",
            ),
        ];
        for (change, from, expected) in cases {
            let said = validate_reconfig(&now, &change, from).unwrap();
            assert!(said.contains(expected), "{change:?}: {said}");
        }
        assert_eq!(
            validate_reconfig(&now, &change("server.3=c:1:2;3", ""), None),
            None
        );
    }
}
