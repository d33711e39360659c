//! Errors, classified by what the caller can do about them.

use std::fmt;

use roo_proto::error_code::ErrorCode;

use crate::event::WatchEnd;

/// The text in [`ErrorKind::BadArguments`] when the server, not the client, rejected the arguments.
const REJECTED: &str = "rejected by the server";

/// Why a server rejects the creation of a sequential node, once the client has checked its arguments.
const NO_NUMBERS_LEFT: &str = "the parent has used all its sequence numbers; stop the applications \
                               that use it, delete it, and create it again";

/// The result of a call.
pub type Result<T, E = Error> = std::result::Result<T, E>;

/// Turns `NoNode` into `None`.
pub(crate) fn none_if_missing<T>(result: Result<T>) -> Result<Option<T>> {
    match result {
        Err(error) if *error.kind() == ErrorKind::NoNode => Ok(None),
        other => other.map(Some),
    }
}

/// Why a call failed, with its operation and path.
///
/// [`Error::is_retryable`] says whether the same call may succeed if it is repeated,
/// [`Error::outcome_unknown`] whether it may have taken effect despite the error, and
/// [`Error::session_lost`] whether the session is over, along with its ephemeral nodes, locks and
/// watches.
#[derive(Clone, PartialEq, Eq)]
pub struct Error(Box<Inner>);

#[derive(Clone, Debug, PartialEq, Eq)]
struct Inner {
    kind: ErrorKind,
    operation: &'static str,
    path: Option<String>,
    chroot: Option<String>,
    /// Whether the request was sent to a server, so that it may have taken effect.
    sent: bool,
    failed_op: Option<usize>,
    op_codes: Vec<ErrorCode>,
}

/// Why a call failed.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ErrorKind {
    /// The node, or its parent, does not exist.
    NoNode,
    /// The node already exists.
    NodeExists,
    /// The node has children.
    NotEmpty,
    /// The node's version doesn't match the expected one.
    BadVersion,
    /// The session's identities don't have the required permission.
    NoAuth,
    /// An ephemeral node cannot have children.
    NoChildrenForEphemerals,
    /// The access control list is empty, or has a scheme or an id that the server doesn't accept.
    InvalidAcl,
    /// A write was sent to a server without a quorum.
    NotReadOnly,
    /// A local session can't create ephemeral nodes.
    EphemeralOnLocalSession,
    /// The watch to remove doesn't exist.
    NoWatcher,
    /// A hard quota would be exceeded.
    QuotaExceeded,
    /// The server does not allow reconfiguration.
    ReconfigDisabled,
    /// Another reconfiguration is in progress.
    ReconfigInProgress,
    /// No quorum of the new ensemble is connected.
    NewConfigNoQuorum,
    /// The server rejected the request, because it's overloaded or one of its limits is reached.
    Throttled,
    /// The server doesn't support the operation, or has it disabled.
    Unimplemented,
    /// The server has already discarded changes that a change feed hasn't read yet, or a restore
    /// has undone changes that it has read.
    HistoryGone,
    /// A subtree changes faster than it can be read from a server without a change feed.
    TooManyChanges,
    /// Any other error code from the server.
    Server(ErrorCode),
    /// The connection was lost before the reply arrived.
    ConnectionLoss,
    /// The session has expired: the servers didn't hear from the client within the session timeout.
    SessionExpired,
    /// Authentication failed, which ended the session.
    AuthFailed,
    /// The SASL login failed, which ended the session. Contains the reason.
    LoginFailed(String),
    /// The call took longer than `Options::with_request_timeout`.
    TimedOut,
    /// The client is closed.
    Closed,
    /// The arguments are invalid, for the given reason.
    BadArguments(String),
    /// The connect string is invalid, for the given reason.
    BadConnectString(String),
    /// No server could be reached. Contains the error for each address.
    Unreachable(String),
    /// The peer doesn't speak ZooKeeper's protocol. Contains what the peer sent.
    NotZooKeeper(String),
    /// The client can't use any of the servers, and retrying doesn't help: for example, their
    /// certificates aren't trusted, or they require TLS and the client doesn't use it. Contains the
    /// reason and the remedy.
    Rejected(String),
    /// A request or a reply exceeds its size limit.
    TooLarge {
        /// Size of the packet in bytes.
        bytes: usize,
        /// The limit in bytes: `Options::with_max_packet_bytes` for requests, `Options::with_max_reply_bytes`
        /// for replies.
        limit: usize,
    },
    /// The reply can't be decoded, for the given reason.
    Protocol(String),
}

impl ErrorKind {
    /// Converts a server's error code.
    #[must_use]
    pub fn from_code(code: ErrorCode) -> Self {
        match code {
            ErrorCode::NO_NODE => Self::NoNode,
            ErrorCode::NODE_EXISTS => Self::NodeExists,
            ErrorCode::NOT_EMPTY => Self::NotEmpty,
            ErrorCode::BAD_VERSION => Self::BadVersion,
            ErrorCode::NO_AUTH => Self::NoAuth,
            ErrorCode::NO_CHILDREN_FOR_EPHEMERALS => Self::NoChildrenForEphemerals,
            ErrorCode::INVALID_ACL => Self::InvalidAcl,
            ErrorCode::NOT_READ_ONLY => Self::NotReadOnly,
            ErrorCode::EPHEMERAL_ON_LOCAL_SESSION => Self::EphemeralOnLocalSession,
            ErrorCode::NO_WATCHER => Self::NoWatcher,
            ErrorCode::QUOTA_EXCEEDED => Self::QuotaExceeded,
            ErrorCode::RECONFIG_DISABLED => Self::ReconfigDisabled,
            ErrorCode::RECONFIG_IN_PROGRESS => Self::ReconfigInProgress,
            ErrorCode::NEW_CONFIG_NO_QUORUM => Self::NewConfigNoQuorum,
            ErrorCode::THROTTLED_OP | ErrorCode::SYSTEM_ERROR => Self::Throttled,
            ErrorCode::UNIMPLEMENTED => Self::Unimplemented,
            ErrorCode::CONNECTION_LOSS => Self::ConnectionLoss,
            ErrorCode::SESSION_EXPIRED | ErrorCode::UNKNOWN_SESSION => Self::SessionExpired,
            ErrorCode::AUTH_FAILED | ErrorCode::SESSION_CLOSED_REQUIRE_SASL_AUTH => {
                Self::AuthFailed
            }
            ErrorCode::BAD_ARGUMENTS => Self::BadArguments(REJECTED.into()),
            other => Self::Server(other),
        }
    }

    /// The closest error code of the protocol.
    #[must_use]
    pub const fn code(&self) -> ErrorCode {
        match self {
            Self::NoNode => ErrorCode::NO_NODE,
            Self::NodeExists => ErrorCode::NODE_EXISTS,
            Self::NotEmpty => ErrorCode::NOT_EMPTY,
            Self::BadVersion => ErrorCode::BAD_VERSION,
            Self::NoAuth => ErrorCode::NO_AUTH,
            Self::NoChildrenForEphemerals => ErrorCode::NO_CHILDREN_FOR_EPHEMERALS,
            Self::InvalidAcl => ErrorCode::INVALID_ACL,
            Self::NotReadOnly => ErrorCode::NOT_READ_ONLY,
            Self::EphemeralOnLocalSession => ErrorCode::EPHEMERAL_ON_LOCAL_SESSION,
            Self::NoWatcher => ErrorCode::NO_WATCHER,
            Self::QuotaExceeded => ErrorCode::QUOTA_EXCEEDED,
            Self::ReconfigDisabled => ErrorCode::RECONFIG_DISABLED,
            Self::ReconfigInProgress => ErrorCode::RECONFIG_IN_PROGRESS,
            Self::NewConfigNoQuorum => ErrorCode::NEW_CONFIG_NO_QUORUM,
            Self::Throttled | Self::TooManyChanges => ErrorCode::THROTTLED_OP,
            Self::HistoryGone => ErrorCode::BAD_ARGUMENTS,
            Self::Unimplemented => ErrorCode::UNIMPLEMENTED,
            Self::Server(code) => *code,
            Self::ConnectionLoss
            | Self::Unreachable(_)
            | Self::NotZooKeeper(_)
            | Self::Rejected(_) => ErrorCode::CONNECTION_LOSS,
            Self::SessionExpired => ErrorCode::SESSION_EXPIRED,
            Self::AuthFailed | Self::LoginFailed(_) => ErrorCode::AUTH_FAILED,
            Self::TimedOut => ErrorCode::REQUEST_TIMEOUT,
            Self::Closed => ErrorCode::CONNECTION_LOSS,
            Self::BadArguments(_) | Self::BadConnectString(_) | Self::TooLarge { .. } => {
                ErrorCode::BAD_ARGUMENTS
            }
            Self::Protocol(_) => ErrorCode::MARSHALLING_ERROR,
        }
    }
}

impl Error {
    /// Creates an error for an operation without a path. Recipes and callers use it to report
    /// errors of their own.
    #[must_use]
    pub fn new(kind: ErrorKind, operation: &'static str) -> Self {
        Self(Box::new(Inner {
            kind,
            operation,
            path: None,
            chroot: None,
            sent: false,
            failed_op: None,
            op_codes: Vec::new(),
        }))
    }

    /// Replaces the operation.
    #[must_use]
    pub fn in_operation(mut self, operation: &'static str) -> Self {
        self.0.operation = operation;
        self
    }

    /// Replaces the path.
    #[must_use]
    pub fn at(mut self, path: &str) -> Self {
        self.0.path = Some(path.to_owned());
        self
    }

    pub(crate) fn with_chroot(mut self, chroot: &str) -> Self {
        self.0.chroot = (!chroot.is_empty()).then(|| chroot.to_owned());
        self
    }

    /// Explains the error of an operation that was to create a node, if that node is sequential.
    pub(crate) fn creating(mut self, is_sequential: bool) -> Self {
        if let ErrorKind::BadArguments(why) = &mut self.0.kind
            && why == REJECTED
            && is_sequential
        {
            *why = NO_NUMBERS_LEFT.into();
        }
        self
    }

    pub(crate) fn with_sent(mut self, sent: bool) -> Self {
        self.0.sent = sent;
        self
    }

    pub(crate) fn in_multi(mut self, failed_op: usize, op_codes: Vec<ErrorCode>) -> Self {
        self.0.failed_op = Some(failed_op);
        self.0.op_codes = op_codes;
        self
    }

    /// The kind of error.
    #[must_use]
    pub const fn kind(&self) -> &ErrorKind {
        &self.0.kind
    }

    /// The protocol's error code closest to [`Error::kind`].
    #[must_use]
    pub const fn code(&self) -> ErrorCode {
        self.0.kind.code()
    }

    /// The path of the call, as the caller passed it.
    #[must_use]
    pub fn path(&self) -> Option<&str> {
        self.0.path.as_deref()
    }

    /// The client's chroot, if it has one.
    #[must_use]
    pub fn chroot(&self) -> Option<&str> {
        self.0.chroot.as_deref()
    }

    /// The name of the operation: `create`, `get`, ...
    #[must_use]
    pub const fn operation(&self) -> &'static str {
        self.0.operation
    }

    /// Whether the same call may succeed if it is repeated, because the connection or the server
    /// caused the error, not the call. If [`Error::outcome_unknown`] is true as well, the repeated
    /// call may take effect twice.
    #[must_use]
    pub const fn is_retryable(&self) -> bool {
        matches!(
            self.0.kind,
            ErrorKind::ConnectionLoss
                | ErrorKind::Unreachable(_)
                | ErrorKind::TimedOut
                | ErrorKind::Throttled
                | ErrorKind::TooManyChanges
                | ErrorKind::NotReadOnly
                | ErrorKind::ReconfigInProgress
                | ErrorKind::NewConfigNoQuorum
        )
    }

    /// Whether the call may have taken effect, or still may: the request was sent, but there was no
    /// usable reply.
    #[must_use]
    pub const fn outcome_unknown(&self) -> bool {
        self.0.sent
            && matches!(
                self.0.kind,
                ErrorKind::ConnectionLoss
                    | ErrorKind::TimedOut
                    | ErrorKind::SessionExpired
                    | ErrorKind::AuthFailed
                    | ErrorKind::LoginFailed(_)
                    | ErrorKind::Closed
                    | ErrorKind::Protocol(_)
                    | ErrorKind::TooLarge { .. }
            )
    }

    /// Whether a node isn't as the caller expected, usually because another client has changed it.
    /// If so, read it again and decide again.
    #[must_use]
    pub const fn is_conflict(&self) -> bool {
        matches!(
            self.0.kind,
            ErrorKind::BadVersion | ErrorKind::NodeExists | ErrorKind::NoNode | ErrorKind::NotEmpty
        )
    }

    /// Whether the session is over. If so, connect a new [`crate::Client`].
    #[must_use]
    pub const fn session_lost(&self) -> bool {
        matches!(
            self.0.kind,
            ErrorKind::SessionExpired
                | ErrorKind::AuthFailed
                | ErrorKind::LoginFailed(_)
                | ErrorKind::Closed
        )
    }

    /// The index of the operation that failed in a multi, from 0.
    #[must_use]
    pub const fn failed_op(&self) -> Option<usize> {
        self.0.failed_op
    }

    /// The server's error code for each operation of a multi: OK before the one that failed,
    /// RUNTIME_INCONSISTENCY after it. Empty for other errors.
    #[must_use]
    pub fn op_codes(&self) -> &[ErrorCode] {
        &self.0.op_codes
    }

    fn fmt_kind(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.0.kind {
            ErrorKind::NoNode if self.0.operation.starts_with("create") => {
                f.write_str("the parent node does not exist")
            }
            ErrorKind::NoNode => f.write_str("the node does not exist"),
            ErrorKind::NodeExists => f.write_str("the node already exists"),
            ErrorKind::NotEmpty => f.write_str("the node has children; delete them first"),
            ErrorKind::BadVersion => {
                f.write_str("the node has changed since this version; read it again and retry")
            }
            ErrorKind::NoAuth => f.write_str("permission denied by the node's ACL"),
            ErrorKind::NoChildrenForEphemerals => {
                f.write_str("the parent is ephemeral and cannot have children")
            }
            ErrorKind::InvalidAcl => {
                f.write_str("the ACL is empty or has a scheme or ID that the server does not accept")
            }
            ErrorKind::NotReadOnly => {
                f.write_str("the server has no quorum and is read-only; try again later")
            }
            ErrorKind::EphemeralOnLocalSession => {
                f.write_str("a local session cannot create ephemeral nodes")
            }
            ErrorKind::NoWatcher => f.write_str("there is no such watch"),
            ErrorKind::QuotaExceeded => f.write_str("it would exceed a hard quota on the node or above it"),
            ErrorKind::ReconfigDisabled => f.write_str(
                "reconfiguration is disabled; set reconfigEnabled=true on all servers and restart \
                 them",
            ),
            ErrorKind::ReconfigInProgress => {
                f.write_str("another reconfiguration is in progress; try again later")
            }
            ErrorKind::NewConfigNoQuorum => f.write_str(
                "no quorum of the new ensemble is connected and in sync; start the new servers first",
            ),
            ErrorKind::Throttled => f.write_str("the server is overloaded, or its memory or a tenant's limit is used up; its log says which"),
            ErrorKind::Unimplemented => {
                f.write_str("the server does not support the operation, or has it disabled")
            }
            ErrorKind::HistoryGone => f.write_str("the position is no longer available; list again"),
            ErrorKind::TooManyChanges => f.write_str("the nodes change faster than they can be read"),
            ErrorKind::Server(code) => write!(f, "the server returned {} ({})", code.name(), code.0),
            ErrorKind::ConnectionLoss => f.write_str("the connection was lost"),
            ErrorKind::SessionExpired => {
                f.write_str("the session has expired; connect a new client")
            }
            ErrorKind::AuthFailed => f.write_str(
                "authentication failed: the credentials are wrong or missing",
            ),
            ErrorKind::LoginFailed(detail) => write!(f, "the login failed: {detail}"),
            ErrorKind::TimedOut => f.write_str("no reply within the request timeout"),
            ErrorKind::Closed => f.write_str("the client is closed"),
            ErrorKind::BadArguments(detail) if detail == REJECTED && self.0.operation == "delete" => {
                f.write_str("this node is reserved for the server")
            }
            ErrorKind::BadArguments(detail) => write!(f, "invalid arguments: {detail}"),
            ErrorKind::BadConnectString(detail) => write!(f, "invalid connect string: {detail}"),
            ErrorKind::Unreachable(detail) => write!(f, "no server could be reached: {detail}"),
            ErrorKind::NotZooKeeper(detail) => {
                write!(f, "this is not a ZooKeeper server: {detail}; check host and port")
            }
            ErrorKind::Rejected(detail) => f.write_str(detail),
            ErrorKind::TooLarge { bytes, limit } => write!(
                f,
                "a packet of {bytes} bytes exceeds the limit of {limit}; split the request, or \
                 raise the limit here and jute.maxbuffer on the servers"
            ),
            ErrorKind::Protocol(detail) => write!(f, "cannot decode the reply: {detail}"),
        }
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.0.operation)?;
        if let Some(path) = &self.0.path {
            write!(f, " {}", path.escape_debug())?;
        }
        write!(f, ": {}", self.reason())
    }
}

struct Reason<'e>(&'e Error);

impl fmt::Display for Reason<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt_reason(f)
    }
}

impl Error {
    /// The message without the operation and the path, for callers that print those in their own
    /// way.
    #[must_use]
    pub fn reason(&self) -> impl fmt::Display + '_ {
        Reason(self)
    }

    fn fmt_reason(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(index) = self.0.failed_op {
            write!(f, "operation {index} failed, so nothing was changed: ")?;
        }
        self.fmt_kind(f)?;
        if let Some(chroot) = &self.0.chroot
            && self.0.kind == ErrorKind::NoNode
        {
            write!(
                f,
                " (paths are relative to the chroot {}, which may not exist)",
                chroot.escape_debug()
            )?;
        }
        if self.outcome_unknown() {
            f.write_str("; it may or may not have taken effect")?;
        }
        Ok(())
    }
}

impl fmt::Debug for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?} ({self})", self.0.kind)
    }
}

impl std::error::Error for Error {}

impl From<WatchEnd> for Error {
    /// Converts the end of a watch to an error, for callers that can't continue without the watch.
    fn from(end: WatchEnd) -> Self {
        let kind = match end {
            WatchEnd::Removed | WatchEnd::Lagged => ErrorKind::NoWatcher,
            WatchEnd::SessionExpired => ErrorKind::SessionExpired,
            WatchEnd::AuthFailed => ErrorKind::AuthFailed,
            WatchEnd::Closed => ErrorKind::Closed,
        };
        Self::new(kind, "watch")
    }
}
