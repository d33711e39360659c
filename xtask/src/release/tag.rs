//! `cargo xtask check-tag`: checks that this commit can be published under a tag.

use std::fs;

use anyhow::{Context, Result, bail, ensure};

use super::VERSION;
use crate::{output, root};

/// The files that repeat the workspace's version, and the line in which they do.
const VERSIONS: &[(&str, &str)] = &[
    ("Dockerfile", "org.opencontainers.image.version=\"{}\" \\"),
    ("packaging/chart/rookeeper/Chart.yaml", "version: {}"),
    ("packaging/chart/rookeeper/Chart.yaml", "appVersion: \"{}\""),
    ("packaging/java/pom.xml", "<version>{}</version>"),
];

/// Stands for the project's addresses until it has some.
const PLACEHOLDER: &str = "rookeeper.invalid";

pub(crate) fn check(arguments: &[String]) -> Result<()> {
    let [tag] = arguments else {
        bail!("name one tag: cargo xtask check-tag v{VERSION}");
    };
    let version = tag.strip_prefix('v').context("a tag begins with v")?;
    let mut problems = other_versions(version)?;
    let changelog = fs::read_to_string(root().join("CHANGELOG.md"))?;
    problems.extend(notes(&changelog, version).err().map(|it| it.to_string()));
    let files = ["ls-files", "Cargo.toml", "Dockerfile", "packaging"];
    for file in output("git", &files)?.lines() {
        if fs::read_to_string(root().join(file)).is_ok_and(|text| text.contains(PLACEHOLDER)) {
            problems.push(format!("{file}: replace {PLACEHOLDER} by the real address"));
        }
    }
    let list = problems.join("\n  ");
    ensure!(problems.is_empty(), "cannot release {tag}:\n  {list}");
    println!("every package has version {version}");
    Ok(())
}

/// Describes each place that doesn't have this version. Cargo compares the crates with each other, and
/// the wheel gets its version from Cargo.
fn other_versions(version: &str) -> Result<Vec<String>> {
    let mut problems = Vec::new();
    if version != VERSION {
        problems.push(format!("Cargo.toml: the version is {VERSION}"));
    }
    for (file, line) in VERSIONS {
        let line = line.replace("{}", version);
        let text = fs::read_to_string(root().join(file)).context(*file)?;
        if !text.lines().any(|found| found.trim() == line) {
            problems.push(format!("{file}: expected the line {line}"));
        }
    }
    Ok(problems)
}

/// The first section of the changelog, which must be that of this version.
pub(super) fn notes<'c>(changelog: &'c str, version: &str) -> Result<&'c str> {
    let section = changelog.split("\n## ").nth(1).unwrap_or_default();
    let (title, text) = section.split_once('\n').unwrap_or_default();
    ensure!(
        title.starts_with(&format!("{version} (")),
        "CHANGELOG.md: the first section is \"{title}\", expected \"{version} (DATE)\""
    );
    Ok(text.trim())
}

/// Points the relative links of a page in the repository's root to this version's tag, so that they
/// work outside a clone.
pub(super) fn absolute_links(markdown: &str) -> String {
    let mut pieces = markdown.split("](");
    let mut result = pieces.next().unwrap_or_default().to_owned();
    for piece in pieces {
        let target = piece.split(')').next().unwrap_or_default();
        let is_picture = result
            .rsplit('[')
            .nth(1)
            .is_some_and(|it| it.ends_with('!'));
        result += "](";
        if !target.starts_with('#') && !target.contains(':') {
            let view = if is_picture { "raw" } else { "blob" };
            result += &format!("{}/{view}/v{VERSION}/", env!("CARGO_PKG_REPOSITORY"));
        }
        result += piece;
    }
    result
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_package_has_the_version_of_the_workspace() {
        assert_eq!(other_versions(VERSION).unwrap(), [""; 0]);
        assert_eq!(other_versions("0.0.1").unwrap().len(), VERSIONS.len() + 1);
    }

    #[test]
    fn only_relative_links_are_rewritten() {
        let (kept, base) = ("[a](#top) [b](https://b/)", env!("CARGO_PKG_REPOSITORY"));
        assert_eq!(
            absolute_links(&format!("![c](c.svg) [d](d.md#e): {kept}")),
            format!("![c]({base}/raw/v{VERSION}/c.svg) [d]({base}/blob/v{VERSION}/d.md#e): {kept}")
        );
    }

    #[test]
    fn the_notes_are_the_first_section_of_the_changelog() {
        let changelog = "# Changelog\n\n## 1.1.0 (today)\n\n### Added\n\n- a\n\n## 1.0.0 (then)\n";
        assert_eq!(notes(changelog, "1.1.0").unwrap(), "### Added\n\n- a");
        assert!(notes(changelog, "1.0.0").is_err());
        assert!(
            notes(
                &changelog.replacen("\n\n", "\n## Unreleased\n\n", 1),
                "1.1.0"
            )
            .is_err()
        );
    }
}
