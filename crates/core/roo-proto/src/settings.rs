//! Values of settings that the configuration shares with the replica and the links between servers.
//! They are here so that the configuration needn't depend on those crates.

/// The default of `leaderPriority`.
pub const DEFAULT_PRIORITY: u32 = 1;

/// The consistency of reads (`readMode`).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum ReadMode {
    /// Reads use the state of the client's server, like in Apache ZooKeeper.
    #[default]
    Local,
    /// Reads see everything that the leader has committed. They can still be stale if the leader
    /// has been replaced and doesn't know it yet.
    Leader,
    /// Reads are linearizable: a quorum confirms that the leader still leads.
    Quorum,
}

/// How many times a server tries to bind its peer port.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BindAttempts {
    /// Until its name resolves to an address of this host; but only a few times if the port is in
    /// use.
    Auto,
    /// This many times, whatever the error.
    Exactly(u32),
    /// Until it succeeds, whatever the error.
    Unlimited,
}

/// The addresses on which a server listens for other servers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Listen {
    /// The addresses in the server's own `server.N` line.
    OwnAddresses,
    /// All interfaces, with the ports in the server's own `server.N` line.
    AllInterfaces,
}
