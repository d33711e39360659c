//! Sets the build date that the server reports to that of the commit, so that builds are reproducible.

use std::process::Command;

fn main() {
    // A commit that changes no source of the server doesn't cause a new build, except in a release.
    println!("cargo::rerun-if-changed=src");
    println!("cargo::rerun-if-env-changed=ROO_COMMIT");
    let git = Command::new("git")
        .args([
            "log",
            "-1",
            "--no-show-signature",
            "--format=%cd",
            "--date=format-local:%Y-%m-%d %H:%M",
        ])
        .env("TZ", "UTC")
        .output();
    let date = git
        .ok()
        .filter(|it| it.status.success())
        .and_then(|it| String::from_utf8(it.stdout).ok());
    // Monitoring tools parse the date, so there must be one without a repository, too.
    let date = date.as_deref().map_or("1970-01-01 00:00", str::trim);
    println!("cargo::rustc-env=ROO_BUILD_DATE={date}");
}
