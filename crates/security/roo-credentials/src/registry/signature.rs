//! The host that adds a CA, a host, a client's certificate or a join token signs the entry. So an operator's
//! stolen credentials can't add a login, and neither can nodes that were planted in restored or adopted data.

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use roo_tls::pki::{HostKey, PkiError, is_signed_by};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::{Ca, Client, Host, Registry};

/// Who has added an entry.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
pub struct Signature {
    /// A [`HostKey::id`].
    pub signer: String,
    value: String,
}

pub(crate) trait Signed {
    /// The entry's key, and its fields that never change.
    fn signed_content(&self, key: &str) -> Value;
    fn signature(&self) -> &Signature;

    fn sign(&self, key: &str, signer: &HostKey) -> Result<Signature, PkiError> {
        let value = signer.sign(self.signed_content(key).to_string().as_bytes())?;
        Ok(Signature {
            signer: signer.id(),
            value: BASE64_STANDARD.encode(value),
        })
    }

    fn is_signed_by(&self, key: &str, signer: &Host) -> bool {
        let content = self.signed_content(key).to_string();
        let value = BASE64_STANDARD.decode(&self.signature().value);
        value.is_ok_and(|value| is_signed_by(&signer.endorsement, content.as_bytes(), &value))
    }

    /// The host that has signed the entry, if `registry` knows it. It may have been removed since.
    fn signer<'a>(&self, key: &str, registry: &'a Registry) -> Option<&'a Host> {
        let signer = registry.hosts.get(&self.signature().signer);
        signer.filter(|signer| self.is_signed_by(key, signer))
    }
}

impl Signed for Ca {
    fn signed_content(&self, key: &str) -> Value {
        json!([
            "ca",
            key,
            self.generation,
            self.certificates,
            self.accepts_unrecorded
        ])
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }
}

impl Signed for Host {
    fn signed_content(&self, key: &str) -> Value {
        json!([
            "host",
            key,
            self.id,
            self.names,
            self.join_port,
            self.endorsement
        ])
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }
}

impl Signed for Client {
    fn signed_content(&self, key: &str) -> Value {
        json!([
            "client",
            key,
            self.subject,
            self.is_operator,
            self.ca_generation,
            self.serial,
            self.valid_from,
            self.expires_at
        ])
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }
}
