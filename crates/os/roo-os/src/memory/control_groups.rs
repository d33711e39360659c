//! Reads the cgroup memory limit (v1 or v2) of this process, as set for a container or a service.

use std::fs;
use std::path::Path;

pub(super) fn limit() -> Option<u64> {
    let groups = fs::read_to_string("/proc/self/cgroup").ok()?;
    lowest_limit(Path::new("/sys/fs/cgroup"), &groups)
}

/// The lowest memory limit among the cgroups listed in `groups` (the text of /proc/self/cgroup) and
/// their ancestors. That includes `root`, the mount point, where a container sees its own cgroup.
fn lowest_limit(root: &Path, groups: &str) -> Option<u64> {
    let read = |file: &Path| -> Option<u64> { fs::read_to_string(file).ok()?.trim().parse().ok() };
    let group_limit = |line: &str| {
        let mut parts = line.splitn(3, ':');
        let (controllers, path) = (parts.nth(1)?, parts.next()?);
        let (root, file) = if controllers.is_empty() {
            (root.to_path_buf(), "memory.max")
        } else if controllers.split(',').any(|name| name == "memory") {
            (root.join("memory"), "memory.limit_in_bytes")
        } else {
            return None;
        };
        let path = Path::new(path.trim_start_matches('/'));
        path.ancestors()
            .filter_map(|group| read(&root.join(group).join(file)))
            .min()
    };
    groups.lines().filter_map(group_limit).min()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lowest_limit_of_the_control_groups_applies() {
        let dir = tempfile::tempdir().unwrap();
        let write = |file: &str, text: &str| {
            let file = dir.path().join(file);
            fs::create_dir_all(file.parent().unwrap()).unwrap();
            fs::write(file, text).unwrap();
        };
        write("system.slice/memory.max", "2000\n");
        write("system.slice/roo.service/memory.max", "max\n");
        write("memory/docker/x/memory.limit_in_bytes", "3000\n");
        let limit = |groups: &str| lowest_limit(dir.path(), groups);
        assert_eq!(limit("0::/system.slice/roo.service\n"), Some(2000));
        assert_eq!(limit("5:cpu:/a\n4:memory:/docker/x\n"), Some(3000));
        assert_eq!(limit("0::/\n"), None);
        write("memory.max", "1000\n");
        assert_eq!(limit("0::/\n"), Some(1000));
    }
}
