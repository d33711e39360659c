//! Switches from root to the user who owns a server's files, before a command such as `roo recover`
//! writes to the server's directory.

use std::io;
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::Command;

use roo_command::failure::Failure;
use roo_store::data_dir;
use rustix::process::geteuid;

/// If root runs the command, starts it again as the server's user. The server couldn't use files
/// that belong to root.
pub(crate) fn become_server_user(dir: &Path) -> Result<(), Failure> {
    let owner = data_dir::owner(dir).filter(|(user, _)| geteuid().is_root() && *user != 0);
    let Some((user, group)) = owner else {
        return Ok(());
    };
    let error = restart_as(user, group);
    Err(Failure::failed(format!(
        "cannot switch to user {user}, who owns {}: {error}; run the command as that user",
        dir.display()
    )))
}

/// Starts this command again in this process, as another user. Only returns if that fails.
pub(super) fn restart_as(user: u32, group: u32) -> io::Error {
    let mut arguments = std::env::args_os();
    let error = match roo_os::process::own_program() {
        Ok(program) => Command::new(program)
            .arg0(arguments.next().unwrap_or_default())
            .args(arguments)
            .uid(user)
            .gid(group)
            .exec(),
        Err(error) => error,
    };
    super::survive_closed_pipes();
    error
}
