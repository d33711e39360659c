//! The file `injected-bugs.tsv`, which has a line for each of [`BUGS`] that was found: its name, the seed and
//! the violated property. `cargo xtask gen` copies it to the table in docs/internals/simulation.md.

use super::BUGS;

/// How a bug was found.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Detection {
    /// The seed that shows it.
    pub seed: u64,
    /// The property that it violates there.
    pub rule: String,
}

/// How each of [`BUGS`] was found; `None` if the file doesn't know.
pub fn read(text: &str) -> Vec<Option<Detection>> {
    let found = |name: &str| {
        let mut rows = text.lines().filter_map(|line| line.split_once('\t'));
        let (seed, rule) = rows.find(|row| row.0 == name)?.1.split_once('\t')?;
        Some(Detection {
            seed: seed.parse().ok()?,
            rule: rule.into(),
        })
    };
    BUGS.iter().map(|bug| found(bug.name)).collect()
}

/// The inverse of [`read`].
pub fn write(found: &[Option<Detection>]) -> String {
    let rows = BUGS.iter().zip(found).filter_map(|(bug, found)| {
        let Detection { seed, rule } = found.as_ref()?;
        Some(format!("{}\t{seed}\t{rule}\n", bug.name))
    });
    rows.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const HEAD: &str = "| bug | what is put back | seed | found by |\n|---|---|---|---|\n";

    #[test]
    fn every_bug_has_a_seed_and_the_page_is_up_to_date() {
        let text = include_str!("../../injected-bugs.tsv");
        let found = read(text);
        assert_eq!(write(&found), text);
        let rows = BUGS.iter().zip(found).map(|(bug, found)| {
            let Detection { seed, rule } = found.expect("run cargo xtask sim --injected-bugs");
            format!("| {} | {} | {seed} | {rule} |\n", bug.name, bug.what)
        });
        let path = concat!(
            env!("CARGO_MANIFEST_DIR"),
            "/../../docs/internals/simulation.md"
        );
        let (page, rows) = (
            std::fs::read_to_string(path).unwrap(),
            String::from_iter(rows),
        );
        let (before, rest) = page.split_once(HEAD).unwrap();
        let after = rest.split_once("\n\n").map_or("", |(_, after)| after);
        expect_test::expect_file![path].assert_eq(&format!("{before}{HEAD}{rows}\n{after}"));
    }
}
