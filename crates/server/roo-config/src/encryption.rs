//! Settings for the encryption of transaction logs and snapshots.

use std::fmt;
use std::path::PathBuf;

use super::read::{Read, flag};
use super::table::settings;

settings! {
    /// The settings for encryption at rest.
    #[derive(Clone, PartialEq, Eq)]
    pub struct EncryptionSettings {}
    keys {
        /// File with the keys that encrypt transaction logs and snapshots, one per line, as
        /// `roo encryption key` prints them. The first one encrypts new files, and all of them
        /// decrypt. Keep it out of dataDir.
        "encryption.keyFile".protecting() => key_file: Option<PathBuf> = None,
            non_empty("a file"), "none: files are not encrypted";
        /// Command that prints these keys, instead of a file. The server runs it with `/bin/sh` at
        /// each start.
        "encryption.keyCommand".protecting() => key_command: Option<String> = None,
            non_empty("a command"), "none";
        /// `false` writes new files without encryption; the keys only decrypt existing ones.
        "encryption.enabled".protecting() => is_enabled: bool =
            key_file.is_some() || key_command.is_some(), flag, "whether there are keys";
        /// Refuses to start from files that aren't encrypted, because somebody could have forged
        /// them. Set this when all files are encrypted.
        "encryption.required".protecting() => is_required: bool = false, flag;
    }
}

/// Hides `key_command`, which may contain a password.
impl fmt::Debug for EncryptionSettings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("EncryptionSettings")
            .field("key_file", &self.key_file)
            .field("key_command", &self.key_command.as_ref().map(|_| "***"))
            .field("is_enabled", &self.is_enabled)
            .field("is_required", &self.is_required)
            .finish()
    }
}

/// A parser that rejects an empty value, with `what` as the expected one. An empty value probably
/// comes from an unset variable, and must not turn encryption off silently.
fn non_empty<T: for<'a> From<&'a str>>(
    what: &'static str,
) -> impl Fn(&str, Option<T>) -> Read<Option<T>> {
    move |text, _| match text {
        "" => Err(what.into()),
        text => Ok(Some(text.into())),
    }
}
