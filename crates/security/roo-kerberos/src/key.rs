//! Kerberos keys, encryption and checksums: AES with SHA-1 (RFC 3962) and with SHA-2 (RFC 8009).

use std::fmt;

use aes::cipher::BlockCipherEncrypt as _;
use aes::{Aes128, Aes256};
use cts::{CbcCs3, Decrypt as _, Encrypt as _, KeyInit, KeyIvInit as _};
use der::asn1::OctetString;
use hmac::{Hmac, Mac};
use sha1::Sha1;
use sha2::{Sha256, Sha384};
use thiserror::Error;

use crate::constant_time_eq;
use crate::messages::{EncryptedData, TypedBytes, UInt32};
use crate::random::Random;

/// The AES block size, which is also the size of the random prefix (confounder) of each message.
const BLOCK: usize = 16;

/// An encryption type that's still considered safe.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum EncryptionType {
    /// `aes128-cts-hmac-sha1-96`
    Aes128Sha1,
    /// `aes256-cts-hmac-sha1-96`
    Aes256Sha1,
    /// `aes128-cts-hmac-sha256-128`
    Aes128Sha2,
    /// `aes256-cts-hmac-sha384-192`
    Aes256Sha2,
}

impl EncryptionType {
    /// All types, the strongest first.
    pub const ALL: [Self; 4] = [
        Self::Aes256Sha2,
        Self::Aes128Sha2,
        Self::Aes256Sha1,
        Self::Aes128Sha1,
    ];

    /// The type with this number in messages and files.
    #[must_use]
    pub fn from_number(number: i32) -> Option<Self> {
        Self::ALL.into_iter().find(|kind| kind.number() == number)
    }

    /// The number in messages and files.
    #[must_use]
    pub const fn number(self) -> i32 {
        match self {
            Self::Aes128Sha1 => 17,
            Self::Aes256Sha1 => 18,
            Self::Aes128Sha2 => 19,
            Self::Aes256Sha2 => 20,
        }
    }

    /// The number of its checksum type.
    const fn checksum_number(self) -> i32 {
        match self {
            Self::Aes128Sha1 => 15,
            Self::Aes256Sha1 => 16,
            Self::Aes128Sha2 => 19,
            Self::Aes256Sha2 => 20,
        }
    }

    const fn uses_sha1(self) -> bool {
        matches!(self, Self::Aes128Sha1 | Self::Aes256Sha1)
    }

    const fn key_length(self) -> usize {
        match self {
            Self::Aes128Sha1 | Self::Aes128Sha2 => 16,
            Self::Aes256Sha1 | Self::Aes256Sha2 => 32,
        }
    }

    /// The length of checksums.
    #[must_use]
    pub const fn checksum_length(self) -> usize {
        match self {
            Self::Aes128Sha1 | Self::Aes256Sha1 => 12,
            Self::Aes128Sha2 => 16,
            Self::Aes256Sha2 => 24,
        }
    }
}

impl fmt::Display for EncryptionType {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&encryption_type_name(self.number()))
    }
}

/// The name of any encryption type, as in `krb5.conf`.
#[must_use]
pub fn encryption_type_name(number: i32) -> String {
    let name = match number {
        1 => "des-cbc-crc",
        2 => "des-cbc-md4",
        3 => "des-cbc-md5",
        16 => "des3-cbc-sha1",
        17 => "aes128-cts-hmac-sha1-96",
        18 => "aes256-cts-hmac-sha1-96",
        19 => "aes128-cts-hmac-sha256-128",
        20 => "aes256-cts-hmac-sha384-192",
        23 => "arcfour-hmac",
        24 => "arcfour-hmac-exp",
        25 => "camellia128-cts-cmac",
        26 => "camellia256-cts-cmac",
        _ => return format!("encryption type {number}"),
    };
    name.to_owned()
}

/// A key usage number (RFC 4120). Separate keys are derived for each usage, so that one kind of
/// message can't be passed off as another.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Usage(u32);

impl Usage {
    pub(crate) const PREAUTHENTICATION: Self = Self(1);
    pub(crate) const TICKET: Self = Self(2);
    pub(crate) const AS_REPLY: Self = Self(3);
    pub(crate) const TGS_REQUEST_CHECKSUM: Self = Self(6);
    pub(crate) const TGS_AUTHENTICATOR: Self = Self(7);
    pub(crate) const TGS_REPLY: Self = Self(8);
    pub(crate) const AUTHENTICATOR: Self = Self(11);
    pub(crate) const AP_REPLY: Self = Self(12);
    pub(crate) const ACCEPTOR_SEAL: Self = Self(22);
    pub(crate) const INITIATOR_SEAL: Self = Self(24);
}

/// Which key is derived for a [`Usage`].
#[derive(Clone, Copy)]
enum KeyPurpose {
    Encryption = 0xaa,
    Integrity = 0x55,
    Checksum = 0x99,
}

/// A message couldn't be decrypted: it's damaged or was encrypted with another key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[error("the integrity check failed")]
pub struct WrongKey;

/// The key of a principal or session.
#[derive(Clone, PartialEq, Eq)]
pub struct Key {
    kind: EncryptionType,
    bytes: Vec<u8>,
}

impl fmt::Debug for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Key({})", self.kind)
    }
}

impl Key {
    /// Makes a key from its bytes. `None` if their length is wrong for `kind`.
    #[must_use]
    pub fn new(kind: EncryptionType, bytes: &[u8]) -> Option<Self> {
        let bytes = (bytes.len() == kind.key_length()).then(|| bytes.to_vec())?;
        Some(Self { kind, bytes })
    }

    /// Makes a new key.
    pub(crate) fn random(kind: EncryptionType, random: &mut Random) -> Self {
        let mut bytes = vec![0; kind.key_length()];
        random.fill(&mut bytes);
        Self { kind, bytes }
    }

    /// Generates a random key of the same encryption type.
    pub(crate) fn random_of_same_type(&self, random: &mut Random) -> Self {
        Self::random(self.kind, random)
    }

    pub(crate) fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    /// Reads an ASN.1 EncryptionKey. `None` if its type isn't supported or its length is wrong.
    pub(crate) fn from_message(message: &TypedBytes) -> Option<Self> {
        Self::new(
            EncryptionType::from_number(message.kind)?,
            message.value.as_bytes(),
        )
    }

    pub(crate) fn to_message(&self) -> der::Result<TypedBytes> {
        Ok(TypedBytes {
            kind: self.kind.number(),
            value: OctetString::new(self.bytes.as_slice())?,
        })
    }

    /// Its encryption type.
    #[must_use]
    pub const fn kind(&self) -> EncryptionType {
        self.kind
    }

    /// Encrypts a message.
    pub(crate) fn encrypt(
        &self,
        usage: Usage,
        message: &[u8],
        random: &mut Random,
    ) -> der::Result<EncryptedData> {
        let mut confounder = [0; BLOCK];
        random.fill(&mut confounder);
        let cipher = self.encrypt_with(usage, message, confounder);
        Ok(EncryptedData {
            etype: self.kind.number(),
            kvno: None::<UInt32>,
            cipher: OctetString::new(cipher)?,
        })
    }

    fn encrypt_with(&self, usage: Usage, message: &[u8], confounder: [u8; BLOCK]) -> Vec<u8> {
        let mut text = [confounder.as_slice(), message].concat();
        let integrity = self.derive(usage, KeyPurpose::Integrity);
        let sha1 = self.kind.uses_sha1();
        let sha1 = sha1.then(|| self.hmac(&integrity, &[&text]));
        let key = self.derive(usage, KeyPurpose::Encryption);
        crypt(&key, &mut text, Direction::Encrypt);
        // With SHA-1, the HMAC covers the plaintext; with SHA-2, the all-zero IV and the
        // ciphertext.
        let checksum = sha1.unwrap_or_else(|| self.hmac(&integrity, &[&[0; BLOCK], &text]));
        text.extend(checksum);
        text
    }

    /// Decrypts a message.
    pub(crate) fn decrypt(&self, usage: Usage, cipher: &[u8]) -> Result<Vec<u8>, WrongKey> {
        let length = cipher.len().checked_sub(self.kind.checksum_length());
        // Messages are never empty, so the ciphertext must be longer than the confounder.
        let length = length.filter(|length| *length > BLOCK).ok_or(WrongKey)?;
        let (cipher, checksum) = cipher.split_at(length);
        let integrity = self.derive(usage, KeyPurpose::Integrity);
        let key = self.derive(usage, KeyPurpose::Encryption);
        let mut text = cipher.to_vec();
        crypt(&key, &mut text, Direction::Decrypt);
        let expected = match self.kind.uses_sha1() {
            true => self.hmac(&integrity, &[&text]),
            false => self.hmac(&integrity, &[&[0; BLOCK], cipher]),
        };
        if !constant_time_eq(&expected, checksum) {
            return Err(WrongKey);
        }
        Ok(text.split_off(BLOCK))
    }

    /// The checksum of a message that consists of several parts.
    pub(crate) fn checksum(&self, usage: Usage, parts: &[&[u8]]) -> Vec<u8> {
        self.hmac(&self.derive(usage, KeyPurpose::Checksum), parts)
    }

    pub(crate) fn verify_checksum(&self, usage: Usage, parts: &[&[u8]], checksum: &[u8]) -> bool {
        constant_time_eq(&self.checksum(usage, parts), checksum)
    }

    pub(crate) fn checksum_message(&self, usage: Usage, message: &[u8]) -> der::Result<TypedBytes> {
        Ok(TypedBytes {
            kind: self.kind.checksum_number(),
            value: OctetString::new(self.checksum(usage, &[message]))?,
        })
    }

    fn derive(&self, Usage(usage): Usage, purpose: KeyPurpose) -> Vec<u8> {
        let [a, b, c, d] = usage.to_be_bytes();
        let constant = [a, b, c, d, purpose as u8];
        let uses_sha1 = self.kind.uses_sha1();
        let length = if uses_sha1 || matches!(purpose, KeyPurpose::Encryption) {
            self.kind.key_length()
        } else {
            self.kind.checksum_length()
        };
        let mut key = if uses_sha1 {
            let first = encrypt_block(&self.bytes, fold(&constant));
            [first, encrypt_block(&self.bytes, first)].concat()
        } else {
            let bits = u32::try_from(length * 8).expect("at most 256 bits");
            let parts = [&[0, 0, 0, 1], &constant[..], &[0], &bits.to_be_bytes()];
            self.untruncated_hmac(&self.bytes, &parts)
        };
        key.truncate(length);
        key
    }

    fn hmac(&self, key: &[u8], parts: &[&[u8]]) -> Vec<u8> {
        let mut hash = self.untruncated_hmac(key, parts);
        hash.truncate(self.kind.checksum_length());
        hash
    }

    fn untruncated_hmac(&self, key: &[u8], parts: &[&[u8]]) -> Vec<u8> {
        match self.kind {
            EncryptionType::Aes128Sha1 | EncryptionType::Aes256Sha1 => {
                mac::<Hmac<Sha1>>(key, parts)
            }
            EncryptionType::Aes128Sha2 => mac::<Hmac<Sha256>>(key, parts),
            EncryptionType::Aes256Sha2 => mac::<Hmac<Sha384>>(key, parts),
        }
    }
}

fn mac<M: Mac + KeyInit>(key: &[u8], parts: &[&[u8]]) -> Vec<u8> {
    let mut mac: M = KeyInit::new_from_slice(key).expect("a key of any length");
    parts.iter().for_each(|part| mac.update(part));
    mac.finalize().into_bytes().to_vec()
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Direction {
    Encrypt,
    Decrypt,
}

/// Encrypts or decrypts a text of more than one block with CBC and ciphertext stealing.
fn crypt(key: &[u8], text: &mut [u8], direction: Direction) {
    let iv = [0; BLOCK];
    let result = match (key.len(), direction) {
        (16, Direction::Encrypt) => {
            CbcCs3::<Aes128>::new_from_slices(key, &iv).map(|cipher| cipher.encrypt(text))
        }
        (16, Direction::Decrypt) => {
            CbcCs3::<Aes128>::new_from_slices(key, &iv).map(|cipher| cipher.decrypt(text))
        }
        (_, Direction::Encrypt) => {
            CbcCs3::<Aes256>::new_from_slices(key, &iv).map(|cipher| cipher.encrypt(text))
        }
        (_, Direction::Decrypt) => {
            CbcCs3::<Aes256>::new_from_slices(key, &iv).map(|cipher| cipher.decrypt(text))
        }
    };
    assert!(matches!(result, Ok(Ok(()))), "lengths are checked before");
}

fn encrypt_block(key: &[u8], block: [u8; BLOCK]) -> [u8; BLOCK] {
    let mut block = block.into();
    match key.len() {
        16 => Aes128::new_from_slice(key).map(|cipher| cipher.encrypt_block(&mut block)),
        _ => Aes256::new_from_slice(key).map(|cipher| cipher.encrypt_block(&mut block)),
    }
    .expect("a `Key` has 16 or 32 bytes");
    block.into()
}

/// Stretches a constant to one block ("n-fold" in RFC 3961): copies of it, each rotated by 13 more
/// bits, are cut into blocks and added in one's complement.
fn fold(constant: &[u8]) -> [u8; BLOCK] {
    let bits = constant.len() * 8;
    let bit = |at: usize| {
        let copy = at / bits;
        let from = (at % bits + copy * (bits - 13 % bits)) % bits;
        let byte = constant.get(from / 8).expect("`from` is less than `bits`");
        u128::from(byte >> (7 - from % 8) & 1)
    };
    // The least common multiple of the constant's length and the block size, in blocks.
    let blocks = constant.len() >> constant.len().trailing_zeros().min(4);
    let sum = (0..blocks).fold(0u128, |sum, block| {
        let first = block * 128;
        let number = (first..first + 128).fold(0, |number, at| number << 1 | bit(at));
        let (sum, carry) = sum.overflowing_add(number);
        sum.wrapping_add(carry.into())
    });
    sum.to_be_bytes()
}

#[cfg(test)]
mod tests;
