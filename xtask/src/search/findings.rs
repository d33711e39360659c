//! The failures that a search has found, grouped by kind.

use std::collections::BTreeMap;

/// Two failures are of the same kind if this many words of their descriptions only differ in numbers.
const KIND_WORDS: usize = 12;

/// The simulator and `e2e diff` report each failure like this, and then go on:
///
/// ```text
/// seed 17: a description
///   again: a command
/// ```
const AGAIN: &str = "again: ";

/// The commands that repeat the failures, by part and kind.
#[derive(Debug, Default)]
pub(super) struct Findings(BTreeMap<String, Vec<String>>);

impl Findings {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn add(&mut self, part: &str, description: &str, repeat: String) {
        let words = description.split_whitespace().take(KIND_WORDS);
        let has_digit = |word: &str| word.contains(|it: char| it.is_ascii_digit());
        let words: Vec<&str> = words
            .map(|it| if has_digit(it) { "N" } else { it })
            .collect();
        let kind = format!("{part}: {}", words.join(" "));
        self.0.entry(kind).or_default().push(repeat);
    }

    /// Adds the failures in the output of a tool that has failed. If it reports none in the form of
    /// [`AGAIN`], its last line is the description, and `command` repeats it.
    pub(super) fn add_from_output(&mut self, part: &str, output: &str, command: &str) {
        let (mut description, mut has_report) = (String::new(), false);
        for line in output.lines() {
            if let Some(repeat) = line.trim_start().strip_prefix(AGAIN) {
                self.add(part, &description, repeat.to_owned());
                has_report = true;
            } else if let Some(text) = after_seed(line) {
                text.clone_into(&mut description);
            } else {
                description.extend([" ", line]);
            }
        }
        if !has_report {
            let line = last_line(output);
            self.add(part, after_seed(line).unwrap_or(line), command.to_owned());
        }
    }

    pub(super) fn report(&self) -> String {
        let count: usize = self.0.values().map(Vec::len).sum();
        let mut text = format!("failures: {count}; kinds: {}\n", self.0.len());
        for (kind, commands) in &self.0 {
            text.push_str(&format!("\n{kind}\n"));
            text.extend(commands.iter().map(|it| format!("  {it}\n")));
        }
        text
    }
}

/// The text after `seed N: `.
fn after_seed(line: &str) -> Option<&str> {
    let (seed, text) = line.split_once("seed ")?.1.split_once(": ")?;
    seed.parse::<u64>().is_ok().then_some(text)
}

pub(super) fn last_line(output: &str) -> &str {
    output.trim_end().lines().next_back().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failures_that_only_differ_in_numbers_are_of_one_kind() {
        let output = "seeds from 5\n\
            seed 5: store: server 2 trusts 17 entries\n  again: sim 5\n  Options\n\
            seed 6: no panic: left\n right\n  again: sim 6\n\
            seed 9: store: server 3 trusts 0x2f entries\n  again: sim 9\n";
        let mut findings = Findings::default();
        findings.add_from_output("sim", output, "all");
        assert_eq!(
            findings.report(),
            "failures: 3; kinds: 2\n\n\
             sim: no panic: left right\n  sim 6\n\n\
             sim: store: server N trusts N entries\n  sim 5\n  sim 9\n"
        );
    }

    #[test]
    fn a_tool_that_stops_at_its_first_failure_is_repeated_as_a_whole() {
        let mut findings = Findings::default();
        let output = "a log\ne2e: chaos --seed 7: a write is lost\n";
        findings.add_from_output("chaos", output, "chaos --seed 7");
        assert!(
            findings
                .report()
                .ends_with("chaos: a write is lost\n  chaos --seed 7\n")
        );
    }
}
