//! zkCli's commands `setquota`, `listquota` and `delquota`, with its checks and warnings. Quotas
//! are stored in nodes below /zookeeper/quota.

use roo_client::subtree::Listing;
use roo_client::{Client, ErrorKind, Version};
use roo_command::errors::{check_path, operation_failure};
use roo_command::failure::{Failure, Result};
use roo_proto::path::{QUOTA, QUOTA_LIMITS};
use roo_proto::quota::{self, BYTES, BYTES_HARD, COUNT, COUNT_HARD, StatsTrack};
use serde_json::json;

use super::super::Shell;
use super::super::options::ParsedArguments;

/// Pairs of an option's letter, and the key under which its limit is stored in a quota node.
const LIMITS: [(&str, &str); 4] = [
    ("n", COUNT),
    ("b", BYTES),
    ("N", COUNT_HARD),
    ("B", BYTES_HARD),
];

/// What zkCli writes for a new quota before it sets a limit.
fn unlimited() -> StatsTrack {
    let values = LIMITS.map(|(_, key)| (key.to_owned(), -1)).into();
    StatsTrack { values }
}

/// Refuses a chroot: servers would ignore quota nodes below it.
fn require_no_chroot(client: &Client) -> Result<()> {
    if client.chroot().is_empty() {
        return Ok(());
    }
    Err(Failure::failed(
        "quotas do not work through a chroot: connect without one and use the full path",
    ))
}

/// `setquota`.
pub(super) async fn set(shell: &mut Shell, args: ParsedArguments) -> Result<()> {
    let path = args.path()?;
    if path.starts_with(QUOTA) {
        return Err(Failure::failed(format!(
            "cannot set a quota under the path: {QUOTA}"
        )));
    }
    let (key, limit) = parse_limit(&args)?;
    check_path(path)?;
    let client = shell.client()?;
    require_no_chroot(&client)?;
    let found = client.exists(path).await;
    if found
        .map_err(|error| operation_failure(&error, path))?
        .is_none()
    {
        return Err(Failure::failed(format!("{path} does not exist"))
            .with_zkcli_message(format!("{path} does not exist.")));
    }
    // For the root, this path ends with a slash and is refused, as in zkCli.
    check_path(&format!("{QUOTA}{path}"))?;
    reject_descendant_quota(&client, path).await?;
    reject_ancestor_quota(&client, path).await?;
    let limits_path = quota::limits_path(path);
    let limits = read(&client, &limits_path).await?;
    let mut limits = limits.unwrap_or_else(unlimited);
    limits.set(key, limit);
    let result = roo_command::quotas::put(&client, path, &limits.text()).await;
    result.map_err(|error| operation_failure(&error, &limits_path))?;
    let stats = read(&client, &quota::stats_path(path))
        .await?
        .unwrap_or_default();
    if shell.out.json {
        let object = json!({ "path": path, "limits": limits.values, "counts": stats.values });
        return shell.out.json(&object);
    }
    warn_if_exceeded(shell, &limits, &stats)
}

/// Returns the key and the value of the limit that the options set.
fn parse_limit(args: &ParsedArguments) -> Result<(&'static str, i64)> {
    let zkcli = "NumberFormatException happens when parsing the option value";
    let no_number = |option: &str, text: &str| {
        let text = format!("-{option}: {text:?} is not a whole number in range");
        Failure::failed(text).with_zkcli_message(zkcli)
    };
    for (option, key) in LIMITS {
        let Some(text) = args.value(option) else {
            continue;
        };
        if key.starts_with("count") {
            let value: i32 = text.parse().map_err(|_| no_number(option, text))?;
            if value <= 0 {
                let text = "the limit on nodes must be greater than zero";
                return Err(Failure::failed(text)
                    .with_zkcli_message("the num quota must be greater than zero"));
            }
            return Ok((key, i64::from(value)));
        }
        let value: i64 = text.parse().map_err(|_| no_number(option, text))?;
        if value < 0 {
            let text = "the limit on bytes must not be negative";
            return Err(Failure::failed(text)
                .with_zkcli_message("the bytes quota must be greater than or equal to zero"));
        }
        return Ok((key, value));
    }
    Err(Failure::failed(zkcli))
}

fn warn_if_exceeded(shell: &mut Shell, limits: &StatsTrack, stats: &StatsTrack) -> Result<()> {
    for (what, hard) in [(COUNT, COUNT_HARD), (BYTES, BYTES_HARD)] {
        let usage = stats.value(what);
        let is_exceeded = |key| limits.value(key) > -1 && limits.value(key) < usage;
        if is_exceeded(what) || is_exceeded(hard) {
            shell.out.line(format!(
                "[Warning]: the {what} quota you create is less than the existing {what}:{usage}"
            ))?;
        }
    }
    Ok(())
}

async fn reject_descendant_quota(client: &Client, path: &str) -> Result<()> {
    let own_quota_path = format!("{QUOTA}{path}");
    let tree = Listing::read(client, &own_quota_path, usize::MAX).await;
    let Ok(paths) = tree.paths() else {
        // There is no quota.
        return Ok(());
    };
    for quota_path in paths {
        let has_quota = tree
            .names(quota_path)?
            .iter()
            .any(|name| name == QUOTA_LIMITS);
        if quota_path != own_quota_path && has_quota {
            let child = quota_path.strip_prefix(QUOTA).unwrap_or(quota_path);
            let text = format!("{child} below {path} already has a quota; delete that one first");
            return Err(Failure::failed(text)
                .with_zkcli_message(format!("{path} has a child {child} which has a quota")));
        }
    }
    Ok(())
}

async fn reject_ancestor_quota(client: &Client, path: &str) -> Result<()> {
    let slashes = path.match_indices('/').skip(1);
    for ancestor in slashes.filter_map(|(at, _)| path.get(..at)) {
        let quota_path = format!("{QUOTA}{ancestor}");
        match client.children(&quota_path).await {
            Ok(children) if children.names.iter().any(|name| name == QUOTA_LIMITS) => {
                let text =
                    format!("{ancestor} above {path} already has a quota; delete that one first");
                return Err(Failure::failed(text).with_zkcli_message(format!(
                    "{path} has a parent {ancestor} which has a quota"
                )));
            }
            Ok(_) => {}
            Err(error) if *error.kind() == ErrorKind::NoNode => return Ok(()),
            Err(error) => return Err(operation_failure(&error, &quota_path)),
        }
    }
    Ok(())
}

async fn read(client: &Client, path: &str) -> Result<Option<StatsTrack>> {
    match client.get(path).await {
        Ok(node) => Ok(Some(StatsTrack::parse_lossy(&node.data))),
        Err(error) if *error.kind() == ErrorKind::NoNode => Ok(None),
        Err(error) => Err(operation_failure(&error, path)),
    }
}

/// `listquota`.
pub(super) async fn list(shell: &mut Shell, args: ParsedArguments) -> Result<()> {
    let path = args.path()?;
    let client = shell.client()?;
    require_no_chroot(&client)?;
    let limits_path = quota::limits_path(path);
    if !shell.out.json {
        shell.out.note(format!("absolute path is {limits_path}"));
    }
    check_path(&limits_path)?;
    let limits = read(&client, &limits_path).await?;
    let stats = read(&client, &quota::stats_path(path)).await?;
    let (Some(limits), Some(stats)) = (limits, stats) else {
        if shell.out.json {
            let object = json!({ "path": path, "limits": null, "counts": null });
            return shell.out.json(&object);
        }
        shell.out.note(format!("quota for {path} does not exist."));
        return Ok(());
    };
    if shell.out.json {
        let object = json!({ "path": path, "limits": limits.values, "counts": stats.values });
        return shell.out.json(&object);
    }
    for (what, track) in [("quota", limits), ("stat", stats)] {
        let text = track.text();
        let line = format!("Output {what} for {path} {}", shell.out.escape_name(&text));
        shell.out.line(line)?;
    }
    Ok(())
}

/// `delquota`.
pub(super) async fn delete(shell: &mut Shell, args: ParsedArguments) -> Result<()> {
    let path = args.path()?;
    let limits_path = quota::limits_path(path);
    check_path(&limits_path)?;
    let client = shell.client()?;
    require_no_chroot(&client)?;
    let Some(mut limits) = read(&client, &limits_path).await? else {
        if shell.out.json {
            return shell.out.json(&json!({ "path": path }));
        }
        return shell.out.line(format!("Quota does not exist for {path}"));
    };
    if let Some((_, key)) = LIMITS.iter().find(|(option, _)| args.has(option)) {
        limits.set(key, -1);
        let result = client.set(&limits_path, limits.text(), Version::Any).await;
        result.map_err(|error| operation_failure(&error, &limits_path))?;
    } else {
        let result = client.delete_quota(path).await;
        result.map_err(|error| operation_failure(&error.in_operation("delete"), &limits_path))?;
    }
    if shell.out.json {
        return shell.out.json(&json!({ "path": path }));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limits_are_written_for_servers_of_all_versions() {
        let mut track = unlimited();
        track.set(COUNT, 5);
        let text = "count=5,bytes=-1=;byteHardLimit=-1;countHardLimit=-1";
        assert_eq!(track.text(), text);
        assert_eq!(StatsTrack::parse_lossy(text.as_bytes()), track);
    }
}
