//! Parses Kerberos credential caches: the files in which `kinit` stores tickets.

use std::time::Duration;

use thiserror::Error;

use crate::Timestamp;
use crate::cursor::Cursor;
use crate::initiator::Credential;
use crate::key::{EncryptionType, Key};
use crate::principal::Principal;

/// The tickets of a user.
#[derive(Clone, Debug)]
pub struct CredentialCache {
    /// The user.
    pub client: Principal,
    /// Tickets whose session key has a supported type.
    pub credentials: Vec<Credential>,
}

/// The bytes aren't a credential cache.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[error("not a credential cache of version 3 or 4, or damaged")]
pub struct InvalidCache;

impl CredentialCache {
    /// Parses a file.
    ///
    /// # Errors
    /// If it isn't a credential cache, or is damaged.
    pub fn parse(file: &[u8]) -> Result<Self, InvalidCache> {
        parse(Cursor(file)).ok_or(InvalidCache)
    }

    /// A ticket for `service` that's still valid.
    #[must_use]
    pub fn find(&self, service: &Principal, now: Timestamp) -> Option<&Credential> {
        let mut credentials = self.credentials.iter();
        credentials
            .find(|credential| service.matches(&credential.service) && credential.expires_at > now)
    }
}

fn parse(mut rest: Cursor<'_>) -> Option<CredentialCache> {
    match rest.u16()? {
        0x0503 => {}
        0x0504 => {
            let _header = rest.u16_prefixed_bytes()?;
        }
        _ => return None,
    }
    let client = principal(&mut rest)??;
    let mut credentials = Vec::new();
    while !rest.0.is_empty() {
        credentials.extend(credential(&mut rest)?);
    }
    Some(CredentialCache {
        client,
        credentials,
    })
}

/// Reads a principal. `None` if the data is truncated, `Some(None)` if the name isn't supported.
fn principal(rest: &mut Cursor<'_>) -> Option<Option<Principal>> {
    let _name_type = rest.u32()?;
    let count = rest.u32()?;
    let realm = text(rest.u32_prefixed_bytes()?);
    let mut components = Vec::new();
    for _ in 0..count {
        components.push(text(rest.u32_prefixed_bytes()?));
    }
    Some(Principal::new(components, realm).ok())
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

/// Reads a credential. `None` if the data is truncated, `Some(None)` for an entry to skip: one with
/// an unsupported name or key, or a configuration entry of MIT Kerberos.
fn credential(rest: &mut Cursor<'_>) -> Option<Option<Credential>> {
    let client = principal(rest)?;
    let service = principal(rest)?;
    let kind = i32::from(rest.u16()?.cast_signed());
    let key = rest.u32_prefixed_bytes()?;
    let _authenticated = rest.u32()?;
    let _start = rest.u32()?;
    let end = Duration::from_secs(rest.u32()?.into());
    let _renewable_until = rest.u32()?;
    let _is_second_ticket_used = rest.u8()?;
    let _flags = rest.u32()?;
    // Skip two lists: the addresses and the authorization data.
    for _ in 0..2 {
        for _ in 0..rest.u32()? {
            rest.u16()?;
            rest.u32_prefixed_bytes()?;
        }
    }
    let ticket = rest.u32_prefixed_bytes()?.to_vec();
    let _second_ticket = rest.u32_prefixed_bytes()?;
    let key = EncryptionType::from_number(kind).and_then(|kind| Key::new(kind, key));
    let (Some(client), Some(service), Some(key)) = (client, service, key) else {
        return Some(None);
    };
    Some(Some(Credential {
        client,
        service,
        key,
        ticket,
        expires_at: end,
    }))
}
