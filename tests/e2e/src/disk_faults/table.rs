//! The table in the book: a row for each file and server, a column for each fault, and in it a
//! letter for each situation.

use std::fs;

use anyhow::{Context, Result};
use roo_testkit::cache::lock;
use roo_testkit::servers::root;

use super::cell::{Cell, Fault, Situation};
use super::trial::Outcome;

const PAGE: &str = "docs/book/src/operations/disk-faults.md";

/// Writes the outcome of one cell to the page.
pub(super) fn update(is_apache: bool, cell: Cell, outcome: Outcome) -> Result<()> {
    let _lock = lock(&root().join("target/e2e/disk-faults.lock"))?;
    let path = root().join(PAGE);
    let mut page = fs::read_to_string(&path)?;
    let at = offset(&page, is_apache, cell);
    let at = at.with_context(|| format!("the table in {PAGE} has no place for {cell}"))?;
    page.replace_range(at..=at, letter(outcome));
    Ok(fs::write(path, page)?)
}

const fn letter(outcome: Outcome) -> &'static str {
    match outcome {
        Outcome::Correct => ".",
        Outcome::NeedsOperator => "O",
        Outcome::WrongData => "W",
        Outcome::LostWrite => "L",
    }
}

/// Where the page has the letter of a cell.
fn offset(page: &str, is_apache: bool, cell: Cell) -> Option<usize> {
    let server = if is_apache { "Apache" } else { "RooKeeper" };
    let start = format!("| {} | {server} ", cell.file.name());
    let row = page.find(&start)? + start.len();
    let column = Fault::ALL.iter().position(|it| *it == cell.fault)?;
    let (bar, _) = page[row..].lines().next()?.match_indices('|').nth(column)?;
    let letters = page[row + bar..].strip_prefix("| `")?;
    let situation = Situation::ALL.iter().position(|it| *it == cell.situation)?;
    Some(page.len() - letters.len() + situation)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_book_has_an_outcome_for_every_cell() {
        let page = fs::read_to_string(root().join(PAGE)).unwrap();
        for cell in Cell::all() {
            for is_apache in [false, cell.file.is_in_apache()] {
                let at = offset(&page, is_apache, cell).unwrap();
                assert!(".OWL".contains(&page[at..=at]), "{cell}");
            }
        }
    }
}
