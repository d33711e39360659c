//! Finds a running Apache ZooKeeper server on this machine, and reads its JVM flags. The command
//! line of the process has all flags, whether a file, a systemd unit or a start script has set
//! them.

use std::path::Path;

use roo_os::process;

/// The main class of Apache's server. On the command line, the next argument is the path of
/// zoo.cfg.
const MAIN_CLASS: &str = "org.apache.zookeeper.server.quorum.QuorumPeerMain";

/// Returns the JVM arguments of the running server that was started with the configuration `conf`.
pub(super) fn java_arguments(conf: &Path) -> Option<Vec<String>> {
    let conf = conf.canonicalize().ok()?;
    let mut processes = process::all().into_iter();
    processes.find_map(|pid| arguments_of(pid, &conf))
}

/// Returns the JVM arguments of process `pid`, if it's an Apache server that was started with
/// `conf`.
fn arguments_of(pid: u32, conf: &Path) -> Option<Vec<String>> {
    let arguments = process::arguments(pid);
    let class = arguments
        .iter()
        .position(|argument| argument == MAIN_CLASS)?;
    let file = process::working_directory(pid)?.join(arguments.get(class + 1)?);
    let file = file.canonicalize().ok()?;
    let flags = arguments[..class].iter();
    let flags = flags.map(|flag| flag.to_string_lossy().into_owned());
    (file == conf).then(|| flags.collect())
}
