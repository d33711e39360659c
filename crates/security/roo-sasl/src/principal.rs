//! Maps Kerberos principals, such as `bob/host1@EXAMPLE.COM`, to user names, by the rules that
//! Hadoop calls `auth_to_local`:
//!
//! ```text
//! RULE:[2:$1@$0](.*@EXAMPLE.COM)s/@.*// DEFAULT
//! ```
//!
//! This rule applies to principals with 2 components, and formats them as `$1@$0`, where `$0` is
//! the realm and `$1` the first component. If the whole result matches the regular expression in
//! parentheses, the `sed`-style substitution is applied. `DEFAULT` takes the first component if the
//! realm is the server's own.

use fancy_regex::{Captures, Regex};
use thiserror::Error;

/// Why rules can't be used.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[error("invalid rule {rule:?}: {problem}")]
pub struct RuleError {
    /// The text of the rules, from the invalid one to the end.
    pub rule: String,
    /// What is wrong.
    pub problem: String,
}

/// How principals become names.
#[derive(Clone, Debug, Default)]
pub struct NameRules {
    /// The rules, in the order in which they are tried.
    pub rules: Vec<Rule>,
    /// The server's own realm, or an empty text.
    pub realm: String,
    /// Whether the host, the principal's second component, is left out of the user name.
    pub removes_host: bool,
    /// Whether the realm is left out of the user name.
    pub removes_realm: bool,
}

/// One rule.
#[derive(Clone, Debug)]
pub enum Rule {
    /// The first component, for principals of the server's own realm.
    Default,
    /// A rule with a pattern.
    Pattern(Box<Pattern>),
}

/// The parts of a rule with a pattern.
#[derive(Clone, Debug)]
pub struct Pattern {
    components: usize,
    format: Vec<Part>,
    condition: Option<Regex>,
    replacement: Option<Replacement>,
}

#[derive(Clone, Debug)]
struct Replacement {
    from: Regex,
    to: Vec<Part>,
    is_global: bool,
}

/// A piece of a text with references such as `$1`.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Part {
    Text(String),
    Reference(usize),
}

/// Parses rules, which may be separated by spaces.
///
/// # Errors
/// When a rule is invalid.
pub fn parse_rules(text: &str) -> Result<Vec<Rule>, RuleError> {
    let mut rest = text.trim();
    let mut rules = Vec::new();
    while !rest.is_empty() {
        let parsed = match rest.strip_prefix("DEFAULT") {
            Some(after) => Ok((Rule::Default, after)),
            None => parse_pattern(rest).map(|(rule, rest)| (Rule::Pattern(Box::new(rule)), rest)),
        };
        let (rule, after) = parsed.map_err(|problem| RuleError {
            rule: rest.to_owned(),
            problem,
        })?;
        rules.push(rule);
        rest = after.trim_start();
    }
    Ok(rules)
}

fn parse_pattern(text: &str) -> Result<(Pattern, &str), String> {
    let syntax_error = "expected DEFAULT or RULE:[N:FORMAT](PATTERN)s/FROM/TO/";
    let rest = text.strip_prefix("RULE:[").ok_or(syntax_error)?;
    let (components, rest) = rest.split_once(':').ok_or(syntax_error)?;
    let components = components
        .parse()
        .map_err(|_| format!("{components:?} isn't a number of components"))?;
    let (format, mut rest) = rest.split_once(']').ok_or(syntax_error)?;
    let format = parts(format, components)?;
    let mut condition = None;
    if let Some(after) = rest.strip_prefix('(') {
        let (pattern, after) = after.split_once(')').ok_or("the bracket isn't closed")?;
        condition = Some(regex(&format!("^(?:{pattern})$"))?);
        rest = after;
    }
    let mut replacement = None;
    if let Some(after) = rest.strip_prefix("s/") {
        let mut pieces = after.splitn(3, '/');
        let (Some(from), Some(to), Some(after)) = (pieces.next(), pieces.next(), pieces.next())
        else {
            return Err("the replacement needs three slashes".into());
        };
        let is_global = after.starts_with('g');
        let from = regex(from)?;
        let to = parts(to, from.captures_len() - 1)?;
        replacement = Some(Replacement {
            from,
            to,
            is_global,
        });
        rest = after.trim_prefix('g');
    }
    let pattern = Pattern {
        components,
        format,
        condition,
        replacement,
    };
    Ok((pattern, rest))
}

fn regex(pattern: &str) -> Result<Regex, String> {
    Regex::new(pattern).map_err(|error| format!("unsupported pattern: {error}"))
}

/// Splits a template into literal text and references such as `$1`. The highest allowed reference
/// is `last`.
fn parts(text: &str, last: usize) -> Result<Vec<Part>, String> {
    let mut pieces = text.split('$');
    let mut parts = vec![Part::Text(pieces.next().unwrap_or_default().to_owned())];
    for piece in pieces {
        let digits = piece.chars().take_while(char::is_ascii_digit).count();
        let (number, text) = piece.split_at(digits);
        let number = number.parse().ok().filter(|number| *number <= last);
        let number = number.ok_or_else(|| format!("\"${piece}\" must begin with $0 to ${last}"))?;
        parts.push(Part::Reference(number));
        parts.push(Part::Text(text.to_owned()));
    }
    Ok(parts)
}

fn expand_template<'v>(parts: &'v [Part], value: impl Fn(usize) -> &'v str) -> String {
    let text = parts.iter().map(|part| match part {
        Part::Text(text) => text.as_str(),
        Part::Reference(number) => value(*number),
    });
    text.collect()
}

impl Pattern {
    fn apply(&self, realm: &str, components: &[&str]) -> Option<String> {
        if components.len() != self.components {
            return None;
        }
        let value = |number: usize| match number {
            0 => realm,
            _ => components.get(number - 1).copied().unwrap_or_default(),
        };
        let text: String = expand_template(&self.format, value);
        // If a pattern takes too long, no later rule may apply instead. A result with `@` keeps the principal.
        let unchanged = || Some("@".to_owned());
        match self
            .condition
            .as_ref()
            .map(|it| it.is_match(&text).map_err(drop))
        {
            Some(Ok(false)) => return None,
            Some(Err(())) => return unchanged(),
            None | Some(Ok(true)) => {}
        }
        let Some(replacement) = &self.replacement else {
            return Some(text);
        };
        let substitute = |found: &Captures<'_, str>| {
            let part = |part: &Part| match part {
                Part::Text(text) => text.clone(),
                Part::Reference(number) => {
                    let group = found.get(*number);
                    group.map_or_else(String::new, |group| group.as_str().to_owned())
                }
            };
            replacement.to.iter().map(part).collect::<String>()
        };
        let max_replacements = usize::from(!replacement.is_global);
        replacement
            .from
            .try_replacen(&text, max_replacements, substitute)
            .map_or_else(|_| unchanged(), |it| Some(it.into_owned()))
    }
}

impl NameRules {
    /// The name of the user with this principal. Where no rule applies, it's the whole principal,
    /// so that users of other realms are never taken for users of this one.
    #[must_use]
    pub fn name(&self, principal: &str) -> String {
        let Some((name, realm)) = principal.split_once('@') else {
            return principal.to_owned();
        };
        let components: Vec<&str> = name.split('/').collect();
        let (first, host) = match components.as_slice() {
            [first] => (*first, None),
            [first, host] => (*first, Some(*host)),
            _ => return principal.to_owned(),
        };
        let apply = |rule: &Rule| match rule {
            Rule::Default => (self.realm == realm).then(|| first.to_owned()),
            Rule::Pattern(pattern) => pattern.apply(realm, &components),
        };
        let short = self.rules.iter().find_map(apply);
        let Some(mut name) = short.filter(|name| !name.contains(['/', '@'])) else {
            return principal.to_owned();
        };
        if let Some(host) = host.filter(|_| !self.removes_host) {
            name.push('/');
            name.push_str(host);
        }
        if !self.removes_realm {
            name.push('@');
            name.push_str(realm);
        }
        name
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn name(rules: &str, removes: &str, principal: &str) -> String {
        let rules = NameRules {
            rules: parse_rules(rules).unwrap(),
            realm: "EXAMPLE.COM".into(),
            removes_host: removes.contains("host"),
            removes_realm: removes.contains("realm"),
        };
        rules.name(principal)
    }

    #[test]
    fn parts_of_a_principal_can_be_removed() {
        let bob = "bob/host1.example.com@EXAMPLE.COM";
        assert_eq!(name("DEFAULT", "", bob), bob);
        assert_eq!(name("DEFAULT", "realm", bob), "bob/host1.example.com");
        assert_eq!(name("DEFAULT", "host", bob), "bob@EXAMPLE.COM");
        assert_eq!(name("DEFAULT", "host realm", bob), "bob");
    }

    #[test]
    fn rules_change_the_first_component() {
        let look_ahead = |principal| name("RULE:[1:$1]s/^(?!zk).*$/db/", "realm", principal);
        assert_eq!(["zk1@X", "bob@X"].map(look_ahead), ["zk1", "db"]);
        let rules = "RULE:[2:$1](bob)s/.*/robert/ DEFAULT";
        let robert = name(rules, "", "bob/host1.example.com@EXAMPLE.COM");
        assert_eq!(robert, "robert/host1.example.com@EXAMPLE.COM");
        assert_eq!(name(rules, "", "bob@EXAMPLE.COM"), "bob@EXAMPLE.COM");
        assert_eq!(
            name(rules, "", "bobby/h@EXAMPLE.COM"),
            "bobby/h@EXAMPLE.COM"
        );
        let rules = "RULE:[1:$1@$0](.*@OTHER.ORG)s/([a-z]+)@.*/x$1/RULE:[1:$1]s/o/0/g";
        assert_eq!(name(rules, "realm", "bob@OTHER.ORG"), "xbob");
        assert_eq!(name(rules, "realm", "foo@EXAMPLE.COM"), "f00");
    }

    #[test]
    fn strangers_keep_their_realm() {
        let mallory = "bob@OTHER.ORG";
        assert_eq!(name("DEFAULT", "host realm", mallory), mallory);
        // A name with a realm inside could be anybody's.
        assert_eq!(name("RULE:[1:$1@$0]", "host realm", mallory), mallory);
        assert_eq!(
            name("DEFAULT", "realm", "a/b/c@EXAMPLE.COM"),
            "a/b/c@EXAMPLE.COM"
        );
        assert_eq!(name("DEFAULT", "realm", "bob"), "bob");
    }

    #[test]
    fn invalid_rules_are_refused() {
        for rule in [
            "RULE",
            "RULE:[x:$1]",
            "RULE:[1:$2]",
            "RULE:[1:$]",
            "RULE:[1:$1](a",
            "RULE:[1:$1](a(?=b)",
            "RULE:[1:$1]s/a/b",
            "RULE:[1:$1]s/a/$1/",
            "DEFAULT none",
        ] {
            assert!(parse_rules(rule).is_err(), "{rule}");
        }
    }
}
