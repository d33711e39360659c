//! Settings for glibc's allocator in a server (ADR 0050). glibc only reads them from the
//! environment when a program starts, so the server has to [restart](crate::process::restart).

use std::num::NonZero;
use std::ops::Range;
use std::{env, fs, thread};

use crate::process::RESTARTED_AS;

const TUNABLES: &str = "GLIBC_TUNABLES";

/// The largest allocation that glibc keeps in its per-thread cache (tcache). With the default of
/// 1,032 bytes, these caches keep growing for hours.
const MAX_CACHED_BYTES: usize = 128;

/// Larger blocks get pages of their own, and an arena keeps at most `TRIM_BYTES` free at its end. By
/// default, one long reply raises these limits to as much as 32 and 64 MiB for good.
const MMAP_BYTES: usize = 4 << 20;
const TRIM_BYTES: usize = 8 << 20;

/// The environment variable with which a server should restart. `None` if it has already done so,
/// if the operator has configured the allocator, without glibc, or if a restart might not work.
#[must_use]
pub fn tunables_variable() -> Option<(&'static str, String)> {
    // Check RESTARTED_AS too: glibc may remove TUNABLES from the environment of a privileged
    // program, which would otherwise restart forever.
    let is_configured = [RESTARTED_AS, TUNABLES, "MALLOC_ARENA_MAX"]
        .iter()
        .any(|name| env::var_os(name).is_some());
    if !cfg!(target_env = "gnu") || is_configured || !is_loaded_by_kernel() {
        return None;
    }
    // Each arena keeps its own free memory. The default is eight per core, whatever the CPU quota.
    let arenas = thread::available_parallelism().map_or(1, NonZero::get);
    let tunables = format!(
        "glibc.malloc.arena_max={arenas}:glibc.malloc.tcache_max={MAX_CACHED_BYTES}:\
         glibc.malloc.mmap_threshold={MMAP_BYTES}:glibc.malloc.trim_threshold={TRIM_BYTES}"
    );
    Some((TUNABLES, tunables))
}

/// False if another program, such as `ld.so`, Valgrind or QEMU, has loaded this one. A restart
/// would lose that program or its arguments.
fn is_loaded_by_kernel() -> bool {
    // QEMU emulates /proc/self/stat, but not this file.
    let stat = fs::read_to_string("/proc/thread-self/stat").unwrap_or_default();
    let own_code = (is_loaded_by_kernel as *const ()).addr();
    code_addresses(&stat).is_some_and(|code| code.contains(&own_code))
}

/// The fields `startcode` and `endcode`; see proc(5).
fn code_addresses(stat: &str) -> Option<Range<usize>> {
    let fields = crate::stat_fields(stat)?;
    Some(fields.get(23)?.parse().ok()?..fields.get(24)?.parse().ok()?)
}
