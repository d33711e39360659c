//! The four-letter words that clients may send instead of a handshake.

macro_rules! words {
    ($($(#[$doc:meta])* $name:ident = $text:literal),* $(,)?) => {
        /// A command that fits into the first four bytes of a connection.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum FourLetterWord {
            $($(#[$doc])* $name,)*
            /// What telnet sends when it closes.
            TelnetClose,
        }

        impl FourLetterWord {
            /// The word in the first four bytes of a connection.
            #[must_use]
            pub const fn recognise(bytes: [u8; 4]) -> Option<Self> {
                match &bytes {
                    $($text => Some(Self::$name),)*
                    [0xFF, 0xF4, 0xFF, 0xFD] => Some(Self::TelnetClose),
                    _ => None,
                }
            }

            /// The name used in the whitelist and in refusals.
            #[must_use]
            pub fn name(self) -> &'static str {
                let name: &[u8] = match self {
                    $(Self::$name => $text,)*
                    Self::TelnetClose => b"telnet close",
                };
                core::str::from_utf8(name).unwrap_or_default()
            }
        }
    };
}

words! {
    // Compat: C-220 in differences.md: Apache has no such word.
    /// The version of ClickHouse Keeper's protocol.
    Apiv = b"apiv",
    /// The configuration.
    Conf = b"conf",
    /// Every connection.
    Cons = b"cons",
    /// Resets the statistics of all connections.
    Crst = b"crst",
    /// Sizes of the directories.
    Dirs = b"dirs",
    /// Sessions and ephemerals.
    Dump = b"dump",
    /// The environment.
    Envi = b"envi",
    /// The trace mask.
    Gtmk = b"gtmk",
    /// The extensions of ClickHouse Keeper.
    Ftfl = b"ftfl",
    /// Digests of the tree.
    Hash = b"hash",
    /// Read-only or not.
    Isro = b"isro",
    /// The log's first and last transactions.
    Lgif = b"lgif",
    /// The metrics.
    Mntr = b"mntr",
    /// Whether the process is alive.
    Ruok = b"ruok",
    /// The server's status in its ensemble.
    // Compat: C-70 in differences.md: Apache has no such word.
    Peer = b"peer",
    /// The server in brief.
    Srvr = b"srvr",
    /// Resets the statistics of the server.
    Srst = b"srst",
    /// The server and its connections.
    Stat = b"stat",
    /// Sets the trace mask.
    Stmk = b"stmk",
    /// Watches by session.
    Wchc = b"wchc",
    /// Watches by path.
    Wchp = b"wchp",
    /// Watches in brief.
    Wchs = b"wchs",
}

/// The size of an `stmk` command in bytes: the word, and an 8-byte trace mask.
const STMK_SIZE: usize = 12;

impl FourLetterWord {
    /// Whether more than `received_bytes` must arrive before the word can be answered. Only `stmk`
    /// has an argument, which is awaited if setting the trace mask is allowed (`mask_settable`).
    #[must_use]
    pub fn needs_more(self, received_bytes: usize, mask_settable: bool) -> bool {
        self == Self::Stmk && mask_settable && received_bytes < STMK_SIZE
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn words_are_recognised_exactly() {
        assert_eq!(
            FourLetterWord::recognise(*b"ruok"),
            Some(FourLetterWord::Ruok)
        );
        assert_eq!(FourLetterWord::recognise(*b"RUOK"), None);
        assert_eq!(
            FourLetterWord::recognise([0xFF, 0xF4, 0xFF, 0xFD]),
            Some(FourLetterWord::TelnetClose)
        );
        assert_eq!(FourLetterWord::Stmk.name(), "stmk");
        assert!(
            FourLetterWord::Stmk.needs_more(11, true) && !FourLetterWord::Stmk.needs_more(4, false)
        );
    }
}
