//! Where the files of a data directory come from: an ordinary restart, a copy, or another program.
//! A starting server checks its logs against the file `roo.state` to detect lost data, and the
//! origin determines how far it can trust that file.
//!
//! The *durable mark* in `roo.state` is the zxid up to which the log is known to be synced. A *live
//! copy* is one that may have been made while a server was writing the files.

/// Where the files come from. A start determines this once, before it reads the history.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Origin {
    /// This server wrote `roo.state` in this directory: an ordinary restart.
    Own(Shutdown),
    /// There is no intact `roo.state`, and no sign of a copy. The directory is new, was emptied,
    /// comes from Apache ZooKeeper, or is damaged.
    Unknown,
    /// The files, including `roo.state`, were copied here.
    Copy(Shutdown),
    /// Logs or snapshots were copied here without `roo.state`.
    CopyWithoutState,
    /// The directory is the original, but its `roo.state` is a copy or has another server's id. The
    /// logs may be newer than that file.
    ReplacedState(Shutdown),
}

/// What `roo.state` says about the server that wrote it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Shutdown {
    /// The server had stopped cleanly.
    Clean,
    /// The server had crashed, or was still running when the file was copied.
    Unclean,
}

impl Origin {
    /// `None` without an intact `roo.state`.
    pub(super) const fn shutdown(self) -> Option<Shutdown> {
        match self {
            Self::Own(it) | Self::Copy(it) | Self::ReplacedState(it) => Some(it),
            Self::Unknown | Self::CopyWithoutState => None,
        }
    }

    /// Whether the start has found an intact `roo.state`.
    pub(super) const fn has_state(self) -> bool {
        self.shutdown().is_some()
    }

    /// Whether files were copied here, and so may be old.
    pub(super) const fn is_copy(self) -> bool {
        match self {
            Self::Copy(_) | Self::CopyWithoutState | Self::ReplacedState(_) => true,
            Self::Own(_) | Self::Unknown => false,
        }
    }

    /// Whether the files may have been copied one by one while a server was writing them.
    pub(super) fn is_live_copy(self) -> bool {
        self.is_copy() && self.shutdown() != Some(Shutdown::Clean)
    }

    /// Whether a history that ends before the durable mark has lost records. In a live copy, the
    /// logs may just have been copied earlier than `roo.state`.
    pub(super) fn has_reliable_mark(self) -> bool {
        self.has_state() && !self.is_live_copy()
    }

    /// Whether a log may have been copied just before its server truncated it. The truncated
    /// records then mark the end of the copy, and aren't damage.
    pub(super) const fn may_have_truncated_records(self) -> bool {
        matches!(self, Self::Copy(Shutdown::Unclean) | Self::CopyWithoutState)
    }
}
