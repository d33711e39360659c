//! A server restarts once to configure glibc's allocator.

use std::fs;
use std::process::Command;

use roo_testkit::text::assert_contains;

use crate::support::process::{Server, configured, roo};

/// Starts a server with only these variables, and reads some of its files in /proc.
fn inspect<const N: usize>(
    mut command: Command,
    variables: &[(&str, &str)],
    files: [&str; N],
) -> [String; N] {
    let dir = configured("admin.enableServer=false");
    command.env_clear().envs(variables.iter().copied());
    command.arg("server").arg(dir.path().join("zoo.cfg"));
    let server = Server::start(command);
    server.session().create("/a", b"").unwrap();
    files.map(|file| fs::read_to_string(format!("/proc/{}/{file}", server.id())).unwrap())
}

/// The variables in the content of `environ`, without the one that the test kit adds.
fn variables(environment: &str) -> Vec<&str> {
    let all = environment.split_terminator('\0');
    all.filter(|it| !it.starts_with("TESTKIT_")).collect()
}

#[test]
#[cfg_attr(not(target_env = "gnu"), ignore = "needs glibc")]
fn a_server_configures_the_allocator_and_keeps_its_name_and_variables() {
    let dir = tempfile::tempdir().unwrap();
    let link = dir.path().join("keeper");
    std::os::unix::fs::symlink(env!("CARGO_BIN_EXE_roo"), &link).unwrap();
    let command = Command::new(link);
    let [environment, name] = inspect(command, &[("OTHER", "1")], ["environ", "comm"]);
    let cores = std::thread::available_parallelism().unwrap();
    assert_contains(&environment, &format!("glibc.malloc.arena_max={cores}"));
    assert_contains(&environment, "glibc.malloc.tcache_max=128");
    assert_contains(&environment, "OTHER=1");
    assert_eq!(name, "keeper\n");
}

#[test]
#[cfg_attr(not(target_env = "gnu"), ignore = "needs glibc")]
fn the_operators_settings_take_precedence() {
    for (name, value) in [("GLIBC_TUNABLES", ""), ("MALLOC_ARENA_MAX", "4")] {
        let [environment] = inspect(roo(), &[(name, value)], ["environ"]);
        assert_eq!(variables(&environment), [format!("{name}={value}")]);
    }
}

#[test]
#[cfg_attr(not(target_env = "gnu"), ignore = "needs glibc")]
fn a_server_that_another_program_has_loaded_does_not_restart() {
    let maps = fs::read_to_string("/proc/self/maps").unwrap();
    let mut paths = maps.lines().filter_map(|line| line.rsplit(' ').next());
    let loader = paths.find(|path| path.rsplit('/').next().unwrap().starts_with("ld-"));
    let mut command = Command::new(loader.unwrap());
    command.arg(env!("CARGO_BIN_EXE_roo"));
    let [environment] = inspect(command, &[], ["environ"]);
    assert!(variables(&environment).is_empty(), "{environment}");
}
