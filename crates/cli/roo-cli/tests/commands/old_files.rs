//! Files that released versions have written. Never change them: later versions must open them.
//!
//! Each directory has `/app`, which was set to the numbers 0 to 29 with 300 digits each.

use std::path::Path;

use crate::support::process::{Server, configured};
use crate::support::{Output, args, command, copy};

#[test]
fn data_directories_of_version_0_4_0_open_and_lose_only_their_obsolete_files() {
    let key = format!("encryption.keyCommand=echo {:064}\n", 1);
    for (name, settings) in [("member", ""), ("encrypted", &key)] {
        let dir = configured(settings);
        copy(
            &Path::new(env!("CARGO_MANIFEST_DIR"))
                .join("testdata/0.4.0")
                .join(name),
            &dir.path().join("data"),
        );
        let obsolete = ["data/changes", "data/console-undo"].map(|it| dir.path().join(it));
        std::fs::create_dir(&obsolete[1]).unwrap();
        std::fs::write(obsolete[1].join("snapshot.1d"), "").unwrap();
        assert!(obsolete.iter().all(|it| it.exists()));
        let server = Server::of(dir.path());
        let roo = |line: &str| {
            Output::of(&mut command(
                &server.address.to_string(),
                dir.path(),
                &args(line),
            ))
        };
        roo("get /app").assert_out(&format!("{:0300}", 29));
        assert!(!obsolete.iter().any(|it| it.exists()), "{name}");
    }
}
