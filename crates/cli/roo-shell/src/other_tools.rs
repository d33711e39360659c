//! Names that other tools use for `roo`'s commands, to suggest the right command.

/// Other names and the equivalent command. The names are from zkServer.sh, older versions of zkCli,
/// the clients of etcd and Consul, and Unix shells.
pub const COMMANDS: &[(&[&str], &str)] = &[
    (&["members", "member-list", "health"], "status"),
    (&["up"], "ensemble up"),
    (&["stop", "down"], "ensemble stop"),
    (&["kill"], "ensemble kill"),
    (&["start", "start-foreground", "serve", "run"], "server"),
    (&["cli", "zkcli"], "shell"),
    (&["rm", "del", "remove", "unlink"], "delete"),
    (&["rmr", "rmdir"], "deleteall"),
    (&["cat", "read"], "get"),
    (&["put", "write"], "set"),
    (&["mkdir", "touch", "add"], "create"),
    (&["dir", "list", "ll", "ls2"], "ls"),
    (&["exists"], "stat"),
    (&["move", "rename"], "mv"),
    (&["copy"], "cp"),
    (&["save"], "export"),
    (&["load"], "import"),
    (&["election"], "elect"),
    (&["benchmark", "perf"], "bench"),
    (&["repair"], "recover"),
];

/// The command that is called `name` in other tools.
pub fn equivalent(name: &str) -> Option<&'static str> {
    let name = name.to_ascii_lowercase();
    let mut all = COMMANDS.iter();
    all.find(|(names, _)| names.contains(&name.as_str()))
        .map(|(_, command)| *command)
}
