//! User names and passwords for SASL logins. `Debug` never shows a password.

use std::collections::BTreeMap;
use std::fmt;

/// The users that may log in to a server, with their passwords.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Users(BTreeMap<String, String>);

impl Users {
    /// Adds a user, or changes the password of an existing one.
    pub fn insert(&mut self, name: &str, password: &str) {
        self.0.insert(name.to_owned(), password.to_owned());
    }

    /// The password of a user.
    #[must_use]
    pub fn password(&self, name: &str) -> Option<&str> {
        self.0.get(name).map(String::as_str)
    }

    /// All names and passwords.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &str)> {
        let users = self.0.iter();
        users.map(|(name, password)| (name.as_str(), password.as_str()))
    }

    /// Whether nobody can log in.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl fmt::Debug for Users {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.0.keys()).finish()
    }
}

/// The name and password with which a client logs in.
#[derive(Clone, PartialEq, Eq)]
pub struct Credentials {
    /// The user's name.
    pub user: String,
    /// The user's password.
    pub password: String,
}

impl fmt::Debug for Credentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Credentials")
            .field("user", &self.user)
            .finish_non_exhaustive()
    }
}
