//! `edit`: changes a node's data in the user's editor.

use std::process::Command;
use std::{env, fs};

use clap::Args;
use roo_client::Revision;
use roo_command::errors::{check_path, node_failure};
use roo_command::failure::{Failure, Result};
use serde_json::json;

use crate::shell::Shell;

/// Arguments of `edit`.
#[derive(Args, Debug)]
pub struct EditArguments {
    /// The node
    pub(super) path: String,
}

pub(super) async fn run(shell: &mut Shell, EditArguments { path }: &EditArguments) -> Result<()> {
    check_path(path)?;
    let client = shell.client()?;
    let node = client.get(path).await.map_err(node_failure)?;
    let mut file = tempfile::NamedTempFile::with_prefix("roo-edit-")
        .map_err(Failure::context("cannot create a temporary file"))?;
    fs::write(&file, &node.data).map_err(Failure::context("cannot write a temporary file"))?;
    let editor = ["VISUAL", "EDITOR"]
        .into_iter()
        .flat_map(env::var)
        .find(|it| !it.is_empty())
        .unwrap_or("vi".into());
    // The variable may contain options.
    let mut command = Command::new("/bin/sh");
    command
        .args(["-c", &format!("{editor} \"$1\""), "sh"])
        .arg(file.path());
    // The session needs this thread for its pings.
    let status = tokio::task::spawn_blocking(move || command.status()).await;
    if !matches!(status, Ok(Ok(status)) if status.success()) {
        return Err(Failure::failed(format!(
            "the editor `{editor}` failed, so {path} is unchanged; set EDITOR to use another one"
        )));
    }
    let mut data = fs::read(&file).map_err(Failure::context("cannot read the edited file"))?;
    // Editors add a line break to the last line.
    data.pop_if(|last| *last == b'\n' && !node.data.ends_with(b"\n"));
    let is_changed = data != node.data;
    if is_changed
        && let Err(error) = client
            .set_if(path, data, Revision::of_data(&node.stat))
            .await
    {
        file.disable_cleanup(true);
        let failure = node_failure(error);
        let text = format!("{failure}; your version is in {}", file.path().display());
        return Err(failure.with_message(text));
    }
    let text = if is_changed { "Saved" } else { "No changes to" };
    shell.out.result(
        format!("{text} {path}"),
        &json!({ "path": path, "changed": is_changed }),
    )
}
