//! How much memory the machine and the container have.

#[cfg(target_os = "linux")]
mod control_groups;

/// The memory of the machine.
#[derive(Clone, Copy, Debug, Default)]
pub struct Machine {
    /// The total physical memory.
    pub total_bytes: u64,
    /// The part that is unused, even by caches.
    pub free_bytes: u64,
}

/// The memory of the machine; `None` if it can't be determined.
#[must_use]
pub fn machine() -> Option<Machine> {
    #[cfg(target_os = "linux")]
    {
        let text = std::fs::read_to_string("/proc/meminfo").ok()?;
        Some(Machine {
            total_bytes: crate::size_in(&text, "MemTotal:")?,
            free_bytes: crate::size_in(&text, "MemFree:").unwrap_or(0),
        })
    }
    #[cfg(target_os = "macos")]
    {
        let mut system = sysinfo::System::new().ok()?;
        system.refresh_memory();
        (system.total_memory() > 0).then(|| Machine {
            total_bytes: system.total_memory(),
            free_bytes: system.free_memory(),
        })
    }
}

/// Returns the allocator's free pages to the system. By itself, glibc only returns those at the end of a
/// heap. Other allocators need no such call.
pub fn release_free_pages() {
    #[cfg(all(target_os = "linux", target_env = "gnu"))]
    {
        // SAFETY: this is the declaration in <malloc.h>. The function is thread-safe, and accepts any value.
        #[allow(unsafe_code)]
        unsafe extern "C" {
            safe fn malloc_trim(pad: usize) -> std::ffi::c_int;
        }
        malloc_trim(0);
    }
}

/// Bytes of memory that this process can use: the lowest limit of its control groups, or all that
/// the machine has.
#[must_use]
pub fn available() -> Option<u64> {
    let limits = machine().map(|machine| machine.total_bytes).into_iter();
    #[cfg(target_os = "linux")]
    let limits = limits.chain(control_groups::limit());
    limits.min()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_process_can_use_at_most_the_memory_of_the_machine() {
        let machine = machine().unwrap();
        assert!(machine.free_bytes < machine.total_bytes);
        assert!((16 << 20..=machine.total_bytes).contains(&available().unwrap()));
    }
}
