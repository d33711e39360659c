//! Everything that RooKeeper does differently on Linux and macOS. Other crates use only what all
//! Unix systems have; `cargo xtask tidy` checks that.
//!
//! | module | content |
//! |---|---|
//! | [`process`] | the status of processes; this process's limits, signals and priority |
//! | [`memory`] | how much memory the machine and the container have |
//! | [`allocator`] | a server's settings for glibc's allocator |
//! | [`disk`] | direct I/O, holes, the page cache, and the identity of file systems |
//! | [`timer`] | the monotonic clock, and precise timeouts |
//! | [`user`] | the names of users |
//!
//! Where macOS can't do the same as Linux, the function says so, and so does the book's page
//! `reference/platforms.md`. `cargo xtask cross check` compiles the code for macOS on Linux.

#[cfg(not(any(target_os = "linux", target_os = "macos")))]
compile_error!("the server runs on Linux and macOS; on Windows, use WSL");

pub mod allocator;
pub mod disk;
pub mod memory;
pub mod process;
pub mod timer;
pub mod user;

/// The fields of a `stat` file in /proc that follow the program's name, so index 0 is field 3 in
/// proc(5). The name is skipped because it may contain spaces and parentheses.
fn stat_fields(stat: &str) -> Option<Vec<&str>> {
    Some(stat.rsplit_once(')')?.1.split_whitespace().collect())
}

/// A size in bytes from a file in /proc that has lines such as `MemTotal:  16 kB`.
#[cfg(target_os = "linux")]
fn size_in(text: &str, key: &str) -> Option<u64> {
    let line = text.lines().find_map(|line| line.strip_prefix(key))?;
    let kib: u64 = line.split_whitespace().next()?.parse().ok()?;
    kib.checked_mul(1024)
}
