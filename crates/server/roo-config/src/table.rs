//! The `settings!` macro and its supporting types. It declares a struct of settings from a table
//! with one row per configuration key: name, field, default, parser and documentation.

use std::collections::BTreeMap;

use super::ConfigError;
use super::read::{Expected, Read};

/// How the server treats a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Status {
    /// It takes effect.
    Effective,
    /// The key is ignored without a warning, because it tunes something that this server doesn't
    /// have.
    Accepted,
    /// The key changes something in Apache's server but not here. A warning says why.
    Inert,
    /// The key requires a feature that this server lacks. A warning says so.
    Unsupported,
    /// The key asks for a security feature that this server lacks, so the server refuses to start,
    /// unless the value is empty or one of the listed harmless values (in lower case).
    PreventsStart(&'static [&'static str]),
}

impl Status {
    /// Whether this value demands protection that this server lacks.
    #[must_use]
    pub fn prevents_start_with(self, value: &str) -> bool {
        let Self::PreventsStart(harmless) = self else {
            return false;
        };
        let value = value.trim().to_ascii_lowercase();
        !value.is_empty() && !harmless.contains(&value.as_str())
    }
}

/// The description of a configuration key.
#[derive(Clone, Copy, Debug)]
pub struct Key {
    /// The name in zoo.cfg; `-Dzookeeper.NAME` and `ROO_NAME` in upper snake case set it too.
    pub name: &'static str,
    pub status: Status,
    /// The default value, as the documentation shows it.
    pub default: &'static str,
    /// What it means, or why it has no effect.
    pub doc: &'static str,
    /// Whether a misspelling of this key would leave the server unprotected.
    pub protects: bool,
    /// Whether a running server can apply a new value.
    pub reloads: bool,
    /// For the `location` key of a key store or trust store, the suffixes of its related keys, such
    /// as `password`.
    store_parts: &'static [&'static str],
}

impl Key {
    /// A key that takes effect. `doc` is the doc comment of its row in `settings!`.
    pub(crate) const fn effective(
        name: &'static str,
        default: &'static str,
        doc: &'static str,
    ) -> Self {
        Self {
            default,
            ..Self::without_default(name, Status::Effective, doc.trim_ascii_start())
        }
    }

    pub(super) const fn without_default(
        name: &'static str,
        status: Status,
        doc: &'static str,
    ) -> Self {
        Self {
            name,
            status,
            default: "",
            doc,
            protects: matches!(status, Status::PreventsStart(_)),
            reloads: false,
            store_parts: &[],
        }
    }

    /// Marks the key as reloadable: a running server can apply a new value.
    pub(crate) const fn reloading(self) -> Self {
        Self {
            reloads: true,
            ..self
        }
    }

    /// Marks the key as a security key: a misspelling of it prevents the start.
    pub(crate) const fn protecting(self) -> Self {
        Self {
            protects: true,
            ..self
        }
    }

    /// Marks the key as the `location` of a key store or trust store, which also declares the
    /// store's `password`, `passwordPath` and `type` keys.
    pub(crate) const fn store(self) -> Self {
        Self {
            store_parts: &["password", "passwordPath", "type"],
            ..self.protecting()
        }
    }

    /// Marks the key as the `location` of a store that only has `password` and `type` keys in
    /// Apache's server.
    pub(crate) const fn store_without_password_file(self) -> Self {
        Self {
            store_parts: &["password", "type"],
            ..self.protecting()
        }
    }

    /// This key and, for a store's `location`, its related keys. Leaks their strings, so call it
    /// only once.
    pub(crate) fn expand(self) -> impl Iterator<Item = Self> {
        let store = self.name.trim_end_matches(".location");
        // A default that ends in `.location` means that this store overrides another one.
        let password = if self.default.ends_with(".location") {
            "the password itself".to_owned()
        } else {
            format!("`{store}.password`")
        };
        let others = self.store_parts.iter().map(move |part| {
            let (default, doc) = match *part {
                "password" => ("none", "Password of that file."),
                "type" => ("by the content", "`PEM`, `PKCS12` or `JKS`."),
                _ => {
                    let doc = "File that contains the password. Takes precedence over";
                    ("none", &*format!("{doc} {password}.").leak())
                }
            };
            Self::effective(format!("{store}.{part}").leak(), default, doc)
        });
        std::iter::once(self).chain(others)
    }
}

/// A value and where it was set.
#[derive(Clone, Debug)]
pub(super) struct Setting {
    pub(super) value: String,
    pub(super) origin: String,
}

/// The key whose value is a shell command. It may contain a password, so it's never shown.
pub(super) const KEY_COMMAND: &str = "encryption.keyCommand";

/// A value as messages show it. Passwords stay secret.
pub(super) fn shown<'v>(name: &str, value: &'v str) -> &'v str {
    if name.to_ascii_lowercase().ends_with("password") || name == KEY_COMMAND {
        "***"
    } else {
        without_hash(value)
    }
}

/// Cuts `text` before the hash in `digest:USER:HASH`, because the password can be guessed from it.
fn without_hash(text: &str) -> &str {
    let user = text.split_once("digest:").map(|(_, rest)| rest);
    let hash = user.and_then(|rest| rest.split_once(':'));
    let end = hash.map_or(text.len(), |(_, hash)| text.len() - hash.len() - 1);
    text.get(..end).unwrap_or_default()
}

/// Every value that was set.
#[derive(Debug, Default)]
pub(crate) struct Values {
    pub(super) set: BTreeMap<String, Setting>,
    /// The file's name in messages.
    pub(super) file_name: Option<String>,
}

impl Values {
    pub(super) fn text(&self, name: &str) -> Option<&str> {
        self.set.get(name).map(|setting| setting.value.as_str())
    }

    /// The value of a key, or its default. `read` parses the text or describes the valid values.
    pub(crate) fn get<T>(
        &self,
        name: &str,
        default: T,
        read: impl FnOnce(&str, T) -> Read<T>,
    ) -> Result<T, ConfigError> {
        match self.text(name) {
            None => Ok(default),
            Some(text) => read(text, default).map_err(|expected| self.error(name, expected)),
        }
    }

    pub(super) fn error(&self, name: &str, expected: impl Into<Expected>) -> ConfigError {
        let setting = self.set.get(name);
        let file = || self.file_name.clone();
        let origin = setting.map(|setting| setting.origin.clone()).or_else(file);
        let origin = origin.unwrap_or_else(|| "configuration".into());
        let value = setting.map(|setting| shown(name, &setting.value).to_owned());
        ConfigError::expected(origin, name, value, expected)
    }
}

/// Declares a struct of settings, with `Default`, and with its keys for the documentation, for
/// messages and for variables:
///
/// ```text
/// pub struct Example {
///     /// A field that no single key sets, with its initial value.
///     started: bool = false,
/// }
/// keys {
///     /// What the key does, as shown in docs/book/src/reference/configuration.md.
///     "snapCount" => snap_count: u64 = 100000, within(2..);
///     /// A key that is read by other code.
///     "server.N", "none";
/// }
/// ```
///
/// After the arrow come the field, its type and its default, which may use earlier fields, and then
/// the function of [`super::read`] that parses the text. A text at the end is shown as the default.
macro_rules! settings {
    (@shown $default:expr) => { stringify!($default) };
    (@shown $($default:expr)?, $shown:literal) => { $shown };
    (
        $(#[$meta:meta])*
        pub struct $name:ident {
            $($(#[$other_meta:meta])* $other:ident: $other_type:ty = $initial:expr,)*
        }
        keys {
            $(
                $(#[doc = $doc:literal])+
                $key:literal $(.$kind:ident())?
                $(=> $field:ident: $type:ty = $default:expr, $read:expr)?
                $(, $shown:literal)?;
            )*
        }
    ) => {
        $(#[$meta])*
        pub struct $name {
            $($(#[$other_meta])* pub $other: $other_type,)*
            $($(#[doc = concat!("`", $key, "`")] pub $field: $type,)?)*
        }

        impl Default for $name {
            fn default() -> Self {
                $($(let $field: $type = $default;)?)*
                Self { $($other: $initial,)* $($($field,)?)* }
            }
        }

        impl $name {
            pub(crate) const KEYS: &'static [$crate::table::Key] = &[$(
                $crate::table::Key::effective(
                    $key,
                    $crate::table::settings!(@shown $($default)? $(, $shown)?),
                    concat!($($doc),+),
                )$(.$kind())?,
            )*];

            pub(crate) fn read(
                values: &$crate::table::Values,
            ) -> Result<Self, $crate::ConfigError> {
                $($(let $field: $type = values.get($key, $default, $read)?;)?)*
                Ok(Self { $($other: $initial,)* $($($field,)?)* })
            }

            /// Takes over the new values of all keys that can change while the server runs.
            #[allow(unused_variables, clippy::needless_pass_by_ref_mut)]
            pub fn reload(&mut self, new: &Self) {
                let reloads = |name| Self::KEYS.iter().any(|key| key.name == name && key.reloads);
                $($(if reloads($key) {
                    self.$field.clone_from(&new.$field);
                })?)*
            }
        }
    };
}
pub(crate) use settings;
