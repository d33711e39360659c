//! What an I/O thread passes on to the threads for four-letter words and admin commands.

use std::sync::Arc;

use roo_proto::four_letter_word::FourLetterWord;
use roo_proto::ids::SessionId;

use crate::access::Principal;
use crate::shared::io_handle::ConnectionKey;

/// A four-letter word that a client has sent.
#[derive(Clone, Copy, Debug)]
pub struct WordRequest {
    pub key: ConnectionKey,
    pub word: FourLetterWord,
    /// The trace mask that follows the word `stmk`.
    pub argument: Option<i64>,
}

/// A client's request for a command.
#[derive(Debug)]
pub struct Call {
    pub key: ConnectionKey,
    /// The xid for the reply.
    pub xid: i32,
    pub session: SessionId,
    pub principal: Principal,
    /// The caller's certificate, in an ensemble of `roo init`.
    pub certificate: Option<Arc<roo_credentials::trust_store::Login>>,
    pub command: String,
    pub arguments: Arguments,
}

impl Call {
    /// The value of an argument.
    ///
    /// # Errors
    /// If it's missing.
    pub(crate) fn required(&self, name: &str) -> Result<&str, String> {
        let missing = || format!("{}: the argument {name} is missing", self.command);
        self.arguments.get(name).ok_or_else(missing)
    }
}

/// The arguments of a command, by name.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Arguments(pub Vec<(String, String)>);

impl Arguments {
    /// The first value with this name.
    #[must_use]
    pub fn get(&self, name: &str) -> Option<&str> {
        let mut pairs = self.0.iter();
        pairs.find_map(|(key, value)| (key == name).then_some(value.as_str()))
    }
}
