//! The admin token: a secret that a server writes to its data directory at each start.
//!
//! On the client port, [`LOGIN_COMMAND`] returns the path of the file. The client then repeats it with
//! a proof that covers the address which it has dialled. So a false server learns nothing, and can't
//! relay the proof to the real one.

use std::fs::{self, File};
use std::io::{self, Read as _};
use std::net::SocketAddr;
use std::path::Path;

use base64::Engine as _;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use hmac::{Hmac, KeyInit as _, Mac as _};
use sha2::Sha256;

use crate::{is_same_secret, random_text};

/// The name of the file in `dataDir`.
pub const TOKEN_FILE: &str = "roo.token";
/// The admin command that logs in. Its optional argument is `proof`, and its response has `file`.
pub const LOGIN_COMMAND: &str = "token_login";
/// The length of a token in characters.
const LENGTH: usize = 24;

/// The content of [`TOKEN_FILE`].
pub struct AdminToken(String);

impl AdminToken {
    /// Creates a random token.
    ///
    /// # Errors
    /// If the system has no random numbers.
    pub fn generate() -> io::Result<Self> {
        random_text().map(Self)
    }

    /// Reads a token; `None` if the file is unreadable or has none. `path` may come from a stranger.
    #[must_use]
    pub fn read(path: &Path) -> Option<Self> {
        if !path.ends_with(TOKEN_FILE) || !fs::symlink_metadata(path).ok()?.is_file() {
            return None;
        }
        let mut text = String::new();
        File::open(path)
            .ok()?
            .take(LENGTH as u64 + 1)
            .read_to_string(&mut text)
            .ok()?;
        (text.len() == LENGTH && BASE64_URL_SAFE_NO_PAD.decode(&text).is_ok()).then_some(Self(text))
    }

    /// The token, as in its file.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// The proof for a session that is connected to the address `server`.
    #[must_use]
    pub fn proof(&self, server: SocketAddr, session: i64) -> Option<String> {
        let mut mac = Hmac::<Sha256>::new_from_slice(self.0.as_bytes()).ok()?;
        let (ip, port) = (server.ip().to_canonical(), server.port());
        mac.update(format!("{ip} {port} {session}").as_bytes());
        Some(BASE64_URL_SAFE_NO_PAD.encode(mac.finalize().into_bytes()))
    }

    /// Whether `proof` is right for a connection whose local address is `server`.
    #[must_use]
    pub fn accepts_proof(&self, proof: &str, server: SocketAddr, session: i64) -> bool {
        self.proof(server, session)
            .is_some_and(|it| is_same_secret(&it, proof))
    }
}
