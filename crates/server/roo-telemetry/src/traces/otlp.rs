//! Sends traces to a collector, in OTLP over HTTP. Only builds with the feature `otlp` have this.

use std::sync::mpsc::Receiver;
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use std::{io, mem};

use opentelemetry::trace::{SpanKind, TraceContextExt as _, Tracer as _, TracerProvider as _};
use opentelemetry::{Context, KeyValue};
use opentelemetry_otlp::{SpanExporter, WithExportConfig as _};
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::trace::{SdkTracer, SdkTracerProvider};
use roo_base::clock::Clock;
use roo_proto::op_code;

use super::{Step, Trace};

/// How long a collector may take to accept traces.
const TRACE_EXPORT: Duration = Duration::from_secs(5);

/// The client for a collector.
pub(super) struct Exporter {
    provider: SdkTracerProvider,
}

impl Exporter {
    pub(super) fn new(endpoint: &str) -> io::Result<Self> {
        let exporter = SpanExporter::builder()
            .with_http()
            .with_endpoint(format!("{endpoint}/v1/traces"))
            .with_timeout(TRACE_EXPORT)
            .build()
            .map_err(io::Error::other)?;
        let resource = Resource::builder().with_service_name("rookeeper").build();
        let provider = SdkTracerProvider::builder()
            .with_batch_exporter(exporter)
            .with_resource(resource)
            .build();
        Ok(Self { provider })
    }

    /// Sends finished traces until there are no more.
    pub(super) fn send(self, clock: Clock, done: &Receiver<Trace>) {
        let tracer = self.provider.tracer("rookeeper");
        for trace in done {
            let wall = u64::try_from(clock.wall().0).unwrap_or(0);
            let origin = wall.saturating_mul(1000).saturating_sub(clock.now_us());
            let at = |us| UNIX_EPOCH + Duration::from_micros(origin.saturating_add(us));
            record(&tracer, trace, at);
        }
        if let Err(error) = self.provider.shutdown_with_timeout(Duration::from_secs(1)) {
            tracing::debug!(%error, "some traces were not sent");
        }
    }
}

impl Step {
    const fn name(self) -> &'static str {
        match self {
            Self::Queue => "queue",
            Self::Prepare => "prepare",
            Self::Log => "log",
            Self::Commit => "commit",
            Self::Reply => "reply",
        }
    }
}

/// Turns a trace into spans: one for the write, and below it one for each step.
fn record(tracer: &SdkTracer, mut trace: Trace, wall: impl Fn(u64) -> SystemTime) {
    let mut attributes = vec![KeyValue::new("session", trace.session.to_string())];
    if let Some(zxid) = trace.zxid {
        attributes.push(KeyValue::new("zxid", zxid.to_string()));
    }
    let whole = tracer
        .span_builder(op_code::name(trace.op))
        .with_kind(SpanKind::Server)
        .with_start_time(wall(trace.began))
        .with_attributes(attributes)
        .start(tracer);
    let context = Context::new().with_span(whole);
    let mut began = trace.began;
    let mut ended = mem::take(&mut trace.ended);
    // The disk and the other servers work at the same time.
    ended.sort_by_key(|(_, at)| *at);
    for (step, at) in ended {
        let mut span = tracer
            .span_builder(step.name())
            .with_start_time(wall(began))
            .start_with_context(tracer, &context);
        opentelemetry::trace::Span::end_with_timestamp(&mut span, wall(at));
        began = at;
    }
    context.span().end_with_timestamp(wall(began));
}
