//! The state of the host that a kubelet and its helpers would change.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use anyhow::{Result, ensure};

/// Kernel settings and lists that only change when somebody changes them.
const FILES: [&str; 13] = [
    "/proc/self/mounts",
    "/proc/sys/kernel/hostname",
    "/proc/sys/kernel/keys/root_maxbytes",
    "/proc/sys/kernel/keys/root_maxkeys",
    "/proc/sys/kernel/panic",
    "/proc/sys/kernel/panic_on_oops",
    "/proc/sys/net/bridge/bridge-nf-call-iptables",
    "/proc/sys/net/ipv4/conf/all/route_localnet",
    "/proc/sys/net/ipv4/ip_forward",
    "/proc/sys/net/netfilter/nf_conntrack_max",
    "/proc/sys/vm/overcommit_memory",
    "/proc/sys/vm/panic_on_oom",
    "/sys/module/nf_conntrack/parameters/hashsize",
];

const DIRECTORIES: [&str; 9] = [
    "/etc/cni",
    "/opt/containerd",
    "/run/containerd",
    "/usr/libexec/kubernetes",
    "/var/lib/cni",
    "/var/lib/containerd",
    "/var/lib/kubelet",
    "/var/log/containers",
    "/var/log/pods",
];

/// One line for each setting, mount, directory, and control group of a cluster.
pub(super) fn state() -> Result<BTreeSet<String>> {
    let mut state = BTreeSet::new();
    for file in FILES {
        let text = fs::read_to_string(file).unwrap_or_default();
        state.extend(text.lines().map(|line| format!("{file}: {line}")));
    }
    let existing = DIRECTORIES.iter().filter(|dir| Path::new(dir).exists());
    state.extend(existing.map(ToString::to_string));
    // Other programs create and remove control groups all the time.
    let mut groups = vec![Path::new("/sys/fs/cgroup").to_owned()];
    while let Some(group) = groups.pop() {
        for entry in fs::read_dir(group).into_iter().flatten().flatten() {
            if !entry.file_type()?.is_dir() {
                continue;
            }
            if entry.file_name().to_string_lossy().contains("kube") {
                state.insert(entry.path().display().to_string());
            } else {
                groups.push(entry.path());
            }
        }
    }
    Ok(state)
}

pub(super) fn compare(before: &BTreeSet<String>) -> Result<()> {
    let after = state()?;
    let gone: Vec<_> = before.difference(&after).collect();
    let new: Vec<_> = after.difference(before).collect();
    ensure!(*before == after, "{gone:#?} has become {new:#?}");
    Ok(())
}
