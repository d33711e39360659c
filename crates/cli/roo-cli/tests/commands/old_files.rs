//! Files that released versions have written. Never change them: later versions must open them.
//!
//! Each directory has `/app`, which was set to the numbers 0 to 29 with 300 digits each.

use std::path::Path;

use crate::support::process::{Server, configured};
use crate::support::{Output, args, command, copy};

#[test]
fn data_directories_of_version_0_4_0_open_with_their_history() {
    let key = format!("encryption.keyCommand=echo {:064}\n", 1);
    for (name, settings, since) in [("member", "", "0x100000002"), ("encrypted", &key, "0x2")] {
        let dir = configured(settings);
        copy(
            &Path::new(env!("CARGO_MANIFEST_DIR"))
                .join("testdata/0.4.0")
                .join(name),
            &dir.path().join("data"),
        );
        let server = Server::of(dir.path());
        let roo = |line: &str| {
            Output::of(&mut command(
                &server.address.to_string(),
                dir.path(),
                &args(line),
            ))
        };
        roo("get /app").assert_out(&format!("{:0300}", 29));
        let changes = roo(&format!("watch --value --count 30 --since {since} /app"));
        assert!(
            changes
                .out
                .lines()
                .filter_map(|it| it.parse::<i32>().ok())
                .eq(0..30),
            "{name}: {}",
            changes.err
        );
    }
}
