//! What serving a connection needs during one round of an I/O thread.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::mpsc::SyncSender;

use roo_base::buffer_pool::BufferPool;
use roo_config::ServerConfig;
use roo_proto::chunk_pool::ChunkPool;
use roo_proto::ids::Time;
use roo_replica::read_index::ReadIndexRequests;
use roo_replica::routing::Router;
use roo_state::state::State;
use roo_telemetry::stats::histogram::ValueBatcher;
use roo_telemetry::stats::{Tally, durations};

use crate::client::admin_call::{Call, WordRequest};
use crate::client::delays::Delays;
use crate::client::reply_cache::ReplyCache;
use crate::shared::Shared;
use crate::shared::inbox::Input;
use crate::shared::io_handle::IoShared;
use crate::shared::tenants::Tenants;

/// The context for serving connections during one round of an I/O thread.
pub(crate) struct ServeContext<'a> {
    pub shared: &'a Shared,
    pub config: &'a ServerConfig,
    /// The applied state.
    pub state: &'a State,
    pub router: Router,
    /// The data that this thread shares with others.
    pub io: &'a mut IoShared,
    /// Index of the thread.
    pub io_index: usize,
    /// When the round began.
    pub now: Time,
    /// When the round began, in microseconds (`Clock::now_us`).
    pub now_us: u64,
    /// Events to pass to the replica at the end of the round.
    pub events: &'a mut Vec<Input>,
    /// Free output buffers.
    pub buffer_pool: &'a mut BufferPool,
    pub cache: &'a mut ReplyCache,
    /// Memory for requests to the replica.
    pub chunk_pool: &'a mut ChunkPool,
    /// The queue of four-letter words.
    pub words: &'a SyncSender<WordRequest>,
    /// The queue of requests for administration.
    pub admin_calls: &'a SyncSender<Call>,
    /// Connections that wait for the request throttle, as (slot, generation), in order of arrival.
    pub wait_queue: &'a mut VecDeque<(usize, u32)>,
    /// The limits of tenants; `None` if there are none.
    pub tenants: Option<&'a Arc<Tenants>>,
    pub delays: &'a mut Delays,
    pub read_indexes: &'a mut ReadIndexRequests,
    /// How long requests waited for the request throttle, in ms.
    pub stall_times: ValueBatcher<'a>,
    pub tally: RoundTally,
    /// Work done since the state was locked; see [`work_budget`].
    pub work: usize,
    /// The work budget of the current connection's full turn; `None` in a light turn.
    pub full_turn: Option<usize>,
    /// The server's connections use more memory than they should.
    pub is_memory_low: bool,
}

/// The counts of one round, which are published when it ends.
#[derive(Debug, Default)]
pub(crate) struct RoundTally {
    /// Packets received.
    pub received: u64,
    /// Write requests passed to the replica.
    pub writes: u64,
    /// Sizes of the replies to reads.
    pub replies: Tally,
    /// The number of replies to reads for each operation, indexed as in [`durations`].
    pub reads: [u64; durations::OPERATIONS.len()],
    /// Replies that waited for a read index or a full turn. Their latency includes that time.
    pub waited: u64,
}
