//! Parses JAAS files, in which Java programs configure their credentials:
//!
//! ```text
//! Server {
//!     org.apache.zookeeper.server.auth.DigestLoginModule required
//!     user_bob="secret";
//! };
//! ```
//!
//! The parser accepts the same syntax as Java, so that a file works with both RooKeeper and Apache
//! ZooKeeper. The control flag (`required`) must be valid, but is otherwise ignored: a section
//! usually has a single login module.

mod tokens;

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fmt;

use thiserror::Error;

use crate::users::{Credentials, Users};
use tokens::{Token, Tokens};

/// The module for names and passwords, at servers and clients.
const DIGEST: &str = "org.apache.zookeeper.server.auth.DigestLoginModule";
/// Kafka's modules for names and passwords. Like [`DIGEST`], they only hold options, and Apache's
/// server takes the users of any module that Java can load.
const KAFKA: &[&str] = &[
    "org.apache.kafka.common.security.plain.PlainLoginModule",
    "org.apache.kafka.common.security.scram.ScramLoginModule",
];
/// The modules for Kerberos, of several vendors.
const KERBEROS: &[&str] = &[
    "com.sun.security.auth.module.Krb5LoginModule",
    "com.ibm.security.auth.module.Krb5LoginModule",
];
const FLAGS: &[&str] = &["required", "requisite", "sufficient", "optional"];

/// Why a JAAS file can't be used.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum JaasError {
    /// The file breaks the rules of the format.
    #[error("line {line}: {problem}")]
    Syntax {
        /// The number of the line, from 1.
        line: usize,
        /// What is wrong.
        problem: String,
    },
    /// A section uses a login module that isn't supported.
    #[error(
        "the section {section} has the login module {class:?}, but only {DIGEST} and {} are \
         supported",
        KERBEROS.first().unwrap_or(&"")
    )]
    UnknownModule {
        /// The name of the section.
        section: String,
        /// The name of the Java class.
        class: String,
    },
}

/// Looks up a property of the Java virtual machine, which a file may use as `${name}`.
pub type Property<'a> = &'a dyn Fn(&str) -> Option<String>;

/// The content of a JAAS file.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct JaasFile {
    sections: BTreeMap<String, Vec<LoginModule>>,
    properties: BTreeMap<String, String>,
}

/// Hides the properties, which may be passwords.
impl fmt::Debug for JaasFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.sections.fmt(f)
    }
}

#[derive(Clone, PartialEq, Eq)]
struct LoginModule {
    class: String,
    options: BTreeMap<String, String>,
}

impl fmt::Debug for LoginModule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LoginModule")
            .field("class", &self.class)
            .field("options", &self.options.keys())
            .finish()
    }
}

/// What a section says about the identity of a server or client.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Login {
    /// The users that a server knows.
    pub users: Users,
    /// The name and password of a client.
    pub credentials: Option<Credentials>,
    /// The options for Kerberos, such as `keyTab` and `principal`, if the section uses it.
    pub kerberos: Option<BTreeMap<String, String>>,
    /// The properties that the file uses, with which a later version of it can be parsed.
    pub properties: BTreeMap<String, String>,
}

impl fmt::Debug for Login {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Login")
            .field("users", &self.users)
            .field("credentials", &self.credentials)
            .field("kerberos", &self.kerberos.as_ref().map(BTreeMap::keys))
            .finish_non_exhaustive()
    }
}

impl JaasFile {
    /// Parses the text of a file.
    ///
    /// # Errors
    /// When Java would reject the file, or `property` doesn't know a property.
    pub fn parse(text: &str, property: Property<'_>) -> Result<Self, JaasError> {
        let used = RefCell::new(BTreeMap::new());
        let mut parser = Parser {
            tokens: Tokens::new(text),
            property: &|name| {
                let value = property(name)?;
                used.borrow_mut().insert(name.to_owned(), value.clone());
                Some(value)
            },
        };
        let mut sections = BTreeMap::new();
        while let Some(name) = parser.section_name()? {
            let modules = parser.modules()?;
            if sections.insert(name.clone(), modules).is_some() {
                return parser.fail(format!("the section {name} appears twice"));
            }
        }
        Ok(Self {
            sections,
            properties: used.take(),
        })
    }

    /// Reads the section with this name; `None` if the file has none.
    ///
    /// # Errors
    /// When the section needs an unsupported login module.
    pub fn login(&self, section: &str) -> Result<Option<Login>, JaasError> {
        let Some(modules) = self.sections.get(section) else {
            return Ok(None);
        };
        let mut login = Login {
            properties: self.properties.clone(),
            ..Login::default()
        };
        for module in modules {
            if KERBEROS.contains(&module.class.as_str()) {
                login.kerberos = Some(module.options.clone());
            } else if module.class != DIGEST && !KAFKA.contains(&module.class.as_str()) {
                return Err(JaasError::UnknownModule {
                    section: section.to_owned(),
                    class: module.class.clone(),
                });
            }
            for (name, value) in &module.options {
                if let Some(user) = name.strip_prefix("user_") {
                    login.users.insert(user, value);
                }
            }
            if let Some(user) = module.options.get("username") {
                login.credentials = Some(Credentials {
                    user: user.clone(),
                    password: module.options.get("password").cloned().unwrap_or_default(),
                });
            }
        }
        Ok(Some(login))
    }
}

struct Parser<'t> {
    tokens: Tokens<'t>,
    property: Property<'t>,
}

impl Parser<'_> {
    fn fail<T>(&self, problem: String) -> Result<T, JaasError> {
        let hint = match self.tokens.single_slash_line() {
            Some(line) => format!(
                " (a single / in line {line} begins a comment: write names and values with / in \
                 quotes)"
            ),
            None => String::new(),
        };
        Err(JaasError::Syntax {
            line: self.tokens.line(),
            problem: problem + &hint,
        })
    }

    fn expected<T>(&self, what: &str, found: &Token) -> Result<T, JaasError> {
        self.fail(format!("expected {what}, found {found}"))
    }

    fn section_name(&mut self) -> Result<Option<String>, JaasError> {
        match self.tokens.next() {
            Token::End => Ok(None),
            Token::Text(name) => Ok(Some(name)),
            other => self.expected("the name of a section", &other),
        }
    }

    fn symbol(&mut self, symbol: char, purpose: &str) -> Result<(), JaasError> {
        match self.tokens.next() {
            Token::Symbol(found) if found == symbol => Ok(()),
            other => self.expected(&format!("'{symbol}' {purpose}"), &other),
        }
    }

    fn text(&mut self, what: &str) -> Result<String, JaasError> {
        match self.tokens.next() {
            Token::Text(text) => Ok(text),
            other => self.expected(what, &other),
        }
    }

    /// Reads the modules of a section, between its braces.
    fn modules(&mut self) -> Result<Vec<LoginModule>, JaasError> {
        self.symbol('{', "after the name of a section")?;
        let mut modules = Vec::new();
        loop {
            let class = match self.tokens.next() {
                Token::Text(class) => class,
                Token::Symbol('}') => break,
                other => return self.expected("a login module or '}'", &other),
            };
            let flag = self.text("a flag such as \"required\"")?;
            if !FLAGS
                .iter()
                .any(|valid_flag| flag.eq_ignore_ascii_case(valid_flag))
            {
                return self.fail(format!("{flag:?} isn't a flag: use {}", FLAGS.join(", ")));
            }
            let options = self.options()?;
            modules.push(LoginModule { class, options });
        }
        self.symbol(';', "after the '}' of a section")?;
        Ok(modules)
    }

    fn options(&mut self) -> Result<BTreeMap<String, String>, JaasError> {
        let mut options = BTreeMap::new();
        loop {
            let name = match self.tokens.next() {
                Token::Text(name) => name,
                Token::Symbol(';') => return Ok(options),
                other => return self.expected("';' after the options of a login module", &other),
            };
            self.symbol('=', &format!("after {name:?}"))?;
            let value = self.text(&format!("a value for {name:?}"))?;
            let value = expand(&value, self.property).or_else(|problem| self.fail(problem))?;
            options.insert(name, value);
        }
    }
}

/// Replaces `${name}` by the property's value, and `${/}` by a slash. `${{name}}` is left
/// unchanged.
///
/// # Errors
/// If a property is unknown, or a non-empty value expands to an empty string.
pub fn expand(value: &str, property: Property<'_>) -> Result<String, String> {
    let mut out = String::new();
    let mut rest = value;
    while let Some((before, after)) = rest.split_once("${") {
        out.push_str(before);
        let is_double = after.starts_with('{');
        let end = if is_double { "}}" } else { "}" };
        let Some((name, following)) = after.split_once(end) else {
            out.push_str("${");
            rest = after;
            break;
        };
        if is_double {
            out.push_str(&format!("${{{name}}}}}"));
        } else if name == "/" {
            out.push('/');
        } else if let Some(value) = property(name) {
            out.push_str(&value);
        } else {
            return Err(format!(
                "unknown property {name:?}: set it with -D{name}=..."
            ));
        }
        rest = following;
    }
    out.push_str(rest);
    if out.is_empty() && !value.is_empty() {
        return Err(format!(
            "{value:?} is empty after its properties are replaced"
        ));
    }
    Ok(out)
}

#[cfg(test)]
mod tests;
