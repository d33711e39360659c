//! Apache's scripts `zkServer.sh` and `zkCli.sh` as names of this program: as links to it, or as its
//! first argument. Container images without a shell need them, because existing health checks and
//! start commands call them.

use std::ffi::{OsStr, OsString};
use std::path::Path;

/// The options of `roo server` for each command of `zkServer.sh` that makes sense in a container.
const SERVER: [(&str, &[&str]); 3] = [
    ("start-foreground", &["server", "--container"]),
    ("status", &["server", "--container", "--status"]),
    ("version", &["--version"]),
];

/// Replaces the name and the arguments of one of the scripts by the equivalent arguments of `roo`.
/// `called` is the name under which the program was started.
pub(crate) fn translate(called: Option<&OsStr>, mut words: Vec<OsString>) -> Vec<OsString> {
    let called = called.and_then(|path| Path::new(path).file_name());
    let is_script = |name: &OsStr| name == "zkServer.sh" || name == "zkCli.sh";
    if let Some(name) = called.filter(|name| is_script(name)) {
        words.insert(0, name.to_owned());
    }
    let ours: &[&str] = match words.as_slice() {
        [command, ..] if command == "server" => {
            words.retain(|word| !word.to_str().is_some_and(is_jvm_option));
            return words;
        }
        [script, ..] if script == "zkCli.sh" => {
            words.splice(..1, ["shell".into(), "--zkcli".into()]);
            return words;
        }
        [script, command, ..] if script == "zkServer.sh" => {
            let mut known = SERVER.iter();
            let Some((_, ours)) = known.find(|(name, _)| command == *name) else {
                return words;
            };
            ours
        }
        _ => return words,
    };
    words.splice(..2, ours.iter().map(Into::into));
    words
}

/// Whether an argument only means something to Java. Start commands pass `$JVMFLAGS` as it is.
fn is_jvm_option(word: &str) -> bool {
    let prefixes = [
        "-X",
        "-javaagent:",
        "-agentlib:",
        "-verbose:",
        "-Dcom.sun.management.",
    ];
    let may_have_flags = word.starts_with("-XX:VMOptionsFile");
    word == "-server" || (prefixes.iter().any(|it| word.starts_with(it)) && !may_have_flags)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn scripts_are_names_of_this_program() {
        let cases = [
            ("/usr/bin/roo", "ls /", "ls /"),
            ("roo", "", ""),
            ("roo", "zkServer.sh start-foreground", "server --container"),
            ("/bin/zkServer.sh", "status", "server --container --status"),
            ("zkServer.sh", "stop", "zkServer.sh stop"),
            ("zkServer.sh", "", "zkServer.sh"),
            (
                "zkCli.sh",
                "-server a:1 ls /",
                "shell --zkcli -server a:1 ls /",
            ),
            ("roo", "zkCli.sh", "shell --zkcli"),
            (
                "roo",
                "server -Xmx1g -Dcom.sun.management.jmxremote -Da=b zoo.cfg",
                "server -Da=b zoo.cfg",
            ),
        ];
        for (called, words, expected) in cases {
            let words = words.split_whitespace().map(Into::into).collect();
            let found = translate(Some(called.as_ref()), words).join(" ".as_ref());
            assert_eq!(found, expected, "{called}");
        }
    }
}
