//! Parses the options of a command like zkCli, which uses Apache Commons CLI: options may be
//! anywhere, short ones can be combined, `-v=3` is the same as `-v 3`, and `-members` is a single
//! option, not a group of letters. Unlike zkCli, this also accepts `--long` names.

use roo_command::failure::{Failure, Result};

use super::suggest::nearest;
use super::table::{OptionSpec, Spec};

/// The parsed arguments of a command.
#[derive(Debug)]
pub(super) struct ParsedArguments {
    /// The command.
    pub spec: &'static Spec,
    options: Vec<(&'static str, Option<String>)>,
    /// The arguments that aren't options, without the command's name.
    pub positionals: Vec<String>,
}

impl ParsedArguments {
    /// Whether an option was given.
    pub(super) fn has(&self, name: &str) -> bool {
        self.options.iter().any(|(given, _)| *given == name)
    }

    /// The value of an option, the first one if there are several.
    pub(super) fn value(&self, name: &str) -> Option<&str> {
        let found = self.options.iter().find(|(given, _)| *given == name);
        found.and_then(|(_, value)| value.as_deref())
    }

    /// An option that was given several times, with different values.
    pub(super) fn repeated(&self) -> Option<&'static str> {
        let mut options = self.options.iter();
        let found = options.find(|(name, value)| value.as_deref() != self.value(name));
        found.map(|(name, _)| *name)
    }

    /// Adds an option as if the user had given it.
    pub(super) fn add(&mut self, name: &'static str) {
        self.options.push((name, None));
    }

    /// An argument by its position after the command's name.
    pub(super) fn positional(&self, index: usize) -> Option<&str> {
        self.positionals.get(index).map(String::as_str)
    }

    /// The first argument, which is the path.
    pub(super) fn path(&self) -> Result<&str> {
        self.positional(0)
            .ok_or_else(|| self.usage("no path given"))
    }

    /// A usage error, with our message or zkCli's usage text.
    pub(super) fn usage(&self, why: &str) -> Failure {
        let Spec { name, syntax, .. } = self.spec;
        let text = format!("{name}: {why}; usage: {name} {syntax}");
        Failure::usage(text).with_zkcli_message(self.spec.usage())
    }
}

/// Parses the arguments after a command's name.
pub(super) fn read(spec: &'static Spec, words: &[String]) -> Result<ParsedArguments> {
    let mut reader = Reader {
        spec,
        parsed: ParsedArguments {
            spec,
            options: Vec::new(),
            positionals: Vec::new(),
        },
        awaiting_value: None,
    };
    let mut rest = words.iter();
    while let Some(word) = rest.next() {
        if word == "--" {
            reader.parsed.positionals.extend(rest.cloned());
            break;
        }
        reader.parse_word(word)?;
    }
    reader.check_no_value_missing()?;
    reader.check_required_option()?;
    Ok(reader.parsed)
}

struct Reader {
    spec: &'static Spec,
    parsed: ParsedArguments,
    /// The option whose value comes next.
    awaiting_value: Option<&'static str>,
}

impl Reader {
    fn parse_word(&mut self, word: &str) -> Result<()> {
        if let Some(name) = self.awaiting_value
            && !self.is_option(word)
        {
            self.awaiting_value = None;
            self.set_value(name, word);
            return Ok(());
        }
        if let Some(long) = word.strip_prefix("--") {
            return self.parse_long(word, long);
        }
        match word.strip_prefix('-') {
            Some(short) if !short.is_empty() => self.parse_short(word, short),
            _ => {
                self.parsed.positionals.push(word.to_owned());
                Ok(())
            }
        }
    }

    /// Whether a word is an option. A negative number is a value.
    fn is_option(&self, word: &str) -> bool {
        let Some(name) = word.strip_prefix('-').filter(|name| !name.is_empty()) else {
            return false;
        };
        if word.parse::<f64>().is_ok() {
            return false;
        }
        if let Some(long) = name.strip_prefix('-') {
            return self
                .spec
                .by_long(long.split('=').next().unwrap_or(long))
                .is_some();
        }
        let name = name.split('=').next().unwrap_or(name);
        let first = name.chars().next().map(String::from).unwrap_or_default();
        self.spec.by_name(name).is_some() || self.spec.by_name(&first).is_some()
    }

    fn parse_long(&mut self, word: &str, long: &str) -> Result<()> {
        let (name, value) = match long.split_once('=') {
            Some((name, value)) => (name, Some(value)),
            None => (long, None),
        };
        let option = self
            .spec
            .by_long(name)
            .ok_or_else(|| self.unrecognised(word))?;
        self.add_option(option.name, option.value.is_some())?;
        match value {
            Some(value) if option.value.is_some() => {
                self.awaiting_value = None;
                self.set_value(option.name, value);
                Ok(())
            }
            Some(_) => Err(self.unrecognised(word)),
            None => Ok(()),
        }
    }

    fn parse_short(&mut self, word: &str, short: &str) -> Result<()> {
        if let Some(option) = self.spec.by_name(short) {
            return self.add_option(option.name, option.value.is_some());
        }
        if let Some((name, value)) = short.split_once('=') {
            let option = self.spec.by_name(name);
            let option =
                option.filter(|option| name.chars().count() == 1 && option.value.is_some());
            let option = option.ok_or_else(|| self.unrecognised(word))?;
            self.add_option(option.name, true)?;
            self.awaiting_value = None;
            self.set_value(option.name, value);
            return Ok(());
        }
        for (index, letter) in short.char_indices() {
            let name = letter.to_string();
            let option = self
                .spec
                .by_name(&name)
                .ok_or_else(|| self.unrecognised(word))?;
            self.add_option(option.name, option.value.is_some())?;
            let rest = short.get(index + letter.len_utf8()..).unwrap_or_default();
            if option.value.is_some() && !rest.is_empty() {
                self.awaiting_value = None;
                self.set_value(option.name, rest);
                break;
            }
        }
        Ok(())
    }

    fn add_option(&mut self, name: &'static str, wants_value: bool) -> Result<()> {
        self.check_no_value_missing()?;
        let is_exclusive = |name: &str| {
            self.spec
                .by_name(name)
                .is_some_and(|option| option.is_exclusive)
        };
        let mut others = self.parsed.options.iter().map(|(other, _)| *other);
        if is_exclusive(name)
            && let Some(earlier) = others.find(|other| *other != name && is_exclusive(other))
        {
            return Err(self.usage_error(
                &format!("use either -{earlier} or -{name}, not both"),
                &format!(
                    "AlreadySelectedException: The option '{name}' was specified but an option \
                     from this group has already been selected: '{earlier}'"
                ),
            ));
        }
        self.parsed.options.push((name, None));
        if wants_value {
            self.awaiting_value = Some(name);
        }
        Ok(())
    }

    fn set_value(&mut self, name: &'static str, value: &str) {
        if let Some((_, slot)) = self
            .parsed
            .options
            .iter_mut()
            .rev()
            .find(|(given, _)| *given == name)
        {
            *slot = Some(value.to_owned());
        }
    }

    fn check_no_value_missing(&self) -> Result<()> {
        match self.awaiting_value {
            None => Ok(()),
            Some(name) => Err(self.usage_error(
                &format!("-{name} needs a value"),
                &format!("MissingArgumentException: Missing argument for option: {name}"),
            )),
        }
    }

    fn check_required_option(&self) -> Result<()> {
        let is_exclusive = |name: &str| {
            self.spec
                .by_name(name)
                .is_some_and(|option| option.is_exclusive)
        };
        if !self.spec.requires_exclusive_option
            || self
                .parsed
                .options
                .iter()
                .any(|(name, _)| is_exclusive(name))
        {
            return Ok(());
        }
        let list = |text: fn(&OptionSpec) -> String| {
            let options = self
                .spec
                .options
                .iter()
                .filter(|option| option.is_exclusive);
            options.map(text).collect::<Vec<_>>().join(", ")
        };
        let zkcli = list(|option| format!("-{} {}", option.name, option.zkcli));
        let names = list(|option| format!("-{}", option.name));
        Err(self.usage_error(
            &format!("one of the options {names} is required"),
            &format!("MissingOptionException: Missing required option: [{zkcli}]"),
        ))
    }

    fn unrecognised(&self, word: &str) -> Failure {
        let name = word.trim_start_matches('-');
        let name = name.split('=').next().unwrap_or(name);
        let known = self.spec.options.iter().map(|option| option.long);
        let advice = match nearest(name, known) {
            Some(suggestion) if name.len() > 1 => format!("did you mean --{suggestion}?"),
            _ => format!("see {} --help", self.spec.name),
        };
        self.usage_error(
            &format!("unknown option {word}; {advice}"),
            &format!("UnrecognizedOptionException: Unrecognized option: {word}"),
        )
    }

    /// A usage error, with our message and the exception that zkCli prints.
    fn usage_error(&self, text: &str, exception: &str) -> Failure {
        Failure::usage(format!("{}: {text}", self.spec.name))
            .with_zkcli_message(format!("org.apache.commons.cli.{exception}"))
    }
}

#[cfg(test)]
mod tests {
    use super::super::table;
    use super::*;

    fn read_line(line: &str) -> Result<ParsedArguments> {
        let words = super::super::line::words(line);
        let (name, rest) = words.split_first().unwrap();
        read(table::find(name).unwrap(), rest)
    }

    #[test]
    fn options_can_be_anywhere_and_combined() {
        let given = read_line("set /e -sv 1 y").unwrap();
        assert_eq!(given.positionals, ["/e", "y"]);
        assert!(given.has("s"));
        assert_eq!(given.value("v"), Some("1"));
        assert_eq!(read_line("set -v=0 /e x").unwrap().value("v"), Some("0"));
        assert_eq!(read_line("set -v3 /e x").unwrap().value("v"), Some("3"));
        let given = read_line("ls --recursive --stat /a").unwrap();
        assert!(given.has("R") && given.has("s"));
    }

    #[test]
    fn names_of_several_letters_are_one_option() {
        let given = read_line("reconfig -remove 3 -add server.4=a:1:2;3").unwrap();
        assert_eq!(given.value("remove"), Some("3"));
        assert_eq!(given.value("add"), Some("server.4=a:1:2;3"));
    }

    #[test]
    fn a_negative_number_is_a_value() {
        assert_eq!(read_line("create -t -5 /x").unwrap().value("t"), Some("-5"));
        let given = read_line("delete -- -x").unwrap();
        assert_eq!(given.positionals, ["-x"]);
    }

    #[test]
    fn errors_are_in_plain_words() {
        let cases = [
            ("get -q /z", "get: unknown option -q; see get --help"),
            (
                "ls --recursiv /z",
                "ls: unknown option --recursiv; did you mean --recursive?",
            ),
            ("set /z d -v", "set: -v needs a value"),
            (
                "setquota -n 5 -b 5 /z",
                "setquota: use either -n or -b, not both",
            ),
            (
                "setquota /z",
                "setquota: one of the options -n, -b, -N, -B is required",
            ),
        ];
        for (line, expected) in cases {
            assert_eq!(read_line(line).unwrap_err().text, expected);
        }
    }

    #[test]
    fn errors_for_scripts_are_worded_as_by_zkcli() {
        let cases = [
            (
                "get -q /z",
                "UnrecognizedOptionException: Unrecognized option: -q",
            ),
            (
                "get -sq /z",
                "UnrecognizedOptionException: Unrecognized option: -sq",
            ),
            (
                "get --nope /e",
                "UnrecognizedOptionException: Unrecognized option: --nope",
            ),
            (
                "set /z d -v",
                "MissingArgumentException: Missing argument for option: v",
            ),
            (
                "setquota -n 5 -b 5 /z",
                "AlreadySelectedException: The option 'b' was specified but an option from this \
                 group has already been selected: 'n'",
            ),
            (
                "setquota /z",
                "MissingOptionException: Missing required option: [-n num soft quota, \
                 -b bytes soft quota, -N num hard quota, -B bytes hard quota]",
            ),
        ];
        for (line, expected) in cases {
            let error = read_line(line).unwrap_err();
            let expected = format!("org.apache.commons.cli.{expected}");
            assert_eq!(error.zkcli_message(), expected, "{line}");
        }
    }
}
