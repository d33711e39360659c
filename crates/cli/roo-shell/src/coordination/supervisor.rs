//! Runs the user's program for `roo lock`, `roo elect` and `roo group`, and stops it if the lock,
//! leadership or membership is lost, or the session is about to expire.
//!
//! The program can be given a *fencing token*: a number that is higher for each new holder, so that
//! other systems can reject the requests of an earlier one.

use std::ffi::OsString;
use std::process::ExitStatus;
use std::time::Duration;

use roo_client::recipes::Lost;
use roo_client::{Client, Zxid};

use super::program::{Program, ProgramArguments};
use super::session_deadline;
use crate::failure::{Exit, Failure, Result};
use crate::signals::Signals;
use crate::terminal;

/// How the program ended.
#[derive(Debug)]
pub(super) enum Outcome {
    /// The program ended by itself or because of a forwarded signal.
    Ended {
        status: ExitStatus,
        /// Whether `roo` received a signal meanwhile.
        signalled: bool,
    },
    /// The program was stopped because another client asked for the lock.
    Revoked(ExitStatus),
    /// The program was stopped because the lock was lost or about to be lost, for this reason.
    Lost(String),
}

/// Runs a program, and stops it if the lock, leadership or membership that `node` represents is
/// lost.
#[derive(Clone, Copy, Debug)]
pub(super) struct Supervisor<'a> {
    pub(super) client: &'a Client,
    pub(super) node: &'a str,
}

impl Supervisor<'_> {
    /// Runs the program until it ends, until `lost` or `revoked` completes, or until the session may
    /// expire.
    pub(super) async fn run(
        self,
        arguments: &ProgramArguments,
        environment: &[(OsString, OsString)],
        signals: &mut Signals,
        lost: impl Future<Output = Lost>,
        revoked: impl Future<Output = ()>,
    ) -> Result<Outcome> {
        let timeout = self.client.session_timeout();
        let (grace, margin) = grace_and_margin(arguments.grace, timeout);
        let mut program = Program::start(arguments, environment)?;
        let mut signalled = false;
        let mut lost = std::pin::pin!(lost);
        let mut revoked = std::pin::pin!(revoked);
        let mut nearly_expired = std::pin::pin!(session_deadline::nearly_expired(
            self.client,
            self.node,
            margin
        ));
        loop {
            let why = tokio::select! {
                biased;
                status = program.wait() => return Ok(Outcome::Ended { status, signalled }),
                lost = &mut lost => describe(&lost),
                () = &mut nearly_expired => {
                    "no server answers, and the session is about to expire".to_owned()
                }
                signal = signals.next() => {
                    signalled = true;
                    program.forward_signal(signal);
                    continue;
                }
                () = &mut revoked => {
                    let stopped = program.stop(arguments.signal, arguments.grace);
                    return Ok(Outcome::Revoked(stopped.await));
                }
            };
            program.stop(arguments.signal, grace).await;
            return Ok(Outcome::Lost(why));
        }
    }

    /// Like [`Self::run`], for a lock or membership that other clients can't revoke. Losing it is
    /// an error, whose message names `command` and `path`.
    pub(super) async fn run_irrevocable(
        self,
        (command, path): (&str, &str),
        arguments: &ProgramArguments,
        environment: &[(OsString, OsString)],
        signals: &mut Signals,
        lost: impl Future<Output = Lost>,
    ) -> Result<ExitStatus> {
        let outcome = self.run(arguments, environment, signals, lost, never_revoked());
        match outcome.await? {
            Outcome::Lost(why) => Err(lost_failure(command, path, &why)),
            Outcome::Ended { status, .. } | Outcome::Revoked(status) => Ok(status),
        }
    }
}

/// Returns (grace, margin): how long the program gets between the stop signal and KILL, and how
/// long before the session's possible expiry that signal must be sent.
fn grace_and_margin(wanted: Duration, session_timeout: Duration) -> (Duration, Duration) {
    let grace = wanted.min(session_timeout / 2);
    // A killed process needs a moment to end.
    (grace, grace + session_timeout / 20)
}

pub(super) async fn never_revoked() {
    std::future::pending().await
}

fn describe(lost: &Lost) -> String {
    match lost {
        Lost::Session => "the session was lost".to_owned(),
        Lost::Deleted => "another client deleted its ephemeral node".to_owned(),
        Lost::Closed => "the client was closed".to_owned(),
        Lost::Unknown(error) => format!("cannot check whether it is still held: {error}"),
        other => format!("it was lost: {other:?}"),
    }
}

/// The error when the program was stopped because the lock was lost.
pub(super) fn lost_failure(label: &str, path: &str, why: &str) -> Failure {
    let text = format!(
        "{label} {}: {why}; the program was stopped",
        path.escape_debug()
    );
    Failure::new(Exit::Lost, text)
}

/// Releases the lock, with a short timeout. If that fails, prints that the lock is only released
/// when the session expires.
pub(super) async fn release(
    label: &str,
    client: &Client,
    work: impl Future<Output = roo_client::Result<()>>,
) {
    if !matches!(
        tokio::time::timeout(super::CLOSE_TIMEOUT, work).await,
        Ok(Ok(()))
    ) {
        let timeout = client.session_timeout();
        terminal::print_stderr(format_args!(
            "roo: {label}: no server answers; it will be released when the session expires, in about \
             {timeout:?}"
        ));
    }
}

/// Returns the environment variable with the fencing token, if the user has named one. The token is
/// decimal, so that shell scripts can compare it.
pub(super) fn fencing_environment(
    variable: Option<&OsString>,
    token: Zxid,
) -> Vec<(OsString, OsString)> {
    let variable = variable.cloned();
    variable
        .map(|name| (name, token.0.to_string().into()))
        .into_iter()
        .collect()
}

/// Parses the name of an environment variable.
pub(super) fn parse_variable(text: &str) -> Result<OsString, String> {
    if text.is_empty() || text.contains(['=', '\0']) {
        return Err(format!("{text:?} is not a valid variable name"));
    }
    Ok(text.into())
}

/// Whether the timeout is zero, which means to check only once.
pub(super) fn is_zero_timeout(timeout: Option<Duration>) -> bool {
    timeout == Some(Duration::ZERO)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_program_is_killed_before_the_session_can_expire() {
        let ms = Duration::from_millis;
        assert_eq!(grace_and_margin(ms(1000), ms(4000)), (ms(1000), ms(1200)));
        assert_eq!(grace_and_margin(ms(9000), ms(4000)), (ms(2000), ms(2200)));
    }
}
