//! Finds Java flags and keys of a client's file that were meant to turn on TLS or a login. Ignoring
//! one would send data in plain text, or create nodes that nobody owns.

use std::collections::BTreeSet;

use super::{Failure, JAAS, JAVA_PREFIX};

/// The properties without which a connection is less protected.
const PROPERTIES: [&str; 7] = [
    "zookeeper.client.secure",
    "zookeeper.ssl.keyStore.location",
    "zookeeper.ssl.client.keyStore.location",
    "zookeeper.ssl.trustStore.location",
    "zookeeper.ssl.crl",
    "zookeeper.sasl.clientconfig",
    JAAS,
];

/// The same for our own keys, which only a file can have.
const KEYS: [&str; 6] = ["tls", "ca", "cert", "user", "kerberos", "auth"];

/// The mistakes in all sources of settings. One is harmless if its key is also set correctly.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Mistakes {
    /// Each intended key, with the error about it.
    found: Vec<(&'static str, String)>,
    excused: BTreeSet<String>,
}

impl Mistakes {
    /// Notes that a key is set.
    pub(super) fn excuse(&mut self, key: &str, value: &str) {
        if !value.is_empty() {
            self.excused.insert(key.to_owned());
        }
    }

    /// Looks for a pasted dash, a missing or surplus blank, and a misspelled name.
    pub(super) fn find_in_flags(&mut self, variable: &str, words: &[String]) {
        for (at, word) in words.iter().enumerate() {
            let is_cut_off = words.get(at + 1).is_some_and(|it| !it.starts_with('-'));
            for flag in possible_flags(word) {
                let (name, value) = flag.split_once('=').unwrap_or((flag, ""));
                let Some(key) = intended(name, value, &PROPERTIES) else {
                    continue;
                };
                if !word.starts_with(&format!("-D{key}=")) || (value.is_empty() && is_cut_off) {
                    let problem = format!(
                        "{variable}: the flag for {key} is mistyped, and the connection would lack \
                         that protection; type it again as -D{key}=VALUE, after an ordinary space"
                    );
                    self.found.push((key, problem));
                }
            }
        }
    }

    /// Looks at an unknown key of a file, and returns whether it is such a mistake.
    pub(super) fn find_in_file(&mut self, origin: &str, name: &str, value: &str) -> bool {
        let key = intended(name, value, &PROPERTIES).or_else(|| intended(name, value, &KEYS));
        if let Some(key) = key {
            let problem = format!(
                "{origin}: {name} is unknown, and the connection would lack that protection; did \
                 you mean {key}?"
            );
            self.found.push((key, problem));
        }
        key.is_some()
    }

    pub(super) fn check(&self) -> Result<(), Failure> {
        let mut found = self.found.iter();
        let first = found.find(|(key, _)| !self.excused.contains(*key));
        first.map_or(Ok(()), |(_, problem)| Err(Failure::usage(problem.clone())))
    }
}

/// A word, and its parts from each further `-D` on, whatever kind of dash that has.
fn possible_flags(word: &str) -> impl Iterator<Item = &str> {
    let inner = word.match_indices('D').filter_map(|(at, _)| {
        let (before, flag) = word.split_at(at);
        before
            .ends_with(|c: char| c == '-' || !c.is_ascii())
            .then_some(flag)
    });
    [word].into_iter().chain(inner)
}

/// The one of `keys` that `name` resembles, with or without a `-D` and the prefix `zookeeper.`.
fn intended(name: &str, value: &str, keys: &[&'static str]) -> Option<&'static str> {
    let name = name.trim_start_matches(|c: char| !c.is_ascii_alphanumeric());
    let name = name.to_ascii_lowercase();
    let name = name.trim_prefix('d');
    let resembles = |key: &str| {
        let typos = strsim::damerau_levenshtein(name, &key.to_ascii_lowercase());
        // A short property such as `ssl.crl` resembles those of other programs.
        let letters_per_typo = if key.contains('.') { 8 } else { 3 };
        typos <= (key.len() / letters_per_typo).min(2)
    };
    let mut keys = keys.iter().copied();
    keys.find(|key| resembles(key) || resembles(key.trim_prefix(JAVA_PREFIX)))
        .filter(|_| !value.eq_ignore_ascii_case("false"))
}
