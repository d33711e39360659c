//! Writes log lines on a thread of its own, so that a blocked stderr, such as a pipe that nobody
//! reads, can't freeze the server.
//!
//! While stderr keeps up, a caller waits briefly for its line, so that the log is complete even if
//! the process is killed. Otherwise lines are queued, and the oldest are dropped: the last ones say
//! why a server has stopped.

use std::collections::VecDeque;
use std::io::{self, Write};
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use parking_lot::{Condvar, Mutex};

/// The maximum total size of the queued lines.
const QUEUE_BYTES: usize = 1024 * 1024;
/// How long a logging thread waits for its line to be written.
const LINE_TIMEOUT: Duration = Duration::from_millis(10);
/// How long an exiting process waits for the queue to drain.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(2);

/// A bounded queue of lines in front of an output.
#[derive(Default)]
pub(super) struct Writer {
    queue: Mutex<Queue>,
    queued: Condvar,
    emptied: Condvar,
}

#[derive(Default)]
struct Queue {
    lines: VecDeque<String>,
    bytes: usize,
    /// Lines dropped before the first one in `lines`.
    dropped: u64,
    /// Whether any line hasn't been written yet.
    has_unwritten: bool,
    /// Whether a wait has timed out since the queue was last empty. While set, callers don't wait.
    is_backlogged: bool,
}

impl Writer {
    /// Starts the writer thread. `report` formats the notice about a number of dropped lines.
    pub(super) fn start(
        output: impl Write + Send + 'static,
        report: impl Fn(u64) -> String + Send + 'static,
    ) -> io::Result<Arc<Self>> {
        let writer = Arc::new(Self::default());
        let worker = Arc::clone(&writer);
        let thread = thread::Builder::new().name("roo-stderr".into());
        thread.spawn(move || worker.run(output, report))?;
        Ok(writer)
    }

    /// Adds a line, which includes its line break.
    pub(super) fn write(&self, line: String) {
        let mut queue = self.queue.lock();
        queue.bytes += line.len();
        queue.lines.push_back(line);
        while queue.bytes > QUEUE_BYTES && queue.pop().is_some() {
            queue.dropped += 1;
        }
        queue.has_unwritten = true;
        self.queued.notify_one();
        if !queue.is_backlogged {
            self.emptied
                .wait_while_for(&mut queue, |it| it.has_unwritten, LINE_TIMEOUT);
            queue.is_backlogged = queue.has_unwritten;
        }
    }

    /// Waits until all lines are written, unless the output is blocked.
    pub(super) fn flush(&self) {
        let mut queue = self.queue.lock();
        self.emptied
            .wait_while_for(&mut queue, |it| it.has_unwritten, FLUSH_TIMEOUT);
    }

    fn run(&self, mut output: impl Write, report: impl Fn(u64) -> String) {
        loop {
            let (dropped, mut text) = self.next();
            if dropped > 0 {
                text.insert_str(0, &report(dropped));
            }
            // There is nowhere to report that the log cannot be written.
            let _ = output.write_all(text.as_bytes());
        }
    }

    /// Waits for a line, and returns it with the number of those dropped before it.
    fn next(&self) -> (u64, String) {
        let mut queue = self.queue.lock();
        loop {
            if let Some(line) = queue.pop() {
                return (std::mem::take(&mut queue.dropped), line);
            }
            (queue.has_unwritten, queue.is_backlogged) = (false, false);
            self.emptied.notify_all();
            self.queued.wait(&mut queue);
        }
    }
}

impl Queue {
    fn pop(&mut self) -> Option<String> {
        let line = self.lines.pop_front()?;
        self.bytes -= line.len();
        Some(line)
    }
}

#[cfg(test)]
mod tests {
    use std::io::{BufRead, BufReader};

    use super::*;

    #[test]
    fn a_blocked_output_loses_the_oldest_lines_and_reports_how_many() {
        const LINES: usize = 4 * QUEUE_BYTES / 1000;
        let (reader, output) = io::pipe().unwrap();
        let writer = Writer::start(output, |count| format!("dropped {count}\n")).unwrap();
        for number in 0..LINES {
            writer.write(format!("{number:0999}\n"));
        }
        assert!(writer.queue.lock().bytes <= QUEUE_BYTES);

        let (mut next, mut dropped) = (0, 0);
        let mut lines = BufReader::new(reader).lines();
        while next < LINES {
            let line = lines.next().unwrap().unwrap();
            if let Some(count) = line.strip_prefix("dropped ") {
                let count: usize = count.parse().unwrap();
                (next, dropped) = (next + count, dropped + count);
            } else {
                assert_eq!(line.parse(), Ok(next));
                next += 1;
            }
        }
        assert!(dropped > 0 && next == LINES, "{dropped} of {next}");
    }
}
