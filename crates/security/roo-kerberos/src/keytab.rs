//! Keytabs: files with the keys of services, made by `ktadd` or `ktpass`.

use thiserror::Error;

use crate::cursor::Cursor;
use crate::key::{EncryptionType, Key, encryption_type_name};
use crate::principal::Principal;

/// The keys in a file.
#[derive(Clone, Debug, Default)]
pub struct Keytab {
    entries: Vec<Entry>,
}

/// One key of a principal. Each version of its password has one for each encryption type.
#[derive(Clone, Debug)]
struct Entry {
    principal: Principal,
    version: u32,
    kind: i32,
    /// `None` if the encryption type isn't supported.
    key: Option<Key>,
}

/// Why a keytab can't be used.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum KeytabError {
    /// It isn't a keytab, or is damaged.
    #[error("not a keytab, or damaged at byte {0}")]
    Malformed(usize),
    /// No entry has this name.
    #[error("the keytab has no key of {principal}, only of {}", names(.others))]
    NoPrincipal {
        /// The name that's missing.
        principal: Principal,
        /// The principals that the keytab does contain.
        others: Vec<Principal>,
    },
    /// All keys of the principal have encryption types that aren't safe anymore.
    #[error(
        "the keytab has only {} keys of {principal}, which aren't supported: create AES keys, for \
         example with kadmin's ktadd -e aes256-cts:normal",
        .kinds.join(" and ")
    )]
    OnlyWeakKeys {
        /// The name.
        principal: Principal,
        /// The types of its keys.
        kinds: Vec<String>,
    },
}

fn names(principals: &[Principal]) -> String {
    let names: Vec<String> = principals
        .iter()
        .take(10)
        .map(Principal::to_string)
        .collect();
    match names.len() {
        0 => "nobody".to_owned(),
        _ => names.join(", "),
    }
}

impl Keytab {
    /// Parses a file.
    ///
    /// # Errors
    /// If it isn't a keytab, or is damaged.
    pub fn parse(file: &[u8]) -> Result<Self, KeytabError> {
        let mut rest = Cursor(file);
        let error = |rest: Cursor<'_>| KeytabError::Malformed(file.len() - rest.0.len());
        // Version 1 has the byte order of the machine that wrote it, and hasn't been written since
        // the 1990s.
        if rest.u16() != Some(0x0502) {
            return Err(KeytabError::Malformed(0));
        }
        let mut entries = Vec::new();
        while !rest.0.is_empty() {
            let start = rest;
            let length = rest.i32().ok_or_else(|| error(start))?;
            let size = usize::try_from(length.unsigned_abs()).map_err(|_| error(start))?;
            // Files can end with zeros.
            if size == 0 {
                break;
            }
            let entry = rest.take(size).ok_or_else(|| error(start))?;
            // A negative length marks a deleted entry.
            if length > 0 {
                entries.extend(parse_entry(Cursor(entry)).ok_or_else(|| error(start))?);
            }
        }
        Ok(Self { entries })
    }

    /// Returns a keytab with only the keys of `principal`. Without a realm, it matches every realm.
    ///
    /// # Errors
    /// If there is none, or none of a supported type.
    pub fn for_principal(&self, principal: &Principal) -> Result<Self, KeytabError> {
        let entries = self.entries.iter();
        let entries: Vec<Entry> = entries
            .filter(|entry| principal.matches(&entry.principal))
            .cloned()
            .collect();
        if entries.is_empty() {
            return Err(KeytabError::NoPrincipal {
                principal: principal.clone(),
                others: self.principals(),
            });
        }
        if entries.iter().all(|entry| entry.key.is_none()) {
            let mut kinds: Vec<String> = entries
                .iter()
                .map(|entry| encryption_type_name(entry.kind))
                .collect();
            kinds.sort_unstable();
            kinds.dedup();
            return Err(KeytabError::OnlyWeakKeys {
                principal: principal.clone(),
                kinds,
            });
        }
        Ok(Self { entries })
    }

    /// All names, without repetitions.
    #[must_use]
    pub fn principals(&self) -> Vec<Principal> {
        let entries = self.entries.iter();
        let mut names: Vec<Principal> = entries.map(|entry| entry.principal.clone()).collect();
        names.sort_unstable();
        names.dedup();
        names
    }

    /// Selects the key of type `kind` that should decrypt a ticket. Prefers a matching service,
    /// then a matching version, then the newest version. Neither has to match, because services can
    /// have aliases, and keytabs exported from Active Directory can have wrong versions.
    pub(crate) fn key_for(
        &self,
        service: &Principal,
        kind: EncryptionType,
        version: Option<u32>,
    ) -> Option<&Key> {
        // Old files only have the lowest byte of the version.
        let version_matches = |entry: &Entry| {
            version.is_some_and(|version| {
                entry.version == version || entry.version < 256 && entry.version == version & 0xff
            })
        };
        let keys = self.entries.iter().filter_map(|entry| {
            let key = entry.key.as_ref().filter(|key| key.kind() == kind)?;
            let rank = (
                entry.principal.matches(service),
                version_matches(entry),
                entry.version,
            );
            Some((rank, key))
        });
        keys.max_by_key(|(rank, _)| *rank).map(|(_, key)| key)
    }

    /// The newest key of each type, the strongest type first, with its name and version.
    pub(crate) fn newest_keys(&self) -> Vec<(&Principal, &Key, u32)> {
        let newest = |kind| {
            let entries = self.entries.iter();
            let entries = entries
                .filter_map(|entry| Some((entry, entry.key.as_ref()?)))
                .filter(move |(_, key)| key.kind() == kind);
            let newest = entries.max_by_key(|(entry, _)| entry.version);
            newest.map(|(entry, key)| (&entry.principal, key, entry.version))
        };
        EncryptionType::ALL.into_iter().filter_map(newest).collect()
    }
}

/// Reads an entry. `None` if it's malformed, `Some(None)` if its principal's name isn't supported.
fn parse_entry(mut rest: Cursor<'_>) -> Option<Option<Entry>> {
    let count = rest.u16()?;
    let realm = text(rest.u16_prefixed_bytes()?)?;
    let mut components = Vec::new();
    for _ in 0..count {
        components.push(text(rest.u16_prefixed_bytes()?)?);
    }
    let _name_type = rest.u32()?;
    let _written_at = rest.u32()?;
    let short_version = rest.u8()?;
    let kind = i32::from(rest.u16()?.cast_signed());
    let bytes = rest.u16_prefixed_bytes()?;
    let version = rest.u32().filter(|version| *version != 0);
    let key = match EncryptionType::from_number(kind) {
        Some(kind) => Some(Key::new(kind, bytes)?),
        None => None,
    };
    let Ok(principal) = Principal::new(components, realm) else {
        return Some(None);
    };
    Some(Some(Entry {
        principal,
        version: version.unwrap_or(short_version.into()),
        kind,
        key,
    }))
}

fn text(bytes: &[u8]) -> Option<String> {
    String::from_utf8(bytes.to_vec()).ok()
}

#[cfg(test)]
mod tests;
