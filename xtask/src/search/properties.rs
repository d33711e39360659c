//! Finds the property tests among the others, so that a search repeats only those.

use std::fs;

use anyhow::{Result, ensure};

use crate::{output, root};

/// The names of all property tests, without their modules.
pub(super) fn names() -> Result<Vec<String>> {
    let files = output(
        "git",
        &["grep", "--files-with-matches", "proptest! {", "crates"],
    )?;
    let mut names = Vec::new();
    for file in files.lines() {
        let found = names_in(&fs::read_to_string(root().join(file))?);
        ensure!(
            !found.is_empty(),
            "cannot find the property tests in {file}"
        );
        names.extend(found);
    }
    Ok(names)
}

/// The functions in the `proptest!` blocks of a formatted source file.
fn names_in(source: &str) -> Vec<String> {
    let (mut names, mut end_of_block) = (Vec::new(), None);
    for line in source.lines() {
        if let Some(indentation) = line.strip_suffix("proptest! {") {
            end_of_block = Some(format!("{indentation}}}"));
        } else if end_of_block.as_deref() == Some(line) {
            end_of_block = None;
        } else if end_of_block.is_some()
            && let Some(signature) = line.trim_start().strip_prefix("fn ")
        {
            names.extend(signature.split('(').next().map(str::to_owned));
        }
    }
    names
}

/// The tests that have the given result, such as `FAILED`, in the output of `cargo test`.
pub(super) fn with_result<'o>(output: &'o str, result: &str) -> Vec<&'o str> {
    let tests = output.lines().filter_map(|it| it.strip_prefix("test "));
    tests
        .filter_map(|it| it.strip_suffix(result)?.strip_suffix(" ... "))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_functions_in_proptest_blocks_are_property_tests() {
        let source = "fn before() {}\n  proptest! {\n    fn one(a in 0..9) {\n    }\n    \
                      fn two(\n    ) {}\n  }\nfn after() {}\n";
        assert_eq!(names_in(source), ["one", "two"]);
    }

    #[test]
    fn failed_tests_are_read_from_the_output() {
        let output = "test a::b ... ok\ntest a::c ... FAILED\ntest result: FAILED. 1 passed\n";
        assert_eq!(with_result(output, "FAILED"), ["a::c"]);
    }
}
