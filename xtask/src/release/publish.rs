//! `cargo xtask publish`: uploads the files that `cargo xtask release` has built on all platforms.

use std::fs;
use std::path::Path;

use anyhow::{Context, Result, bail};

use super::{VERSION, chart, checksums, crates, files, image, maven, out_dir, tag, text, wheels};
use crate::{output, root, tools};

const HELP: &str = "cargo xtask publish WHAT

Publish a part of the release in target/release-files. See docs/internals/release.md.

  image    to $RELEASE_REGISTRY/rookeeper, for both architectures
  chart    to $RELEASE_REGISTRY/charts
  crates   to crates.io
  wheels   to PyPI
  java     to Maven Central
  files    all files with their checksums, as a release on GitHub";

pub(crate) fn run(arguments: &[String]) -> Result<()> {
    let [what] = arguments else { bail!("{HELP}") };
    let dir = out_dir();
    let registry = || registry().context("set RELEASE_REGISTRY, for example to ghcr.io/OWNER");
    match what.as_str() {
        "image" => image::publish(&dir, &registry()?),
        "chart" => chart::publish(&dir, &registry()?),
        "crates" => crates::publish(&dir),
        "wheels" => pypi(&dir),
        "java" => maven::publish(&dir),
        "files" => github(&dir),
        _ => bail!("{HELP}"),
    }
}

/// Where the image and the chart are published. Unlike GitHub, registries only accept lower case.
pub(super) fn registry() -> Option<String> {
    Some(std::env::var("RELEASE_REGISTRY").ok()?.to_lowercase())
}

fn pypi(dir: &Path) -> Result<()> {
    let python = tools::python_with("twine-7.0.0", &["twine==7.0.0"])?;
    let wheels = wheels(dir)?;
    let mut call = vec![
        "-m",
        "twine",
        "upload",
        "--non-interactive",
        "--skip-existing",
    ];
    call.extend(wheels.iter().map(String::as_str));
    crate::run(&python, &call, &[("TWINE_USERNAME", "__token__")])
}

/// Makes a release on GitHub, which stays a draft until it has all files.
fn github(dir: &Path) -> Result<()> {
    let name = format!("v{VERSION}");
    let gh = |command, rest: &[&str]| {
        crate::run("gh", &[&["release", command, &name], rest].concat(), &[])
    };
    if output("gh", &["release", "view", &name]).is_err() {
        let changelog = fs::read_to_string(root().join("CHANGELOG.md"))?;
        let notes = tag::absolute_links(tag::notes(&changelog, VERSION)?);
        let file = root().join("target/release-notes.md");
        fs::write(&file, notes)?;
        let title = format!("--title=RooKeeper {VERSION}");
        let notes = format!("--notes-file={}", text(&file)?);
        gh("create", &["--draft", "--verify-tag", &title, &notes])?;
    }
    checksums(dir)?;
    for file in files(dir)? {
        gh("upload", &["--clobber", text(&dir.join(file))?])?;
    }
    gh("edit", &["--draft=false"])
}
