//! How commands fail: the message and the exit code.

use std::fmt;

use roo_client::{Error, ErrorKind};

/// The result of a command, or of a part of one.
pub type Result<T, E = Failure> = std::result::Result<T, E>;

/// How a command ended. All commands of `roo` use these exit codes, except `roo server`, which uses
/// Apache ZooKeeper's.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Exit {
    /// The server refused the request, a file could not be read or written, or the ensemble isn't
    /// serving.
    Failed,
    /// The command line is invalid; nothing was done.
    Usage,
    /// No server could be reached, or it isn't a ZooKeeper server; nothing was done.
    NoConnection,
    /// The connection or session was lost during the command. If the outcome of a change is
    /// unknown, the message says so.
    Lost,
    /// Only some of the changes were made; the message says which.
    PartiallyDone,
    /// A check ran to its end, and found problems or differences.
    Problems,
    /// Interrupted by ctrl-C.
    Interrupted,
    /// Timed out; the same code as that of the Unix command `timeout`.
    TimedOut,
    /// The program exists but cannot be run; the same code as in Unix shells.
    CannotRun,
    /// No such command in the shell (as in zkCli), or no such program.
    NoCommand,
    /// Killed by this signal; the same code as in Unix shells.
    Signal(u8),
    /// The code of a program that the command ran, or one that the command defines itself.
    Code(u8),
    /// Not a failure: stdout was closed by its reader, as in `roo tree | head`.
    BrokenPipe,
}

impl Exit {
    /// The exit code of the process.
    pub const fn code(self) -> u8 {
        match self {
            Self::BrokenPipe => 0,
            Self::Failed => 1,
            Self::Usage => 2,
            Self::NoConnection => 3,
            Self::Lost => 4,
            Self::PartiallyDone => 5,
            Self::Problems => 6,
            Self::TimedOut => 124,
            Self::CannotRun => 126,
            Self::NoCommand => 127,
            Self::Signal(number) => number.saturating_add(128),
            Self::Interrupted => 130,
            Self::Code(code) => code,
        }
    }
}

/// A command's error message (one line) and its exit code.
#[derive(Clone, Debug)]
pub struct Failure {
    /// What has failed and what to do about it.
    pub text: String,
    /// The exit code.
    pub exit: Exit,
    /// zkCli's message for this error, if it has one.
    pub zkcli: Option<Box<str>>,
    /// Whether the text is a JSON object.
    pub is_json: bool,
}

impl Failure {
    /// A failure with our own message.
    pub fn new(exit: Exit, text: impl Into<String>) -> Self {
        let text = text.into();
        Self {
            text,
            exit,
            zkcli: None,
            is_json: false,
        }
    }

    /// Adds zkCli's message, for scripts that look for it.
    pub fn with_zkcli_message(self, message: impl Into<Box<str>>) -> Self {
        let zkcli = Some(message.into());
        Self { zkcli, ..self }
    }

    /// Replaces the message.
    pub fn with_message(self, text: impl Into<String>) -> Self {
        let text = text.into();
        Self { text, ..self }
    }

    /// zkCli's message, or ours if there is none.
    pub fn zkcli_message(&self) -> &str {
        self.zkcli.as_deref().unwrap_or(&self.text)
    }

    /// Replaces our message by zkCli's.
    pub fn into_zkcli_wording(self) -> Self {
        let text = self.zkcli_message().to_owned();
        Self::new(self.exit, text)
    }

    /// A failure with [`Exit::Failed`].
    pub fn failed(text: impl Into<String>) -> Self {
        Self::new(Exit::Failed, text)
    }

    /// For `map_err`: a failure with [`Exit::Failed`] that says what has failed, and then why.
    pub fn context<E: fmt::Display>(what: impl fmt::Display) -> impl FnOnce(E) -> Self {
        move |error| Self::failed(format!("{what}: {error}"))
    }

    /// A failure with [`Exit::Usage`].
    pub fn usage(text: impl Into<String>) -> Self {
        Self::new(Exit::Usage, text)
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(&self.text)
    }
}

impl std::error::Error for Failure {}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        Self::new(exit_of(&error), error.to_string())
    }
}

/// Ends a command with the exit code `code`, without printing a message.
pub fn exit_with(code: u8) -> Result<()> {
    match code {
        0 => Ok(()),
        code => Err(Failure::new(Exit::Code(code), "")),
    }
}

/// Ends a check without printing a message: with [`Exit::Problems`] if it has found any.
pub fn exit_if_problems(has_problems: bool) -> Result<()> {
    match has_problems {
        true => Err(Failure::new(Exit::Problems, "")),
        false => Ok(()),
    }
}

/// The exit code for an error of the client.
pub fn exit_of(error: &Error) -> Exit {
    if error.session_lost() || error.outcome_unknown() {
        return Exit::Lost;
    }
    match error.kind() {
        ErrorKind::ConnectionLoss | ErrorKind::SessionExpired | ErrorKind::TimedOut => Exit::Lost,
        ErrorKind::BadConnectString(_) => Exit::Usage,
        ErrorKind::Unreachable(_) | ErrorKind::NotZooKeeper(_) | ErrorKind::Rejected(_) => {
            Exit::NoConnection
        }
        _ => Exit::Failed,
    }
}
