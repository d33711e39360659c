//! Checks the documents for `cargo xtask tidy`: links must be valid, the book must contain all of
//! its pages, and each Chinese page must have the same structure and code as its English original.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Component, Path, PathBuf};

use anyhow::{Context, Result};

use crate::root;

/// The directory with the book's pages.
const BOOK: &str = "docs/book/src";

/// Checks all documents among these files.
pub(crate) fn check(files: &[String], errors: &mut Vec<String>) -> Result<()> {
    let read = |name: &str| fs::read_to_string(root().join(name)).context(name.to_owned());
    for name in files.iter().filter(|name| name.ends_with(".md")) {
        let text = read(name)?;
        check_links(name, &text, errors);
        check_installs(name, &text, errors);
        if name.starts_with(BOOK) || name == "ARCHITECTURE.md" {
            check_names(name, &text, errors);
        }
        if let Some(stem) = name.strip_suffix(".zh-CN.md") {
            check_translation(name, &read(&format!("{stem}.md"))?, &text, errors);
        }
    }
    check_places(files, errors);
    let pages: Vec<&str> = files
        .iter()
        .filter_map(|name| name.strip_prefix(BOOK)?.strip_prefix('/'))
        .filter(|name| name.ends_with(".md") && *name != "SUMMARY.md")
        .collect();
    check_summary(&read(&format!("{BOOK}/SUMMARY.md"))?, &pages, errors);
    Ok(())
}

/// Checks that docs/ contains only its index, the book and the pages for contributors.
fn check_places(files: &[String], errors: &mut Vec<String>) {
    for name in files.iter().filter_map(|name| name.strip_prefix("docs/")) {
        if name != "README.md" && !name.starts_with("book/") && !name.starts_with("internals/") {
            errors.push(format!(
                "docs/{name}: move it to {BOOK} if it's for users, otherwise to docs/internals"
            ));
        }
    }
}

/// Checks that every link within the repository leads to an existing file and heading.
fn check_links(name: &str, text: &str, errors: &mut Vec<String>) {
    let dir = Path::new(name).parent().unwrap_or(Path::new(""));
    for (line, link) in links(text) {
        if link.contains("://") || link.starts_with("mailto:") {
            continue;
        }
        let (file, anchor) = link.split_once('#').unwrap_or((&link, ""));
        let target = if file.is_empty() {
            PathBuf::from(name)
        } else {
            normal(&dir.join(file))
        };
        let shown = target.display();
        if name.starts_with(BOOK) && !target.starts_with(BOOK) {
            errors.push(format!(
                "{name}:{line}: {link} leads out of the book: name the file in words"
            ));
        } else if !root().join(&target).exists() {
            errors.push(format!("{name}:{line}: there is no {shown}"));
        } else if !anchor.is_empty() {
            let page = fs::read_to_string(root().join(&target)).unwrap_or_default();
            if !anchors(&page).contains(anchor) {
                errors.push(format!(
                    "{name}:{line}: {shown} has no heading for #{anchor}"
                ));
            }
        }
    }
}

/// Checks that files named in a document exist, and that they contain the functions named after
/// `::`.
fn check_names(name: &str, text: &str, errors: &mut Vec<String>) {
    for (line, text) in prose(text) {
        for word in text.split('`').skip(1).step_by(2) {
            let (file, function) = word.split_once("::").unwrap_or((word, ""));
            let ours = [
                "crates/",
                "docs/",
                "conf/",
                "examples/",
                "tests/e2e/",
                "tests/roo-",
                "tests/performance/",
                "xtask/",
            ];
            if word.contains(' ') || !ours.iter().any(|dir| file.starts_with(dir)) {
                continue;
            }
            let path = root().join(file);
            let source = fs::read_to_string(&path).unwrap_or_default();
            if !path.exists() {
                errors.push(format!("{name}:{line}: there is no {file}"));
            } else if !function.is_empty()
                && !source.contains(&format!("fn {function}("))
                && !source.contains(&format!("fn {function}<"))
            {
                errors.push(format!("{name}:{line}: {file} has no function {function}"));
            }
        }
    }
}

/// Checks that no command installs one of our packages by its name. Until the names are ours, it
/// would install a stranger's package.
fn check_installs(name: &str, text: &str, errors: &mut Vec<String>) {
    for (at, line) in text.lines().enumerate() {
        if line.split(['`', '&', '|']).any(installs_by_name) {
            errors.push(format!(
                "{name}:{}: install this with a path, since the name isn't ours yet",
                at + 1
            ));
        }
    }
}

fn installs_by_name(command: &str) -> bool {
    let words: Vec<&str> = command.split_whitespace().collect();
    let tools = [
        "pip", "pip3", "pipx", "uv", "cargo", "apt", "apt-get", "docker", "podman",
    ];
    let is_tool = |word: &str| tools.contains(&word.rsplit('/').next().unwrap_or_default());
    let rest = words.iter().skip_while(|word| !is_tool(word));
    let mut rest = rest.skip_while(|word| !["install", "add", "pull"].contains(word));
    let is_ours = |word: &&str| {
        let name = word
            .trim_matches(['"', '\''])
            .split(['=', '@', ':', '['])
            .next();
        name.is_some_and(|name| ["rookeeper", "roo-client", "roo-test", "roo-cli"].contains(&name))
    };
    rest.any(is_ours) && !words.contains(&"--path")
}

/// Resolves `..` in a path.
fn normal(path: &Path) -> PathBuf {
    let mut out = PathBuf::new();
    for component in path.components() {
        match component {
            Component::ParentDir => {
                out.pop();
            }
            Component::CurDir => {}
            other => out.push(other),
        }
    }
    out
}

/// The lines outside of code blocks, with their numbers.
fn prose(text: &str) -> impl Iterator<Item = (usize, &str)> {
    let mut fenced = false;
    text.lines().enumerate().filter_map(move |(at, line)| {
        let is_fence = line.trim_start().starts_with("```");
        fenced ^= is_fence;
        (!fenced && !is_fence).then_some((at + 1, line))
    })
}

/// Every `[text](target)` outside of backticks.
fn links(text: &str) -> Vec<(usize, String)> {
    let mut out = Vec::new();
    for (number, line) in prose(text) {
        let plain: String = line.split('`').step_by(2).collect::<Vec<_>>().join("``");
        for piece in plain.split("](").skip(1) {
            let target = piece.split([')', ' ']).next().unwrap_or_default();
            out.push((number, target.to_owned()));
        }
    }
    out
}

/// The anchors of all headings.
fn anchors(text: &str) -> BTreeSet<String> {
    prose(text)
        .filter_map(|(_, line)| heading(line))
        .map(|(_, title)| {
            let kept = title
                .chars()
                .filter(|c| c.is_alphanumeric() || matches!(c, ' ' | '-' | '_'));
            kept.map(|c| if c == ' ' { '-' } else { c })
                .collect::<String>()
                .to_lowercase()
        })
        .collect()
}

/// The level and text of a heading.
fn heading(line: &str) -> Option<(usize, &str)> {
    let title = line.trim_start_matches('#');
    let depth = line.len() - title.len();
    let title = title.strip_prefix(' ')?;
    (1..=6).contains(&depth).then_some((depth, title.trim()))
}

/// Checks that the summary contains each page of the book exactly once, and nothing else.
fn check_summary(summary: &str, pages: &[&str], errors: &mut Vec<String>) {
    let listed: Vec<String> = links(summary).into_iter().map(|(_, link)| link).collect();
    for page in pages {
        let times = listed.iter().filter(|link| *link == page).count();
        if times != 1 {
            errors.push(format!(
                "{BOOK}/SUMMARY.md lists {page} {times} times, expected once"
            ));
        }
    }
}

/// Checks that the translation `name` has the heading levels and code blocks of its original, in
/// the same order. Only the original's commands are run.
fn check_translation(name: &str, english: &str, chinese: &str, errors: &mut Vec<String>) {
    let depths = |text: &str| -> Vec<usize> {
        prose(text)
            .filter_map(|(_, line)| heading(line))
            .map(|(depth, _)| depth)
            .collect()
    };
    if depths(english) != depths(chinese) {
        errors.push(format!(
            "{name} and the English page have different headings"
        ));
    }
    let (english, chinese) = (code(english), code(chinese));
    let differs = english.iter().zip(&chinese).find(|(en, zh)| en != zh);
    if let Some((en, _)) = differs {
        errors.push(format!(
            "{name}: copy the English page's code block that begins with {:?}",
            en.lines().nth(1).unwrap_or_default()
        ));
    } else if english.len() != chinese.len() {
        errors.push(format!(
            "{name} has {} code blocks, but the English page has {}",
            chinese.len(),
            english.len()
        ));
    }
}

/// The code blocks with their first lines, without shell comments, which may be translated.
fn code(text: &str) -> Vec<String> {
    let mut blocks: Vec<String> = Vec::new();
    let mut fenced = false;
    for line in text.lines() {
        let is_fence = line.trim_start().starts_with("```");
        if is_fence && !fenced {
            blocks.push(String::new());
        }
        if let Some(block) = blocks.last_mut().filter(|_| fenced || is_fence) {
            let code = line.split(" #").next().unwrap_or_default();
            block.push_str(code.trim_end());
            block.push('\n');
        }
        fenced ^= is_fence;
    }
    blocks
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_index_of_decisions_is_up_to_date() {
        let dir = root().join("docs/internals/adr");
        let entries = fs::read_dir(&dir).unwrap();
        let mut names =
            Vec::from_iter(entries.map(|it| it.unwrap().file_name().into_string().unwrap()));
        names.sort();
        let mut index =
            "# Architecture decision records\n\n<!-- Generated by `cargo xtask gen`. -->\n\n"
                .to_owned();
        for (name, (number, _)) in names
            .iter()
            .filter_map(|it| Some((it, it.split_once('-')?)))
        {
            let text = fs::read_to_string(dir.join(name)).unwrap();
            let (_, title) = text.lines().find_map(heading).unwrap();
            index += &format!("- [{number}]({name}): {title}\n");
        }
        expect_test::expect_file![dir.join("README.md")].assert_eq(&index);
    }

    #[test]
    fn our_packages_are_installed_with_a_path() {
        for (command, is_by_name) in [
            ("pip install --quiet 'rookeeper==1.2.3'", true),
            ("cargo add --dev roo-client", true),
            ("docker pull rookeeper:1.2.3", true),
            ("cargo add roo-client --path rookeeper/crates", false),
            ("pip install rookeeper/packaging/python kazoo", false),
            ("install -d -o rookeeper /var/lib/rookeeper", false),
        ] {
            assert_eq!(installs_by_name(command), is_by_name, "{command}");
        }
    }

    #[test]
    fn links_in_code_are_none() {
        let text = "[a](b.md) and `[x](y)` and [c](d.md#e)\n```\n[f](g)\n```\n";
        let found: Vec<String> = links(text).into_iter().map(|(_, link)| link).collect();
        assert_eq!(found, ["b.md", "d.md#e"]);
    }

    #[test]
    fn headings_become_anchors() {
        let found = anchors("# One server\n## What `roo` is, and why\n```\n# none\n```\n");
        let found: Vec<&str> = found.iter().map(String::as_str).collect();
        assert_eq!(found, ["one-server", "what-roo-is-and-why"]);
    }

    #[test]
    fn a_translation_has_the_same_headings_and_code() {
        let english = "# A\n\n```\nroo ls /   # all\n```\n\n## B\n";
        let mut errors = Vec::new();
        check_translation(
            "X",
            english,
            "# \u{7532}\n```\nroo ls / # \u{4e59}\n```\n## C\n",
            &mut errors,
        );
        assert_eq!(errors, Vec::<String>::new());
        check_translation(
            "X",
            english,
            "# A\n```\nroo ls /x\n```\n## B\n",
            &mut errors,
        );
        check_translation("X", english, "# A\n```\nroo ls /\n```\n# B\n", &mut errors);
        check_translation("X", english, "# A\n## B\n", &mut errors);
        assert_eq!(errors.len(), 3, "{errors:?}");
    }

    #[test]
    fn pages_outside_the_two_folders_are_found() {
        let files = ["docs/README.md", "docs/internals/a.md", "docs/b.md"].map(String::from);
        let mut errors = Vec::new();
        check_places(&files, &mut errors);
        assert_eq!(errors.len(), 1, "{errors:?}");
    }

    #[test]
    fn unlisted_pages_are_found() {
        let mut errors = Vec::new();
        check_summary("- [A](a.md)\n- [B](b.md)\n", &["a.md", "c.md"], &mut errors);
        assert_eq!(errors.len(), 1, "{errors:?}");
    }

    #[test]
    fn references_to_missing_files_and_functions_are_found() {
        let mut errors = Vec::new();
        let text = "`xtask/src/documents.rs::check_names`, `xtask/src/none.rs`, \
                    `xtask/src/documents.rs::none`, `xtask ci`\n";
        check_names("X.md", text, &mut errors);
        assert_eq!(errors.len(), 2, "{errors:?}");
    }

    #[test]
    fn broken_links_are_found() {
        let mut errors = Vec::new();
        let text =
            "[a](README.md) [b](README.md#license-is-not-a-heading) [c](NONE.md) [d](http://x)\n";
        check_links("X.md", text, &mut errors);
        assert_eq!(errors.len(), 2, "{errors:?}");
    }
}
