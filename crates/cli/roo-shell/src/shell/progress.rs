//! The progress of long operations: a bar on a terminal, and a message if the operation is
//! interrupted.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};
use roo_command::output::Output;

/// The progress of the running command, for the message if it's interrupted.
#[derive(Clone, Debug, Default)]
pub(super) struct RunningCommand(Rc<Cell<Option<ProgressState>>>);

#[derive(Clone, Copy, Debug)]
struct ProgressState {
    verb: &'static str,
    done: usize,
    total: usize,
}

impl RunningCommand {
    /// Starts an operation on many nodes.
    pub(super) fn begin(&self, out: &Output, verb: &'static str, total: usize) -> Progress {
        self.0.set(Some(ProgressState {
            verb,
            done: 0,
            total,
        }));
        let target = if out.progress {
            ProgressDrawTarget::stderr()
        } else {
            ProgressDrawTarget::hidden()
        };
        let length = u64::try_from(total).ok();
        let bar = ProgressBar::with_draw_target(length, target);
        let style = ProgressStyle::with_template("{prefix} {wide_bar} {pos}/{len} {per_sec} {eta}");
        if let Ok(style) = style {
            bar.set_style(style);
        }
        bar.set_prefix(verb);
        bar.enable_steady_tick(Duration::from_millis(200));
        Progress {
            bar,
            running: self.clone(),
        }
    }

    /// Forgets the last operation.
    pub(super) fn clear(&self) {
        self.0.set(None);
    }

    /// Describes the progress of the running operation.
    pub(super) fn interruption_message(&self) -> Option<String> {
        self.0.get().map(|ProgressState { verb, done, total }| {
            format!("interrupted while {verb}: {done} of {total} nodes are done, and possibly the next few")
        })
    }
}

/// A running operation. Dropping this removes the progress bar.
#[derive(Debug)]
pub(super) struct Progress {
    bar: ProgressBar,
    running: RunningCommand,
}

impl Progress {
    /// Records that `count` more nodes are done.
    pub(super) fn add(&self, count: usize) {
        self.bar.inc(u64::try_from(count).unwrap_or_default());
        if let Some(state) = self.running.0.get() {
            let done = state.done + count;
            self.running.0.set(Some(ProgressState { done, ..state }));
        }
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        self.bar.finish_and_clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn interrupted_commands_report_their_progress() {
        let doing = RunningCommand::default();
        assert_eq!(doing.interruption_message(), None);
        let mut out = Output::for_shell(false);
        out.progress = false;
        let progress = doing.begin(&out, "deleting", 10);
        progress.add(4);
        drop(progress);
        assert_eq!(
            doing.interruption_message().unwrap(),
            "interrupted while deleting: 4 of 10 nodes are done, and possibly the next few"
        );
    }
}
