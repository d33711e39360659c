//! Encrypts logs and snapshots with AES-256-GCM (ADR 0028). Without keys, which is the default,
//! files have Apache's format.
//!
//! ```text
//! header := "ROOCRYP1" | id of the key, 8 | zxid i64 | salt, 32 | check, 16
//! sealed := nonce, 12 | ciphertext | tag, 16
//! ```
//!
//! Every file has a key of its own, so nothing can be moved from one file to another. It's derived
//! from the server's key, the random salt and the other fields of the header; so is the check
//! value, which shows that the header is intact.
//!
//! To *seal* data is to encrypt and authenticate it. After the header, a log has records like those
//! of a plain log, but their payloads are sealed. A snapshot has a sequence of sealed parts.

mod encrypted_disk;

use std::io;
use std::path::Path;

use aws_lc_rs::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use aws_lc_rs::error::Unspecified;
use aws_lc_rs::hkdf::{HKDF_SHA256, Salt};
use roo_proto::ids::Zxid;

pub use self::encrypted_disk::EncryptedDisk;

use crate::disk::{Disk, OpenMode, read_full_at};
use crate::error::{IoContext, REPAIR, StoreError};
use crate::file_name::zxid_in_name;
use crate::keys::{ID_LEN, KEY_LEN, Key, KeyId, Keys, Length};

/// What an encrypted file begins with. The last character is the version of the format.
const MAGIC: [u8; 8] = *b"ROOCRYP1";
const SALT_OFFSET: usize = MAGIC.len() + ID_LEN + 8;
const CHECK_OFFSET: usize = SALT_OFFSET + 32;
const CHECK_LEN: usize = 16;
const TAG_LEN: usize = 16;

/// Length of the header of an encrypted file.
pub(crate) const HEADER_LEN: usize = CHECK_OFFSET + CHECK_LEN;
/// The offset of the data within a sealed message, after the nonce.
pub(crate) const DATA_OFFSET: usize = NONCE_LEN;
/// How many bytes sealing adds.
pub(crate) const OVERHEAD: usize = NONCE_LEN + TAG_LEN;

/// What a file contains.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Content {
    Log,
    Snapshot,
}

impl Content {
    const fn label(self) -> &'static [u8] {
        match self {
            Self::Log => b"RooKeeper log",
            Self::Snapshot => b"RooKeeper snapshot",
        }
    }
}

/// A source of nonces: a counter that starts at a random value. A new start is chosen for every
/// write, not once per file, because a virtual machine that is resumed twice from the same memory
/// would otherwise reuse nonces.
pub(crate) struct Nonces(u128);

impl Nonces {
    pub(crate) fn random() -> io::Result<Self> {
        let mut random = [0; 16];
        getrandom::fill(&mut random)?;
        Ok(Self(u128::from_be_bytes(random)))
    }

    fn next(&mut self) -> [u8; NONCE_LEN] {
        self.0 = self.0.wrapping_add(1);
        let mut nonce = [0; NONCE_LEN];
        nonce.copy_from_slice(&self.0.to_be_bytes()[16 - NONCE_LEN..]);
        nonce
    }
}

/// Encrypts and decrypts one file.
pub(crate) struct FileCipher(LessSafeKey);

impl FileCipher {
    /// Derives the cipher for a new file from `key` and a random salt. Returns it with the file's
    /// header.
    pub(crate) fn create(
        key: &Key,
        content: Content,
        zxid: Zxid,
    ) -> io::Result<(Self, [u8; HEADER_LEN])> {
        let mut header = [0; HEADER_LEN];
        header[..MAGIC.len()].copy_from_slice(&MAGIC);
        header[MAGIC.len()..][..ID_LEN].copy_from_slice(&key.id.0);
        header[MAGIC.len() + ID_LEN..SALT_OFFSET].copy_from_slice(&zxid.0.to_be_bytes());
        getrandom::fill(&mut header[SALT_OFFSET..CHECK_OFFSET])?;
        let (cipher, check) = Self::derive(key, content, &header).map_err(cipher_error)?;
        header[CHECK_OFFSET..].copy_from_slice(&check);
        Ok((cipher, header))
    }

    /// Verifies the header of an existing file, and derives the file's cipher from it.
    pub(crate) fn open(
        keys: Option<&Keys>,
        content: Content,
        path: &Path,
        header: &[u8; HEADER_LEN],
    ) -> Result<Self, StoreError> {
        let mut id = KeyId([0; ID_LEN]);
        id.0.copy_from_slice(&header[MAGIC.len()..][..ID_LEN]);
        let damaged = |what: &str| StoreError::corrupt(path, 0, what, REPAIR);
        let Some(key) = keys.and_then(|keys| keys.find(id)) else {
            if keys.is_some_and(|keys| Self::has_damaged_id(keys, content, header)) {
                return Err(damaged(
                    "the id of the key in this encrypted file was changed",
                ));
            }
            return Err(missing_key_error(path, id, keys));
        };
        let derived = Self::derive(key, content, header).ok();
        let Some((cipher, _)) = derived.filter(|(_, check)| header[CHECK_OFFSET..] == *check)
        else {
            return Err(damaged("the header of this encrypted file was changed"));
        };
        let mut zxid = [0; 8];
        zxid.copy_from_slice(&header[MAGIC.len() + ID_LEN..SALT_OFFSET]);
        let zxid = Zxid(i64::from_be_bytes(zxid));
        if zxid_in_name(path).is_some_and(|named| named != zxid) {
            let what = format!("it was written for {zxid} and was renamed since");
            return Err(damaged(&what));
        }
        Ok(cipher)
    }

    /// Whether the header would be right with the id of a known key.
    fn has_damaged_id(keys: &Keys, content: Content, header: &[u8; HEADER_LEN]) -> bool {
        keys.ids()
            .filter_map(|id| Some((id, keys.find(id)?)))
            .any(|(id, key)| {
                let mut header = *header;
                header[MAGIC.len()..][..ID_LEN].copy_from_slice(&id.0);
                Self::derive(key, content, &header)
                    .is_ok_and(|(_, check)| header[CHECK_OFFSET..] == check)
            })
    }

    fn derive(
        key: &Key,
        content: Content,
        header: &[u8; HEADER_LEN],
    ) -> Result<(Self, [u8; CHECK_LEN]), Unspecified> {
        let secret =
            Salt::new(HKDF_SHA256, &header[SALT_OFFSET..CHECK_OFFSET]).extract(&key.secret);
        let info = [content.label(), &header[..SALT_OFFSET]];
        let mut derived = [0; KEY_LEN + CHECK_LEN];
        let length = Length(derived.len());
        secret.expand(&info, length)?.fill(&mut derived)?;
        let (key, rest) = derived.split_at(KEY_LEN);
        let mut check = [0; CHECK_LEN];
        check.copy_from_slice(rest);
        let key = UnboundKey::new(&AES_256_GCM, key)?;
        Ok((Self(LessSafeKey::new(key)), check))
    }

    /// Encrypts `data` and appends the sealed message to `out`. Its `position` in the file is
    /// authenticated too, so decryption fails at any other position.
    pub(crate) fn seal(
        &self,
        nonces: &mut Nonces,
        position: u64,
        data: &[u8],
        out: &mut Vec<u8>,
    ) -> io::Result<()> {
        let nonce = nonces.next();
        out.extend_from_slice(&nonce);
        let start = out.len();
        out.extend_from_slice(data);
        let nonce = Nonce::assume_unique_for_key(nonce);
        let position = Aad::from(position.to_be_bytes());
        let sealed = &mut out[start..];
        let tag = self.0.seal_in_place_separate_tag(nonce, position, sealed);
        out.extend_from_slice(tag.map_err(cipher_error)?.as_ref());
        Ok(())
    }

    /// Decrypts a sealed message in place, which leaves the data at [`DATA_OFFSET`]. Returns `None`
    /// if authentication fails.
    pub(crate) fn open_in_place<'s>(
        &self,
        position: u64,
        sealed: &'s mut [u8],
    ) -> Option<&'s [u8]> {
        let (nonce, data) = sealed.split_first_chunk_mut::<NONCE_LEN>()?;
        let nonce = Nonce::assume_unique_for_key(*nonce);
        let position = Aad::from(position.to_be_bytes());
        let opened = self.0.open_in_place(nonce, position, data).ok()?;
        Some(opened)
    }
}

fn cipher_error(_: Unspecified) -> io::Error {
    io::Error::other("the cipher failed")
}

fn missing_key_error(path: &Path, id: KeyId, keys: Option<&Keys>) -> StoreError {
    let ids: Vec<String> = keys
        .into_iter()
        .flat_map(Keys::ids)
        .map(|id| id.to_string())
        .collect();
    let advice = if ids.is_empty() {
        "no key is given: name the file with the keys in encryption.keyFile, or for a `roo` \
         command in --key-file"
            .to_owned()
    } else {
        format!(
            "the only keys given are {}; add the missing one below them",
            ids.join(", ")
        )
    };
    StoreError::NoKey {
        file: path.to_path_buf(),
        key: id,
        advice,
    }
}

/// Returns an error for the unencrypted file at `path` if encryption is required.
pub(crate) fn check_unencrypted_allowed(disk: &dyn Disk, path: &Path) -> Result<(), StoreError> {
    if !disk.keys().is_some_and(Keys::requires_encryption) {
        return Ok(());
    }
    Err(StoreError::layout(
        path,
        "this file isn't encrypted, so somebody may have forged it",
        "if you trust it, add --allow-unencrypted to this command, or for a server with \
         encryption.required=true, run `roo encryption rewrite --allow-unencrypted`",
    ))
}

/// Whether a file that begins with these bytes is encrypted.
pub(crate) fn is_encrypted(beginning: &[u8]) -> bool {
    beginning.starts_with(&MAGIC)
}

/// Whether these bytes are an incomplete header, after which nothing was written.
pub(crate) fn is_truncated_header(content: &[u8]) -> bool {
    let magic = content.get(..MAGIC.len()).unwrap_or(content);
    content.len() < HEADER_LEN && MAGIC.starts_with(magic)
}

/// The key that a log or snapshot was encrypted with; `None` for a plain file. Doesn't need the
/// key.
///
/// # Errors
/// If the file can't be read.
pub(crate) fn key_of(disk: &dyn Disk, path: &Path) -> Result<Option<KeyId>, StoreError> {
    let file = disk.open(path, OpenMode::Read).at("open", path)?;
    let mut header = [0; MAGIC.len() + ID_LEN];
    let count = read_full_at(file.as_ref(), 0, &mut header).at("read", path)?;
    let mut id = KeyId([0; ID_LEN]);
    id.0.copy_from_slice(&header[MAGIC.len()..]);
    Ok((count == header.len() && is_encrypted(&header)).then_some(id))
}

#[cfg(test)]
pub(crate) mod tests;
