//! Ends the process when it could only continue with wrong data or without serving clients.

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
/// be alive but answer nothing.
pub struct PoisonGuard(pub &'static str);

impl Drop for PoisonGuard {
    fn drop(&mut self) {
        if std::thread::panicking() {
            fatal(&format!("the {} thread has failed", self.0));
        }
    }
}

/// Logs the reason and ends the process.
pub fn fatal(what: &str) -> ! {
    fatal_with(1, what)
}

/// The same, with the exit code that Apache's server has for this failure.
pub fn fatal_with(code: i32, what: &str) -> ! {
    tracing::error!("{what}");
    flush_log();
    std::process::exit(code)
}

/// Restarts the program in the same process, so that a supervisor doesn't notice.
pub fn restart_process(why: &str) -> ! {
    tracing::info!("{why}: the server starts again");
    flush_log();
    let error = roo_os::process::restart(&[]);
    fatal(&format!("cannot start again: {error}; start the server"))
}

/// Logs the reason and ends the process, with the exit code for a problem with the data directory.
pub fn wrong_data(what: &str) -> ! {
    fatal_with(3, what)
}
