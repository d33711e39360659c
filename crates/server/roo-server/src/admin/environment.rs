//! The four-letter word `envi`, which shows the server's version, host and process environment.
//! Java: `Environment.list`.

use super::response::Pairs;

/// The version that clients see. Many parse it to learn what the server can do, so it names the
/// Apache release whose protocol this is.
// Compat: C-01 in differences.md: the revision names RooKeeper.
pub const VERSION: &str = concat!(
    "3.10.0-rookeeper-",
    env!("CARGO_PKG_VERSION"),
    ", built on ",
    env!("ROO_BUILD_DATE"),
    " UTC"
);

/// Java's keys, with the equivalent values of this process.
// Compat: C-03 in differences.md: there is no Java to describe.
pub(super) fn environment() -> Pairs<String, String> {
    let uname = rustix::system::uname();
    let host = uname.nodename().to_string_lossy().into_owned();
    let mut all = vec![
        ("zookeeper.version".to_owned(), VERSION.to_owned()),
        ("host.name".to_owned(), host),
    ];
    all.extend(process_properties());
    let memory = roo_os::memory::machine().unwrap_or_default();
    for (key, bytes) in [
        ("jvm.memory.free", memory.free_bytes),
        ("jvm.memory.max", memory.total_bytes),
        ("jvm.memory.total", memory.total_bytes),
    ] {
        all.push((key.to_owned(), format!("{}MB", bytes >> 20)));
    }
    Pairs(all)
}

/// The text of `envi`.
pub(super) fn text() -> String {
    let lines = environment().0.into_iter();
    let lines = lines.map(|(key, value)| format!("{key}={value}\n"));
    "Environment:\n".to_owned() + &lines.collect::<String>()
}

/// The entries that describe this process. The command `system_properties` shows them, too.
pub(super) fn process_properties() -> Vec<(String, String)> {
    let variable = |name: &str| std::env::var(name).unwrap_or_default();
    let directory = std::env::current_dir().unwrap_or_default();
    let uname = rustix::system::uname();
    let release = uname.release().to_string_lossy().into_owned();
    let all = [
        ("java.version", "<NA>".into()),
        ("java.vendor", "RooKeeper".into()),
        ("java.home", "<NA>".into()),
        ("java.class.path", "<NA>".into()),
        ("java.library.path", "<NA>".into()),
        ("java.io.tmpdir", std::env::temp_dir().display().to_string()),
        ("java.compiler", "<NA>".into()),
        ("os.name", uname.sysname().to_string_lossy().into_owned()),
        ("os.arch", uname.machine().to_string_lossy().into_owned()),
        ("os.version", release),
        ("user.name", variable("USER")),
        ("user.home", variable("HOME")),
        ("user.dir", directory.display().to_string()),
    ];
    all.map(|(key, value)| (key.to_owned(), value)).into()
}
