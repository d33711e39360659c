//! Checks that the changelog names everything that the generated lists have lost since the previous
//! release. Each release's lists are recorded in `xtask/testdata`, so this needs no history.
//!
//! A *promise* is a line such as `option > roo get > --raw`: a kind, and the names that lead to it.
//! A declaration or a type may follow after ` = `. New meanings of old names aren't noticed.

use std::collections::BTreeSet;
use std::fs;
use std::path::PathBuf;

use anyhow::{Context, Result};
use serde_json::Value;

use super::{field, items};
use crate::previous_release::{sections, version};
use crate::root;

const INTERFACE: &str = "crates/cli/roo-cli/interface";
const SEPARATOR: &str = " > ";

type Promises = BTreeSet<String>;

fn read(name: &str) -> Result<String> {
    fs::read_to_string(root().join(name)).context(name.to_owned())
}

fn record_file(version: &str) -> PathBuf {
    root().join(format!("xtask/testdata/promises-{version}.txt"))
}

fn recorded(version: &str) -> Result<Promises> {
    let file = record_file(version);
    let text = fs::read_to_string(&file).with_context(|| file.display().to_string())?;
    Ok(text.lines().map(str::to_owned).collect())
}

/// The version that is being released, if the changelog's first section has one.
fn new_release(changelog: &str) -> Option<&str> {
    let (title, _) = sections(changelog).next()?;
    (title != "Unreleased").then_some(title)
}

pub(super) fn check(errors: &mut Vec<String>) -> Result<()> {
    let (changelog, current) = (read("CHANGELOG.md")?, current()?);
    let previous = version(&changelog)?;
    for promise in unannounced(&recorded(previous)?, &current, &changelog) {
        let names = Vec::from_iter(required_names(promise)).join("` and `");
        errors.push(format!(
            "{previous} had \"{promise}\": restore it, or name `{names}` under Removed in \
             CHANGELOG.md, with the upgrade step in bold"
        ));
    }
    if let Some(new) = new_release(&changelog)
        && !recorded(new).is_ok_and(|it| it == current)
    {
        errors.push(format!(
            "the promises of {new} aren't recorded: run cargo xtask gen interface"
        ));
    }
    Ok(())
}

/// Records the promises of the version that is being released.
pub(crate) fn record() -> Result<()> {
    if let Some(new) = new_release(&read("CHANGELOG.md")?) {
        let lines = current()?.into_iter().map(|it| it + "\n");
        fs::write(record_file(new), String::from_iter(lines))?;
    }
    Ok(())
}

/// The lost promises that the changelog's first section doesn't name. If a command is gone, its
/// options needn't be named.
fn unannounced<'a>(old: &'a Promises, new: &Promises, changelog: &str) -> Vec<&'a str> {
    let (_, section) = sections(changelog).next().unwrap_or_default();
    let removed = section
        .split("### ")
        .find_map(|it| it.strip_prefix("Removed\n"));
    let entries = removed.unwrap_or_default().split("\n- ");
    let with_step = Vec::from_iter(entries.filter(|it| it.contains("**")));
    let lost = BTreeSet::from_iter(
        old.iter()
            .filter(|it| !new.contains(*it))
            .map(String::as_str),
    );
    let is_part = |promise: &str| {
        let mut ends = promise.match_indices(SEPARATOR);
        ends.any(|(end, _)| lost.contains(&promise[..end]))
    };
    let is_named = |promise: &str| {
        let names_all = |entry: &&str| required_names(promise).all(|it| has_name(entry, it));
        with_step.iter().any(names_all)
    };
    let lost = lost.iter().copied();
    lost.filter(|it| !is_part(it) && !is_named(it)).collect()
}

/// The outermost and the innermost name of a promise.
fn required_names(promise: &str) -> impl Iterator<Item = &str> {
    let path = promise.split(" = ").next().unwrap_or_default();
    let mut names = path.split(SEPARATOR).skip(1);
    [names.next(), names.last()].into_iter().flatten()
}

/// Whether the name is in backticks, and isn't only a part of a longer one.
fn has_name(entry: &str, name: &str) -> bool {
    let is_letter = |it: char| it.is_alphanumeric() || "_-".contains(it);
    entry.split('`').skip(1).step_by(2).any(|code| {
        code.match_indices(name).any(|(at, _)| {
            !code[..at].ends_with(is_letter) && !code[at + name.len()..].starts_with(is_letter)
        })
    })
}

/// What the generated lists contain. Other tests keep them up to date.
fn current() -> Result<Promises> {
    let mut all = Promises::new();
    for entry in fs::read_dir(root().join(INTERFACE))? {
        let file = entry?.path();
        if file.extension().is_none_or(|it| it != "txt") {
            continue;
        }
        let kind = if file.ends_with("ids.txt") {
            "id"
        } else {
            "command"
        };
        let list = fs::read_to_string(file)?;
        for (owner, words) in list.lines().filter_map(|it| it.split_once(':')) {
            all.insert(format!("{kind} > {owner}"));
            let paths = words
                .split_whitespace()
                .map(|it| it.replace('.', SEPARATOR));
            all.extend(paths.map(|it| format!("{kind} > {owner} > {it}")));
        }
    }
    for (kind, page) in [("setting", "configuration"), ("metric", "metrics")] {
        let page = read(&format!("docs/book/src/reference/{page}.md"))?;
        all.extend(table_names(&page).map(|it| format!("{kind} > {it}")));
    }
    let document = serde_json::from_str(&read(&format!("{INTERFACE}/openapi.json"))?)?;
    add_http(&document, &mut all);
    for line in read(crate::public_api::LIST)?.lines() {
        add_declaration(line, &mut all);
    }
    Ok(all)
}

/// The names in the first column of a reference page's tables, and the settings' variables. Keys
/// without effect follow under a heading of their own.
fn table_names(page: &str) -> impl Iterator<Item = &str> {
    let page = page.split("\n## Keys without effect").next();
    let rows = page.unwrap_or_default().lines();
    rows.filter(|it| it.starts_with("| `")).flat_map(|row| {
        let variable = row
            .rsplit(" | ")
            .next()
            .filter(|it| it.starts_with("`ROO_"));
        let cells = row.split(" | ").take(1).chain(variable);
        cells.flat_map(|it| it.split('`').skip(1).step_by(2))
    })
}

/// Adds the paths, methods, parameters, responses and schemas of the OpenAPI document.
fn add_http(document: &Value, all: &mut Promises) {
    let named = |value: &Value| value.as_object().cloned().unwrap_or_default();
    for (path, methods) in named(&document["paths"]) {
        all.insert(format!("http > {path}"));
        for (method, operation) in named(&methods) {
            let prefix = format!("http > {path} > {}", method.to_uppercase());
            let parameters = items(&operation, "parameters").map(|it| field(it, "name").into());
            let responses = named(&operation["responses"]).into_iter().map(|it| it.0);
            all.extend(
                parameters
                    .chain(responses)
                    .map(|it| format!("{prefix} > {it}")),
            );
            add_schema(&prefix, &operation, all);
            all.insert(prefix);
        }
    }
    for (name, schema) in named(&document["components"]["schemas"]) {
        let prefix = format!("http > {name}");
        add_schema(&prefix, &schema, all);
        all.insert(prefix);
    }
}

/// Adds the properties, enumerated values, headers and media types at any depth.
fn add_schema(prefix: &str, value: &Value, all: &mut Promises) {
    for item in value.as_array().into_iter().flatten() {
        add_schema(prefix, item, all);
    }
    let values = items(value, "enum").filter_map(Value::as_str);
    all.extend(values.map(|it| format!("{prefix} > {it}")));
    for (keyword, content) in value.as_object().into_iter().flatten() {
        if !["properties", "headers", "content"].contains(&keyword.as_str()) {
            add_schema(prefix, content, all);
            continue;
        }
        for (name, schema) in content.as_object().into_iter().flatten() {
            let prefix = format!("{prefix} > {name}");
            add_schema(&prefix, schema, all);
            all.insert(prefix);
        }
    }
}

/// Adds a line of the client's list. A type that may grow has a promise for each of its members.
fn add_declaration(line: &str, all: &mut Promises) {
    let (item, declaration) = line.split_once(": ").unwrap_or((line, ""));
    let item = item.rsplit("::").next().unwrap_or(item);
    all.insert(format!("client > {item}"));
    let first_name = |text: &str| {
        let mut words = text.split(|it: char| !it.is_alphanumeric() && it != '_');
        let name = words.find(|it| !["", "pub", "non_exhaustive"].contains(it));
        name.unwrap_or_default().to_owned()
    };
    let may_grow = ["#[non_exhaustive]", "/* private fields */"];
    let body = declaration.split_once(" { ").map(|it| it.1);
    if let Some(body) = body.filter(|_| may_grow.iter().any(|it| declaration.contains(it))) {
        let mut depth = 0;
        let members = body.split_inclusive(|it| {
            depth += i32::from("<({".contains(it)) - i32::from(">)}".contains(it));
            it == ',' && depth == 0
        });
        for member in members.filter_map(|it| it.trim().strip_suffix(',')) {
            all.insert(format!(
                "client > {item} > {} = {member}",
                first_name(member)
            ));
        }
        return;
    }
    let name = match declaration.split_once(" for ") {
        Some((head, _)) if head.starts_with("impl") => {
            let without_generics = head.split_once("> ").filter(|_| head.starts_with("impl<"));
            first_name(without_generics.map_or(&head["impl".len()..], |it| it.1))
        }
        _ => declaration
            .split_once("fn ")
            .map_or(item.into(), |it| first_name(it.1)),
    };
    all.insert(format!("client > {item} > {name} = {declaration}"));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_removal_needs_an_entry_with_its_names_and_a_step() {
        let set = |lines: &[&str]| Promises::from_iter(lines.iter().map(|it| (*it).to_owned()));
        let (raw, top) = ("command > roo get > --raw", "command > roo top");
        let old = set(&["command > roo get", raw, top, "command > roo top > -n"]);
        let new = set(&["command > roo get", "command > roo get > --new"]);
        for (text, missing) in [
            (
                "### Removed\n\n- `roo get --raw`. **A.**\n- `roo top`. **B.**",
                &[][..],
            ),
            (
                "### Removed\n\n- `roo get --raw`.\n- `roo top`. **B.**",
                &[raw],
            ),
            (
                "### Removed\n\n- `roo get --raw-data`, roo top. **A.**",
                &[raw, top],
            ),
            (
                "### Removed\n\n- `roo get`. **A.**\n- `roo top --raw`. **B.**",
                &[raw],
            ),
            ("### Added\n\n- `roo top`. **B.**", &[raw, top]),
            (
                "\n## 1.0.0 (then)\n\n### Removed\n\n- `roo top`. **B.**",
                &[raw, top],
            ),
        ] {
            let changelog = format!("# Changelog\n\n## Unreleased\n\n{text}\n");
            assert_eq!(unannounced(&old, &new, &changelog), missing, "{text}");
        }
    }

    #[test]
    fn a_declaration_is_lost_if_it_changes_but_not_if_it_may_grow() {
        let lost = |old: &str, new: &str| {
            let [mut before, mut after] = [Promises::new(), Promises::new()];
            add_declaration(old, &mut before);
            add_declaration(new, &mut after);
            let names = before.difference(&after).flat_map(|it| required_names(it));
            Vec::from_iter(names).join(" ")
        };
        let function = "a::A: pub async fn with(a: u8, b: u8)";
        assert_eq!(lost(function, &function.replace(", b: u8", "")), "A with");
        let open = "A: #[non_exhaustive]pub struct A { pub a: Map<u8, u8>, }";
        assert_eq!(lost(open, &open.replace(" }", " pub b: u8, }")), "");
        assert_eq!(lost(open, &open.replace("u8>", "i8>")), "A a");
        assert_eq!(
            lost("A: pub enum A { B, }", "A: pub enum A { B, C, }"),
            "A A"
        );
    }
}
