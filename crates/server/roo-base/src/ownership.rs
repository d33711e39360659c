//! File ownership and permissions: builds the advice for "permission denied" errors.

use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use roo_os::user::name;

/// Advice to append to the message of an error about `path`; empty unless permission was denied.
pub fn advice(path: &Path, error: &io::Error) -> String {
    if error.kind() != io::ErrorKind::PermissionDenied {
        return String::new();
    }
    let own_uid = rustix::process::geteuid().as_raw();
    match fs::metadata(path) {
        Ok(found) if found.is_dir() && found.uid() != own_uid => {
            directory_advice(path, found.uid(), own_uid)
        }
        found => file_advice(path, found.ok().map(|file| file.uid()), own_uid),
    }
}

/// Like [`advice`], for a file that may be in `dataDir`. If that directory belongs to another user,
/// as after a restore by root, the advice covers the whole directory, because its other files
/// probably have the wrong owner too.
pub fn advice_in(data_dir: &Path, path: &Path, error: &io::Error) -> String {
    if error.kind() != io::ErrorKind::PermissionDenied || path.parent() != Some(data_dir) {
        return advice(path, error);
    }
    let own_uid = rustix::process::geteuid().as_raw();
    match fs::metadata(data_dir) {
        Ok(dir) if dir.uid() != own_uid => directory_advice(data_dir, dir.uid(), own_uid),
        _ => advice(path, error),
    }
}

fn directory_advice(dir: &Path, owner: u32, own_uid: u32) -> String {
    let (dir, server) = (dir.display(), name(own_uid));
    format!(
        "; {dir} belongs to {}, but the server runs as {server}: run `chown -R {server} {dir}`",
        name(owner)
    )
}

/// Whether every user of this machine can read a file.
pub fn is_world_readable(path: &Path) -> bool {
    const OTHERS_READ: u32 = 0o004;
    fs::metadata(path).is_ok_and(|file| file.mode() & OTHERS_READ != 0)
}

/// The name of the user who runs this server. Java: the property `user.name`.
pub fn current_user_name() -> String {
    name(rustix::process::getuid().as_raw())
}

fn file_advice(path: &Path, owner: Option<u32>, own_uid: u32) -> String {
    let (path, server) = (path.display(), name(own_uid));
    match owner {
        Some(owner) if owner == own_uid => format!("; run `chmod u+rwX {path}`"),
        Some(owner) => format!(
            "; it belongs to {}, but the server runs as {server}: run `chown {server} {path}`",
            name(owner)
        ),
        None => format!("; the server's user, {server}, must own all files in dataDir"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_owner_of_an_unreadable_file_is_named() {
        // No user has this id.
        let own_uid = 1_234_567_890;
        let said = |owner| file_advice(Path::new("/d/roo.secret"), owner, own_uid);
        assert_eq!(
            said(Some(0)),
            "; it belongs to root, but the server runs as 1234567890: run `chown 1234567890 \
             /d/roo.secret`"
        );
        assert!(said(Some(own_uid + 1)).contains("belongs to 1234567891,"));
        assert_eq!(said(Some(own_uid)), "; run `chmod u+rwX /d/roo.secret`");
        assert!(said(None).contains("1234567890, must own"));
        assert_eq!(
            directory_advice(Path::new("/d"), 0, own_uid),
            "; /d belongs to root, but the server runs as 1234567890: run `chown -R 1234567890 /d`"
        );
        let missing = io::ErrorKind::NotFound.into();
        assert_eq!(advice(Path::new("/d"), &missing), "");
    }
}
