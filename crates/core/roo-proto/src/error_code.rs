//! The error codes of the client protocol. Java: `KeeperException.Code`.

/// Why a request failed. Never add new numbers: Java clients wouldn't know them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ErrorCode(pub i32);

macro_rules! codes {
    ($($(#[$doc:meta])* $name:ident = $number:literal),* $(,)?) => {
        impl ErrorCode {
            $($(#[$doc])* pub const $name: Self = Self($number);)*

            /// The code's name in the protocol; `UNKNOWN` for an unknown number.
            #[must_use]
            pub const fn name(self) -> &'static str {
                match self.0 {
                    $($number => stringify!($name),)*
                    _ => "UNKNOWN",
                }
            }
        }
    };
}

codes! {
    /// No error.
    OK = 0,
    /// The server failed. RooKeeper also sends it if one of its own limits refuses a request, because
    /// many clients crash or disconnect on newer codes such as [`Self::THROTTLED_OP`].
    SYSTEM_ERROR = -1,
    /// The result of the operations after the failed one in a multi.
    RUNTIME_INCONSISTENCY = -2,
    /// Data is inconsistent.
    DATA_INCONSISTENCY = -3,
    /// The connection was lost.
    CONNECTION_LOSS = -4,
    /// The body of the request could not be decoded.
    MARSHALLING_ERROR = -5,
    /// The operation is unknown or disabled.
    UNIMPLEMENTED = -6,
    /// The operation timed out.
    OPERATION_TIMEOUT = -7,
    /// The arguments are not valid.
    BAD_ARGUMENTS = -8,
    /// A standalone server doesn't know the session.
    UNKNOWN_SESSION = -12,
    /// No quorum of the new configuration is connected.
    NEW_CONFIG_NO_QUORUM = -13,
    /// Another reconfiguration is in progress.
    RECONFIG_IN_PROGRESS = -14,
    /// The node does not exist.
    NO_NODE = -101,
    /// The client lacks a permission.
    NO_AUTH = -102,
    /// The version does not match.
    BAD_VERSION = -103,
    /// An ephemeral node cannot have children.
    NO_CHILDREN_FOR_EPHEMERALS = -108,
    /// The node already exists.
    NODE_EXISTS = -110,
    /// The node has children.
    NOT_EMPTY = -111,
    /// The session has expired.
    SESSION_EXPIRED = -112,
    /// The callback is not valid.
    INVALID_CALLBACK = -113,
    /// The access control list is not valid.
    INVALID_ACL = -114,
    /// Authentication failed.
    AUTH_FAILED = -115,
    /// The session has moved to another server. Never sent: the server closes the connection
    /// instead.
    SESSION_MOVED = -118,
    /// The server is read-only and can't handle writes.
    NOT_READ_ONLY = -119,
    /// A local session can't create ephemeral nodes.
    EPHEMERAL_ON_LOCAL_SESSION = -120,
    /// There is no such watch.
    NO_WATCHER = -121,
    /// The request timed out (client side).
    REQUEST_TIMEOUT = -122,
    /// Reconfiguration is disabled.
    RECONFIG_DISABLED = -123,
    /// The server requires authentication first.
    SESSION_CLOSED_REQUIRE_SASL_AUTH = -124,
    /// A quota would be exceeded.
    QUOTA_EXCEEDED = -125,
    /// The request waited too long because the server is overloaded.
    THROTTLED_OP = -127,
}
