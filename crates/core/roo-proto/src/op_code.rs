//! The numbers of the operations in the client protocol. Java: `ZooDefs.OpCode`.
#![allow(missing_docs)] // Each constant is the operation of its name.

pub const NOTIFICATION: i32 = 0;
pub const CREATE: i32 = 1;
pub const DELETE: i32 = 2;
pub const EXISTS: i32 = 3;
pub const GET_DATA: i32 = 4;
pub const SET_DATA: i32 = 5;
pub const GET_ACL: i32 = 6;
pub const SET_ACL: i32 = 7;
pub const GET_CHILDREN: i32 = 8;
pub const SYNC: i32 = 9;
pub const PING: i32 = 11;
pub const GET_CHILDREN2: i32 = 12;
pub const CHECK: i32 = 13;
pub const MULTI: i32 = 14;
pub const CREATE2: i32 = 15;
pub const RECONFIG: i32 = 16;
pub const CHECK_WATCHES: i32 = 17;
pub const REMOVE_WATCHES: i32 = 18;
pub const CREATE_CONTAINER: i32 = 19;
pub const DELETE_CONTAINER: i32 = 20;
pub const CREATE_TTL: i32 = 21;
pub const MULTI_READ: i32 = 22;
pub const AUTH: i32 = 100;
pub const SET_WATCHES: i32 = 101;
pub const SASL: i32 = 102;
pub const GET_EPHEMERALS: i32 = 103;
pub const GET_ALL_CHILDREN_NUMBER: i32 = 104;
pub const SET_WATCHES2: i32 = 105;
pub const ADD_WATCH: i32 = 106;
pub const WHO_AM_I: i32 = 107;
/// The lowest opcode that isn't part of Apache ZooKeeper's protocol. It lets a single comparison
/// rule out all extensions, which most clients never use.
pub const FIRST_EXTENSION: i32 = 500;
pub const FILTERED_LIST: i32 = 500;
pub const CHECK_NOT_EXISTS: i32 = 501;
pub const CREATE_IF_NOT_EXISTS: i32 = 502;
pub const REMOVE_RECURSIVE: i32 = 503;
pub const CHECK_STAT: i32 = 504;
pub const TRY_REMOVE: i32 = 505;
pub const FILTERED_LIST_WITH_DATA: i32 = 506;
pub const LIST_RECURSIVE: i32 = 507;
/// RooKeeper's own parts of a [`KEEPER_MULTI`]; see [`crate::restore`].
pub const RAISE_VERSION: i32 = 990;
pub const RAISE_SEQUENCE: i32 = 991;
/// RooKeeper's extension for admin commands; see [`crate::admin`]. RooKeeper's opcodes are far
/// above Apache ZooKeeper's (from 1) and ClickHouse Keeper's (from 500), to avoid collisions.
pub const ADMIN: i32 = 0x726F_6F01;
/// The internal opcode for a [`MULTI`] from a ClickHouse Keeper client, which allows more
/// operations. Only clients of [`crate::restore`] may send this number. See [`crate::keeper`].
pub const KEEPER_MULTI: i32 = 0x726F_6F02;
/// The internal opcode for a [`MULTI_READ`] from a ClickHouse Keeper client, which has different
/// operations and replies. Clients must not send this number.
pub const KEEPER_MULTI_READ: i32 = 0x726F_6F03;
/// RooKeeper's extension for listing children in pages; see [`crate::pages`].
pub const CHILDREN_PAGE: i32 = 0x726F_6F04;
/// RooKeeper's extension for reading the changes in a subtree; see [`crate::feed`].
pub const FEED: i32 = 0x726F_6F05;
/// RooKeeper's extension that returns a node's stored owner as a long; see [`crate::restore`].
pub const GET_OWNER: i32 = 0x726F_6F06;
pub const CREATE_SESSION: i32 = -10;
pub const CLOSE_SESSION: i32 = -11;
pub const ERROR: i32 = -1;

/// The name of the operation in Java's client; `unknown` for other numbers.
#[must_use]
pub const fn name(op: i32) -> &'static str {
    match op {
        NOTIFICATION => "notification",
        CREATE | CREATE2 | CREATE_CONTAINER | CREATE_TTL => "create",
        CREATE_IF_NOT_EXISTS => "createIfNotExists",
        DELETE | DELETE_CONTAINER => "delete",
        REMOVE_RECURSIVE => "removeRecursive",
        TRY_REMOVE => "tryRemove",
        EXISTS | GET_OWNER => "exists",
        GET_DATA => "getData",
        SET_DATA => "setData",
        GET_ACL => "getACL",
        SET_ACL => "setACL",
        GET_CHILDREN | GET_CHILDREN2 | CHILDREN_PAGE => "getChildren",
        FILTERED_LIST | FILTERED_LIST_WITH_DATA => "filteredList",
        LIST_RECURSIVE => "listRecursive",
        FEED => "feed",
        SYNC => "sync",
        PING => "ping",
        CHECK => "check",
        CHECK_NOT_EXISTS => "checkNotExists",
        CHECK_STAT => "checkStat",
        MULTI | KEEPER_MULTI => "multi",
        RECONFIG => "reconfig",
        CHECK_WATCHES => "checkWatches",
        REMOVE_WATCHES => "removeWatches",
        MULTI_READ | KEEPER_MULTI_READ => "multiRead",
        AUTH => "auth",
        SET_WATCHES | SET_WATCHES2 => "setWatches",
        SASL => "sasl",
        GET_EPHEMERALS => "getEphemerals",
        GET_ALL_CHILDREN_NUMBER => "getAllChildrenNumber",
        ADD_WATCH => "addWatch",
        WHO_AM_I => "whoAmI",
        CREATE_SESSION => "createSession",
        CLOSE_SESSION => "closeSession",
        ERROR => "error",
        _ => "unknown",
    }
}

/// Whether this operation creates a transaction.
#[must_use]
pub const fn is_write(op: i32) -> bool {
    if op >= FIRST_EXTENSION {
        return matches!(
            op,
            CREATE_IF_NOT_EXISTS | REMOVE_RECURSIVE | TRY_REMOVE | KEEPER_MULTI
        );
    }
    matches!(
        op,
        CREATE
            | DELETE
            | SET_DATA
            | SET_ACL
            | MULTI
            | CREATE2
            | RECONFIG
            | CREATE_CONTAINER
            | CREATE_TTL
            | CLOSE_SESSION
    )
}

/// Whether only clients of ClickHouse Keeper may request this operation.
#[must_use]
pub const fn is_keeper_extension(op: i32) -> bool {
    matches!(
        op,
        FILTERED_LIST
            | CHECK_NOT_EXISTS
            | CREATE_IF_NOT_EXISTS
            | REMOVE_RECURSIVE
            | CHECK_STAT
            | TRY_REMOVE
            | FILTERED_LIST_WITH_DATA
            | LIST_RECURSIVE
            | KEEPER_MULTI
            | KEEPER_MULTI_READ
    )
}

/// Whether this operation reads the tree, or is a `sync`. With `readMode=leader` or `quorum`, these
/// operations wait until the server is known to be up to date.
#[must_use]
pub const fn reads_tree(op: i32) -> bool {
    if op >= FIRST_EXTENSION {
        return matches!(op, CHILDREN_PAGE | FEED | GET_OWNER)
            || (is_keeper_extension(op) && !is_write(op));
    }
    matches!(
        op,
        EXISTS
            | GET_DATA
            | GET_ACL
            | GET_CHILDREN
            | GET_CHILDREN2
            | MULTI_READ
            | GET_EPHEMERALS
            | GET_ALL_CHILDREN_NUMBER
            | SYNC
    )
}
