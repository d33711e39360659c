//! Errors and warnings about TLS settings, key stores and trust stores.

/// Why a TLS configuration couldn't be loaded.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{problem}")]
pub struct TlsError {
    /// The setting to look at, without the prefix `ssl.` or `ssl.quorum.`.
    pub key: &'static str,
    /// What failed, why, and what to do.
    pub problem: String,
}

impl TlsError {
    pub(crate) fn new(key: &'static str, problem: impl Into<String>) -> Self {
        let problem = problem.into();
        Self { key, problem }
    }
}

/// A problem that doesn't prevent loading, such as a setting that has no effect.
pub type Warning = TlsError;
