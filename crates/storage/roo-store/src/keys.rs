//! The keys that encrypt logs and snapshots: parsing a key file, deriving key ids, and generating
//! new keys.

use std::fmt;
use std::io;

use aws_lc_rs::hkdf::{HKDF_SHA256, KeyType, Salt};
use thiserror::Error;

pub(crate) const ID_LEN: usize = 8;
pub(crate) const KEY_LEN: usize = 32;

/// A key file with more keys than this is rejected as a likely mistake.
const MAX_KEYS: usize = 100;
const EXPECTED: &str = "expected 64 hexadecimal digits, as `roo encryption key` prints";

/// Why a text isn't a valid list of keys.
#[derive(Clone, Copy, Debug, Error, PartialEq, Eq)]
pub enum ParseKeysError {
    /// The line with this number, counted from 1, isn't a key.
    #[error("line {0}: {EXPECTED}")]
    InvalidLine(usize),
    #[error("the cipher failed")]
    Cipher,
    #[error("there is no key: {EXPECTED}")]
    Empty,
    #[error(
        "there are more than {MAX_KEYS} keys: remove those that no file or backup needs any more"
    )]
    TooMany,
}

/// The public identifier of a key, derived from its secret. The header of each encrypted file
/// contains the id of the key that it needs.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct KeyId(pub(crate) [u8; ID_LEN]);

impl fmt::Display for KeyId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", u64::from_be_bytes(self.0))
    }
}

impl fmt::Debug for KeyId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{self}")
    }
}

#[derive(Clone)]
pub(crate) struct Key {
    pub(crate) id: KeyId,
    pub(crate) secret: [u8; KEY_LEN],
}

/// A list of keys, newest first. The first key encrypts new files; any of them can decrypt.
#[derive(Clone)]
pub struct Keys {
    keys: Vec<Key>,
    /// Whether new files are encrypted.
    encrypts: bool,
    /// Whether reading an unencrypted file is an error.
    refuses_plain: bool,
}

/// Shows only the ids.
impl fmt::Debug for Keys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.ids()).finish()
    }
}

impl Keys {
    /// Parses keys: one per line, as 64 hexadecimal digits. Empty lines and those that begin with
    /// `#` are ignored.
    ///
    /// # Errors
    /// If a line is invalid or there is no key. The message doesn't contain the text.
    pub fn parse(text: &str) -> Result<Self, ParseKeysError> {
        let mut keys = Vec::new();
        for (at, line) in text.lines().enumerate() {
            let line = line.trim();
            if line.is_empty() || line.starts_with('#') {
                continue;
            }
            let secret = from_hex(line).ok_or(ParseKeysError::InvalidLine(at + 1))?;
            let key = Key::new(secret).ok_or(ParseKeysError::Cipher)?;
            keys.push(key);
        }
        match keys.len() {
            0 => Err(ParseKeysError::Empty),
            1..=MAX_KEYS => Ok(Self {
                keys,
                encrypts: true,
                refuses_plain: false,
            }),
            _ => Err(ParseKeysError::TooMany),
        }
    }

    /// Uses the keys only to decrypt: new files are written unencrypted.
    #[must_use]
    pub fn only_for_reading(self) -> Self {
        Self {
            encrypts: false,
            ..self
        }
    }

    /// Makes reading an unencrypted file an error, because somebody could have forged it.
    #[must_use]
    pub fn refusing_plain_files(self) -> Self {
        Self {
            refuses_plain: true,
            ..self
        }
    }

    pub(crate) const fn requires_encryption(&self) -> bool {
        self.refuses_plain
    }

    /// The ids of all keys, the newest first.
    pub(crate) fn ids(&self) -> impl Iterator<Item = KeyId> {
        self.keys.iter().map(|key| key.id)
    }

    /// The id of the key for new files; `None` if they are unencrypted.
    #[must_use]
    pub fn newest(&self) -> Option<KeyId> {
        self.for_new_files().map(|key| key.id)
    }

    pub(crate) fn for_new_files(&self) -> Option<&Key> {
        self.keys.first().filter(|_| self.encrypts)
    }

    pub(crate) fn find(&self, id: KeyId) -> Option<&Key> {
        self.keys.iter().find(|key| key.id == id)
    }
}

impl Key {
    fn new(secret: [u8; KEY_LEN]) -> Option<Self> {
        let mut id = KeyId([0; ID_LEN]);
        let extracted = Salt::new(HKDF_SHA256, b"").extract(&secret);
        let derived = extracted
            .expand(&[b"RooKeeper key id"], Length(ID_LEN))
            .ok()?;
        derived.fill(&mut id.0).ok()?;
        Some(Self { id, secret })
    }
}

/// The number of bytes to derive with HKDF.
pub(crate) struct Length(pub(crate) usize);

impl KeyType for Length {
    fn len(&self) -> usize {
        self.0
    }
}

fn from_hex(text: &str) -> Option<[u8; KEY_LEN]> {
    hex::FromHex::from_hex(text).ok()
}

/// Creates a random key, in the format of [`Keys::parse`].
///
/// # Errors
/// If the operating system has no random numbers.
pub fn generate() -> io::Result<String> {
    let mut secret = [0_u8; KEY_LEN];
    getrandom::fill(&mut secret)?;
    Ok(hex::encode(secret))
}
