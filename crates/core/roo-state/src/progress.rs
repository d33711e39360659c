//! Calls a callback during long loops, such as over the operations of a large multi. The server
//! uses it to send heartbeats meanwhile, so that the other servers don't conclude that it has
//! failed.

use alloc::sync::Arc;
use core::fmt;

/// The callback runs once in this many steps.
const STEPS_PER_CALL: u32 = 64;

/// Counts steps of work, and calls a callback now and then. No result depends on it.
#[derive(Clone, Default)]
pub struct Progress {
    callback: Option<Arc<dyn Fn() + Send + Sync>>,
    steps: u32,
}

impl Progress {
    pub fn new(callback: impl Fn() + Send + Sync + 'static) -> Self {
        Self {
            callback: Some(Arc::new(callback)),
            steps: 0,
        }
    }

    /// Counts one step, such as an operation of a multi.
    #[inline]
    pub fn step(&mut self) {
        self.steps = self.steps.wrapping_add(1);
        if self.steps.is_multiple_of(STEPS_PER_CALL)
            && let Some(callback) = &self.callback
        {
            callback();
        }
    }
}

impl fmt::Debug for Progress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Progress").finish_non_exhaustive()
    }
}
