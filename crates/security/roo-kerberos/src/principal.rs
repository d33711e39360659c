//! Kerberos principals: the names of users and services, such as `alice@EXAMPLE.COM` or
//! `zookeeper/host@EXAMPLE.COM`.

use std::fmt;

use thiserror::Error;

use crate::messages::{KerberosString, PrincipalName};

/// Maximum number of components. Real names have one or two.
const MAX_COMPONENTS: usize = 8;

/// The name of a user or service.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Principal {
    /// The parts before `@`. There's at least one.
    components: Vec<String>,
    /// The part after `@`. It's empty if the text has none.
    realm: String,
}

/// A text or message doesn't contain a valid name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[error("not a valid Kerberos principal")]
pub struct InvalidPrincipal;

impl Principal {
    /// Makes a name.
    ///
    /// # Errors
    /// If there are no or too many components, if one is empty, or if any part contains `/`, `@`, a
    /// backslash or a control character. Kerberos allows these characters, but `a/b` could then be
    /// the user `a/b` or the service `a` on host `b`.
    pub fn new(components: Vec<String>, realm: String) -> Result<Self, InvalidPrincipal> {
        let has_no_special_chars = |text: &String| {
            !text.contains(|character: char| {
                character.is_control() || matches!(character, '/' | '@' | '\\')
            })
        };
        let is_valid = |text: &String| !text.is_empty() && has_no_special_chars(text);
        let count = components.len();
        if count == 0 || count > MAX_COMPONENTS || !components.iter().all(is_valid) {
            return Err(InvalidPrincipal);
        }
        if !has_no_special_chars(&realm) {
            return Err(InvalidPrincipal);
        }
        Ok(Self { components, realm })
    }

    /// Parses a name such as `alice` or `zookeeper/host@REALM`.
    ///
    /// # Errors
    /// If the text isn't a valid name.
    pub fn parse(text: &str) -> Result<Self, InvalidPrincipal> {
        let (name, realm) = text.split_once('@').unwrap_or((text, ""));
        let components = name.split('/').map(str::to_owned).collect();
        Self::new(components, realm.to_owned())
    }

    /// The service `service` on `host`, in a realm that may be empty.
    ///
    /// # Errors
    /// As for [`Self::new`].
    pub fn of_service(service: &str, host: &str, realm: &str) -> Result<Self, InvalidPrincipal> {
        Self::new(vec![service.to_owned(), host.to_owned()], realm.to_owned())
    }

    /// The ticket-granting service `krbtgt/TARGET@REALM`.
    pub(crate) fn ticket_service(target: &str, realm: &str) -> Result<Self, InvalidPrincipal> {
        Self::of_service("krbtgt", target, realm)
    }

    pub(crate) fn from_message(
        name: &PrincipalName,
        realm: &KerberosString,
    ) -> Result<Self, InvalidPrincipal> {
        // The realm is mandatory in messages, and only optional in configuration.
        if realm.0.is_empty() {
            return Err(InvalidPrincipal);
        }
        let components = name.components.iter().map(|text| text.0.clone()).collect();
        Self::new(components, realm.0.clone())
    }

    pub(crate) fn to_message(&self) -> PrincipalName {
        // NT-SRV-INST or NT-PRINCIPAL
        let kind = if self.components.len() > 1 { 2 } else { 1 };
        let texts = self.components.iter();
        let components = texts.map(|text| KerberosString(text.clone())).collect();
        PrincipalName { kind, components }
    }

    /// The parts before `@`.
    #[must_use]
    pub fn components(&self) -> &[String] {
        &self.components
    }

    /// The host of a service.
    #[must_use]
    pub fn host(&self) -> Option<&str> {
        self.components.get(1).map(String::as_str)
    }

    /// The part after `@`; empty if there is no realm.
    #[must_use]
    pub fn realm(&self) -> &str {
        &self.realm
    }

    /// Adds a realm if there is none.
    #[must_use]
    pub fn or_realm(mut self, realm: &str) -> Self {
        if self.realm.is_empty() {
            self.realm = realm.to_owned();
        }
        self
    }

    /// Whether `other` has the same name. If one of them has no realm, it stands for every realm.
    #[must_use]
    pub fn matches(&self, other: &Self) -> bool {
        let has_same_realm =
            self.realm.is_empty() || other.realm.is_empty() || self.realm == other.realm;
        has_same_realm && self.components == other.components
    }
}

impl fmt::Display for Principal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.components.join("/"))?;
        if !self.realm.is_empty() {
            write!(f, "@{}", self.realm)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_written_as_they_are_read() {
        for text in [
            "alice@EXAMPLE.COM",
            "zookeeper/host.example.com@EXAMPLE.COM",
            "zookeeper/localhost",
        ] {
            assert_eq!(Principal::parse(text).unwrap().to_string(), text);
        }
        for text in [
            "",
            "@X",
            "a//b@X",
            "a@X@Y",
            "a\\",
            "a\nb@X",
            "a/b/c/d/e/f/g/h/i",
        ] {
            assert_eq!(Principal::parse(text), Err(InvalidPrincipal), "{text:?}");
        }
    }

    #[test]
    fn a_name_without_a_realm_matches_in_every_realm() {
        let name = |text| Principal::parse(text).unwrap();
        assert!(name("zk/a").matches(&name("zk/a@X")));
        assert!(name("zk/a@X").matches(&name("zk/a@X")));
        assert!(!name("zk/a@Y").matches(&name("zk/a@X")));
        assert!(!name("zk/b").matches(&name("zk/a@X")));
    }
}
