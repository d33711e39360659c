//! The table of [`BUGS`] in docs/internals/simulation.md.

use super::BUGS;

const HEAD: &str = "| bug | what is put back | seed | found by |";

/// How a bug was found.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Detection {
    /// The seed that shows it.
    pub seed: u64,
    /// The property that it violates there.
    pub rule: String,
}

/// How each of [`BUGS`] was found, according to the page; `None` if the page doesn't know.
pub fn read(page: &str) -> Vec<Option<Detection>> {
    let rows = page.lines().skip_while(|line| *line != HEAD);
    let rows: Vec<Vec<&str>> = rows
        .take_while(|line| line.starts_with('|'))
        .map(|line| line.split('|').map(str::trim).collect())
        .collect();
    let found = |name: &str| {
        let row = rows.iter().find(|row| row.get(1) == Some(&name))?;
        let seed = row.get(3)?.parse().ok()?;
        let rule = (*row.get(4)?).to_owned();
        Some(Detection { seed, rule })
    };
    BUGS.iter().map(|bug| found(bug.name)).collect()
}

/// The page with a new table, or `None` if it has no table to replace.
pub fn write(page: &str, found: &[Option<Detection>]) -> Option<String> {
    let (before, rest) = page.split_once(HEAD)?;
    let after = rest.split_once("\n\n").map_or("", |(_, after)| after);
    let mut table = format!("{HEAD}\n|---|---|---|---|\n");
    for (bug, found) in BUGS.iter().zip(found) {
        let (seed, rule) = found.as_ref().map_or_else(
            || ("not found".to_owned(), ""),
            |found| (found.seed.to_string(), found.rule.as_str()),
        );
        table.push_str(&format!(
            "| {} | {} | {seed} | {rule} |\n",
            bug.name, bug.what
        ));
    }
    Some(format!("{before}{table}\n{after}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn page() -> String {
        let path = concat!(
            env!("CARGO_MANIFEST_DIR"),
            "/../../docs/internals/simulation.md"
        );
        std::fs::read_to_string(path).unwrap()
    }

    #[test]
    fn the_page_lists_every_bug_with_its_seed() {
        let page = page();
        let found = read(&page);
        assert!(
            found.iter().all(Option::is_some) && write(&page, &found).as_ref() == Some(&page),
            "docs/internals/simulation.md is out of date: run cargo xtask sim --injected-bugs"
        );
    }

    #[test]
    fn only_the_table_changes() {
        let page = page();
        let mut found = read(&page);
        found[1] = Some(Detection {
            seed: 4711,
            rule: "something new".to_owned(),
        });
        let changed = write(&page, &found).unwrap();
        assert_eq!(read(&changed), found);
        let differs = page.lines().zip(changed.lines()).filter(|(a, b)| a != b);
        assert_eq!(differs.count(), 1);
    }
}
