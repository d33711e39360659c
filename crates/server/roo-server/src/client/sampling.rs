//! Samples requests, so that the web console can show which clients and paths cause load.

use roo_proto::op_code;
use roo_proto::request::{self, MultiOp, Request, RequestHeader};

use crate::client::admission::{each_path, path_in_multi};
use crate::client::connection::Connection;
use crate::client::context::ServeContext;
use crate::client::serving::Progress;
use crate::shared::sampler::{Load, source};

impl ServeContext<'_> {
    /// Serves a read, and offers it to the sampler once it's complete.
    #[inline(always)] // Short, and runs for every read.
    pub(super) fn read_and_sample(
        &mut self,
        slot: u32,
        conn: &mut Connection,
        header: RequestHeader,
        body: &[u8],
    ) -> Progress {
        let before = conn.output.unsent();
        let progress = self.read(slot, conn, header, body);
        if progress == Progress::Done {
            let reply_bytes = conn.output.unsent().saturating_sub(before);
            self.sample(conn, header.op, body, reply_bytes);
        }
        progress
    }

    /// Offers a request to the sampler.
    #[inline]
    pub(super) fn sample(&mut self, conn: &Connection, op: i32, body: &[u8], reply_bytes: usize) {
        let bytes = body.len().wrapping_add(reply_bytes);
        if let Some(scale) = self.io.sampler.select(bytes)
            && op != op_code::PING
        {
            self.keep_sample(conn, op, body, Load::bytes(bytes), scale);
        }
    }

    #[cold]
    fn keep_sample(&mut self, conn: &Connection, op: i32, body: &[u8], mut load: Load, scale: f64) {
        if op_code::is_write(op) {
            load.writes = 1.0;
        } else {
            load.reads = 1.0;
        }
        self.io.sampler.samples.offer(load.times(scale), |random| {
            let mut chosen = source(conn.session.id(), "");
            let mut count = 0.0;
            // A request with several paths is attributed to a random one of them (reservoir
            // sampling), which is unbiased.
            each_target(op, body, self.config.max_record_bytes(), &mut |path| {
                count += 1.0;
                if random.f64() * count <= 1.0 {
                    chosen = source(conn.session.id(), path);
                }
            });
            chosen
        });
    }
}

/// Calls `f` with each path in a request, except for those of the version checks in a multi.
fn each_target(op: i32, body: &[u8], max_length: usize, f: &mut dyn FnMut(&str)) {
    if matches!(op, op_code::MULTI | op_code::KEEPER_MULTI)
        && let Ok(Request::Multi(ops)) = request::decode(op, body, max_length)
    {
        let changes = ops.iter().filter(|op| !matches!(op, MultiOp::Check { .. }));
        changes.for_each(|op| f(path_in_multi(op)));
    } else {
        each_path(op, body, max_length, f);
    }
}
