//! zkCli's commands `addWatch` and `removewatches`.

use roo_client::{WatchKind, WatchMode};
use roo_command::errors::{check_path, operation_failure};
use roo_command::failure::Result;

use super::super::Shell;
use super::super::options::ParsedArguments;

/// `addWatch`: the watch lasts until the session ends.
pub(super) async fn add(shell: &mut Shell, args: ParsedArguments) -> Result<()> {
    let usage = || args.usage("expected a path and a valid mode");
    let [path] = args.positionals.as_slice() else {
        return Err(usage());
    };
    let mode = match args.value("m").map(str::to_uppercase).as_deref() {
        None | Some("PERSISTENT_RECURSIVE") => WatchMode::PersistentRecursive,
        Some("PERSISTENT") => WatchMode::Persistent,
        Some(_) => return Err(usage()),
    };
    check_path(path)?;
    let watch = shell.client()?.watch(path, mode).await;
    let watch = watch.map_err(|error| operation_failure(&error, path))?;
    shell.events.forward_persistent(watch, path);
    Ok(())
}

/// `removewatches`.
pub(super) async fn remove(shell: &mut Shell, args: ParsedArguments) -> Result<()> {
    let path = args.path()?;
    let kinds = [
        ("c", WatchKind::Children),
        ("d", WatchKind::Data),
        ("p", WatchKind::Persistent),
        ("r", WatchKind::PersistentRecursive),
    ];
    let chosen = kinds.iter().find(|(option, _)| args.has(option));
    let kind = chosen.map_or(WatchKind::Any, |(_, kind)| *kind);
    check_path(path)?;
    let result = shell.client()?.remove_watches(path, kind).await;
    result.map_err(|error| operation_failure(&error, path))
}
