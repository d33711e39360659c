//! Encodes the requests of a step for each API.

use roo_proto::op_code;
use roo_testkit::wire::{self, Encoder, op};
use serde_json::{Value, json};

use super::program::{Op, Program, Step};

/// Just below the default of `jute.maxbuffer`.
const MAX_REQUEST_BYTES: usize = 1_040_000;

/// The default of `multiRead.maxOps`.
const MAX_READS: usize = 1000;

/// The login that every closed ACL allows, and its identity.
pub(crate) const OWNER: (&str, &str) = ("owner:x", "owner:KgY8mzCGlrQPu94GCSkBon1kiRg=");

/// The requests of one step on one connection.
#[derive(Clone)]
pub(super) struct Requests<'a> {
    pub(super) program: &'a Program,
    pub(super) step: Step,
    pub(super) parent: &'a str,
    /// How many nodes the first step has created.
    pub(super) nodes: usize,
    /// The number of the next operation.
    pub(super) next: usize,
}

impl Requests<'_> {
    fn next_path(&mut self) -> String {
        let number = match self.step.op {
            Op::List | Op::Ephemerals | Op::RemoveRecursive | Op::ListRecursive => {
                return self.parent.into();
            }
            Op::Create | Op::Watch => self.next,
            _ => self.next % self.nodes.max(1),
        };
        self.next += 1;
        format!(
            "{}/{number:x}{}",
            self.parent,
            "n".repeat(self.program.name_bytes)
        )
    }

    /// The schemes and ids of an ACL.
    fn acl(&self) -> Vec<(&'static str, String)> {
        if self.step.acl_entries == 0 {
            return vec![("world", "anyone".into())];
        }
        // Short lists have ids as long as real ones, which take longest to compare.
        let width = if self.step.acl_entries < 100 { 28 } else { 1 };
        let variant = self.next % self.step.acls;
        let entry = |number| ("digest", format!("{number:05}:{variant:0width$x}"));
        let mut acl = Vec::from_iter((0..self.step.acl_entries).map(entry));
        acl.push(("digest", OWNER.1.into()));
        acl.extend(self.step.has_auth_entry.then(|| ("auth", String::new())));
        acl
    }

    fn data(&self, path: &str) -> String {
        let acl_bytes = if self.step.op == Op::Create {
            self.step.acl_entries * 30
        } else {
            0
        };
        "d".repeat(
            self.step
                .data_bytes
                .min(MAX_REQUEST_BYTES.saturating_sub(path.len() + acl_bytes)),
        )
    }

    fn operation(&mut self) -> (i32, Vec<u8>) {
        let path = self.next_path();
        let acl = if matches!(self.step.op, Op::Create | Op::SetAcl) {
            self.acl()
        } else {
            Vec::new()
        };
        let acl = Vec::from_iter(acl.iter().map(|(scheme, id)| (31, *scheme, id.as_str())));
        let with_path = Encoder::new().text(&path);
        match self.step.op {
            Op::Create => (
                op::CREATE,
                wire::create_with_acl(
                    &path,
                    self.data(&path).as_bytes(),
                    &acl,
                    self.program.is_ephemeral.into(),
                ),
            ),
            Op::Set => (op::SET_DATA, wire::set(&path, self.data(&path).as_bytes())),
            Op::SetAcl => (op::SET_ACL, wire::set_acl(&path, &acl)),
            Op::Check => (op::CHECK, with_path.int(-1).0),
            Op::Delete => (op::DELETE, with_path.int(-1).0),
            Op::Get => (op::GET_DATA, with_path.flag(false).0),
            Op::GetAcl => (op::GET_ACL, with_path.0),
            Op::List => (op::GET_CHILDREN, with_path.flag(false).0),
            Op::Watch => (op::EXISTS, with_path.flag(true).0),
            Op::Ephemerals => (op_code::GET_EPHEMERALS, with_path.0),
            Op::RemoveRecursive => (op_code::REMOVE_RECURSIVE, with_path.int(i32::MAX).0),
            Op::ListRecursive => (op_code::LIST_RECURSIVE, with_path.int(i32::MAX).0),
        }
    }

    /// Collects the operations of one request. `next` returns one with its size.
    fn batch<T>(&mut self, max: usize, next: impl Fn(&mut Self) -> (T, usize)) -> Vec<T> {
        let (first, size) = next(self);
        let count = self
            .step
            .batch
            .min(max)
            .min(MAX_REQUEST_BYTES / (size + 13));
        [first]
            .into_iter()
            .chain((1..count).map(|_| next(self).0))
            .collect()
    }

    /// A packet of ZooKeeper's protocol.
    pub(super) fn native(&mut self) -> Vec<u8> {
        let (multi, max) = match self.step.op {
            Op::Create | Op::Set | Op::Check | Op::Delete | Op::RemoveRecursive => {
                (op::MULTI, usize::MAX)
            }
            Op::Get | Op::List => (op_code::MULTI_READ, MAX_READS),
            _ => (0, 1),
        };
        let operations = self.batch(max, |this| {
            let operation = this.operation();
            let size = operation.1.len();
            (operation, size)
        });
        match &operations[..] {
            [(op, body)] if *op != op::CHECK => wire::packet(1, *op, body),
            all => wire::packet(1, multi, &wire::multi(all)),
        }
    }

    /// The operation's name in a session, its path, and the other fields.
    fn json(&mut self) -> (&'static str, String, Value) {
        let change = match self.step.op {
            Op::Create => "create",
            Op::Set => "set",
            Op::Check => "check",
            Op::Delete | Op::RemoveRecursive => "delete",
            Op::Get => return ("get", self.next_path(), json!({})),
            Op::GetAcl => return ("acl", self.next_path(), json!({})),
            Op::Watch => return ("watch", self.next_path(), json!({})),
            Op::List | Op::Ephemerals | Op::ListRecursive => {
                return ("children", self.next_path(), json!({}));
            }
            Op::SetAcl => {
                let entry =
                    |(scheme, id)| json!({"scheme": scheme, "id": id, "permissions": "cdrwa"});
                let acl = Vec::from_iter(self.acl().into_iter().map(entry));
                return ("set_acl", self.next_path(), json!({"acl": acl}));
            }
        };
        let changes = self.batch(usize::MAX, |this| {
            let path = this.next_path();
            let (mut value, mut size) = (json!({"op": change, "path": path}), path.len() + 40);
            if matches!(change, "create" | "set") {
                let data = this.data(&path);
                size += data.len();
                value["text"] = data.into();
            }
            (value, size)
        });
        ("multi", String::new(), json!({"changes": changes}))
    }

    /// A request with HTTP/1.1.
    pub(super) fn rest(&mut self) -> Vec<u8> {
        let (name, path, fields) = self.json();
        let (method, route) = match name {
            "multi" => ("POST", name),
            "set_acl" => ("PUT", "acl"),

            "get" => ("GET", "nodes"),
            _ => ("GET", name),
        };
        let body = if method == "GET" {
            String::new()
        } else {
            fields.to_string()
        };
        let headers = format!(
            "Content-Type: application/json\r\nContent-Length: {}",
            body.len()
        );
        (http_head(method, &format!("/v1/{route}{path}"), &headers) + &body).into_bytes()
    }

    /// A text frame of a WebSocket, with a mask of zeros.
    pub(super) fn websocket(&mut self) -> Vec<u8> {
        let (name, path, mut message) = self.json();
        (message["id"], message["op"]) = (self.next.into(), name.into());
        if !path.is_empty() {
            message["path"] = path.into();
        }
        let text = message.to_string();
        [
            &[0x81, 0xFF][..],
            &(text.len() as u64).to_be_bytes(),
            &[0; 4],
            text.as_bytes(),
        ]
        .concat()
    }
}

/// The login of [`OWNER`] for HTTP.
const AUTHORIZATION: &str = "Basic b3duZXI6eA==";

pub(super) fn http_head(method: &str, target: &str, headers: &str) -> String {
    format!(
        "{method} {target} HTTP/1.1\r\nHost: localhost\r\nAuthorization: {AUTHORIZATION}\r\n{headers}\r\n\r\n"
    )
}
