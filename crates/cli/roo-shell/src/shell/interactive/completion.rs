//! Completes commands, their options, and paths on the server.

use std::sync::mpsc as blocking;
use std::time::Duration;

use roo_command::terminal::escape;
use roo_proto::path;
use rustyline::completion::{Completer, Pair};
use rustyline::highlight::Highlighter;
use rustyline::hint::Hinter;
use rustyline::validate::Validator;
use rustyline::{Context, Helper};
use tokio::sync::mpsc;

use super::Input;
use crate::shell::{entry, line};

/// Timeout for completing a path.
pub(super) const TIMEOUT: Duration = Duration::from_secs(2);

/// The helper for line editing.
pub(super) struct LineHelper {
    inputs: mpsc::Sender<Input>,
}

impl LineHelper {
    /// Creates a helper that requests nodes' children through this channel.
    pub(super) const fn new(inputs: mpsc::Sender<Input>) -> Self {
        Self { inputs }
    }

    fn children(&self, path: &str) -> Vec<String> {
        let (sender, receiver) = blocking::channel();
        let request = Input::Complete(path.to_owned(), sender);
        if self.inputs.blocking_send(request).is_err() {
            return Vec::new();
        }
        receiver.recv_timeout(TIMEOUT * 2).unwrap_or_default()
    }
}

/// Returns the byte offset of the last word in `text`, and its completions as (replacement, label).
fn candidates(
    text: &str,
    children: impl Fn(&str) -> Vec<String>,
) -> (usize, Vec<(String, String)>) {
    let (start, word, word_index) = line::last_word(text);
    let name = line::words(text).into_iter().next().unwrap_or_default();
    let with_prefix = |known: Vec<String>| {
        let matching = known.into_iter().filter(|known| known.starts_with(&word));
        matching.map(|known| (known.clone(), known)).collect()
    };
    let found = if word_index == 0 || name == "help" {
        let names = entry::overview().into_iter().map(|(name, _)| name);
        let help = (word_index == 0).then(|| "help".to_owned());
        with_prefix(names.chain(help).collect())
    } else if word.starts_with('-') {
        with_prefix(entry::describe(&name).map(options).unwrap_or_default())
    } else if word.starts_with('/') || word_index == 1 {
        let (parent, prefix) = match word.rsplit_once('/') {
            Some(("", prefix)) => ("/", prefix),
            Some((parent, prefix)) => (parent, prefix),
            None => (".", word.as_str()),
        };
        let names = children(parent);
        let matching = names.into_iter().filter(|name| name.starts_with(prefix));
        matching
            .map(|name| {
                (
                    line::quoted(path::join(parent, &name).trim_start_matches("./")),
                    name,
                )
            })
            .collect()
    } else {
        Vec::new()
    };
    (start, found)
}

fn options(command: clap::Command) -> Vec<String> {
    let mut options = Vec::new();
    for arg in command.get_arguments() {
        options.extend(arg.get_short().map(|letter| format!("-{letter}")));
        options.extend(arg.get_long().map(|name| format!("--{name}")));
    }
    options
}

impl Completer for LineHelper {
    type Candidate = Pair;

    fn complete(
        &self,
        line: &str,
        pos: usize,
        _: &Context<'_>,
    ) -> rustyline::Result<(usize, Vec<Pair>)> {
        let text = line.get(..pos).unwrap_or(line);
        let (start, found) = candidates(text, |path| self.children(path));
        let pairs = found.into_iter().map(|(replacement, display)| Pair {
            display: escape(&display).into_owned(),
            replacement,
        });
        Ok((start, pairs.collect()))
    }
}

impl Helper for LineHelper {}
impl Highlighter for LineHelper {}
impl Validator for LineHelper {}
impl Hinter for LineHelper {
    type Hint = String;
}

#[cfg(test)]
mod tests {
    use super::*;

    fn complete(text: &str) -> (usize, Vec<String>) {
        let children = |path: &str| match path {
            "/" => vec![
                "app".to_owned(),
                "apple pie".to_owned(),
                "zookeeper".to_owned(),
            ],
            "/app" => vec!["config".to_owned()],
            _ => Vec::new(),
        };
        let (start, found) = candidates(text, children);
        (start, found.into_iter().map(|(text, _)| text).collect())
    }

    #[test]
    fn commands_options_and_paths_are_completed() {
        assert_eq!(
            complete("getA"),
            (
                0,
                vec!["getAcl".to_owned(), "getAllChildrenNumber".to_owned()]
            )
        );
        let (at, options) = complete("ls -");
        assert_eq!(at, 3);
        assert!(options.contains(&"-R".to_owned()), "{options:?}");
        assert_eq!(
            complete("get /ap"),
            (4, vec!["/app".to_owned(), "\"/apple pie\"".to_owned()])
        );
        assert_eq!(complete("get /app/"), (4, vec!["/app/config".to_owned()]));
        assert_eq!(
            complete("get \"/apple"),
            (4, vec!["\"/apple pie\"".to_owned()])
        );
        assert_eq!(complete("set /app dat"), (9, Vec::new()));
    }
}
