//! OpenTelemetry traces of writes: how long each step took.
//!
//! A few writes at a time are followed through the threads of the server. Without any, each step
//! only checks a counter; without a collector in the configuration, not even that.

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

/// Writes that are followed for a trace at the same time, and finished traces that wait to be sent.
const TRACES: usize = 64;

#[cfg(feature = "otlp")]
mod otlp;

/// Without the feature, there is no exporter.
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

/// A write that is being followed.
#[derive(Clone, Debug)]
#[cfg_attr(not(feature = "otlp"), expect(dead_code))]
struct Trace {
    session: SessionId,
    xid: i32,
    op: i32,
    /// In the unit of `Clock::now_us`, like the other times.
    began: u64,
    /// Known once the write is a transaction.
    zxid: Option<Zxid>,
    ended: Vec<(Step, u64)>,
}

/// The writes that are being followed.
#[derive(Debug)]
pub struct Traces {
    clock: Clock,
    /// Every n-th write is followed.
    every: u64,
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
        let (done, finished) = mpsc::sync_channel(TRACES);
        #[allow(clippy::cast_possible_truncation, clippy::cast_sign_loss)] // It's at least 1.
        let every = (1.0 / ratio).round().max(1.0) as u64;
        let traces = Self {
            clock,
            every,
            writes: AtomicU64::new(0),
            active: AtomicUsize::new(0),
            current: Mutex::default(),
            done: Mutex::new(Some(done)),
            thread: Mutex::default(),
        };
        (traces, finished)
    }

    /// Begins to follow a write, if it's its turn.
    pub fn begin(&self, session: SessionId, xid: i32, op: i32) {
        if !op_code::is_write(op) {
            return;
        }
        let number = self.writes.fetch_add(1, Ordering::Relaxed);
        if !number.is_multiple_of(self.every) {
            return;
        }
        let mut current = self.current.lock();
        if current.len() >= TRACES {
            // Its client is gone.
            current.remove(0);
        }
        current.push(Trace {
            session,
            xid,
            op,
            began: self.clock.now_us(),
            zxid: None,
            ended: Vec::new(),
        });
        self.active.store(current.len(), Ordering::Relaxed);
    }

    /// Notes the end of a step, if this write is followed.
    pub fn end(&self, step: Step, session: SessionId, xid: i32) {
        self.with(|trace| {
            if (trace.session, trace.xid) == (session, xid) {
                trace.ended.push((step, self.clock.now_us()));
            }
        });
    }

    /// Notes that a write has become the transaction in this record of the log.
    pub fn is_transaction(&self, zxid: Zxid, record: &[u8]) {
        let mut header = Reader::new(record);
        let (session, xid) = (header.i64(), header.i32());
        self.with(|trace| {
            if (Ok(trace.session.0), Ok(trace.xid)) == (session, xid) {
                trace.zxid = Some(zxid);
            }
        });
    }

    /// Notes that all transactions up to `upto` are on this server's disk.
    pub fn is_durable(&self, upto: Zxid) {
        self.with(|trace| {
            let is_logged = trace.ended.iter().any(|(step, _)| *step == Step::Log);
            if !is_logged && trace.zxid.is_some_and(|zxid| zxid <= upto) {
                trace.ended.push((Step::Log, self.clock.now_us()));
            }
        });
    }

    /// Notes the reply, and passes the trace on to the collector.
    pub fn finish(&self, session: SessionId, xid: i32) {
        if self.active.load(Ordering::Relaxed) == 0 {
            return;
        }
        let mut current = self.current.lock();
        let is_it = |trace: &Trace| (trace.session, trace.xid) == (session, xid);
        let Some(at) = current.iter().position(is_it) else {
            return;
        };
        let mut trace = current.remove(at);
        self.active.store(current.len(), Ordering::Relaxed);
        drop(current);
        trace.ended.push((Step::Reply, self.clock.now_us()));
        if let Some(done) = &*self.done.lock() {
            // A slow collector loses traces, but delays nobody.
            let _ = done.try_send(trace);
        }
    }

    /// Ends the thread that sends traces.
    pub fn stop(&self) {
        self.done.lock().take();
        if let Some(thread) = self.thread.lock().take()
            && thread.join().is_err()
        {
            tracing::error!("the thread for traces panicked");
        }
    }

    fn with(&self, note: impl FnMut(&mut Trace)) {
        if self.active.load(Ordering::Relaxed) > 0 {
            self.current.lock().iter_mut().for_each(note);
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
            traces.is_transaction(zxid, &record);
            traces.is_durable(zxid);
            traces.is_durable(zxid);
            traces.end(Step::Commit, session, xid);
            traces.finish(session, xid);
        }
        traces.stop();
        let traced: Vec<Trace> = finished.iter().collect();
        let xids: Vec<i32> = traced.iter().map(|trace| trace.xid).collect();
        assert_eq!(xids, [1, 3], "every second write");
        for trace in traced {
            let steps: Vec<Step> = trace.ended.iter().map(|(step, _)| *step).collect();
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
        assert_eq!(traces.current.lock().len(), TRACES);
    }
}
