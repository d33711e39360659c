//! Parses the directive lists in DIGEST-MD5 tokens (RFC 2831), such as `realm="a",qop=auth`.

use crate::mechanism::SaslError;

/// The name, in lower case, and the value of each directive.
pub(super) struct Directives(Vec<(String, Vec<u8>)>);

impl Directives {
    pub(super) fn parse(text: &[u8]) -> Result<Self, SaslError> {
        let mut bytes = text.iter().copied().peekable();
        let mut directives = Vec::new();
        loop {
            while bytes.next_if(|b| *b == b',' || is_space(*b)).is_some() {}
            if bytes.peek().is_none() {
                return Ok(Self(directives));
            }
            let mut name = String::new();
            while let Some(byte) = bytes.next_if(|b| *b != b'=') {
                name.push(char::from(byte.to_ascii_lowercase()));
            }
            if bytes.next().is_none() {
                return Err(SaslError::Malformed("a directive has no value"));
            }
            let value = value(&mut bytes)?;
            directives.push((name.trim_ascii().to_owned(), value));
        }
    }

    /// The value with this name.
    ///
    /// # Errors
    /// If the directive appears more than once.
    pub(super) fn get(&self, name: &str) -> Result<Option<&[u8]>, SaslError> {
        let mut values = self.0.iter().filter(|(key, _)| key == name);
        let first = values.next().map(|(_, value)| value.as_slice());
        if values.next().is_some() {
            return Err(SaslError::Malformed("a directive appears twice"));
        }
        Ok(first)
    }

    /// The first value with this name.
    pub(super) fn first(&self, name: &str) -> Option<&[u8]> {
        let found = self.0.iter().find(|(key, _)| key == name);
        found.map(|(_, value)| value.as_slice())
    }

    /// The value with this name, which must be in the list.
    pub(super) fn require(&self, name: &str) -> Result<&[u8], SaslError> {
        let missing = SaslError::Malformed("a required directive is missing");
        self.get(name)?.ok_or(missing)
    }
}

fn value(bytes: &mut std::iter::Peekable<impl Iterator<Item = u8>>) -> Result<Vec<u8>, SaslError> {
    while bytes.next_if(|b| is_space(*b)).is_some() {}
    let mut value = Vec::new();
    if bytes.next_if_eq(&b'"').is_none() {
        while let Some(byte) = bytes.next_if(|b| *b != b',' && !is_space(*b)) {
            value.push(byte);
        }
        return Ok(value);
    }
    loop {
        match bytes.next() {
            Some(b'"') => return Ok(value),
            Some(b'\\') => value.extend(bytes.next()),
            Some(byte) => value.push(byte),
            None => return Err(SaslError::Malformed("a value has no closing quote")),
        }
    }
}

/// Writes a value in quotes.
pub(super) fn quoted(value: &[u8]) -> Vec<u8> {
    let mut out = vec![b'"'];
    for byte in value {
        if matches!(byte, b'"' | b'\\') {
            out.push(b'\\');
        }
        out.push(*byte);
    }
    out.push(b'"');
    out
}

fn is_space(byte: u8) -> bool {
    matches!(byte, b' ' | b'\t' | b'\r' | b'\n')
}
