//! The requests that simulated clients send.

use roo_proto::ensemble::Ensemble;
use roo_proto::ids::Zxid;
use roo_proto::settings::ReadMode;
use roo_proto::{jute, op_code, path};

use super::{PendingRequest, request};
use crate::oracle::SentRequest;
use crate::sessions::EPHEMERALS;
use crate::world::{World, ensembles};

/// The paths that clients write to.
const PATHS: [&str; 5] = ["/p0", "/p1", "/p2", "/p3", "/p4"];
/// The same in seeds with nodes that the leader deletes.
const EXPIRING_PATHS: [&str; 5] = ["/p0", "/p1", TTL_NODE, CONTAINER, "/container/child"];
const TTL_NODE: &str = "/ttl";
const CONTAINER: &str = "/container";

impl World {
    pub(super) fn ask(&mut self, at: usize) {
        let paths = [PATHS, EXPIRING_PATHS][usize::from(self.options.has_expiring_nodes)];
        let path = self.rng.pick(&paths).to_owned();
        let unique = self.next_entry.to_be_bytes();
        // With odd seeds, every other write is one of ClickHouse Keeper's.
        let is_keepers = self.next_entry.is_multiple_of(2) && !self.options.seed.is_multiple_of(2);
        self.next_entry += 1;
        let mut body = Vec::new();
        let mut watches = false;
        let mut target = path.clone();
        let is_changing = self.options.reconfigurations > 0;
        let op = match self.rng.below(100) {
            _ if is_changing && self.rng.chance(20) => {
                target = path::CONFIG.to_owned();
                jute::put_string(&mut body, &target);
                jute::put_bool(&mut body, false);
                op_code::GET_DATA
            }
            0..15 => put_persistent(&mut body, &path, &unique, is_keepers),
            15..35 => {
                put_set(&mut body, &path, &unique);
                op_code::SET_DATA
            }
            35..45 => {
                jute::put_string(&mut body, &path);
                jute::put_i32(&mut body, -1);
                if is_keepers {
                    op_code::REMOVE_RECURSIVE
                } else {
                    op_code::DELETE
                }
            }
            45..60 => {
                target = format!("{EPHEMERALS}{at}-{}", self.rng.below(3));
                put_create(&mut body, &target, &unique, 1);
                op_code::CREATE
            }
            60..65 => {
                put_multi(&mut body, &path, &unique);
                op_code::MULTI
            }
            65..70 => {
                jute::put_string(&mut body, &path);
                op_code::SYNC
            }
            70 if self.is_stormy => op_code::CLOSE_SESSION,
            _ => {
                watches = self.rng.chance(400);
                if self.rng.chance(300) {
                    target = format!("{EPHEMERALS}{}-{}", self.rng.below(4), self.rng.below(3));
                }
                jute::put_string(&mut body, &target);
                jute::put_bool(&mut body, watches);
                op_code::GET_DATA
            }
        };
        self.send_request(at, op, target, watches, &body);
    }

    pub(super) fn send_request(
        &mut self,
        at: usize,
        op: i32,
        path: String,
        watches: bool,
        body: &[u8],
    ) {
        let answered = self.oracle.answered;
        let quorum = self.options.read_mode == ReadMode::Quorum;
        // A later leader may have answered a write that the leader of its epoch never committed.
        let is_committed =
            self.options.read_mode == ReadMode::Leader && self.latest_epoch() == answered.epoch();
        let client = &mut self.clients[at];
        let Some(conn) = client.conn else {
            return;
        };
        client.next_xid += 1;
        if op == op_code::SYNC && !client.is_read_only {
            client.synced = answered;
        }
        let asked = SentRequest {
            session: client.session,
            xid: client.next_xid,
            op,
            path,
            floor: answered,
            must_see: if quorum && !client.is_read_only {
                answered
            } else {
                client.synced
            },
        };
        let packet = request(client.next_xid, op, body);
        client.asked.push_back(PendingRequest {
            asked,
            watches,
            sent_at: self.now,
            committed: if is_committed && !client.is_read_only {
                answered
            } else {
                Zxid::ZERO
            },
        });
        self.send_up(conn, packet);
    }

    /// Lets a random client request a reconfiguration.
    pub(crate) fn ask_to_reconfigure(&mut self, known: &Ensemble, next: &Ensemble) {
        let is_ready = |client: &&usize| {
            let client = &self.clients[**client];
            client.is_connected && !client.is_read_only
        };
        let all: Vec<usize> = (0..self.clients.len()).collect();
        let ready: Vec<usize> = all.iter().filter(is_ready).copied().collect();
        if ready.is_empty() {
            return;
        }
        let at = self.rng.pick(&ready);
        let body = ensembles::request(&mut self.rng, known, next);
        let path = path::CONFIG.to_owned();
        self.send_request(at, op_code::RECONFIG, path, false, &body);
    }
}

fn put_create(out: &mut Vec<u8>, path: &str, data: &[u8], flags: i32) {
    jute::put_string(out, path);
    jute::put_buffer(out, Some(data));
    jute::put_count(out, 1);
    jute::put_i32(out, 31);
    jute::put_string(out, "world");
    jute::put_string(out, "anyone");
    jute::put_i32(out, flags);
}

/// Writes a request to create a node that isn't ephemeral, and returns its operation.
fn put_persistent(out: &mut Vec<u8>, path: &str, data: &[u8], is_keepers: bool) -> i32 {
    let (op, flags) = match path {
        CONTAINER => (op_code::CREATE_CONTAINER, 4),
        TTL_NODE => (op_code::CREATE_TTL, 5),
        _ if is_keepers => (op_code::CREATE_IF_NOT_EXISTS, 0),
        _ => (op_code::CREATE, 0),
    };
    put_create(out, path, data, flags);
    if op == op_code::CREATE_TTL {
        jute::put_i64(out, 100);
    }
    op
}

fn put_set(out: &mut Vec<u8>, path: &str, data: &[u8]) {
    jute::put_string(out, path);
    jute::put_buffer(out, Some(data));
    jute::put_i32(out, -1);
}

fn put_multi(out: &mut Vec<u8>, path: &str, data: &[u8]) {
    for path in [path, "/p0"] {
        jute::put_i32(out, op_code::SET_DATA);
        jute::put_bool(out, false);
        jute::put_i32(out, -1);
        put_set(out, path, data);
    }
    jute::put_i32(out, -1);
    jute::put_bool(out, true);
    jute::put_i32(out, -1);
}
