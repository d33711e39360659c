//! The error for using an optional Cargo feature that this build of `roo` doesn't include.

use core::fmt;

/// A Cargo feature of `roo-cli` that is needed, but was off when the program was built.
///
/// It's displayed as "needs the feature ...", so the caller must put the subject in front, such as
/// the name of a setting.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MissingFeature {
    /// Backups in object storage.
    Cloud,
    /// OpenTelemetry traces.
    Otlp,
    /// Connect strings of the form `dns-srv://NAME`.
    DnsSrv,
}

impl fmt::Display for MissingFeature {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = match self {
            Self::Cloud => "cloud",
            Self::Otlp => "otlp",
            Self::DnsSrv => "dns-srv",
        };
        write!(
            f,
            "needs the feature {name}, which this build of roo doesn't have; build it with \
             `cargo build --release --features {name}`, or with `--features full` for \
             all features"
        )
    }
}
