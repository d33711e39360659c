//! The log of servers that run inside the process of a test.

use std::io::{self, Write};
use std::sync::Mutex;

use tracing::Level;
use tracing_subscriber::fmt::TestWriter;
use tracing_subscriber::fmt::writer::MakeWriterExt;

/// The warnings of all servers in this process.
static WARNINGS: Mutex<String> = Mutex::new(String::new());

struct Warnings;

impl Write for Warnings {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        let mut all = WARNINGS.lock().unwrap();
        all.push_str(&String::from_utf8_lossy(line));
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Whether some server in this process has logged a warning with this text.
pub fn has_logged(text: &str) -> bool {
    WARNINGS.lock().unwrap().contains(text)
}

/// Adds what servers log to the output of their test, which is shown if it fails.
pub fn show_log() {
    // Errors bypass the capture, since a fatal one ends the process with all tests.
    let writer = io::stderr
        .with_max_level(Level::ERROR)
        .or_else(TestWriter::new)
        .and((|| Warnings).with_max_level(Level::WARN));
    // Another test may have done this already.
    let _ = tracing_subscriber::fmt()
        .with_ansi(false)
        .with_writer(writer)
        .try_init();
}
