//! Formats transactions and nodes as text. Data is shown as a string if possible, otherwise in
//! base64.

use roo_client::acls;
use roo_command::node_format::base64;
use roo_command::terminal;
use roo_proto::op_code;
use roo_proto::stat::StatPersisted;
use roo_proto::txn::{CreateTxn, Txn};

/// Maximum length of data in a line, in characters.
const PREVIEW_CHARS_MAX: usize = 60;

/// Data in an unambiguous form: `null`, a quoted string, or `base64:` and the encoded bytes.
pub(crate) fn data(data: Option<&[u8]>) -> String {
    let Some(data) = data else {
        return "null".to_owned();
    };
    match std::str::from_utf8(data) {
        // Line breaks and tabs are the only control characters that normal text contains.
        Ok(text)
            if text
                .chars()
                .all(|c| !c.is_control() || "\n\r\t".contains(c)) =>
        {
            format!("\"{}\"", text.escape_debug())
        }
        _ => format!("base64:{}", base64(data)),
    }
}

/// Formats a node's data, truncated to `PREVIEW_CHARS_MAX` characters.
pub(crate) fn data_preview(data: Option<&[u8]>) -> String {
    let text = self::data(data);
    match text.char_indices().nth(PREVIEW_CHARS_MAX) {
        None => text,
        Some((end, _)) => {
            let bytes = data.map_or(0, <[u8]>::len);
            let prefix = text.get(..end).unwrap_or_default();
            format!("{prefix}... ({bytes} bytes)")
        }
    }
}

pub(crate) fn path(path: &str) -> impl std::fmt::Display {
    path.escape_debug()
}

/// Formats a node's metadata as it's stored in a snapshot.
pub(crate) fn stat(stat: &StatPersisted) -> String {
    format!(
        "czxid {:#x} mzxid {:#x} pzxid {:#x} ctime {} mtime {} version {} cversion {} aversion {} \
         owner {:#x}",
        stat.czxid,
        stat.mzxid,
        stat.pzxid,
        terminal::utc(stat.ctime),
        terminal::utc(stat.mtime),
        stat.version,
        stat.cversion,
        stat.aversion,
        stat.ephemeral_owner,
    )
}

fn create(kind: &str, node: &CreateTxn) -> String {
    format!(
        "{kind} {} {} {} parentCVersion {}",
        path(&node.path),
        data(node.data.as_deref()),
        acls::format(&node.acl),
        node.parent_cversion
    )
}

/// Describes a transaction.
pub(crate) fn txn(txn: &Txn) -> String {
    match txn {
        Txn::CreateSession { timeout_ms } => format!("createSession timeout {timeout_ms} ms"),
        Txn::CloseSession { paths: None } => "closeSession".to_owned(),
        Txn::CloseSession { paths: Some(paths) } => {
            let paths = paths.iter().map(|deleted| format!(" {}", path(deleted)));
            format!("closeSession{}", paths.collect::<String>())
        }
        Txn::Create {
            node, ephemeral, ..
        } => create(if *ephemeral { "create -e" } else { "create" }, node),
        Txn::CreateContainer(node) => create("createContainer", node),
        Txn::CreateTtl { node, ttl } => create(&format!("createTTL {ttl} ms"), node),
        Txn::Delete { path: deleted } => format!("delete {}", path(deleted)),
        Txn::DeleteContainer { path: deleted } => format!("deleteContainer {}", path(deleted)),
        Txn::SetData {
            path: node_path,
            data: bytes,
            version,
        }
        | Txn::Reconfig {
            path: node_path,
            data: bytes,
            version,
        } => format!(
            "{} {} {} version {version}",
            op_code::name(txn.op()),
            path(node_path),
            data(bytes.as_deref())
        ),
        Txn::SetAcl {
            path: node_path,
            acl,
            version,
        } => format!(
            "setACL {} {} aversion {version}",
            path(node_path),
            acls::format(acl)
        ),
        Txn::Check {
            path: node_path,
            version,
        } => format!("check {} version {version}", path(node_path)),
        Txn::Multi(ops) => {
            let ops: Vec<String> = ops.iter().map(self::txn).collect();
            format!("multi [{}]", ops.join("; "))
        }
        Txn::Error(code) => format!("error {}", code.name()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn data_is_shown_as_text_if_possible_otherwise_as_base64() {
        assert_eq!(data(None), "null");
        assert_eq!(data(Some(b"")), "\"\"");
        assert_eq!(
            data(Some("a \"b\"\n\u{e9}".as_bytes())),
            "\"a \\\"b\\\"\\n\u{e9}\""
        );
        assert_eq!(data(Some(&[0, 1, 2, 3])), "base64:AAECAw==");
        assert_eq!(data(Some(b"\x1b[2J")), "base64:G1sySg==");
        assert_eq!(data(Some(&[0xff])), "base64:/w==");
    }

    #[test]
    fn a_multi_is_one_line() {
        let ops = vec![
            Txn::SetData {
                path: "/a".into(),
                data: Some(b"x\ny".to_vec().into()),
                version: 3,
            },
            Txn::Delete {
                path: "/b\u{7}".into(),
            },
        ];
        let said = txn(&Txn::Multi(ops));
        assert_eq!(
            said,
            "multi [setData /a \"x\\ny\" version 3; delete /b\\u{7}]"
        );
    }
}
