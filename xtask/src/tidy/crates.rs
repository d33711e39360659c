//! Checks the dependencies of each crate against `xtask/crates.txt`, and its folders for cycles.

use std::fs;

use anyhow::{Context, Result};
use serde_json::Value;

use super::{PURE, field, is_test, items, layers, without_tests};
use crate::root;

const TABLE: &str = "xtask/crates.txt";

struct Row<'t> {
    directory: &'t str,
    /// Names without `roo-`.
    may_use: Vec<&'t str>,
}

fn parse(line: &str) -> Option<Row<'_>> {
    let mut words = line.split_whitespace();
    Some(Row {
        directory: words.next()?,
        may_use: words.collect(),
    })
}

pub(super) fn check(metadata: &Value, files: &[String], errors: &mut Vec<String>) -> Result<()> {
    let table = fs::read_to_string(root().join(TABLE))?;
    let lines = table
        .lines()
        .filter(|it| !it.is_empty() && !it.starts_with('#'));
    let rows = lines.map(|line| parse(line).with_context(|| format!("{TABLE}: invalid: {line}")));
    let rows: Vec<Row<'_>> = rows.collect::<Result<_>>()?;
    for package in items(metadata, "packages").filter(|it| it["source"].is_null()) {
        let manifest = field(package, "manifest_path");
        let is_it = |row: &&Row<'_>| manifest.ends_with(&format!("/{}/Cargo.toml", row.directory));
        if let Some(row) = rows.iter().find(is_it) {
            check_dependencies(package, row, errors);
            if row.directory.starts_with("crates/") {
                check_layers(row.directory, files, errors)?;
            }
        } else {
            errors.push(format!("{} has no row in {TABLE}", field(package, "name")));
        }
    }
    Ok(())
}

fn check_dependencies(package: &Value, row: &Row<'_>, errors: &mut Vec<String>) {
    let name = field(package, "name");
    for dependency in items(package, "dependencies") {
        let used = field(dependency, "name");
        let is_forbidden = |short: &str| !row.may_use.contains(&short);
        if field(dependency, "kind") != "dev" && used.strip_prefix("roo-").is_some_and(is_forbidden)
        {
            errors.push(format!("{name} must not depend on {used}: see {TABLE}"));
        }
        let is_runtime = matches!(used, "tokio" | "hyper" | "tonic" | "mio" | "parking_lot");
        if PURE.contains(&name) && is_runtime {
            errors.push(format!("{name} is pure and must not depend on {used}"));
        }
    }
}

fn check_layers(directory: &str, files: &[String], errors: &mut Vec<String>) -> Result<()> {
    let mut texts = Vec::new();
    for file in files
        .iter()
        .filter(|it| it.ends_with(".rs") && !is_test(it))
    {
        if let Some(path) = file.strip_prefix(&format!("{directory}/src/")) {
            texts.push((path, fs::read_to_string(root().join(file))?));
        }
    }
    let sources: Vec<_> = texts
        .iter()
        .map(|(path, text)| (*path, without_tests(text)))
        .collect();
    let cycles = layers::cycles(&sources).into_iter();
    errors.extend(cycles.map(|cycle| format!("{directory}: {cycle}")));
    Ok(())
}
