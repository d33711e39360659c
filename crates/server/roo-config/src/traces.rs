//! Settings for OpenTelemetry traces.

use super::read::{Read, fraction};
use super::table::settings;

settings! {
    /// Which requests are traced, and where the traces go.
    #[derive(Clone, Debug)]
    pub struct TraceSettings {}
    keys {
        /// Address of an OpenTelemetry collector (OTLP over HTTP), such as `http://localhost:4318`.
        /// The server sends it traces of writes, with a span for each step.
        /// Needs a build with the feature `otlp`.
        "traces.endpoint" => endpoint: Option<String> = None, endpoint, "none: no traces";
        /// Fraction of the writes that are traced.
        "traces.ratio" => ratio: f64 = 0.01, fraction;
    }
}

impl TraceSettings {
    /// The collector's address, if any writes are traced.
    #[must_use]
    pub fn collector(&self) -> Option<&str> {
        self.endpoint.as_deref().filter(|_| self.ratio > 0.0)
    }
}

fn endpoint(text: &str, _: Option<String>) -> Read<Option<String>> {
    let is_url = ["http://", "https://"]
        .iter()
        .any(|scheme| text.starts_with(scheme));
    match text {
        "" => Ok(None),
        _ if is_url => Ok(Some(text.trim_end_matches('/').into())),
        _ => Err("http://HOST:PORT or https://HOST:PORT".into()),
    }
}
