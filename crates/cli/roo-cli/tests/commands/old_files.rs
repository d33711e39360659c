//! Files that released versions have written. Never change them: later versions must open them.
//!
//! Each directory has `/app`, which was set to the numbers 0 to 29 with 300 digits each.

use std::path::{Path, PathBuf};

use crate::support::process::{Server, configured, roo};
use crate::support::{Output, args, command, copy};

/// The directory of each version's files.
fn versions() -> [PathBuf; 2] {
    let testdata = Path::new(env!("CARGO_MANIFEST_DIR")).join("testdata");
    ["0.5.0", "0.6.0"].map(|version| testdata.join(version))
}

#[test]
fn data_directories_of_released_versions_open() {
    let key = format!("encryption.keyCommand=echo {:064}\n", 1);
    for files in versions() {
        for (name, settings) in [("member", ""), ("encrypted", &key)] {
            let dir = configured(settings);
            copy(&files.join(name), &dir.path().join("data"));
            let server = Server::of(dir.path());
            let mut get = command(&server.address.to_string(), dir.path(), &args("get /app"));
            Output::of(&mut get).assert_out(&format!("{:0300}", 29));
        }
    }
}

#[test]
fn continuous_backups_of_released_versions_can_be_read() {
    for files in versions() {
        let backup = files.join("backup");
        Output::of(roo().args(["backup", "show"]).arg(backup).arg("/app"))
            .assert_out(&format!("{:0300}", 29));
    }
}
