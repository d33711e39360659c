//! Ends or restarts the process after an error from which the server can't safely continue.

use std::sync::OnceLock;

static BEFORE_EXIT: OnceLock<fn()> = OnceLock::new();

/// Registers the function that flushes the program's log before a server ends or restarts the
/// process. Only the first call has an effect.
pub fn before_exit(flush: fn()) {
    BEFORE_EXIT.get_or_init(|| flush);
}

fn flush_log() {
    if let Some(flush) = BEFORE_EXIT.get() {
        flush();
    }
}

/// Ends the process when an essential thread panics. Without that thread, the server would seem to
/// be alive but answer nothing. The field is the thread's name.
pub struct ExitOnPanic(pub &'static str);

impl Drop for ExitOnPanic {
    fn drop(&mut self) {
        if std::thread::panicking() {
            fatal(&format!("the {} thread has failed", self.0));
        }
    }
}

/// Logs the reason and ends the process.
pub fn fatal(reason: &str) -> ! {
    fatal_with(1, reason)
}

/// Logs the reason and exits with `code`, which should be Apache ZooKeeper's code for the failure.
pub fn fatal_with(code: i32, reason: &str) -> ! {
    tracing::error!("{reason}");
    flush_log();
    std::process::exit(code)
}

/// The id of the last event before [`restart_process`].
pub const RESTARTING: &str = "restarting";

/// Restarts the program in the same process, so that a supervisor doesn't notice.
pub fn restart_process(why: &str) -> ! {
    tracing::warn!(name: RESTARTING, "{why}: the server is restarting");
    flush_log();
    let error = roo_os::process::restart(&[]);
    fatal(&format!(
        "cannot restart: {error}; start the server manually"
    ))
}

/// Logs the reason and ends the process, with the exit code for a problem with the data directory.
pub fn fatal_data_error(reason: &str) -> ! {
    fatal_with(3, reason)
}
