//! Tags that tell `roo ensemble up` what each line of a server's output is. Only a server with
//! `--tag-lines` writes them, and only for lines that need no attention.
//!
//! The tag of an event is its id.

/// A line of the banner.
pub const BANNER: &str = "banner";
/// The line of the banner that ends with the console's address.
pub const CONSOLE: &str = "banner.console";
/// Any other line of the log at the level `info`.
pub const INFO: &str = "info";

/// What a tag begins with. Lines of the log begin with their time, so a client can't forge it.
const MARK: &str = "@@";

/// Puts a tag in front of each line of a text.
#[must_use]
pub fn add(tag: &str, text: &str) -> String {
    let lines = Vec::from_iter(text.lines().map(|line| format!("{MARK}{tag} {line}\n")));
    lines.concat()
}

/// Separates a line from its tag, if it has one.
#[must_use]
pub fn split(line: &str) -> (Option<&str>, &str) {
    let parts = line.strip_prefix(MARK).and_then(|it| it.split_once(' '));
    parts.map_or((None, line), |(tag, rest)| (Some(tag), rest))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::terminal::escape_multiline;

    #[test]
    fn tags_survive_printing() {
        let tagged = add(BANNER, "a\n  b c\n") + "d e";
        let printed = escape_multiline(&tagged);
        let expected = [(Some(BANNER), "a"), (Some(BANNER), "  b c"), (None, "d e")];
        assert_eq!(Vec::from_iter(printed.lines().map(split)), expected);
    }
}
