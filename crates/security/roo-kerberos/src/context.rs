//! The GSS-API security context that a Kerberos login establishes. It signs and verifies messages
//! as wrap tokens (RFC 4121, section 4.2).

use thiserror::Error;

use crate::key::{Key, Usage};

const HEADER_BYTES: usize = 16;
/// A bit in the flags of a token's header, like `SEALED` and `ACCEPTOR_SUBKEY`.
const SENT_BY_ACCEPTOR: u8 = 1;
const SEALED: u8 = 2;
const ACCEPTOR_SUBKEY: u8 = 4;

/// One side of a login.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Side {
    Initiator,
    Acceptor,
}

impl Side {
    const fn flag(self) -> u8 {
        match self {
            Self::Initiator => 0,
            Self::Acceptor => SENT_BY_ACCEPTOR,
        }
    }

    const fn usage(self) -> Usage {
        match self {
            Self::Initiator => Usage::INITIATOR_SEAL,
            Self::Acceptor => Usage::ACCEPTOR_SEAL,
        }
    }

    const fn other(self) -> Self {
        match self {
            Self::Initiator => Self::Acceptor,
            Self::Acceptor => Self::Initiator,
        }
    }
}

/// Which key signs the messages.
#[derive(Clone, Debug)]
pub(crate) enum SigningKey {
    /// The ticket's session key, or the initiator's subkey.
    Initiator(Key),
    /// The acceptor's subkey.
    Acceptor(Key),
}

/// The state of one side after a login. It signs messages, but doesn't encrypt them.
#[derive(Clone, Debug)]
pub struct Context {
    side: Side,
    key: Key,
    subkey_flag: u8,
    next_sequence: u64,
}

/// A message isn't from the other side, or was changed on the way.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum UnwrapError {
    /// It doesn't have the right form.
    #[error("not a signed message")]
    Malformed,
    /// The message is encrypted; only signed messages are supported.
    #[error("the message is encrypted, which isn't supported")]
    Encrypted,
    /// The signature is wrong.
    #[error("a signature is wrong")]
    WrongSignature,
}

impl Context {
    pub(crate) fn new(side: Side, key: SigningKey, first_sequence: u32) -> Self {
        let (key, subkey_flag) = match key {
            SigningKey::Initiator(key) => (key, 0),
            SigningKey::Acceptor(key) => (key, ACCEPTOR_SUBKEY),
        };
        Self {
            side,
            key,
            subkey_flag,
            next_sequence: first_sequence.into(),
        }
    }

    fn flags(&self, sender: Side) -> u8 {
        sender.flag() | self.subkey_flag
    }

    /// Signs a message.
    pub fn wrap(&mut self, message: &[u8]) -> Vec<u8> {
        let sequence = self.next_sequence.to_be_bytes();
        self.next_sequence += 1;
        let start = [5, 4, self.flags(self.side), 0xff];
        // The signature is computed with the header's EC (extra count) and RRC (right rotation
        // count) set to zero.
        let header = [&start[..], &[0; 4], &sequence].concat();
        let signature = self.key.checksum(self.side.usage(), &[message, &header]);
        let length = u16::try_from(signature.len()).expect("at most 24 bytes");
        let ec_and_rrc = [length.to_be_bytes(), [0; 2]].concat();
        [&start[..], &ec_and_rrc, &sequence, message, &signature].concat()
    }

    /// Checks the signature of the other side's message.
    ///
    /// The order of messages isn't checked: a login has only one in each direction.
    ///
    /// # Errors
    /// If the other side didn't sign exactly this message.
    pub fn unwrap(&self, token: &[u8]) -> Result<Vec<u8>, UnwrapError> {
        let sender = self.side.other();
        let (header, body) = token
            .split_at_checked(HEADER_BYTES)
            .ok_or(UnwrapError::Malformed)?;
        let &[
            5,
            4,
            flags,
            0xff,
            ec_high,
            ec_low,
            rrc_high,
            rrc_low,
            ref sequence @ ..,
        ] = header
        else {
            return Err(UnwrapError::Malformed);
        };
        if flags & SEALED != 0 {
            return Err(UnwrapError::Encrypted);
        }
        let length = self.key.kind().checksum_length();
        let length_matches = usize::from(u16::from_be_bytes([ec_high, ec_low])) == length;
        if flags != self.flags(sender) || !length_matches || body.len() < length {
            return Err(UnwrapError::Malformed);
        }
        let mut body = body.to_vec();
        // Undo the rotation by RRC, with which Windows moves the signature to the front.
        let rotation = usize::from(u16::from_be_bytes([rrc_high, rrc_low]));
        if rotation >= body.len() {
            return Err(UnwrapError::Malformed);
        }
        body.rotate_left(rotation);
        let signature = body.split_off(body.len() - length);
        let header = [&[5, 4, flags, 0xff, 0, 0, 0, 0], sequence].concat();
        let parts: [&[u8]; 2] = [&body, &header];
        if !self.key.verify_checksum(sender.usage(), &parts, &signature) {
            return Err(UnwrapError::WrongSignature);
        }
        Ok(body)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::key::EncryptionType;

    #[test]
    fn each_side_reads_what_the_other_signed() {
        for kind in EncryptionType::ALL {
            let key = Key::new(kind, &[3; 32]).or_else(|| Key::new(kind, &[3; 16]));
            let key = SigningKey::Acceptor(key.unwrap());
            let mut acceptor = Context::new(Side::Acceptor, key.clone(), 7);
            let mut initiator = Context::new(Side::Initiator, key, 9);
            for message in [&b""[..], b"hello"] {
                let token = acceptor.wrap(message);
                assert_eq!(token[..4], [5, 4, 5, 0xff]);
                assert_eq!(initiator.unwrap(&token), Ok(message.to_vec()));
                // It isn't taken for a message of the initiator.
                assert_eq!(acceptor.unwrap(&token), Err(UnwrapError::Malformed));
                for at in 0..token.len() {
                    let mut changed = token.clone();
                    changed[at] ^= 1;
                    assert!(initiator.unwrap(&changed).is_err(), "byte {at}");
                    assert!(initiator.unwrap(&token[..at]).is_err());
                }
                let token = initiator.wrap(message);
                assert_eq!(acceptor.unwrap(&token), Ok(message.to_vec()));
            }
        }
    }

    #[test]
    fn a_rotated_message_is_read() {
        let key = Key::new(EncryptionType::Aes128Sha1, &[3; 16]).unwrap();
        let key = SigningKey::Initiator(key);
        let mut initiator = Context::new(Side::Initiator, key.clone(), 1);
        let acceptor = Context::new(Side::Acceptor, key, 1);
        let mut token = initiator.wrap(b"hello");
        token[HEADER_BYTES..].rotate_right(12);
        token[7] = 12;
        assert_eq!(acceptor.unwrap(&token), Ok(b"hello".to_vec()));
    }
}
