//! Evaluates shell scripts that set variables, such as `java.env`, without running anything
//! (ADR 0039).
//!
//! Where a value depends on a command, it contains [`UNKNOWN`]. The caller decides whether that
//! matters. Syntax whose effect on variables can't be determined is an error.

mod syntax;

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

use super::ConfigError;
use syntax::{Command, Modifier, Part, Word, is_name_char, literal};

/// Stands for text that only a real shell would know. No variable can contain this character.
pub(super) const UNKNOWN: char = '\0';
/// Unknown text that may contain any Java flags.
const UNKNOWN_FLAGS: &str = " \0 ";
/// Unknown options that only matter to a JVM.
const UNKNOWN_OPTIONS: &str = "-X\0";

/// How many bytes all files and expansions may have together.
const BYTES_MAX: usize = 4 << 20;
/// How deeply files may include others.
const INCLUDES_MAX: usize = 8;

/// The names, or name prefixes, of variables that bash or Apache's scripts set to unknown values.
const PRESET_PREFIXES: [&str; 12] = [
    "BASH",
    "EUID",
    "HOSTNAME",
    "HOSTTYPE",
    "MACHTYPE",
    "OSTYPE",
    "PPID",
    "PWD",
    "RANDOM",
    "UID",
    "ZOOBIN",
    "ZOOKEEPER_PREFIX",
];
/// Variables that bash sets, and that are matched exactly because their names are too common as
/// prefixes.
const PRESET_NAMES: [&str; 14] = [
    "_",
    "EPOCHREALTIME",
    "EPOCHSECONDS",
    "GROUPS",
    "IFS",
    "LINENO",
    "OPTIND",
    "PATH",
    "SECONDS",
    "SHELL",
    "SHELLOPTS",
    "SHLVL",
    "SRANDOM",
    "TERM",
];
/// Built-in commands that can change variables, or the meaning of other commands or of paths.
const UNSUPPORTED: [&str; 18] = [
    "alias",
    "builtin",
    "cd",
    "declare",
    "eval",
    "exec",
    "exit",
    "getopts",
    "let",
    "local",
    "mapfile",
    "pushd",
    "read",
    "readarray",
    "readonly",
    "time",
    "trap",
    "typeset",
];

/// What to do about a file that can't be evaluated.
pub(super) const ADVICE: &str = "write the flags literally, or start the server with RooKeeper's \
                                 zkServer.sh, which runs this file with bash";

/// A word, and the file and line or the variable that it comes from.
pub(super) type WordWithOrigin = (String, String);

/// The state of a shell.
#[derive(Clone, Debug)]
pub(super) struct Shell {
    variables: BTreeMap<String, Variable>,
    /// The words of commands that a real shell would have run.
    pub(super) arguments: Vec<WordWithOrigin>,
    /// Whether the file starts the server itself, instead of being included by Apache's scripts.
    pub(super) is_start_script: bool,
    /// A callback that returns whether the given words are all options that only matter to a JVM.
    are_jvm_options: fn(&[&str]) -> bool,
    /// Names that were exported before they had a value.
    exported: BTreeSet<String>,
    exports_all: bool,
    execution_count: ExecutionCount,
    has_returned: bool,
    file: String,
    line: usize,
    include_depth: usize,
    processed_bytes: usize,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Variable {
    pub(super) value: String,
    pub(super) is_exported: bool,
    /// For each word of the value, the file and line that added it. Words from the environment have
    /// no entry.
    pub(super) origins: BTreeMap<String, String>,
}

/// How often a real shell would run the current command.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum ExecutionCount {
    Once,
    AtMostOnce,
    AnyNumber,
}

/// Whether a command succeeds, if that is known.
type Status = Option<bool>;
type EvalResult<T> = Result<T, ConfigError>;

impl Shell {
    pub(super) fn new(are_jvm_options: fn(&[&str]) -> bool) -> Self {
        Self {
            variables: BTreeMap::new(),
            arguments: Vec::new(),
            is_start_script: false,
            are_jvm_options,
            exported: BTreeSet::new(),
            exports_all: false,
            execution_count: ExecutionCount::Once,
            has_returned: false,
            file: String::new(),
            line: 0,
            include_depth: 0,
            processed_bytes: 0,
        }
    }

    /// Adds a variable of the environment.
    pub(super) fn inherit(&mut self, name: &str, value: String) {
        let variable = Variable {
            value,
            is_exported: true,
            origins: BTreeMap::new(),
        };
        self.variables.insert(name.to_owned(), variable);
    }

    pub(super) const fn variables(&self) -> &BTreeMap<String, Variable> {
        &self.variables
    }

    /// Evaluates a file as the command `source` does.
    pub(super) fn source(&mut self, path: &Path) -> EvalResult<()> {
        let name = path.display().to_string();
        let text = read(path)
            .map_err(|error| ConfigError::at(&name, format!("cannot read this file: {error}")))?;
        self.evaluate(name, &text)
    }

    /// Evaluates the text of the file with this name.
    pub(super) fn evaluate(&mut self, name: String, text: &str) -> EvalResult<()> {
        if self.include_depth == INCLUDES_MAX {
            return self.fail("deeply nested includes");
        }
        let outer = (std::mem::replace(&mut self.file, name), self.line);
        self.line = 1;
        self.charge_bytes(text.len())?;
        let script = syntax::parse(text).or_else(|(line, what)| {
            self.line = line;
            self.fail(&what)
        })?;
        self.include_depth += 1;
        let status = self.run(&script);
        self.include_depth -= 1;
        self.has_returned = false;
        (self.file, self.line) = outer;
        status.map(drop)
    }

    fn origin(&self) -> String {
        format!("{}:{}", self.file, self.line)
    }

    fn fail<T>(&self, what: &str) -> EvalResult<T> {
        let problem = format!("cannot evaluate {what}, so the Java flags are unknown; {ADVICE}");
        Err(ConfigError::at(self.origin(), problem))
    }

    /// Counts `bytes` towards [`BYTES_MAX`], and fails if that is exceeded.
    fn charge_bytes(&mut self, bytes: usize) -> EvalResult<()> {
        self.processed_bytes += bytes;
        if self.processed_bytes > BYTES_MAX {
            return self.fail("more than 4 MiB of text");
        }
        Ok(())
    }

    fn run(&mut self, command: &Command) -> EvalResult<Status> {
        if self.has_returned {
            return Ok(None);
        }
        match command {
            Command::Status(status) => Ok(Some(*status)),
            Command::Simple { line, words } => {
                self.line = *line;
                self.run_simple_command(words)
            }
            Command::Redirected(inner) if self.is_start_script => self.run(inner).map(|_| None),
            Command::Redirected(inner) => self
                .with_execution_count(ExecutionCount::AtMostOnce, |shell| {
                    shell.run(inner).map(|_| None)
                }),
            Command::List(commands) => {
                let mut commands = commands.iter();
                commands.try_fold(Some(true), |_, command| self.run(command))
            }
            Command::If(parts) => {
                let [condition, then, otherwise] = &**parts;
                match self.run(condition)? {
                    Some(true) if self.execution_count != ExecutionCount::AnyNumber => {
                        self.run(then)
                    }
                    Some(false) if self.execution_count != ExecutionCount::AnyNumber => {
                        self.run(otherwise)
                    }
                    _ => self.with_execution_count(ExecutionCount::AtMostOnce, |shell| {
                        let (then, otherwise) = (shell.run(then)?, shell.run(otherwise)?);
                        Ok(then.filter(|_| then == otherwise))
                    }),
                }
            }
            Command::For(name, body) => {
                self.with_execution_count(ExecutionCount::AnyNumber, |shell| {
                    shell.assign(name, String::new())?;
                    shell.run(body).map(|_| None)
                })
            }
            // A start script may run the server in the background, or with a pipe.
            Command::Subshell(inner) if self.is_start_script => self.run(inner).map(|_| None),
            Command::Subshell(_) => Ok(None),
        }
    }

    fn with_execution_count(
        &mut self,
        count: ExecutionCount,
        run: impl FnOnce(&mut Self) -> EvalResult<Status>,
    ) -> EvalResult<Status> {
        let outer = self.execution_count;
        self.execution_count = outer.max(count);
        let status = run(self);
        self.execution_count = outer;
        status
    }

    fn run_simple_command(&mut self, words: &[Word]) -> EvalResult<Status> {
        let count = words.iter().map_while(|word| assignment(word)).count();
        let (assignments, words) = words.split_at(count);
        let name = words.first().and_then(|word| literal(word));
        // Like assignments, `export` and `[[` don't split their arguments into words.
        let (is_export, is_extended) = (name == Some("export"), name == Some("[["));
        let mut fields = Vec::new();
        for word in words {
            if is_export && assignment(word).is_some() {
                fields.push(self.text(word)?);
            } else {
                fields.extend(self.fields(word, !is_extended)?);
            }
        }
        // Before a command, assignments only apply to that command.
        if fields.is_empty() || self.is_start_script {
            for word in assignments {
                let text = self.text(word)?;
                self.declare(&text)?;
            }
        } else if count > 0 {
            return self.fail("an assignment before a command (are quotes missing?)");
        }
        let fields: Vec<&str> = fields.iter().map(String::as_str).collect();
        let has_output = |part: &Part| matches!(part, Part::Output(_));
        match fields.split_first() {
            Some((name, arguments)) => self.command(name, arguments),
            None => Ok((!assignments.iter().flatten().any(has_output)).then_some(true)),
        }
    }

    fn command(&mut self, name: &str, arguments: &[&str]) -> EvalResult<Status> {
        let is_certain = self.execution_count == ExecutionCount::Once;
        match (name, arguments) {
            ("false", _) => return Ok(Some(false)),
            ("[", [rest @ .., "]"]) | ("[[", [rest @ .., "]]"]) | ("test", rest) => {
                return Ok(test(rest));
            }
            ("." | "source", [path, ..])
                if !path.contains(UNKNOWN) && self.execution_count != ExecutionCount::AnyNumber =>
            {
                self.source(Path::new(path))?;
                return Ok(None);
            }
            ("export", [option, ..]) if option.starts_with('-') => {
                return self.fail("this use of `export`");
            }
            ("export", _) => arguments.iter().try_for_each(|it| self.export(it))?,
            ("unset", _) => arguments.iter().try_for_each(|it| self.unset(it))?,
            ("set", ["-a"] | ["-o", "allexport"]) if is_certain => self.exports_all = true,
            ("set", ["+a"] | ["+o", "allexport"]) if is_certain => self.exports_all = false,
            ("set", _) if arguments.iter().all(|it| is_harmless_option(it)) => {}
            ("return", _) if is_certain => self.has_returned = true,
            (":" | "true" | "echo", _) => {}
            // If the script ended here, there would be no server whose flags matter.
            ("exit", _) if !is_certain || self.is_start_script => {}
            ("command", ["-v", ..]) => return Ok(None),
            ("." | "source" | "set" | "return" | "command", _) | ("printf", ["-v", ..]) => {
                return self.fail(&format!("this use of `{name}`"));
            }
            _ if UNSUPPORTED.contains(&name) && !self.is_start_script => {
                return self.fail(&format!("`{name}`"));
            }
            // An unknown name could be a built-in command that changes variables, unless it has a
            // slash.
            _ if name.contains(UNKNOWN) && !name.contains('/') && !self.is_start_script => {
                return self.fail("a command whose name is unknown");
            }
            _ => {
                for word in [name].iter().chain(arguments) {
                    self.record_argument(word)?;
                }
                return Ok(None);
            }
        }
        Ok(Some(true))
    }

    fn record_argument(&mut self, word: &str) -> EvalResult<()> {
        let origin = self.origin();
        self.charge_bytes(origin.len())?;
        self.arguments.push((word.to_owned(), origin));
        Ok(())
    }

    /// Evaluates `NAME=VALUE` or `NAME+=VALUE`, and returns the name.
    fn declare<'t>(&mut self, text: &'t str) -> EvalResult<&'t str> {
        let Some((name, value)) = text.split_once('=') else {
            return Ok(text);
        };
        let (name, old) = match name.strip_suffix('+') {
            Some(name) => (name, self.value(name).unwrap_or_default()),
            None => (name, String::new()),
        };
        self.assign(name, old + value)?;
        Ok(name)
    }

    fn export(&mut self, text: &str) -> EvalResult<()> {
        let name = text.split('=').next().unwrap_or_default();
        if name.contains(UNKNOWN) {
            return self.fail("this use of `export`");
        }
        if !is_name(name.trim_end_matches('+')) {
            // A real shell prints an error for an invalid name, and continues.
            return self.record_argument(text);
        }
        let name = self.declare(text)?;
        let is_certain = self.execution_count == ExecutionCount::Once;
        let are_jvm_options = self.are_jvm_options;
        let Some(variable) = self.variables.get_mut(name) else {
            self.exported.insert(name.to_owned());
            return Ok(());
        };
        if !is_certain && !variable.is_exported && name.contains("JAVA_") {
            // Java only sees its own variables if they are exported.
            variable.value = merge("", &variable.value, are_jvm_options);
        }
        variable.is_exported = true;
        Ok(())
    }

    fn unset(&mut self, name: &str) -> EvalResult<()> {
        if name.contains(UNKNOWN) || (name.starts_with('-') && name != "-v") {
            return self.fail("this use of `unset`");
        }
        if self.execution_count != ExecutionCount::Once {
            return self.assign(name, String::new());
        }
        self.variables.remove(name);
        self.exported.remove(name);
        Ok(())
    }

    fn assign(&mut self, name: &str, value: String) -> EvalResult<()> {
        if name == "IFS" {
            return self.fail("a change of IFS");
        }
        let old = self.value(name).unwrap_or_default();
        let value = match self.execution_count {
            ExecutionCount::Once => value,
            ExecutionCount::AtMostOnce => merge(&old, &value, self.are_jvm_options),
            ExecutionCount::AnyNumber => UNKNOWN_FLAGS.to_owned(),
        };
        let mut variable = self.variables.remove(name).unwrap_or_default();
        let origin = self.origin();
        self.charge_bytes(old.len() + value.len())?;
        for word in split(&value) {
            if !variable.origins.contains_key(word) {
                self.charge_bytes(origin.len())?;
                variable.origins.insert(word.to_owned(), origin.clone());
            }
        }
        variable.value = value;
        variable.is_exported |= self.exports_all || self.exported.contains(name);
        self.variables.insert(name.to_owned(), variable);
        Ok(())
    }

    fn value(&self, name: &str) -> Option<String> {
        if let Some(variable) = self.variables.get(name) {
            return Some(variable.value.clone());
        }
        let is_preset =
            PRESET_NAMES.contains(&name) || PRESET_PREFIXES.iter().any(|it| name.starts_with(it));
        is_preset.then(|| UNKNOWN.into())
    }

    /// Expands a word without splitting it.
    fn text(&mut self, word: &[Part]) -> EvalResult<String> {
        Ok(self.pieces(word)?.into_iter().map(|it| it.0).collect())
    }

    /// Expands an argument of a command, and splits it at blanks if `splits` is set. Glob
    /// characters become [`UNKNOWN`].
    fn fields(&mut self, word: &[Part], splits: bool) -> EvalResult<Vec<String>> {
        if let Some(bracket @ ("[" | "[[")) = literal(word) {
            return Ok(vec![bracket.to_owned()]);
        }
        let mut fields = Vec::new();
        let mut field = (!splits).then(String::new);
        for (text, is_quoted) in self.pieces(word)? {
            if is_quoted {
                field.get_or_insert_default().push_str(&text);
                continue;
            }
            for c in text.chars() {
                if splits && is_blank(c) {
                    fields.extend(field.take());
                    continue;
                }
                let field = field.get_or_insert_default();
                // A glob in a `-D` flag matches no file, so it stays literal. In `[[`, which
                // doesn't split, it's still a pattern.
                let is_flag = splits && field.starts_with("-D");
                let is_pattern = "*?[{".contains(c) && !is_flag;
                field.push(if is_pattern { UNKNOWN } else { c });
            }
        }
        fields.extend(field);
        Ok(fields)
    }

    /// Expands a word into pieces of text, and says which are quoted.
    fn pieces(&mut self, word: &[Part]) -> EvalResult<Vec<(String, bool)>> {
        let mut pieces = Vec::new();
        for part in word {
            let piece = match part {
                Part::Text { text, is_quoted } if *is_quoted => (text.clone(), true),
                Part::Text { text, .. } => (without_tilde(text), false),
                Part::Output(source) => (unknown_output(source), true),
                Part::Variable {
                    name,
                    modifier,
                    is_quoted,
                } => {
                    pieces.extend(self.expand(name, modifier, *is_quoted)?);
                    continue;
                }
            };
            pieces.push(piece);
        }
        Ok(pieces)
    }

    fn expand(
        &mut self,
        name: &str,
        modifier: &Modifier,
        is_quoted: bool,
    ) -> EvalResult<Vec<(String, bool)>> {
        let value = self.value(name);
        let is_unset = value.is_none();
        let value = value.unwrap_or_default();
        self.charge_bytes(value.len())?;
        let text = match modifier {
            Modifier::None => value,
            Modifier::Other(source) => unknown_output(&format!("{value} {source}")),
            Modifier::Choice {
                operator,
                has_colon,
                word,
            } => {
                let is_missing = is_unset || (*has_colon && value.is_empty());
                let is_alternative = *operator == '+';
                let kept = if is_alternative { "" } else { &value };
                let text = if value.contains(UNKNOWN) {
                    merge(kept, &self.text(word)?, self.are_jvm_options)
                } else if is_missing == is_alternative {
                    kept.to_owned()
                } else if *operator == '=' {
                    self.text(word)?
                } else {
                    return self.pieces(word);
                };
                if *operator == '=' {
                    self.assign(name, text.clone())?;
                }
                text
            }
        };
        Ok(vec![(text, is_quoted)])
    }
}

/// Reads a script, or enough of it to tell that it's too long.
pub(super) fn read(path: &Path) -> io::Result<String> {
    let mut bytes = Vec::new();
    let mut file = File::open(path)?.take(BYTES_MAX as u64 + 1);
    file.read_to_end(&mut bytes)?;
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

/// Splits a value at blanks, like an unquoted `$NAME`. Quotes within the value are ordinary
/// characters.
pub(super) fn split(value: &str) -> impl Iterator<Item = &str> {
    value.split(is_blank).filter(|word| !word.is_empty())
}

const fn is_blank(c: char) -> bool {
    matches!(c, ' ' | '\t' | '\n')
}

fn is_name(name: &str) -> bool {
    name.starts_with(|c: char| !c.is_ascii_digit()) && name.chars().all(is_name_char)
}

/// The name of the variable, if the word is an assignment.
fn assignment(word: &[Part]) -> Option<&str> {
    let (name, _) = literal(word.get(..1)?)?.split_once('=')?;
    Some(name.strip_suffix('+').unwrap_or(name)).filter(|name| is_name(name))
}

/// Whether an argument of `set` leaves the values of variables as they are.
fn is_harmless_option(option: &str) -> bool {
    let letters = option.strip_prefix(['-', '+']);
    letters.is_some_and(|letters| letters.chars().all(|c| "eouvx".contains(c)))
        || ["errexit", "nounset", "pipefail", "xtrace"].contains(&option)
}

/// Replaces each `~` that may stand for a home directory with [`UNKNOWN`].
fn without_tilde(text: &str) -> String {
    let text = text.replace("=~", "=\0").replace(":~", ":\0");
    match text.strip_prefix('~') {
        Some(rest) => format!("{UNKNOWN}{rest}"),
        None => text,
    }
}

/// Whether the command `source` prints a file that has `-D` flags.
fn prints_flags(source: &str) -> bool {
    let command = source.split('|').next().unwrap_or_default().trim();
    let files = command
        .split_once("cat ")
        .map(|it| it.1)
        .or_else(|| command.strip_prefix('<'));
    split(files.unwrap_or_default()).any(|word| {
        let file = Path::new(word);
        file.is_file() && read(file).is_ok_and(|text| split(&text).any(|it| it.starts_with("-D")))
    })
}

/// The placeholder for the output of the command `source`. If the command or its file contains `-D`, the
/// output may be any flags; otherwise it's assumed to be a part of the surrounding word.
fn unknown_output(source: &str) -> String {
    if source.contains("-D") || prints_flags(source) {
        return UNKNOWN_FLAGS.to_owned();
    }
    UNKNOWN.into()
}

/// Merges two possible values of a variable: keeps their common leading and trailing words, and
/// replaces the rest with a placeholder for unknown text.
fn merge(one: &str, other: &str, are_jvm_options: fn(&[&str]) -> bool) -> String {
    if one == other {
        return one.to_owned();
    }
    let [one, other] = [one, other].map(|it| it.split(is_blank).collect::<Vec<_>>());
    let before = one.iter().zip(&other).take_while(|(a, b)| a == b).count();
    let ends = one[before..].iter().rev().zip(other[before..].iter().rev());
    let after = ends.take_while(|(a, b)| a == b).count();
    let differing = [&one, &other].map(|words| &words[before..words.len() - after]);
    let are_harmless = |words: &&[&str]| {
        let words: Vec<&str> = words.iter().copied().filter(|it| !it.is_empty()).collect();
        are_jvm_options(&words)
    };
    let is_fragment = |words: &&[&str]| words.len() <= 1 && !words.concat().contains("-D");
    let middle = if differing.iter().all(are_harmless) {
        UNKNOWN_OPTIONS
    } else if differing.iter().all(is_fragment) {
        "\0"
    } else {
        UNKNOWN_FLAGS
    };
    let words = [&one[..before], &[middle][..], &one[one.len() - after..]];
    words.concat().join(" ")
}

/// The result of the command `test`.
fn test(arguments: &[&str]) -> Status {
    if arguments.iter().any(|it| it.contains(UNKNOWN)) {
        return None;
    }
    let (is_negated, arguments) = match arguments {
        ["!", rest @ ..] if !matches!(rest, [] | ["=" | "==" | "!=", _]) => (true, rest),
        _ => (false, arguments),
    };
    let is_true = match arguments {
        [] => false,
        [text] | ["-n", text] => !text.is_empty(),
        ["-z", text] => text.is_empty(),
        ["-e", path] => Path::new(path).exists(),
        ["-f", path] => Path::new(path).is_file(),
        ["-d", path] => Path::new(path).is_dir(),
        ["-r", path] if !Path::new(path).exists() => false,
        ["-r", path] if Path::new(path).is_file() => File::open(path).is_ok(),
        [one, "=" | "==", other] => one == other,
        [one, "!=", other] => one != other,
        _ => return None,
    };
    Some(is_true != is_negated)
}

#[cfg(test)]
mod tests;
