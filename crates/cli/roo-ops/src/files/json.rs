//! Transactions and nodes as JSON. Zxids and session ids are hexadecimal strings, since JSON
//! numbers have only 53 bits of precision; data is base64, since it may not be text.

use roo_command::node_format::base64;
use roo_proto::acl::Acl;
use roo_proto::ids::SessionId;
use roo_proto::op_code;
use roo_proto::stat::StatPersisted;
use roo_proto::txn::{CreateTxn, Txn, TxnDigest, TxnHeader};
use serde_json::{Value, json};

pub(crate) fn data(data: Option<&[u8]>) -> Value {
    data.map(base64).into()
}

pub(crate) fn acl(list: &[Acl]) -> Value {
    list.iter()
        .map(|acl| json!({ "perms": acl.perms, "scheme": acl.id.scheme, "id": acl.id.id }))
        .collect()
}

pub(crate) fn stat(stat: &StatPersisted) -> Value {
    json!({
        "czxid": format!("{:#x}", stat.czxid),
        "mzxid": format!("{:#x}", stat.mzxid),
        "pzxid": format!("{:#x}", stat.pzxid),
        "ctime": stat.ctime,
        "mtime": stat.mtime,
        "version": stat.version,
        "cversion": stat.cversion,
        "aversion": stat.aversion,
        "ephemeralOwner": format!("{:#x}", stat.ephemeral_owner),
    })
}

pub(crate) fn record(header: &TxnHeader, body: &Txn, digest: Option<TxnDigest>) -> Value {
    json!({
        "zxid": header.zxid.to_string(),
        "time": header.time,
        "session": SessionId(header.client_id).to_string(),
        "cxid": header.cxid,
        "txn": txn(body),
        "digest": digest.map(|digest| json!({
            "version": digest.version,
            "tree": digest.tree_digest.cast_unsigned(),
        })),
    })
}

fn create(kind: &str, op: i32, node: &CreateTxn) -> Value {
    json!({
        "type": kind, "op": op, "path": node.path, "data": data(node.data.as_deref()),
        "acl": acl(&node.acl), "parentCVersion": node.parent_cversion,
    })
}

fn txn(txn: &Txn) -> Value {
    let op = txn.op();
    let with_field = |mut object: Value, key: &str, value: Value| {
        object[key] = value;
        object
    };
    match txn {
        Txn::CreateSession { timeout_ms } => {
            json!({ "type": "createSession", "op": op, "timeoutMs": timeout_ms })
        }
        Txn::CloseSession { paths } => json!({ "type": "closeSession", "op": op, "paths": paths }),
        Txn::Create {
            node, ephemeral, ..
        } => with_field(create("create", op, node), "ephemeral", (*ephemeral).into()),
        Txn::CreateContainer(node) => create("createContainer", op, node),
        Txn::CreateTtl { node, ttl } => {
            with_field(create("createTTL", op, node), "ttl", (*ttl).into())
        }
        Txn::Delete { path } => json!({ "type": "delete", "op": op, "path": path }),
        Txn::DeleteContainer { path } => {
            json!({ "type": "deleteContainer", "op": op, "path": path })
        }
        Txn::SetData {
            path,
            data: bytes,
            version,
        }
        | Txn::Reconfig {
            path,
            data: bytes,
            version,
        } => json!({
            "type": op_code::name(op), "op": op, "path": path, "data": data(bytes.as_deref()),
            "version": version,
        }),
        Txn::SetAcl {
            path,
            acl: list,
            version,
        } => json!({
            "type": "setACL", "op": op, "path": path, "acl": acl(list), "version": version,
        }),
        Txn::Check { path, version } => {
            json!({ "type": "check", "op": op, "path": path, "version": version })
        }
        Txn::Multi(ops) => {
            let ops: Vec<Value> = ops.iter().map(self::txn).collect();
            json!({ "type": "multi", "op": op, "ops": ops })
        }
        Txn::Error(code) => json!({ "type": "error", "op": op, "code": code.name() }),
    }
}
