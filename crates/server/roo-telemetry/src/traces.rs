//! OpenTelemetry traces of writes: how long each step took.
//!
//! A sample of the writes is traced through the threads of the server. While no write is being
//! traced, each step costs one atomic load. Without a configured collector, tracing is off.

use std::io;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::mpsc::{self, Receiver, SyncSender};
use std::thread::JoinHandle;

use parking_lot::Mutex;
use roo_base::clock::Clock;
use roo_base::thread::spawn;
use roo_config::traces::TraceSettings;
use roo_proto::ids::{SessionId, Zxid};
use roo_proto::jute::Reader;
use roo_proto::op_code;

/// Maximum number of traces in progress, and also of finished traces that wait to be exported.
const MAX_TRACES: usize = 64;

#[cfg(feature = "otlp")]
mod otlp;

/// A stub for builds without the feature `otlp`: creating the exporter fails.
#[cfg(not(feature = "otlp"))]
mod otlp {
    use std::io;
    use std::sync::mpsc::Receiver;

    use roo_proto::feature::MissingFeature;

    use super::{Clock, Trace};

    pub(super) struct Exporter;

    impl Exporter {
        pub(super) fn new(_: &str) -> io::Result<Self> {
            let problem = format!("traces.endpoint {}", MissingFeature::Otlp);
            Err(io::Error::new(io::ErrorKind::Unsupported, problem))
        }

        pub(super) fn send(self, _: Clock, _: &Receiver<Trace>) {}
    }
}

/// The end of a step of a write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// The replica thread has taken the request from its queue.
    Queue,
    /// The replica has turned it into a transaction, or has sent it to the leader.
    Prepare,
    /// The transaction is on this server's disk.
    Log,
    /// A quorum has it, and this server has applied it.
    Commit,
    /// The reply is on its way to the client.
    Reply,
}

/// The trace of one write.
#[derive(Clone, Debug)]
#[cfg_attr(not(feature = "otlp"), expect(dead_code))]
struct Trace {
    session: SessionId,
    xid: i32,
    op: i32,
    /// When the trace began, by `Clock::now_us`.
    start_us: u64,
    /// Known once the write is a transaction.
    zxid: Option<Zxid>,
    /// The completed steps, each with its end time by `Clock::now_us`.
    step_ends: Vec<(Step, u64)>,
}

/// Samples writes, and holds the traces in progress.
#[derive(Debug)]
pub struct Traces {
    clock: Clock,
    /// One of this many writes is traced.
    sample_interval: u64,
    writes: AtomicU64,
    /// The length of `current`.
    active: AtomicUsize,
    current: Mutex<Vec<Trace>>,
    /// Where finished traces go, until the server stops.
    done: Mutex<Option<SyncSender<Trace>>>,
    thread: Mutex<Option<JoinHandle<()>>>,
}

impl Traces {
    /// Starts the thread that sends traces, if the configuration names a collector. It ends after
    /// [`Self::stop`].
    ///
    /// # Errors
    /// When the exporter or the thread cannot be created.
    pub fn start(settings: &TraceSettings, clock: Clock) -> io::Result<Option<Self>> {
        let Some(endpoint) = settings.collector() else {
            return Ok(None);
        };
        let exporter = otlp::Exporter::new(endpoint)?;
        let (traces, done) = Self::new(settings.ratio, clock);
        let thread = spawn("traces", move || exporter.send(clock, &done))?;
        *traces.thread.lock() = Some(thread);
        Ok(Some(traces))
    }

    fn new(ratio: f64, clock: Clock) -> (Self, Receiver<Trace>) {
        let (done, finished) = mpsc::sync_channel(MAX_TRACES);
        #[allow(clippy::cast_possible_truncation, clippy::cast_sign_loss)] // It's at least 1.
        let sample_interval = (1.0 / ratio).round().max(1.0) as u64;
        let traces = Self {
            clock,
            sample_interval,
            writes: AtomicU64::new(0),
            active: AtomicUsize::new(0),
            current: Mutex::default(),
            done: Mutex::new(Some(done)),
            thread: Mutex::default(),
        };
        (traces, finished)
    }

    /// Starts a trace for a request, if it's a write and is sampled.
    pub fn begin(&self, session: SessionId, xid: i32, op: i32) {
        if !op_code::is_write(op) {
            return;
        }
        let number = self.writes.fetch_add(1, Ordering::Relaxed);
        if !number.is_multiple_of(self.sample_interval) {
            return;
        }
        let mut current = self.current.lock();
        if current.len() >= MAX_TRACES {
            // Evict the oldest trace: it may never finish if its client has disconnected.
            current.remove(0);
        }
        current.push(Trace {
            session,
            xid,
            op,
            start_us: self.clock.now_us(),
            zxid: None,
            step_ends: Vec::new(),
        });
        self.active.store(current.len(), Ordering::Relaxed);
    }

    /// Records the end of a step, if this write is being traced.
    pub fn end(&self, step: Step, session: SessionId, xid: i32) {
        self.for_each_active(|trace| {
            if (trace.session, trace.xid) == (session, xid) {
                trace.step_ends.push((step, self.clock.now_us()));
            }
        });
    }

    /// Assigns `zxid` to the trace, if any, whose session and xid match the transaction in
    /// `record`.
    pub fn on_transaction(&self, zxid: Zxid, record: &[u8]) {
        let mut header = Reader::new(record);
        let (session, xid) = (header.i64(), header.i32());
        self.for_each_active(|trace| {
            if (Ok(trace.session.0), Ok(trace.xid)) == (session, xid) {
                trace.zxid = Some(zxid);
            }
        });
    }

    /// Notes that all transactions up to `upto` are on this server's disk.
    pub fn on_durable(&self, upto: Zxid) {
        self.for_each_active(|trace| {
            let is_logged = trace.step_ends.iter().any(|(step, _)| *step == Step::Log);
            if !is_logged && trace.zxid.is_some_and(|zxid| zxid <= upto) {
                trace.step_ends.push((Step::Log, self.clock.now_us()));
            }
        });
    }

    /// Notes the reply, and passes the trace on to the collector.
    pub fn finish(&self, session: SessionId, xid: i32) {
        if self.active.load(Ordering::Relaxed) == 0 {
            return;
        }
        let mut current = self.current.lock();
        let is_match = |trace: &Trace| (trace.session, trace.xid) == (session, xid);
        let Some(at) = current.iter().position(is_match) else {
            return;
        };
        let mut trace = current.remove(at);
        self.active.store(current.len(), Ordering::Relaxed);
        drop(current);
        trace.step_ends.push((Step::Reply, self.clock.now_us()));
        if let Some(done) = &*self.done.lock() {
            // If the exporter's queue is full, drop the trace rather than block.
            let _ = done.try_send(trace);
        }
    }

    /// Ends the thread that sends traces.
    pub fn stop(&self) {
        self.done.lock().take();
        if let Some(thread) = self.thread.lock().take()
            && thread.join().is_err()
        {
            tracing::error!("the trace exporter thread panicked");
        }
    }

    fn for_each_active(&self, update: impl FnMut(&mut Trace)) {
        if self.active.load(Ordering::Relaxed) > 0 {
            self.current.lock().iter_mut().for_each(update);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_write_is_followed_from_its_queue_to_its_reply() {
        let (traces, finished) = Traces::new(0.5, Clock::new());
        let session = SessionId(7);
        for xid in 1..=4 {
            traces.begin(session, xid, op_code::SET_DATA);
            traces.begin(session, xid, op_code::GET_DATA);
            traces.end(Step::Queue, session, xid);
            traces.end(Step::Prepare, session, xid);
            let zxid = Zxid(i64::from(xid));
            let record = [&session.0.to_be_bytes()[..], &xid.to_be_bytes()].concat();
            traces.on_transaction(zxid, &record);
            traces.on_durable(zxid);
            traces.on_durable(zxid);
            traces.end(Step::Commit, session, xid);
            traces.finish(session, xid);
        }
        traces.stop();
        let traced: Vec<Trace> = finished.iter().collect();
        let xids: Vec<i32> = traced.iter().map(|trace| trace.xid).collect();
        assert_eq!(xids, [1, 3], "every second write");
        for trace in traced {
            let steps: Vec<Step> = trace.step_ends.iter().map(|(step, _)| *step).collect();
            let all = [
                Step::Queue,
                Step::Prepare,
                Step::Log,
                Step::Commit,
                Step::Reply,
            ];
            assert_eq!(steps, all);
        }
    }

    #[test]
    fn writes_without_a_reply_make_room_for_others() {
        let (traces, _finished) = Traces::new(1.0, Clock::new());
        for xid in 0..1000 {
            traces.begin(SessionId(1), xid, op_code::CREATE);
        }
        assert_eq!(traces.current.lock().len(), MAX_TRACES);
    }
}
