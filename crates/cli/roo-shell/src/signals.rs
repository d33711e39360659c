//! Names of signals, and a stream of the signals that this process receives.

use std::future::poll_fn;
use std::task::Poll;

use roo_command::failure::{Failure, Result};
use rustix::process::Signal;
use serde::{Deserialize, Serialize};
use tokio::signal::unix::{self, SignalKind};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(into = "u8", try_from = "u8")]
pub(crate) struct SignalName(pub(crate) Signal);

impl From<SignalName> for u8 {
    fn from(signal: SignalName) -> Self {
        signal.code()
    }
}

impl TryFrom<u8> for SignalName {
    type Error = String;

    fn try_from(number: u8) -> Result<Self, String> {
        parse(&number.to_string())
    }
}

const NAMES: &[(&str, Signal)] = &[
    ("HUP", Signal::HUP),
    ("INT", Signal::INT),
    ("QUIT", Signal::QUIT),
    ("KILL", Signal::KILL),
    ("USR1", Signal::USR1),
    ("USR2", Signal::USR2),
    ("ALRM", Signal::ALARM),
    ("TERM", Signal::TERM),
];

impl SignalName {
    /// The signal's number, for exit codes.
    pub(crate) fn code(self) -> u8 {
        u8::try_from(self.0.as_raw()).unwrap_or_default()
    }

    /// Whether the signal asks a process to end. USR1 and USR2 mean whatever the program wants.
    pub(super) fn asks_to_end(self) -> bool {
        self.is_from_the_keyboard() || matches!(self.0, Signal::TERM | Signal::HUP)
    }

    /// Whether a key on a terminal sends this signal to all processes in the foreground.
    pub(super) fn is_from_the_keyboard(self) -> bool {
        matches!(self.0, Signal::INT | Signal::QUIT)
    }
}

/// Parses `TERM`, `SIGTERM` or `15`.
pub(super) fn parse(text: &str) -> Result<SignalName, String> {
    let upper = text.to_ascii_uppercase();
    let name = upper.strip_prefix("SIG").unwrap_or(&upper);
    let found = NAMES
        .iter()
        .find(|(known, signal)| *known == name || signal.as_raw().to_string() == name);
    match found {
        Some((_, signal)) => Ok(SignalName(*signal)),
        None => Err(format!(
            "{text:?} is not a known signal; write HUP, INT, QUIT, KILL, USR1, USR2, ALRM or TERM"
        )),
    }
}

/// The signals that this process has received since the value was created.
#[derive(Debug)]
pub(crate) struct Signals {
    streams: Vec<(Signal, unix::Signal)>,
    is_asked_to_end: bool,
}

impl Signals {
    /// Starts listening. Signals that are ignored at startup (`nohup`) stay ignored.
    pub(crate) fn listen() -> Result<Self> {
        let mut signals: Vec<Signal> = NAMES.iter().map(|(_, signal)| *signal).collect();
        // KILL can't be caught, and ALRM isn't forwarded to programs, so neither needs a handler.
        signals.retain(|signal| !matches!(*signal, Signal::KILL | Signal::ALARM));
        let ignored = roo_os::process::ignored_signals(&signals);
        let mut streams = Vec::new();
        for signal in signals.iter().filter(|signal| !ignored.contains(signal)) {
            let stream = unix::signal(SignalKind::from_raw(signal.as_raw()))
                .map_err(|error| Failure::failed(format!("cannot listen for signals: {error}")))?;
            streams.push((*signal, stream));
        }
        Ok(Self {
            streams,
            is_asked_to_end: false,
        })
    }

    /// Whether [`Self::next`] has returned a signal that asks this process to end.
    pub(crate) const fn is_asked_to_end(&self) -> bool {
        self.is_asked_to_end
    }

    /// Waits for the next signal. Cancel-safe.
    pub(crate) async fn next(&mut self) -> SignalName {
        poll_fn(|context| {
            for (signal, stream) in &mut self.streams {
                if let Poll::Ready(Some(())) = stream.poll_recv(context) {
                    self.is_asked_to_end |= SignalName(*signal).asks_to_end();
                    return Poll::Ready(SignalName(*signal));
                }
            }
            Poll::Pending
        })
        .await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn signals_have_names_and_numbers() {
        for text in ["TERM", "SIGTERM", "term", "15"] {
            assert_eq!(parse(text), Ok(SignalName(Signal::TERM)), "{text}");
        }
        for wrong in ["", "SIG", "TERMINATE", "0", "99", "-9"] {
            assert!(parse(wrong).is_err(), "{wrong}");
        }
    }
}
