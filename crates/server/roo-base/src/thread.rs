//! Starts the server's threads, with a common prefix in their names.

use std::io;
use std::thread::{self, JoinHandle};

/// Starts a thread named `roo-{name}`, as shown by tools such as `top`.
pub fn spawn(name: &str, work: impl FnOnce() + Send + 'static) -> io::Result<JoinHandle<()>> {
    thread::Builder::new()
        .name(format!("roo-{name}"))
        .spawn(work)
}
